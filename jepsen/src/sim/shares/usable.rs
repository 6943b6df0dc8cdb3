//! [`Usable`] checks that, after all faults have healed, a single edge can again get a large part
//! of each customer's rate and permits.

use super::super::check::{Check, Outcome, Purpose};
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
    since: u64,
    /// Checks made of the rate.
    made: u64,
    /// When the last ones passed.
    passed: VecDeque<u64>,
    /// The permits were in use at once.
    all_entered: bool,
}

impl World {
    /// Asks for the rate and the permits of a customer, or ends the run after the last one.
    pub(in super::super) fn use_shares(&mut self, customer: usize) {
        let serving = self.serving();
        if customer >= self.scenario.shares.limits.len() || serving.is_empty() {
            return self.end();
        }
        let edge = self.random.shares.pick(&serving);
        let usable = Usable {
            customer,
            edge,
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
        let (customer, edge) = (usable.customer, usable.edge);
        let limits = self.scenario.shares.limits[customer];
        let requests = self.edges[edge]
            .requests
            .values()
            .filter_map(|it| it.permit);
        let running = requests
            .filter(|permit| permit.customer == customer)
            .count() as u64;
        let waits = self.edges[edge]
            .checks()
            .filter(|it| it.wants.permit)
            .count() as u64;
        usable.all_entered |= running * 100 >= limits.permits * DIVIDED_PERCENT;
        while usable.passed.front().is_some_and(|at| at + LOOK_MS < now) {
            usable.passed.pop_front();
        }
        let half = (limits.rate * LOOK_MS / (2 * 1000 * HOURLY)).max(1);
        let passes = limits.rate == 0 || usable.passed.len() as u64 >= half;
        if passes && usable.all_entered {
            return self.use_shares(customer + 1);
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
            return self.truth.fail("P2 usable again", None, text);
        }
        let due = 2 * limits.rate * (now - usable.since) / (1000 * HOURLY);
        let by_rate = if passes { 0 } else { due - usable.made };
        usable.made = due;
        let by_permit = if usable.all_entered {
            0
        } else {
            limits.permits.saturating_sub(running + waits)
        };
        let wants = (0..by_rate).map(|_| Wants {
            rate: 1,
            permit: false,
        });
        for wants in wants.chain((0..by_permit).map(|_| Wants {
            rate: 0,
            permit: true,
        })) {
            let mut check = Check::new(customer, None, 1, Purpose::Shares);
            check.wants = wants;
            self.check(edge, check);
        }
        self.at(PAUSE_MS, Event::Finish(Finish::Use));
    }

    /// A check of [`Self::look_at_shares`] ended.
    pub(in super::super) fn share_check_ended(&mut self, wants: Wants, outcome: Outcome) {
        if let Some(usable) = &mut self.usable
            && wants.rate > 0
            && outcome == Outcome::Admitted
        {
            usable.passed.push_back(self.now);
        }
    }
}
