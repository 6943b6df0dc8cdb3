//! The approval policy, which names the kinds of resource whose changes need a second person.

use super::records::{AccessKey, AccessRecord, Policy};
use super::{done, unchanged};
use crate::base::tagged::Tagged;
use crate::ledger::admin::AdminLayer;
use crate::ledger::tables::audit::NewAuditEntry;
use crate::protocol::access::{ResourceKind, ResourceKinds};
use crate::protocol::admin::{AdminCommand, AdminReply};
use crate::protocol::audit::Action;
use serde_json::json;

/// The policy's name in the audit log.
pub(super) const RESOURCE: &str = "approval_policy";

impl AdminLayer {
    /// The kinds of resource that the approval policy names.
    #[must_use]
    pub fn approval_policy(&self) -> ResourceKinds {
        match self.access.get(&AccessKey::Policy) {
            Some(AccessRecord::Policy(policy)) => policy.kinds.clone(),
            _ => ResourceKinds::new(),
        }
    }
}

/// The kinds that need approval. A policy protects itself, or one person could turn it off.
pub(super) fn protected(ledger: &AdminLayer) -> ResourceKinds {
    let mut kinds = ledger.approval_policy();
    if !kinds.is_empty() {
        kinds.insert(ResourceKind::Policy);
    }
    kinds
}

pub(super) fn set(
    ledger: &mut AdminLayer,
    command: &AdminCommand,
    kinds: &ResourceKinds,
) -> AdminReply {
    let before = ledger.approval_policy();
    if before == *kinds {
        return unchanged(ledger);
    }
    let revision = ledger.catalog.revision();
    ledger.append_audit_entry(NewAuditEntry {
        principal: &command.principal,
        reason: &command.reason,
        action: Action::Update,
        resource: RESOURCE.to_owned(),
        before: Some(json!({ "kinds": before })),
        after: Some(json!({ "kinds": kinds })),
        revision,
    });
    let kinds = kinds.clone();
    let record = AccessRecord::Policy(Tagged(Policy { kinds }));
    ledger.access.put(AccessKey::Policy, record);
    done(ledger, 1)
}
