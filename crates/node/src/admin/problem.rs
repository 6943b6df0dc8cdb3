//! The error responses of the admin API. Each says what was found, what was expected and what to
//! do.

use crate::raft::members::MemberRefusal;
use axum::http::{Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use std::time::Duration;
use tollgate_core::base::ids::{NodeId, Revision, Units};
use tollgate_core::ledger::billing::orders::CreditedOrder;
use tollgate_core::model;
use tollgate_core::model::account::AccountId;
use tollgate_core::protocol::access::AdminRole;
use tollgate_core::protocol::credit::NewCredit;
use tollgate_core::quota::issuer::Holdings;

pub(super) use tollgate_http::Problem;

/// The longest text of a rejection that is repeated. It may quote the request.
const REJECTION_BYTES_MAX: usize = 4096;

/// The request cannot be parsed or is missing something.
pub(super) fn malformed(detail: impl Into<String>) -> Problem {
    let title = "The request is malformed";
    Problem::new(
        StatusCode::BAD_REQUEST,
        "/problems/malformed",
        title,
        detail,
    )
}

/// One field of the request has an invalid value.
pub(super) fn field(field: &str, found: &str, expected: &str) -> Problem {
    malformed(format!("`{field}`: found `{found}`, expected {expected}"))
}

/// The change breaks the rules of the catalog. All violations are listed at once.
pub(super) fn invalid(problems: &[model::problem::Problem]) -> Problem {
    let detail = match problems {
        [one] => one.to_string(),
        more => format!("{} problems; nothing was changed", more.len()),
    };
    let problems: Vec<_> = problems.iter().map(ToString::to_string).collect();
    let title = "The change is invalid";
    Problem::new(
        StatusCode::UNPROCESSABLE_ENTITY,
        "/problems/invalid",
        title,
        detail,
    )
    .with("problems", problems)
}

/// The request names something that does not exist.
pub(super) fn not_found(what: impl std::fmt::Display) -> Problem {
    let detail = format!("there is no {what}");
    let title = "Not found";
    Problem::new(StatusCode::NOT_FOUND, "/problems/not-found", title, detail)
}

/// The request would create something that exists.
pub(super) fn exists(what: impl std::fmt::Display) -> Problem {
    let detail = format!("the {what} exists already: update it, or choose another id");
    let title = "The resource exists already";
    Problem::new(StatusCode::CONFLICT, "/problems/exists", title, detail)
}

/// Turns the plain text with which axum rejects a path or a query into a problem document.
pub(super) async fn of_rejection(response: Response) -> Response {
    let kind = response.headers().get(header::CONTENT_TYPE);
    let is_text = kind.is_some_and(|kind| kind.as_bytes().starts_with(b"text/plain"));
    if !is_text || !response.status().is_client_error() {
        return response;
    }
    let text = axum::body::to_bytes(response.into_body(), REJECTION_BYTES_MAX).await;
    let detail = match &text {
        Ok(text) => String::from_utf8_lossy(text),
        Err(_) => "the path or the query is invalid".into(),
    };
    malformed(detail).into_response()
}

/// The catalog has changed since the revision in the request's `If-Match` header.
pub(super) fn conflict(expected: Revision, current: Revision) -> Problem {
    let detail = format!(
        "the catalog is at revision {current}, but the request was made for {expected}: review \
         the current catalog and try again"
    );
    let title = "The catalog has changed";
    Problem::new(
        StatusCode::PRECONDITION_FAILED,
        "/problems/conflict",
        title,
        detail,
    )
    .with("expected", expected.to_string())
    .with("current", current.to_string())
}

/// The idempotency key was already used for a different request.
pub(super) fn idempotency() -> Problem {
    let detail =
        "this Idempotency-Key was used for a different request: use a new key for each new change";
    let title = "The idempotency key is already in use";
    Problem::new(
        StatusCode::CONFLICT,
        "/problems/idempotency-mismatch",
        title,
        detail,
    )
}

/// The order of a new credit was already used for other units or another meter.
pub(super) fn order_mismatch(new: &NewCredit, known: &CreditedOrder) -> Problem {
    let detail = format!(
        "this order gave license {} credit {} with {} units of {}, but the request asks for {} \
         units of {}. Nothing was added: give each purchase an order of its own",
        new.license, known.credit, known.units, known.meter, new.units, new.meter
    );
    let title = "The order already has a different credit";
    Problem::new(
        StatusCode::CONFLICT,
        "/problems/order-mismatch",
        title,
        detail,
    )
    .with("credit", known.credit)
}

/// A write-off was refused because its units may still be in use.
fn units_held(detail: String) -> Problem {
    let title = "The units may still be in use";
    Problem::new(StatusCode::CONFLICT, "/problems/units-held", title, detail)
}

/// The issuer or an edge may still spend or return the units that were to be written off.
pub(super) fn held(
    account: &AccountId,
    out: Units,
    holdings: &Holdings,
    stranded: Units,
) -> Problem {
    let Holdings {
        pool,
        edges,
        silent,
    } = *holdings;
    let mut detail = format!(
        "{account} has {out} units outstanding, of which at most {stranded} may be written off \
         now: the issuer has {pool}, connected edges hold {edges}"
    );
    if silent > 0 {
        detail.push_str(&format!(
            ", and edges that disconnected within the last ten minutes may hold up to {silent}: \
             restart them with their journals, or wait"
        ));
    }
    units_held(detail)
        .with("out", out)
        .with("stranded", stranded)
        .with("pool", pool)
        .with("edges", edges)
        .with("silent", silent)
}

/// A connected edge did not report in time how many units it holds.
pub(super) fn untold(account: &AccountId, waited: Duration) -> Problem {
    units_held(format!(
        "not every connected edge reported within {waited:?} how many units of {account} it holds. \
         An edge that has died counts as connected for a few seconds, so try again shortly"
    ))
}

/// The account changed between counting its stranded units and writing them off.
pub(super) fn counted_again(out: Units, stranded: Units) -> Problem {
    let detail = format!(
        "some of the account's units were written off, used or returned while they were being \
         counted, so only {stranded} of the {out} outstanding units can be written off. Nothing \
         was changed; repeat the request to count again"
    );
    units_held(detail)
        .with("out", out)
        .with("stranded", stranded)
}

/// Only `node` can handle this request, and nothing was changed. `why` describes its role.
pub(super) fn misdirected(node: NodeId, why: &str) -> Problem {
    let detail = format!("node {node} {why}: send the request to that node");
    let title = "Another node must handle this request";
    Problem::new(
        StatusCode::MISDIRECTED_REQUEST,
        "/problems/misdirected",
        title,
        detail,
    )
}

/// The membership change is not allowed, and nothing was changed.
pub(super) fn members(refusal: &MemberRefusal) -> Problem {
    let detail = refusal.to_string();
    let title = "The membership cannot be changed";
    Problem::new(StatusCode::CONFLICT, "/problems/members", title, detail)
}

/// A node does not support a cluster version or did not say so, and nothing was changed.
pub(super) fn cluster_version(detail: String) -> Problem {
    let title = "Not every node supports the cluster version";
    Problem::new(
        StatusCode::CONFLICT,
        "/problems/cluster-version",
        title,
        detail,
    )
}

/// The body is larger than `limit` bytes.
pub(super) fn too_large(limit: usize) -> Problem {
    let detail = format!(
        "the body is larger than {limit} bytes: split the file and apply the parts in order, so \
         that each resource exists before another refers to it. `tollgate apply` does that for you"
    );
    let title = "The body is too large";
    Problem::new(
        StatusCode::PAYLOAD_TOO_LARGE,
        "/problems/too-large",
        title,
        detail,
    )
}

/// The caller's role does not allow this request.
pub(super) fn forbidden(
    peer: &dyn std::fmt::Display,
    found: &str,
    needed: &[AdminRole],
) -> Problem {
    let names: Vec<&str> = needed.iter().map(|role| role.as_str()).collect();
    let detail = format!(
        "this needs the role {}; found {peer}, of role {found}",
        names.join(" or ")
    );
    let title = "The role does not allow this";
    Problem::new(StatusCode::FORBIDDEN, "/problems/forbidden", title, detail)
        .with("needed", names)
        .with("found", found)
}

/// The path exists, but not for this method.
pub(super) fn method(method: &Method, path: &str) -> Problem {
    let detail = format!("{path} does not accept {method}");
    let title = "The method is not allowed";
    Problem::new(
        StatusCode::METHOD_NOT_ALLOWED,
        "/problems/method-not-allowed",
        title,
        detail,
    )
}

/// The cluster cannot answer now. A change may or may not have been made.
pub(super) fn unavailable(detail: impl Into<String>) -> Problem {
    let title = "The cluster is unavailable";
    Problem::new(
        StatusCode::SERVICE_UNAVAILABLE,
        "/problems/unavailable",
        title,
        detail,
    )
}

/// The request was not answered within `limit`.
pub(super) fn late(limit: Duration) -> Problem {
    let detail = format!(
        "no answer within {limit:?}; the change may have been made, so repeat the request with \
         the same Idempotency-Key"
    );
    let title = "The request took too long";
    Problem::new(
        StatusCode::GATEWAY_TIMEOUT,
        "/problems/timeout",
        title,
        detail,
    )
}

/// The node hit a bug or an unexpected failure.
pub(super) fn internal(detail: impl Into<String>) -> Problem {
    let title = "Internal error";
    Problem::new(
        StatusCode::INTERNAL_SERVER_ERROR,
        "/problems/internal",
        title,
        detail,
    )
}
