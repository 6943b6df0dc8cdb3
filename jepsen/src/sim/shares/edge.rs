//! Drives the sharer of a simulated edge next to its lessee, as a real edge does.
//!
//! A check takes rate units and a permit from the edge's shares, or asks the issuer for what is
//! missing.

use super::super::catalog;
use super::super::check::{Outcome, Purpose, Waiting};
use super::super::network::Actor;
use super::super::situations::Situation;
use super::super::wire::{Routes, Wire};
use super::super::world::{Event, World};
use super::cell::PlainCell;
use super::observer::Valid;
use std::collections::BTreeMap;
use tollgate_core::base::ids::{AskNo, Boot, NodeId, Units};
use tollgate_core::base::time::Mono;
use tollgate_core::model::account::AccountId;
use tollgate_core::model::principal::Principal;
use tollgate_core::model::share::ASK_TTL_MS;
use tollgate_core::protocol::message::Standing;
use tollgate_core::shares::sharer::{AskEnd, Sharer, SharerCell as _, SharerOutput, Want};

/// An edge counts on what it holds for so long from the sending of a keepalive that was answered.
const TRUSTS_MS: u64 = 5000;

/// Units of a rate that one check takes at most.
const COST_MAX: Units = 3;
/// How long the requests last by which the end of a run asks for permits.
const PROBE_LASTS_MS: u64 = 3000;

/// A limit that is open at an edge.
type Open = Option<(AccountId, PlainCell)>;

/// A request that has a permit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Running {
    customer: usize,
    /// The life of the cell that allowed it.
    permit: u64,
}

/// What an edge has of rates and permits; lost with its process.
pub(in super::super) struct Shares {
    pub(in super::super) sharer: Sharer<PlainCell>,
    /// The rate and the permits of each customer that it knows.
    open: BTreeMap<usize, [Open; 2]>,
    running: Vec<Running>,
    /// When the last keepalive left that any node answered under a confirmation.
    proved: Option<Mono>,
}

/// What a check wants of its customer's rate and permits, and how far it is with that.
#[derive(Clone, Copy, Debug, Default)]
pub(in super::super) struct Wants {
    /// Units of the rate; 0 where it does not count.
    pub(super) rate: Units,
    pub(super) permit: bool,
    is_counted: bool,
    /// It waits for the answer to this.
    asked: Option<(AskNo, Mono)>,
    /// An issuer lets it pass the rate until then.
    passes_until: Option<Mono>,
}

impl Wants {
    pub(super) fn new(rate: Units, permit: bool) -> Self {
        Self {
            rate,
            permit,
            ..Self::default()
        }
    }

    /// Whether it wants anything beside quotas.
    pub(in super::super) fn is_any(&self) -> bool {
        self.rate > 0 || self.permit
    }
}

impl Shares {
    pub(in super::super) fn new(boot: Boot) -> Self {
        Self {
            sharer: Sharer::new(boot),
            open: BTreeMap::new(),
            running: Vec::new(),
            proved: None,
        }
    }

    /// Whether requests have a permit.
    pub(in super::super) fn is_in_use(&self) -> bool {
        !self.running.is_empty()
    }

    /// How many requests have a permit of a customer.
    pub(super) fn running(&self, customer: usize) -> usize {
        let theirs = |running: &&Running| running.customer == customer;
        self.running.iter().filter(theirs).count()
    }

    pub(in super::super) fn handle_routes(&mut self, now: Mono, routes: &Routes) {
        self.sharer.handle_routes(now, routes.index, &routes.slots);
    }

    pub(in super::super) fn handle_standing(
        &mut self,
        now: Mono,
        from: (NodeId, Boot),
        standing: &Standing,
    ) {
        if standing.confirmed {
            self.proved = self.proved.max(Some(Mono(standing.sent_mark)));
        }
        self.sharer.handle_standing(now, from, standing);
    }

    /// Finds or makes the cells of a caller's rate and permits.
    pub(in super::super) fn open(&mut self, now: Mono, customer: usize, who: &Principal) {
        let open = self.open.entry(customer).or_default();
        for limit in &who.limits {
            let Some(is_rate) = catalog::is_rate(limit) else {
                continue;
            };
            let at = usize::from(!is_rate);
            if open[at].is_none() {
                let cell = PlainCell::new(now, is_rate);
                self.sharer.open(now, &limit.account, cell.clone());
                open[at] = Some((limit.account.clone(), cell));
            }
        }
    }

    /// Requests that go on although what allowed them has ended.
    fn outlived(&self, now: Mono) -> usize {
        let lives = |running: &&Running| {
            let permits = self.open.get(&running.customer).map(|open| &open[1]);
            let cell = permits.and_then(|open| open.as_ref());
            cell.is_some_and(|(_, cell)| cell.life(now) == Some(running.permit))
        };
        self.running.len() - self.running.iter().filter(lives).count()
    }

    /// Takes what a check wants, all or nothing; else begins to ask for what it lacks, or says how the check ends.
    fn take(&mut self, now: Mono, customer: usize, wants: &mut Wants) -> Result<Taken, Lacks> {
        let Some([rate, permits]) = self.open.get(&customer) else {
            return Ok(Taken::default());
        };
        let rate = rate.as_ref().filter(|_| wants.rate > 0);
        let permits = permits.as_ref().filter(|_| wants.permit);
        if let Some((_, cell)) = rate
            && !std::mem::replace(&mut wants.is_counted, true)
        {
            cell.want(wants.rate);
        }
        if wants.asked.is_some() {
            return Err(Lacks::Waits);
        }
        // Beyond that time the issuer's word is lost, and with it the units.
        wants.passes_until = wants.passes_until.filter(|until| now < *until);
        let cost = wants.rate;
        let by_share = rate.filter(|_| wants.passes_until.is_none());
        let lacks_permit = permits.filter(|(_, cell)| !cell.has(now, 1));
        let lacks_rate = by_share.filter(|(_, cell)| !cell.has(now, cost));
        let lacking = lacks_permit.map(|(account, _)| (account, 1, false));
        let lacking = lacking.or(lacks_rate.map(|(account, _)| (account, cost, true)));
        if let Some((account, cost, is_rate)) = lacking {
            return Err(match self.sharer.handle_want(now, account, cost) {
                Want::Waits(ask) => {
                    wants.asked = Some((ask, now));
                    Lacks::Asks(ask, is_rate)
                }
                Want::Refused(_) => Lacks::Ends(Outcome::Throttled),
                Want::Unknown => Lacks::Ends(Outcome::Unavailable),
            });
        }
        let permit = permits.and_then(|(_, cell)| cell.enter(now));
        if let Some(permit) = permit {
            self.running.push(Running { customer, permit });
        }
        let passed = by_share.filter(|(_, cell)| cell.take(now, cost));
        Ok(Taken {
            units: passed.map_or(0, |_| cost),
            permit,
        })
    }
}

/// What a check took by what its edge holds.
#[derive(Clone, Copy, Debug, Default)]
struct Taken {
    units: Units,
    permit: Option<u64>,
}

/// Why a check took nothing.
enum Lacks {
    /// It waits for an answer.
    Waits,
    /// It begins to: of a rate the issuer will decide.
    Asks(AskNo, bool),
    Ends(Outcome),
}

impl World {
    /// What a check of the load wants beside its quotas.
    pub(in super::super) fn draw_wants(&mut self, cost: Units) -> Wants {
        if !self.scenario.shares.is_on() {
            return Wants::default();
        }
        let rng = &mut self.random.shares;
        let rate = if rng.chance(500) {
            cost.min(COST_MAX)
        } else {
            0
        };
        Wants::new(rate, rng.chance(300))
    }

    /// A check that finds all its quotas takes its part of rate and permits, too; else `Err`, with its end if that is it.
    /// It counts when the clock was read.
    pub(in super::super) fn take_shares(
        &mut self,
        number: usize,
        waiting: &mut Waiting,
        read_at: u64,
    ) -> Result<(), Option<Outcome>> {
        let edge = &mut self.edges[number];
        let (mono, start) = (edge.mono(read_at), edge.start);
        let (Some(shares), Some(lessee)) = (&mut edge.shares, &edge.lessee) else {
            return Ok(());
        };
        let customer = waiting.customer;
        let taken = match shares.take(mono, customer, &mut waiting.wants) {
            Ok(taken) => taken,
            Err(Lacks::Waits) => return Err(None),
            Err(Lacks::Asks(ask, is_rate)) => {
                if is_rate {
                    let ask = (lessee.boot(), ask);
                    self.watch.ask(ask, customer, waiting.wants.rate);
                }
                return Err(None);
            }
            Err(Lacks::Ends(outcome)) => return Err(Some(outcome)),
        };
        let proved = shares.proved;
        if taken.units > 0 {
            self.watch.pass(read_at, customer, taken.units);
        }
        if let Some(permit) = taken.permit {
            let lasts = match waiting.purpose {
                // All must run at once.
                Purpose::Shares => PROBE_LASTS_MS,
                _ => (self.random.shares).between(1, self.scenario.shares.lasts_ms),
            };
            let end = Event::RequestEnds {
                edge: number,
                start,
                customer,
                permit,
            };
            self.at(lasts, end);
        }
        let is_trusted = proved.is_some_and(|sent| mono.since_ms(sent) < TRUSTS_MS);
        if (taken.units > 0 || taken.permit.is_some()) && !is_trusted {
            let text = format!(
                "e{number} goes by its shares at {mono:?}, the last keepalive that was answered left at {proved:?}"
            );
            self.truth.fail("P2 only in contact", None, text);
        }
        Ok(())
    }

    /// A request that had a permit has ended.
    pub(in super::super) fn request_ends(&mut self, edge: (usize, u32), which: (usize, u64)) {
        let ((number, start), (customer, permit)) = (edge, which);
        if self.start_of(Actor::Edge(number)) != Some(start) {
            return;
        }
        let Some(shares) = &mut self.edges[number].shares else {
            return;
        };
        let ended = Running { customer, permit };
        let at = shares.running.iter().position(|running| *running == ended);
        if let (Some(at), Some([_, Some((_, cell))])) = (at, shares.open.get(&customer)) {
            shares.running.swap_remove(at);
            cell.leave(permit);
        }
        self.move_on(number);
    }

    /// Measures what an edge's cells are wanted for. What outlived its contact is counted then, if not before.
    pub(in super::super) fn observe_shares(&mut self, number: usize) {
        let now = self.now;
        let edge = &mut self.edges[number];
        let mono = edge.mono(now);
        let Some(shares) = &mut edge.shares else {
            return;
        };
        shares.sharer.observe(mono);
        let (outlived, counted) = (shares.outlived(mono), shares.sharer.counts().overrun);
        if outlived as Units > counted {
            let text = format!(
                "{outlived} requests at e{number} outlived what allowed them, it counts {counted}"
            );
            self.truth.fail("P2 overrun is counted", None, text);
        }
        if outlived > 0 {
            self.reach(Situation::RequestOutlivesContact);
        }
    }

    /// Sends what issuers are to hear, and wakes checks that have their answers.
    pub(in super::super) fn drain_sharer(&mut self, number: usize) {
        loop {
            let edge = &mut self.edges[number];
            let mono = edge.mono(self.now);
            let Some(output) = edge.shares.as_mut().and_then(|s| s.sharer.poll(mono)) else {
                return;
            };
            match output {
                SharerOutput::Demand { to, demand } => {
                    let node = usize::try_from(to.0 - 1).unwrap_or(0);
                    // Not sent: the sharer says it again.
                    if edge.links[node].boot.is_some() {
                        let wire = Wire::Demand(demand);
                        self.send(Actor::Edge(number), Actor::Node(node), wire);
                    }
                }
                SharerOutput::Asked { ask, end } => self.ask_ended(number, ask, end),
                SharerOutput::Fenced => self.open_again(number),
            }
        }
    }

    fn ask_ended(&mut self, number: usize, ask: AskNo, end: AskEnd) {
        let edge = &mut self.edges[number];
        if let (AskEnd::Passes, Some(lessee)) = (end, &edge.lessee) {
            self.watch.follow(self.now, (lessee.boot(), ask));
        }
        let waits = |check: &&mut Waiting| check.wants.asked.is_some_and(|(no, _)| no == ask);
        // Nobody waits any more: the units are lost.
        let Some(check) = edge.waiting.iter_mut().find(waits) else {
            return;
        };
        let asked = check.wants.asked.take();
        match end {
            AskEnd::Passes => {
                check.wants.passes_until = asked.map(|(_, at)| at.plus_ms(ASK_TTL_MS));
                self.reach(Situation::IssuerAsked);
            }
            // The sharer remembers a refusal.
            AskEnd::LookAgain | AskEnd::Refused(_) => {}
            AskEnd::Unanswered => check.give_up(),
        }
        self.retry_waiting(number);
    }

    /// What all edges may use of each customer's rate and permits, now.
    fn valid(&self) -> Vec<Valid> {
        let mut valid = vec![Valid::default(); self.scenario.shares.limits.len()];
        for edge in self.edges.iter().filter(|edge| edge.up) {
            let Some(shares) = &edge.shares else { continue };
            // Who leaves lets nobody in any more, and may have left.
            if edge.leaving && shares.running.is_empty() {
                continue;
            }
            let mono = edge.mono(self.now);
            for (customer, open) in &shares.open {
                for (_, cell) in open.iter().flatten() {
                    let (valid, share) = (&mut valid[*customer], cell.valid(mono));
                    match cell.in_use() {
                        None => {
                            valid.refill += share.refill.units_per_hour();
                            valid.caps += share.cap;
                        }
                        Some(_) => valid.permits += share.cap,
                    }
                }
            }
        }
        valid
    }

    /// Whether edges may use anything of a customer's rate and permits now.
    pub(in super::super) fn has_shares(&self, customer: usize) -> bool {
        let valid = self.valid();
        valid.get(customer).is_some_and(|v| *v != Valid::default())
    }

    /// After every event: nowhere is more to be had than there is.
    pub(in super::super) fn see_shares(&mut self) {
        if !self.scenario.shares.is_on() {
            return;
        }
        for (customer, valid) in self.valid().into_iter().enumerate() {
            self.watch.see(self.now, customer, valid);
        }
        if let Some((customer, check, text)) = self.watch.take_broken() {
            let text = format!("c{customer}: {text}");
            self.truth.fail(check, None, text);
        }
    }
}
