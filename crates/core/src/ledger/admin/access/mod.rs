//! Who may administer the cluster: admin tokens, revoked certificates, four-eyes approval, and who
//! has used the API. The sessions of the customer portal are kept here too.
//!
//! The node authenticates callers and checks their role against the route. The rules that depend on
//! replicated state are enforced here, so that a node with an old replica cannot bypass them.

mod api_use;
mod approvals;
mod certificates;
mod effects;
mod kinds;
mod policy;
mod portal;
mod portal_keys;
mod preview;
mod records;
mod requests;
mod tokens;

pub use api_use::API_USES_MAX;
pub use records::{
    AccessKey, AccessRecord, ApiUse, ChangeRequest, Decision, Difference, Outcome, Policy,
    PortalDay, PortalSession, Revocation, Token,
};
pub(crate) use records::{AccessTable, table};
pub use requests::{
    REQUEST_BYTES_MAX, REQUEST_RECORDS_MAX, REQUEST_TTL_MS, REQUESTS_BYTES_MAX, REQUESTS_MAX,
    REQUESTS_PER_PERSON_MAX,
};
pub use tokens::{TOKEN_LIFETIME_MS_MAX, TOKEN_NAME_BYTES_MAX, TOKENS_MAX, TOKENS_PER_PERSON_MAX};

use super::AdminLayer;
use crate::ledger::tables::audit::NewAuditEntry;
use crate::protocol::access::{AccessChange, AccessReply};
use crate::protocol::admin::{AdminCommand, AdminReply, Change};
use crate::protocol::audit::Action;
use serde_json::{Value, json};
use std::convert::identity;

/// Returns the reply to a command that must not be executed now.
///
/// A ledger below cluster version 3 has no tokens and no policy, so it lets every command pass.
pub(super) fn intercept(ledger: &mut AdminLayer, command: &AdminCommand) -> Option<AdminReply> {
    // A backup has already happened, so it is recorded even if its token has ended since.
    if matches!(&command.change, Change::Access(it) if matches!(it.0, AccessChange::NoteBackup { .. }))
    {
        return None;
    }
    let token = ledger.token_of(&command.principal);
    if token.is_some_and(|token| !token.is_active(ledger.time())) {
        let why = "the token has expired or was revoked".to_owned();
        return Some(AccessReply::Forbidden(why).into());
    }
    approvals::hold(ledger, command)
}

pub(super) fn apply(
    ledger: &mut AdminLayer,
    command: &AdminCommand,
    change: &AccessChange,
) -> AdminReply {
    match change {
        AccessChange::CreateToken(new) => tokens::create(ledger, command, new),
        AccessChange::RevokeToken { id, caller_role } => {
            tokens::revoke(ledger, command, id, *caller_role)
        }
        AccessChange::NoteUse { caller_role } => {
            api_use::note(ledger, &command.principal, *caller_role);
            unchanged(ledger)
        }
        AccessChange::NoteBackup { id, node, began } => {
            let after = json!({ "node": node, "began": began });
            audit(
                ledger,
                command,
                Action::Create,
                format!("backup/{id}"),
                after,
            );
            done(ledger, 1)
        }
        AccessChange::RevokeCertificate { serial, holder } => {
            certificates::revoke(ledger, command, serial, holder.as_ref())
        }
        AccessChange::AdoptEdges => match ledger.cluster_id() {
            None => AdminReply::NotFound("id of this cluster yet".into()),
            Some(cluster) if cluster.adopts_edges => unchanged(ledger),
            Some(cluster) => {
                let after = json!({ "cluster_id": cluster.id.to_string(), "adopts_edges": true });
                audit(
                    ledger,
                    command,
                    Action::Update,
                    "cluster/edges".to_owned(),
                    after,
                );
                ledger.adopt_edges();
                done(ledger, 1)
            }
        },
        AccessChange::Portal(id, change) => {
            portal::apply(ledger, command, id, change).unwrap_or_else(identity)
        }
        AccessChange::EndPortalSessions(customer) => portal::end_all(ledger, command, customer),
        AccessChange::SetPolicy(kinds) => policy::set(ledger, command, kinds),
        AccessChange::Approve {
            request,
            caller_role,
        } => approvals::approve(ledger, command, *request, *caller_role).unwrap_or_else(identity),
        AccessChange::Reject {
            request,
            caller_role,
        } => approvals::reject(ledger, command, *request, *caller_role).unwrap_or_else(identity),
    }
}

/// Appends an audit entry that has no former state.
fn audit(
    ledger: &mut AdminLayer,
    command: &AdminCommand,
    action: Action,
    resource: String,
    after: Value,
) {
    let revision = ledger.catalog.revision();
    ledger.append_audit_entry(NewAuditEntry {
        principal: &command.principal,
        reason: &command.reason,
        action,
        resource,
        before: None,
        after: Some(after),
        revision,
    });
}

fn unchanged(ledger: &AdminLayer) -> AdminReply {
    let revision = ledger.catalog.revision();
    AdminReply::Unchanged { revision }
}

fn done(ledger: &AdminLayer, changed: usize) -> AdminReply {
    AdminReply::Done {
        revision: ledger.catalog.revision(),
        changed: u32::try_from(changed).unwrap_or(u32::MAX),
    }
}
