//! The clients of a scripted rate or concurrency limit: they make checks at the edges, and count the
//! results.

use super::super::catalog;
use super::super::check::{Check, Decided, Purpose};
use super::super::requests::Holds;
use super::super::world::{Event, World};
use super::Wants;
use std::task::Poll;
use tollgate_core::base::ids::{AskNo, Boot};
use tollgate_edge::{Cost, Edge, Request};

/// What a client does if its edge has too few units.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Patience {
    /// It waits for the issuer.
    Waits,
    /// It takes the refusal.
    Hurried,
    /// It has the issuer asked, and leaves before the answer comes.
    Leaves,
}

/// One check of a scripted client.
#[derive(Clone, Copy, Debug)]
pub struct Call {
    /// Its units of the rate.
    pub cost: u64,
    /// What it does if those are not there.
    pub patience: Patience,
    /// Its user, for a rate that counts per user.
    pub user: Option<u32>,
}

impl Call {
    /// A check of one unit that waits.
    pub const PLAIN: Self = Self {
        cost: 1,
        patience: Patience::Waits,
        user: None,
    };

    async fn decide(self, edge: Edge, takes_permit: bool) -> Option<Decided> {
        let user = self.user.map(|user| format!("u{user}"));
        let mut request = Request::new(catalog::credential(0));
        (request.cost, request.user) = (Cost::new(self.cost).ok(), user.as_deref());
        let call = edge.on(&request);
        let decision = match self.patience {
            _ if takes_permit => {
                let (decision, permit) = call.begin().await;
                let holds = permit.map_or(Holds::Nothing, |it| Holds::Permit(Box::new(it)));
                return Some(Decided(decision, holds));
            }
            Patience::Waits => call.check_or_wait().await,
            Patience::Hurried => call.check(),
            Patience::Leaves => {
                let mut check = std::pin::pin!(call.check_or_wait());
                match std::future::poll_fn(|cx| Poll::Ready(check.as_mut().poll(cx))).await {
                    Poll::Ready(decision) => decision,
                    Poll::Pending => return None,
                }
            }
        };
        Some(Decided(decision, Holds::Nothing))
    }
}

/// What has happened at one edge.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// The checks that were admitted.
    pub passed: u64,
    /// Those of them that the issuer was asked for.
    pub asked: u64,
    /// The checks that were not admitted.
    pub refused: u64,
    /// The messages about shares that it has sent and received.
    pub messages: u64,
}

/// The clients of one edge.
#[derive(Clone, Copy, Debug, Default)]
pub(in super::super) struct Clients {
    pub(in super::super) tally: Tally,
    /// The checks per hour that come at random times.
    per_hour: u64,
    /// When the next of them comes, in microseconds.
    next_us: u64,
    /// How often `per_hour` has changed. Checks that were drawn before a change do not come.
    changes: u32,
}

impl World {
    /// Lets so many checks per hour come to an edge from now on.
    pub(super) fn set_demand(&mut self, edge: usize, per_hour: u64) {
        let clients = &mut self.clients[edge];
        (clients.per_hour, clients.next_us) = (per_hour, self.now * 1000);
        clients.changes += 1;
        self.draw_client(edge);
    }

    /// Schedules the next check. The pauses are exponential, as between independent clients.
    #[allow(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "a pause is positive and far below 2^53 microseconds"
    )]
    fn draw_client(&mut self, edge: usize) {
        let clients = &mut self.clients[edge];
        if clients.per_hour > 0 {
            let uniform = ((self.random.work.next() >> 11) + 1) as f64 / (1_u64 << 53) as f64;
            clients.next_us += (-uniform.ln() * 3.6e9 / clients.per_hour as f64) as u64;
            let (at, changes) = (clients.next_us / 1000, clients.changes);
            self.at(at.saturating_sub(self.now), Event::Client { edge, changes });
        }
    }

    pub(in super::super) fn next_client(&mut self, edge: usize, changes: u32) {
        if self.clients[edge].changes == changes {
            self.draw_client(edge);
            self.call(edge, Call::PLAIN);
        }
    }

    /// Makes a check, unless its edge is down or leaving.
    pub(super) fn call(&mut self, number: usize, call: Call) {
        let limits = self.scenario.shares.limits.first();
        let permit = limits.is_some_and(|limits| limits.permits > 0);
        self.checks += 1;
        let mut check = Check::new(0, None, call.cost, Purpose::Shares);
        let rate = if permit { 0 } else { call.cost };
        (check.number, check.wants) = (self.checks, Wants { rate, permit });
        let edge = &mut self.edges[number];
        if let Some(process) = edge.process.as_ref().filter(|_| edge.serves()) {
            let handle = process.with(Clone::clone);
            edge.spawn(Box::pin(call.decide(handle, permit)), Some(check));
            self.run_edge(number);
        }
    }

    /// Counts a decision, and shows an admission to the observer.
    pub(in super::super) fn count(
        &mut self,
        edge: usize,
        check: &Check,
        Decided(decision, holds): Decided,
        grants: &[(Boot, AskNo)],
    ) {
        let tally = &mut self.clients[edge].tally;
        if decision.is_allowed() {
            tally.passed += 1;
            tally.asked += u64::from(!grants.is_empty());
            self.begin_request(edge, check, holds, Vec::new(), grants);
        } else {
            tally.refused += 1;
        }
    }
}
