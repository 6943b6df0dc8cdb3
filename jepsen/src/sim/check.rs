//! Makes a client's check at a real edge, and judges the decision.

use super::catalog::{self, METERS, PER_USER};
use super::network::Actor;
use super::requests::Holds;
use super::scenario::Scenario;
use super::shares::Wants;
use super::situations::Situation;
use super::terms::Path;
use super::world::World;
use std::time::Duration;
use tollgate_core::base::ids::{AskNo, Boot, Units};
use tollgate_core::model::account::AccountId;
use tollgate_core::model::catalog::{OnUnavailable, Overage};
use tollgate_edge::{Cost, Decision, Edge, Reason, Request, ReserveOptions};

/// How long a reservation lasts.
const TTL_MS: [u64; 3] = [300, 2000, 8000];
/// A caller that an edge has known for this long before a window begins has units of it at once.
const READY_MS: u64 = 3000;

/// Why a check is made, and how.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    /// It is part of the load.
    Load,
    /// The same, but it does not wait.
    Hurried,
    /// The same, but it only holds its units until it has ended.
    Reserve,
    /// The same, but it reports usage that has happened already.
    Record,
    /// The end of the run tests whether a quota can be used.
    Probe,
    /// The end of the run tests whether a rate or permits can be used.
    Shares,
}

/// How a check ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Admitted,
    /// A quota has too little left.
    Refused,
    /// No node answered in time. The check may have been admitted because its limits fail open.
    Unavailable,
    /// A rate or a concurrency limit refused it.
    Throttled,
    /// The caller may not make this request.
    Denied,
}

/// A client's request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Check {
    /// It is 0 until the check has reached its edge.
    pub(super) number: u64,
    pub(super) customer: usize,
    /// The one quota that it counts on, or `None` for all.
    pub(super) only: Option<usize>,
    pub(super) cost: u64,
    pub(super) purpose: Purpose,
    pub(super) wants: Wants,
    pub(super) user: usize,
    pub(super) path: Path,
    /// How long its reservation lasts.
    pub(super) ttl_ms: u64,
    /// True if the edge had admitted its customer before.
    was_known: bool,
}

/// An edge's answer to a check.
pub(super) struct Decided(pub(super) Decision, pub(super) Holds);

impl Check {
    pub(super) fn new(customer: usize, only: Option<usize>, cost: u64, purpose: Purpose) -> Self {
        Self {
            number: 0,
            customer,
            only,
            cost,
            purpose,
            wants: Wants::default(),
            user: only.map_or(0, |at| at.saturating_sub(PER_USER)),
            path: Path::Work,
            ttl_ms: 0,
            was_known: false,
        }
    }

    /// True if the check may be admitted although a quota has no units for it.
    pub(super) fn may_pass_without_units(&self, scenario: &Scenario) -> bool {
        let terms = scenario.terms[self.customer];
        self.purpose == Purpose::Record
            || terms.has_shadow
            || terms.on_unavailable == OnUnavailable::Allow
    }

    /// The costs that the client names, of which `requests` would otherwise be 1.
    pub(super) fn named_costs(&self, scenario: &Scenario, cost: u64) -> Vec<(&'static str, Units)> {
        let (full, costs) = (self.costs(scenario, self.cost), self.costs(scenario, cost));
        let named = (0..METERS.len()).filter(|meter| *meter == 0 || full[*meter] > 0);
        let named = named.filter(|_| self.path != Path::Priced);
        named.map(|meter| (METERS[meter], costs[meter])).collect()
    }

    fn request<'a>(&self, costs: &'a [(&'a str, Units)]) -> Request<'a> {
        let mut request =
            Request::new(catalog::credential(self.customer)).to("GET", self.path.as_str());
        request.cost = costs.first().and_then(|(_, units)| Cost::new(*units).ok());
        (request.costs, request.user) = (costs, catalog::user(self.user));
        request
    }

    async fn decide(self, edge: Edge, costs: Vec<(&'static str, Units)>) -> Option<Decided> {
        let request = self.request(&costs);
        let call = edge.on(&request);
        Some(match self.purpose {
            Purpose::Hurried => Decided(call.check(), Holds::Nothing),
            Purpose::Record => Decided(call.record().await, Holds::Nothing),
            Purpose::Reserve => {
                let mut options = ReserveOptions::default();
                options.ttl = Duration::from_millis(self.ttl_ms);
                let (decision, id) = call.reserve(options).await;
                Decided(decision, id.map_or(Holds::Nothing, Holds::Reservation))
            }
            _ if self.wants.permit => {
                let (decision, request) = call.begin().await;
                Decided(
                    decision,
                    request.map_or(Holds::Nothing, |it| Holds::Permit(Box::new(it))),
                )
            }
            _ => Decided(call.check_or_wait().await, Holds::Nothing),
        })
    }
}

impl World {
    /// Makes a check at an edge. It gets the number that `self.checks` then has.
    pub(super) fn check(&mut self, number: usize, mut check: Check) {
        self.checks += 1;
        check.number = self.checks;
        if !self.edges[number].serves() {
            return self.check_lost(number, &check);
        }
        if check.purpose == Purpose::Load && self.stops_in_check(number) {
            return self.stop_in_check(number, check);
        }
        let is_healthy = self.busy && self.scenario.is_healthy();
        let cells = is_healthy.then(|| self.cells_for(number, &check)).flatten();
        let has_all = cells.as_ref().is_some_and(|cells| {
            let cell = |of: &usize| self.edges[number].seen.cell(*of);
            cells
                .iter()
                .all(|(of, cost)| cell(of).is_some_and(|it| it.free >= *cost))
        });
        self.begin_check(number, check, self.now);
        let waits = self.edges[number]
            .checks()
            .any(|it| it.number == check.number);
        match cells.filter(|_| waits) {
            Some(_) if has_all => {
                let text = format!("e{number} holds the units for {check:?}, which waits");
                self.truth.fail("P6 held units are served", None, text);
            }
            Some(cells) => self.expect_no_new_window(number, &check, &cells),
            None => {}
        }
        self.run_edge(number);
    }

    /// Makes the first attempt of a check, which finds that the clock shows `read_at`.
    pub(super) fn begin_check(&mut self, number: usize, mut check: Check, read_at: u64) {
        if check.purpose == Purpose::Reserve {
            check.ttl_ms = self.random.reservations.pick(&TTL_MS);
        }
        let edge = &mut self.edges[number];
        check.was_known = edge.seen.known_since.contains_key(&check.customer);
        if let Some(handle) = edge.process.as_ref().map(|it| it.with(Clone::clone)) {
            let costs = check.named_costs(&self.scenario, check.cost);
            edge.spawn(Box::pin(check.decide(handle, costs)), Some(check));
            self.poll_newest_task(number, read_at);
        }
    }

    /// The accounts that a check takes from, with its cost on each, if the edge knows its caller and
    /// it needs nothing but units.
    fn cells_for(&mut self, number: usize, check: &Check) -> Option<Vec<(usize, u64)>> {
        let (scenario, customer) = (&self.scenario, check.customer);
        let is_plain = !check.wants.is_any()
            && scenario.terms[customer].seats.is_none()
            && scenario.customers[customer][0].overage != Overage::Throttle;
        let charges = is_plain.then(|| check.charges(scenario, check.cost))?;
        let decision = self.edges[number]
            .at(self.now)?
            .identify(&check.request(&[]));
        let cell = |(limit, cost)| Some((self.account_of(&decision, limit)?, cost));
        decision
            .is_allowed()
            .then(|| charges.into_iter().map(cell).collect())?
    }

    /// P6: on a healthy network, a check of one unit does not wait because a window has just begun.
    fn expect_no_new_window(&mut self, number: usize, check: &Check, cells: &[(usize, u64)]) {
        let edge = &self.edges[number];
        // A check that waits for more than there is makes its edge return everything.
        let is_larger = |other: &Check| other.customer == check.customer && other.cost > 1;
        let is_steady = self.scenario.handover_gap_ms.is_none() && self.slept_ms == 0;
        let known_since = edge.seen.known_since.get(&check.customer);
        let Some(since) = known_since.filter(|_| is_steady && !edge.checks().any(is_larger)) else {
            return;
        };
        for (of, _) in cells {
            // The node with the clock that is furthest ahead may lead.
            let begins =
                (self.truth.begins(*of)).saturating_sub(self.scenario.clocks.range(0).most);
            let is_first = edge
                .seen
                .cell(*of)
                .is_none_or(|it| (it.used, it.held) == (0, 0));
            if is_first && since + READY_MS < begins && self.truth.is_in_use(number, *of, self.now)
            {
                self.truth.waits_for_window(number, *of, self.now);
            }
        }
    }

    /// Judges a decision. `before` has the used units of the edge's cells before the last attempt, if
    /// the check may pass without units, and `grants` are those of issuers that it has used.
    pub(super) fn judge(
        &mut self,
        edge: usize,
        check: &Check,
        Decided(decision, holds): Decided,
        before: &[(AccountId, Units)],
        grants: &[(Boot, AskNo)],
        read_at: u64,
    ) {
        if !self.scenario.is_judged {
            return self.count(edge, check, Decided(decision, holds), grants);
        }
        let reason = decision.reason();
        let outcome = match reason {
            Reason::Unavailable | Reason::Emergency => Outcome::Unavailable,
            Reason::QuotaExceeded => Outcome::Refused,
            Reason::RateLimited | Reason::ConcurrencyExceeded => Outcome::Throttled,
            _ if decision.is_allowed() => Outcome::Admitted,
            _ => Outcome::Denied,
        };
        self.story.tell(self.now, || {
            format!(
                "{} c{} {check:?}: {reason:?}",
                Actor::Edge(edge),
                check.customer
            )
        });
        self.check_reason(edge, check, &decision, outcome);
        if decision.is_allowed() && check.path != Path::Public {
            let accounts = self.note_admitted(edge, check, &decision, before, read_at);
            self.begin_request(edge, check, holds, accounts, grants);
        }
        self.check_ended(edge, check, outcome);
    }

    /// Checks that a decision has a cause in the catalog or in the faults of the run.
    fn check_reason(&mut self, edge: usize, check: &Check, decision: &Decision, outcome: Outcome) {
        let (scenario, customer) = (&self.scenario, check.customer);
        let (terms, reason) = (scenario.terms[customer], decision.reason());
        let is_forbidden = matches!(check.path, Path::Forbidden | Path::Unknown);
        // An edge may decide by a catalog from before the first change.
        let is_set_up = decision.outcome.revision.index >= self.set_up_at.unwrap_or(u64::MAX);
        let is_revoked = scenario.is_revoked(customer) && self.revoked_at.is_some();
        let is_healthy = self.busy && scenario.is_healthy() && !is_revoked;
        let by = decision.refused_by().map(|name| name.as_str());
        let quota = by.and_then(|name| Some((customer, catalog::quota_named(name, check.user)?)));
        let is_record = check.purpose == Purpose::Record;
        let is_needed = check.was_known
            && terms.on_unavailable == OnUnavailable::Allow
            && terms.seats.is_none()
            && scenario.customers[customer].len() <= PER_USER
            && matches!(check.purpose, Purpose::Load | Purpose::Record)
            && !is_forbidden;
        let broken = match outcome {
            _ if decision.is_allowed() && is_forbidden => Some("routes are enforced"),
            _ if !decision.is_allowed() && quota.is_some_and(|it| scenario.is_shadow(it)) => {
                Some("a shadow limit refuses nothing")
            }
            Outcome::Unavailable if reason == Reason::Emergency => {
                self.reach(Situation::FailedOpen);
                let may = is_record || terms.on_unavailable != OnUnavailable::Deny;
                (!may).then_some("P1 only limits that say so fail open")
            }
            Outcome::Unavailable => is_needed.then_some("P1 limits that say so fail open"),
            Outcome::Denied if reason == Reason::SeatLimit => {
                self.reach(Situation::NoSeatLeft);
                terms.seats.is_none().then_some("P3 a denial has a cause")
            }
            Outcome::Denied => {
                (is_set_up && !is_forbidden && !is_revoked).then_some("P3 a denial has a cause")
            }
            Outcome::Refused => {
                self.reach(Situation::RefusedWithNothingLeft);
                let charges = check.charges(&self.scenario, check.cost);
                let charge = charges.into_iter().find(|(limit, _)| Some(*limit) == quota);
                let refused = charge
                    .and_then(|(limit, cost)| Some((self.account_of(decision, limit)?, cost)));
                if let Some((of, cost)) = refused.filter(|_| is_healthy) {
                    let lost = self.lost_in_handovers(of);
                    (self.truth).refused_in_health(edge, of, (cost, lost), self.now);
                }
                refused.is_none().then_some("P3 a denial has a cause")
            }
            Outcome::Throttled if by == Some(catalog::THROTTLE) => {
                self.reach(Situation::OverageThrottled);
                let of = self
                    .account_of(decision, (customer, 0))
                    .filter(|_| is_healthy);
                let is_early =
                    of.is_some_and(|of| self.truth.is_far_from_quota(of, check.cost, self.now));
                is_early.then_some("P3 only overage is throttled")
            }
            Outcome::Throttled | Outcome::Admitted => None,
        };
        if reason == Reason::Shadow {
            self.reach(Situation::ShadowWouldRefuse);
        }
        if let Some(name) = broken {
            let text = format!("e{edge} answers {reason:?} by {by:?} to {check:?}");
            self.truth.fail(name, None, text);
        }
    }

    /// Tells the observer about an admitted check, and returns the accounts of its quotas.
    fn note_admitted(
        &mut self,
        edge: usize,
        check: &Check,
        decision: &Decision,
        before: &[(AccountId, Units)],
        read_at: u64,
    ) -> Vec<usize> {
        let (customer, now) = (check.customer, self.now);
        let is_offline = decision.reason() == Reason::Emergency;
        let is_record = check.purpose == Purpose::Record;
        if !is_offline {
            self.check_revoked(edge, customer, read_at);
        }
        // A floating seat can be freed early if ledger time jumps, as it may when clocks are set.
        let seats = self.scenario.terms[customer].seats;
        let may_jump = self.scenario.clocks_set.is_some() || self.scenario.leap_gap_ms.is_some();
        let is_certain = seats.is_some_and(|it| it.idle_ms.is_none() || !may_jump);
        if is_certain && !is_offline && !is_record {
            self.truth.check_seat(edge, customer, check.user);
        }
        let seen = &mut self.edges[edge].seen;
        seen.known_since.entry(customer).or_insert(now);
        seen.used_at = now;
        let fails_open =
            is_offline && self.scenario.terms[customer].on_unavailable == OnUnavailable::Allow;
        let mut accounts = Vec::new();
        for (limit, cost) in check.charges(&self.scenario, check.cost) {
            let Some(of) = self.account_of(decision, limit) else {
                let text = format!("e{edge} has no account of limit {limit:?} for {check:?}");
                self.truth.fail("I3 over-issue", None, text);
                continue;
            };
            accounts.push(of);
            if !is_offline {
                self.truth.is_current(edge, of, read_at);
            }
            if limit.1 >= PER_USER {
                self.reach(Situation::CountedPerUser);
            }
            let is_shadow = self.scenario.is_shadow(limit);
            if check.purpose == Purpose::Reserve {
                self.truth.reserve(edge, of, cost, now);
            } else if is_record || fails_open || is_shadow {
                // Only the cell can tell how much of this was leased.
                let leased = self.used_since(edge, of, before).min(cost);
                self.truth.admit(edge, of, leased, now);
                self.truth.admit_unleased(edge, of, cost - leased, now);
            } else {
                self.truth.admit(edge, of, cost, now);
            }
        }
        if check.purpose != Purpose::Reserve {
            let least = self.truth.earliest_date(now);
            (self.truth).meter(
                edge,
                customer,
                check.costs(&self.scenario, check.cost),
                least,
            );
        }
        accounts
    }

    /// The units that an edge's cell has counted since it had those of `before`.
    fn used_since(&self, edge: usize, of: usize, before: &[(AccountId, Units)]) -> Units {
        let account = self.truth.account(of);
        let mut cells = self.edges[edge].process.iter().flat_map(|it| it.quotas());
        let used = cells
            .find(|(it, _)| **it == account)
            .map_or(0, |(_, cell)| cell.used);
        let before = before.iter().find(|(it, _)| *it == account);
        used.saturating_sub(before.map_or(0, |(_, used)| *used))
    }

    fn check_ended(&mut self, edge: usize, check: &Check, outcome: Outcome) {
        self.story.hash.add(check.number * 8 + outcome as u64);
        match check.purpose {
            Purpose::Probe => self.probe_ended(edge, check.number, outcome),
            Purpose::Shares => self.share_check_ended(edge, check.wants, outcome),
            _ => self.judge_canary(edge, check, outcome),
        }
    }

    /// Ends a check whose edge is not running.
    pub(super) fn check_lost(&mut self, edge: usize, check: &Check) {
        self.check_ended(edge, check, Outcome::Unavailable);
    }
}
