//! The steps of settling, extending and releasing a reservation that do not wait.
//!
//! A call first finds out which units it needs ([`PrincipalCache::begin_action`]), then waits until
//! the reservation holds them ([`PrincipalCache::units_to_lease`]), and then takes effect
//! ([`PrincipalCache::end_action`]). The handle does the waiting for this edge's own callers, and the
//! driver for the calls of other edges.

use super::PrincipalCache;
use super::reservations::{ReservationError, ReservationId};
use crate::api::Reason;
use crate::principal::{CachedPrincipal, Charge, Priced, Wants};
use std::time::Duration;
use tollgate_core::base::ids::Units;
use tollgate_core::base::time::Mono;
use tollgate_core::model::account::{AccountId, Name};
use tollgate_core::model::tariff::Denied;
use tollgate_core::model::terms::REQUESTS;
use tollgate_core::protocol::relay::{RelayAnswer, ReservationAction, TicketReport};

/// How often one call asks for units.
pub(crate) const COVER_ROUNDS_MAX: usize = 16;

/// Settles the request of a ticket that another edge has passed on. It must not block.
pub(crate) type TicketHandler = Box<dyn Fn(&TicketReport) + Send + Sync>;

/// What an extension adds to a reservation.
#[derive(Clone, Copy)]
pub(crate) struct Extension<'a> {
    pub(crate) ttl: Option<Duration>,
    pub(crate) more: &'a [(&'a str, Units)],
    /// An extension with the same key as an earlier one adds no units.
    pub(crate) key: Option<u64>,
}

/// A call about an open reservation that has yet to take effect.
pub(crate) struct PendingAction {
    pub(crate) id: ReservationId,
    pub(crate) priced: Priced,
    /// The units that the reservation should hold first.
    pub(crate) needed: Charge,
    action: ReservationAction,
}

fn borrowed(costs: &[(String, Units)]) -> Vec<(&str, Units)> {
    let costs = costs.iter();
    costs.map(|(meter, units)| (&**meter, *units)).collect()
}

/// What a reservation costs with these further units.
fn grown(priced: &Priced, more: &[(&str, Units)]) -> Result<Charge, Denied> {
    let tariff = &priced.principal.limits.plan().tariff;
    let held = |name| tariff.meter(name).map_or(0, |at| priced.full.cost(at));
    let sums = more
        .iter()
        .map(|(name, units)| (*name, units.saturating_add(held(name))));
    priced.with_costs(&sums.collect::<Vec<_>>())
}

impl PrincipalCache {
    /// The caller and the cost of an open reservation.
    pub(crate) fn priced_of(&self, id: ReservationId) -> Result<Priced, ReservationError> {
        let priced = self.reservations.with(id, |held| held.priced.clone());
        priced.ok_or(ReservationError::Unknown)
    }

    /// Moves free units into a reservation until it covers `charge`, and returns the further units that
    /// are worth asking the issuer for.
    pub(crate) fn units_to_lease(
        &self,
        now: Mono,
        id: ReservationId,
        principal: &CachedPrincipal,
        charge: &Charge,
    ) -> Wants {
        let lacking = self.reservations.with(id, |held| held.cover(charge));
        let wants = lacking.into_iter().flatten().filter_map(|(at, lacking)| {
            let cell = principal.limits.quota(at)?;
            let mut units = lacking.min(principal.limits.plan().limits[at].unreserved(cell));
            while units > 0 && cell.refused(now, units).is_some() {
                units /= 2;
            }
            (units > 0).then(|| (principal.caller.accounts[at].id.clone(), units))
        });
        wants.collect()
    }

    /// What a reservation would cost after an extension. It fails if the caller may not extend it.
    pub(crate) fn needed_to_extend(
        &self,
        id: ReservationId,
        priced: &Priced,
        Extension { more, key, .. }: Extension<'_>,
    ) -> Result<Charge, ReservationError> {
        if key.is_some_and(|key| self.reservations.has_extension(id, key)) {
            return Ok(priced.full);
        }
        match self.denial(priced.credential) {
            Some(reason) => Err(ReservationError::Refused(reason)),
            None => Ok(grown(priced, more)?),
        }
    }

    /// Extends a reservation with the units that this edge has, or leaves it as it was.
    pub(crate) fn extend(
        &self,
        now: Mono,
        id: ReservationId,
        priced: &Priced,
        Extension { ttl, more, key }: Extension<'_>,
    ) -> Result<Vec<(Name, Units)>, ReservationError> {
        let (limits, plan) = (&priced.principal.limits, priced.principal.limits.plan());
        // The sum is computed again under the lock, in case of a concurrent extension.
        let full = self.reservations.grow_once(id, key, |held| {
            let wanted = grown(&held.priced, more)?;
            let lacking = held.cover(&wanted.without(plan.shadow));
            let Some(&(limit, units)) = lacking.first() else {
                held.priced.full = wanted;
                return Ok(());
            };
            let former = held.priced.full;
            let is_spent = limits.is_spent(limit, now, units);
            held.trim(&former);
            Err(match is_spent {
                true => ReservationError::QuotaExceeded(plan.limits[limit].name.clone()),
                false => ReservationError::Unavailable,
            })
        })?;
        if let Some(ttl) = ttl {
            let prolonged = self.reservations.prolong(id, now, ttl);
            prolonged.ok_or(ReservationError::Unknown)?;
        }
        Ok(priced.named(&full))
    }

    /// Checks a call, and works out the units that it needs. The error is the call's answer.
    pub(crate) fn begin_action(
        &self,
        id: ReservationId,
        action: ReservationAction,
    ) -> Result<PendingAction, RelayAnswer> {
        let priced = self.priced_of(id).map_err(|_| RelayAnswer::Unknown)?;
        let needed = match &action {
            ReservationAction::Release => Ok(Charge::default()),
            ReservationAction::Settle { cost, costs } => {
                let (mut costs, reserved) = (borrowed(costs), priced.full.cost(0));
                if let Some(found) = cost.filter(|found| *found > reserved) {
                    return Err(RelayAnswer::Above { found, reserved });
                }
                costs.extend(cost.map(|units| (REQUESTS, units)));
                priced.with_costs(&costs).map_err(ReservationError::from)
            }
            ReservationAction::Extend { costs, key, .. } => {
                let (ttl, more, key) = (None, &borrowed(costs), *key);
                self.needed_to_extend(id, &priced, Extension { ttl, more, key })
            }
        };
        Ok(PendingAction {
            id,
            needed: needed.map_err(|error| self.refusal_of(id, error))?,
            priced,
            action,
        })
    }

    /// Lets a call take effect. Returns its answer, and the accounts on which a request is waiting for
    /// the permits that it has released.
    pub(crate) fn end_action(
        &self,
        now: Mono,
        call: &PendingAction,
    ) -> (RelayAnswer, Vec<AccountId>) {
        let (id, priced, mut awaited) = (call.id, &call.priced, Vec::new());
        let costs = if let ReservationAction::Extend { ttl_ms, costs, key } = &call.action {
            let (ttl, more, key) = (ttl_ms.map(Duration::from_millis), &borrowed(costs), *key);
            self.extend(now, id, priced, Extension { ttl, more, key })
        } else if let Some(accounts) = self.reservations.finish(id, &call.needed) {
            awaited = accounts;
            Ok(priced.named(&call.needed))
        } else {
            Err(ReservationError::Unknown)
        };
        let environment = priced.principal.caller.environment;
        let answer = match costs {
            Ok(costs) => RelayAnswer::Done { environment, costs },
            Err(error) => self.refusal_of(id, error),
        };
        (answer, awaited)
    }

    fn refusal_of(&self, id: ReservationId, error: ReservationError) -> RelayAnswer {
        let (reason, refused_by) = match error {
            ReservationError::Unknown => return RelayAnswer::Unknown,
            ReservationError::Invalid(why) => return RelayAnswer::InvalidCosts(why.to_string()),
            ReservationError::QuotaExceeded(limit) => (Reason::QuotaExceeded, Some(limit)),
            ReservationError::Refused(reason) => (reason, None),
            ReservationError::Unavailable => (Reason::Unavailable, None),
        };
        let refusal = |priced: Priced| RelayAnswer::NotExtended {
            environment: priced.principal.caller.environment,
            costs: priced.named(&priced.full),
            reason: reason.as_str().to_owned(),
            refused_by,
        };
        self.priced_of(id).map_or(RelayAnswer::Unknown, refusal)
    }
}
