//! Simulates limits with `after_crash = "refund"`, and keeps the observer's bound for them.
//!
//! With refunds, clients may get more than a limit by the usage that crashed edges had not reported.
//! An edge that was declared gone while it was alive keeps units that were refunded, so in such a run
//! the bound is the number of refunded units. Without refunds the bound is 0.

use super::scenario::Scenario;
use super::situations::Situation;
use super::world::World;
use std::collections::{BTreeMap, BTreeSet};
use tollgate_core::base::ids::Boot;
use tollgate_core::model::account::AccountId;
use tollgate_core::protocol::command::{Command, Entry};

/// What the observer knows about crashes and refunds.
#[derive(Default)]
pub(super) struct Refunds {
    /// The units of each account that the log has refunded.
    pub(super) refunded: BTreeMap<AccountId, u64>,
    /// The units of each account that crashed edges had admitted or reserved, and not reported.
    pub(super) unreported: BTreeMap<AccountId, u64>,
    /// The boots whose processes have ended.
    pub(super) dead: BTreeSet<Boot>,
    /// True once a boot was declared gone that is not known to have ended.
    has_given_up_a_live_edge: bool,
}

impl Refunds {
    /// The most units that clients may get of an account beyond its limit.
    pub(super) fn bound(&self, account: &AccountId) -> u64 {
        let refunded = self.refunded.get(account).copied().unwrap_or(0);
        match self.has_given_up_a_live_edge {
            true => refunded,
            false => refunded.min(self.unreported.get(account).copied().unwrap_or(0)),
        }
    }

    /// The sum of the bounds of the accounts that `counts` accepts.
    pub(super) fn bounds(&self, counts: impl Fn(&AccountId) -> bool) -> u64 {
        let accounts = self.refunded.keys().filter(|account| counts(account));
        accounts.map(|account| self.bound(account)).sum()
    }
}

impl Scenario {
    /// True if all quotas and rates of the run refund. That is half of the runs with the licensing
    /// model, which has the cluster version for it.
    pub(super) fn refunds(&self) -> bool {
        self.licensing && (self.seed / 10) % 2 == 1
    }
}

impl World {
    /// Notes what a committed entry means for the bound.
    pub(super) fn note_refunds(&mut self, entry: &Entry) {
        let refunds = &mut self.truth.naive.refunds;
        for command in &entry.commands {
            if let Command::Attendance(attendance) = command {
                let mut gone = attendance.gone.iter();
                refunds.has_given_up_a_live_edge |= gone.any(|it| !refunds.dead.contains(&it.0));
            }
        }
        if !refunds.refunded.is_empty() {
            self.reach(Situation::LostUnitsRefunded);
        }
    }

    /// The lost units of an account that a run with refunds still owes its customer.
    pub(super) fn owed(&self, number: usize) -> u64 {
        if !self.scenario.refunds() {
            return 0;
        }
        let account = self.truth.account(number);
        let held = self.pools(&account) + self.truth.in_cells(number);
        self.truth.naive.row(&account).out.saturating_sub(held)
    }
}
