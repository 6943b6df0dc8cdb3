//! [`Edge`]: the handle through which applications and adapters make checks.
//!
//! Each method of `call.rs` names an operation, and the cache decides it. If the cache lacks something,
//! `miss.rs` asks the driver for it and `slow_path.rs` waits for the answer.

mod abuse;
mod admission;
mod any_edge;
mod authentication;
mod call;
mod checks;
mod decision;
mod estimates;
mod explanation;
mod fake;
mod in_flight;
mod inquiries;
mod interim;
mod limit;
mod llm;
mod miss;
mod next_step;
mod observe;
mod remote_grants;
mod report;
mod seats;
mod settle;
mod slow_path;
#[cfg(test)]
mod tests;
mod together;

pub use abuse::{CallerId, Guess};
pub use admission::Admission;
pub use call::Call;
pub use checks::Checks;
pub use decision::Decision;
pub use fake::FakeEdge;
pub use in_flight::InFlight;
pub use interim::Interim;
pub use limit::LimitCall;
pub use report::ReportError;

use crate::api::config::EdgeConfig;
use crate::api::settings::EdgeSettings;
use crate::api::status::{Left, SessionState, Status};
use crate::api::{CheckRequest, Outcome};
use crate::base::clock::Clock;
use crate::cache::PrincipalCache;
use crate::cache::counts::CheckCounts;
use crate::cache::reservations::{ReservationId, ReserveOptions, SettleError};
use crate::driver::DriverRequest;
use crate::principal::Permits;
use crate::shell::{self, EdgeError, Mailbox, time};
use futures_channel::oneshot;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tollgate_core::base::ids::Units;
use tollgate_core::model::account::{AccountId, Environment, Name};
use tollgate_core::model::routes::Route;
use tollgate_wire::tls::Tls;

/// A client of a Tollgate cluster that answers checks from memory.
///
/// Clones are cheap and share all state. Call [`Edge::close`] before the process exits. If the last
/// clone is only dropped, the edge stops without reporting its usage or returning its units.
#[derive(Clone)]
pub struct Edge {
    cache: Arc<PrincipalCache>,
    driver: Mailbox,
    cold_deadline: Duration,
    clock: Clock,
    /// True inside a [`FakeEdge`], whose cache holds everything there is, so a miss is final.
    is_complete: bool,
    /// `None` if there is no cluster.
    tls: Option<Tls>,
    journal: Option<Arc<Path>>,
}

impl Edge {
    /// Starts an edge, which connects in the background and keeps retrying. Use [`Edge::ready`] to
    /// wait for it.
    ///
    /// Call this inside a tokio runtime that has timers and I/O enabled.
    ///
    /// # Errors
    /// Returns an [`EdgeError`] for a problem on this machine. An unreachable cluster is not an
    /// error.
    pub async fn connect(config: EdgeConfig) -> Result<Self, EdgeError> {
        Self::connect_with(config.into()).await
    }

    /// Like [`Edge::connect`], with further settings.
    ///
    /// # Errors
    /// Fails in the same cases as [`Edge::connect`].
    pub async fn connect_with(settings: EdgeSettings) -> Result<Self, EdgeError> {
        let (cache, driver, tls) = shell::start(&settings).await?;
        inquiries::answer_from_now_on(&cache, &driver, settings.cold_deadline);
        Ok(Self {
            tls: Some(tls),
            journal: settings.journal.as_deref().map(Arc::from),
            ..Self::new(cache, driver, settings.cold_deadline)
        })
    }

    pub(crate) fn new(
        cache: Arc<PrincipalCache>,
        driver: Mailbox,
        cold_deadline: Duration,
    ) -> Self {
        Self {
            cache,
            driver,
            cold_deadline,
            clock: Clock::System,
            is_complete: false,
            tls: None,
            journal: None,
        }
    }

    /// The path of the journal, if the edge has one. The edge stops when that disk is full.
    #[must_use]
    pub fn journal(&self) -> Option<&Path> {
        self.journal.as_deref()
    }

    /// Waits until the edge answers checks, which needs an open session and a fresh cache.
    ///
    /// Returns `false` if that takes longer than `deadline` or the edge has stopped.
    /// [`Edge::status`] then says why.
    pub async fn ready(&self, deadline: Duration) -> bool {
        let is_ready = |status: &Status| (status.ready || is_over(status)).then_some(status.ready);
        time::timeout(deadline, self.driver.wait_for(is_ready)).await == Some(Some(true))
    }

    /// Decides from memory and charges the caller's quotas and rates. An allowed check does not
    /// wait or allocate, and locks only a rate that a report or a settled reservation has affected.
    ///
    /// If the edge does not know the caller or has too few units, the answer is `unavailable`, and
    /// the edge fetches what was missing for the next check. Use [`Edge::check_or_wait`] to wait
    /// for it instead. A rate whose burst is too small to divide (less than 2 for each edge that
    /// uses it) stays with its issuer, so only checks that wait can pass it.
    #[must_use]
    pub fn check(&self, request: &CheckRequest<'_>) -> Decision {
        self.on(&(*request).into()).check()
    }

    /// Enforces limits exactly like [`Edge::check`], but returns only the [`Outcome`]. It is
    /// slightly faster because it does not keep a reference to the caller.
    #[must_use]
    pub fn admit(&self, request: &CheckRequest<'_>) -> Outcome {
        self.on(&(*request).into()).admit()
    }

    /// Works like [`Edge::check`], but waits up to `cold_deadline` for a caller or units that the
    /// edge does not have yet. After that, the answer is `unavailable`.
    ///
    /// It is safe to drop the future. Units that arrive later are kept for other checks.
    pub async fn check_or_wait(&self, request: &CheckRequest<'_>) -> Decision {
        self.on(&(*request).into()).check_or_wait().await
    }

    /// Estimates what [`Edge::check_or_wait`] would answer, without charging anything. It first
    /// asks the cluster what is left of the caller's limits, which takes a round trip.
    pub async fn peek(&self, request: &CheckRequest<'_>) -> Decision {
        self.on(&(*request).into()).peek().await
    }

    /// Works like [`Edge::check_or_wait`], for a request whose cost is known only when it ends.
    ///
    /// `request.cost` is the most that the request may cost. Rates are charged that amount at once,
    /// and are corrected by [`Edge::settle`]. Quotas are charged the settled amount. Until then the
    /// request holds one permit of each concurrency limit. The id is `Some` exactly if the request
    /// is allowed.
    ///
    /// A reservation that is not settled within `ttl` counts in full, because its work may have
    /// been done. `ttl` is capped at [`RESERVATION_TTL_MAX`](crate::RESERVATION_TTL_MAX). The
    /// answer is `unavailable` if the edge or the customer has too many open reservations (see
    /// [`RESERVATIONS_PER_CUSTOMER_MAX`](crate::RESERVATIONS_PER_CUSTOMER_MAX)).
    pub async fn reserve(
        &self,
        request: &CheckRequest<'_>,
        ttl: Duration,
    ) -> (Decision, Option<ReservationId>) {
        let options = ReserveOptions::lasting(ttl);
        self.on(&(*request).into()).reserve(options).await
    }

    /// Ends a reservation and returns the units that count.
    ///
    /// `used` is the real cost on `requests`, from 0 up to the reserved amount. `None` means all of
    /// it. Use [`Edge::settle_costs`] for other meters, or to count more than was reserved.
    ///
    /// # Errors
    /// Returns a [`SettleError`], and changes nothing, if the reservation is not open or `used` is
    /// more than was reserved.
    pub fn settle(&self, id: ReservationId, used: Option<Units>) -> Result<Units, SettleError> {
        let settled = self.cache.reservations.settle(id, used)?;
        self.tell_released(settled.awaited);
        Ok(settled.units)
    }

    /// The environment of the caller that an open reservation belongs to.
    #[must_use]
    pub fn environment_of(&self, id: ReservationId) -> Option<Environment> {
        let reservations = &self.cache.reservations;
        reservations.with(id, |held| held.priced.principal.caller.environment)
    }

    fn tell_released(&self, awaited: Vec<AccountId>) {
        for account in awaited {
            // If the queue is full, the waiting request still retries by itself, only later.
            let _ = self.driver.try_send(DriverRequest::Released { account });
        }
    }

    /// Wraps a reservation in a guard. Dropping the guard settles the reservation in full, because
    /// a handler that was cancelled may have done its work.
    ///
    /// The permits stay in use as long as the guard lives, even beyond the reservation's `ttl`.
    /// The units still count in full when the `ttl` expires.
    pub fn hold(&self, id: ReservationId) -> Reservation {
        let permits = self.cache.reservations.take_permits(id);
        Reservation {
            edge: self.clone(),
            id: Some(id),
            permits,
        }
    }

    /// Counts usage that has happened already. Rates never refuse it, but they refuse later checks
    /// until they have refilled it. Concurrency limits are not charged.
    ///
    /// Usage beyond a quota counts too, with the reason `overage`. If no issuer answers,
    /// it counts with the reason `emergency`, whatever `on_unavailable` says. If the
    /// decision is not allowed, nothing was counted, so repeat the call after `unavailable`.
    pub async fn record(&self, request: &CheckRequest<'_>) -> Decision {
        self.on(&(*request).into()).record().await
    }

    /// The route that a request with this method and path would get, if any.
    #[must_use]
    pub fn route(&self, method: &str, path: &str) -> Option<Arc<Route>> {
        self.cache.route(method, path)
    }

    /// True if the catalog has routes, so that checks need a method and a path.
    #[must_use]
    pub fn has_routes(&self) -> bool {
        self.cache.has_routes()
    }

    /// For each shadow limit that would have refused requests since the edge started: its plan, its
    /// name and the number of those requests.
    #[must_use]
    pub fn shadow_counts(&self) -> Vec<(Name, Name, u64)> {
        self.cache.shadow_counts.list()
    }

    /// True while the certificate files cannot be used, so that the previous ones remain in use.
    #[doc(hidden)]
    #[must_use]
    pub fn certificate_reload_failed(&self) -> bool {
        self.tls.as_ref().is_some_and(Tls::reload_failed)
    }

    /// The number of checks answered since the edge started, by reason.
    #[must_use]
    pub fn check_counts(&self) -> CheckCounts {
        self.cache.counts.totals()
    }

    /// A snapshot of the edge's state. `ready` and `stale_ms` are current, and the rest is at most
    /// 250 ms old.
    #[must_use]
    pub fn status(&self) -> Status {
        let now = self.clock.now();
        let mut status = self.driver.status();
        status.stale_ms = self.cache.stale_ms(now);
        status.ready = self.cache.is_ready(now);
        status.certificate_expires = self.tls.as_ref().map(Tls::expires);
        status
    }

    /// Whether this edge can admit any request now.
    ///
    /// This is true while it is ready. It stays true during an outage of the cluster if the edge
    /// knows a caller whose limits let checks continue (`on_unavailable`).
    #[must_use]
    pub fn can_admit(&self) -> bool {
        self.cache.can_admit(self.clock.now())
    }

    /// Waits until the edge has stopped permanently, and returns why and what to do.
    ///
    /// A stopped edge refuses every check as `unavailable`, so the process should exit. The future
    /// never completes for an edge that keeps running or is closed.
    pub async fn failed(&self) -> String {
        let reason = |status: &Status| match &status.session {
            SessionState::Failed(reason) => Some(reason.clone()),
            _ => None,
        };
        match self.driver.wait_for(reason).await {
            Some(reason) => reason,
            // The edge was closed.
            None => std::future::pending().await,
        }
    }

    /// Shuts down gracefully: stops answering checks, returns all units, reports all usage and
    /// closes the session. It gives up after `deadline`.
    ///
    /// Reservations that are still open end as if they had expired, so settle them first.
    ///
    /// Returns what it could not finish. By then the connections are closed and the journal is
    /// unlocked.
    pub async fn close(&self, deadline: Duration) -> Left {
        let (done, left) = oneshot::channel();
        let nothing_known = Left {
            units: 0,
            reports: 0,
            closed: false,
        };
        (self.driver.send(DriverRequest::Close { deadline, done })).await;
        left.await.unwrap_or(nothing_known)
    }
}

/// A guard that settles a reservation when it is dropped. [`Edge::hold`] creates it.
#[must_use = "dropping it settles the reservation in full at once"]
pub struct Reservation {
    edge: Edge,
    /// `None` once it is settled.
    id: Option<ReservationId>,
    permits: Permits,
}

impl Reservation {
    /// Ends the reservation with its real cost, like [`Edge::settle`].
    ///
    /// # Errors
    /// Fails in the same cases as [`Edge::settle`]. The units then stay reserved until the
    /// reservation expires.
    pub fn settle(mut self, used: Units) -> Result<Units, SettleError> {
        let id = self.id.take().ok_or(SettleError::Unknown)?;
        self.edge.settle(id, Some(used))
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        if let Some(id) = self.id.take()
            && let Err(error) = self.edge.settle(id, None)
        {
            tracing::debug!(%id, %error, "a reservation had ended before its request");
        }
        let awaited = std::mem::take(&mut self.permits).release();
        self.edge.tell_released(awaited);
    }
}

fn is_over(status: &Status) -> bool {
    use SessionState::{Closed, Failed, Open, Opening};
    match status.session {
        Failed(_) | Closed => true,
        Opening | Open { .. } => false,
    }
}
