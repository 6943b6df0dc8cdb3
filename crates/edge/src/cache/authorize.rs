//! Finds the route and the caller of a request, checks what the caller may do, and prices it.
//!
//! Every decision starts in [`PrincipalCache::authorize`], during an outage too. A rule about who
//! may make a request belongs there.

use super::map::Pinned;
use super::reservations::ReservationId;
use super::seats::SeatView;
use super::{Attempt, MissKind, Operation, PrincipalCache};
use crate::api::{Identity, Reason, Request};
use crate::principal::credential::Hash;
use crate::principal::subject::Visitor;
use crate::principal::{CachedPrincipal, Caller, Charge, credential};
use arc_swap::Guard;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tollgate_core::base::ids::Slot;
use tollgate_core::base::time::Mono;
use tollgate_core::model::account::Environment;
use tollgate_core::model::llm::{LlmFormat, LlmRoute, LlmTable};
use tollgate_core::model::routes::{Route, Router};
use tollgate_core::model::subject::Named;
use tollgate_core::model::tariff::{Denied, Needs, Stage};

/// Keeps the results of lookups alive without counting references.
#[derive(Default)]
pub(super) struct Pins {
    routes: Option<Guard<Option<Arc<Router>>>>,
    pub(super) caller: CallerPins,
}

/// The part of [`Pins`] that keeps the principals alive.
#[derive(Default)]
pub(super) struct CallerPins {
    pub(super) credential: Option<Pinned<Arc<CachedPrincipal>>>,
    subject: Option<Pinned<Arc<CachedPrincipal>>>,
}

/// What an attempt found out about a request, as far as it got.
#[derive(Default)]
pub(crate) struct Found<'p> {
    pub(crate) principal: Option<&'p Arc<CachedPrincipal>>,
    pub(crate) identity: Option<&'p Identity>,
    pub(crate) route: Option<&'p Arc<Route>>,
    /// True if the route is metered by tokens.
    is_llm: bool,
    pub(crate) charge: Charge,
    /// Why the request was refused before any limit was looked at.
    pub(crate) denied: Option<Box<Denied>>,
    /// What an admitted request holds, if it was admitted during an outage.
    pub(crate) offline_reservation: Option<ReservationId>,
    /// The seat of the request's user, if it was looked at.
    pub(crate) seat: Option<SeatView>,
}

/// Why a request does not get as far as being charged.
#[derive(Clone, Copy)]
pub(super) enum Stop {
    /// It is refused, or it is allowed without a charge.
    Decided(Reason),
    Miss(MissKind),
}

impl Operation {
    /// When a request is priced.
    #[inline]
    pub(super) fn stage(self, found: &Found<'_>) -> Stage {
        match self {
            Self::Reserve(_) => Stage::Reserve,
            Self::Begin
                if found.is_llm || found.route.is_some_and(|route| route.is_settled_later()) =>
            {
                Stage::Reserve
            }
            Self::Record => Stage::Report,
            Self::Check | Self::Begin | Self::Peek | Self::Identify => Stage::Check,
        }
    }
}

/// The route of a request in a catalog that has routes. Usage that has happened needs none.
#[inline]
fn route_of<'r>(
    router: &'r Router,
    request: &Request<'_>,
    operation: Operation,
) -> Result<Option<&'r Arc<Route>>, Denied> {
    let route = match (request.method, request.path) {
        (Some(method), Some(path)) => router.find(method, path).map_err(Denied::from),
        // Guessing the method could give the path a cheaper route than its own.
        (None, Some(_)) => Err(Denied::NoRoute),
        (_, None) => router.catch_all().ok_or(Denied::NoRoute),
    };
    match operation {
        Operation::Identify => Ok(None),
        Operation::Record => Ok(route.ok().filter(|route| !route.public)),
        _ => route.map(Some),
    }
}

impl PrincipalCache {
    /// Returns the principal that the request is to be charged to, and leaves the charge in `found`.
    /// Unless `trusts_callers` is set, only a request to a public route gets a decision.
    #[inline]
    pub(super) fn authorize<'p>(
        &self,
        pins: &'p mut Pins,
        found: &mut Found<'p>,
        (now, trusts_callers): (Mono, bool),
        request: &Request<'p>,
        Attempt {
            operation, visitor, ..
        }: Attempt<'p>,
    ) -> Result<&'p Arc<CachedPrincipal>, Stop> {
        found.identity = request.identity();
        if !self.open.load(Ordering::SeqCst) {
            return Err(Stop::Miss(MissKind::NotReady));
        }
        let mut unrouted = None;
        if self.has_routes()
            && request.counter.is_none()
            && let Some(router) = &**pins.routes.insert(self.routes.load())
        {
            match route_of(router, request, operation) {
                Ok(route) => found.route = route,
                Err(denied) => unrouted = Some(denied),
            }
            if let (Some(table), Some(route)) = (router.llm(), found.route) {
                found.is_llm = table.route(&route.id).is_some();
            }
            let needs_caller = !request.scopes.is_empty() || request.feature.is_some();
            if found.route.is_some_and(|route| route.public) && !needs_caller {
                return Err(Stop::Decided(Reason::Ok));
            }
        }
        if !trusts_callers {
            return Err(Stop::Miss(MissKind::NotReady));
        }
        // A wrong credential is reported first, so that strangers learn nothing about the routes.
        let principal = self.lookup(&mut pins.caller, now, request, visitor);
        let principal = *found.principal.insert(principal.map_err(Stop::Miss)?);
        if request.refuses_test_keys && principal.caller.environment == Environment::Test {
            principal.note_use();
            return Err(Stop::Decided(Reason::CredentialInvalid));
        }
        if let Some(denied) = unrouted {
            return Err(deny(found, denied));
        }
        let (tariff, needs) = (&principal.limits.plan().tariff, request.needs());
        let route = found.route.map(Arc::as_ref);
        if operation != Operation::Record {
            let permitted = tariff.permit(route, &needs);
            permitted.map_err(|denied| deny_or_challenge(found, request, denied))?;
            if let Some(identity) = found.identity {
                let granted = require_granted_scopes(identity, route, request);
                granted.map_err(|denied| deny(found, denied))?;
            }
        }
        if operation == Operation::Identify {
            return Err(Stop::Decided(Reason::Ok));
        }
        // An adapter that cannot see the body must not give the tokens away.
        if found.is_llm
            && request.costs.is_empty()
            && route.is_some_and(|route| route.reserve.is_empty())
            && !matches!(operation, Operation::Peek | Operation::Record)
        {
            return Err(Stop::Decided(Reason::FeatureNotEntitled));
        }
        match tariff.price(route, &needs, operation.stage(found)) {
            Ok(charge) => found.charge = charge,
            Err(denied) => return Err(deny(found, denied)),
        }
        // This comes last, so that a request that is refused for another reason here claims no seat.
        if principal.limits.plan().seats.is_some() {
            self.require_seat(now, principal, found, request, operation)?;
        }
        Ok(principal)
    }

    /// Finds the principal of a request, however stale the cache is.
    #[inline]
    pub(super) fn lookup<'p>(
        &self,
        pins: &'p mut CallerPins,
        now: Mono,
        request: &Request<'_>,
        visitor: Option<&'p Visitor>,
    ) -> Result<&'p Arc<CachedPrincipal>, MissKind> {
        let mut hash = self.hash_of_caller(request);
        let pinned = pins.credential.insert(self.principals.pin(hash));
        let Some(mut principal) = pinned.get() else {
            return match (request.counter, visitor) {
                (None, _) => Err(MissKind::Unknown(hash)),
                (Some(_), None) => Err(MissKind::Subject(hash)),
                (Some(_), Some(visitor)) => Ok(&visitor.principal),
            };
        };
        let keys = &principal.limits.plan().subject_keys;
        if !keys.is_none()
            && let Some(subject) = self.hash_keys.subject_hash(hash.bits(), keys, request)
        {
            let pinned = pins.subject.insert(self.principals.pin(subject));
            let Some(cached) = pinned.get() else {
                let visitor = self.admit_visitor(now, (hash, principal), visitor);
                return visitor.ok_or(MissKind::Subject(subject));
            };
            (hash, principal) = (subject, cached);
        }
        self.touched.mark(hash);
        // The prepared window may have ended too, if the machine was suspended.
        let time = self.ledger_time(now);
        while time >= principal.ends_at {
            principal = principal.next.as_ref().ok_or(MissKind::WindowEnded(hash))?;
        }
        Ok(principal)
    }

    /// The principal of a visitor, unless its credential's has been replaced or its windows have ended.
    #[cold]
    fn admit_visitor<'p>(
        &self,
        now: Mono,
        (hash, host): (Hash, &Arc<CachedPrincipal>),
        visitor: Option<&'p Visitor>,
    ) -> Option<&'p Arc<CachedPrincipal>> {
        let visitor = visitor.filter(|it| Arc::ptr_eq(&it.host, host))?;
        self.touched.mark(hash);
        (self.ledger_time(now) < host.ends_at).then_some(&visitor.principal)
    }

    /// The principal that the cache has under a hash.
    pub(crate) fn principal(&self, hash: Hash) -> Option<Arc<CachedPrincipal>> {
        self.principals.pin(hash).get().cloned()
    }

    /// The principal of a request, however stale the cache is. It is `None` once the edge has stopped.
    pub(crate) fn principal_of(
        &self,
        now: Mono,
        request: &Request<'_>,
    ) -> Option<Arc<CachedPrincipal>> {
        let mut pins = CallerPins::default();
        let principal = self.lookup(&mut pins, now, request, None).ok()?;
        self.open.load(Ordering::SeqCst).then(|| principal.clone())
    }

    /// The user, the address and the attributes of a request, as its caller's plan counts them.
    pub(crate) fn subject_of(&self, request: &Request<'_>) -> Named {
        let pinned = self.principals.pin(self.hash_of_caller(request));
        match pinned.get() {
            Some(principal) => principal.limits.plan().subject_keys.named(request),
            None => Named::new(request.user, request.source),
        }
    }

    /// The slot of the request's customer, if its key shows it or its caller is cached.
    pub(crate) fn slot_of(&self, request: &Request<'_>) -> Option<Slot> {
        let of_counter = request.counter.map(|it| it.account().slot());
        of_counter
            .or_else(|| credential::slot(request.credential))
            .or_else(|| {
                let pinned = self.principals.pin(self.hash_of_caller(request));
                Some(pinned.get()?.caller.slot())
            })
    }

    /// The caller of a request, however stale the cache is. This keeps it from becoming idle.
    pub(crate) fn cached_caller(&self, request: &Request<'_>) -> Option<Arc<Caller>> {
        let pinned = self.principals.pin(self.hash_of_caller(request));
        let principal = pinned.get()?;
        principal.note_use();
        Some(principal.caller.clone())
    }

    /// True if the catalog has routes.
    #[inline]
    pub(crate) fn has_routes(&self) -> bool {
        // ORDERING: Acquire, paired with the Release in `set_routes`, so the routes are visible.
        self.has_routes.load(Ordering::Acquire)
    }

    /// The route that a request would get.
    pub(crate) fn route(&self, method: &str, path: &str) -> Option<Arc<Route>> {
        let routes = self.routes.load();
        routes.as_ref()?.find(method, path).ok().cloned()
    }

    /// How the route of a request is metered by tokens, and the models.
    pub(crate) fn llm_route(&self, method: &str, path: &str) -> Option<(LlmRoute, Arc<LlmTable>)> {
        let routes = self.routes.load();
        let (router, table) = (routes.as_ref()?, routes.as_ref()?.llm()?);
        Some((
            table.route(&router.find(method, path).ok()?.id)?.clone(),
            table.clone(),
        ))
    }

    /// True if some route is metered by tokens in this format.
    pub(crate) fn has_llm_format(&self, format: LlmFormat) -> bool {
        let routes = self.routes.load();
        let table = routes.as_ref().and_then(|it| it.llm());
        table.is_some_and(|it| it.has_format(format))
    }

    /// The route of usage that has happened already, if it has one.
    pub(crate) fn route_of_report(&self, request: &Request<'_>) -> Option<Arc<Route>> {
        let routes = self.routes.load();
        let route = route_of(routes.as_ref()?, request, Operation::Record);
        route.ok()?.cloned()
    }

    /// Replaces the routes.
    pub(crate) fn set_routes(&self, router: Router) {
        let has_routes = !router.routes().is_empty();
        self.routes.store(has_routes.then(|| Arc::new(router)));
        self.has_routes.store(has_routes, Ordering::Release);
    }
}

impl Found<'_> {
    /// One unit on each quota of the meters that the route only measures. A request whose response
    /// is not seen is not charged for these, but must not pass once they are used up.
    pub(super) fn measured_quotas(
        &self,
        principal: &CachedPrincipal,
        needs: &Needs<'_>,
    ) -> Option<Charge> {
        let (route, plan) = (self.route?, principal.limits.plan());
        let is_measured = !route.measure.is_empty();
        let held = is_measured.then(|| plan.tariff.price(Some(route), needs, Stage::Reserve));
        let mut probe = held?.ok()?.without(self.charge.limits.union(plan.shadow));
        probe.limits = probe.limits.intersection(plan.quotas);
        Some(probe)
    }

    /// What the request costs if it is never settled. This differs from a reservation's charge by
    /// the one unit that is held on each meter that is only measured.
    pub(super) fn full_charge(&self, principal: &CachedPrincipal, needs: &Needs<'_>) -> Charge {
        let tariff = &principal.limits.plan().tariff;
        let full = tariff.price(self.route.map(Arc::as_ref), needs, Stage::Check);
        full.unwrap_or(self.charge)
    }
}

/// Checks the scopes that a request needs against those of its credential, such as an access token.
#[inline(never)]
fn require_granted_scopes(
    identity: &Identity,
    route: Option<&Route>,
    request: &Request<'_>,
) -> Result<(), Denied> {
    let of_route = route.into_iter().flat_map(|route| &route.scopes);
    let mut needed = of_route
        .map(|scope| scope.as_str())
        .chain(request.scopes.iter().copied());
    // The plan has each of these scopes, so they are safe to repeat in a message.
    match needed.find(|scope| !identity.allows_scope(scope)) {
        Some(scope) => Err(Denied::Scope(scope.to_owned())),
        None => Ok(()),
    }
}

/// Works like [`deny`], but asks an anonymous caller for a credential, which may allow more.
#[cold]
fn deny_or_challenge(found: &mut Found<'_>, request: &Request<'_>, denied: Denied) -> Stop {
    if request.is_anonymous() {
        found.principal = None;
        return Stop::Decided(Reason::CredentialMissing);
    }
    deny(found, denied)
}

#[cold]
fn deny(found: &mut Found<'_>, denied: Denied) -> Stop {
    if let Some(principal) = found.principal {
        principal.note_use();
    }
    let reason = match denied {
        Denied::Feature(_) => Reason::FeatureNotEntitled,
        _ => Reason::InsufficientScope,
    };
    found.denied = Some(Box::new(denied));
    Stop::Decided(reason)
}
