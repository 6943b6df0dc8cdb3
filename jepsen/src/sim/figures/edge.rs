//! The edge used in measurements. It drives the core's lessee and reporter on the same schedule as
//! a real edge.
//!
//! Each caller has one account, and each check costs one unit and waits if the edge has none. The
//! change to the next day's window is in `midnight.rs`.

use super::cell::SimCell;
use super::wire::{Resolved, Wire};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::sync::Arc;
use tollgate_core::base::ids::{Boot, NodeId, SessionId, Units};
use tollgate_core::base::time::{LedgerTime, Mono};
use tollgate_core::model::account::AccountId;
use tollgate_core::model::principal::Principal;
use tollgate_core::protocol::command::UsageLine;
use tollgate_core::protocol::message::{LeaseState, Route, SlotAnswer, SlotOutcome};
use tollgate_core::quota::lessee::{Fate, Lessee, LesseeCell as _, LesseeOutput};
use tollgate_core::quota::reporter::Reporter;

/// How long a check waits for units.
const DEADLINE_MS: u64 = 2000;
/// A need is told to the lessee again after this while checks wait.
const WANT_AGAIN_MS: u64 = 50;
/// How long use is summed before it is reported.
const REPORT_SPACING_MS: u64 = 1000;

/// What became of checks.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Tally {
    pub(super) admitted: u64,
    pub(super) refused: u64,
    /// Waited in vain until their deadline.
    pub(super) given_up: u64,
    pub(super) waited_ms: u64,
    /// Messages that are answered: resolves and leases.
    pub(super) round_trips: u64,
}

#[derive(Default)]
pub(super) struct Caller {
    pub(super) open: Option<(AccountId, SimCell)>,
    pub(super) who: Option<Arc<Principal>>,
    /// What it takes from once the day is over.
    pub(super) next: Option<(AccountId, SimCell)>,
    /// When something is to be done for its day.
    pub(super) due: Option<LedgerTime>,
    /// What is billed, without units.
    meter: Option<UsageLine>,
    pub(super) reported: Units,
    /// When each check that waits began.
    waiting: VecDeque<u64>,
}

/// An edge in a measurement, with its lessee, reporter and callers.
pub(super) struct Edge {
    pub(super) lessee: Lessee<SimCell>,
    reporter: Reporter,
    pub(super) callers: Vec<Caller>,
    pub(super) by_account: BTreeMap<AccountId, usize>,
    /// Ledger time of the first moment.
    pub(super) begins: LedgerTime,
    /// Callers with waiting checks.
    waiting: BTreeSet<usize>,
    wanted_at: u64,
    /// No node is connected.
    pub(super) is_cut_off: bool,
    pub(super) tally: Tally,
}

impl Edge {
    pub(super) fn new(
        (session, boot): (SessionId, Boot),
        routes: &[Route],
        callers: usize,
        begins: LedgerTime,
    ) -> Self {
        let mut lessee = Lessee::new(boot);
        lessee.handle_routes(Mono(0), routes);
        Self {
            lessee,
            reporter: Reporter::new(session, boot, false),
            callers: (0..callers).map(|_| Caller::default()).collect(),
            by_account: BTreeMap::new(),
            begins,
            waiting: BTreeSet::new(),
            wanted_at: 0,
            is_cut_off: false,
            tally: Tally::default(),
        }
    }

    /// Callers whose checks wait.
    pub(super) fn waiting(&self) -> impl Iterator<Item = usize> {
        self.waiting.iter().copied()
    }

    /// Callers from this number on are idle for good: their cells go, as those do that a real edge lays to rest.
    pub(super) fn lay_to_rest(&mut self, from: usize) {
        self.callers.truncate(from);
        self.by_account.retain(|_, number| *number < from);
        self.lessee
            .let_go(|account, _| match self.by_account.get(account) {
                Some(_) => Fate::Kept,
                None => Fate::LetGo,
            });
    }

    /// What a caller has used here.
    pub(super) fn used(&self, caller: usize) -> Units {
        let open = self.callers[caller].open.as_ref();
        open.map_or(0, |(_, cell)| cell.used())
    }

    /// A node is connected again: what went by the connection before may be lost.
    pub(super) fn handle_up(&mut self, now: u64) -> Vec<Wire> {
        self.is_cut_off = false;
        self.reporter.handle_reconnected();
        self.pump(now)
    }

    /// The slot table changed.
    pub(super) fn handle_routes(&mut self, now: u64, routes: &[Route]) -> Vec<Wire> {
        self.lessee.handle_routes(Mono(now), routes);
        self.pump(now)
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.lessee.is_waiting() || !self.waiting.is_empty()
    }

    /// A client asks for a unit. Answers what is to be sent, if it found none.
    pub(super) fn check(&mut self, now: u64, number: usize) -> Vec<Wire> {
        let caller = &mut self.callers[number];
        let is_known = caller.open.is_some();
        let is_first = caller.waiting.is_empty();
        caller.waiting.push_back(now);
        self.serve(now, number, true);
        if self.callers[number].waiting.is_empty() {
            return Vec::new();
        }
        if is_known {
            return self.pump(now);
        }
        if !is_first {
            return Vec::new();
        }
        self.tally.round_trips += 1;
        vec![Wire::Resolve {
            boot: self.lessee.boot(),
            customer: number,
            lease_no: self.lessee.draw(),
            need: 1,
        }]
    }

    /// Answers the checks of a caller that can be answered; asks for the others, if `ask`.
    fn serve(&mut self, now: u64, number: usize, ask: bool) {
        let Caller { open, waiting, .. } = &mut self.callers[number];
        while let Some(since) = waiting.front().copied() {
            let cell = open.as_ref().map(|(_, cell)| cell);
            let refusal = cell.and_then(SimCell::refusal);
            if let Some(cell) = cell
                && cell.free() > 0
            {
                cell.spend(1);
                self.tally.admitted += 1;
            } else if refusal.is_some_and(|refusal| refusal.refuses(Mono(now), 1)) {
                self.tally.refused += 1;
            } else if now >= since + DEADLINE_MS {
                self.tally.given_up += 1;
            } else {
                if let (Some((account, _)), true) = (open, ask) {
                    self.lessee.handle_want(Mono(now), account, 1);
                }
                self.waiting.insert(number);
                return;
            }
            self.tally.waited_ms = self.tally.waited_ms.max(now - since);
            waiting.pop_front();
        }
        self.waiting.remove(&number);
    }

    /// A look while something waits.
    pub(super) fn wake(&mut self, now: u64) -> Vec<Wire> {
        if now >= self.wanted_at + WANT_AGAIN_MS {
            self.wanted_at = now;
            for number in self.waiting.clone() {
                self.serve(now, number, true);
            }
        }
        self.pump(now)
    }

    /// Measures the cells and reports their use.
    pub(super) fn tick(&mut self, now: u64) -> Vec<Wire> {
        self.lessee.observe(Mono(now));
        self.report(now);
        self.roll_due(now);
        self.pump(now)
    }

    /// Takes down what was used since the last time.
    pub(super) fn report(&mut self, now: u64) {
        for caller in &mut self.callers {
            if let (Some((account, cell)), Some(meter)) = (&caller.open, &caller.meter) {
                let units = cell.used() - caller.reported;
                if units > 0 {
                    caller.reported += units;
                    self.reporter.add_spent(Mono(now), account, units, 0);
                    let line = UsageLine {
                        units,
                        ..meter.clone()
                    };
                    self.reporter.add_usage(Mono(now), &line);
                }
            }
        }
    }

    /// What is to be sent now.
    fn pump(&mut self, now: u64) -> Vec<Wire> {
        let mut wires = Vec::new();
        while let Some(output) = self.lessee.poll(Mono(now)) {
            match output {
                LesseeOutput::Lease { lease, .. } => {
                    self.tally.round_trips += 1;
                    wires.push(Wire::Lease(lease));
                }
                LesseeOutput::Held { held, .. } => wires.push(Wire::Held(held)),
                LesseeOutput::Fenced => unreachable!("no boot of a figure has a successor"),
            }
        }
        let is_due = |reporter: &Reporter| {
            let open = reporter.open_for_ms(Mono(now));
            open.is_some_and(|open| open >= REPORT_SPACING_MS)
        };
        while is_due(&self.reporter) && self.reporter.seal() {}
        while !self.is_cut_off
            && let Some(report) = self.reporter.poll_send(Mono(now))
        {
            wires.push(Wire::Report(report, None));
        }
        wires
    }

    /// The server's word reaches the edge.
    pub(super) fn receive(&mut self, now: u64, from: (NodeId, Boot), wire: Wire) -> Vec<Wire> {
        match wire {
            Wire::Resolved(resolved) => self.resolved(now, from, resolved),
            Wire::Answer(answer) => {
                self.lessee.handle_answer(Mono(now), from, &answer);
                for part in &answer.slots {
                    self.answered(now, part);
                }
            }
            Wire::Recall(recall) => self.lessee.handle_recall(Mono(now), from, &recall),
            Wire::Reported(answer) => {
                self.reporter.handle_answer(&answer);
            }
            other => unreachable!("no server sends {other:?}"),
        }
        self.pump(now)
    }

    /// Looks after the callers that the issuer spoke of; where it is still at it, it is not asked again at once.
    fn answered(&mut self, now: u64, part: &SlotAnswer) {
        let SlotOutcome::Lines { lines, .. } = &part.outcome else {
            // Asked before this edge heard of a new issuer.
            return;
        };
        for line in lines {
            let under_way = matches!(line.state, LeaseState::Pending | LeaseState::Recalling);
            if let Some(number) = self.by_account.get(&line.account) {
                self.serve(now, *number, !under_way);
            }
        }
    }

    fn resolved(&mut self, now: u64, from: (NodeId, Boot), resolved: Resolved) {
        let who = resolved.who.as_ref();
        let Some((who, limit)) = who.and_then(|who| Some((who, who.limits.first()?))) else {
            unreachable!("every key of a figure is known and has a limit")
        };
        let account = limit.account.clone();
        let meter = UsageLine {
            environment: who.environment,
            license: who.license.clone(),
            key: who.key.clone(),
            meter: limit.meter.clone(),
            units: 0,
        };
        let cell = SimCell::new(Rc::default(), LedgerTime::NEVER);
        let lease_no = Some(resolved.lease_no);
        self.lessee
            .open(Mono(now), &account, cell.clone(), lease_no);
        self.by_account.insert(account.clone(), resolved.customer);
        let caller = &mut self.callers[resolved.customer];
        (caller.open, caller.meter) = (Some((account, cell)), Some(meter));
        caller.know(resolved.customer, who.clone());
        if let Some(part) = resolved.lease {
            let revision = resolved.revision;
            self.lessee
                .handle_slot_answer(Mono(now), from, revision, &part);
            self.answered(now, &part);
        }
    }
}
