//! Checks for requests whose end the caller can observe, such as those passing through a proxy.

use super::{Call, Decision, Edge};
use crate::api::CheckRequest;
use crate::cache::reservations::ReservationId;
use crate::cache::{Acquired, Operation};
use crate::principal::{Charge, Permits, Priced};
use crate::shell::Runtime;
use std::collections::BTreeMap;
use std::sync::Arc;
use tollgate_core::base::ids::Units;
use tollgate_core::model::account::Name;
use tollgate_core::model::routes::{Measure, Route};
use tollgate_core::model::tariff::Denied;

/// What a running request holds: its concurrency permits, and the units that its route reserves.
///
/// Call [`InFlight::finish`] when the response has ended. Dropping it instead releases the permits
/// and counts the reserved units in full, because the work may have been done.
#[must_use = "dropping it ends the request at once"]
pub struct InFlight {
    pub(super) edge: Edge,
    permits: Permits,
    /// This is set if the route is settled later.
    pub(super) unsettled: Option<Unsettled>,
}

pub(super) struct Unsettled {
    /// Its `full` leaves out what is counted already.
    pub(super) priced: Priced,
    pub(super) reservation: ReservationId,
    /// What the request really costs before its route's measures, if its adapter knows better than the hold.
    pub(super) real: Option<Charge>,
    /// What was counted while the request ran, by meter. See `interim.rs`.
    pub(super) counted: BTreeMap<Name, Units>,
    /// See [`InFlight::awaits_reserved_units`].
    pub(super) awaits_reserved: bool,
}

impl Edge {
    /// Works like [`Edge::check_or_wait`], and also takes a permit of each concurrency limit.
    ///
    /// The cost is counted at once. Keep the returned [`InFlight`] until the request ends. It is
    /// `None` if the request is refused or its plan has no concurrency limit. It is also `None` if
    /// `on_unavailable` admits the request during an outage, because permits cannot be had then.
    pub async fn begin(&self, request: &CheckRequest<'_>) -> (Decision, Option<InFlight>) {
        self.on(&(*request).into()).begin().await
    }
}

impl Call<'_> {
    /// Works like [`Edge::begin`]. If the route has `reserve`, `measure` or `charge_on`, its units
    /// are only held until [`InFlight::finish`] is called.
    pub async fn begin(self) -> (Decision, Option<InFlight>) {
        let edge = self.edge;
        let (decision, acquired) = edge.wait(self.request, Operation::Begin).await;
        self.concluded(&decision);
        let (permits, unsettled) = match (acquired, decision.offline_reservation) {
            (Acquired::Permits(permits), _) => (permits, None),
            (Acquired::Reservation(reservation), _) | (_, Some(reservation)) => {
                let priced = edge.priced(reservation).ok();
                let unsettled = priced.map(|priced| Unsettled {
                    priced,
                    reservation,
                    counted: BTreeMap::new(),
                    real: None,
                    awaits_reserved: false,
                });
                (edge.cache.reservations.take_permits(reservation), unsettled)
            }
            (Acquired::Nothing, None) => return (decision, None),
        };
        let in_flight = InFlight {
            edge: edge.clone(),
            permits,
            unsettled,
        };
        (decision, Some(in_flight))
    }
}

impl InFlight {
    /// The request's route, if its cost depends on the response.
    #[must_use]
    pub fn route(&self) -> Option<&Arc<Route>> {
        self.unsettled.as_ref()?.priced.route.as_ref()
    }

    /// Releases the concurrency permits early. The request can still be finished.
    pub fn release_permits(&mut self) {
        let awaited = std::mem::take(&mut self.permits).release();
        self.edge.tell_released(awaited);
    }

    /// Ends the request with what its route's `charge_on` and `measure` give for this response.
    ///
    /// `read` supplies each measure. If it returns `None`, that meter counts as it was reserved.
    /// If the request used more than this edge has leased, a task on the current tokio runtime
    /// leases the rest first.
    pub fn finish(mut self, status: u16, read: impl FnMut(&Name, &Measure) -> Option<Units>) {
        let Some(mut unsettled) = self.unsettled.take() else {
            return;
        };
        let (edge, priced) = (self.edge.clone(), &unsettled.priced);
        let used = unsettled.uncounted(status, read).unwrap_or_else(|error| {
            tracing::warn!(%error, "a response could not be measured, so its reservation counts in full");
            priced.full
        });
        let id = unsettled.reservation;
        // If the reservation expires or the edge stops during the lease, the real usage must count.
        let lacking = edge.cache.reservations.with(id, |held| {
            (held.priced.full, unsettled.priced.full) = (used, used);
            held.cover(&used)
        });
        let lacks_units = lacking.is_some_and(|lacking| !lacking.is_empty());
        match Runtime::try_current() {
            Ok(runtime) if lacks_units => drop(runtime.spawn(async move {
                edge.cover(id, &unsettled.priced.principal, &used).await;
                unsettled.end(&edge, &used);
            })),
            _ => unsettled.end(&edge, &used),
        }
    }
}

impl Unsettled {
    /// What the request has come to with this response, less what is counted already.
    pub(super) fn uncounted(
        &self,
        status: u16,
        mut read: impl FnMut(&Name, &Measure) -> Option<Units>,
    ) -> Result<Charge, Denied> {
        let real = self.real.map(|full| Priced {
            full,
            ..self.priced.clone()
        });
        real.as_ref()
            .unwrap_or(&self.priced)
            .with_response(status, |meter, measure| {
                let counted = self.counted.get(meter).copied().unwrap_or(0);
                Some(read(meter, measure)?.saturating_sub(counted))
            })
    }

    fn end(self, edge: &Edge, used: &Charge) {
        if edge.finish(self.reservation, used).is_some() {
            return;
        }
        // The reservation has expired and was charged in full, so only what exceeds that is left to count.
        let Priced {
            principal, full, ..
        } = self.priced;
        let excess = used.map(|meter, cost| cost.saturating_sub(full.cost(meter)));
        if excess.costs().any(|(_, cost)| cost > 0) && !edge.cache.add_usage(&principal, &excess) {
            tracing::warn!(key = %principal.caller.key, "a request ended after the edge had stopped, so its usage above the reservation is not counted");
        }
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        if let Some(unsettled) = self.unsettled.take() {
            let full = unsettled.priced.full;
            unsettled.end(&self.edge, &full);
        }
        self.release_permits();
    }
}
