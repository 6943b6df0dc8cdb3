//! Simulates a client's check at an edge. A check takes units from all of its cells or from none,
//! and waits for a lease if a cell has too few.

use super::licensing::Priced;
use super::network::Actor;
use super::shares::Wants;
use super::situations::Situation;
use super::windows::Open;
use super::world::{Event, World};
use tollgate_core::quota::lessee::LesseeCell as _;

/// How long a client waits.
const DEADLINE_MS: u64 = 1500;

/// Who made a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    /// The load.
    Load,
    /// The load, by a request that only holds its units until it has ended.
    Reserve,
    /// The end of the run wants to know whether this edge is served.
    Probe,
    /// The same of rates and permits; takes from no quota.
    Shares,
}

/// How a check ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Admitted,
    /// An issuer said that nothing is left.
    Refused,
    /// Nobody answered in time.
    Unavailable,
    /// It came too soon, or while too many others run.
    Throttled,
    /// Its key is revoked.
    Denied,
}

/// A check that waits for units.
#[derive(Clone, Copy, Debug)]
pub(super) struct Waiting {
    pub(super) number: u64,
    pub(super) customer: usize,
    /// Only this limit of the customer, or all of them.
    pub(super) only: Option<usize>,
    pub(super) cost: u64,
    deadline: u64,
    pub(super) purpose: Purpose,
    pub(super) wants: Wants,
}

/// A check whose edge has read its clock and found what it takes from, and takes later.
pub(super) struct Begun {
    waiting: Waiting,
    limits: Vec<Open>,
    /// When the clock was read: the check counts at that moment.
    read_at: u64,
}

/// What a client asks of an edge.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ask {
    customer: usize,
    only: Option<usize>,
    cost: u64,
    wants: Wants,
    purpose: Purpose,
}

impl Waiting {
    /// It is tried once more, and then ends.
    pub(super) fn give_up(&mut self) {
        self.deadline = 0;
    }
}

impl World {
    /// A client asks an edge.
    pub(super) fn check(
        &mut self,
        edge: usize,
        customer: usize,
        only: Option<usize>,
        cost: u64,
        purpose: Purpose,
        wants: Wants,
    ) -> u64 {
        self.checks += 1;
        let number = self.checks;
        let deadline = self.now + DEADLINE_MS;
        let mut waiting = Waiting {
            number,
            customer,
            only,
            cost,
            deadline,
            purpose,
            wants,
        };
        if !self.edges[edge].serves() {
            self.check_ended(edge, &waiting, Outcome::Unavailable);
            return number;
        }
        if purpose == Purpose::Load
            && self.stops_in_check(edge)
            && let Some(limits) = self.look_up(edge, &waiting)
        {
            let begun = Begun {
                waiting,
                limits,
                read_at: self.now,
            };
            self.stop_in_check(edge, begun);
            return number;
        }
        let outcome = self.try_check(edge, &mut waiting);
        if outcome != Some(Outcome::Admitted) {
            self.expect_lack(edge, &waiting);
        }
        match outcome {
            Some(outcome) => self.check_ended(edge, &waiting, outcome),
            None => {
                self.check_waits(edge, &waiting);
                self.edges[edge].waiting.push(waiting);
            }
        }
        self.move_on(edge);
        number
    }

    /// An edge that stood still in the middle of a check goes on with it.
    pub(super) fn go_on_with_check(&mut self, edge: usize, begun: Begun) -> Option<Outcome> {
        let Begun {
            mut waiting,
            limits,
            read_at,
        } = begun;
        let outcome = self.take(edge, &mut waiting, &limits, read_at);
        match outcome {
            Some(outcome) => self.check_ended(edge, &waiting, outcome),
            None => self.edges[edge].waiting.push(waiting),
        }
        self.move_on(edge);
        outcome
    }

    /// One try; `None` while there is hope.
    fn try_check(&mut self, edge: usize, waiting: &mut Waiting) -> Option<Outcome> {
        match self.look_up(edge, waiting) {
            Some(limits) => self.take(edge, waiting, &limits, self.now),
            None if self.edges[edge].denied.contains(&waiting.customer) => Some(Outcome::Denied),
            None => self.given_up(waiting),
        }
    }

    fn given_up(&self, waiting: &Waiting) -> Option<Outcome> {
        (self.now >= waiting.deadline).then_some(Outcome::Unavailable)
    }

    /// What a check takes from, by the clock as it is now; `None` while the edge does not know that.
    fn look_up(&mut self, edge: usize, waiting: &Waiting) -> Option<Vec<Open>> {
        let asked = &self.edges[edge];
        let is_fresh = asked.is_fresh(self.now, self.scenario.max_stale_ms);
        if !is_fresh || asked.denied.contains(&waiting.customer) {
            return None;
        }
        let limits = self.limits_of(edge, waiting);
        if limits.is_none() {
            self.resolve_customer(edge, waiting.customer, waiting.cost);
        }
        limits
    }

    /// Takes from everything or from nothing; the clock was read at `read_at`.
    fn take(
        &mut self,
        edge: usize,
        waiting: &mut Waiting,
        limits: &[Open],
        read_at: u64,
    ) -> Option<Outcome> {
        let now = self.now;
        let mono = self.edges[edge].mono(read_at);
        let given_up = self.given_up(waiting);
        let priced = self.price_of(edge, waiting);
        let lacking: Vec<&Open> = limits
            .iter()
            .filter(|open| open.cell.free() < priced.of(open))
            .collect();
        if lacking.is_empty() {
            if let Err(end) = self.take_shares(edge, waiting, read_at) {
                return end.or(given_up);
            }
            self.check_revoked(edge, waiting.customer, read_at);
            let at = (now, read_at);
            let reserves = waiting.purpose == Purpose::Reserve;
            for open in limits {
                let cost = priced.of(open);
                if reserves {
                    open.cell.hold(cost);
                    self.truth.reserve(edge, open.observed, cost, at);
                } else {
                    open.cell.spend(cost);
                    self.truth.admit(edge, open.observed, cost, at);
                }
            }
            if reserves {
                self.reserve(edge, waiting, limits);
            } else {
                self.count_usage(edge, waiting.customer, &priced);
                let costs = self.scenario.costs(waiting.only, waiting.cost);
                (self.truth.naive.meters).admit(edge, waiting.customer, costs);
            }
            let edge = &mut self.edges[edge];
            if let Some(caller) = edge.known.get_mut(&waiting.customer) {
                caller.used_at = now;
            }
            return Some(Outcome::Admitted);
        }
        let refused = |open: &&Open| {
            open.cell
                .refusal()
                .is_some_and(|refusal| refusal.refuses(mono, priced.of(open) - open.cell.free()))
        };
        let refusing = lacking.iter().find(|open| refused(open));
        if let Some(open) = refusing {
            // A revoked key's own accounts have no limit any more, and its edge may not know yet.
            let is_revoked =
                self.revoked_at.is_some() && self.scenario.is_revoked(waiting.customer);
            if self.busy && self.scenario.is_healthy() && !is_revoked {
                let lost = self.lost_in_handovers(open.observed);
                self.truth
                    .refused_in_health(edge, open.observed, (priced.of(open), lost), now);
            }
            return Some(Outcome::Refused);
        }
        if let Some(lessee) = &mut self.edges[edge].lessee {
            for open in &lacking {
                lessee.handle_want(mono, &open.account, priced.of(open));
            }
        }
        given_up
    }

    /// What a check takes from; `None` while nobody has said whom it is for.
    fn limits_of(&mut self, edge: usize, waiting: &Waiting) -> Option<Vec<Open>> {
        let mut limits = self.purse(edge, waiting.customer)?.to_vec();
        let priced = self.price_of(edge, waiting);
        // Without the licensing model all quotas count one meter, so the check picks its own.
        let only = waiting.only.filter(|_| !self.scenario.licensing);
        limits.retain(|open| {
            waiting.purpose != Purpose::Shares
                && priced.meets(open)
                && only.is_none_or(|only| only == open.limit)
        });
        Some(limits)
    }

    fn price_of(&self, edge: usize, waiting: &Waiting) -> Priced {
        let costs = self.scenario.costs(waiting.only, waiting.cost);
        self.price(edge, waiting.customer, costs)
    }

    /// A check was not admitted at once. On a healthy network that is because units are lacking, whoever leaves.
    fn expect_lack(&mut self, edge: usize, waiting: &Waiting) {
        if !(self.busy && self.scenario.is_healthy()) || waiting.wants.is_any() {
            return;
        }
        let limits = self.limits_of(edge, waiting).unwrap_or_default();
        let has_all = |open: &Open| open.cell.free() >= self.price_of(edge, waiting).of(open);
        if let Some(open) = limits.first().filter(|_| limits.iter().all(has_all)) {
            let text = format!(
                "e{edge} holds {} units and does not admit {}",
                open.cell.free(),
                waiting.cost
            );
            self.truth
                .fail("P6 held units are served", Some(&open.account), text);
        }
    }

    /// A check found too little. On a healthy network not because a window has just begun: its first unit lies ready.
    fn check_waits(&mut self, edge: usize, waiting: &Waiting) {
        if !(self.busy && self.scenario.is_healthy() && waiting.cost == 1) {
            return;
        }
        // One that waits for more than there is has its edge hand in everything.
        let has_more = |other: &Waiting| other.customer == waiting.customer && other.cost > 1;
        if self.edges[edge].waiting.iter().any(has_more) {
            return;
        }
        for open in self.limits_of(edge, waiting).into_iter().flatten() {
            let begins = self.truth.begins(open.observed);
            let is_first = open.cell.used() == 0 && open.cell.held() == 0;
            // A rate may have let nothing pass before; without one whoever is known has used something.
            let is_used = !self.scenario.shares.is_on()
                || self.truth.is_in_use(edge, open.observed, self.now);
            let is_steady = self.scenario.handover_gap_ms.is_none();
            if is_first
                && is_used
                && is_steady
                && self.expects_units(edge, waiting.customer, begins)
            {
                self.truth.waits_for_window(edge, open.observed, self.now);
            }
        }
    }

    /// Tries every waiting check of an edge again, first come, first served.
    pub(super) fn retry_waiting(&mut self, edge: usize) {
        let waiting = std::mem::take(&mut self.edges[edge].waiting);
        for mut check in waiting {
            match self.try_check(edge, &mut check) {
                Some(outcome) => self.check_ended(edge, &check, outcome),
                None => self.edges[edge].waiting.push(check),
            }
        }
    }

    fn check_ended(&mut self, edge: usize, check: &Waiting, outcome: Outcome) {
        self.story.hash.add(check.number * 8 + outcome as u64);
        self.story.tell(self.now, || {
            let customer = super::catalog::customer(check.customer);
            format!(
                "{} check {} of {} units of {customer}: {outcome:?}",
                Actor::Edge(edge),
                check.number,
                check.cost
            )
        });
        if outcome == Outcome::Refused {
            self.reach(Situation::RefusedWithNothingLeft);
        }
        match check.purpose {
            Purpose::Load | Purpose::Reserve => {}
            Purpose::Probe => self.probe_ended(edge, check.number, outcome),
            Purpose::Shares => self.share_check_ended(&check.wants, outcome),
        }
    }

    /// The process that a check waited in is gone.
    pub(super) fn check_lost(&mut self, edge: usize, check: &Waiting) {
        self.check_ended(edge, check, Outcome::Unavailable);
    }

    /// The load: one check, and the next one's time.
    pub(super) fn next_check(&mut self) {
        if !self.busy {
            return;
        }
        let is_played = self.script.checks.begin(&mut self.random.work);
        let (low, high) = self.scenario.check_gap_ms;
        let gap = self.random.work.between(low, high);
        self.at(gap, Event::Check);
        if self.now < self.silent_until {
            return;
        }
        let work = &mut self.random.work;
        let hot = work.chance(850);
        let edges = if hot {
            self.scenario.hot_edges
        } else {
            self.edges.len()
        };
        let edge = work.index(edges);
        let customer = work.index(self.scenario.customers.len());
        let limits = &self.scenario.customers[customer];
        let least = limits.iter().map(|limit| limit.quota).min().unwrap_or(1);
        let only = work.chance(600).then(|| work.index(limits.len()));
        let quota = only.map_or(least, |only| limits[only].quota);
        let most = (quota / 1000 * self.scenario.cost_per_mille)
            .max(quota.min(1000) * self.scenario.cost_per_mille / 1000)
            .max(1);
        let debt = self.scenario.debt && work.chance(100);
        let cost = if work.chance(500) {
            1
        } else {
            work.between(1, most)
        };
        // On a healthy network half of them come to every edge at once, so that grants and recalls cross.
        let everywhere = self.scenario.is_healthy() && work.chance(500);
        if !is_played {
            return;
        }
        let wants = self.draw_wants(cost);
        let purpose = if self.draw_reserving() {
            Purpose::Reserve
        } else {
            Purpose::Load
        };
        if debt {
            self.record_without_lease(edge, customer);
        } else if everywhere {
            for edge in 0..self.edges.len() {
                self.check(edge, customer, only, cost, purpose, wants);
            }
        } else {
            let ask = Ask {
                customer,
                only,
                cost,
                wants,
                purpose,
            };
            self.ask(edge, ask);
        }
    }

    /// A client's request reaches an edge.
    pub(super) fn ask(&mut self, edge: usize, ask: Ask) {
        if self.hold(Event::Ask { edge, ask }).is_some() {
            let Ask {
                customer,
                only,
                cost,
                wants,
                purpose,
            } = ask;
            self.check(edge, customer, only, cost, purpose, wants);
        }
    }

    /// Use that no lease covers, as `record` allows it: billed, and nobody else's units.
    fn record_without_lease(&mut self, number: usize, customer: usize) {
        let now = self.now;
        let units = self.random.work.between(1, 5);
        if !self.edges[number].serves() || !self.runs(Actor::Edge(number)) {
            return;
        }
        let limits = self.purse(number, customer);
        let first = limits.and_then(|limits| limits.first()).cloned();
        let edge = &mut self.edges[number];
        let mono = edge.mono(now);
        let (Some(open), Some(reporter)) = (first, &mut edge.reporter) else {
            return;
        };
        reporter.add_spent(mono, &open.account, 0, units);
        self.truth.admit_unleased(number, open.observed, units, now);
    }
}
