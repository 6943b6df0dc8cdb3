//! Four-eyes approval: turns a change into a request, and applies it when another person approves.
//!
//! A request pins its change and the SHA-256 of its diff. An approval computes the diff again and
//! applies the change only if it is the same, so what is applied is what the approver saw.

use super::records::{ChangeRequest, Decision, Outcome};
use super::requests::{self, REQUEST_TTL_MS};
use super::tokens::TOKENS_MAX;
use super::{done, effects, policy, preview};
use crate::base::hex;
use crate::catalog::idempotency::Holder;
use crate::ledger::admin::{AdminLayer, execute};
use crate::ledger::tables::audit::NewAuditEntry;
use crate::protocol::access::{AccessReply, AdminRole, ResourceKinds};
use crate::protocol::admin::{AdminCommand, AdminReply, Change, items_hash};
use crate::protocol::audit::Action;
use crate::protocol::billing::BillingChange;
use crate::protocol::rules::Rule;
use serde_json::{Value, json};

/// Stores a change as a request if it needs approval. Returns `None` if it may be executed now.
pub(super) fn hold(ledger: &mut AdminLayer, command: &AdminCommand) -> Option<AdminReply> {
    let protected = policy::protected(ledger);
    if protected.is_empty() {
        return None;
    }
    let Change::Commit {
        upload,
        parts,
        hash,
    } = &command.change
    else {
        return request(ledger, command, &protected);
    };
    // An upload that is incomplete or has another hash is refused when it is executed.
    let upload = (command.principal.clone(), upload.clone());
    let items = ledger.catalog.staging.whole(&upload, *parts);
    let items = items.filter(|items| items_hash(items) == *hash)?;
    let whole = AdminCommand {
        change: Change::Apply { items },
        ..command.clone()
    };
    let reply = request(ledger, &whole, &protected)?;
    ledger.catalog.staging.drop_upload(&upload);
    Some(reply)
}

fn request(
    ledger: &mut AdminLayer,
    command: &AdminCommand,
    protected: &ResourceKinds,
) -> Option<AdminReply> {
    if effects::possible(ledger, &command.change).is_disjoint(protected) {
        return None;
    }
    let now = ledger.time();
    let diff = match preview::preview(ledger, command, now) {
        Ok(diff) => diff,
        Err(reply) => return Some(reply),
    };
    let kinds = &effects::actual(ledger, &command.change, &diff) & protected;
    if kinds.is_empty() {
        return None;
    }
    let request = ChangeRequest {
        id: ledger.meta.audit_head.0.saturating_add(1),
        kinds,
        author: command.principal.clone(),
        person: ledger.person_of(&command.principal),
        reason: command.reason.clone(),
        revision: ledger.catalog.revision(),
        created: now,
        expires: now.plus_ms(REQUEST_TTL_MS),
        records: u32::try_from(diff.len()).unwrap_or(u32::MAX),
        diff_sha256: preview::sha256(&diff),
        fingerprint: command.change.fingerprint(),
        bytes: requests::size_bytes(&command.change, &diff),
        decision: None,
        holder: ledger.holder_of(&command.principal).cloned(),
    };
    // Imports and write-offs of lost units are retried without an idempotency key.
    let is_same = |it: &&ChangeRequest| {
        it.is_pending(now)
            && (&it.author, it.fingerprint) == (&request.author, request.fingerprint)
            && preview::preview(ledger, command, it.created)
                .is_ok_and(|diff| preview::sha256(&diff) == it.diff_sha256)
    };
    if !is_new_amount(ledger, command)
        && let Some(earlier) = ledger.change_requests().find(is_same)
    {
        return Some(pending(earlier));
    }
    if let Err(problem) = requests::insert(ledger, &request, &command.change, diff) {
        return Some(AdminReply::Invalid(vec![problem]));
    }
    let values = (None, view(&request));
    record(ledger, command, Action::Create, request.id, values);
    Some(pending(&request))
}

/// True for a credit or an adjustment under a new idempotency key. Two of these add up, so an equal
/// request that is already pending is not the same one.
fn is_new_amount(ledger: &AdminLayer, command: &AdminCommand) -> bool {
    let adds_up = match &command.change {
        Change::AddCredit(_) => true,
        Change::Billing(change) => matches!(change.0, BillingChange::Correct { .. }),
        _ => false,
    };
    adds_up && command.idempotency_key.is_some() && ledger.follows(Rule::PersonalIdempotency)
}

fn pending(request: &ChangeRequest) -> AdminReply {
    AdminReply::from(AccessReply::Pending {
        request: request.id,
        kinds: request.kinds.clone(),
        expires_ms: request.expires.0,
        fingerprint: request.fingerprint,
    })
}

fn find_pending(ledger: &AdminLayer, id: u64) -> Result<ChangeRequest, AdminReply> {
    match ledger.change_request(id) {
        None => Err(AdminReply::NotFound(format!("change request {id}").into())),
        Some(request) if request.is_pending(ledger.time()) => Ok(request.clone()),
        Some(request) => {
            let status = request.status(ledger.time());
            let why = format!("change {id} is {status}, and only a pending one can be decided");
            Err(AccessReply::Undecidable(why).into())
        }
    }
}

fn wrong_role(request: &ChangeRequest, role: AdminRole) -> AdminReply {
    let roles = AdminRole::ALL.into_iter();
    let roles = roles.filter(|role| request.is_approved_by(*role));
    let roles: Vec<_> = roles.map(AdminRole::as_str).collect();
    let (id, roles, role) = (request.id, roles.join(" or "), role.as_str());
    let why = format!("deciding change {id} needs the role {roles}, but the caller has {role}");
    AccessReply::Forbidden(why).into()
}

pub(super) fn approve(
    ledger: &mut AdminLayer,
    command: &AdminCommand,
    id: u64,
    role: AdminRole,
) -> Result<AdminReply, AdminReply> {
    let request = find_pending(ledger, id)?;
    let approver = ledger.person_of(&command.principal);
    let approvers = [Some(&approver), ledger.holder_of(&command.principal)];
    let authors = [Some(&request.person), request.holder.as_ref()];
    if let Some(person) = authors
        .into_iter()
        .flatten()
        .find(|it| approvers.contains(&Some(it)))
    {
        let why = format!(
            "{person} requested change {id} and cannot approve it, whichever certificate or token is \
             used: another person must"
        );
        return Err(AccessReply::Forbidden(why).into());
    }
    if !request.is_approved_by(role) {
        return Err(wrong_role(&request, role));
    }
    let before = ledger.meta.audit_head.0;
    if let Err(why) = carry_out(ledger, &request) {
        decide(ledger, command, request, Outcome::Outdated, Value::Null);
        let why = format!("change {id} was not applied, because {why}. Request it again");
        return Err(AccessReply::Undecidable(why).into());
    }
    let last = ledger.meta.audit_head.0;
    let entries = json!({ "first": before.saturating_add(1), "last": last });
    decide(ledger, command, request, Outcome::Approved, entries);
    let changed = usize::try_from(last.saturating_sub(before));
    Ok(done(ledger, changed.unwrap_or(usize::MAX)))
}

/// Applies a request's change in its author's name, or says why that is no longer right.
fn carry_out(ledger: &mut AdminLayer, request: &ChangeRequest) -> Result<(), String> {
    let command = AdminCommand {
        principal: request.author.clone(),
        idempotency_key: None,
        base_revision: None,
        reason: request.reason.clone(),
        change: requests::take_change(ledger, request.id),
    };
    // A token that has merely expired, such as that of a CI job, leaves its requests standing.
    let token = ledger.token_of(&request.author);
    let chain = std::iter::successors(token, |token| ledger.token(token.parent.as_ref()?));
    if chain.take(TOKENS_MAX).any(|token| token.revoked.is_some()) {
        return Err(
            "the token that requested it, or one that created that token, was revoked".to_owned(),
        );
    }
    // A request does not name its certificate, so any that may be its author's counts.
    let mut later = ledger
        .revocations()
        .filter(|(_, it)| it.time >= request.created);
    if later.any(|(_, it)| {
        it.holder
            .as_ref()
            .is_none_or(|it| it.name == request.person)
    }) {
        return Err("a certificate that may have requested it was revoked".to_owned());
    }
    drop(later);
    let diff = preview::preview(ledger, &command, request.created).map_err(|it| refusal(&it))?;
    // The request's kinds decide which roles may approve it.
    let protected = &effects::actual(ledger, &command.change, &diff) & &policy::protected(ledger);
    if !protected.is_subset(&request.kinds) {
        return Err("the approval policy now covers more of it".to_owned());
    }
    if preview::sha256(&diff) != request.diff_sha256 {
        let mut pairs = ledger.pinned_diff(request.id).zip(&diff);
        let differing = pairs.find(|(pinned, new)| pinned != new);
        let what = differing.map_or("a record in it", |(pinned, _)| &pinned.resource);
        return Err(format!("its diff would now differ: {what} has changed"));
    }
    let head = ledger.meta.audit_head;
    let reply = execute(ledger, &command);
    // Every change that takes effect leaves an audit entry.
    if ledger.meta.audit_head == head {
        return Err(refusal(&reply));
    }
    if let AdminReply::CreditAdded { credit, .. } = reply {
        let replies = &mut ledger.catalog.replies;
        replies.hand_over(&Holder::Request(request.id), &Holder::Credit(credit));
    }
    Ok(())
}

fn refusal(reply: &AdminReply) -> String {
    match reply {
        AdminReply::Invalid(problems) if !problems.is_empty() => {
            let first: String = problems.iter().take(1).map(ToString::to_string).collect();
            format!("it is now invalid ({first})")
        }
        AdminReply::NotFound(what) => format!("there is no {what} any more"),
        AdminReply::Held { .. } => "its units may be in use again".to_owned(),
        _ => "it would no longer have its effect".to_owned(),
    }
}

pub(super) fn reject(
    ledger: &mut AdminLayer,
    command: &AdminCommand,
    id: u64,
    role: AdminRole,
) -> Result<AdminReply, AdminReply> {
    let request = find_pending(ledger, id)?;
    // A person's read-only token must not be able to withdraw what that person requested.
    let is_own = request.author == command.principal && role != AdminRole::Viewer;
    if !is_own && !request.is_approved_by(role) {
        return Err(wrong_role(&request, role));
    }
    requests::take_change(ledger, id);
    decide(ledger, command, request, Outcome::Rejected, Value::Null);
    Ok(done(ledger, 0))
}

/// Ends a request. `entries` names the audit entries that its change has made.
fn decide(
    ledger: &mut AdminLayer,
    command: &AdminCommand,
    mut request: ChangeRequest,
    outcome: Outcome,
    entries: Value,
) {
    let (before, person) = (view(&request), ledger.person_of(&command.principal));
    let mut after = before.clone();
    after["status"] = json!(outcome);
    after["decided_by"] = json!(person);
    after["entries"] = entries;
    let values = (Some(before), after);
    record(ledger, command, Action::Update, request.id, values);
    request.decision = Some(Decision {
        outcome,
        person,
        time: ledger.time(),
        reason: command.reason.clone(),
    });
    requests::put(ledger, request);
}

/// A pending request for the audit log.
fn view(request: &ChangeRequest) -> Value {
    let mut view = json!({
        "status": "pending",
        "requested_by": request.person,
        "kinds": request.kinds,
        "records": request.records,
        "diff_sha256": hex::encode(&request.diff_sha256),
        "revision": request.revision.to_string(),
        "expires": request.expires.0,
    });
    if let Some(holder) = &request.holder {
        view["holder"] = json!(holder);
    }
    view
}

fn record(
    ledger: &mut AdminLayer,
    command: &AdminCommand,
    action: Action,
    id: u64,
    (before, after): (Option<Value>, Value),
) {
    let revision = ledger.catalog.revision();
    ledger.append_audit_entry(NewAuditEntry {
        principal: &command.principal,
        reason: &command.reason,
        action,
        resource: format!("change/{id}"),
        before,
        after: Some(after),
        revision,
    });
}
