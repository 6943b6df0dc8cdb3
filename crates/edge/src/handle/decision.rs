//! [`Decision`]: the outcome of a check together with the caller that it is about.

use crate::api::{
    Identity, LimitDetails, LimitKind, LimitPolicy, LimitState, Outcome, Reason, Verdict,
};
use crate::cache::seats::SeatView;
use crate::principal::{CachedPrincipal, Charge, LimitCell, LimitMask, PERMITS};
use std::fmt;
use std::sync::Arc;
use tollgate_core::base::ids::Units;
use tollgate_core::base::time::LedgerTime;
use tollgate_core::model::account::{Environment, Name};
use tollgate_core::model::catalog::Overage;
use tollgate_core::model::routes::Route;
use tollgate_core::model::tariff::Denied;
use tollgate_core::model::terms::{CallerTerms, Scope, UNCAPPED};

/// The result of a check, with access to the caller and its limits.
#[derive(Clone)]
pub struct Decision {
    /// The reason and the retry time.
    pub outcome: Outcome,
    pub(crate) principal: Option<Arc<CachedPrincipal>>,
    pub(crate) identity: Option<Identity>,
    pub(crate) route: Option<Arc<Route>>,
    pub(crate) charge: Charge,
    pub(crate) offline_reservation: Option<crate::ReservationId>,
    pub(crate) denied: Option<Box<Denied>>,
    pub(crate) seat: Option<SeatView>,
    /// The edge's estimate of ledger time at the check.
    pub(crate) time: LedgerTime,
}

impl Decision {
    /// The account of each limit in the caller's plan.
    #[cfg(feature = "simulation")]
    pub(crate) fn accounts(
        &self,
    ) -> impl Iterator<Item = &tollgate_core::model::account::AccountId> {
        let callers = self.principal.iter().map(|it| &it.caller);
        callers.flat_map(|caller| caller.accounts.iter().map(|account| &account.id))
    }

    /// True if the request may be served.
    #[must_use]
    pub fn is_allowed(&self) -> bool {
        self.outcome.is_allowed()
    }

    /// What the application should do with the request.
    #[must_use]
    pub fn verdict(&self) -> Verdict {
        self.outcome.reason.verdict()
    }

    /// Why the request was allowed or refused.
    #[must_use]
    pub fn reason(&self) -> Reason {
        self.outcome.reason
    }

    /// The name of the limit that refused, for `quota_exceeded`, `rate_limited` and
    /// `concurrency_exceeded`. The outcome's `retry_after_ms` refers to this limit. If several
    /// limits refuse, it is the one that does so for the longest time.
    ///
    /// For `shadow`, it is the limit that would have refused.
    ///
    /// It is `None` for all other reasons, and for `rate_limited` when the source address presented
    /// too many unknown credentials or the caller is in a gateway's penalty box.
    #[must_use]
    pub fn refused_by(&self) -> Option<&Name> {
        self.named_limit()
            .filter(|_| self.reason() != Reason::Overage)
    }

    /// The name of the quota that this request exceeds, if it was admitted as overage.
    #[must_use]
    pub fn overage(&self) -> Option<&Name> {
        self.named_limit()
            .filter(|_| self.reason() == Reason::Overage)
    }

    /// The request's route, if the catalog has routes and one matched.
    #[must_use]
    pub fn route(&self) -> Option<&Arc<Route>> {
        self.route.as_ref()
    }

    /// Why the request was refused, if that was for its route, scopes, feature, address or costs.
    #[must_use]
    pub fn denied(&self) -> Option<&Denied> {
        self.denied.as_deref()
    }

    /// The caller's scopes, features and further terms, if the caller is known.
    #[must_use]
    pub fn terms(&self) -> Option<&CallerTerms> {
        Some(self.principal.as_ref()?.caller.plan.tariff.terms())
    }

    /// The caller's scopes: those of [`Decision::terms`] that its access token, if any, also has.
    pub fn scopes(&self) -> impl Iterator<Item = &Scope> {
        let of_plan = self
            .terms()
            .into_iter()
            .flat_map(|terms| &terms.plan.scopes);
        of_plan.filter(|scope| {
            let identity = self.identity.as_ref();
            identity.is_none_or(|identity| identity.allows_scope(scope.as_str()))
        })
    }

    /// Explains to the API's customer why the request's [`Identity`] or test key was not accepted.
    #[must_use]
    pub fn identity_problem(&self) -> Option<&str> {
        if self.is_refused_test_key() {
            return Some("This API does not accept test keys. Use a live key.");
        }
        self.identity.as_ref()?.detail(self.reason())
    }

    /// True if [`Request::refuses_test_keys`](crate::Request::refuses_test_keys) caused a refusal.
    /// No other invalid credential has a known caller.
    pub(super) fn is_refused_test_key(&self) -> bool {
        self.reason() == Reason::CredentialInvalid && self.environment() == Some(Environment::Test)
    }

    /// When the caller stops being accepted, if that is scheduled. [`CallerTerms::ending`] says why.
    #[must_use]
    pub fn valid_until(&self) -> Option<LedgerTime> {
        self.principal.as_ref()?.caller.valid_until
    }

    /// What the request costs or holds on each meter. It is empty if the request was not priced.
    pub fn costs(&self) -> impl Iterator<Item = (&Name, Units)> {
        self.principal.iter().flat_map(|principal| {
            let meters = principal.caller.plan.tariff.meters();
            self.charge
                .costs()
                .map(move |(at, cost)| (&meters[at], cost))
        })
    }

    /// For each of [`Decision::limits`], whether it applies to this request and can refuse it.
    pub fn applies(&self) -> impl Iterator<Item = bool> {
        self.principal.iter().flat_map(|principal| {
            let plan = &principal.caller.plan;
            let enforced = self.charge.limits.without(plan.shadow);
            (0..plan.limits.len()).map(move |at| enforced.has(at))
        })
    }

    /// The meter and the overage of each of [`Decision::limits`].
    pub fn limit_terms(&self) -> impl Iterator<Item = LimitDetails<'_>> {
        self.principal.iter().flat_map(|principal| {
            let plan = &*principal.caller.plan;
            plan.limits
                .iter()
                .enumerate()
                .map(move |(at, limit)| LimitDetails {
                    meter: &plan.tariff.meters()[limit.meter],
                    overage: limit
                        .allowance
                        .quota()
                        .map_or(Overage::Reject, |quota| quota.overage),
                    overage_cap: Some(limit.overage_cap).filter(|cap| *cap != UNCAPPED),
                    shadow: plan.shadow.has(at),
                })
        })
    }

    fn named_limit(&self) -> Option<&Name> {
        let place = usize::from(self.outcome.refused_by?);
        let limit = self.principal.as_ref()?.caller.plan.limits.get(place);
        limit.map(|limit| &limit.name)
    }

    /// The id of the customer, if the caller is known.
    #[must_use]
    pub fn customer(&self) -> Option<&Name> {
        self.principal
            .as_ref()
            .map(|principal| &principal.caller.customer)
    }

    /// The id of the license, if the caller is known.
    #[must_use]
    pub fn license(&self) -> Option<&Name> {
        self.principal
            .as_ref()
            .map(|principal| &principal.caller.license)
    }

    /// The id of the caller's plan, if the caller is known.
    #[must_use]
    pub fn plan(&self) -> Option<&Name> {
        Some(&self.principal.as_ref()?.caller.plan.id)
    }

    /// The public id of the caller's key, if the caller is known. It is not a secret.
    #[must_use]
    pub fn key(&self) -> Option<&Name> {
        Some(&self.principal.as_ref()?.caller.key)
    }

    /// The caller's environment, if the caller is known. Usage in `test` is never billed, so an API
    /// should do its real work only for `live`.
    #[must_use]
    pub fn environment(&self) -> Option<Environment> {
        Some(self.principal.as_ref()?.caller.environment)
    }

    /// What each limit allows per period, in the same order as [`Decision::limits`].
    pub fn policies(&self) -> impl Iterator<Item = LimitPolicy> {
        self.principal
            .iter()
            .flat_map(|principal| principal.policies())
    }

    /// The caller's limits in the order of the plan. Their state is read when this is called, not
    /// at the time of the check. The limit that refused the request shows less than its cost.
    pub fn limits(&self) -> impl Iterator<Item = LimitState<'_>> {
        let refused_by = self.outcome.refused_by.filter(|_| !self.is_allowed());
        self.principal.iter().flat_map(move |principal| {
            let states = principal.states(self.time).enumerate();
            states.map(move |(at, mut state)| {
                if refused_by.map(usize::from) == Some(at) {
                    let cost = match state.kind {
                        LimitKind::Permits => PERMITS,
                        _ => principal.limits.cost_on(at, &self.charge),
                    };
                    state.remaining = state.remaining.min(cost.saturating_sub(1));
                }
                state
            })
        })
    }

    /// True if the reason is `license_suspended` because the license is cancelled. Nodes of release 0.2.0
    /// do not tell the two apart.
    #[must_use]
    pub fn is_cancelled(&self) -> bool {
        self.outcome.is_cancelled && self.reason() == Reason::LicenseSuspended
    }

    /// If a quota refused the request, returns its meter, the units that the request needed, and the units
    /// that remain. Unlike [`Decision::limits`], this counts what remains of the quota's overage too. The
    /// remainder is this edge's estimate, and is always less than what was needed.
    #[must_use]
    pub fn quota_shortfall(&self) -> Option<(&Name, Units, Units)> {
        let at = usize::from(
            self.outcome
                .refused_by
                .filter(|_| self.reason() == Reason::QuotaExceeded)?,
        );
        let limits = &self.principal.as_ref()?.limits;
        let LimitCell::Quota(cell) = limits.cells().get(at)? else {
            return None;
        };
        let (limit, needed) = (&limits.plan().limits[at], limits.cost_on(at, &self.charge));
        let free = limit
            .unreserved(cell)
            .saturating_sub(cell.show_reserved_elsewhere());
        let meter = &limits.plan().tariff.meters()[limit.meter];
        Some((meter, needed, free.min(needed.saturating_sub(1))))
    }

    /// The request's cost and the burst, if a rate refused it because the cost is the larger one.
    /// Waiting does not help such a request.
    #[must_use]
    pub fn cost_above_burst(&self) -> Option<(Units, Units)> {
        let at = usize::from(self.outcome.refused_by?);
        let limits = &self.principal.as_ref()?.limits;
        let (_, pace, _) = limits.rates_among(LimitMask::from_iter([at])).next()?;
        let cost = limits.cost_on(at, &self.charge);
        (!self.is_allowed() && cost > pace.burst).then_some((cost, pace.burst))
    }
}

impl fmt::Debug for Decision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Decision")
            .field("outcome", &self.outcome)
            .field("refused_by", &self.refused_by())
            .field("customer", &self.customer())
            .finish_non_exhaustive()
    }
}
