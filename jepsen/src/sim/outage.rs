//! Checks that service returns while a fault lasts, as long as a healthy majority can be reached.
//!
//! Such a run has one fault, which strikes a single node and lasts until the end. Its network loses
//! packets as a real one does, so that a loss only delays a message. One more customer, the canary,
//! keeps to its plan and calls at every edge.

use super::catalog;
use super::check::{Check, Outcome, Purpose};
use super::network::Profile;
use super::rng::Rng;
use super::scenario::{LimitSpec, Scenario};
use super::shares::Limits;
use super::situations::Situation;
use super::terms::Terms;
use super::world::{Event, World};
use tollgate_core::base::ids::Slot;

/// From this long after the fault has begun, every check of the canary must be admitted.
const SERVED_MS: u64 = 10_000;
/// For how long that is checked.
const JUDGED_MS: u64 = 6000;
/// The time between two checks of the canary, which is half of its rate.
const GAP_MS: u64 = 200;

/// What happens to the node.
#[derive(Clone, Copy, Debug)]
enum Fault {
    Crash,
    DiskHangs,
    /// It hears no other node.
    Deaf,
    /// No other node hears it.
    Mute,
    /// Both. Its edges still reach it.
    Isolated,
}

/// The fault of a run, and when it begins.
#[derive(Clone, Copy, Debug)]
pub(super) struct Outage {
    fault: Fault,
    pub(super) begins_at: u64,
}

impl Scenario {
    pub(super) fn draw_outage(&mut self) {
        let mut rng = Rng::stream(self.seed, "outage");
        let fault = rng.pick(&[
            Fault::Crash,
            Fault::DiskHangs,
            Fault::Deaf,
            Fault::Mute,
            Fault::Isolated,
        ]);
        let begins_at = rng.between(2000, 6000);
        self.outage = Some(Outage { fault, begins_at });
        self.run_ms = self.run_ms.max(begins_at + SERVED_MS + JUDGED_MS);
        self.sleeps_at = None;
        self.profile = Profile {
            loss: rng.pick(&[0, 10, 20]),
            delay_ms: self.profile.delay_ms,
            ..Profile::CLEAN
        };
        self.customers.push(vec![LimitSpec::balance(1_000_000)]);
        self.terms.push(Terms::default());
        if self.shares.is_on() {
            (self.shares.limits).push(Limits {
                rate: 2 * 3_600_000 / GAP_MS,
                burst: 20,
                permits: 0,
            });
        }
    }

    /// The number of the customer who keeps to its plan, which is the last one.
    pub(super) fn canary(&self) -> Option<usize> {
        self.outage.map(|_| self.customers.len() - 1)
    }
}

impl World {
    /// Strikes the canary's issuer in most runs, and otherwise the leader.
    pub(super) fn begin_outage(&mut self) {
        let Some((outage, canary)) = self.scenario.outage.zip(self.scenario.canary()) else {
            return;
        };
        let owner = self.nodes[0]
            .ledger
            .route(Slot::of(&catalog::customer(canary)))
            .owner;
        let issuer =
            (self.nodes.iter()).position(|node| owner.is_some_and(|(id, _)| id == node.id()));
        let node = issuer
            .filter(|_| self.random.faults.chance(800))
            .or(self.raft.leader)
            .unwrap_or(0);
        let lasts_ms = self.end_at - self.now;
        match outage.fault {
            Fault::Crash => self.crash_node(node),
            Fault::DiskHangs => self.hang_disk(node, lasts_ms),
            Fault::Deaf => self.cut_one_way(node, true, lasts_ms),
            Fault::Mute => self.cut_one_way(node, false, lasts_ms),
            Fault::Isolated => [true, false]
                .into_iter()
                .for_each(|it| self.cut_one_way(node, it, lasts_ms)),
        }
    }

    pub(super) fn call_canary(&mut self) {
        if let Some(canary) = self.scenario.canary().filter(|_| self.busy) {
            let mut check = Check::new(canary, None, 1, Purpose::Load);
            check.wants.rate = self.scenario.shares.is_on().into();
            let edge = self.random.faults.index(self.edges.len());
            self.check(edge, check);
            self.at(GAP_MS, Event::Canary);
        }
    }

    pub(super) fn judge_canary(&mut self, edge: usize, check: &Check, outcome: Outcome) {
        let lasted_ms = self
            .scenario
            .outage
            .map(|it| self.now.saturating_sub(it.begins_at));
        if !self.busy
            || self.scenario.canary() != Some(check.customer)
            || lasted_ms < Some(SERVED_MS)
        {
            return;
        }
        self.reach(Situation::ServedInOutage);
        if outcome != Outcome::Admitted {
            let text = format!(
                "e{edge} ends {check:?} as {outcome:?}, {lasted_ms:?} ms after the fault began"
            );
            self.truth.fail("L served again", None, text);
        }
    }
}
