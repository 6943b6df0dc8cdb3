//! `POST /v1/check`, which decides on a request, and the fields that it shares with other endpoints.
//!
//! Every decision is a 200, including a refusal. A problem is returned only if the edge could not
//! be asked. Reservations are in `reserve.rs`, and reports in `report.rs`.

use super::answer::{CheckResponse, json};
use super::body::{self, Costs, JsonBody, OnlyNull};
use super::client_request::{ClientHeaders, ClientUrl};
use super::{AppState, CHECKS_MAX};
use crate::auth::signature::{Purpose, ReceivedRequest, RequestTransport};
use crate::guard::{HeaderRules, TRACEPARENT, parse_address};
use crate::problem::{self, Problem};
use axum::body::{Body, HttpBody};
use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::Response;
use serde::Deserialize;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::future::Future;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;
use tollgate_core::base::ids::Units;
use tollgate_edge::{
    CheckRequest, Checks, Cost, Decision, Edge, Identity, RESERVATION_TTL_MAX, Request,
};

/// The maximum length of `method`.
const METHOD_BYTES_MAX: usize = 32;
/// The maximum length of `path`.
const PATH_BYTES_MAX: usize = 8 * 1024;

/// True if `text` is accepted as the `method` of a check: 1 to 32 ASCII letters or hyphens.
#[must_use]
pub fn is_method(text: &str) -> bool {
    let is_letter = |byte: u8| byte.is_ascii_alphabetic() || byte == b'-';
    (1..=METHOD_BYTES_MAX).contains(&text.len()) && text.bytes().all(is_letter)
}

/// True if `text` is accepted as the `path` of a check: it starts with `/` and is at most 8 KiB.
#[must_use]
pub fn is_path(text: &str) -> bool {
    text.starts_with('/') && text.len() <= PATH_BYTES_MAX
}

/// A request from a JSON body, with the lists that it borrows.
pub(super) struct ParsedCheck<'r> {
    request: Request<'r>,
    credential: Cow<'r, str>,
    /// The caller, if the body names a license or passes an access token or a signature.
    identity: Option<Identity>,
    costs: Vec<(&'r str, Units)>,
    attributes: Vec<(&'r str, &'r str)>,
    scopes: Vec<&'r str>,
    /// The headers that name the request's trace: those in the body, or else the check's own.
    pub(super) traced: &'r HeaderMap,
}

impl ParsedCheck<'_> {
    /// Like [`ParsedCheck::request`], for a request that needs a route. A path without a method would match
    /// only the routes for `*`, which may be more open than the one that is meant.
    pub(super) fn routed(&self, checks: &impl Checks) -> Result<Request<'_>, Problem> {
        let lacks_method = self.request.path.is_some() && self.request.method.is_none();
        if lacks_method && checks.edge().is_some_and(Edge::has_routes) {
            let detail = "`method` must be sent with `path`, because the catalog has routes.";
            return Err(problem::invalid_field("method", detail.to_owned()));
        }
        Ok(self.request())
    }

    pub(super) fn request(&self) -> Request<'_> {
        let mut request = self.request;
        request.credential = &self.credential;
        request.costs = &self.costs;
        request.attributes = &self.attributes;
        request.scopes = &self.scopes;
        match &self.identity {
            Some(identity) => request.authenticated(identity),
            None => request,
        }
    }
}

/// The caller of a check that names a license.
fn license<E: Checks>(
    state: &AppState<E>,
    id: &str,
    has_credential: bool,
) -> Result<Identity, Problem> {
    let detail = if !state.allows_license_checks {
        "`license` is accepted only if the edge has `allow_license_checks = true` in `[http]`. \
         Send the caller's `credential` instead."
    } else if has_credential {
        "`license` takes the place of `credential`. Send only one of them."
    } else {
        return Ok(Identity::license(id));
    };
    Err(problem::invalid_field("license", detail.to_owned()))
}

/// The path of a check, which is in the field `path` or in the field `url`.
fn path_of<'r>(
    path: Option<&'r str>,
    url: Option<&'r ClientUrl>,
) -> Result<Option<&'r str>, Problem> {
    let detail = match (path, url) {
        (path, None) => return Ok(path),
        (None, Some(url)) if is_path(url.path()) => return Ok(Some(url.path())),
        (None, Some(_)) => "The path in `url` must be at most 8192 bytes long.",
        (Some(_), Some(_)) => "`url` takes the place of `path`. Send only one of them.",
    };
    Err(problem::invalid_field("url", detail.to_owned()))
}

/// The caller of a check whose field `headers` holds a signature.
async fn signer<E: Checks>(
    state: &AppState<E>,
    edge: &Edge,
    headers: Option<&HeaderMap>,
    (method, url): (Option<&str>, Option<&ClientUrl>),
    source: Option<IpAddr>,
    purpose: Purpose,
) -> Option<Identity> {
    let target = method.zip(url.map(ClientUrl::path_and_query));
    let unknown = RequestTransport::Stated {
        scheme: "",
        authority: "",
    };
    let received = ReceivedRequest {
        headers: headers?,
        target: target
            .ok_or("The signature cannot be checked without the fields `method` and `url`."),
        transport: url.map_or(unknown, ClientUrl::transport),
        source,
        purpose,
    };
    let signatures = &state.authenticator.signatures;
    let verdict = signatures
        .verify(edge, &state.rules.signatures, received)
        .await?;
    Some(verdict.identity)
}

/// Declares the body of an endpoint that describes a request to the guarded API. serde cannot
/// combine `flatten` with `deny_unknown_fields`, so this macro supplies the common fields.
macro_rules! request_body {
    (
        $(#[$doc:meta])*
        struct $name:ident { $($own_fields:tt)* }
        hints: [$($own_hints:expr),*]
    ) => {
        $(#[$doc])*
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        pub(super) struct $name<'a> {
            /// If this is absent or null, the credential is taken from the headers.
            #[serde(borrow)]
            credential: Option<Cow<'a, str>>,
            #[serde(borrow)]
            license: Option<Cow<'a, str>>,
            #[serde(borrow)]
            method: Option<Cow<'a, str>>,
            #[serde(borrow)]
            path: Option<Cow<'a, str>>,
            #[serde(borrow)]
            client_ip: Option<Cow<'a, str>>,
            #[serde(borrow)]
            user: Option<Cow<'a, str>>,
            url: Option<ClientUrl>,
            headers: Option<ClientHeaders>,
            cost: Option<u64>,
            costs: Option<Costs>,
            attributes: Option<BTreeMap<String, String>>,
            scopes: Option<Vec<String>>,
            feature: Option<String>,
            pub(super) explain: Option<bool>,
            $($own_fields)*
        }

        impl JsonBody for $name<'_> {
            const FIELDS: &'static [(&'static str, &'static str)] = &[
                ("credential", "a string"),
                ("license", "a string"),
                ("method", "an HTTP method of at most 32 letters, such as GET"),
                ("path", "a string that starts with `/` and is at most 8192 bytes long"),
                ("url", "an http or https URL, such as https://api.example.com/orders?page=2"),
                ("headers", r#"an object of header names and values, such as {"accept": "*/*"}"#),
                ("client_ip", "an IP address, such as 203.0.113.9 or 2001:db8::1"),
                ("user", "a string"),
                ("cost", "a whole number from 1 to 9223372036854775807"),
                body::COSTS,
                ("attributes", r#"an object whose values are strings, such as {"team": "red"}"#),
                ("scopes", r#"an array of strings, such as ["orders:read"]"#),
                ("feature", "a string"),
                ("explain", "true or false"),
                $($own_hints),*
            ];
        }

        impl $name<'_> {
            /// Builds the check to make. The headers are read only if the body has none of
            /// `credential`, `license` and `headers`, so an application may authenticate itself to a service
            /// mesh while it asks about its own caller.
            pub(super) async fn request<'r, E: Checks>(
                &'r self,
                state: &AppState<E>,
                headers: &'r HeaderMap,
                purpose: Purpose,
            ) -> Result<ParsedCheck<'r>, Problem> {
                let cost = self.cost.map(Cost::new).transpose();
                let cost = cost.map_err(|_| Self::invalid("cost"))?;
                let costs = body::costs::<Self>(self.cost, self.costs.as_ref())?;
                let source = match self.client_ip.as_deref().map(str::trim) {
                    None | Some("") => None,
                    Some(text) => {
                        let address = parse_address(text.as_bytes());
                        Some(address.ok_or_else(|| Self::invalid("client_ip"))?)
                    }
                };
                if !self.method.as_deref().is_none_or(is_method) {
                    return Err(Self::invalid("method"));
                }
                if !self.path.as_deref().is_none_or(is_path) {
                    return Err(Self::invalid("path"));
                }
                let path = path_of(self.path.as_deref(), self.url.as_ref())?;
                let passed = self.headers.as_ref().map(|passed| &passed.0);
                let target = self.url.as_ref().map(ClientUrl::path_and_query).or(path).unwrap_or("");
                let credential = match (&self.credential, &self.license) {
                    (Some(credential), _) => Cow::Borrowed(HeaderRules::bare(credential)),
                    (None, Some(_)) => Cow::default(),
                    (None, None) => state.rules.credential(passed.unwrap_or(headers), target)?,
                };
                let identity = match (&self.license, state.edge.edge()) {
                    (Some(id), _) => Some(license(state, id, self.credential.is_some())?),
                    (None, Some(edge)) if credential.is_empty() => {
                        let target = (self.method.as_deref(), self.url.as_ref());
                        signer(state, edge, passed, target, source, purpose).await
                    }
                    (None, Some(edge)) => state.authenticator.token(edge, &credential, source).await,
                    (None, None) => None,
                };
                let mut request = Request::new("");
                request.method = self.method.as_deref();
                request.path = path;
                request.source = source;
                request.user = self.user.as_deref();
                request.cost = cost;
                request.feature = self.feature.as_deref();
                request.refuses_test_keys = state.rules.refuses_test_keys();
                let attributes = self.attributes.iter().flatten();
                Ok(ParsedCheck {
                    request,
                    credential,
                    identity,
                    traced: passed.filter(|it| it.contains_key(TRACEPARENT)).unwrap_or(headers),
                    costs,
                    attributes: attributes.map(|(name, value)| (&**name, &**value)).collect(),
                    scopes: self.scopes.iter().flatten().map(String::as_str).collect(),
                })
            }
        }
    };
}

request_body! {
    /// The body of `POST /v1/check`.
    struct CheckBody {
        peek: Option<bool>,
        #[serde(default, rename = "ttl_ms")]
        _ttl_ms: OnlyNull,
    }
    hints: [("peek", "true or false")]
}

request_body! {
    /// The body of `POST /v1/report`.
    struct ReportBody {
        pub(super) time: Option<String>,
        #[serde(default, rename = "peek")]
        _peek: OnlyNull,
        #[serde(default, rename = "ttl_ms")]
        _ttl_ms: OnlyNull,
    }
    hints: [("time", "a time in RFC 3339 within the last 35 days, such as 2027-01-31T23:59:00Z")]
}

request_body! {
    /// The body of `POST /v1/reserve`.
    struct ReserveBody {
        pub(super) ttl_ms: Option<u64>,
        pub(super) partial: Option<bool>,
        pub(super) on_expiry: Option<OnExpiry>,
        #[serde(default, rename = "peek")]
        _peek: OnlyNull,
    }
    hints: [TTL_MS, ("partial", "true or false"), ("on_expiry", r#""charge" or "refund""#)]
}

/// What happens to a reservation that is not settled in time.
#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum OnExpiry {
    Charge,
    Refund,
}

pub(super) const TTL_MS: (&str, &str) =
    ("ttl_ms", "a whole number of milliseconds from 1 to 900000");

// The hint above states this limit.
const _: () = assert!(RESERVATION_TTL_MAX.as_millis() == 900_000);

pub(crate) async fn check<E: Checks>(
    State(state): State<Arc<AppState<E>>>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    let has_credential = || {
        state
            .rules
            .credential(&headers, "")
            .map(|found| !found.is_empty())
    };
    // A request with its credential in a header needs no body.
    let bytes = if body.is_end_stream() && has_credential()? {
        bytes::Bytes::from_static(b"{}")
    } else {
        body::read(&state, &headers, body).await?
    };
    let body: CheckBody<'_> = body::parse(&bytes)?;
    let (question, purpose) = match body.peek {
        Some(true) => (CheckQuestion::Peek, Purpose::Peek),
        _ => (CheckQuestion::Check, Purpose::Admit),
    };
    let asked = body.request(&state, &headers, purpose).await?;
    let decision = decide(&state, &asked.routed(&state.edge)?, asked.traced, question).await?;
    Ok(json(&CheckResponse::new(
        &decision,
        &state.rules,
        asked.request().path,
        body.explain,
    )?))
}

/// What to ask the edge about a request.
#[derive(Clone, Copy)]
pub(super) enum CheckQuestion {
    Check,
    Peek,
}

pub(super) async fn decide<E: Checks>(
    state: &AppState<E>,
    request: &Request<'_>,
    headers: &HeaderMap,
    question: CheckQuestion,
) -> Result<Decision, Problem> {
    let checks = &state.edge;
    let decided = async {
        Ok(match (checks.edge(), question) {
            (Some(edge), CheckQuestion::Check) => {
                let screened = state.abuse.screen(edge, *request, headers);
                screened.finish(edge.on(&screened.request()).check_or_wait().await, None)
            }
            (Some(edge), CheckQuestion::Peek) => {
                let screened = state.abuse.screen(edge, *request, headers);
                screened.finish_peek(edge.on(&screened.request()).peek().await)
            }
            (None, CheckQuestion::Check) => checks.check_or_wait(&basic(request)?).await,
            (None, CheckQuestion::Peek) => checks.peek(&basic(request)?).await,
        })
    };
    timed(state, decided).await?
}

/// The request for a [`Checks`] that offers no [`Edge`]. It fails if that would
/// drop a cost or a requirement.
pub(super) fn basic<'r>(request: &Request<'r>) -> Result<CheckRequest<'r>, Problem> {
    let is_basic = request.costs.is_empty()
        && request.attributes.is_empty()
        && request.scopes.is_empty()
        && request.feature.is_none();
    if !is_basic {
        return Err(problem::unsupported(
            "`costs`, `attributes`, `scopes` or `feature`",
        ));
    }
    Ok(CheckRequest {
        credential: request.credential,
        cost: request.cost.unwrap_or(Cost::ONE),
        source: request.source,
        user: request.user,
    })
}

/// Waits for a decision and records how long it took. Fails if too many checks are in progress.
pub(crate) async fn timed<E, T>(
    state: &AppState<E>,
    decided: impl Future<Output = T>,
) -> Result<T, Problem> {
    // The permit is taken after the body is read, so that slow bodies cannot block other checks.
    let Ok(_permit) = state.checks.try_acquire() else {
        return Err(problem::busy(CHECKS_MAX, "checks"));
    };
    let began = Instant::now();
    let decision = decided.await;
    state.metrics.observe_check(began.elapsed());
    Ok(decision)
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::http::{HeaderValue, header};
    use axum::response::IntoResponse;
    use bytes::Bytes;
    use hyper::body::Frame;
    use std::convert::Infallible;
    use std::pin::Pin;
    use std::task::{Context, Poll};
    use tokio::sync::Semaphore;
    use tollgate_edge::FakeEdge;

    type Api = Arc<AppState<Arc<FakeEdge>>>;

    fn api(bodies: usize, checks: usize) -> Api {
        Arc::new(AppState {
            bodies: Semaphore::new(bodies),
            checks: Semaphore::new(checks),
            ..AppState::new(Arc::new(FakeEdge::new()), HeaderRules::default(), None)
        })
    }

    async fn ask(api: Api, body: Body) -> u16 {
        let kind = HeaderValue::from_static("application/json");
        let headers = HeaderMap::from_iter([(header::CONTENT_TYPE, kind)]);
        match check(State(api), headers, body).await {
            Ok(response) => response.status().as_u16(),
            Err(problem) => problem.into_response().status().as_u16(),
        }
    }

    /// A body that never comes.
    struct Never;

    impl hyper::body::Body for Never {
        type Data = Bytes;
        type Error = Infallible;

        fn poll_frame(
            self: Pin<&mut Self>,
            _: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
            Poll::Pending
        }
    }

    /// Polls a request once and expects it to be still waiting.
    async fn begun(asked: Pin<&mut impl Future<Output = u16>>) {
        tokio::select! {
            biased;
            status = asked => panic!("it was answered: {status}"),
            () = std::future::ready(()) => {}
        }
    }

    #[tokio::test]
    async fn a_body_that_never_comes_keeps_nobody_from_being_answered() {
        let api = api(2, 1);
        let slow = ask(api.clone(), Body::new(Never));
        tokio::pin!(slow);
        begun(slow.as_mut()).await;
        assert_eq!(ask(api.clone(), Body::from("{}")).await, 200);

        let slow = ask(api.clone(), Body::new(Never));
        tokio::pin!(slow);
        begun(slow.as_mut()).await;
        assert_eq!(
            ask(api, Body::from("{}")).await,
            503,
            "bodies are bounded too"
        );
    }

    #[tokio::test]
    async fn more_checks_than_can_be_answered_are_told_so() {
        assert_eq!(ask(api(1, 0), Body::from("{}")).await, 503);
    }
}
