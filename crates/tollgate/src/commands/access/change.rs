//! `tollgate change`: lists, shows, approves and rejects change requests, and sets the policy.

use super::{PAGE, time, typed};
use crate::admin::client::AdminClient;
use crate::admin::diff;
use crate::admin::responses::{filtered, pages};
use crate::cli::args::{Approval, ChangeArgs, Decide, PolicyArgs};
use crate::cli::output::{Failure, OutputFormat, number, show, table};
use crate::commands::change::{post, send};
use hyper::Method;
use serde_json::json;
use tollgate_api::access::{ApprovalPolicy, ChangeRequest, SetApprovalPolicy};

const PATH: &str = "/admin/v1/changes";
const POLICY_PATH: &str = "/admin/v1/approval-policy";

/// Runs the command.
///
/// # Errors
/// Fails with the node's error message.
pub async fn run(format: OutputFormat, command: &Approval) -> Result<(), Failure> {
    match command {
        Approval::List { all, admin } => {
            let client = AdminClient::from_args(admin).await?;
            let path = filtered(PATH, &[("status", (!all).then_some("pending"))]);
            let rows = pages(&client, &path, "changes", PAGE).await?;
            let requests: Vec<ChangeRequest> = typed(rows.into())?;
            show(format, &requests, |requests| to_table(requests))
        }
        Approval::Show { id, admin } => {
            let client = AdminClient::from_args(admin).await?;
            let request: ChangeRequest = client.get(&format!("{PATH}/{id}")).await?;
            show(format, &request, to_text)
        }
        Approval::Approve(args) => show(format, &decide("approve", args).await?, |done| {
            let records = diff::records(done.records.into());
            format!("change {} is approved: {records} changed", done.id)
        }),
        Approval::Reject(args) => show(format, &decide("reject", args).await?, |done| {
            format!("change {} is rejected", done.id)
        }),
        Approval::Policy(args) => show(format, &policy(args).await?, |policy| {
            match policy.kinds.as_slice() {
                [] => "no change needs approval".to_owned(),
                kinds => format!(
                    "changes to these need approval: {}, and this policy",
                    kinds.join(", ")
                ),
            }
        }),
    }
}

async fn decide(verb: &str, args: &Decide) -> Result<ChangeRequest, Failure> {
    let client = AdminClient::from_args(&args.admin).await?;
    let path = format!("{PATH}/{}/{verb}", args.id);
    let body = json!({ "reason": args.change.reason });
    typed(post(&client, &path, &args.change, &body).await?)
}

async fn policy(args: &PolicyArgs) -> Result<ApprovalPolicy, Failure> {
    let client = AdminClient::from_args(&args.admin).await?;
    let Some(reason) = &args.reason else {
        return client.get(POLICY_PATH).await;
    };
    let change = ChangeArgs {
        reason: reason.clone(),
        idempotency_key: args.idempotency_key.clone(),
        base_revision: None,
    };
    let body = json!(SetApprovalPolicy {
        kinds: args.require.clone(),
        reason: Some(reason.clone()),
    });
    typed(send(&client, Method::PUT, POLICY_PATH, &change, &body).await?)
}

fn to_table(requests: &[ChangeRequest]) -> String {
    if requests.is_empty() {
        return "there are no change requests to show".to_owned();
    }
    let rows = requests.iter().map(|request| {
        vec![
            request.id.to_string(),
            request.status.clone(),
            time(request.created_ms),
            request.person.clone(),
            request.kinds.join(", "),
            number(request.records.into()),
            request.reason.clone(),
        ]
    });
    let head = [
        "change",
        "status",
        "requested",
        "by",
        "kinds",
        "records",
        "why",
    ];
    table(&head, rows)
}

fn to_text(request: &ChangeRequest) -> String {
    let ChangeRequest {
        id,
        status,
        person,
        author,
        reason,
        revision,
        ..
    } = request;
    let (created, hash) = (time(request.created_ms), &request.diff_sha256);
    let last = match (&request.decided_by, request.decided_ms) {
        (Some(person), Some(at)) => {
            let reason = request.decision_reason.as_deref().unwrap_or_default();
            format!("decided    by {person} at {}: {reason}", time(at))
        }
        _ => format!(
            "needs      another person with the role {} by {}",
            request.approver_roles.join(" or "),
            time(request.expires_ms)
        ),
    };
    // An approver must see every record, so the diff is not cut short as it is for `apply`.
    let lines: String = (request.diff.iter().flatten())
        .map(|entry| diff::lines(&json!({ "diff": [entry] })))
        .collect();
    format!(
        "change {id} is {status}\n  requested  by {person} as {author} at {created}: {reason}\n  \
         pinned     at revision {revision}, with the diff {hash}\n  {last}\n\n{}",
        lines.trim_end()
    )
}
