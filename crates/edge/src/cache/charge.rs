//! Charges an authorized request to its caller's limits, and applies overage and shadow mode.

use super::reservations::{ReservationId, ReservationOwner};
use super::{
    Acquired, Attempt, AttemptResult, Found, Operation, PrincipalCache, UNAVAILABLE_RETRY_MS,
};
use crate::api::{Reason, Request};
use crate::base::clock;
use crate::principal::{
    CachedPrincipal, Charge, ChargePolicy, CompiledPlan, LimitMask, Permits, Priced, Reserved,
    Shortfall,
};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use tollgate_core::base::time::Mono;
use tollgate_core::model::account::Name;
use tollgate_core::model::tariff::Stage;

/// How many requests each shadow limit would have refused, by plan and limit. The catalog bounds
/// the number of entries.
#[derive(Default)]
pub(crate) struct ShadowCounts(Mutex<BTreeMap<(Name, Name), u64>>);

impl ShadowCounts {
    fn add(&self, plan: &CompiledPlan, limit: usize) {
        let mut counts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let key = (plan.id.clone(), plan.limits[limit].name.clone());
        *counts.entry(key).or_default() += 1;
    }

    pub(crate) fn list(&self) -> Vec<(Name, Name, u64)> {
        let counts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let entry =
            |((plan, limit), count): (&(Name, Name), &u64)| (plan.clone(), limit.clone(), *count);
        counts.iter().map(entry).collect()
    }
}

/// The limits that a charge went around: shadow limits, and those that fail open while their issuer has
/// no room for the subject.
#[derive(Clone, Copy)]
struct Bypassed {
    waived: LimitMask,
    /// Those of them that would have refused the request.
    refusing: LimitMask,
}

impl PrincipalCache {
    /// Applies `found.charge` to the principal's limits.
    #[inline]
    pub(super) fn charge(
        &self,
        (now, stale_ms): (Mono, Option<u64>),
        principal: &Arc<CachedPrincipal>,
        found: &mut Found<'_>,
        request: &Request<'_>,
        attempt: Attempt<'_>,
    ) -> (AttemptResult, Acquired) {
        let (limits, plan) = (&principal.limits, principal.limits.plan());
        let stage = attempt.operation.stage(found);
        if found.route.is_some()
            && stage == Stage::Check
            && let Some(probe) = found.measured_quotas(principal, &request.needs())
        {
            let local_only = attempt.operation != Operation::Peek;
            if let Err(shortfall) = limits.charge(&probe, ChargePolicy::Peek { now, local_only })
                && let Err(answer) =
                    self.refuse((now, stale_ms), principal, &probe, attempt, shortfall)
            {
                found.charge = probe;
                return (answer, Acquired::Nothing);
            }
        }
        let charge = &mut found.charge;
        if !plan.throttles.is_empty() {
            *charge = charge.without(limits.idle_throttles(charge));
        }
        let policy = match attempt.operation {
            _ if stage == Stage::Reserve => {
                principal.note_use();
                // Test for room first, because a rate may not get all its units back.
                if !self.reservations.has_room(&principal.caller.customer) {
                    let retry = Some(UNAVAILABLE_RETRY_MS);
                    let answer = self.final_answer(stale_ms, Reason::Unavailable, retry);
                    return (answer, Acquired::Nothing);
                }
                ChargePolicy::Reserve
            }
            Operation::Peek => ChargePolicy::Peek {
                now,
                local_only: false,
            },
            _ => ChargePolicy::Take,
        };
        let skipped = match attempt.operation {
            Operation::Check => plan.permits,
            Operation::Record => plan.permits.union(plan.rates),
            _ => LimitMask::NONE,
        };
        let granted = attempt.granted.intersection(plan.rates);
        let mut bypassed = Bypassed {
            waived: attempt.waived.intersection(plan.shadow),
            refusing: LimitMask::NONE,
        };
        let reserved_at = (policy == ChargePolicy::Reserve).then(clock::now);
        let mut taken = charge.without(skipped.union(granted).union(bypassed.waived));
        // Usage that goes around a shadow limit is metered by `note_bypassed`.
        let taking = |waived: LimitMask| match policy {
            ChargePolicy::Take if !waived.is_empty() => ChargePolicy::Force {
                waived: LimitMask::NONE,
            },
            _ => policy,
        };
        while let Err(shortfall) = limits.charge(&taken, taking(bypassed.waived)) {
            match self.refuse((now, stale_ms), principal, &taken, attempt, shortfall) {
                Ok(limit) => {
                    bypassed.waived.add(limit);
                    if !limits.lacks_room(limit, now) {
                        bypassed.refusing.add(limit);
                    }
                    taken = taken.without(bypassed.waived);
                }
                Err(answer) => {
                    // The driver would not let the request wait if it also asked for a shadow
                    // limit that has refused it.
                    if answer.miss.is_some() {
                        *charge = charge.without(bypassed.waived);
                    }
                    return (answer, Acquired::Nothing);
                }
            }
        }
        let mut answer = self.final_answer(stale_ms, Reason::Ok, None);
        if !bypassed.waived.is_empty() {
            bypassed.refusing = bypassed
                .refusing
                .union(attempt.shadowed.map(usize::from).into_iter().collect());
            self.note_bypassed(&mut answer, principal, charge, policy, bypassed);
        }
        if !plan.overage.is_empty()
            && let Some(quota) = limits.overage(&taken, attempt.operation != Operation::Peek)
        {
            answer.outcome.reason = Reason::Overage;
            answer = answer.by(quota);
        }
        let acquired = match (reserved_at, attempt.operation) {
            (Some(Mono(at)), operation) => {
                // An issuer may have taken its units as long ago as its grant is valid.
                let age_ms = if granted.is_empty() {
                    0
                } else {
                    attempt.granted_within_ms.into()
                };
                let paid = (
                    charge.without(bypassed.waived),
                    Mono(at.saturating_sub(age_ms)),
                );
                let priced = self.priced(principal, found, request);
                Acquired::Reservation(self.reserve(
                    now,
                    operation,
                    Reserved::new(priced, &taken, paid),
                ))
            }
            (_, Operation::Record) => {
                self.owe_rates(principal, charge);
                Acquired::Nothing
            }
            (_, Operation::Begin) if !plan.permits.is_empty() => {
                Acquired::Permits(Permits::taken_by(principal, &taken))
            }
            _ => Acquired::Nothing,
        };
        (answer, acquired)
    }

    /// Turns a shortfall into a refusal or a miss. If the request continues without the limit, this
    /// returns its index instead.
    #[cold]
    fn refuse(
        &self,
        (now, stale_ms): (Mono, Option<u64>),
        principal: &CachedPrincipal,
        charge: &Charge,
        attempt: Attempt<'_>,
        shortfall: Shortfall,
    ) -> Result<usize, AttemptResult> {
        principal.note_use();
        let (Shortfall::Quota(limit) | Shortfall::Share(limit, _)) = shortfall;
        if principal.limits.lacks_room(limit, now) {
            let retry = Some(UNAVAILABLE_RETRY_MS);
            let plan = principal.limits.plan();
            // As in an outage, usage that has happened always counts, and a reservation never fails open.
            let is_waived = match attempt.operation {
                Operation::Record => true,
                Operation::Reserve(_) => plan.shadow.has(limit),
                _ => plan.waived_offline.has(limit),
            };
            return match is_waived {
                true => Ok(limit),
                false => Err(self.final_answer(stale_ms, Reason::Unavailable, retry)),
            };
        }
        let answer = self.explain(now, stale_ms, principal, charge, attempt, shortfall);
        let shadow = principal.limits.plan().shadow.intersection(charge.limits);
        match answer.outcome.refused_by.map(usize::from) {
            Some(limit) if answer.miss.is_none() && shadow.has(limit) => Ok(limit),
            _ => Err(answer),
        }
    }

    /// Counts an admitted request against the limits that it went around.
    #[cold]
    fn note_bypassed(
        &self,
        answer: &mut AttemptResult,
        principal: &CachedPrincipal,
        charge: &Charge,
        policy: ChargePolicy,
        Bypassed { waived, refusing }: Bypassed,
    ) {
        let plan = principal.limits.plan();
        let refusing = refusing.intersection(plan.shadow);
        if !waived.without(plan.shadow).is_empty() {
            answer.outcome.reason = Reason::Emergency;
        } else if let Some(limit) = refusing.indexes().next() {
            answer.outcome.reason = Reason::Shadow;
            *answer = answer.by(limit);
        }
        if !matches!(policy, ChargePolicy::Peek { .. }) {
            refusing
                .indexes()
                .for_each(|at| self.shadow_counts.add(plan, at));
        }
        // A reservation counts these units when it is settled.
        if policy == ChargePolicy::Take {
            let quotas = principal.limits.charged_quotas(charge);
            let unleased = quotas.filter(|(at, ..)| waived.has(*at));
            let unleased = unleased.map(|(at, _, cost)| (at, cost)).collect();
            let extra = &self.reservations.extra;
            extra.add(
                &principal.caller,
                self.date(clock::of_checks()),
                charge,
                &unleased,
            );
            principal.note_use();
        }
    }

    pub(super) fn priced(
        &self,
        principal: &Arc<CachedPrincipal>,
        found: &Found<'_>,
        request: &Request<'_>,
    ) -> Priced {
        Priced {
            principal: principal.clone(),
            credential: self.hash_of_caller(request),
            route: found.route.cloned(),
            admitted: self.date(clock::of_checks()),
            full: found.full_charge(principal, &request.needs()),
        }
    }

    pub(crate) fn reserve(&self, now: Mono, operation: Operation, held: Reserved) -> ReservationId {
        let holder = match operation {
            Operation::Reserve(options) => ReservationOwner::Application(options),
            _ => ReservationOwner::InFlight,
        };
        let window_ms = held
            .priced
            .principal
            .ends_at
            .since_ms(self.ledger_time(now));
        self.reservations.add(now, window_ms, holder, held)
    }
}
