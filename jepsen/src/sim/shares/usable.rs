//! [`Usable`] checks that, after all faults have healed, a single edge can again get a large part
//! of each customer's rate and permits. Then it checks that a second edge is served beside it.

use super::super::check::{Check, Outcome, Purpose};
use super::super::edge::Edge;
use super::super::finish::Finish;
use super::super::world::{Event, World};
use super::{HOURLY, Wants};
use std::collections::VecDeque;

/// How long an edge may ask in vain: an issuer that began late gives nothing for seven seconds.
const SERVE_MS: u64 = 20_000;
/// The same where messages were lost: whoever said in vain that it wants nothing any more keeps its part for a minute.
const SERVE_AFTER_LOSS_MS: u64 = 75_000;
/// A rate is had again when half of it passes in so long.
const LOOK_MS: u64 = 2000;
/// So much of the permits: an edge that has nearly all is not worth a change.
const DIVIDED_PERCENT: u64 = 85;
/// Between two looks.
const PAUSE_MS: u64 = 50;

/// One customer's limits, asked for by one edge.
#[derive(Clone, Debug)]
pub(in super::super) struct Usable {
    customer: usize,
    edge: usize,
    /// The edge that was served before, and keeps asking for everything.
    rival: Option<usize>,
    since: u64,
    /// Checks made of the rate.
    made: u64,
    /// When the last ones passed.
    passed: VecDeque<u64>,
    /// Enough permits were in use at once.
    all_entered: bool,
}

impl Edge {
    /// The number of its running requests that have a permit of this customer.
    fn permits_of(&self, customer: usize) -> u64 {
        let permits = self.requests.values().filter_map(|it| it.permit);
        permits.filter(|it| it.customer == customer).count() as u64
    }
}

impl World {
    /// Asks for the rate and the permits of a customer, or ends the run after the last one.
    pub(in super::super) fn use_shares(&mut self, customer: usize) {
        let serving = self.serving();
        if customer >= self.scenario.shares.limits.len() || serving.is_empty() {
            return self.end();
        }
        let edge = self.random.shares.pick(&serving);
        self.begin_to_ask(customer, edge, None);
    }

    fn begin_to_ask(&mut self, customer: usize, edge: usize, rival: Option<usize>) {
        let usable = Usable {
            customer,
            edge,
            rival,
            since: self.now,
            made: 0,
            passed: VecDeque::new(),
            all_entered: false,
        };
        self.story.tell(self.now, || {
            format!("* e{edge} asks for the rate and the permits of c{customer}")
        });
        self.usable = Some(usable);
        self.at(PAUSE_MS, Event::Finish(Finish::Use));
    }

    /// Goes on asking, twice as fast as the rate, until it is served.
    pub(in super::super) fn look_at_shares(&mut self) {
        let now = self.now;
        let Some(usable) = &mut self.usable else {
            return;
        };
        let (customer, edge, rival) = (usable.customer, usable.edge, usable.rival);
        let limits = self.scenario.shares.limits[customer];
        let running = self.edges[edge].permits_of(customer);
        // Beside a rival, it must get a permit and a quarter of its fair half of the rate.
        let (permits, part) = match rival {
            None => ((limits.permits * DIVIDED_PERCENT).div_ceil(100), 2),
            Some(_) => (limits.permits.min(1), 8),
        };
        usable.all_entered |= running >= permits;
        while usable.passed.front().is_some_and(|at| at + LOOK_MS < now) {
            usable.passed.pop_front();
        }
        let enough = (limits.rate * LOOK_MS / (part * 1000 * HOURLY)).max(1);
        let passes = limits.rate == 0 || usable.passed.len() as u64 >= enough;
        if passes && usable.all_entered {
            return self.use_shares_beside(customer, edge, rival.is_none());
        }
        let serves_in = if self.scenario.is_calm() {
            SERVE_MS
        } else {
            SERVE_AFTER_LOSS_MS
        };
        if now > usable.since + serves_in {
            let text = format!(
                "e{edge} asked for {} ms for the limits of c{customer}, {limits:?}: in the last {LOOK_MS} ms {} checks \
                 passed the rate, {running} have permits",
                now - usable.since,
                usable.passed.len()
            );
            let check = rival.map_or("P2 usable again", |_| "P2 all are served");
            return self.truth.fail(check, None, text);
        }
        let due = 2 * limits.rate * (now - usable.since) / (1000 * HOURLY);
        let (by_rate, all_entered) = (due - usable.made, usable.all_entered);
        usable.made = due;
        self.ask_for_shares(
            edge,
            customer,
            if passes { 0 } else { by_rate },
            !all_entered,
        );
        if let Some(rival) = rival {
            self.ask_for_shares(rival, customer, by_rate, true);
        }
        self.at(PAUSE_MS, Event::Finish(Finish::Use));
    }

    /// Lets another edge ask beside the first one that was served, or goes on to the next customer.
    fn use_shares_beside(&mut self, customer: usize, served: usize, is_first: bool) {
        let other = self.serving().into_iter().find(|edge| *edge != served);
        let Some(edge) = other.filter(|_| is_first) else {
            return self.use_shares(customer + 1);
        };
        self.begin_to_ask(customer, edge, Some(served));
    }

    /// Makes so many checks of the rate, and perhaps asks for all permits that the edge does not use.
    fn ask_for_shares(&mut self, edge: usize, customer: usize, by_rate: u64, wants_permits: bool) {
        let waits = self.edges[edge].checks().filter(|it| it.wants.permit);
        let has = self.edges[edge].permits_of(customer) + waits.count() as u64;
        let permits = self.scenario.shares.limits[customer].permits;
        let by_permit = u64::from(wants_permits) * permits.saturating_sub(has);
        for number in 0..by_rate + by_permit {
            let mut check = Check::new(customer, None, 1, Purpose::Shares);
            check.wants = Wants {
                rate: u64::from(number < by_rate),
                permit: number >= by_rate,
            };
            self.check(edge, check);
        }
    }

    /// A check of [`Self::look_at_shares`] ended.
    pub(in super::super) fn share_check_ended(
        &mut self,
        edge: usize,
        wants: Wants,
        outcome: Outcome,
    ) {
        if let Some(usable) = &mut self.usable
            && usable.edge == edge
            && wants.rate > 0
            && outcome == Outcome::Admitted
        {
            usable.passed.push_back(self.now);
        }
    }
}
