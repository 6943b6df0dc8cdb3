//! The HTTP API of an edge: checks, reservations, the rate limiter, entitlements, forward auth, health and metrics.

mod answer;
mod body;
mod check;
mod client_request;
mod door;
mod entitlements;
mod forward_auth;
mod health;
pub(crate) mod limit;
mod metrics;
mod middleware;
mod report;
mod reserve;
pub(crate) mod settlements;

pub(crate) use check::timed;
pub use check::{is_method, is_path};
pub use door::{Door, DoorError, HttpConfig, serve};

use crate::auth::Authenticator;
use crate::auth::signature::RequestTransport;
use crate::guard::{AbuseGuard, AdapterReply, HeaderRules};
use crate::problem::{self, Problem};
use axum::Router;
use axum::body::Body;
use axum::extract::ConnectInfo;
use axum::routing::{get, post};
use check::CheckQuestion;
use http::request::Parts;
use http::{HeaderMap, Request, Response};
use metrics::ApiMetrics;
use settlements::Settlements;
use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::Semaphore;
use tollgate_core::model::routes::Route;
use tollgate_edge::{Checks, InFlight};
use tollgate_http::Slots;
use tower::{Service, ServiceExt};

/// Checks in progress over all connections. Further ones get a 503 at once.
const CHECKS_MAX: usize = 16_384;
/// Request bodies being read over all connections. Further ones get a 503 at once. If all of them
/// stall at their largest size, they take 1 GiB.
const BODIES_MAX: usize = 4 * CHECKS_MAX;

/// What the handlers of the HTTP API and of the Envoy service share.
pub(crate) struct AppState<E> {
    pub(crate) edge: E,
    pub(crate) rules: HeaderRules,
    pub(crate) authenticator: Arc<Authenticator>,
    pub(crate) token_metrics: Arc<crate::guard::llm::TokenMetrics>,
    /// True if a check may name a license in place of a credential.
    pub(crate) allows_license_checks: bool,
    /// True if the HTTP API serves the plain rate limiter.
    pub(crate) allows_limits: bool,
    pub(crate) abuse: AbuseGuard,
    pub(crate) settlements: Arc<Settlements>,
    /// True while the proxy's certificate files cannot be used.
    pub(crate) proxy_reload_failed: Arc<AtomicBool>,
    metrics: ApiMetrics,
    connections: Option<Slots>,
    bodies: Semaphore,
    checks: Semaphore,
    /// The calls of the plain rate limiter have room of their own, because they can wait for a minute.
    pub(crate) limits: Semaphore,
    draining: AtomicBool,
}

impl<E: Checks> AppState<E> {
    pub(crate) fn new(edge: E, rules: HeaderRules, connections: Option<Slots>) -> Self {
        Self {
            settlements: Settlements::new(edge.edge()),
            edge,
            rules,
            authenticator: Arc::default(),
            token_metrics: Arc::default(),
            allows_license_checks: false,
            allows_limits: false,
            abuse: AbuseGuard::default(),
            proxy_reload_failed: Arc::default(),
            metrics: ApiMetrics::default(),
            connections,
            bodies: Semaphore::new(BODIES_MAX),
            checks: Semaphore::new(CHECKS_MAX),
            limits: Semaphore::new(limit::CALLS_MAX),
            draining: AtomicBool::new(false),
        }
    }

    /// Makes the readiness checks fail from now on. Checks are still answered.
    pub(crate) fn start_draining(&self) {
        self.draining.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_draining(&self) -> bool {
        self.draining.load(Ordering::Relaxed)
    }

    /// Checks a request that a gateway describes by its headers, method and path. If `holds` accepts its
    /// route, the units are only held until the request is settled.
    pub(crate) async fn authorize(
        &self,
        headers: &HeaderMap,
        target: Option<(&str, &str)>,
        source: Option<IpAddr>,
        transport: RequestTransport<'_>,
        holds: Option<fn(&Route) -> bool>,
    ) -> (AdapterReply, Option<InFlight>) {
        let edge = self.edge.edge();
        let is_held =
            |((edge, (method, path)), holds): ((&tollgate_edge::Edge, _), fn(&Route) -> bool)| {
                edge.route(method, path).is_some_and(|route| holds(&route))
            };
        let replied = async {
            let mut described = self.rules.describe(edge, headers, target, source)?;
            if let Some(edge) = edge {
                described
                    .authenticate(&self.authenticator, edge, transport)
                    .await;
            }
            let request = described.request();
            let Some(edge) = edge.filter(|_| edge.zip(target).zip(holds).is_some_and(is_held))
            else {
                let decision = check::decide(self, &request, headers, CheckQuestion::Check).await?;
                return Ok((self.rules.reply(&decision, &described), None));
            };
            let screened = self.abuse.screen(edge, request, headers);
            let request = screened.request();
            let (decision, held) = Box::pin(timed(self, edge.on(&request).begin())).await?;
            let decision = screened.finish(decision, held.as_ref().and_then(InFlight::reservation));
            Ok((self.rules.reply(&decision, &described), held))
        };
        let refuse = |problem| (self.refuse(headers, target, source, problem), None);
        replied.await.unwrap_or_else(refuse)
    }

    /// Refuses a request without a decision, and writes that to the decision log.
    pub(crate) fn refuse(
        &self,
        headers: &HeaderMap,
        target: Option<(&str, &str)>,
        source: Option<IpAddr>,
        problem: Problem,
    ) -> AdapterReply {
        if let Some(edge) = self.edge.edge() {
            self.abuse
                .note_unread(edge, headers, target, source, &problem);
        }
        AdapterReply::Refuse(problem)
    }

    /// The client's address for a request from a gateway or an application.
    ///
    /// Only the operator's own programs can reach this listener, so the peer need not be listed as a
    /// trusted proxy.
    fn source(&self, request: &Parts) -> Option<IpAddr> {
        let peer = request.extensions.get::<ConnectInfo<SocketAddr>>();
        let forwarded = self.rules.forwarded_address(&request.headers);
        forwarded.or(peer.map(|peer| peer.ip()))
    }
}

/// The whole API as a service.
pub(crate) fn service<E: Checks>(
    state: Arc<AppState<E>>,
) -> impl Service<Request<Body>, Response = Response<Body>, Error = Infallible, Future: Send>
+ Clone
+ Send
+ 'static {
    let router = Router::new()
        .route("/v1/check", post(check::check::<E>))
        .route("/v1/report", post(report::report::<E>))
        .route("/v1/reserve", post(reserve::reserve::<E>))
        .route("/v1/settle", post(reserve::settle::<E>))
        .route("/v1/release", post(reserve::release::<E>))
        .route("/v1/extend", post(reserve::extend::<E>))
        .route("/v1/limit", post(limit::limit::<E>))
        .route("/v1/limit/reset", post(limit::reset::<E>))
        .route("/v1/limit/refund", post(limit::refund::<E>))
        .route("/v1/entitlements", get(entitlements::entitlements::<E>))
        .route("/v1/auth/recheck", get(middleware::recheck::<E>))
        .route("/v1/auth/finish", post(middleware::finish::<E>))
        .route("/livez", get(health::live::<E>))
        .route("/readyz", get(health::ready::<E>))
        .route("/metrics", get(metrics::page::<E>))
        .fallback(problem::no_such_path)
        .method_not_allowed_fallback(problem::no_such_method)
        .with_state(state.clone());
    tower::service_fn(move |request: Request<Body>| {
        let (state, router) = (state.clone(), router.clone());
        async move {
            // Forward auth runs once for every request of the guarded API, so it skips the router.
            let response = match forward_auth::ForwardAuthEndpoint::at(request.uri().path()) {
                Some(endpoint) => endpoint.answer(&state, request.into_parts().0).await,
                None => router.oneshot(request).await?,
            };
            state.metrics.count_response(response.status());
            Ok(response)
        }
    })
}
