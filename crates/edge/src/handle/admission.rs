//! [`Admission`]: what is needed to find out whether the caller of a running request is still accepted.

use super::{Decision, Edge};
use crate::api::{Identity, Reason, Request};
use crate::cache::seats::SeatStatus;
use crate::cache::{Attempt, Operation};
use crate::principal::Caller;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tollgate_core::model::routes::Route;
use tollgate_core::model::tariff::Denied;
use tollgate_core::protocol::seats::SeatIntent;

/// The caller and the route of an allowed request. Keep it while a long request runs, and pass it to
/// [`Edge::refusal_of`] from time to time.
///
/// It holds a copy of the credential, because the edge may have to ask a node about it again.
pub struct Admission {
    credential: Box<str>,
    identity: Option<Identity>,
    route: Option<Arc<Route>>,
    source: Option<IpAddr>,
    user: Option<Box<str>>,
    attributes: Vec<(Box<str>, Box<str>)>,
    has_seat: bool,
}

impl Admission {
    /// Remembers a request. Returns `None` if it was refused, or has no caller because its route is public.
    #[must_use]
    pub fn new(request: &Request<'_>, decision: &Decision) -> Option<Self> {
        let attributes = request.attributes.iter();
        (decision.is_allowed() && decision.principal.is_some()).then(|| Self {
            credential: request.credential.into(),
            identity: request.identity().cloned(),
            route: decision.route.clone(),
            source: request.source,
            has_seat: decision
                .seat
                .is_some_and(|it| it.status == SeatStatus::Held),
            user: request.user.map(Box::from),
            attributes: attributes
                .map(|&(name, value)| (name.into(), value.into()))
                .collect(),
        })
    }

    /// When the request's access token expires, as the time since 1970.
    #[doc(hidden)]
    #[must_use]
    pub fn expiry(&self) -> Option<Duration> {
        self.identity.as_ref()?.expiry()
    }

    /// Calls `with` on a request that has the same caller and counts in the same accounts.
    pub(super) fn with_request<R>(&self, with: impl FnOnce(&Request<'_>) -> R) -> R {
        let attributes = self.attributes.iter();
        let attributes: Vec<_> = attributes
            .map(|(name, value)| (&**name, &**value))
            .collect();
        with(&Request {
            identity: self.identity.as_ref(),
            source: self.source,
            user: self.user.as_deref(),
            attributes: &attributes,
            ..Request::new(&self.credential)
        })
    }
}

impl Edge {
    /// Why a running request must end: its caller is no longer accepted, or has lost its seat or the right to its
    /// route. This neither waits nor charges anything.
    ///
    /// It returns `None` while the edge does not know, such as during an outage of the cluster.
    #[must_use]
    pub fn refusal_of(&self, admission: &Admission) -> Option<Reason> {
        admission.with_request(|request| {
            if let Some(reason) = self.cache.denial(self.cache.hash_of_caller(request)) {
                // The state of the anonymous license is not the business of a stranger.
                return Some(match request.is_anonymous() {
                    true => Reason::CredentialMissing,
                    false => reason,
                });
            }
            // This keeps the caller in the cache, where changes of the catalog reach it.
            self.cache.cached_caller(request);
            let (decision, miss, _) = self.attempt(request, Attempt::first(Operation::Identify));
            if let Some(miss) = miss {
                self.ask(request, miss, decision.outcome, None);
                return None;
            }
            let Some(principal) = &decision.principal else {
                return (!decision.is_allowed()).then(|| decision.reason());
            };
            principal.note_use();
            if admission.has_seat && self.has_lost_seat(request, &principal.caller) {
                return Some(Reason::SeatLimit);
            }
            let tariff = &principal.limits.plan().tariff;
            let permitted = tariff.permit(admission.route.as_deref(), &request.needs());
            permitted.err().map(|denied| match denied {
                Denied::Feature(_) => Reason::FeatureNotEntitled,
                _ => Reason::InsufficientScope,
            })
        })
    }

    /// Looking counts as a use, so a floating seat is renewed for as long as its request runs.
    fn has_lost_seat(&self, request: &Request<'_>, caller: &Caller) -> bool {
        if caller.plan.seats.is_none() {
            return false;
        }
        let hash = self.cache.seat_hash(caller, request.user);
        let seat = self.cache.seats.get(self.clock.of_checks(), hash, true);
        if seat.is_none() {
            // If the driver is busy, the next look asks again.
            let _ =
                self.driver
                    .try_send(self.seat_request(request, caller, SeatIntent::Look, None));
        }
        seat.is_some_and(|it| it.status != SeatStatus::Held)
    }
}
