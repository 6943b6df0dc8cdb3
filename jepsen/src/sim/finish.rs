//! The last phase of a run, which heals all faults and then checks liveness and the final state.
//!
//! Every report must be settled, the remaining units must be usable, and the ledger must agree with
//! the observer.

use super::calendar::Counter;
use super::check::{Check, Outcome, Purpose};
use super::edge::Leaving;
use super::meters;
use super::naive::goes_at;
use super::node::Node;
use super::sleep::LONG_MS;
use super::terms::USERS;
use super::world::{Event, World};
use tollgate_core::base::ids::Incarnation;
use tollgate_core::ledger::Ledger;
use tollgate_core::model::account::AccountId;
use tollgate_core::model::catalog::Overage;
use tollgate_core::model::terms::UNCAPPED;
use tollgate_core::quota::issuer::Issuer;
use tollgate_edge::SessionState;
use tollgate_node_core::cluster::coordinator::TICK_MS;

/// How long the cluster has to settle everything once all is healed.
const SETTLE_MS: u64 = 30_000;
/// How long an edge that asks may go without what is there.
const SERVE_MS: u64 = 12_000;
/// How long lost units may wait for their refund. An edge that stays dead must first be gone.
const REFUND_MS: u64 = 60_000;
/// Pause before a client asks again.
const ASK_AGAIN_MS: u64 = 300;
/// In a run without faults, an issuer has the reply to a position within this time.
const POSITION_MS: u64 = 500;
/// By how much a limit is raised once nothing is left.
const RAISE: u64 = 5;
/// What is asked of a quota without a cap in place of everything that is left.
const UNCAPPED_PROBE: u64 = 5_000_000;

/// After this long without a check nothing is under way; so long after a sleep everything is as it should be.
const QUIET_MS: u64 = 5000;

/// A step of the end.
#[derive(Clone, Debug)]
pub(super) enum Finish {
    Heal,
    Settle {
        since: u64,
    },
    Look,
    /// Rates and permits must be had again.
    Use,
    /// Nothing moves any more: the books of a run without faults must be exact.
    Exact,
    /// Windows are over for long: nothing of them is left.
    Forgotten,
}

/// What is asked of one account, in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Round {
    /// One unit, by one edge or by all.
    One,
    /// Everything that is left, at once, by one edge.
    All,
    /// One more: must be refused.
    More,
    /// One more after the limit was raised.
    Raised,
}

/// A round under way.
pub(super) struct Probe {
    /// Limits still to be probed.
    rest: Vec<(usize, usize)>,
    limit: (usize, usize),
    /// The account it counts in now.
    number: usize,
    round: Round,
    cost: u64,
    since: u64,
    /// Of its customer's slot when it began.
    epoch: u64,
    /// Askers that were not served yet: the check under way, when to ask again, how the last one ended.
    askers: Vec<Asker>,
}

struct Asker {
    edge: usize,
    check: Option<u64>,
    last: Option<Outcome>,
    again_at: u64,
}

impl World {
    /// Lets the run go on for longer than planned.
    pub(super) fn postpone_end(&mut self, ms: u64) {
        self.end_at += ms;
    }

    pub(super) fn finish(&mut self, step: &Finish) {
        match *step {
            Finish::Heal if self.now < self.end_at => {
                let rest = self.end_at - self.now;
                self.at(rest, Event::Finish(Finish::Heal));
            }
            Finish::Heal => self.heal(),
            Finish::Settle { since } => match self.unsettled() {
                None if self.must_test_closing() => {
                    let edge = &mut self.edges[0];
                    edge.leaving = Leaving::Draining;
                    // An edge cannot close a session that another process has opened.
                    edge.must_close_cleanly = !edge.seen.has_twin;
                    self.has_tested_closing = true;
                    let since = self.now;
                    self.at(200, Event::Finish(Finish::Settle { since }));
                }
                None => self.settled(),
                Some(what) if self.now > since + SETTLE_MS => {
                    let text = format!("{SETTLE_MS} ms after everything healed, {what}");
                    self.truth.fail("L liveness", None, text);
                }
                Some(_) => self.at(200, Event::Finish(Finish::Settle { since })),
            },
            Finish::Look => self.look(),
            Finish::Use => self.look_at_shares(),
            // Until an issuer has the reply to its position, the units are out but in no pool.
            Finish::Exact if self.now < self.position_at + POSITION_MS => {
                self.at(POSITION_MS, Event::Finish(Finish::Exact));
            }
            Finish::Exact => self.end_exactly(),
            Finish::Forgotten => self.end_with_nothing_old(),
        }
    }

    fn heal(&mut self) {
        self.story
            .tell(self.now, || "* everything heals".to_owned());
        self.busy = false;
        self.loses_surrender = false;
        self.network.heal();
        self.wake_all();
        self.set_clocks_right();
        for node in 0..self.nodes.len() {
            self.nodes[node].lags_until = 0;
            self.mend_disk(node, u32::MAX);
            self.at(1, Event::StartNode { node });
        }
        for edge in 0..self.edges.len() {
            if !self.scenario.edges_stay_dead || edge == 0 {
                self.at(1, Event::StartEdge { edge });
            }
        }
        for customer in 0..self.scenario.customers.len() {
            // Everybody gets a seat, so that any user can test the limits.
            if let Some(seats) = &mut self.scenario.terms[customer].seats {
                seats.count = u32::try_from(USERS).unwrap_or(u32::MAX);
                self.truth.seats_max[customer] = USERS;
                self.change_limits(customer);
            }
        }
        let since = self.now;
        self.at(500, Event::Finish(Finish::Settle { since }));
    }

    /// True if this run has yet to shut an edge down after the faults. A quarter of the runs do that,
    /// because a close that fails during the faults counts as a crash.
    fn must_test_closing(&self) -> bool {
        self.scenario.seed % 4 == 1 && !self.has_tested_closing
    }

    /// What is not as it should be yet.
    fn unsettled(&self) -> Option<String> {
        if !self.raft.all_asked_are_committed() {
            return Some("a change of the catalog is not committed".to_owned());
        }
        let index = self.raft.index();
        for node in &self.nodes {
            if !node.up || node.leaving.is_some() {
                return Some(format!("n{} is away", node.number));
            }
            if node.ledger.index() < index {
                return Some(format!(
                    "n{} is at index {} of {index}",
                    node.number,
                    node.ledger.index()
                ));
            }
        }
        for slot in &self.slots {
            let owner = self
                .truth
                .naive
                .slots
                .get(slot)
                .and_then(|(_, owner)| *owner);
            let lives = |node: &super::node::Node| {
                owner.is_some_and(|(id, boot)| node.id() == id && node.boot == Some(boot))
            };
            if !self.nodes.iter().any(lives) {
                return Some(format!(
                    "slot {slot} belongs to {owner:?}, which is no live boot"
                ));
            }
        }
        (0..self.edges.len())
            .find_map(|number| Some(format!("e{number} {}", self.edge_unsettled(number)?)))
    }

    fn edge_unsettled(&self, number: usize) -> Option<&'static str> {
        let edge = &self.edges[number];
        let Some(process) = &edge.process else {
            // The first edge always comes back.
            return (number == 0).then_some("is down");
        };
        let status = process.with(tollgate_edge::Edge::status);
        let mut links = edge
            .links
            .iter()
            .map(|link| link.connection.filter(|_| link.is_up));
        let is_open = |id| {
            self.connections
                .get(&id)
                .is_some_and(|it| it.is_open_at_node())
        };
        let problems = [
            (
                !matches!(status.session, SessionState::Open { .. }),
                "has no session",
            ),
            (!edge.serves(), "could not close its session"),
            // It collects usage four times a second.
            (
                !process.is_settled() || self.now < edge.seen.used_at + 600,
                "has unreported usage",
            ),
            (edge.checks().next().is_some(), "lets a check wait"),
            (
                edge.requests.values().any(|it| !it.has_permit()),
                "has open reservations",
            ),
            (!status.ready, "has no proof that it is up to date"),
            (!links.all(|id| id.is_some_and(is_open)), "is not connected"),
            (
                status.revision < self.nodes[0].ledger.catalog().revision(),
                "knows an old catalog",
            ),
        ];
        problems
            .into_iter()
            .find_map(|(is_so, problem)| is_so.then_some(problem))
    }

    /// The edges whose applications take requests.
    pub(super) fn serving(&self) -> Vec<usize> {
        (0..self.edges.len())
            .filter(|it| self.edges[*it].serves())
            .collect()
    }

    /// Reports are settled: the books must agree; then edges ask for what is left.
    fn settled(&mut self) {
        self.story
            .tell(self.now, || "* everything is settled".to_owned());
        for edge in 0..self.edges.len() {
            (0..2).for_each(|_| self.truth.note_pass(edge, self.now));
            if self.edges[edge].process.is_some() {
                self.truth.check_billing(edge);
            }
        }
        if let Some(text) = self.truth.naive.meters.mistake(&self.nodes[0].ledger) {
            self.truth.fail(meters::CHECK, None, text);
        }
        self.truth.check_bookings(&self.nodes[0].ledger);
        let customers = self.scenario.customers.iter().enumerate().rev();
        let customers = customers.filter(|(customer, _)| !self.scenario.is_revoked(*customer));
        let limits = customers.flat_map(|(customer, limits)| {
            let limits = 0..limits.len();
            limits.rev().map(move |limit| (customer, limit))
        });
        // A shadow limit refuses nothing, and a throttle lets only a little through at once.
        let refuses = |limit: &(usize, usize)| {
            !self.scenario.is_shadow(*limit)
                && self.scenario.customers[limit.0][limit.1].overage != Overage::Throttle
        };
        let rest = limits.filter(refuses).collect();
        self.next_limit(rest);
    }

    fn next_limit(&mut self, mut rest: Vec<(usize, usize)>) {
        match rest.pop() {
            Some(limit) => self.begin_round(rest, limit, Round::One),
            None => self.use_shares(0),
        }
    }

    fn begin_round(&mut self, rest: Vec<(usize, usize)>, limit: (usize, usize), round: Round) {
        let number = self.truth.observe_current(limit, self.now);
        let usable = self.usable(number);
        let cost = match round {
            Round::All if self.truth.naive.books.cap(limit) == UNCAPPED => UNCAPPED_PROBE,
            Round::All => usable.max(1),
            Round::One | Round::More | Round::Raised => 1,
        };
        let serving = self.serving();
        if serving.is_empty() {
            return self.use_shares(0);
        }
        let all = round == Round::One && !self.scenario.one_asks;
        let one = self.random.work.pick(&serving);
        let edges = if all { serving } else { vec![one] };
        self.story.tell(self.now, || {
            format!(
                "* {edges:?} ask for {cost} of {usable} usable units of limit {limit:?}: {round:?}"
            )
        });
        let ask = |edge| Asker {
            edge,
            check: None,
            last: None,
            again_at: 0,
        };
        let askers = edges.into_iter().map(ask).collect();
        self.probe = Some(Probe {
            rest,
            limit,
            number,
            round,
            cost,
            since: self.now,
            epoch: self.epochs[limit.0],
            askers,
        });
        self.at(1, Event::Finish(Finish::Look));
    }

    /// The units that an edge could be given: those in the ledger, in pools and in cells. An edge
    /// that was declared gone can still hold units that were refunded. Those lie beyond the limit,
    /// so nobody else has a right to them.
    fn usable(&self, number: usize) -> u64 {
        let account = self.truth.account(number);
        let room = self.truth.naive.room(&account);
        let held = self.pools(&account) + self.truth.in_cells(number);
        let refunded = self.truth.naive.refunds.bound(&account);
        let beyond_limit = held.saturating_sub(self.truth.naive.row(&account).out);
        room + held - beyond_limit.min(refunded)
    }

    /// Edges with units of an account in their cells: (edge, units).
    fn holders(&self, number: usize) -> Vec<(usize, u64)> {
        let free =
            (self.edges.iter()).map(|edge| edge.seen.cell(number).map_or(0, |cell| cell.free));
        free.enumerate().filter(|(_, units)| *units > 0).collect()
    }

    /// Units in the pools of all issuers.
    pub(super) fn pools(&self, account: &AccountId) -> u64 {
        pooling(&self.nodes)
            .map(|issuer| issuer.pool(account))
            .sum()
    }

    /// Units that are out and in no pool or cell, in runs with handovers: on their way, or still to be brought back by the issuer
    /// that lost their slot.
    pub(super) fn lost_in_handovers(&self, number: usize) -> u64 {
        if self.scenario.handover_gap_ms.is_none() {
            return 0;
        }
        let pools = self.pools(&self.truth.account(number));
        self.truth.lost(number, pools)
    }

    /// I2 after every event that moves units.
    pub(super) fn check_held(&mut self) {
        let issuers: Vec<&Issuer> = pooling(&self.nodes).collect();
        for number in 0..self.truth.count() {
            let pools = |account: &AccountId| issuers.iter().map(|i| i.pool(account)).sum();
            self.truth.held(number, pools);
        }
    }

    pub(super) fn probe_ended(&mut self, edge: usize, number: u64, outcome: Outcome) {
        let now = self.now;
        let Some(probe) = &mut self.probe else { return };
        let is_asker = |asker: &&mut Asker| asker.edge == edge && asker.check == Some(number);
        let Some(asker) = probe.askers.iter_mut().find(is_asker) else {
            return;
        };
        asker.check = None;
        asker.last = Some(outcome);
        asker.again_at = now + ASK_AGAIN_MS;
        if outcome == Outcome::Admitted {
            probe.askers.retain(|asker| asker.edge != edge);
            // Of few units each moves on by itself.
            probe.since = now;
        }
    }

    /// Looks at the round under way: asks again, or judges it.
    fn look(&mut self) {
        let now = self.now;
        let Some(probe) = &self.probe else { return };
        let (number, round, cost) = (probe.number, probe.round, probe.cost);
        let (customer, limit) = probe.limit;
        if self.truth.observe_current(probe.limit, now) != number {
            // Its window ended meanwhile: the next one is asked for.
            if let Some(probe) = self.probe.take() {
                self.begin_round(probe.rest, probe.limit, round);
            }
            return;
        }
        let waited = now - probe.since;
        let all_refused = probe
            .askers
            .iter()
            .all(|a| a.last == Some(Outcome::Refused) && a.check.is_none());
        let served = probe.askers.is_empty();
        let usable = self.usable(number);
        let in_vain = usable < cost;
        let owed = self.owed(number);
        let is_owed = round == Round::More && owed > 0 && in_vain && !served;
        if is_owed && waited > REFUND_MS {
            let (account, text) = (self.truth.account(number), format!("{owed} units are lost"));
            return (self.truth).fail("P3 lost units are refunded", Some(&account), text);
        }
        if served || (in_vain && all_refused && round != Round::Raised && !is_owed) {
            return self.end_round();
        }
        if in_vain && all_refused && !is_owed && probe.epoch != self.epochs[customer] {
            // A takeover that was asked for before everything healed came late, and stranded what the former issuer had
            // taken of the raise: it is raised again.
            if let Some(probe) = &mut self.probe {
                probe.round = Round::More;
            }
            return self.end_round();
        }
        let awaits_refund = round == Round::More && self.scenario.refunds();
        if waited > SERVE_MS + if awaits_refund { REFUND_MS } else { 0 } {
            let edges: Vec<usize> = probe.askers.iter().map(|a| a.edge).collect();
            let lasts: Vec<_> = probe.askers.iter().map(|a| a.last).collect();
            let account = self.truth.account(number);
            let (room, pools) = (self.truth.naive.room(&account), self.pools(&account));
            let holders = self.holders(number);
            let text = format!(
                "{edges:?} asked for {cost} for {waited} ms, {usable} units could be had \
                 (ledger {room}, pools {pools}, edges {holders:?}); last told {lasts:?}"
            );
            let check = if in_vain {
                "P3 a refusal is told"
            } else {
                "P3 served while units are left"
            };
            self.truth.fail(check, Some(&account), text);
            return;
        }
        let due: Vec<usize> = probe
            .askers
            .iter()
            .filter(|a| a.check.is_none() && now >= a.again_at)
            .map(|a| a.edge)
            .collect();
        for edge in due {
            let check = self.checks + 1;
            if let Some(asker) = self
                .probe
                .as_mut()
                .and_then(|p| p.askers.iter_mut().find(|a| a.edge == edge))
            {
                asker.check = Some(check);
            }
            self.check(
                edge,
                Check::new(customer, Some(limit), cost, Purpose::Probe),
            );
        }
        self.at(50, Event::Finish(Finish::Look));
    }

    fn end_round(&mut self) {
        let Some(Probe {
            rest,
            limit,
            number,
            round,
            ..
        }) = self.probe.take()
        else {
            return;
        };
        match round {
            Round::One => self.begin_round(rest, limit, Round::All),
            Round::All => self.begin_round(rest, limit, Round::More),
            Round::More => {
                let (customer, at) = limit;
                // What a lowered limit froze has to be made good first.
                let row = self.truth.naive.row(&self.truth.account(number));
                let committed = row.settled - row.excess + row.out;
                let needed = self.truth.number_for(number, committed + RAISE);
                let quota = needed.max(self.scenario.customers[customer][at].quota + RAISE);
                self.scenario.set_quota(limit, quota);
                self.change_limits(customer);
                self.begin_round(rest, limit, Round::Raised);
            }
            Round::Raised => self.next_limit(rest),
        }
    }

    /// The last checks of a run.
    pub(super) fn end(&mut self) {
        if self.scenario.is_calm() {
            let delay = QUIET_MS + self.scenario.report_spacing_ms;
            self.at(delay, Event::Finish(Finish::Exact));
        } else {
            self.end_exactly();
        }
    }

    fn end_exactly(&mut self) {
        // An edge that wakes up hands in over connections that are dead. If its slot moves then, that is nobody's.
        let wakes_to_others =
            self.scenario.handover_gap_ms.is_some() && self.scenario.sleeps_at.is_some();
        if self.scenario.is_calm() && !wakes_to_others {
            for number in 0..self.truth.count() {
                let pools = self.pools(&self.truth.account(number));
                self.truth.check_nothing_stranded(number, pools, self.now);
            }
        }
        if self.scenario.turn.is_some() {
            self.sleep(LONG_MS);
            self.at(self.forgets_in_ms(), Event::Finish(Finish::Forgotten));
        } else {
            self.end_with_a_replay();
        }
    }

    /// How long after a sleep nothing may be left of windows that were over by then. A leader that has heard of no other
    /// clock yet is late by the drift of its own, and so is its first tick.
    fn forgets_in_ms(&self) -> u64 {
        let is_late = self.scenario.clocks_set.is_some();
        QUIET_MS + if is_late { TICK_MS } else { 0 }
    }

    /// Of windows that are over no replica has a row, no issuer a book, no edge a cell.
    fn end_with_nothing_old(&mut self) {
        let woke = self.now - self.forgets_in_ms();
        let (truth, mut left) = (&self.truth, Vec::new());
        for node in self.nodes.iter().filter(|node| node.up) {
            // Late use and counts with billed overage stay for longer than any run sleeps.
            let rows = (node.ledger.accounts())
                .filter(|(id, row)| row.late == 0 && !truth.naive.kept.contains(*id));
            let rows = rows.map(|(account, _)| account);
            let old = rows.filter(|account| truth.is_stale(account, woke, goes_at));
            left.extend(old.map(|account| (account.clone(), format!("a row at n{}", node.number))));
            let books = node.issuer().into_iter().flat_map(Issuer::accounts);
            let old = books.filter(|account| truth.is_stale(account, woke, ends));
            left.extend(
                old.map(|account| (account.clone(), format!("a book at n{}", node.number))),
            );
        }
        for (number, edge) in self.edges.iter().enumerate() {
            let old = (edge.seen.accounts()).filter(|account| truth.is_stale(account, woke, ends));
            left.extend(old.map(|account| (account.clone(), format!("a cell at e{number}"))));
        }
        if let Some((account, what)) = left.first() {
            let text = format!(
                "{what} and {} more are left of windows that are over",
                left.len() - 1
            );
            self.truth
                .fail("I19 windows are forgotten", Some(account), text);
        }
        self.end_with_a_replay();
    }

    fn end_with_a_replay(&mut self) {
        self.note_ledger();
        if self.scenario.seed.is_multiple_of(4) {
            self.replay_log();
        }
        self.done = true;
    }

    /// A replica that reads the whole log from its beginning ends in the same state.
    fn replay_log(&mut self) {
        let mut replica = Ledger::new(Incarnation(1));
        let behind = self
            .nodes
            .iter()
            .filter(|node| node.up)
            .map(|node| node.ledger.index())
            .max();
        let behind = usize::try_from(behind.unwrap_or(0)).unwrap_or(0);
        for (at, committed) in self.raft.log.iter().take(behind).enumerate() {
            replica.apply(at as u64 + 1, &committed.entry);
        }
        if self
            .truth
            .final_digest()
            .is_some_and(|digest| digest != replica.digest())
        {
            self.truth.fail(
                "I13 replay",
                None,
                "a replay of the log gives another digest".to_owned(),
            );
        }
    }
}

/// When the window that an account counts ends.
fn ends(counter: &Counter) -> u64 {
    counter.span.1
}

/// Issuers with units in a pool. Mostly there are none, and to look for one account takes longer.
fn pooling(nodes: &[Node]) -> impl Iterator<Item = &Issuer> {
    let issuers = nodes.iter().filter_map(Node::issuer);
    issuers.filter(|issuer| issuer.pooled() > 0)
}
