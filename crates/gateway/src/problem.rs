//! The error responses of the HTTP API.
//!
//! A problem never quotes a credential or any other value from a request body.

use http::{HeaderValue, Method, StatusCode, Uri, header};
use tollgate_core::ledger::tables::report_keys::REPORT_KEYS_MAX;
use tollgate_core::model::tariff::Denied;

pub(crate) use tollgate_http::Problem;

/// The endpoints of the HTTP API, for a request that names none of them.
const ENDPOINTS: &str = "POST /v1/check, /v1/reserve, /v1/extend, /v1/settle, /v1/release, /v1/report or /v1/limit; \
    GET /v1/entitlements, /livez, /readyz or /metrics; or /v1/auth or /v1/auth/nginx with any method";

/// The maximum number of characters that a problem quotes from a request.
const QUOTED_CHARS_MAX: usize = 64;

pub(crate) fn body_too_long(limit: usize) -> Problem {
    let detail = format!("The request body must be at most {limit} bytes long.");
    let kind = "/problems/body-too-long";
    Problem::new(StatusCode::PAYLOAD_TOO_LARGE, kind, "Body too long", detail)
}

pub(crate) fn head_too_large() -> Problem {
    let detail = "A request may have 100 headers, which may take 64 KiB together with its URL.";
    let (kind, title) = ("/problems/head-too-large", "URL or headers too large");
    Problem::new(
        StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE,
        kind,
        title,
        detail,
    )
}

pub(crate) fn media_type(found: Option<&HeaderValue>) -> Problem {
    let found = match found.map(HeaderValue::to_str) {
        None => "missing".to_owned(),
        Some(Ok(text)) => format!("`{}`", cut(text)),
        Some(Err(_)) => "not ASCII".to_owned(),
    };
    let detail = format!("Content-Type must be `application/json`, but it is {found}.");
    let (status, title) = (StatusCode::UNSUPPORTED_MEDIA_TYPE, "Unsupported media type");
    Problem::new(status, "/problems/unsupported-media-type", title, detail)
}

/// A 422 that names the wrong field of the body in its `field` member.
pub(crate) fn invalid_field(field: &str, detail: String) -> Problem {
    let kind = "/problems/invalid-field";
    let status = StatusCode::UNPROCESSABLE_ENTITY;
    Problem::new(status, kind, "Invalid field", detail).with("field", cut(field))
}

/// The same as a 400, which is what the plain rate limiter answers.
pub(crate) fn bad_field(field: &str, detail: String) -> Problem {
    let (status, kind) = (StatusCode::BAD_REQUEST, "/problems/invalid-field");
    Problem::new(status, kind, "Invalid field", detail).with("field", cut(field))
}

pub(crate) fn limits_off() -> Problem {
    let detail =
        "The rate limiter is served only if the edge has `allow_limits = true` in `[http]`.";
    Problem::new(
        StatusCode::FORBIDDEN,
        "/problems/limits-off",
        "The rate limiter is off",
        detail,
    )
}

/// A 503 for a reset or a refund that the cluster has not confirmed.
pub(crate) fn refill_unconfirmed() -> Problem {
    let detail =
        "The cluster did not answer in time, so this call may or may not have taken effect.";
    try_again(
        "/problems/limit-unconfirmed",
        "Not confirmed",
        detail.to_owned(),
    )
}

/// A 422 for costs that the catalog does not allow.
pub(crate) fn invalid_costs(denied: &Denied) -> Problem {
    let field = denied.field().unwrap_or("costs");
    invalid_field(field, format!("`{field}` is invalid: {denied}."))
}

/// The same 422, if another edge or a node has found the mistake.
pub(crate) fn costs_refused(why: &str) -> Problem {
    invalid_field("costs", format!("`costs` is invalid: {why}."))
}

/// A 501 for a [`Checks`](tollgate_edge::Checks) that has only the basic operations.
pub(crate) fn unsupported(what: &str) -> Problem {
    let detail = format!("This server does not support {what}.");
    let (status, title) = (StatusCode::NOT_IMPLEMENTED, "Not implemented");
    Problem::new(status, "/problems/not-implemented", title, detail)
}

pub(crate) fn no_reservation() -> Problem {
    let detail = "No open reservation has this id. It was already settled or released, it has expired, \
        or its edge has stopped. An edge or a cluster of release 0.2.0 knows it only at the edge that made it.";
    let kind = "/problems/no-such-reservation";
    Problem::new(StatusCode::NOT_FOUND, kind, "No such reservation", detail)
}

/// A 503 for a call about a reservation whose edge has not answered.
pub(crate) fn reservation_unreachable() -> Problem {
    let detail = "The edge that holds this reservation did not answer, so the call may or may not have \
        taken effect. Repeat it, and give an extension the same Idempotency-Key each time.";
    let kind = "/problems/reservation-unreachable";
    try_again(kind, "Reservation unreachable", detail.to_owned())
}

/// A 503 for a new reservation at an edge that only waits for its open ones. It closes the connection,
/// so that a repeat can reach another edge.
pub(crate) fn shutting_down() -> Problem {
    let detail = "This edge is shutting down and makes no new reservations. Nothing was counted. \
        Retry soon, or use another edge.";
    let mut problem = try_again(
        "/problems/shutting-down",
        "Shutting down",
        detail.to_owned(),
    );
    let close = HeaderValue::from_static("close");
    problem.headers_mut().insert(header::CONNECTION, close);
    problem
}

/// A 503 for a report that the cluster has not confirmed.
pub(crate) fn report_unconfirmed() -> Problem {
    let detail = "The cluster did not confirm this report in time, so it may or may not be counted. \
        If it has an Idempotency-Key, repeat it with the same key.";
    try_again(
        "/problems/report-unconfirmed",
        "Report unconfirmed",
        detail.to_owned(),
    )
}

/// A 503 for a report whose key the cluster has no room to remember.
pub(crate) fn too_many_reports() -> Problem {
    let detail = format!(
        "The cluster already remembers {REPORT_KEYS_MAX} reports, so this one was not counted. Send it \
         again in the next hour, or without Idempotency-Key and `time`."
    );
    let (status, title) = (StatusCode::SERVICE_UNAVAILABLE, "Too many reports");
    Problem::new(status, "/problems/too-many-reports", title, detail)
}

pub(crate) fn idempotency_mismatch() -> Problem {
    let detail = "This Idempotency-Key was used for a different report of the same license, so this one \
        was not counted. Use a new key for each piece of work.";
    let (kind, title) = (
        "/problems/idempotency-mismatch",
        "The idempotency key is already in use",
    );
    Problem::new(StatusCode::CONFLICT, kind, title, detail)
}

fn try_again(kind: &'static str, title: &'static str, detail: String) -> Problem {
    let mut problem = Problem::new(StatusCode::SERVICE_UNAVAILABLE, kind, title, detail);
    problem.headers_mut().insert(header::RETRY_AFTER, 1.into());
    problem
}

/// A 503 for an edge that is already handling `limit` of `what`, such as "checks".
pub(crate) fn busy(limit: usize, what: &str) -> Problem {
    let detail =
        format!("This edge is already handling {limit} {what}. Retry soon, or use another edge.");
    try_again("/problems/busy", "Busy", detail)
}

/// A 503 for a caller that holds this much of something that all callers share, and gets no more.
pub(crate) fn no_room(held: usize, what: &str) -> Problem {
    let detail = format!(
        "The server has no room for this request beside your other {held} {what}. It was not counted. Try again shortly."
    );
    try_again("/problems/busy", "Busy", detail)
}

pub(crate) async fn no_such_path(uri: Uri) -> Problem {
    let path = cut(uri.path());
    let detail = format!("There is no endpoint at `{path}`. Use {ENDPOINTS}.");
    Problem::new(
        StatusCode::NOT_FOUND,
        "/problems/not-found",
        "Not found",
        detail,
    )
}

pub(crate) async fn no_such_method(method: Method, uri: Uri) -> Problem {
    let (method, path) = (cut(method.as_str()), cut(uri.path()));
    let detail = format!("`{path}` does not accept {method}. Use {ENDPOINTS}.");
    let (status, title) = (StatusCode::METHOD_NOT_ALLOWED, "Method not allowed");
    Problem::new(status, "/problems/method-not-allowed", title, detail)
}

/// Shortens a string from a request so that it can be quoted.
pub(crate) fn cut(text: &str) -> String {
    text.chars().take(QUOTED_CHARS_MAX).collect()
}
