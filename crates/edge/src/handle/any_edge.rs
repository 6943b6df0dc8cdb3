//! Calls about reservations and tickets that any edge of the cluster may hold.
//!
//! These methods serve the adapters in `tollgate-gateway`, and are no part of the supported API.

use super::Edge;
use crate::api::status::SessionState;
use crate::cache::reservations::ReservationId;
use crate::cache::settling::TicketHandler;
use crate::driver::{ClusterCall, DriverRequest, Question};
use crate::shell::time;
use futures_channel::oneshot;
use std::sync::Arc;
use std::time::Duration;
use tollgate_core::base::ids::SessionId;
use tollgate_core::base::tagged::Tagged;
use tollgate_core::protocol::relay::{
    RELAYED_BYTES_MAX, RelayAnswer, RelayBody, Relayed, ReservationAction, TicketReport,
};

/// How much longer than `cold_deadline` a call to the cluster may take. Another edge may spend all of
/// that deadline waiting for units.
const ROUND_TRIP_WAIT: Duration = Duration::from_secs(1);
/// How long a ticket is offered to its edge. A gateway does not repeat it, so this outlasts a restart
/// of the nodes.
const TICKET_WAIT: Duration = Duration::from_secs(60);

impl Edge {
    /// Settles, extends or releases a reservation at the edge that made it.
    ///
    /// Returns `None` if that is another edge and it has not answered within `cold_deadline` and a
    /// second. The call may then have taken effect. Repeating it is safe, unless it is an extension
    /// without a key.
    #[doc(hidden)]
    pub async fn act_on_reservation(
        &self,
        id: ReservationId,
        mut action: ReservationAction,
    ) -> Option<RelayAnswer> {
        let is_elsewhere = |(home, _): &(SessionId, u64)| {
            !self.is_complete && self.session() != Some(*home) && self.priced(id).is_err()
        };
        if let Some((home, number)) = id.to_parts().filter(is_elsewhere) {
            // The driver repeats the call, so an extension always needs a key.
            if let ReservationAction::Extend { key, .. } = &mut action {
                key.get_or_insert_with(|| self.cache.reservations.draw());
            }
            let body = RelayBody::Reservation { number, action };
            return self.relay(home, body, self.patience()).await;
        }
        let call = match self.cache.begin_action(id, action) {
            Ok(call) => call,
            Err(answer) => return Some(answer),
        };
        self.cover(id, &call.priced.principal, &call.needed).await;
        let (answer, awaited) = self.cache.end_action(self.clock.now(), &call);
        self.tell_released(awaited);
        Some(answer)
    }

    /// True if an application has yet to end a reservation, and this edge could still bill its real cost.
    #[doc(hidden)]
    #[must_use]
    pub fn awaits_settlements(&self) -> bool {
        self.cache.reservations.awaits_application()
            && !matches!(
                self.status().session,
                SessionState::Failed(_) | SessionState::Closed
            )
    }

    /// The session by which other edges reach this one, once it is open.
    #[doc(hidden)]
    #[must_use]
    pub fn session(&self) -> Option<SessionId> {
        self.cache.reservations.session()
    }

    /// Passes the end of a request on to the edge of session `home`, and returns whether it has
    /// arrived. The edge keeps trying for a minute, even if the future is dropped.
    #[doc(hidden)]
    pub async fn pass_ticket_on(&self, home: SessionId, entries: Vec<(String, String)>) -> bool {
        let waited_ms = 0;
        let body = RelayBody::Ticket(TicketReport { entries, waited_ms });
        self.relay(home, body, TICKET_WAIT).await == Some(RelayAnswer::Delivered)
    }

    /// Sets the function that gets the tickets that other edges pass on. It must not block, and must
    /// not keep this edge alive.
    #[doc(hidden)]
    pub fn receive_tickets(&self, handler: impl Fn(&TicketReport) + Send + Sync + 'static) {
        let handler: TicketHandler = Box::new(handler);
        self.cache.ticket_handler.store(Some(Arc::new(handler)));
    }

    async fn relay(
        &self,
        peer: SessionId,
        body: RelayBody,
        patience: Duration,
    ) -> Option<RelayAnswer> {
        let call = self.cache.reservations.draw();
        let message = Tagged(Relayed { peer, call, body });
        // Some room is left for numbers that grow on the way.
        if message.size_bytes() > RELAYED_BYTES_MAX - 1024 {
            return Some(RelayAnswer::InvalidCosts("it is too long".to_owned()));
        }
        self.call_cluster(DriverRequest::Relay, message.0, patience)
            .await
    }

    /// How long an application's call waits for the cluster.
    pub(super) fn patience(&self) -> Duration {
        self.cold_deadline.saturating_add(ROUND_TRIP_WAIT)
    }

    /// Has the driver repeat a question until it is answered or `patience` is over.
    pub(super) async fn call_cluster<Q: Question>(
        &self,
        request: fn(Box<ClusterCall<Q>>) -> DriverRequest,
        question: Q,
        patience: Duration,
    ) -> Option<Q::Answer> {
        let (answer, answered) = oneshot::channel();
        let call = ClusterCall {
            question,
            patience,
            answer,
        };
        self.driver.try_send(request(Box::new(call))).ok()?;
        time::timeout(patience, answered).await?.ok()
    }
}
