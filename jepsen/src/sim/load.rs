//! The clients of a run: which checks they make, and what each of them should cost.

use super::catalog::{self, LIMITED_USERS, METERS, PER_USER};
use super::check::{Check, Purpose};
use super::scenario::Scenario;
use super::shares::Wants;
use super::terms::{Path, USERS};
use super::world::{Event, World};

/// How often a check of the load reserves, in runs where some do.
const RESERVES_PER_MILLE: u64 = 300;
/// How often a check of the load does not wait.
const HURRIED_PER_MILLE: u64 = 100;
/// Where rates count per user, the first user comes for a part of each cycle. The rest is long enough for it
/// to turn quiet.
const CYCLE_MS: u64 = 9000;
const BURST_MS: u64 = 2000;
/// The only user whose checks may not wait there, because that keeps a user busy for a minute.
const HURRIED_USER: usize = 1;

/// What a request costs on each of the [`METERS`].
pub(super) type Costs = [u64; METERS.len()];

impl Check {
    /// What the request costs if it comes to `cost`, which is less than its own after a reservation.
    pub(super) fn costs(&self, scenario: &Scenario, cost: u64) -> Costs {
        let (pace, slots) = (self.wants.rate.min(cost), u64::from(self.wants.permit));
        let [requests, tokens, images, bytes] = match self.only {
            _ if scenario.version == 1 => return [cost, 0, 0, 0, 0, 0],
            _ if self.purpose == Purpose::Shares => [0; 4],
            None => [cost, cost.div_ceil(2), cost.div_ceil(2), 3 * cost],
            Some(0) => [cost, 0, 0, 3 * cost],
            Some(1) => [0, cost, 0, 3 * cost],
            Some(_) => [0, 0, cost, 3 * cost],
        };
        [requests, tokens, images, bytes, pace, slots]
    }

    /// The quotas that must count those costs, each with its units. A reservation of the quota is
    /// there even if it comes to nothing.
    pub(super) fn charges(&self, scenario: &Scenario, cost: u64) -> Vec<((usize, usize), u64)> {
        let (full, costs) = (self.costs(scenario, self.cost), self.costs(scenario, cost));
        let is_routed = scenario.terms[self.customer].is_routed;
        let applies = |at: &usize| match *at {
            1 => !(is_routed && self.path == Path::Unlimited),
            PER_USER.. => at - PER_USER == self.user,
            _ => true,
        };
        let quotas = (0..scenario.customers[self.customer].len()).filter(applies);
        let quotas = quotas.filter(|at| full[catalog::meter_of(*at)] > 0);
        (quotas.map(|at| ((self.customer, at), costs[catalog::meter_of(at)]))).collect()
    }
}

impl World {
    /// Makes one check of the load, and schedules the next.
    pub(super) fn next_check(&mut self) {
        if !self.busy {
            return;
        }
        let is_played = self.script.checks.begin(&mut self.random.work);
        let (scenario, work) = (&self.scenario, &mut self.random.work);
        let gap = work.between(scenario.check_gap_ms.0, scenario.check_gap_ms.1);
        let edges = match work.chance(850) {
            true => scenario.hot_edges,
            false => scenario.edges,
        };
        let customers = scenario.canary().unwrap_or(scenario.customers.len());
        let (edge, customer) = (work.index(edges), work.index(customers));
        let (limits, terms) = (&scenario.customers[customer], scenario.terms[customer]);
        let only = work.chance(600).then(|| work.index(limits.len()));
        let least = limits.iter().map(|limit| limit.quota).min().unwrap_or(1);
        let quota = only.map_or(least, |only| limits[only].quota);
        let most = (quota / 1000 * scenario.cost_per_mille)
            .max(quota.min(1000) * scenario.cost_per_mille / 1000)
            .max(1);
        let cost = if work.chance(500) {
            1
        } else {
            work.between(1, most)
        };
        let mut check = Check::new(customer, only, cost, Purpose::Load);
        if only.is_none_or(|only| only < PER_USER) {
            check.user = work.index(if terms.seats.is_some() {
                USERS
            } else {
                LIMITED_USERS
            });
            if scenario.shares.per_user && self.now % CYCLE_MS < BURST_MS {
                check.user = 0;
            } else if scenario.shares.per_user {
                check.user = check.user.max(1);
            }
        }
        let may_hurry = !scenario.shares.per_user || check.user == HURRIED_USER;
        if scenario.debt && work.chance(100) {
            (check.purpose, check.cost) = (Purpose::Record, work.between(1, 5));
        } else {
            if scenario.shares.is_on() {
                check.wants = Wants::draw(work, cost);
            }
            if scenario.reserves && !terms.has_shadow && work.chance(RESERVES_PER_MILLE) {
                check.purpose = Purpose::Reserve;
            } else if !check.wants.permit && may_hurry && work.chance(HURRIED_PER_MILLE) {
                check.purpose = Purpose::Hurried;
            }
            if scenario.has_routes {
                check.path = Path::draw(work, &check);
            }
        }
        // On a healthy network half of them come to every edge at once, so that grants and recalls cross.
        let everywhere = scenario.is_healthy() && work.chance(500);
        self.at(gap, Event::Check);
        if is_played && self.now >= self.silent_until {
            for edge in if everywhere {
                0..self.edges.len()
            } else {
                edge..edge + 1
            } {
                if self.hold(Event::Ask { edge, check }).is_some() {
                    self.check(edge, check);
                }
            }
        }
    }
}
