//! `POST /v1/limit`, `/v1/limit/reset` and `/v1/limit/refund`: the plain rate limiter.

use super::AppState;
use super::answer::json;
use super::body::{self, JsonBody};
use crate::problem::{self, Problem, cut};
use axum::body::Body;
use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::Response;
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use serde_path_to_error::Segment;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::SemaphorePermit;
use tollgate_core::base::ids::Units;
use tollgate_core::model::limiter::{Period, RateLimit};
use tollgate_edge::internals::LimitCall;
use tollgate_edge::{Checks, Edge, LimitError, LimitRequest, LimitResult};

/// Calls in progress over all connections, where each of a batch counts. Further ones get a 503 at once.
pub(crate) const CALLS_MAX: usize = 16_384;
/// The most calls in one batch.
const BATCH_MAX: usize = 100;
/// The largest body. It holds a whole batch of the longest identifiers, also if JSON escapes them.
const BODY_BYTES_MAX: usize = 768 * 1024;

/// One call, or a batch of them.
#[derive(Default, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
struct LimitBody {
    namespace: Option<String>,
    identifier: Option<String>,
    limit: Option<Units>,
    period: Option<Period>,
    burst: Option<Units>,
    cost: Option<Units>,
    peek: Option<bool>,
    wait_ms: Option<u64>,
    limits: Option<Vec<LimitBody>>,
}

impl JsonBody for LimitBody {
    const FIELDS: &[(&str, &str)] = &[
        ("namespace", "a string of 1 to 255 bytes"),
        ("identifier", "a string of at most 1024 bytes"),
        ("limit", "a whole number from 0 to 1000000000000"),
        (
            "period",
            r#"a string: a length from "1ms" to "1h", a whole number of minutes up to "366d", or one of "1w", "1mo" and "1y""#,
        ),
        ("burst", "a whole number from 1 to 1000000000000"),
        ("cost", "a whole number from 1 to 1000000000000"),
        ("peek", "true or false"),
        ("wait_ms", "a whole number from 0 to 60000"),
        (
            "limits",
            "a list of 1 to 100 calls, and the only field of the body",
        ),
    ];
}

/// The place of a call in the body: its index in a batch, if it is in one.
#[derive(Clone, Copy)]
struct Place(Option<usize>);

impl Place {
    fn path(self, field: &str) -> String {
        match self.0 {
            Some(index) => format!("limits[{index}].{}", cut(field)),
            None => cut(field),
        }
    }

    /// The problem for a field that is missing or unknown, or whose value has the wrong form.
    fn invalid(self, field: &str) -> Problem {
        let path = self.path(field);
        let detail = match LimitBody::FIELDS.iter().find(|(name, _)| *name == field) {
            Some((_, expected)) => format!("`{path}` must be {expected}."),
            None => format!(
                "There is no field `{path}`. A call has: {}.",
                LimitBody::field_names()
            ),
        };
        problem::bad_field(&path, detail)
    }

    fn refused(self, field: &str, why: impl std::fmt::Display) -> Problem {
        let path = self.path(field);
        problem::bad_field(&path, format!("`{path}` is invalid: {why}."))
    }

    fn problem(self, error: LimitError) -> Problem {
        let field = match error {
            LimitError::Namespace => "namespace",
            LimitError::Identifier => "identifier",
            LimitError::Cost => "cost",
            LimitError::Wait => "wait_ms",
            LimitError::NoLimit => "limit",
            LimitError::NotABucket => "period",
            LimitError::Unsupported => {
                return problem::unsupported(
                    "the rate limiter below cluster version 5. Run `tollgate cluster upgrade`",
                );
            }
            _ => return problem::refill_unconfirmed(),
        };
        self.refused(field, error)
    }
}

impl LimitBody {
    fn parse(bytes: &[u8]) -> Result<Self, Problem> {
        body::parse(bytes).map_err(|problem| {
            let mut json = serde_json::Deserializer::from_slice(bytes);
            let error = serde_path_to_error::deserialize::<_, Self>(&mut json).err();
            let error = error.filter(|it| it.inner().is_data());
            match Vec::from_iter(error.iter().flat_map(|it| it.path().iter()))[..] {
                [_, Segment::Seq { index }, Segment::Map { key }, ..] => {
                    Place(Some(*index)).invalid(key)
                }
                [Segment::Map { key }, ..] => Place(None).invalid(key),
                _ => problem,
            }
        })
    }

    fn request(&self, place: Place) -> Result<LimitRequest<'_>, Problem> {
        if self.limits.is_some() {
            return Err(place.refused(
                "limits",
                "only /v1/limit takes a batch, and not within another one",
            ));
        }
        let namespace = self
            .namespace
            .as_deref()
            .ok_or_else(|| place.invalid("namespace"))?;
        let identifier = self
            .identifier
            .as_deref()
            .ok_or_else(|| place.invalid("identifier"))?;
        let mut request = LimitRequest::new(namespace, identifier);
        request.limit = match (self.limit, self.period) {
            (None, None) if self.burst.is_none() => None,
            (None, _) => return Err(place.invalid("limit")),
            (_, None) => return Err(place.invalid("period")),
            (Some(limit), Some(period)) => {
                let stated = RateLimit::new(limit, period)
                    .and_then(|it| it.with_burst(self.burst.unwrap_or(limit)));
                Some(stated.map_err(|error| place.refused(error.field(), error))?)
            }
        };
        request.cost = self.cost.unwrap_or(1);
        request.peek = self.peek.unwrap_or(false);
        request.wait = Duration::from_millis(self.wait_ms.unwrap_or(0));
        Ok(request)
    }

    fn call<'a>(&'a self, edge: &'a Edge, place: Place) -> Result<LimitCall<'a>, Problem> {
        edge.prepare_limit(&self.request(place)?)
            .map_err(|error| place.problem(error))
    }
}

#[derive(Serialize)]
struct LimitResponse {
    allowed: bool,
    /// It is left out if it is `ok`.
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'static str>,
    limit: Option<Units>,
    remaining: Option<Units>,
    retry_after_ms: Option<u64>,
    reset_ms: u64,
}

impl From<LimitResult> for LimitResponse {
    fn from(result: LimitResult) -> Self {
        Self {
            allowed: result.is_allowed(),
            reason: Some(result.reason.as_str()).filter(|it| *it != "ok"),
            limit: result.limit.map(RateLimit::limit),
            remaining: result.limit.map(|_| result.remaining),
            retry_after_ms: result.retry_after_ms,
            reset_ms: result.reset_ms,
        }
    }
}

#[derive(Serialize)]
struct BatchResponse {
    allowed: bool,
    results: Vec<LimitResponse>,
}

/// Reads the body, and makes room for its calls.
async fn begin<'s, E: Checks>(
    state: &'s AppState<E>,
    headers: &HeaderMap,
    body: Body,
) -> Result<(&'s Edge, LimitBody, SemaphorePermit<'s>), Problem> {
    let edge = state
        .edge
        .edge()
        .filter(|_| state.allows_limits)
        .ok_or_else(problem::limits_off)?;
    let body = LimitBody::parse(&body::read_up_to(BODY_BYTES_MAX, state, headers, body).await?)?;
    let calls = body.limits.as_ref().map_or(1, Vec::len);
    let calls = u32::try_from(calls)
        .ok()
        .filter(|_| (1..=BATCH_MAX).contains(&calls));
    let permit = state
        .limits
        .try_acquire_many(calls.ok_or_else(|| Place(None).invalid("limits"))?);
    let permit = permit.map_err(|_| problem::busy(CALLS_MAX, "calls of the rate limiter"))?;
    edge.await_rules().await;
    Ok((edge, body, permit))
}

pub(super) async fn limit<E: Checks>(
    State(state): State<Arc<AppState<E>>>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    let (edge, mut body, _permit) = begin(&state, &headers, body).await?;
    let Some(batch) = body.limits.take() else {
        let result = body.call(edge, Place(None))?.decide().await;
        return Ok(json(&LimitResponse::from(result)));
    };
    if body != LimitBody::default() {
        return Err(Place(None).invalid("limits"));
    }
    let calls = batch
        .iter()
        .enumerate()
        .map(|(index, it)| it.call(edge, Place(Some(index))));
    let calls = calls.collect::<Result<Vec<_>, _>>()?;
    let results = join_all(calls.iter().map(LimitCall::decide)).await;
    Ok(json(&BatchResponse {
        allowed: results.iter().all(LimitResult::is_allowed),
        results: results.into_iter().map(Into::into).collect(),
    }))
}

pub(super) async fn reset<E: Checks>(
    State(state): State<Arc<AppState<E>>>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    let (edge, body, _permit) = begin(&state, &headers, body).await?;
    let reset = edge.reset_limit(&refill_request(&body)?).await;
    reset.map_err(|error| Place(None).problem(error))?;
    Ok(json(&serde_json::json!({ "reset": true })))
}

pub(super) async fn refund<E: Checks>(
    State(state): State<Arc<AppState<E>>>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    let (edge, body, _permit) = begin(&state, &headers, body).await?;
    let refunded = edge.refund_limit(&refill_request(&body)?).await;
    refunded.map_err(|error| Place(None).problem(error))?;
    Ok(json(&serde_json::json!({ "refunded": true })))
}

/// A client may send the body of its last call again, but not that of a peek, which promises to change nothing.
fn refill_request(body: &LimitBody) -> Result<LimitRequest<'_>, Problem> {
    match body.request(Place(None))? {
        request if request.peek => Err(Place(None).refused("peek", "only /v1/limit can peek")),
        request => Ok(request),
    }
}
