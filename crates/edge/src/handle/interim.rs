//! Counts the usage of a long request piece by piece, while it runs.
//!
//! Bytes and time only grow, so they can be counted before the request ends. Each piece belongs to the
//! window and the plan that the caller has at that moment. A number in a header can still be replaced
//! by a trailer, so it counts only at the end.

use super::in_flight::Unsettled;
use super::{Admission, Edge, InFlight};
use crate::api::Reason;
use crate::cache::Operation;
use crate::cache::reservations::{RESERVATION_TTL_MAX, ReservationId};
use crate::principal::{CachedPrincipal, Charge, Priced, Reserved};
use std::sync::Arc;
use tollgate_core::base::ids::Units;
use tollgate_core::model::account::Name;
use tollgate_core::model::routes::{ChargeOn, Measure, Route};

/// The status of a request that has become a WebSocket. It cannot fail any more.
const SWITCHING_PROTOCOLS: u16 = 101;

/// What a running request has used and is not counted yet. [`InFlight::interim`] creates it.
#[must_use = "nothing is counted until it is passed to `InFlight::advance`"]
pub struct Interim {
    edge: Edge,
    reservation: ReservationId,
    principal: Arc<CachedPrincipal>,
    /// The part of the usage that can be counted now.
    due: Charge,
    /// The bytes and time so far, and one more unit of each that is still growing.
    wanted: Charge,
    /// The meters that are still growing. The request cannot go on without units of these.
    growing: Vec<usize>,
}

impl Interim {
    /// Leases the units for this usage, if the edge lacks them. It is safe to drop the future.
    pub async fn lease(&self) {
        let (edge, id) = (&self.edge, self.reservation);
        edge.cover(id, &self.principal, &self.wanted).await;
    }
}

impl InFlight {
    /// Measures a request that is still running. Await [`Interim::lease`], and then call
    /// [`InFlight::advance`].
    ///
    /// `status` is that of the response, if it has begun. `is_sending` says whether the client may send
    /// more, because its upload is incomplete or its connection is a tunnel. `read` supplies the total of
    /// each measure so far, as in [`InFlight::finish`]. Returns `None` if there is nothing to count.
    pub fn interim(
        &mut self,
        admission: &Admission,
        status: Option<u16>,
        is_sending: bool,
        read: impl FnMut(&Name, &Measure) -> Option<Units>,
    ) -> Option<Interim> {
        let (edge, unsettled) = (&self.edge, self.unsettled.as_mut()?);
        let route = unsettled.priced.route.clone()?;
        if status.is_some_and(|status| !route.charge_on.charges(status)) {
            return None;
        }
        let measures = || route.measure.iter().filter(|(_, measure)| grows(measure));
        if measures().next().is_some() {
            let now = edge.clock.of_checks();
            let current = admission.with_request(|request| edge.cache.principal_of(now, request));
            if let Some(principal) = current {
                unsettled.follow(edge, &route, principal);
            }
        }
        let used = unsettled.uncounted(status.unwrap_or(200), read).ok()?;
        let principal = unsettled.priced.principal.clone();
        let tariff = &principal.limits.plan().tariff;
        let is_charged = route.charge_on == ChargeOn::Always || status == Some(SWITCHING_PROTOCOLS);
        let due = used.map(|meter, cost| {
            let is_due = match route.measure.get(&tariff.meters()[meter]) {
                Some(measure) => grows(measure) && (is_charged || status.is_some()),
                None => is_charged,
            };
            if is_due { cost } else { 0 }
        });
        let mut growing = Vec::new();
        let wanted = measures().filter_map(|(meter, measure)| {
            let index = tariff.meter(meter.as_str())?;
            let is_growing = is_sending || !matches!(measure, Measure::RequestBytes);
            growing.extend(is_growing.then_some(index));
            let units = used.cost(index).saturating_add(is_growing.into());
            Some((meter.as_str(), units))
        });
        let wanted: Vec<_> = wanted.collect();
        let wanted = tariff.reprice(Some(&route), Charge::default(), &wanted);
        Some(Interim {
            edge: edge.clone(),
            reservation: unsettled.reservation,
            due,
            wanted: wanted.ok()?,
            growing,
            principal,
        })
    }

    /// Holds the units of the newest [`Interim`], and also counts them if `settles` is set. What is counted
    /// stays so, even if the request fails later.
    ///
    /// Returns why the request must end, if it must. That is `quota_exceeded` if a quota on its bytes
    /// or time is used up, and `unavailable` if such a quota fails closed and has no units in an outage.
    /// Units that are only reserved at this edge are not used up, because they may come back.
    pub fn advance(&mut self, interim: Interim, settles: bool) -> Option<Reason> {
        let Interim {
            reservation,
            principal,
            mut due,
            wanted,
            growing,
            ..
        } = interim;
        let (cache, now) = (&self.edge.cache, self.edge.clock.of_checks());
        let unsettled = self.unsettled.as_mut();
        let unsettled = unsettled.filter(|unsettled| unsettled.reservation == reservation)?;
        let plan = principal.limits.plan();
        let is_outage = !cache.is_ready(now) || cache.is_silent(principal.caller.slot());
        unsettled.awaits_reserved = false;
        let advanced = cache.reservations.with(reservation, |held| {
            let mut refusal = None;
            held.claim(&wanted);
            for (at, lacking) in held.cover(&wanted) {
                if plan.shadow.has(at) || (is_outage && plan.waived_offline.has(at)) {
                    continue;
                }
                let short = plan.limits[at].meter;
                // Reserved units may come back. The claims of all long requests are added up, so that
                // they cannot each count on the same units.
                let is_reserved = principal.limits.covers_claims(at);
                let needs_more = growing.contains(&short);
                if !is_reserved && principal.limits.is_spent(at, now, lacking) {
                    refusal = needs_more.then_some(Reason::QuotaExceeded).or(refusal);
                } else if !is_reserved && is_outage {
                    refusal = refusal.or(needs_more.then_some(Reason::Unavailable));
                } else {
                    unsettled.awaits_reserved |=
                        needs_more && is_reserved && principal.limits.is_spent(at, now, lacking);
                    // The units may still come. Usage without a lease would not lower the quota.
                    let covered = wanted.cost(short).saturating_sub(lacking);
                    due = due.map(|meter, cost| match meter == short {
                        true => cost.min(covered),
                        false => cost,
                    });
                }
            }
            if settles && due.costs().any(|(_, cost)| cost > 0) {
                let unleased = held.count_part(&due);
                let extra = &cache.reservations.extra;
                extra.add(&principal.caller, held.priced.admitted, &due, &unleased);
                unsettled.note_counted(&due);
            }
            refusal
        });
        advanced.flatten()
    }

    /// True if the last [`InFlight::advance`] found nothing left but what other requests have reserved. The
    /// request should pause, since both would otherwise use the same units.
    #[doc(hidden)]
    #[must_use]
    pub fn awaits_reserved_units(&self) -> bool {
        self.unsettled.as_ref().is_some_and(|it| it.awaits_reserved)
    }
}

/// True if a measure can only grow while the request runs.
fn grows(measure: &Measure) -> bool {
    !matches!(measure, Measure::Header(_))
}

impl Unsettled {
    fn note_counted(&mut self, part: &Charge) {
        for (meter, units) in self.priced.named(part) {
            let counted = self.counted.entry(meter).or_default();
            *counted = counted.saturating_add(units);
        }
        self.priced.deduct(part);
    }

    /// Keeps the reservation open. If the caller has other windows or terms by now, it moves there.
    fn follow(&mut self, edge: &Edge, route: &Route, principal: Arc<CachedPrincipal>) {
        let (reservations, now) = (&edge.cache.reservations, edge.clock.of_checks());
        let date = edge.cache.date(now);
        self.priced.admitted = date;
        reservations.with(self.reservation, |held| held.priced.admitted = date);
        let prolonged = reservations.prolong(self.reservation, now, RESERVATION_TTL_MAX);
        if prolonged.is_some() && Arc::ptr_eq(&principal, &self.priced.principal) {
            return;
        }
        // The meters may have other indexes in the new terms, and one may have been removed.
        let (tariff, former) = (&principal.limits.plan().tariff, self.priced.full);
        let rest = self.priced.named(&former);
        let mut costs: Vec<_> = route
            .measure
            .keys()
            .map(|meter| (meter.as_str(), 0))
            .collect();
        costs.extend(rest.iter().map(|(meter, units)| (meter.as_str(), *units)));
        let Ok(full) = tariff.reprice(Some(route), Charge::default(), &costs) else {
            return;
        };
        let mut priced = Priced {
            principal,
            full,
            ..self.priced.clone()
        };
        let handed = reservations.with(self.reservation, |held| held.hand_over(priced.clone()));
        edge.finish(self.reservation, &Charge::default());
        let mut held = handed.unwrap_or_else(|| {
            // The reservation has expired, and was counted in full.
            self.note_counted(&former);
            priced.deduct(&full);
            let nothing = Charge::default();
            Reserved::new(priced.clone(), &nothing, (nothing, now))
        });
        held.cover(&priced.full);
        self.reservation = edge.cache.reserve(now, Operation::Begin, held);
        self.priced = priced;
    }
}
