//! Decisions that do not need a fresh cache: checks during an outage, which follow each limit's
//! `on_unavailable`, and usage that has happened already.

use super::authorize::{CallerPins, Pins, Stop};
use super::{Attempt, Found, MissKind, Operation, PrincipalCache};
use crate::api::{Reason, Request};
use crate::base::clock;
use crate::principal::credential::Hash;
use crate::principal::{
    CachedPrincipal, Caller, Charge, ChargePolicy, LimitMask, Reserved, Unleased,
};
use std::sync::atomic::Ordering;
use tollgate_core::base::ids::Slot;
use tollgate_core::base::time::Mono;
use tollgate_core::model::tariff::Stage;

impl PrincipalCache {
    /// Decides a request without its issuer. If it is admitted, that counts under `reason`.
    ///
    /// Recorded usage is always accepted from a known caller, and an explicit reservation never is. For any
    /// other operation the plan must fail open, and every limit whose `on_unavailable` is not
    /// `allow` must still have the units here. Routes, scopes, features and seats apply as always. Returns
    /// `None` if there is no decision.
    #[cold]
    pub(crate) fn decide_offline<R>(
        &self,
        now: Mono,
        request: &Request<'_>,
        attempt: Attempt<'_>,
        reason: Reason,
        with: impl FnOnce(Reason, &Found<'_>) -> R,
    ) -> Option<R> {
        let (entered, operation) = (self.counts.enter(), attempt.operation);
        if matches!(operation, Operation::Reserve(_)) {
            return None;
        }
        let mut pins = Pins::default();
        let mut found = Found::default();
        let authorized = self.authorize(&mut pins, &mut found, (now, true), request, attempt);
        let principal = found.principal?;
        let (limits, plan) = (&principal.limits, principal.limits.plan());
        let waived = match operation {
            Operation::Record => LimitMask::ALL,
            _ if plan.continues_offline(self.is_ready(now)) => plan.waived_offline,
            _ => return None,
        };
        let skipped = plan.permits.union(limits.idle_throttles(&found.charge));
        found.charge = found.charge.without(skipped);
        let is_authorized = authorized.is_ok();
        let local_only = ChargePolicy::Peek {
            now,
            local_only: true,
        };
        let stage = operation.stage(&found);
        if let Some(probe) = found.measured_quotas(principal, &request.needs())
            && is_authorized
            && stage == Stage::Check
        {
            limits.charge(&probe.without(waived), local_only).ok()?;
        }
        let reason = match authorized {
            Err(Stop::Miss(_)) => return None,
            Err(Stop::Decided(reason)) => reason,
            Ok(_) if operation == Operation::Peek => {
                limits
                    .charge(&found.charge.without(waived), local_only)
                    .ok()?;
                reason
            }
            // The waived quotas hold nothing, and are charged when the request is settled.
            Ok(_) if stage == Stage::Reserve => {
                let taken = found.charge.without(waived);
                self.reservations
                    .has_room(&principal.caller.customer)
                    .then_some(())?;
                let paid = (taken, clock::now());
                limits.charge(&taken, ChargePolicy::Reserve).ok()?;
                principal.note_use();
                let held = Reserved::new(self.priced(principal, &found, request), &taken, paid);
                found.offline_reservation = Some(self.reserve(now, operation, held));
                reason
            }
            Ok(_) => self
                .force(principal, &found.charge, waived)
                .then_some(reason)?,
        };
        if operation == Operation::Record && is_authorized {
            self.owe_rates(principal, &found.charge);
        }
        entered.leave(reason);
        Some(with(reason, &found))
    }

    /// Charges and meters usage. The `waived` limits need no units. Returns `false`, and changes
    /// nothing, if another limit has too few.
    fn force(&self, principal: &CachedPrincipal, charge: &Charge, waived: LimitMask) -> bool {
        let Ok(unleased) = principal
            .limits
            .charge(charge, ChargePolicy::Force { waived })
        else {
            return false;
        };
        principal.note_use();
        let extra = &self.reservations.extra;
        extra.add(
            &principal.caller,
            self.date(clock::of_checks()),
            charge,
            &unleased,
        );
        true
    }

    /// Counts usage of a request that holds nothing any more. Returns `false` if the edge has stopped.
    pub(crate) fn add_usage(&self, principal: &CachedPrincipal, charge: &Charge) -> bool {
        let _entered = self.counts.enter();
        let idle = principal.limits.idle_throttles(charge);
        self.owe_rates(principal, &charge.without(idle));
        self.open.load(Ordering::SeqCst) && self.force(principal, charge, LimitMask::ALL)
    }

    /// Counts usage against its rates alone, because the ledger has counted it already.
    pub(crate) fn add_to_rates(&self, principal: &CachedPrincipal, charge: &Charge) {
        let idle = principal.limits.idle_throttles(charge);
        self.owe_rates(principal, &charge.without(idle));
        // This makes the driver look at the caller's cells.
        (self.reservations.extra).add(
            &principal.caller,
            Default::default(),
            &Charge::default(),
            &Unleased::new(),
        );
    }

    /// Counts usage that has happened against its rates, unless their issuer is unreachable. A debt
    /// could not be repaid then, and would block the caller after the outage.
    #[cold]
    pub(super) fn owe_rates(&self, principal: &CachedPrincipal, used: &Charge) {
        if !self.is_silent(principal.caller.slot()) {
            principal.limits.owe_rates(used, &Charge::default());
        }
    }

    /// True if the cache is fresh, or if some known caller or namespace is admitted although it is stale.
    pub(crate) fn can_admit(&self, now: Mono) -> bool {
        self.is_ready(now)
            || (self.open.load(Ordering::SeqCst)
                && (self.admits_when_stale.load(Ordering::Relaxed)
                    || self.namespaces.load().any_fails_open()))
    }

    /// True if the slot's issuer has stopped answering, as found by `driver/keepalives.rs`.
    pub(crate) fn is_silent(&self, slot: Slot) -> bool {
        self.silent[slot.index()].load(Ordering::Relaxed)
    }

    /// True if the caller's issuer is unreachable and its checks continue without it.
    #[cold]
    pub(crate) fn fails_open_now(&self, caller: &Caller) -> bool {
        self.is_silent(caller.slot())
            && caller
                .plan
                .continues_offline(self.is_ready(clock::of_checks()))
    }

    /// The hash under which the request's user or address needs a principal before
    /// [`PrincipalCache::decide_offline`] can admit it. `None` if adding one would not help.
    #[cold]
    pub(crate) fn missing_subject(
        &self,
        now: Mono,
        request: &Request<'_>,
        operation: Operation,
    ) -> Option<Hash> {
        let mut pins = CallerPins::default();
        let Err(MissKind::Subject(hash)) = self.lookup(&mut pins, now, request, None) else {
            return None;
        };
        let plan = pins.credential.as_ref()?.get()?.limits.plan();
        (operation == Operation::Record || plan.continues_offline(self.is_ready(now)))
            .then_some(hash)
    }
}
