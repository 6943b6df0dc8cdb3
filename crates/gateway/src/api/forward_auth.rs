//! `/v1/auth` and `/v1/auth/nginx`: a gateway sends a request's headers and acts on the status.
//!
//! A recipe asks for more with the options `rewrite`, `preflight` and `failover` in the query, and a
//! middleware with `settles`. They never allow a request, because Caddy can be set up to append the client's query.

use super::{AppState, is_method};
use crate::auth::signature::RequestTransport;
use crate::guard::header_names::hyphenated;
use crate::guard::{
    AdapterReply, CredentialRemoval, DEFAULT_CREDENTIAL_HEADERS, HeaderRules, RunningRequest, cors,
    encode_invalid_utf8, identity,
};
use crate::layer::grpc_refusal;
use crate::problem::{Problem, cut};
use axum::body::Body;
use axum::response::IntoResponse;
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode, header};
use std::borrow::Cow;
use tollgate_core::model::routes::{ChargeOn, Route};
use tollgate_edge::Checks;

/// Carries the true status to nginx, which turns anything but 2xx, 401 and 403 into a 500.
const STATUS: HeaderName = HeaderName::from_static("x-tollgate-status");
/// Carries the problem document to nginx, which discards the body of an auth response.
const PROBLEM: HeaderName = HeaderName::from_static("x-tollgate-problem");
/// Marks an answer that allows, so that a gateway's script can tell it from another server's 200. The
/// answer for a public route has no other header of Tollgate's.
const ALLOWED: HeaderName = HeaderName::from_static("tollgate-allowed");
/// Lists the request's headers that held the credential.
const CHANGED: HeaderName = HeaderName::from_static("tollgate-changed");
/// Carries the path and the query without the credential, if that was in the query.
const TARGET: HeaderName = HeaderName::from_static("tollgate-target");
/// Carries the parameters that were taken out of the query, for a redirect to the same API.
const PARAMETERS: HeaderName = HeaderName::from_static("tollgate-parameters");
/// Carries the scheme that a trusted load balancer has named.
const PROTO: HeaderName = HeaderName::from_static("tollgate-proto");
/// Says that the API's response is to be kept out of shared caches.
const PRIVATE: HeaderName = HeaderName::from_static("tollgate-private");
/// Carries what a middleware passes to `/v1/auth/finish`.
const TICKET: HeaderName = HeaderName::from_static("tollgate-ticket");

/// One of the two forward auth endpoints.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ForwardAuthEndpoint {
    /// For Caddy, Traefik and HAProxy.
    Standard,
    /// For nginx's `auth_request`.
    Nginx,
}

impl ForwardAuthEndpoint {
    pub(super) fn at(path: &str) -> Option<Self> {
        match path {
            "/v1/auth" => Some(Self::Standard),
            "/v1/auth/nginx" => Some(Self::Nginx),
            _ => None,
        }
    }

    pub(super) async fn answer<E: Checks>(
        self,
        state: &AppState<E>,
        request: Parts,
    ) -> Response<Body> {
        let headers = &request.headers;
        let transport = match self {
            Self::Standard => RequestTransport::ForwardAuth,
            Self::Nginx => RequestTransport::Nginx,
        };
        let (rules, query) = (&state.rules, request.uri.query().unwrap_or_default());
        let has_option = |option| query.split('&').any(|found| found == option);
        let source = state.source(&request);
        let (reply, held) = match self.validate(rules, headers) {
            Ok(target) => {
                let target = target.as_ref().map(|(method, path)| (*method, &**path));
                let preflight = target.and_then(|(method, _)| rules.preflight(method, headers));
                if let Some(mut answer) = preflight.filter(|_| has_option("preflight")) {
                    // A gateway would take a 2xx as the permission to call the API.
                    answer.insert(STATUS, StatusCode::NO_CONTENT.as_u16().into());
                    return (StatusCode::FORBIDDEN, answer).into_response();
                }
                let is_free_on_failure: fn(&Route) -> bool = |it| it.charge_on == ChargeOn::Success;
                let holds = has_option("settles").then_some(is_free_on_failure);
                state
                    .authorize(headers, target, source, transport, holds)
                    .await
            }
            Err(problem) => (state.refuse(headers, None, source, problem), None),
        };
        let mut response = match reply {
            AdapterReply::Allow {
                mut upstream,
                client,
                removal,
                is_private,
            } => {
                if has_option("rewrite") {
                    add_rewrites(&mut upstream, rules, headers, removal);
                }
                upstream.extend(client);
                upstream.extend(is_private.then(|| (PRIVATE, HeaderValue::from_static("true"))));
                let ticket = held.map(|held| state.settlements.expect(RunningRequest::new(held)));
                upstream
                    .extend(ticket.and_then(|it| Some((TICKET, HeaderValue::try_from(it).ok()?))));
                upstream.insert(ALLOWED, HeaderValue::from_static("true"));
                upstream.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
                let mut response = Response::new(Body::empty());
                *response.headers_mut() = upstream;
                response
            }
            AdapterReply::Refuse(problem) if self == Self::Nginx => {
                // nginx has no health checks, but it asks the next edge after a 503.
                let is_unready = || state.edge.edge().is_some_and(|edge| !edge.can_admit());
                let is_passed_on = has_option("failover")
                    && problem.status() == StatusCode::SERVICE_UNAVAILABLE
                    && is_unready();
                for_nginx(problem, is_passed_on)
            }
            AdapterReply::Refuse(problem) => grpc_refusal(problem, headers).map(Body::from),
        };
        cors::add(response.headers_mut(), &rules.cors_headers(headers));
        response
    }

    /// Checks the gateway's description of the original request, and returns its method and path if
    /// both are given.
    ///
    /// Each endpoint reads only the pair of headers that its gateways overwrite. A client could send
    /// the other pair.
    pub(super) fn validate<'h>(
        self,
        rules: &HeaderRules,
        headers: &'h HeaderMap,
    ) -> Result<Option<(&'h str, Cow<'h, str>)>, Problem> {
        let (method, uri) = match self {
            Self::Standard => ("x-forwarded-method", "x-forwarded-uri"),
            Self::Nginx => ("x-original-method", "x-original-uri"),
        };
        let (found_method, found_uri) = (only(headers, method)?, only(headers, uri)?);
        if found_method.is_some_and(|found| !found.to_str().is_ok_and(is_method)) {
            return Err(Problem::bad_request(format!(
                "The header {method} must be an HTTP method, such as GET."
            )));
        }
        if found_uri.is_some_and(|found| !(found.as_bytes().starts_with(b"/") || found == "*")) {
            return Err(Problem::bad_request(format!(
                "The header {uri} must be a path that starts with a slash."
            )));
        }
        // A header that must not reach the API, and that the gateway would not remove, gets the request
        // refused. No recipe knows the user and attribute headers, and nginx removes only by name.
        let is_forged = |name: &&HeaderName| {
            let stays = self == Self::Nginx
                && (imitates_forwarded(name)
                    || (identity::is_reserved(name.as_str())
                        && !identity::REPLACED_BY_NGINX.contains(name)));
            stays || rules.is_other_spelling(name)
        };
        if let Some(name) = headers.keys().find(is_forged) {
            let name = cut(name.as_str());
            return Err(Problem::bad_request(format!(
                "The header {name} is reserved. Send the request without it."
            )));
        }
        let method = found_method.and_then(|method| method.to_str().ok());
        Ok(method.zip(found_uri.map(|uri| encode_invalid_utf8(uri.as_bytes()))))
    }
}

/// True for a name such as `X_Forwarded_For`, which some servers read in place of the gateway's own header.
fn imitates_forwarded(name: &HeaderName) -> bool {
    name.as_str().contains('_') && hyphenated(name).take(12).eq(*b"x-forwarded-")
}

/// Tells a gateway what the request is without its credential.
///
/// Each header that may hold one is repeated as the API is to get it, because Traefik can only replace a
/// fixed list of headers. The recipes always replace the two default ones.
fn add_rewrites(
    answer: &mut HeaderMap,
    rules: &HeaderRules,
    request: &HeaderMap,
    removal: CredentialRemoval,
) {
    for name in rules
        .credential_carriers()
        .chain(DEFAULT_CREDENTIAL_HEADERS)
    {
        if !answer.contains_key(&name) {
            for value in request.get_all(&name) {
                answer.append(&name, value.clone());
            }
        }
    }
    removal.apply_to(answer);
    let changed: Vec<_> = removal
        .headers
        .iter()
        .map(|(name, _)| name.as_str())
        .collect();
    let changed = (!changed.is_empty()).then(|| changed.join(" "));
    let scheme = rules
        .gateways_peer(request)
        .and_then(|peer| rules.claimed_scheme(peer, request));
    answer.extend(scheme.map(|scheme| (PROTO, scheme)));
    for (name, value) in [
        (CHANGED, changed),
        (TARGET, removal.target),
        (PARAMETERS, removal.parameters),
    ] {
        if let Some(Ok(value)) = value.map(HeaderValue::try_from) {
            answer.insert(name, value);
        }
    }
}

/// The value of a header that may appear at most once.
fn only<'h>(
    headers: &'h HeaderMap,
    name: &'static str,
) -> Result<Option<&'h HeaderValue>, Problem> {
    let mut values = headers.get_all(name).iter();
    match (values.next(), values.next()) {
        (first, None) => Ok(first),
        _ => Err(Problem::bad_request(format!(
            "The header {name} appears more than once."
        ))),
    }
}

/// Moves the status and the body of a refusal into headers, from which the recipe restores them.
///
/// The response has no body, because nginx reuses its connection only after a response without one.
fn for_nginx(problem: Problem, keeps_status: bool) -> Response<Body> {
    let (mut head, document) = problem.into_http().into_parts();
    head.headers.insert(STATUS, head.status.as_u16().into());
    head.headers.remove(header::CONTENT_TYPE);
    // JSON escapes control characters, so the document is a single line.
    if let Ok(document) = HeaderValue::try_from(document) {
        head.headers.insert(PROBLEM, document);
    }
    if head.status != StatusCode::UNAUTHORIZED && !keeps_status {
        head.status = StatusCode::FORBIDDEN;
    }
    Response::from_parts(head, Body::empty())
}
