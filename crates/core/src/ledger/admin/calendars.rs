//! Lets a new calendar begin when the running window ends, from cluster version 4 on.
//!
//! Before a change is written, the owners that it concerns get a [`CalendarRecord`] of the calendar that
//! they have. Afterwards, each record is extended so that it leads to the stated calendar. An edge knows
//! only the running window and the next one during such a change, so a `Tick` makes it fetch the callers
//! again at the end of each period.

use super::AdminLayer;
use crate::base::tagged::is_default;
use crate::base::time::LedgerTime;
use crate::catalog::calendars::{CalendarKey, CalendarOwner as Owner, CalendarRecord};
use crate::model::account::{Environment, Name};
use crate::model::catalog::{Customer, License};
use crate::planted::planted;
use crate::protocol::admin::Item;
use crate::protocol::item::ItemView;
use crate::protocol::rules::Rule;
use std::collections::{BTreeMap, BTreeSet};

/// The most customers whose calendars one `Tick` updates.
const CUSTOMERS_PER_TICK_MAX: usize = 256;

/// The customers whose records a change can affect.
pub(super) type Concerned = BTreeMap<Name, ChangedLicenses>;

/// What a change does to the licenses of one customer.
#[derive(Default)]
pub(super) struct ChangedLicenses {
    created: BTreeSet<Name>,
    /// Those that begin a new period at once.
    restarted: BTreeSet<Name>,
}

type Records = BTreeMap<CalendarKey, CalendarRecord>;

impl AdminLayer {
    /// Records the calendars that these items are about to replace. The licenses in `restarted` begin a
    /// new period.
    pub(super) fn keep_calendars(
        &mut self,
        items: &[Item],
        restarted: &BTreeSet<&Name>,
    ) -> Concerned {
        let mut concerned = Concerned::new();
        if !self.follows(Rule::CalendarChanges) {
            return concerned;
        }
        let catalog = &self.catalog;
        let (mut owners, mut due, mut moved) = (Vec::new(), Vec::new(), BTreeSet::new());
        for item in items {
            match item.view() {
                ItemView::Plan(it) => due.extend(catalog.customers_moved_by(it.id, it.limits)),
                ItemView::Customer(id, calendar)
                    if (catalog.customer(id.as_str()))
                        .is_some_and(|it| it.calendar != *calendar) =>
                {
                    concerned.entry(id.clone()).or_default();
                    owners.extend(catalog.licenses_of(id).map(Owner::License));
                    moved.insert(id);
                }
                ItemView::License(new) => {
                    let licenses = concerned.entry(new.customer.clone()).or_default();
                    let old = catalog.license(new.id.as_str());
                    let restarts = restarted.contains(new.id);
                    licenses
                        .created
                        .extend(old.is_none().then(|| new.id.clone()));
                    licenses.restarted.extend(restarts.then(|| new.id.clone()));
                    let anchor = old.and_then(|it| catalog.anchor_of(Owner::License(it)));
                    if old.map_or(!is_default(new.calendar), |it| it.calendar != *new.calendar)
                        || anchor != new.terms.billing_anchor
                        || restarts
                    {
                        owners.extend(old.map(Owner::License));
                        moved.insert(new.customer);
                    }
                }
                _ => {}
            }
        }
        concerned.retain(|id, _| moved.contains(id) || catalog.has_calendar_records(id));
        let customers = moved.iter().filter_map(|id| catalog.customer(id.as_str()));
        owners.extend(customers.map(Owner::Customer));
        let kept = owners.into_iter().map(|it| (it.key(), self.record_of(it)));
        self.put_calendars(kept.collect());
        self.make_due(&due);
        concerned
    }

    /// Lets the quotas per customer follow their licenses once the cluster has version 4.
    pub(super) fn begin_calendars(&mut self) {
        let stating = (self.catalog.licenses()).filter(|it| !is_default(&it.calendar));
        let customers: Vec<_> = stating.map(|it| it.customer.clone()).collect();
        self.make_due(&customers);
    }

    /// Lets a customer's records take note of a license's new expiry.
    pub(super) fn review_calendars(&mut self, customer: &Name) {
        if self.catalog.has_calendar_records(customer) {
            self.update_calendars(customer, &ChangedLicenses::default());
        }
    }

    /// Leaves the update of these customers to the next ticks, because they can be many.
    fn make_due(&mut self, customers: &[Name]) {
        for id in customers {
            if let Some(owner) = self.catalog.customer(id.as_str()).map(Owner::Customer) {
                let (key, mut record) = (owner.key(), self.record_of(owner));
                record.due = Some(self.time());
                self.catalog.put_calendar(key, record);
            }
        }
    }

    /// Updates the customers that are due, and moves the revision if there were any.
    pub(in crate::ledger) fn pass_calendars(&mut self) {
        let due = self.catalog.due_calendars().take(CUSTOMERS_PER_TICK_MAX);
        let due = due.take_while(|(at, _)| *at <= self.time());
        let customers: BTreeSet<Name> = due.map(|(_, id)| id.clone()).collect();
        for customer in &customers {
            self.update_calendars(customer, &ChangedLicenses::default());
            self.end_windows_ahead(customer);
        }
        if !customers.is_empty() {
            let revision = self.catalog.next_revision(self.index());
            self.catalog.changed(revision.index, customers);
        }
    }

    /// Makes the records of a customer and its licenses lead to their stated calendars. Returns true if
    /// any has changed. Edges must then fetch the customer's callers again.
    pub(super) fn update_calendars(&mut self, id: &Name, changed: &ChangedLicenses) -> bool {
        let (catalog, now) = (&self.catalog, self.time());
        let Some(customer) = catalog.customer(id.as_str()) else {
            return false;
        };
        let ChangedLicenses { created, restarted } = changed;
        let is_new = restarted.is_empty() && self.has_just_signed_up(customer);
        let owner = Owner::Customer(customer);
        let mut records = self.records_of_licenses(id, changed, is_new);
        let mut record = self.updated(owner, is_new);
        let mut expires = None;
        if let Some(license) = self.license_to_follow(customer, restarted) {
            let stored = catalog.timeline(Owner::License(license));
            let updated = records.get(&Owner::License(license).key());
            let periods = updated.map_or(&*stored, |it| &it.periods);
            let mut older = catalog
                .licenses_of(id)
                .filter(|it| !created.contains(&it.id));
            let end = periods.end_of_period(now);
            let is_new_subscription = (created.contains(&license.id)
                && !older.any(|it| catalog.shares_periods(it, now)))
                || (catalog.anchor_of(Owner::License(license)).is_some()
                    && record.follows.as_ref() != Some(&license.id));
            let mut begins_now = restarted.contains(&license.id)
                || (is_new_subscription && record.periods.end_of_period(now) != end);
            planted!(new_period_keeps_the_count, {
                begins_now &= restarted.is_empty();
            });
            if is_new {
                record.periods = periods.clone();
            } else if begins_now {
                record.periods.join(periods, now, now);
            } else {
                record.periods.join(periods, now, end);
            }
            record.follows = Some(license.id.clone());
            expires = catalog.license_record(license.id.as_str()).terms.expires;
        }
        let all = records.values().chain([&record]);
        let fetches = all.filter_map(|it| it.periods.next_fetch(now));
        record.due = fetches.chain(expires.filter(|at| now < *at)).min();
        records.insert(owner.key(), record);
        for license in restarted {
            self.end_open_period(license);
        }
        self.put_calendars(records)
    }

    /// The updated records of a customer's licenses. A created license gets one if it takes over the
    /// periods of an older license.
    fn records_of_licenses(&self, id: &Name, changed: &ChangedLicenses, is_new: bool) -> Records {
        let (mut records, mut in_use) = (Records::new(), Vec::new());
        for license in self.catalog.licenses_of(id) {
            let owner = Owner::License(license);
            if self.catalog.calendar_record(&owner.key()).is_some() {
                let mut record = self.updated(owner, is_new);
                if changed.restarted.contains(&license.id) {
                    let (new, taken) = (
                        self.catalog.stated_periods(owner),
                        self.last_name(&license.id),
                    );
                    record.periods.cut(new, self.time(), taken);
                }
                records.insert(owner.key(), record);
                in_use.extend((!self.catalog.is_over(license, self.time())).then(|| owner.key()));
            }
        }
        for license in (changed.created)
            .iter()
            .filter_map(|id| self.catalog.license(id.as_str()))
        {
            let owner = Owner::License(license);
            let mut record = self.record_of(owner);
            let mut older = in_use.iter().filter_map(|key| records.get(key));
            let agrees = |it: &&CalendarRecord| {
                it.anchor == record.anchor && it.stated.agrees_with(&record.stated)
            };
            if let Some(older) = older.find(agrees) {
                record.periods = older.periods.clone();
                // The two licenses may have different names for their time zone.
                let periods = &mut record.periods;
                let last = periods.later.last_mut().unwrap_or(&mut periods.first);
                last.time_zone = self.catalog.stated_periods(owner).time_zone;
                records.insert(owner.key(), record);
            }
        }
        records
    }

    /// An owner's record, extended so that it leads to the stated calendar.
    fn updated(&self, owner: Owner<'_>, is_new: bool) -> CalendarRecord {
        let (stated, now) = (self.catalog.stated_calendar(owner), self.time());
        if is_new {
            return self.catalog.unchanged_calendar(owner);
        }
        let (mut record, anchor) = (self.record_of(owner), self.catalog.anchor_of(owner));
        let has_settings = record.stated.has_settings_of(&stated);
        if has_settings && record.anchor == anchor {
            return record;
        }
        if !has_settings {
            record.zone = stated.calendar.zone_after(&record.zone, now);
        }
        // The time zone and the billing day mean nothing for periods that follow an anchor.
        if let Owner::License(license) = owner
            && (anchor.is_none() || record.anchor != anchor)
        {
            let from = self.periods_fixed_until(&license.id);
            record.periods.change(stated.clone().anchored(anchor), from);
        }
        CalendarRecord {
            stated,
            anchor,
            ..record
        }
    }

    /// The greater of the names of a license's running period and the one before it.
    fn last_name(&self, license: &Name) -> Option<Name> {
        let running = self.period_at(license, self.time())?;
        let before = self.period_at(license, LedgerTime(running.start.0.saturating_sub(1)));
        before.map(|it| it.name).max(Some(running.name))
    }

    /// The license whose periods the `billing_period` quotas of a customer follow.
    fn license_to_follow(
        &self,
        customer: &Customer,
        restarted: &BTreeSet<Name>,
    ) -> Option<&License> {
        let (catalog, now) = (&self.catalog, self.time());
        let own = catalog.stated_calendar(Owner::Customer(customer));
        let record = catalog.calendar_record(&Owner::Customer(customer).key());
        let followed = record.and_then(|it| it.follows.as_ref());
        catalog.licenses_of(&customer.id).min_by_key(|it| {
            let is_over = catalog.is_over(it, now);
            let differs = !catalog.stated_periods(Owner::License(it)).agrees_with(&own);
            let (shares, is_followed) = (catalog.shares_periods(it, now), followed == Some(&it.id));
            let has_anchor = !is_over && catalog.anchor_of(Owner::License(it)).is_some();
            let (restarts, is_apart) = (restarted.contains(&it.id), is_over || differs);
            (
                is_over,
                !shares,
                !restarts,
                !has_anchor,
                is_apart && !has_anchor,
                !is_followed,
            )
        })
    }

    /// True if nothing depends on the windows and periods that a customer has had so far.
    fn has_just_signed_up(&self, customer: &Customer) -> bool {
        let has_accounts = |environment| {
            let owner = format!("{environment}/{}/", customer.id);
            self.accounts_of(&owner).next().is_some()
        };
        let is_new = |License { id, switched, .. }: &License| {
            let running = self.period_at(id, self.time());
            running.is_some_and(|period| period.start <= self.catalog.created_at(id))
                && switched.is_empty()
                && self.open_periods(id).next().is_none()
                && self.recently_closed(id).is_empty()
        };
        customer.switched.is_empty()
            && !has_accounts(Environment::Live)
            && !has_accounts(Environment::Test)
            && self.catalog.licenses_of(&customer.id).all(is_new)
    }

    fn record_of(&self, owner: Owner<'_>) -> CalendarRecord {
        let stored = self.catalog.calendar_record(&owner.key()).cloned();
        stored.unwrap_or_else(|| self.catalog.unchanged_calendar(owner))
    }

    /// Stores records, and returns true if that changed any.
    fn put_calendars(&mut self, records: Records) -> bool {
        let mut has_changed = false;
        for (key, record) in records {
            has_changed |= self.catalog.put_calendar(key, record);
        }
        has_changed
    }
}
