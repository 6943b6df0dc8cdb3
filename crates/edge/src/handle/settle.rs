//! Settles and extends reservations by meter, and leases the units that this needs.

use super::Edge;
use crate::cache::reservations::{ReservationError, ReservationId, SettleError};
use crate::cache::settling::{COVER_ROUNDS_MAX, Extension};
use crate::driver::{DriverReply, DriverRequest};
use crate::principal::{CachedPrincipal, Charge, Priced, Wants};
use crate::shell::time::{self, Instant};
use futures_channel::oneshot;
use std::time::Duration;
use tollgate_core::base::ids::Units;
use tollgate_core::model::account::Name;
use tollgate_core::model::routes::Measure;

/// The steps of the search in [`Edge::lease_remainder`]. They leave at most an eighth behind.
const HALVES_MAX: usize = 4;

impl Edge {
    /// What an open reservation costs on each meter if it is settled in full.
    #[must_use]
    pub fn reserved(&self, id: ReservationId) -> Option<Vec<(Name, Units)>> {
        let priced = self.priced(id).ok()?;
        Some(priced.named(&priced.full))
    }

    /// Ends a reservation without counting anything.
    ///
    /// # Errors
    /// Returns [`SettleError::Unknown`] if the reservation is not open.
    pub fn release(&self, id: ReservationId) -> Result<(), SettleError> {
        self.finish(id, &Charge::default())
            .ok_or(SettleError::Unknown)
    }

    /// Ends a reservation with its real costs, and returns what counts on each meter.
    ///
    /// A meter that is not named counts as it was reserved. A cost above the reservation counts
    /// too: it is taken from what the quota has left, and the rest is overage. That may wait up to
    /// `cold_deadline`. If the future is dropped, the reservation stays open.
    ///
    /// # Errors
    /// Returns [`ReservationError`] if the reservation is not open or a cost is invalid.
    pub async fn settle_costs(
        &self,
        id: ReservationId,
        costs: &[(&str, Units)],
    ) -> Result<Vec<(Name, Units)>, ReservationError> {
        let priced = self.priced(id)?;
        self.settle_as(id, &priced, priced.with_costs(costs)?).await
    }

    /// Works like [`Edge::settle_costs`], with the costs that the route's `charge_on` and `measure`
    /// give for a response. `read` supplies each measure. If it returns `None`, that meter counts
    /// as it was reserved.
    ///
    /// # Errors
    /// Returns [`ReservationError::Unknown`] if the reservation is not open.
    pub async fn settle_response(
        &self,
        id: ReservationId,
        status: u16,
        read: impl FnMut(&Name, &Measure) -> Option<Units>,
    ) -> Result<Vec<(Name, Units)>, ReservationError> {
        let priced = self.priced(id)?;
        let used = priced.with_response(status, read)?;
        self.settle_as(id, &priced, used).await
    }

    /// Lets a reservation last for `ttl` from now, holds `more` units of its quotas, or both.
    /// Returns what it now costs on each meter. Rates are charged for the further units when the
    /// reservation is settled.
    ///
    /// No reservation lasts longer than [`RESERVATION_TTL_MAX`](crate::RESERVATION_TTL_MAX) beyond
    /// the end of the window in which it was made.
    ///
    /// # Errors
    /// Returns [`ReservationError`], and leaves the reservation as it was.
    pub async fn extend(
        &self,
        id: ReservationId,
        ttl: Option<Duration>,
        more: &[(&str, Units)],
    ) -> Result<Vec<(Name, Units)>, ReservationError> {
        let (priced, key) = (self.priced(id)?, None);
        let extension = Extension { ttl, more, key };
        let needed = self.cache.needed_to_extend(id, &priced, extension)?;
        self.cover(id, &priced.principal, &needed).await;
        self.cache.extend(self.clock.now(), id, &priced, extension)
    }

    pub(super) fn priced(&self, id: ReservationId) -> Result<Priced, ReservationError> {
        self.cache.priced_of(id)
    }

    async fn settle_as(
        &self,
        id: ReservationId,
        priced: &Priced,
        used: Charge,
    ) -> Result<Vec<(Name, Units)>, ReservationError> {
        self.cover(id, &priced.principal, &used).await;
        self.finish(id, &used).ok_or(ReservationError::Unknown)?;
        Ok(priced.named(&used))
    }

    /// Ends a reservation with this usage. Returns `None` if it is not open.
    pub(super) fn finish(&self, id: ReservationId, used: &Charge) -> Option<()> {
        self.tell_released(self.cache.reservations.finish(id, used)?);
        Some(())
    }

    /// Leases units into a reservation until it covers `charge` or its quotas have no more.
    ///
    /// Usage that no lease covers does not lower what a quota has left. The reservation therefore
    /// holds each unit as soon as it arrives, so that other requests cannot spend it as well.
    pub(super) async fn cover(
        &self,
        id: ReservationId,
        principal: &CachedPrincipal,
        charge: &Charge,
    ) {
        let deadline = time::now() + self.cold_deadline;
        for _ in 0..COVER_ROUNDS_MAX {
            let now = self.clock.of_checks();
            let wants = self.cache.units_to_lease(now, id, principal, charge);
            if wants.is_empty() || !self.lease(principal, wants, deadline).await {
                return;
            }
        }
    }

    /// Leases what is left of each quota, up to the cost of a request that it has refused.
    ///
    /// The exact remainder is unknown, so this is a binary search between the local balance and
    /// the issuer's last estimate.
    pub(super) async fn lease_remainder(&self, principal: &CachedPrincipal, charge: &Charge) {
        let deadline = time::now() + self.cold_deadline;
        for (index, cell, cost) in principal.limits.charged_quotas(charge) {
            let mut most = cost.min(principal.limits.plan().limits[index].unreserved(cell));
            let mut wanted = most;
            for _ in 0..HALVES_MAX {
                if cell.quota().free() >= most {
                    break;
                }
                // A cached refusal also answers the calls that arrive while it is valid.
                if cell.refused(self.clock.of_checks(), wanted).is_none() {
                    let wants = vec![(principal.caller.accounts[index].id.clone(), wanted)];
                    if !self.lease(principal, wants, deadline).await {
                        return;
                    }
                }
                let here = cell.quota().free();
                if here < wanted {
                    most = wanted.saturating_sub(1);
                }
                wanted = here.saturating_add(most.saturating_sub(here).div_ceil(2));
            }
        }
    }

    /// Asks for a unit of each quota that no issuer has said anything about yet, because the answer
    /// tells how much is left.
    pub(super) async fn fetch_estimates(&self, principal: &CachedPrincipal) {
        let deadline = time::now() + self.cold_deadline;
        for _ in principal.limits.plan().quotas.indexes() {
            let accounts = principal.caller.accounts.iter().enumerate();
            let unknown = accounts.filter(|(at, _)| {
                let cell = principal.limits.quota(*at);
                cell.is_some_and(|cell| !cell.has_estimate())
            });
            let wants: Wants = unknown
                .map(|(_, account)| (account.id.clone(), 1))
                .collect();
            // The wait ends at the first refusal, so others may still be unknown afterwards.
            if wants.is_empty() || !self.lease(principal, wants, deadline).await {
                return;
            }
        }
    }

    /// Waits until the units have arrived or one account is refused. Returns `false` if the issuer
    /// did not answer.
    async fn lease(&self, principal: &CachedPrincipal, wants: Wants, deadline: Instant) -> bool {
        if self.cache.is_silent(principal.caller.slot()) {
            return false;
        }
        let (wake, woken) = oneshot::channel();
        let wake = Some(wake);
        if self
            .driver
            .try_send(DriverRequest::Want { wants, wake })
            .is_err()
        {
            return false;
        }
        let reply = time::timeout_at(deadline, woken).await;
        matches!(reply, Some(Ok(DriverReply::LookAgain)))
    }
}
