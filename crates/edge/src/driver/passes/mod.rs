//! [`Passes`]: the passes over the cells, which collect usage and measure demand four times a second.
//!
//! An edge may know a hundred thousand callers, of which few have called since the last pass. Most
//! passes are therefore *partial*, and visit only the accounts that checks have touched or that still
//! have demand. A *full* pass visits all of them. It also returns idle leases and closes the accounts
//! that no caller refers to. An edge with few callers makes only full passes, and an edge at which
//! nothing happens makes none.
//!
//! The first pass of each second is a *tick*. Whatever no check is waiting for is sent then, together
//! with the keepalives.

mod schedule;

use super::callers::Callers;
use super::estimates::EstimateQuestions;
use super::leases::Leases;
use super::rates::Rates;
use super::reports::Reports;
use crate::cache::PrincipalCache;
use crate::cache::touched::{Group, TouchedBits};
use crate::principal::{Caller, Usage};
use schedule::{FlushSchedule, OBSERVE_MS};
use std::collections::BTreeSet;
use tollgate_core::base::ids::Units;
use tollgate_core::base::time::{LedgerTime, Mono};
use tollgate_core::model::account::AccountId;
use tollgate_core::model::catalog::Allowance;
use tollgate_core::model::limiter::LIMITER;
use tollgate_core::model::share::BEAT_MS;
use tollgate_core::protocol::report_date::QUARTER_MS;
use tollgate_core::protocol::version::CLUSTER_VERSION_FIRST;

/// Passes continue for this long after the last change, because some of its effects are reported only
/// once a second.
const SETTLE_MS: u64 = 2000;
/// Full passes visit about this many principals a second, but are at most [`FULL_MS_MAX`] apart.
const FULL_PER_SECOND: u64 = 2000;
const FULL_MS_MAX: u64 = 10_000;
/// A pass is full if more than one in this many principals has been touched, or has come or gone.
const FULL_PART: u64 = 4;

/// See [`Passes::end_quarter`].
const QUARTER_LATE_MS: u64 = 100;

/// The accounts that a partial pass visits.
#[derive(Default)]
struct Active {
    quotas: BTreeSet<AccountId>,
    shares: BTreeSet<AccountId>,
}

impl Active {
    /// Finds the accounts that the last full pass has left active.
    fn find(leases: &Leases, rates: &Rates) -> Self {
        let reserved = leases.lessee().cells().filter(|(_, it)| it.reserved() > 0);
        let quotas = (leases.lessee().active()).chain(reserved.map(|(account, _)| account));
        Self {
            quotas: quotas.cloned().collect(),
            shares: rates.active().cloned().collect(),
        }
    }

    /// Those of which running requests hold units or permits.
    fn held(&self, leases: &Leases, rates: &Rates) -> Vec<AccountId> {
        let quotas = self.quotas.iter().filter(|it| leases.is_reserved(it));
        let permits = self.shares.iter().filter(|account| {
            let cell = rates.sharer().cell(account);
            cell.is_some_and(|cell| cell.is_of_permits() && cell.is_in_use())
        });
        quotas.chain(permits).cloned().collect()
    }

    fn add(&mut self, caller: &Caller) {
        for (limit, account) in caller.limits() {
            match limit.allowance {
                Allowance::Quota(_) => self.quotas.insert(account.id.clone()),
                Allowance::Rate(_) | Allowance::Permits(_) => {
                    self.shares.insert(account.id.clone())
                }
            };
        }
    }
}

/// The parts of the driver that a pass visits.
pub(super) struct Sources<'a> {
    pub(super) now: Mono,
    /// The moment by which the usage in the cells is dated.
    pub(super) cells_at: Mono,
    /// The best estimate of ledger time.
    pub(super) date: Option<LedgerTime>,
    pub(super) cluster_version: u32,
    pub(super) cache: &'a PrincipalCache,
    pub(super) callers: &'a mut Callers,
    pub(super) leases: &'a mut Leases,
    pub(super) rates: &'a mut Rates,
    pub(super) estimates: &'a mut EstimateQuestions,
    pub(super) reports: &'a mut Reports,
}

impl Sources<'_> {
    /// Passes the usage since the last call to the reporter. A partial pass names the groups of
    /// principals and the accounts to visit.
    fn collect(&mut self, partial: Option<(&BTreeSet<Group>, &mut Active)>) {
        if self.reports.reporter().is_none() {
            return;
        }
        let (now, (groups, mut active)) = (self.now, partial.unzip());
        // Only the oldest form of a report does without a date.
        let version = self
            .date
            .map_or(CLUSTER_VERSION_FIRST, |_| self.cluster_version);
        let date = self.date.unwrap_or_default();
        let date = LedgerTime(date.0.saturating_sub(now.since_ms(self.cells_at)));
        let mut add = |caller: &Caller, usage: &Usage, admitted: LedgerTime| {
            if caller.key.as_str() == LIMITER && caller.plan.quotas.is_empty() {
                // The ledger has no use for what a bucket of the plain rate limiter has admitted.
                return;
            }
            let mut item = caller.item(usage, admitted);
            item.spent.retain(|line| !self.leases.had_no_room(line));
            item.spent
                .iter()
                .for_each(|line| self.leases.note_reported(line));
            self.reports.add(now, &item, version);
        };
        (self.callers).collect(now, groups, |caller, usage| {
            add(caller, usage, date);
        });
        for (caller, sums) in self.cache.reservations.extra.take().values() {
            sums.iter()
                .for_each(|((admitted, _), usage)| add(caller, usage, *admitted));
            active.iter_mut().for_each(|active| active.add(caller));
        }
    }
}

/// What the driver remembers from one pass to the next.
pub(super) struct Passes {
    schedule: FlushSchedule,
    /// The start of the pass whose duration has yet to be measured.
    began: Option<Mono>,
    /// The number of open accounts at the last full pass, and the sum of their free units.
    totals: (usize, Units),
    marks: TouchedBits,
    /// The active accounts, or `None` if the last pass was full.
    active: Option<Active>,
    /// The counts of checks and of changes to the registry, and when something last changed.
    seen: (u64, u64),
    changed_at: Mono,
    /// The time of the last pass, also if it was skipped.
    passed_at: Mono,
    /// True if the last pass was skipped or partial.
    has_left_out: bool,
    /// True if the last pass that was made was a full one on a tick.
    is_swept: bool,
    /// The time of the last such pass.
    swept_at: Mono,
    /// The count of changes to the registry at the last full pass.
    changes: u64,
    /// When the present quarter of an hour ends.
    quarter_end: Option<LedgerTime>,
}

impl Passes {
    /// `journal_interval_ms` is `None` for an edge without a journal.
    pub(super) fn new(journal_interval_ms: Option<u64>) -> Self {
        Self {
            schedule: FlushSchedule::new(journal_interval_ms),
            began: None,
            totals: (0, 0),
            marks: TouchedBits::default(),
            active: None,
            seen: (0, 0),
            changed_at: Mono(0),
            passed_at: Mono(0),
            has_left_out: false,
            is_swept: false,
            swept_at: Mono(0),
            changes: 0,
            quarter_end: None,
        }
    }

    /// Notes something that may need a pass, such as a message about units.
    pub(super) fn note_change(&mut self, now: Mono) {
        self.changed_at = now;
    }

    pub(super) fn due_at(&self) -> Mono {
        self.schedule.due_at()
    }

    /// Collects all usage when a quarter of an hour ends, because a billing period may end with it.
    /// Returns when this must be called again.
    pub(super) fn end_quarter(&mut self, sources: &mut Sources<'_>) -> Option<Mono> {
        let (now, date) = (sources.now, sources.date?);
        let end = LedgerTime((date.0 / QUARTER_MS + 1) * QUARTER_MS);
        let ended = self.quarter_end.replace(end).filter(|ended| *ended <= date);
        // After a longer pause, the usage in the cells may just as well be from the new quarter.
        if let Some(late_ms) = ended
            .map(|it| date.since_ms(it))
            .filter(|ms| *ms < QUARTER_LATE_MS)
        {
            sources.cells_at = Mono(now.0.saturating_sub(late_ms + 1));
            self.collect_all(sources);
        }
        Some(now.plus_ms(end.since_ms(date)))
    }

    pub(super) fn totals(&self) -> (usize, Units) {
        self.totals
    }

    /// Makes the pass that is due, and returns `true` if it was a full one on a tick. `is_waiting` says whether
    /// any part of the driver waits for something.
    pub(super) fn pass(&mut self, sources: &mut Sources<'_>, is_waiting: bool) -> bool {
        let (now, reservations) = (sources.now, &sources.cache.reservations);
        self.began = Some(now);
        let expired = reservations.expire(now);
        if expired > 0 {
            tracing::warn!(
                expired,
                "reservations were not settled in time and count in full"
            );
        }
        if expired > 0 || is_waiting {
            self.note_change(now);
        }
        let was_full = self.visit_cells(sources);
        let (leases, rates) = (&*sources.leases, &*sources.rates);
        let held = |all_have_turns| match &self.active {
            Some(active) => active.held(leases, rates),
            None if all_have_turns || (reservations.count() == 0 && rates.is_still()) => Vec::new(),
            None => Active::find(leases, rates).held(leases, rates),
        };
        (sources.estimates).want_due(now, (leases, rates), sources.callers.registry(), held);
        was_full
    }

    /// Schedules the next pass, if one has just ended. Returns its start if the usage that it has
    /// collected must be written to the journal.
    pub(super) fn end_pass(&mut self, now: Mono) -> Option<Mono> {
        let began = self.began.take()?;
        self.schedule.handle_pass(began, now).then_some(began)
    }

    /// Passes all usage since the last call to the reporter.
    pub(super) fn collect_all(&mut self, sources: &mut Sources<'_>) {
        sources.collect(None);
        self.totals = (
            sources.leases.lessee().cells().count(),
            sources.leases.held(),
        );
    }

    fn visit_cells(&mut self, sources: &mut Sources<'_>) -> bool {
        let (now, cache) = (sources.now, sources.cache);
        let is_still = self.is_still(sources);
        let since = std::mem::replace(&mut self.passed_at, now);
        let mut groups = self.marks.take(&cache.touched, &cache.counts);
        let changed = sources.callers.take_changed();
        let is_tick = now >= since.next_multiple(BEAT_MS);
        if is_still && groups.is_empty() && self.is_swept {
            self.has_left_out = true;
            return false;
        }
        sources.estimates.note_touched(&groups);
        // The last pass before a pause is a full one on a tick, so that nothing is left undone.
        let is_full =
            (is_still && is_tick) || self.is_full_pass_due(sources, groups.len(), is_tick);
        self.is_swept = is_full && is_tick;
        if is_full {
            self.pass_fully(sources, since);
            return is_tick;
        }
        let find = || Active::find(sources.leases, sources.rates);
        let mut active = self.active.take().unwrap_or_else(find);
        for (hash, caller) in &changed {
            groups.insert(Group::of(*hash));
            active.add(caller);
        }
        let registry = sources.callers.registry();
        let callers = groups.iter().flat_map(|group| registry.callers_of(*group));
        callers.for_each(|caller| active.add(caller));
        sources.collect(Some((&groups, &mut active)));
        (sources.leases).observe_active(now, since, &mut active.quotas);
        let permits = sources.rates.observe_active(now, since, &mut active.shares);
        (sources.estimates).observe_permits(permits.iter().map(|(account, cell)| (account, cell)));
        (self.active, self.has_left_out) = (Some(active), true);
        false
    }

    /// True if nothing has changed for a while, and time alone calls for no pass.
    fn is_still(&mut self, sources: &Sources<'_>) -> bool {
        let (now, cache) = (sources.now, sources.cache);
        let seen = (
            cache.counts.activity(),
            sources.callers.registry().changes(),
        );
        let has_accounts = |active: &Active| !active.quotas.is_empty() || !active.shares.is_empty();
        let has_work = std::mem::replace(&mut self.seen, seen) != seen
            || self.active.as_ref().is_some_and(has_accounts)
            || cache.reservations.count() > 0
            || (sources.leases.lessee().next_observation()).is_some_and(|at| at <= now)
            || sources.rates.sharer().next_return() <= now
            || !sources.rates.is_still();
        if has_work {
            self.note_change(now);
        }
        now.since_ms(self.changed_at) >= SETTLE_MS
    }

    fn is_full_pass_due(&self, sources: &Sources<'_>, touched: usize, is_tick: bool) -> bool {
        let registry = sources.callers.registry();
        let principals = registry.principals() as u64;
        let changed = registry.changes().wrapping_sub(self.changes);
        let interval_ms = (principals * 1000 / FULL_PER_SECOND).min(FULL_MS_MAX);
        interval_ms <= OBSERVE_MS
            || (is_tick && sources.now.since_ms(self.swept_at) >= interval_ms)
            || changed.max(touched as u64) > principals / FULL_PART
            || sources.reports.reporter().is_none()
    }

    fn pass_fully(&mut self, sources: &mut Sources<'_>, since: Mono) {
        let (now, since) = (
            sources.now,
            std::mem::take(&mut self.has_left_out).then_some(since),
        );
        (self.active, self.changes) = (None, sources.callers.registry().changes());
        if self.is_swept {
            self.swept_at = now;
        }
        self.collect_all(sources);
        sources.leases.observe(now, since);
        sources.rates.observe(now, since);
        sources.estimates.note_full_pass();
        (sources.estimates).observe_permits(sources.rates.sharer().cells());
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::driver;
    use super::*;
    use crate::api::CheckRequest;
    use crate::driver::Driver;
    use crate::principal::testing::info;
    use tollgate_core::quota::lessee::LesseeCell;
    use tollgate_core::quota::reporter::JournalRecord;

    const CALLERS: usize = 4000;

    fn account(caller: usize) -> AccountId {
        AccountId::parse(&format!("live/acme/-/key=k{caller}/calls/open")).unwrap()
    }

    /// A driver with many callers of ten units each, after its first pass.
    fn with_many_callers(now: Mono) -> Driver {
        let mut driver = driver(now, 600_000);
        driver.begin_reporting();
        for caller in 0..CALLERS {
            let (key, account) = (format!("k{caller}"), account(caller));
            let info = info(&key, &[(account.as_str(), "requests")]);
            driver.add(now, driver.cache.hash(&key), &info);
            driver.cell(&account).unwrap().deposit(10);
        }
        assert!(driver.pass_over_cells(now), "the first pass is full");
        driver
    }

    fn check(driver: &Driver, now: Mono, caller: usize) {
        let key = format!("k{caller}");
        let answer = driver.cache.check(now, &CheckRequest::new(&key));
        assert!(answer.outcome.is_allowed());
    }

    /// The units of quotas and of meters that the reporter has.
    fn collected(driver: &Driver) -> (u64, u64) {
        let reporter = driver.reports.reporter().unwrap();
        let Some(JournalRecord::Checkpoint { spent, usage, .. }) = reporter.checkpoint() else {
            return (0, 0);
        };
        let spent = spent.iter().map(|line| line.leased).sum();
        (spent, usage.iter().map(|line| line.units).sum())
    }

    #[test]
    fn a_partial_pass_collects_all_usage_and_visits_few_accounts() {
        let now = Mono(10_000);
        let mut driver = with_many_callers(now);
        for caller in [7, 7, 1234] {
            check(&driver, now, caller);
        }
        assert!(!driver.pass_over_cells(now.plus_ms(250)));
        assert_eq!(collected(&driver), (3, 3));
        let active = &driver.passes.active.as_ref().unwrap().quotas;
        assert_eq!(*active, [7, 1234].map(account).into());

        // The caller is gone by the next pass, so only the registry can name its account.
        check(&driver, now, 99);
        driver.callers.forget(driver.cache.hash("k99"));
        assert!(!driver.pass_over_cells(now.plus_ms(500)));
        assert_eq!(collected(&driver), (4, 4));

        assert!(driver.pass_over_cells(now.plus_ms(2000)));
        assert_eq!(collected(&driver), (4, 4), "nothing counts twice");
    }

    #[test]
    fn a_pass_is_full_when_most_callers_have_called() {
        let now = Mono(10_000);
        let mut driver = with_many_callers(now);
        (0..CALLERS).for_each(|caller| check(&driver, now, caller));
        driver.pass_over_cells(now.plus_ms(250));
        assert!(driver.passes.active.is_none(), "the pass was partial");
        assert_eq!(collected(&driver), (4000, 4000));
    }
}
