//! Admits a request to a model: reads its body, holds the most that it can cost, and rewrites it.

use super::room::Holder;
use super::{TollgateLayer, whole_uri};
use crate::guard::SHOULD_RETRY;
use crate::guard::header_names::entries;
use crate::guard::llm::{LlmCall, LlmRequest, with_error};
use crate::problem::Problem;
use axum::body::Body;
use bytes::Bytes;
use http::request::Parts;
use http::{HeaderMap, HeaderValue, StatusCode, header};
use http_body::Body as _;
use std::any::Any;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tollgate_core::model::llm::{LlmFormat, LlmRoute, LlmTable, WhenShort};
use tollgate_edge::{Decision, InFlight, Request};

/// How long the body may take to arrive.
const UPLOAD_DEADLINE: Duration = Duration::from_secs(120);
/// How often a request is shortened. Other requests may take the last units first.
const SHORTENINGS_MAX: usize = 4;
const GEMINI_KEY: &str = "x-goog-api-key";

/// The route of a request that is metered by tokens, and the models at that moment.
pub(super) struct LlmRouting {
    route: LlmRoute,
    models: Arc<LlmTable>,
    /// Why the request was held at its model's whole context, if it was refused so.
    cause: OnceLock<String>,
}

impl LlmRouting {
    /// Completes a refusal, so that the provider's SDKs show its message.
    pub(super) fn explain(&self, mut problem: Problem) -> Problem {
        if matches!(problem.status().as_u16(), 400 | 403 | 413 | 415) {
            problem
                .headers_mut()
                .insert(SHOULD_RETRY, HeaderValue::from_static("false"));
        }
        if let (Some(cause), StatusCode::TOO_MANY_REQUESTS) = (self.cause.get(), problem.status()) {
            problem.add_detail(cause);
        }
        with_error(self.route.llm, problem)
    }
}

impl TollgateLayer {
    /// Finds out whether a request is metered by tokens. If some route is one of Gemini, its header carries
    /// a key on all routes, such as the list of models.
    pub(super) fn llm_routing(&self, head: &mut Parts) -> Option<LlmRouting> {
        if head.headers.contains_key(GEMINI_KEY) && self.edge.has_llm_format(LlmFormat::Gemini) {
            self.rules.adopt_credential(&mut head.headers, GEMINI_KEY);
        }
        let (route, models) = self
            .edge
            .llm_route(head.method.as_str(), whole_uri(head).path())?;
        Some(LlmRouting {
            route,
            models,
            cause: OnceLock::new(),
        })
    }

    /// Decides a request with the most that its tokens can cost. If it is allowed, `body` has that limit.
    pub(super) async fn hold_tokens(
        &self,
        LlmRouting {
            route,
            models,
            cause,
        }: &LlmRouting,
        request: Request<'_>,
        head: &Parts,
        body: &mut (dyn Any + Send),
    ) -> Result<((Decision, Option<InFlight>), Option<Box<LlmCall>>), Problem> {
        // A stranger gets no memory, and learns nothing about the models.
        let caller = self.edge.on(&request).caller().await;
        if !caller.is_allowed() {
            return Ok(((caller, None), None));
        }
        let body = readable(&head.headers, body)?;
        let read = self
            .buffers
            .read(Holder::of(&request, caller.customer()), body);
        let read = tokio::time::timeout(UPLOAD_DEADLINE, read).await;
        let buffered = read.map_err(|_| Problem::body_too_slow(UPLOAD_DEADLINE.as_secs()))??;
        let (own_route, models, uri) = (route.clone(), models.clone(), whole_uri(head).clone());
        let read = move |json: &[u8]| LlmRequest::read(&own_route, &models, &uri, json);
        let (mut asked, mut buffered) = self.buffers.rewrite(buffered, read).await?;
        if let Some(feature) = asked.advisor_feature() {
            let mut advised = request;
            advised.feature = Some(feature);
            let decision = self.edge.on(&advised).caller().await;
            if !decision.is_allowed() {
                return Ok(((decision, None), None));
            }
        }
        let mut shortenings = 0..if route.when_short == WhenShort::Shorten {
            SHORTENINGS_MAX
        } else {
            0
        };
        loop {
            let (hold, mut priced) = (asked.hold(), request);
            (priced.costs, priced.feature) = (&hold, asked.feature());
            let (decision, held) = self.edge.on(&priced).begin().await;
            if decision.is_allowed() {
                let call = asked.begin(self.token_metrics.clone());
                *body = Bytes::from_owner(buffered).into();
                return Ok(((decision, held), Some(Box::new(call))));
            }
            let is_shortened = shortenings.next().is_some()
                && self
                    .edge
                    .available_after(&decision)
                    .await
                    .is_some_and(|it| asked.shorten(&it));
            if !is_shortened {
                if let Some(sentence) = asked.cause_of_hold() {
                    cause.get_or_init(|| sentence);
                }
                return Ok(((decision, None), None));
            }
            let shortened = move |json: &[u8]| asked.rewrite(json).map(|json| (asked, json));
            (asked, buffered) = self.buffers.rewrite(buffered, shortened).await?;
        }
    }
}

fn readable<'b>(
    headers: &HeaderMap,
    body: &'b mut (dyn Any + Send),
) -> Result<&'b mut Body, Problem> {
    // Nobody could count the tokens inside a tunnel.
    if entries(headers, header::UPGRADE).any(|it| it.eq_ignore_ascii_case(b"websocket")) {
        return Err(Problem::bad_request(
            "This endpoint does not accept WebSockets. Send a POST request.",
        ));
    }
    if headers
        .get_all(header::CONTENT_ENCODING)
        .iter()
        .any(|it| it != "identity")
    {
        let (kind, title) = ("/problems/unsupported-media-type", "Unsupported media type");
        let detail = "The request body must not be compressed. Send it without Content-Encoding.";
        return Err(Problem::new(
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            kind,
            title,
            detail,
        ));
    }
    body.downcast_mut().ok_or_else(|| {
        let detail = "This route is metered by tokens, so the service's requests must have the body type of axum.";
        Problem::new(StatusCode::INTERNAL_SERVER_ERROR, "about:blank", "Internal Server Error", detail)
    })
}

/// The answer to a request whose route the edge has learned only while it was deciding.
pub(super) fn routed_late() -> Problem {
    let (kind, title) = ("/problems/unavailable", "Temporarily unavailable");
    let mut problem = Problem::new(
        StatusCode::SERVICE_UNAVAILABLE,
        kind,
        title,
        "The routes have just changed. Try again.",
    );
    problem.headers_mut().insert(header::RETRY_AFTER, 1.into());
    problem
}

/// Makes the headers fit the rewritten body, and asks for a response whose usage can be read.
pub(super) fn prepare_headers(headers: &mut HeaderMap, body: &dyn Any) {
    for name in [
        "transfer-encoding",
        "content-digest",
        "range",
        "upgrade",
        "x-goog-fieldmask",
    ] {
        headers.remove(name);
    }
    let length = body
        .downcast_ref::<Body>()
        .map_or(0, |body| body.size_hint().lower());
    headers.insert(header::CONTENT_LENGTH, length.into());
    headers.insert(
        header::CONTENT_TYPE,
        HeaderValue::from_static("application/json"),
    );
    headers.insert(
        header::ACCEPT_ENCODING,
        HeaderValue::from_static("identity"),
    );
}
