//! Generates checks of any pattern at the edges of one issuer on a healthy network, and runs a
//! single reference bucket for each rate beside them.

use crate::shares::cell::PlainCell;
use crate::shares::clock::Chance;
use crate::shares::issuer::{ACME, Issuer, account};
use std::collections::BTreeMap;
use tollgate_core::base::ids::{AskNo, Boot, Slot};
use tollgate_core::base::time::{Mono, Received};
use tollgate_core::model::account::AccountId;
use tollgate_core::model::rate::{Bucket, Rate};
use tollgate_core::model::share::{ASK_TTL_MS, Bound, DIVIDE_MS};
use tollgate_core::protocol::message::Route;
use tollgate_core::shares::sharer::{AskEnd, Sharer, SharerOutput, Want};

/// What falls into one step leaves in one message, and a round trip takes one: no pair comes above
/// some 200 a second here.
pub(crate) const STEP_MS: u64 = 10;
/// Accounts begin one after the other, within the time after which each is spoken of again.
const BEGIN_MS: u64 = 20_000;
const COUNTED_FROM_MS: u64 = 40_000;

/// What an edge counts.
#[derive(Clone, Copy, Default)]
pub(crate) struct Tally {
    /// Demands and shares.
    pub(crate) messages: u64,
    /// Checks; those that one bucket lets pass; those that passed; those of them that the issuer
    /// was asked for.
    pub(crate) wanted: u64,
    could: u64,
    pub(crate) passed: u64,
    pub(crate) asked: u64,
}

struct Edge {
    boot: Boot,
    sharer: Sharer<PlainCell>,
    cells: Vec<(AccountId, PlainCell)>,
    waiting: BTreeMap<AskNo, (usize, Mono)>,
    cost: u64,
    waits: bool,
    tally: Tally,
}

impl Edge {
    fn new(issuer: &Issuer, boot: Boot, traffic: &Traffic<'_>) -> Self {
        let mut sharer = Sharer::new(boot);
        sharer.handle_routes(issuer.now, issuer.ledger.routes_index(), &[route(issuer)]);
        let cells =
            (0..traffic.accounts).map(|at| (account(ACME, at), PlainCell::new(issuer.now, true)));
        let cells: Vec<_> = cells.collect();
        for (account, cell) in &cells {
            sharer.open(issuer.now, account, cell.clone());
        }
        Self {
            boot,
            sharer,
            cells,
            waiting: BTreeMap::new(),
            cost: traffic.cost,
            waits: traffic.waits,
            tally: Tally::default(),
        }
    }

    /// A check that `began` then looks into the cell of an account.
    fn check(&mut self, now: Mono, place: usize, began: Mono) {
        let (account, cell) = &self.cells[place];
        if cell.take(now, self.cost) {
            self.tally.passed += 1;
        } else if !self.waits {
            self.sharer.handle_lack(now, account, self.cost);
        } else if now.since_ms(began) < ASK_TTL_MS
            && let Want::Waits(ask) = self.sharer.handle_want(now, account, self.cost)
        {
            self.waiting.insert(ask, (place, began));
        }
    }

    /// Tells the issuer what is due, `ms` into a run by this edge's own beat.
    fn speak(&mut self, issuer: &mut Issuer, ms: u64) {
        let now = issuer.now;
        if ms.is_multiple_of(1000) {
            let standing = issuer.with(|divider, now, view| {
                divider.handle_keepalive(Received(now), view, self.boot, now.0)
            });
            let from = route(issuer).owner.unwrap();
            self.sharer.handle_standing(now, from, &standing.unwrap());
        }
        if ms.is_multiple_of(DIVIDE_MS) {
            self.sharer.observe(now);
        }
        while let Some(output) = self.sharer.poll(now) {
            match output {
                SharerOutput::Demand { demand, .. } => {
                    self.tally.messages += 1;
                    issuer.with(|divider, now, view| divider.handle_demand(now, view, &demand));
                }
                SharerOutput::Asked { ask, end } => {
                    let (place, began) = self.waiting.remove(&ask).unwrap();
                    if end == AskEnd::LookAgain {
                        self.check(now, place, began);
                    } else if end == AskEnd::Passes {
                        self.tally.passed += 1;
                        self.tally.asked += 1;
                    }
                }
                SharerOutput::Fenced => panic!("nobody else starts this edge"),
            }
        }
    }
}

fn route(issuer: &Issuer) -> Route {
    issuer.ledger.route(Slot::of(ACME))
}

/// How many checks come at an edge, by its place, in the step so many ms into a run.
pub(crate) type Checks<'a> = &'a dyn Fn(usize, u64, &mut Chance) -> u64;

/// Checks of one step, where so many an hour come at random times; at most one in a ms.
pub(crate) fn at_random(chance: &mut Chance, per_hour: u64) -> u64 {
    let comes = |_: &u64| chance.between(0, 3_600_000) < per_hour;
    (0..STEP_MS).filter(comes).count() as u64
}

/// A traffic pattern to run against one issuer and its edges.
#[derive(Clone, Copy)]
pub(crate) struct Traffic<'a> {
    pub(crate) accounts: u32,
    pub(crate) per_hour: u64,
    pub(crate) burst: u64,
    pub(crate) edges: usize,
    /// Of each account.
    pub(crate) checks: Checks<'a>,
    pub(crate) cost: u64,
    /// Whether a check that lacks units waits for the issuer.
    pub(crate) waits: bool,
    /// For how long it is counted.
    pub(crate) seconds: u64,
}

impl Traffic<'_> {
    /// Answers what each edge counted.
    pub(crate) fn run(&self) -> Vec<Tally> {
        let (rate, burst) = (Rate::per_hour(self.per_hour).unwrap(), self.burst);
        let mut issuer = Issuer::new(self.edges, Bound::Rate { rate, burst });
        let edge = |boot: &Boot| Edge::new(&issuer, *boot, self);
        let mut edges: Vec<Edge> = issuer.edges.iter().map(edge).collect();
        let bucket = |_| Bucket::empty(Mono(0), rate, burst);
        let mut buckets: Vec<Bucket> = (0..self.accounts).map(bucket).collect();
        let (mut chance, from) = (Chance::new(1), route(&issuer).owner.unwrap());
        for step in 0..(COUNTED_FROM_MS + self.seconds * 1000) / STEP_MS {
            let (ms, now) = (step * STEP_MS, issuer.now.plus_ms(STEP_MS));
            issuer.now = now;
            let begun = usize::try_from(1 + u64::from(self.accounts) * ms / BEGIN_MS).unwrap();
            for (place, edge) in edges.iter_mut().enumerate() {
                if ms == COUNTED_FROM_MS {
                    edge.tally = Tally::default();
                }
                for (account, bucket) in buckets.iter_mut().enumerate().take(begun) {
                    for _ in 0..(self.checks)(place, ms, &mut chance) {
                        edge.tally.wanted += 1;
                        edge.tally.could += u64::from(bucket.take(now, self.cost));
                        edge.cells[account].1.want(self.cost);
                        edge.check(now, account, now);
                    }
                }
                // Edges are not in step with each other.
                edge.speak(&mut issuer, ms + place as u64 * 7 * STEP_MS);
            }
            issuer.with(|divider, now, view| divider.handle_timeout(now, view));
            while let Some(shares) = issuer.divider.poll() {
                let edge = edges.iter_mut().find(|edge| edge.boot == shares.boot);
                let edge = edge.unwrap();
                edge.tally.messages += 1;
                edge.sharer.handle_shares(now, from, &shares);
            }
        }
        edges.iter().map(|edge| edge.tally).collect()
    }
}

/// What all edges counted, in percent of the checks that one bucket would have let pass.
pub(crate) fn percent(tallies: &[Tally], of: fn(&Tally) -> u64) -> f64 {
    let could: u64 = tallies.iter().map(|tally| tally.could).sum();
    tallies.iter().map(of).sum::<u64>() as f64 * 100.0 / could as f64
}
