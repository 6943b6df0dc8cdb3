//! The driver's pass over its cells, which collects usage and measures demand four times a second.
//!
//! An edge may know a hundred thousand callers, of which few have called since the last pass. Most
//! passes are therefore *partial*, and visit only the accounts that checks have touched or that still
//! have demand. A *full* pass visits all of them. It also returns idle leases and closes the accounts
//! that no caller refers to. An edge with few callers makes only full passes, and an edge at which
//! nothing happens makes none.

use super::{Driver, Mono};
use crate::cache::touched::{Group, Marks};
use crate::principal::Caller;
use std::collections::BTreeSet;
use tollgate_core::model::account::AccountId;
use tollgate_core::model::catalog::Allowance;

/// Passes continue for this long after the last change, because some of its effects are reported only
/// once a second.
const SETTLE_MS: u64 = 2000;
/// Full passes visit about this many principals a second, but are at most [`FULL_MS_MAX`] apart.
const FULL_PER_SECOND: u64 = 2000;
const FULL_MS_MAX: u64 = 10_000;
/// A pass is full if more than one in this many principals has been touched, or has come or gone.
const FULL_PART: u64 = 4;

/// The accounts that a partial pass visits.
#[derive(Default)]
pub(super) struct Active {
    pub(super) quotas: BTreeSet<AccountId>,
    pub(super) shares: BTreeSet<AccountId>,
}

impl Active {
    pub(super) fn add(&mut self, caller: &Caller) {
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

/// What the driver remembers from one pass to the next.
#[derive(Default)]
pub(super) struct Passes {
    marks: Marks,
    /// The active accounts, or `None` if the last pass was full.
    active: Option<Active>,
    /// The counts of checks and of changes to the registry, and when something last changed.
    seen: (u64, u64),
    changed_at: Mono,
    /// The time of the last pass, also if it was skipped.
    passed_at: Mono,
    /// True if the last pass was skipped or partial.
    has_left_out: bool,
    /// The time of the last full pass, and the count of changes to the registry then.
    full: (Mono, u64),
}

impl Passes {
    /// Notes something that may need a pass, such as a message about units.
    pub(super) fn note_change(&mut self, now: Mono) {
        self.changed_at = now;
    }

    pub(super) fn active(&self) -> Option<&Active> {
        self.active.as_ref()
    }
}

impl Driver {
    /// Makes the pass that is due. Returns `true` if it was a full one.
    pub(super) fn pass_over_cells(&mut self, now: Mono) -> bool {
        let is_still = self.is_still(now);
        let since = std::mem::replace(&mut self.passes.passed_at, now);
        let mut groups = self
            .passes
            .marks
            .take(&self.cache.touched, &self.cache.counts);
        let changed = self.registry.take_changed();
        if is_still && groups.is_empty() && self.passes.active.is_none() {
            self.passes.has_left_out = true;
            return false;
        }
        self.estimates.note_touched(&groups);
        // The last pass before a pause is full, so that nothing is left undone.
        if is_still || self.is_full_pass_due(now, groups.len()) {
            self.pass_fully(now, since);
            return true;
        }
        let mut active = self
            .passes
            .active
            .take()
            .unwrap_or_else(|| self.find_active());
        for (hash, caller) in &changed {
            groups.insert(Group::of(*hash));
            active.add(caller);
        }
        let callers = groups
            .iter()
            .flat_map(|group| self.registry.callers_of(*group));
        callers.for_each(|caller| active.add(caller));
        self.collect_active(now, &groups, &mut active);
        self.observe_active(now, since, &mut active);
        (self.passes.active, self.passes.has_left_out) = (Some(active), true);
        false
    }

    /// True if nothing has changed for a while, and time alone calls for no pass.
    fn is_still(&mut self, now: Mono) -> bool {
        let seen = (self.cache.counts.activity(), self.registry.changes());
        let has_accounts = |active: &Active| !active.quotas.is_empty() || !active.shares.is_empty();
        let has_work = std::mem::replace(&mut self.passes.seen, seen) != seen
            || self.passes.active.as_ref().is_some_and(has_accounts)
            || self.is_waiting()
            || self.cache.reservations.count() > 0
            || self.lessee.next_observation().is_some_and(|at| at <= now)
            || !self.rates.is_still();
        if has_work {
            self.passes.note_change(now);
        }
        now.since_ms(self.passes.changed_at) >= SETTLE_MS
    }

    fn is_full_pass_due(&self, now: Mono, touched: usize) -> bool {
        let (full_at, changes) = self.passes.full;
        let principals = self.registry.principals() as u64;
        let changed = self.registry.changes().wrapping_sub(changes);
        now.since_ms(full_at) >= (principals * 1000 / FULL_PER_SECOND).min(FULL_MS_MAX)
            || changed.max(touched as u64) > principals / FULL_PART
            || self.reports.reporter.is_none()
    }

    fn pass_fully(&mut self, now: Mono, since: Mono) {
        if std::mem::take(&mut self.passes.has_left_out) {
            self.lessee.skip_until(since);
            self.rates.sharer.skip_until(since);
        }
        (self.passes.active, self.passes.full) = (None, (now, self.registry.changes()));
        self.collect(now);
        self.lessee.observe(now);
        self.rates.observe(now);
        self.estimates.note_full_pass();
        self.estimates.observe_permits(self.rates.sharer.cells());
    }

    /// Finds the accounts that the last full pass has left active.
    pub(super) fn find_active(&self) -> Active {
        let reserved = self.lessee.cells().filter(|(_, cell)| cell.reserved() > 0);
        let quotas = self
            .lessee
            .active()
            .chain(reserved.map(|(account, _)| account));
        Active {
            quotas: quotas.cloned().collect(),
            shares: self.rates.active().cloned().collect(),
        }
    }

    fn observe_active(&mut self, now: Mono, since: Mono, active: &mut Active) {
        // The issuer is told of reserved units once a second, so their accounts stay active.
        let is_reserved = |account: &&AccountId| {
            let cell = self.lessee.cell(account);
            cell.is_some_and(|cell| cell.reserved() > 0)
        };
        let reserved: Vec<_> = active.quotas.iter().filter(is_reserved).cloned().collect();
        self.lessee.observe_active(now, since, &mut active.quotas);
        active.quotas.extend(reserved);
        // Debts and permits are rare, so the cells of plain rates are not looked up a second time.
        let mut special = Vec::new();
        let sharer = &mut self.rates.sharer;
        sharer.observe_active(now, since, &mut active.shares, |account, cell| {
            if cell.is_of_permits() || cell.debt() > 0 {
                special.push((account.clone(), cell.clone()));
            }
        });
        let cells = special.iter().map(|(account, cell)| (account, cell));
        self.estimates.observe_permits(cells);
        let debtors = special
            .into_iter()
            .filter(|(_, cell)| !cell.is_of_permits());
        for (account, _) in debtors {
            self.rates.repay(now, &account, Vec::new());
            active.shares.insert(account);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::driver;
    use super::*;
    use crate::api::CheckRequest;
    use crate::principal::testing::info;
    use tollgate_core::base::ids::{Boot, SessionId};
    use tollgate_core::quota::lessee::LesseeCell;
    use tollgate_core::quota::reporter::{JournalRecord, Reporter};

    const CALLERS: usize = 4000;

    fn account(caller: usize) -> AccountId {
        AccountId::parse(&format!("live/acme/-/key=k{caller}/calls/open")).unwrap()
    }

    /// A driver with many callers of ten units each, after its first pass.
    fn with_many_callers(now: Mono) -> Driver {
        let mut driver = driver(now, 600_000);
        driver.reports.reporter = Some(Reporter::new(SessionId(3), Boot(4), true));
        for caller in 0..CALLERS {
            let (key, account) = (format!("k{caller}"), account(caller));
            let info = info(&key, &[(account.as_str(), "requests")]);
            driver.add(now, driver.cache.hash(&key), &info);
            driver.lessee.cell(&account).unwrap().deposit(10);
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
        let reporter = driver.reports.reporter.as_ref().unwrap();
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
        let active = &driver.passes.active().unwrap().quotas;
        assert_eq!(*active, [7, 1234].map(account).into());

        // The caller is gone by the next pass, so only the registry can name its account.
        check(&driver, now, 99);
        driver.forget(driver.cache.hash("k99"));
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
        assert!(driver.pass_over_cells(now.plus_ms(250)));
        assert_eq!(collected(&driver), (4000, 4000));
    }
}
