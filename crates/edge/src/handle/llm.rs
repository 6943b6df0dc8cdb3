//! What the proxy and the tower layer need to meter a request by its tokens. None of it is supported API.

use super::call::what_fits;
use super::{Call, Decision, Edge, InFlight};
use crate::api::Reason;
use crate::cache::Operation;
use crate::cache::reservations::RESERVATION_TTL_MAX;
use std::sync::Arc;
use tollgate_core::base::ids::Units;
use tollgate_core::model::llm::{LlmFormat, LlmRoute, LlmTable};

impl Edge {
    /// How the route of a request is metered by tokens, and the catalog's models.
    #[doc(hidden)]
    #[must_use]
    pub fn llm_route(&self, method: &str, path: &str) -> Option<(LlmRoute, Arc<LlmTable>)> {
        self.cache.llm_route(method, path)
    }

    /// True if some route is metered by tokens in this format.
    #[doc(hidden)]
    #[must_use]
    pub fn has_llm_format(&self, format: LlmFormat) -> bool {
        self.cache.has_llm_format(format)
    }

    /// The units by meter that the caller of a refused request could still have. Returns `None` if a
    /// smaller request would not help.
    #[doc(hidden)]
    pub async fn available_after<'d>(
        &self,
        refused: &'d Decision,
    ) -> Option<Vec<(&'d str, Units)>> {
        let principal = refused.principal.as_ref()?;
        if let Some((_, burst)) = refused.cost_above_burst() {
            let limit = refused
                .limit_terms()
                .nth(refused.outcome.refused_by?.into())?;
            return Some(vec![(limit.meter.as_str(), burst)]);
        }
        if refused.reason() != Reason::QuotaExceeded {
            return None;
        }
        self.lease_remainder(principal, &refused.charge).await;
        what_fits(principal, refused)
    }
}

impl Call<'_> {
    /// Finds the caller, without looking at the route or the limits. Only a refusal counts as a check.
    #[doc(hidden)]
    pub async fn caller(self) -> Decision {
        let (decision, _) = self.edge.wait(self.request, Operation::Identify).await;
        if !decision.is_allowed() {
            self.edge.cache.counts.enter().leave(decision.reason());
        }
        decision
    }
}

impl Decision {
    /// True if the request was refused because its route is metered by tokens, and it named no cost.
    #[doc(hidden)]
    #[must_use]
    pub fn lacks_token_costs(&self) -> bool {
        self.reason() == Reason::FeatureNotEntitled && self.route.is_some() && self.denied.is_none()
    }
}

impl InFlight {
    /// Keeps the hold of a long call from expiring.
    #[doc(hidden)]
    pub fn prolong(&self) {
        if let Some(unsettled) = &self.unsettled {
            let (reservations, now) = (&self.edge.cache.reservations, self.edge.clock.of_checks());
            reservations.prolong(unsettled.reservation, now, RESERVATION_TTL_MAX);
        }
    }

    /// Replaces what the request costs on meters that it holds units of, before it is finished.
    #[doc(hidden)]
    pub fn set_costs(&mut self, costs: &[(&str, Units)]) {
        if let Some(unsettled) = &mut self.unsettled {
            unsettled.real = unsettled.priced.with_costs(costs).ok();
        }
    }
}
