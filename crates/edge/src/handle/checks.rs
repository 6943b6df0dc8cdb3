//! [`Checks`]: the methods that adapters need, so that they can be tested with a [`FakeEdge`].

use super::decision::Decision;
use crate::api::CheckRequest;
use crate::api::status::Status;
use crate::cache::counts::CheckCounts;
use crate::cache::reservations::{ReservationId, SettleError};
use crate::handle::Edge;
use crate::handle::fake::FakeEdge;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tollgate_core::base::ids::Units;

/// The operations that [`Edge`] and `Arc<FakeEdge>` have in common.
pub trait Checks: Clone + Send + Sync + 'static {
    /// Charges a request, waiting for units if necessary. See [`Edge::check_or_wait`].
    fn check_or_wait(&self, request: &CheckRequest<'_>) -> impl Future<Output = Decision> + Send;
    /// Estimates a decision without charging anything. See [`Edge::peek`].
    fn peek(&self, request: &CheckRequest<'_>) -> impl Future<Output = Decision> + Send;
    /// Holds units for a request whose cost is not known yet. See [`Edge::reserve`].
    fn reserve(
        &self,
        request: &CheckRequest<'_>,
        ttl: Duration,
    ) -> impl Future<Output = (Decision, Option<ReservationId>)> + Send;
    /// Ends a reservation with its real cost. See [`Edge::settle`].
    ///
    /// # Errors
    /// Fails in the same cases as [`Edge::settle`].
    fn settle(&self, id: ReservationId, used: Option<Units>) -> Result<Units, SettleError>;
    /// Counts usage that has happened already. See [`Edge::record`].
    fn record(&self, request: &CheckRequest<'_>) -> impl Future<Output = Decision> + Send;
    /// The number of checks answered so far, by reason. See [`Edge::check_counts`].
    fn check_counts(&self) -> CheckCounts;
    /// A snapshot of the edge's state. See [`Edge::status`].
    fn status(&self) -> Status;
    /// True if the edge can admit any request now. See [`Edge::can_admit`].
    fn can_admit(&self) -> bool {
        self.status().ready
    }
    /// The edge behind this value, which offers routes, meters and the rest of [`Edge::on`].
    fn edge(&self) -> Option<&Edge> {
        None
    }
}

impl Checks for Edge {
    fn check_or_wait(&self, request: &CheckRequest<'_>) -> impl Future<Output = Decision> + Send {
        Self::check_or_wait(self, request)
    }
    fn peek(&self, request: &CheckRequest<'_>) -> impl Future<Output = Decision> + Send {
        Self::peek(self, request)
    }
    fn reserve(
        &self,
        request: &CheckRequest<'_>,
        ttl: Duration,
    ) -> impl Future<Output = (Decision, Option<ReservationId>)> + Send {
        Self::reserve(self, request, ttl)
    }
    fn settle(&self, id: ReservationId, used: Option<Units>) -> Result<Units, SettleError> {
        Self::settle(self, id, used)
    }
    fn record(&self, request: &CheckRequest<'_>) -> impl Future<Output = Decision> + Send {
        Self::record(self, request)
    }
    fn check_counts(&self) -> CheckCounts {
        Self::check_counts(self)
    }
    fn status(&self) -> Status {
        Self::status(self)
    }
    fn can_admit(&self) -> bool {
        Self::can_admit(self)
    }
    fn edge(&self) -> Option<&Edge> {
        Some(self)
    }
}

impl Checks for Arc<FakeEdge> {
    fn check_or_wait(&self, request: &CheckRequest<'_>) -> impl Future<Output = Decision> + Send {
        FakeEdge::check_or_wait(self, request)
    }
    fn peek(&self, request: &CheckRequest<'_>) -> impl Future<Output = Decision> + Send {
        FakeEdge::peek(self, request)
    }
    fn reserve(
        &self,
        request: &CheckRequest<'_>,
        ttl: Duration,
    ) -> impl Future<Output = (Decision, Option<ReservationId>)> + Send {
        FakeEdge::reserve(self, request, ttl)
    }
    fn settle(&self, id: ReservationId, used: Option<Units>) -> Result<Units, SettleError> {
        FakeEdge::settle(self, id, used)
    }
    fn record(&self, request: &CheckRequest<'_>) -> impl Future<Output = Decision> + Send {
        FakeEdge::record(self, request)
    }
    fn check_counts(&self) -> CheckCounts {
        FakeEdge::check_counts(self)
    }
    fn status(&self) -> Status {
        FakeEdge::status(self)
    }
    fn edge(&self) -> Option<&Edge> {
        Some(self.current())
    }
}
