//! Fetches current estimates for peeks and entitlements, which exist to show what is left.

use super::{Decision, Edge};
use crate::api::Request;
use crate::cache::{Attempt, Operation};
use crate::driver::DriverRequest;
use crate::principal::CachedPrincipal;
use crate::principal::subject::Visitor;
use crate::shell::time;
use futures_channel::oneshot;
use std::time::Duration;

/// How long to wait for the issuer's estimates. After that, the edge uses the ones that it has.
const ESTIMATES_WAIT: Duration = Duration::from_millis(500);

impl Edge {
    /// Finds a request's caller in the cache, without charging anything or asking the driver.
    pub(crate) fn identify(&self, request: &Request<'_>, visitor: Option<&Visitor>) -> Decision {
        let attempt = Attempt::first(Operation::Identify).by(visitor);
        self.attempt(request, attempt).0
    }

    /// Updates the estimates of a request's limits, if its caller is known.
    pub(super) async fn refresh_estimates(&self, request: &Request<'_>, visitor: Option<&Visitor>) {
        if let Some(principal) = &self.identify(request, visitor).principal {
            self.refresh_estimates_of(principal).await;
        }
    }

    /// Updates the estimates of a caller's limits, unless its issuer is unreachable.
    pub(super) async fn refresh_estimates_of(&self, principal: &CachedPrincipal) {
        let caller = principal.caller.clone();
        if self.cache.is_silent(caller.slot()) {
            return;
        }
        let (wake, woken) = oneshot::channel();
        let request = DriverRequest::Estimates { caller, wake };
        if self.driver.try_send(request).is_ok() {
            time::timeout(ESTIMATES_WAIT.min(self.cold_deadline), woken).await;
        }
    }
}
