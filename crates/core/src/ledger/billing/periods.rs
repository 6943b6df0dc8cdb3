//! The billing periods of each license, and the choice of the period that bills some usage.
//!
//! The bounds of periods come from the license's [timeline](crate::model::timeline). A period is opened
//! by its first usage or correction, and keeps its bounds unless a new period is begun at once. That matters below cluster
//! version 4, where a new calendar replaces the whole timeline.
//!
//! Periods close in order, and usage from before the last closed end is billed with the next
//! statement. So is usage of a period whose grace time ended before anything opened it, because an
//! invoice run would not see a statement that appears after that.

use super::{BillingLayer, BillingTables, DAY_MS};
use crate::base::ids::Units;
use crate::base::tagged::Tagged;
use crate::base::time::{HOUR_MS, LedgerTime};
use crate::catalog::calendars::CalendarOwner;
use crate::ledger::accounts::period::Period;
use crate::model::account::Name;
use crate::model::window::Window;
use serde::{Deserialize, Serialize};
use std::ops::Bound;
use std::sync::Arc;

/// How many closed periods of a license are remembered, to name the period of late usage.
const CLOSED_REMEMBERED_MAX: usize = 3;
/// How many periods back a name is looked for among those that have had no usage.
const SEARCHED_PERIODS_MAX: usize = 120;

/// A license and the start of one of its periods.
pub type PeriodKey = (Name, LedgerTime);

/// One billing period of a license.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BillingPeriod {
    /// The local month in which it begins, such as `2027-01`. If it begins on no billing day of its
    /// calendar, or is not the first period of its month, this is its first day, such as `2027-02-01`.
    pub name: Name,
    /// Its first moment.
    pub start: LedgerTime,
    /// The first moment after it.
    pub end: LedgerTime,
    /// The name of the time zone.
    pub time_zone: Arc<str>,
}

impl BillingPeriod {
    fn contains(&self, time: LedgerTime) -> bool {
        self.start <= time && time < self.end
    }
}

/// A moment before the start of every period whose name begins with the same month as `name`, in
/// any time zone. It is 0 if the name does not begin with a month.
#[must_use]
pub fn earliest_start(name: &str) -> LedgerTime {
    let month = name.get(.."2027-01".len()).unwrap_or_default();
    let from = Period::parse(Some(&format!("{month}-01")), None);
    let hour = from.map_or(0, |from| from.hours().start);
    LedgerTime(hour.saturating_mul(HOUR_MS).saturating_sub(2 * DAY_MS))
}

/// What the ledger remembers of a license's closed periods.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClosedPeriods {
    /// The archive's number of the newest statement, which links to the one before.
    pub statement: u64,
    /// The last few closed periods, oldest first.
    pub recent: Vec<BillingPeriod>,
}

/// Names the total of one meter on an open statement.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TotalKey {
    /// The open period that bills the usage.
    pub statement: PeriodKey,
    /// For late usage, the period in which it happened.
    pub late_for: Option<Name>,
    /// The meter.
    pub meter: Name,
}

/// Where usage of some moment is billed.
#[derive(Clone, Debug)]
pub(super) struct Booking {
    /// The name of the period that the moment lies in.
    pub(super) period: Name,
    /// The start of that period.
    pub(super) start: LedgerTime,
    /// The name of the open period that bills the usage.
    pub(super) statement: Name,
    key: PeriodKey,
    is_late: bool,
}

impl Booking {
    pub(super) fn total_key(&self, meter: &Name) -> TotalKey {
        TotalKey {
            statement: self.key.clone(),
            late_for: self.is_late.then(|| self.period.clone()),
            meter: meter.clone(),
        }
    }
}

impl BillingTables {
    pub(super) fn put_open(&mut self, key: PeriodKey, period: BillingPeriod) {
        self.by_end.insert((period.end, key.clone()));
        self.open.put(key, Tagged(period));
    }

    /// Notes that a period has been closed into the statement with this number.
    pub(super) fn note_closed(&mut self, license: &Name, period: BillingPeriod, statement: u64) {
        let key = (license.clone(), period.start);
        self.open.remove(&key);
        self.by_end.remove(&(period.end, key));
        let known = self.closed.get(license);
        let mut recent = known.map(|it| it.recent.clone()).unwrap_or_default();
        if recent.len() >= CLOSED_REMEMBERED_MAX {
            recent.remove(0);
        }
        recent.push(period);
        let closed = ClosedPeriods { statement, recent };
        self.closed.put(license.clone(), Tagged(closed));
    }
}

impl BillingLayer {
    /// The open periods of a license, oldest first.
    pub fn open_periods<'a>(
        &'a self,
        license: &Name,
    ) -> impl DoubleEndedIterator<Item = &'a BillingPeriod> + use<'a> {
        let all = (license.clone(), LedgerTime(0))..=(license.clone(), LedgerTime::NEVER);
        self.billing.open.range(all).map(|(_, period)| &period.0)
    }

    /// The archive's number of a license's newest statement, or 0 if it has none.
    #[must_use]
    pub fn newest_statement(&self, license: &Name) -> u64 {
        self.billing
            .closed
            .get(license)
            .map_or(0, |it| it.statement)
    }

    /// The last few closed periods of a license, oldest first.
    pub(in crate::ledger) fn recently_closed(&self, license: &Name) -> &[BillingPeriod] {
        self.billing
            .closed
            .get(license)
            .map_or(&[], |it| &it.recent)
    }

    /// The end of a license's last closed period. Usage from before it is late.
    pub(in crate::ledger) fn closed_through(&self, license: &Name) -> LedgerTime {
        let last = self.recently_closed(license).last();
        last.map_or(LedgerTime(0), |period| period.end)
    }

    /// The period of a license that a moment lies in, whether it is open, closed or unused.
    #[must_use]
    pub fn period_at(&self, license: &Name, time: LedgerTime) -> Option<BillingPeriod> {
        let known = || {
            self.open_periods(license)
                .chain(self.recently_closed(license))
        };
        if let Some(period) = known().find(|period| period.contains(time)) {
            return Some(period.clone());
        }
        let record = self.catalog.license(license.as_str())?;
        let timeline = self.catalog.timeline(CalendarOwner::License(record));
        let phase = timeline.at(time);
        let whole = phase.calendar.whole_span(Window::BillingPeriod, time)?;
        let earlier_ends = known().map(|it| it.end).filter(|end| *end <= time);
        let later_starts = known().map(|it| it.start).filter(|start| time < *start);
        let start = earlier_ends.fold(whole.start.max(phase.from), LedgerTime::max);
        let end = whole.end.min(timeline.end_of_phase(time));
        Some(BillingPeriod {
            name: phase.name_of(start)?,
            start,
            end: later_starts.fold(end, LedgerTime::min),
            time_zone: phase.time_zone.clone(),
        })
    }

    /// The end of a license's last period that has begun, is open or is closed. A new calendar begins then.
    pub(in crate::ledger) fn periods_fixed_until(&self, license: &Name) -> LedgerTime {
        let running = self.period_at(license, self.meta.time);
        let ends = self.open_periods(license).chain(&running).map(|it| it.end);
        ends.fold(self.closed_through(license), LedgerTime::max)
    }

    /// The period that bills late usage and corrections now: the present one, or the first after it
    /// that was not closed early.
    #[must_use]
    pub fn period_of_adjustments(&self, license: &Name) -> Option<BillingPeriod> {
        self.period_at(license, self.meta.time.max(self.closed_through(license)))
    }

    /// The period of this name, whether it is open, closed or unused. It must be one of the last 120.
    #[must_use]
    pub fn period_named(&self, license: &Name, name: &Name) -> Option<BillingPeriod> {
        let mut known = self
            .open_periods(license)
            .chain(self.recently_closed(license));
        if let Some(period) = known.find(|it| it.name == *name) {
            return Some(period.clone());
        }
        let newest = self.period_of_adjustments(license);
        let periods = std::iter::successors(newest, |period| {
            self.period_at(license, LedgerTime(period.start.0.checked_sub(1)?))
        });
        periods
            .take(SEARCHED_PERIODS_MAX)
            .find(|period| period.name == *name)
    }

    /// The period of this name if its own statement can still bill usage, even if it has had none.
    #[must_use]
    pub fn unclosed_period(&self, license: &Name, name: &Name) -> Option<BillingPeriod> {
        let period = self.period_named(license, name);
        period.filter(|period| !self.is_over(license, period))
    }

    /// True if a period is closed, or if its grace time ended before anything opened it.
    fn is_over(&self, license: &Name, period: &BillingPeriod) -> bool {
        let is_open = self.billing.open.contains(&(license.clone(), period.start));
        let closes_at = period.end.plus_ms(self.billing_settings().grace_ms);
        !is_open && (period.start < self.closed_through(license) || closes_at <= self.meta.time)
    }

    /// True if `is_wanted` accepts the license and the name of any open period.
    pub fn has_open_period(&self, is_wanted: impl Fn(&Name, &Name) -> bool) -> bool {
        let mut open = self.billing.open.iter();
        open.any(|((license, _), period)| is_wanted(license, &period.name))
    }

    /// The open periods of all licenses after one, for readers that take them bit by bit.
    pub fn open_periods_after(
        &self,
        after: Option<PeriodKey>,
    ) -> impl Iterator<Item = (&PeriodKey, &BillingPeriod)> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let open = self.billing.open.range((from, Bound::Unbounded));
        open.map(|(key, period)| (key, &period.0))
    }

    /// Opens a period that is not closed, unless it is open already.
    pub(super) fn open_period(&mut self, license: &Name, period: &BillingPeriod) -> PeriodKey {
        let key = (license.clone(), period.start);
        if !self.billing.open.contains(&key) {
            self.billing.put_open(key.clone(), period.clone());
            let ahead_ms = period.start.0.saturating_sub(self.meta.time.0);
            if ahead_ms > self.billing.head().opened_ahead_ms {
                (self.billing).update_head(|head| head.opened_ahead_ms = ahead_ms);
            }
        }
        key
    }

    /// Lets a license's running period end now, if it is open.
    pub(in crate::ledger) fn end_open_period(&mut self, license: &Name) {
        let now = self.meta.time;
        let running = self.open_periods(license).find(|it| it.contains(now));
        if let Some(period) = running.filter(|it| it.start < now).cloned() {
            let key = (license.clone(), period.start);
            self.billing.by_end.remove(&(period.end, key.clone()));
            self.billing
                .put_open(key, BillingPeriod { end: now, ..period });
        }
    }

    /// Finds the period that bills usage of some moment, and opens it if necessary. Returns `None`
    /// only for an unknown license or a time beyond the year 9999.
    pub(super) fn book(&mut self, license: &Name, happened: LedgerTime) -> Option<Booking> {
        let period = self.period_at(license, happened)?;
        let is_late = self.is_over(license, &period);
        let billing = if is_late {
            self.period_of_adjustments(license)?
        } else {
            period.clone()
        };
        Some(Booking {
            key: self.open_period(license, &billing),
            period: period.name,
            start: period.start,
            statement: billing.name,
            is_late,
        })
    }

    /// A moment before which no usage was received for any statement of the month in which the
    /// period with this name begins.
    #[must_use]
    pub fn earliest_usage_of(&self, name: &Name) -> LedgerTime {
        let ahead_ms = self.billing.head().opened_ahead_ms;
        LedgerTime(earliest_start(name.as_str()).0.saturating_sub(ahead_ms))
    }

    /// The totals on the statement of an open period.
    pub fn period_totals<'a>(
        &'a self,
        license: &Name,
        period: &BillingPeriod,
    ) -> impl Iterator<Item = (&'a TotalKey, Units)> + use<'a> {
        let statement = (license.clone(), period.start);
        let first = TotalKey {
            statement: statement.clone(),
            late_for: None,
            meter: Name::least(),
        };
        (self.billing.totals.range(first..))
            .take_while(move |(key, _)| key.statement == statement)
            .map(|(key, units)| (key, *units))
    }

    /// The open period that ended first, if its grace time is over.
    pub(super) fn next_due_period(&self) -> Option<(&Name, &BillingPeriod)> {
        let (end, key) = self.billing.by_end.first()?;
        if self.meta.time < end.plus_ms(self.billing_settings().grace_ms) {
            return None;
        }
        Some((&key.0, &self.billing.open.get(key)?.0))
    }
}
