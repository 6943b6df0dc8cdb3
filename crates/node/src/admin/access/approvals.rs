//! The routes for change requests and the approval policy. The ledger enforces their rules.

use super::kind_names;
use crate::admin::AdminState;
use crate::admin::changes::{About, catch_up, judged, read, submit};
use crate::admin::listings::page_limit;
use crate::admin::problem::{self, Problem};
use crate::admin::roles::Caller;
use axum::Json;
use axum::body::Body;
use axum::extract::{Extension, Path, Query, State};
use axum::http::HeaderMap;
use serde::Deserialize;
use serde_json::Value;
use std::sync::Arc;
use tollgate_api::access::{
    self as api, AccessReason, ApprovalPolicy, ChangeDifference, ChangeRequests, PendingChange,
    SetApprovalPolicy,
};
use tollgate_core::base::hex;
use tollgate_core::base::ids::Revision;
use tollgate_core::base::time::LedgerTime;
use tollgate_core::ledger::admin::access::{ChangeRequest, Difference};
use tollgate_core::protocol::access::{AccessChange, AdminRole, ResourceKind, ResourceKinds};
use utoipa::IntoParams;

const STATUSES: [&str; 5] = ["pending", "approved", "rejected", "expired", "outdated"];

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct ChangePage {
    /// Only the requests with this status.
    #[param(pattern = "^(pending|approved|rejected|expired|outdated)$")]
    status: Option<String>,
    /// The `next` of the previous page.
    after: Option<u64>,
    /// The most requests to return. The default is 100.
    #[param(minimum = 1, maximum = 1000)]
    limit: Option<usize>,
}

/// List change requests
#[utoipa::path(get, path = "/admin/v1/changes", tag = "approvals", operation_id = "list_changes",
    params(ChangePage),
    responses((status = 200, description = "A page of requests.", body = ChangeRequests)))]
pub(super) async fn list(
    State(state): State<Arc<AdminState>>,
    Query(query): Query<ChangePage>,
) -> Result<Json<ChangeRequests>, Problem> {
    let (limit, status) = (page_limit(query.limit)?, query.status.as_deref());
    if let Some(unknown) = status.filter(|status| !STATUSES.contains(status)) {
        let expected = format!("one of {}", STATUSES.join(", "));
        return Err(problem::field("status", unknown, &expected));
    }
    let ledger = state.ledger.read();
    let mut wanted = (ledger.change_requests().rev())
        .filter(|it| query.after.is_none_or(|after| it.id < after))
        .filter(|it| status.is_none_or(|status| it.status(ledger.time()) == status));
    let page = wanted.by_ref().take(limit);
    let changes: Vec<_> = page.map(|it| describe(it, ledger.time())).collect();
    let next = wanted.next().and(changes.last());
    let next = next.map(|last| last.id.to_string());
    Ok(Json(ChangeRequests { changes, next }))
}

/// Show a change request with its diff
#[utoipa::path(get, path = "/admin/v1/changes/{id}", tag = "approvals", operation_id = "get_change",
    params(("id" = u64, Path, description = "The request's id.")),
    responses((status = 200, description = "The request.", body = api::ChangeRequest)))]
pub(super) async fn show(
    State(state): State<Arc<AdminState>>,
    Path(id): Path<String>,
) -> Result<Json<api::ChangeRequest>, Problem> {
    let id = request_id(&id)?;
    if state.ledger.read().change_request(id).is_none() {
        catch_up(&*state.consensus).await?;
    }
    let (request, diff): (_, Vec<_>) = {
        let ledger = state.ledger.read();
        let request = ledger.change_request(id).ok_or_else(|| not_found(id))?;
        let diff = ledger.pinned_diff(id).cloned();
        (describe(request, ledger.time()), diff.collect())
    };
    let diff = Some(diff.iter().map(difference).collect());
    Ok(Json(api::ChangeRequest { diff, ..request }))
}

/// Approve a change request
///
/// The change is applied if the caller is another person than its author, and its diff is still the
/// pinned one. If the diff would differ, the response is 409 and the request becomes `outdated`.
#[utoipa::path(post, path = "/admin/v1/changes/{id}/approve", tag = "approvals",
    operation_id = "approve_change",
    params(("id" = u64, Path, description = "The request's id.")),
    request_body = AccessReason,
    responses((status = 200, description = "The change was applied.", body = api::ChangeRequest)))]
pub(super) async fn approve(
    State(state): State<Arc<AdminState>>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    headers: HeaderMap,
    body: Body,
) -> Result<Decided, Problem> {
    let approve = |request, caller_role| AccessChange::Approve {
        request,
        caller_role,
    };
    decide(&state, (&caller, &headers), &id, body, approve).await
}

/// Reject a change request
///
/// Whoever could approve a request may reject it, and its author may withdraw it.
#[utoipa::path(post, path = "/admin/v1/changes/{id}/reject", tag = "approvals",
    operation_id = "reject_change",
    params(("id" = u64, Path, description = "The request's id.")),
    request_body = AccessReason,
    responses((status = 200, description = "The request was rejected.", body = api::ChangeRequest)))]
pub(super) async fn reject(
    State(state): State<Arc<AdminState>>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    headers: HeaderMap,
    body: Body,
) -> Result<Decided, Problem> {
    let reject = |request, caller_role| AccessChange::Reject {
        request,
        caller_role,
    };
    decide(&state, (&caller, &headers), &id, body, reject).await
}

type Decided = (Extension<Revision>, Json<api::ChangeRequest>);

async fn decide(
    state: &AdminState,
    (caller, headers): (&Caller, &HeaderMap),
    id: &str,
    body: Body,
    decision: fn(u64, AdminRole) -> AccessChange,
) -> Result<Decided, Problem> {
    let request: AccessReason = read(body).await?;
    let (about, id) = (
        About::new(caller, headers, request.reason)?,
        request_id(id)?,
    );
    let change = decision(id, caller.admin_role()?);
    let (revision, _) = judged(submit(state, about.command(change.into())).await?)?;
    let find = || {
        let ledger = state.ledger.read();
        let request = ledger.change_request(id).filter(|it| it.decision.is_some());
        request.map(|request| describe(request, ledger.time()))
    };
    if find().is_none() {
        catch_up(&*state.consensus).await?;
    }
    let decided = find().ok_or_else(|| not_found(id))?;
    Ok((Extension(revision), Json(decided)))
}

/// Show which kinds of resource need approval
#[utoipa::path(get, path = "/admin/v1/approval-policy", tag = "approvals",
    operation_id = "get_approval_policy",
    responses((status = 200, description = "The policy.", body = ApprovalPolicy)))]
pub(super) async fn policy(State(state): State<Arc<AdminState>>) -> Json<ApprovalPolicy> {
    Json(describe_policy(&state.ledger.read().approval_policy()))
}

/// Replace the approval policy
///
/// While any kind needs approval, so does this.
#[utoipa::path(put, path = "/admin/v1/approval-policy", tag = "approvals",
    operation_id = "set_approval_policy",
    request_body = SetApprovalPolicy,
    responses(
        (status = 200, description = "The new policy.", body = ApprovalPolicy),
        (status = 202, description = "The change waits for approval.", body = PendingChange),
    ))]
pub(super) async fn set_policy(
    State(state): State<Arc<AdminState>>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<ApprovalPolicy>, Problem> {
    let request: SetApprovalPolicy = read(body).await?;
    let about = About::new(&caller, &headers, request.reason)?;
    let kind = |name: &String| {
        let known = ResourceKind::SELECTABLE;
        (known.into_iter().find(|kind| kind.as_str() == name)).ok_or_else(|| {
            let expected = format!("some of {}", known.map(ResourceKind::as_str).join(", "));
            problem::field("kinds", name, &expected)
        })
    };
    let kinds: ResourceKinds = request.kinds.iter().map(kind).collect::<Result<_, _>>()?;
    let change = AccessChange::SetPolicy(kinds.clone());
    judged(submit(&state, about.command(change.into())).await?)?;
    Ok(Json(describe_policy(&kinds)))
}

fn describe_policy(kinds: &ResourceKinds) -> ApprovalPolicy {
    ApprovalPolicy {
        kinds: kind_names(kinds),
        available: kind_names(&ResourceKind::SELECTABLE.into()),
    }
}

fn request_id(text: &str) -> Result<u64, Problem> {
    let expected = "the number of a change request";
    (text.parse()).map_err(|_| problem::field("id", text, expected))
}

fn not_found(id: u64) -> Problem {
    problem::not_found(format!("change request {id}"))
}

fn describe(request: &ChangeRequest, now: LedgerTime) -> api::ChangeRequest {
    let roles = AdminRole::ALL.into_iter();
    let roles = roles.filter(|role| request.is_approved_by(*role));
    let decision = request.decision.as_ref();
    api::ChangeRequest {
        id: request.id,
        status: request.status(now).to_owned(),
        kinds: kind_names(&request.kinds),
        approver_roles: roles.map(|role| role.as_str().to_owned()).collect(),
        author: request.author.to_string(),
        person: request.person.to_string(),
        holder: request.holder.as_ref().map(ToString::to_string),
        reason: request.reason.to_string(),
        revision: request.revision.to_string(),
        created_ms: request.created.0,
        expires_ms: request.expires.0,
        records: request.records,
        diff_sha256: hex::encode(&request.diff_sha256),
        decided_by: decision.map(|it| it.person.to_string()),
        decided_ms: decision.map(|it| it.time.0),
        decision_reason: decision.map(|it| it.reason.to_string()),
        diff: None,
    }
}

fn difference(entry: &Difference) -> ChangeDifference {
    let value = |text: &Option<Arc<str>>| match text.as_deref() {
        Some(text) => serde_json::from_str(text).unwrap_or_else(|_| text.into()),
        None => Value::Null,
    };
    ChangeDifference {
        action: entry.action.as_str().to_owned(),
        resource: entry.resource.to_string(),
        before: value(&entry.before),
        after: value(&entry.after),
    }
}
