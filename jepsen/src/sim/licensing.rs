//! Simulates plans with several meters, overage and prepaid credits.
//!
//! In such a run each quota of a customer counts on a meter of its own, and every request also has a
//! cost on `bytes`, which no limit counts. An administrator adds credits while the load runs. Edges
//! price checks with the core's [`Tariff`]. [`super::books`] and [`super::meters`] judge the result.

use super::catalog;
use super::rng::Rng;
use super::scenario::Scenario;
use super::windows::Open;
use super::world::{Event, World};
use std::rc::Rc;
use tollgate_core::model::catalog::Overage;
use tollgate_core::model::tariff::{Charge, Needs, Stage, Tariff};
use tollgate_core::model::terms::UNCAPPED;

/// The meters. The quota at an index counts on the meter at the same index.
pub(super) const METERS: [&str; 3] = ["requests", "tokens", "bytes"];

/// The pause between two credits.
const CREDIT_GAP_MS: (u64, u64) = (300, 5000);

/// What a request costs on each of the [`METERS`].
pub(super) type Costs = [u64; METERS.len()];

impl Scenario {
    /// Gives three runs in ten the licensing model. The last digit of the seed decides, because the
    /// seeds that are kept as regression tests end in other digits and must keep their runs.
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

    /// What a client says that its request costs. `only` names the one quota that it counts on.
    pub(super) fn costs(&self, only: Option<usize>, cost: u64) -> Costs {
        match only {
            _ if !self.licensing => [cost, 0, 0],
            None => [cost, cost.div_ceil(2), 3 * cost],
            Some(0) => [cost, 0, 3 * cost],
            Some(_) => [0, cost, 3 * cost],
        }
    }
}

/// A request as an edge has priced it.
pub(super) struct Priced {
    tariff: Rc<Tariff>,
    charge: Charge,
}

impl Priced {
    /// True if the request counts against this quota.
    pub(super) fn meets(&self, open: &Open) -> bool {
        self.charge.limits.has(open.limit)
    }

    /// The units that the request takes from a quota.
    pub(super) fn of(&self, open: &Open) -> u64 {
        let meter = self.tariff.meter(open.meter.as_str());
        meter.map_or(0, |meter| self.charge.cost(meter))
    }
}

impl World {
    /// Prices a request of a customer that the edge has resolved.
    pub(super) fn price(&self, edge: usize, customer: usize, costs: Costs) -> Priced {
        let tariff = Rc::clone(&self.edges[edge].tariffs[&customer]);
        let named: [_; METERS.len()] = std::array::from_fn(|meter| (METERS[meter], costs[meter]));
        let meters = if self.scenario.licensing {
            METERS.len()
        } else {
            1
        };
        let needs = Needs {
            costs: &named[..meters],
            ..Needs::default()
        };
        match tariff.price(None, &needs, Stage::Check) {
            Ok(charge) => Priced { tariff, charge },
            Err(denied) => unreachable!("{costs:?} cannot be priced: {denied}"),
        }
    }

    /// An edge counts a request's usage for its next report.
    pub(super) fn count_usage(&mut self, edge: usize, customer: usize, priced: &Priced) {
        for (meter, units) in priced.charge.costs().filter(|(_, units)| *units > 0) {
            let meter = priced.tariff.meters()[meter].clone();
            *self.edges[edge].usage.entry((customer, meter)).or_default() += units;
        }
    }

    /// Adds a credit to some license, and schedules the next one.
    pub(super) fn next_credit(&mut self) {
        if !self.busy {
            return;
        }
        let rng = &mut self.random.credits;
        let gap = rng.between(CREDIT_GAP_MS.0, CREDIT_GAP_MS.1);
        let customer = rng.index(self.scenario.customers.len());
        let limits = &self.scenario.customers[customer];
        let limit = rng.index(limits.len());
        let units = (limits[limit].quota * rng.pick(&[10, 50, 200]) / 100).max(2);
        let lasts_ms = rng.pick(&[None, None, Some(1500), Some(10_000)]);
        self.at(gap, Event::Credit);
        // Credits cannot extend a quota per key.
        if !catalog::is_of_key(customer, limit) {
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
