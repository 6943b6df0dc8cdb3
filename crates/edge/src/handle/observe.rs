//! Remembers refusals, and tells an adapter's log what it cannot see in a decision. None of it is supported API.

use super::{Call, Decision, Edge, InFlight};
use crate::api::{Outcome, Reason};
use crate::cache::Found;
use crate::cache::recent_refusals::RefusedRequest;
use crate::cache::reservations::ReservationId;
use crate::principal::{CachedPrincipal, credential};
use tollgate_core::base::ids::Units;
use tollgate_core::model::account::Name;
use tollgate_core::model::routes::Route;
use tollgate_core::protocol::inquiry::CallerIds;

impl Call<'_> {
    /// Whom the request's credential belongs to, even if it is no longer accepted.
    #[doc(hidden)]
    #[must_use]
    pub fn owner(self) -> Option<CallerIds> {
        let cache = &self.edge.cache;
        let may_be_known = credential::may_be_known(self.request, &cache.accepted.load());
        may_be_known.then(|| cache.owner(cache.hash_of_caller(self.request)))?
    }

    /// Adds to the recent refusals of the caller's license, if the caller is known.
    #[doc(hidden)]
    pub fn remember_refusal(self, reason: &str, route: Option<&Route>, limit: Option<&Name>) {
        self.remember(None, (reason, route, limit), true);
    }

    /// Remembers the decision of a request that may wait, if it is a refusal.
    #[inline]
    pub(super) fn concluded(self, decision: &Decision) {
        if !decision.is_allowed() && self.request.remembers_refusal {
            let why = (
                decision.reason().as_str(),
                decision.route.as_deref(),
                decision.refused_by(),
            );
            self.remember(decision.principal.as_deref(), why, true);
        }
    }

    /// Remembers the refusal of a check that does not wait.
    #[cold]
    #[inline(never)]
    pub(super) fn refused_at_once(self, outcome: Outcome, found: &Found<'_>) {
        let principal = found.principal.map(|it| &**it);
        // Guesses belong to nobody, and must stay cheap.
        if principal.is_some() || outcome.reason != Reason::CredentialInvalid {
            let limit = principal
                .zip(outcome.refused_by)
                .and_then(|(it, at)| it.caller.plan.limits.get(usize::from(at)));
            let why = (
                outcome.reason.as_str(),
                found.route.map(|it| &**it),
                limit.map(|it| &it.name),
            );
            self.remember(principal, why, false);
        }
    }

    fn remember(
        self,
        principal: Option<&CachedPrincipal>,
        (reason, route, limit): (&str, Option<&Route>, Option<&Name>),
        may_wait: bool,
    ) {
        let owner = principal.is_none().then(|| self.owner()).flatten();
        let (license, key) = match (principal, &owner) {
            (Some(principal), _) => (&principal.caller.license, &principal.caller.key),
            (None, Some(owner)) => (&owner.license, &owner.key),
            (None, None) => return,
        };
        let cache = &self.edge.cache;
        let refused = RefusedRequest {
            time: cache.date(self.edge.clock.of_checks()),
            license,
            key,
            route: route.map(|route| &route.id),
            reason,
            limit,
            address: self.request.source,
        };
        cache.recent_refusals.add(&refused, may_wait);
    }
}

impl Edge {
    /// Calls `counted` with each part of a reservation's usage as it is counted, and drops it when the
    /// reservation ends. Neither may block or use the edge.
    #[doc(hidden)]
    pub fn watch_reservation(
        &self,
        id: ReservationId,
        counted: impl FnMut(Vec<(Name, Units)>) + Send + 'static,
    ) {
        self.cache
            .reservations
            .with(id, |held| held.watcher = Some(Box::new(counted)));
    }
}

impl Decision {
    /// The ids of the caller, if it was accepted.
    #[doc(hidden)]
    #[must_use]
    pub fn caller_ids(&self) -> Option<CallerIds> {
        Some(self.principal.as_ref()?.caller.ids())
    }
}

impl InFlight {
    /// The reservation of a request that is settled later.
    #[doc(hidden)]
    #[must_use]
    pub fn reservation(&self) -> Option<ReservationId> {
        Some(self.unsettled.as_ref()?.reservation)
    }
}
