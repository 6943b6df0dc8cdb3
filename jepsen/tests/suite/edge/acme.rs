//! [`Acme`]: a simulated cluster with one customer, and short ways to make that customer's requests.
//!
//! Methods name an edge by its number. Those that wait let virtual time pass.

use std::ops::{Deref, DerefMut};
use tollgate_core::base::time::LedgerTime;
use tollgate_core::model::account::Name;
use tollgate_core::model::credential;
use tollgate_core::protocol::admin::Change;
use tollgate_edge::{
    Cost, Decision, Edge, Reason, ReservationId, ReserveOptions, SettleError, Status,
};
use tollgate_jepsen::sim::Cluster;

/// 2026-12-18T00:00:00Z.
pub(super) const MIDNIGHT: LedgerTime = LedgerTime(1_797_552_000_000);
/// Within this time, edges hear of a change or of each other's usage, and report their own.
pub(super) const NEWS_MS: u64 = 3000;

pub(super) type Request = tollgate_edge::Request<'static>;

/// The fields of a `[[plan.limit]]` in a catalog file.
#[derive(Clone)]
pub(super) struct Limit(pub(super) String);

impl Limit {
    pub(super) fn with(self, field: &str, value: &str) -> Self {
        Self(format!("{}\n{field} = '{value}'", self.0))
    }
}

pub(super) fn quota(name: &str, units: u64) -> Limit {
    Limit(format!("name = '{name}'\nquota = {units}\nwindow = 'open'"))
}

pub(super) fn daily(units: u64) -> Limit {
    Limit(format!("name = 'daily'\nquota = {units}\nwindow = 'day'"))
}

pub(super) fn rate(name: &str, rate: &str, burst: u64) -> Limit {
    Limit(format!("name = '{name}'\nrate = '{rate}'\nburst = {burst}"))
}

pub(super) fn permits(permits: u64) -> Limit {
    Limit(format!("name = 'at-once'\npermits = {permits}"))
}

/// A catalog in which the customer is on this plan. `fields` are further fields of the plan.
pub(super) fn catalog(plan: &str, fields: &str, limits: &[Limit]) -> String {
    let limits = limits
        .iter()
        .map(|it| format!("[[plan.limit]]\n{}\n", it.0));
    let limits: String = limits.collect();
    format!(
        "[[plan]]\nid = '{plan}'\n{fields}\n{limits}[[customer]]\nid = 'acme'\n\
         [[license]]\nid = 'acme'\ncustomer = 'acme'\nplan = '{plan}'\n"
    )
}

pub(super) fn request(credential: String) -> Request {
    Request::new(credential.leak())
}

pub(super) fn costing(mut request: Request, units: u64) -> Request {
    request.cost = Some(Cost::new(units).unwrap());
    request
}

pub(super) fn by(mut request: Request, user: &'static str) -> Request {
    request.user = Some(user);
    request
}

pub(super) fn from(mut request: Request, address: impl Into<std::net::IpAddr>) -> Request {
    request.source = Some(address.into());
    request
}

pub(super) fn count(reasons: &[Reason], reason: Reason) -> usize {
    reasons.iter().filter(|it| **it == reason).count()
}

/// A decision, with what it showed of the plan's first limit when it was made.
pub(super) struct Answer {
    pub(super) reason: Reason,
    pub(super) retry_ms: Option<u64>,
    pub(super) remaining: u64,
    pub(super) reset_ms: Option<u64>,
    pub(super) decision: Decision,
}

impl Answer {
    fn of(decision: Decision) -> Self {
        let first = decision.limits().next();
        let (remaining, reset_ms) = first.map_or((0, None), |it| (it.remaining, it.reset_ms));
        Self {
            reason: decision.reason(),
            retry_ms: decision.outcome.retry_after_ms,
            remaining,
            reset_ms,
            decision,
        }
    }

    pub(super) fn shown(&self) -> (Reason, u64) {
        (self.reason, self.remaining)
    }

    pub(super) fn refused_by(&self) -> Option<&str> {
        self.decision.refused_by().map(Name::as_str)
    }

    /// The wait of a refusal, rounded to minutes.
    pub(super) fn retry_minutes(&self) -> Option<u64> {
        self.retry_ms.map(|ms| (ms + 30_000) / 60_000)
    }
}

pub(super) struct Acme(Cluster);

impl Deref for Acme {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.0
    }
}

impl DerefMut for Acme {
    fn deref_mut(&mut self) -> &mut Cluster {
        &mut self.0
    }
}

impl Acme {
    /// Starts a cluster whose customer has these limits, and returns it with a request of a new key.
    pub(super) fn start(edges: usize, limits: &[Limit]) -> (Self, Request) {
        Self::on(Cluster::start(edges, &catalog("first", "", limits)))
    }

    /// The same for a cluster with one edge that is ready this long before [`MIDNIGHT`].
    pub(super) fn before_midnight(ms: u64, limits: &[Limit]) -> (Self, Request) {
        let time = LedgerTime(MIDNIGHT.0 - ms);
        Self::on(Cluster::start_at(time, 1, &catalog("first", "", limits)))
    }

    pub(super) fn on(cluster: Cluster) -> (Self, Request) {
        let mut acme = Self(cluster);
        let key = acme.new_key();
        (acme, key)
    }

    pub(super) fn new_key(&mut self) -> Request {
        request(self.add_key("acme", "acme"))
    }

    pub(super) fn set_limits(&mut self, limits: &[Limit]) {
        self.apply(&catalog("first", "", limits));
        self.run_for(NEWS_MS);
    }

    pub(super) fn revoke(&mut self, key: Request) {
        let key = Name::new(credential::parse(key.credential).unwrap().key).unwrap();
        self.commit(Change::RevokeKey { key });
        self.run_for(NEWS_MS);
    }

    /// Checks without waiting.
    pub(super) fn check_now(&mut self, edge: usize, request: Request) -> Reason {
        self.with(edge, |edge| edge.on(&request).check().reason())
    }

    pub(super) fn check(&mut self, edge: usize, request: Request) -> Answer {
        self.wait(edge, async move |edge| {
            Answer::of(edge.on(&request).check_or_wait().await)
        })
    }

    /// Begins all these checks at the same moment.
    pub(super) fn check_all(&mut self, requests: impl IntoIterator<Item = Request>) -> Vec<Reason> {
        let check =
            |it: Request| async move |edge: Edge| edge.on(&it).check_or_wait().await.reason();
        self.wait_for_all(0, requests.into_iter().map(check))
    }

    pub(super) fn peek(&mut self, edge: usize, request: Request) -> Answer {
        self.wait(edge, async move |edge| {
            Answer::of(edge.on(&request).peek().await)
        })
    }

    pub(super) fn record(&mut self, edge: usize, request: Request) -> Answer {
        self.wait(edge, async move |edge| {
            Answer::of(edge.on(&request).record().await)
        })
    }

    pub(super) fn reserve(
        &mut self,
        edge: usize,
        request: Request,
    ) -> Result<ReservationId, Reason> {
        let (decision, id) = self.wait(edge, async move |edge| {
            edge.on(&request).reserve(ReserveOptions::default()).await
        });
        assert_eq!(id.is_some(), decision.is_allowed(), "{decision:?}");
        let by_permits = decision
            .refused_by()
            .is_some_and(|it| it.as_str() == "at-once");
        assert_eq!(by_permits, decision.reason() == Reason::ConcurrencyExceeded);
        id.ok_or(decision.reason())
    }

    pub(super) fn settle(
        &mut self,
        edge: usize,
        id: ReservationId,
        used: Option<u64>,
    ) -> Result<u64, SettleError> {
        self.with(edge, |edge| edge.settle(id, used))
    }

    /// Makes this many checks, each of which must be allowed.
    #[track_caller]
    pub(super) fn allow(&mut self, edge: usize, request: Request, checks: u64) {
        for number in 0..checks {
            assert_eq!(
                self.check(edge, request).reason,
                Reason::Ok,
                "check {number}"
            );
        }
    }

    /// Checks at these edges in turn until one refuses. Returns how many were allowed, and the refusal.
    pub(super) fn exhaust(&mut self, edges: &[usize], request: Request) -> (u64, Reason) {
        let answers = edges.iter().cycle().map(|edge| self.check(*edge, request));
        let mut answers = (0..100_000).zip(answers);
        let (allowed, refusal) = answers.find(|(_, it)| !it.decision.is_allowed()).unwrap();
        (allowed, refusal.reason)
    }

    /// Checks a rate at an edge every 2 ms for a while. Each refusal must say when to come again.
    pub(super) fn press(&mut self, edge: usize, request: Request, ms: u64) {
        let ends = self.now() + ms;
        while self.now() < ends {
            let answer = self.check(edge, request);
            let found = (answer.reason, answer.retry_ms);
            assert!(
                matches!(
                    found,
                    (Reason::Ok, _) | (Reason::RateLimited, Some(1..=10_000))
                ),
                "{found:?}"
            );
            self.run_for(2);
        }
    }

    /// What an earlier answer shows now of the plan's first limit.
    pub(super) fn remaining(&mut self, edge: usize, earlier: &Answer) -> u64 {
        self.with(edge, |_| {
            earlier.decision.limits().next().unwrap().remaining
        })
    }

    /// Waits until an edge has published its status again, and returns that.
    pub(super) fn status(&mut self, edge: usize) -> Status {
        self.run_for(1100);
        self.with(edge, Edge::status)
    }

    /// Closes the first `edges` edges, which must finish everything. Returns the metered units.
    #[track_caller]
    pub(super) fn bill(&mut self, edges: usize) -> u64 {
        for edge in 0..edges {
            let left = self.close(edge);
            assert!(left.is_nothing(), "{left:?}");
        }
        self.ledger().usage().map(|(_, units)| units).sum()
    }

    /// The settled units of each account.
    pub(super) fn settled(&self) -> Vec<u64> {
        self.ledger()
            .accounts()
            .map(|(_, row)| row.settled)
            .collect()
    }

    /// The units that were used beyond a limit.
    pub(super) fn excess(&self) -> u64 {
        self.ledger().accounts().map(|(_, row)| row.excess).sum()
    }

    /// The units that the ledger counts as outstanding, and that no issuer holds.
    pub(super) fn with_edges(&self) -> u64 {
        self.ledger()
            .accounts()
            .map(|(_, row)| row.out)
            .sum::<u64>()
            - self.pooled()
    }
}
