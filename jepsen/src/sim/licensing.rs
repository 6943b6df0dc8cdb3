//! Simulates plans with overage and prepaid credits.
//!
//! An administrator adds credits while the load runs, and [`super::books`] judges the result.

use super::catalog::{self, METERS, PER_USER};
use super::rng::Rng;
use super::scenario::Scenario;
use super::world::{Event, World};
use tollgate_core::model::catalog::Overage;
use tollgate_core::model::terms::UNCAPPED;

/// The pause between two credits.
const CREDIT_GAP_MS: (u64, u64) = (300, 5000);

impl Scenario {
    /// Gives three runs in ten overage and credits. The last digit of the seed decides.
    pub(super) fn draw_licensing(&mut self) {
        self.licensing = matches!(self.seed % 10, 2 | 5 | 7);
        if !self.licensing {
            return;
        }
        let mut rng = Rng::stream(self.seed, "licensing of a run");
        for limit in self.customers.iter_mut().flatten() {
            let cap = (limit.quota * rng.pick(&[10, 50, 300]) / 100).max(1);
            (limit.overage, limit.cap) = rng.pick(&[
                (Overage::Reject, 0),
                (Overage::Reject, 0),
                (Overage::Bill, cap),
                (Overage::Grace, cap),
                (Overage::Bill, UNCAPPED),
            ]);
        }
    }
}

impl World {
    /// Adds a credit to some license, and schedules the next one.
    pub(super) fn next_credit(&mut self) {
        if !self.busy {
            return;
        }
        let rng = &mut self.random.credits;
        let gap = rng.between(CREDIT_GAP_MS.0, CREDIT_GAP_MS.1);
        let customer = rng.index(self.scenario.customers.len());
        let limits = &self.scenario.customers[customer];
        let limit = rng.index(limits.len().min(PER_USER));
        let units = (limits[limit].quota * rng.pick(&[10, 50, 200]) / 100).max(2);
        let lasts_ms = rng.pick(&[None, None, Some(1500), Some(10_000)]);
        self.at(gap, Event::Credit);
        // Credits cannot extend a quota per key, or a shadow limit.
        if !catalog::is_of_key(customer, limit) && !self.scenario.is_shadow((customer, limit)) {
            self.story.tell(self.now, || {
                let (customer, meter) = (catalog::customer(customer), METERS[limit]);
                format!("* {customer} is to get a credit of {units} {meter} for {lasts_ms:?} ms")
            });
            let change = self.next_change();
            let credit = catalog::credit(change, (customer, limit), units, lasts_ms);
            self.raft.ask(credit);
        }
    }
}
