//! Raises the cluster version, and rejects changes that need a higher one.

use super::AdminLayer;
use crate::base::ids::Boot;
use crate::ledger::tables::audit::NewAuditEntry;
use crate::model::problem::Problem;
use crate::protocol::admin::{AdminCommand, AdminReply, Change};
use crate::protocol::audit::Action;
use crate::protocol::rules::Rule;
use serde_json::json;

impl AdminLayer {
    /// True until the first node names its pepper or gets a boot number. Until then the cluster has
    /// served nobody, and its founders choose the version at which it starts.
    #[must_use]
    pub fn is_unused(&self) -> bool {
        self.pepper().is_none() && self.meta.last_boot == Boot(0)
    }

    /// Explains why a change cannot be made at the present cluster version, if that is so.
    ///
    /// A node must call this before it proposes the change, because an older node could not even
    /// decode it. The version never falls, so a change that passes once always passes.
    #[must_use]
    pub fn version_problem(&self, change: &Change) -> Option<Problem> {
        let (needed, what) = change.cluster_version_needed();
        (needed > self.cluster_version()).then(|| {
            Problem::new(
                what,
                format!("a feature of cluster version {needed}"),
                format!("only features of version {}", self.cluster_version()),
                "upgrade every node, then run `tollgate cluster upgrade`",
            )
        })
    }
}

/// The proposer has checked that every member supports `to`. The version at which a new cluster
/// starts is no administrator's change, so it gets no audit entry.
pub(super) fn raise(ledger: &mut AdminLayer, command: &AdminCommand, to: u32) -> AdminReply {
    let (from, revision) = (ledger.cluster_version(), ledger.catalog.revision());
    if to <= from {
        return AdminReply::Unchanged { revision };
    }
    ledger.meta.cluster_version = to;
    ledger.catalog.set_cluster_version(to);
    let begins = |rule: Rule| !rule.applies_at(from) && rule.applies_at(to);
    if begins(Rule::Statements) {
        ledger.begin_billing();
    }
    if begins(Rule::CatalogHistory) {
        ledger.begin_history();
        ledger.pass_over_expired_credits();
        super::idempotency::assign_holders(ledger);
        ledger.begin_calendars();
    }
    if !ledger.is_unused() {
        ledger.append_audit_entry(NewAuditEntry {
            principal: &command.principal,
            reason: &command.reason,
            action: Action::Update,
            resource: "cluster".to_owned(),
            before: Some(json!({ "version": from })),
            after: Some(json!({ "version": to })),
            revision,
        });
    }
    AdminReply::Done {
        revision,
        changed: 1,
    }
}
