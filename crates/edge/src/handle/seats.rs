//! The handle's side of seats: how it asks the driver about one, and what a decision says about it.

use super::{Decision, Edge};
use crate::api::Request;
use crate::cache::seats::{SeatStatus, SeatView};
use crate::driver::{DriverRequest, Seating, Wake};
use crate::principal::Caller;
use crate::shell::time;
use futures_channel::oneshot;
use tollgate_core::protocol::seats::{SeatId, SeatIntent, seat_user};

impl Edge {
    pub(super) fn seat_request(
        &self,
        request: &Request<'_>,
        caller: &Caller,
        intent: SeatIntent,
        wake: Option<Wake>,
    ) -> DriverRequest {
        let seating = Seating {
            hash: self.cache.seat_hash(caller, request.user),
            seat: SeatId {
                license: caller.license.clone(),
                environment: caller.environment,
                user: seat_user(request.user, &caller.key),
            },
            customer: caller.customer.clone(),
        };
        DriverRequest::Seat {
            seating,
            intent,
            wake,
        }
    }

    /// Finds out how many seats are taken, without claiming one. If no node answers, this returns
    /// what the cache has.
    pub(super) async fn fetch_seat(
        &self,
        request: &Request<'_>,
        caller: &Caller,
    ) -> Option<SeatView> {
        caller.plan.seats?;
        let (wake, woken) = oneshot::channel();
        let ask = self.seat_request(request, caller, SeatIntent::Look, Some(wake));
        if !self.cache.is_silent(caller.slot()) && self.driver.try_send(ask).is_ok() {
            time::timeout(self.cold_deadline, woken).await;
        }
        let hash = self.cache.seat_hash(caller, request.user);
        self.cache.seats.get(self.clock.of_checks(), hash, false)
    }
}

impl Decision {
    /// How many seats of the caller's license are taken. It is `None` if the plan has no seats, if
    /// the request did not get as far as its seat, or if the cluster did not answer.
    ///
    /// After [`Call::entitlements`](super::Call::entitlements) the number is at most about a second
    /// old, unless the cluster is unreachable. After a check, it is from when this edge last asked
    /// about the request's user.
    #[must_use]
    pub fn seats_in_use(&self) -> Option<u32> {
        self.seat.map(|seat| seat.in_use)
    }

    pub(super) fn explain_seat(&self) -> Option<String> {
        let count = self.principal.as_ref()?.caller.plan.seats?.count;
        let state = match self.seat?.status {
            SeatStatus::Held => "holds a seat",
            SeatStatus::Available => "has no seat yet, and one is free",
            SeatStatus::Full => "has no seat, and none is free",
        };
        Some(format!(
            "The license's seats are limited to {count}. The user, or the key if the request names no user, {state}."
        ))
    }
}
