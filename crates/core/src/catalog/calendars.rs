//! Says which calendar the windows and periods of a customer or license follow at some time.
//!
//! Most owners follow the calendar that they state. From cluster version 4 on, an owner whose calendar
//! changes gets a [`CalendarRecord`], which describes both its past and its future. A customer has one as
//! soon as any of its licenses has one, or states a calendar or an anchor. `ledger/admin/calendars.rs` writes them.

use super::{Catalog, records};
use crate::base::table::Table;
use crate::base::tagged::{Tagged, is_default};
use crate::base::time::LedgerTime;
use crate::model::account::{AccountParts, Name, Per, Subject};
use crate::model::calendar::{Calendar, Changed, StatedCalendar};
use crate::model::catalog::{Customer, License, LicenseStatus, Limit};
use crate::model::timeline::{Phase, Timeline};
use crate::model::window::Window;
use crate::model::zone::ZoneRule;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::BTreeSet;

/// Names the owner of a [`CalendarRecord`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum CalendarKey {
    /// A customer.
    Customer(Name),
    /// A license.
    License(Name),
}

/// The calendars that an owner has followed and will follow.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CalendarRecord {
    /// The stated calendar that `zone` and a license's `periods` lead to.
    pub stated: Phase,
    /// The rule of hours, days, weeks, months and years, with one era for each time zone.
    pub zone: ZoneRule,
    /// The billing periods of a license, or the `billing_period` windows of a customer.
    pub periods: Timeline,
    /// The license whose periods a customer follows.
    #[serde(default, skip_serializing_if = "is_default")]
    pub follows: Option<Name>,
    /// When a `Tick` must update a customer's records, and make edges fetch its callers again.
    #[serde(default, skip_serializing_if = "is_default")]
    pub due: Option<LedgerTime>,
    /// The billing anchor that a license's `periods` lead to. It needs cluster version 5.
    #[serde(default, skip_serializing_if = "is_default")]
    pub anchor: Option<LedgerTime>,
}

impl From<Phase> for CalendarRecord {
    /// The record of an owner that has always had this calendar.
    fn from(stated: Phase) -> Self {
        Self {
            zone: stated.calendar.zone.clone(),
            periods: stated.clone().into(),
            stated,
            follows: None,
            due: None,
            anchor: None,
        }
    }
}

/// A customer or a license.
#[derive(Clone, Copy)]
pub(crate) enum CalendarOwner<'a> {
    Customer(&'a Customer),
    License(&'a License),
}

impl CalendarOwner<'_> {
    pub(crate) fn key(self) -> CalendarKey {
        match self {
            Self::Customer(customer) => CalendarKey::Customer(customer.id.clone()),
            Self::License(license) => CalendarKey::License(license.id.clone()),
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Calendars {
    pub(super) records: Table<CalendarKey, Tagged<CalendarRecord>>,
    due: BTreeSet<(LedgerTime, Name)>,
}

impl Calendars {
    pub(super) fn new() -> Self {
        Self {
            records: Table::new(records::KIND_CALENDAR),
            due: BTreeSet::new(),
        }
    }
}

/// The calendar of a license that states `own`, under a customer that states `inherited`.
pub(super) fn phase_of(own: &StatedCalendar, inherited: &StatedCalendar) -> Phase {
    let zone = own.time_zone.as_ref().or(inherited.time_zone.as_ref());
    let name = zone.map_or_else(|| "UTC".into(), |zone| zone.name.clone());
    Phase::new(own.or(inherited), name)
}

/// True if one of these limits is a `billing_period` quota per customer.
pub(super) fn shares_periods(limits: &[Limit]) -> bool {
    let kind = |limit: &Limit| (limit.per, limit.allowance.window());
    (limits.iter()).any(|limit| kind(limit) == (Per::Customer, Window::BillingPeriod))
}

/// True if a license is cancelled or has expired.
pub(super) fn is_over(status: LicenseStatus, expires: Option<LedgerTime>, now: LedgerTime) -> bool {
    status == LicenseStatus::Cancelled || expires.is_some_and(|at| at <= now)
}

impl Catalog {
    /// The calendar of an owner's windows of one kind at `time`, and the moment at which it is replaced.
    pub(super) fn calendar_at(
        &self,
        owner: CalendarOwner<'_>,
        window: Window,
        time: LedgerTime,
    ) -> (Calendar, LedgerTime) {
        if window == Window::BillingPeriod {
            let periods = self.timeline(owner);
            return (
                periods.at(time).calendar.clone(),
                periods.end_of_phase(time),
            );
        }
        let mut calendar = self.stated_for(owner, window).calendar;
        if let Some(record) = self.calendar_record(&owner.key()) {
            calendar.zone = record.zone.clone();
        }
        if window == Window::Year {
            return self.timeline(owner).years(calendar, time);
        }
        (calendar, LedgerTime::NEVER)
    }

    /// Works like [`Self::calendar_at`] for the window of an account. Returns `None` if its owner is not known.
    pub(super) fn calendar_of(&self, parts: &AccountParts<'_>) -> Option<(Calendar, LedgerTime)> {
        if self.limiter_allowance(parts).is_some() {
            return Some((Calendar::default(), LedgerTime::NEVER));
        }
        let owner = match parts.subject {
            Subject::Customer => CalendarOwner::Customer(self.customers.get(parts.customer)?),
            Subject::License | Subject::User(_) | Subject::Ip(_) | Subject::Attribute(_) => {
                CalendarOwner::License(self.license_of(parts)?)
            }
            Subject::Key(id) => CalendarOwner::License(self.key_owner(id)?.license),
        };
        Some(self.calendar_at(owner, parts.window.window(), parts.window.start()))
    }

    /// The billing periods of an owner.
    pub(crate) fn timeline(&self, owner: CalendarOwner<'_>) -> Cow<'_, Timeline> {
        match self.calendar_record(&owner.key()) {
            Some(record) => Cow::Borrowed(&record.periods),
            None => Cow::Owned(self.stated_periods(owner).into()),
        }
    }

    /// The calendar that an owner's billing periods lead to. It need not have begun yet.
    pub(crate) fn stated_periods(&self, owner: CalendarOwner<'_>) -> Phase {
        self.stated_calendar(owner).anchored(self.anchor_of(owner))
    }

    /// The billing anchor that a license states. A customer has none.
    pub(crate) fn anchor_of(&self, owner: CalendarOwner<'_>) -> Option<LedgerTime> {
        match owner {
            CalendarOwner::License(it) => self.license_terms(it.id.as_str()).billing_anchor,
            CalendarOwner::Customer(_) => None,
        }
    }

    /// The record of an owner that has always had the calendar and the anchor that it states.
    pub(crate) fn unchanged_calendar(&self, owner: CalendarOwner<'_>) -> CalendarRecord {
        CalendarRecord {
            periods: self.stated_periods(owner).into(),
            anchor: self.anchor_of(owner),
            ..self.stated_calendar(owner).into()
        }
    }

    /// The time zone and the billing day that an owner states or inherits. They need not have begun yet.
    pub(crate) fn stated_calendar(&self, owner: CalendarOwner<'_>) -> Phase {
        self.stated_for(owner, Window::BillingPeriod)
    }

    /// The stated calendar, with the moment at which a change below cluster version 4 began a new window.
    fn stated_for(&self, owner: CalendarOwner<'_>, window: Window) -> Phase {
        let standard = StatedCalendar::default();
        let (mut phase, changed) = match owner {
            CalendarOwner::Customer(it) => (phase_of(&it.calendar, &standard), it.calendar_changed),
            CalendarOwner::License(it) => {
                let customer = self.customers.get(&it.customer);
                let inherited = customer.map_or(&standard, |customer| &customer.calendar);
                let theirs = customer.map_or(Changed::default(), |it| it.calendar_changed);
                let changed = (it.calendar_changed).or(&it.calendar, it.customer_changed, theirs);
                (phase_of(&it.calendar, inherited), changed)
            }
        };
        phase.calendar.anew = changed.anew(window);
        phase
    }

    pub(crate) fn calendar_record(&self, key: &CalendarKey) -> Option<&CalendarRecord> {
        self.calendars.records.get(key).map(|record| &record.0)
    }

    /// Stores a record, and returns true if that changed anything.
    pub(crate) fn put_calendar(&mut self, key: CalendarKey, record: CalendarRecord) -> bool {
        let old = self.calendar_record(&key);
        if old == Some(&record) {
            return false;
        }
        if let CalendarKey::Customer(id) = &key {
            if let Some(at) = old.and_then(|old| old.due) {
                self.calendars.due.remove(&(at, id.clone()));
            }
            self.calendars
                .due
                .extend(record.due.map(|at| (at, id.clone())));
        }
        self.limits_may_change();
        self.calendars.records.put(key, Tagged(record));
        true
    }

    /// The customers whose record has a [due time](CalendarRecord::due), earliest first.
    pub(crate) fn due_calendars(&self) -> impl Iterator<Item = &(LedgerTime, Name)> {
        self.calendars.due.iter()
    }

    /// True if a license is cancelled or has expired.
    pub(crate) fn is_over(&self, license: &License, now: LedgerTime) -> bool {
        let expires = self.license_record(license.id.as_str()).terms.expires;
        is_over(license.status, expires, now)
    }

    /// True if a license is not over, and its plan has a `billing_period` quota per customer.
    pub(crate) fn shares_periods(&self, license: &License, now: LedgerTime) -> bool {
        let plan = self.plan_of(&license.plan, license.version);
        !self.is_over(license, now) && plan.is_some_and(|plan| shares_periods(&plan.limits))
    }

    /// The customers that may have to follow another license once a plan has these limits.
    pub(crate) fn customers_moved_by(&self, plan: &Name, limits: &[Limit]) -> Vec<Name> {
        let newest = self.newest_plan(plan.as_str());
        if newest.is_none_or(|it| shares_periods(&it.limits) == shares_periods(limits)) {
            return Vec::new();
        }
        let customers = self.index.customers_on(plan);
        let recorded = customers.filter(|id| self.has_calendar_records(id));
        recorded.cloned().collect()
    }

    /// False if a customer and all its licenses simply follow the calendar that the customer states.
    pub(crate) fn has_calendar_records(&self, customer: &Name) -> bool {
        (self.calendars.records).contains(&CalendarKey::Customer(customer.clone()))
    }
}
