//! Writes the audit entries of billing.

use super::BillingLayer;
use super::statement::Statement;
use crate::base::hex;
use crate::ledger::tables::audit::NewAuditEntry;
use crate::model::account::Name;
use crate::protocol::audit::Action;
use serde_json::{Value, json};
use std::sync::Arc;

/// Who makes a change, and why.
type Author<'a> = (&'a Name, &'a Arc<str>);

/// The resource that a change concerns, with its value before and after.
pub(in crate::ledger) type AuditedChange = (String, Option<Value>, Value);

impl BillingLayer {
    /// Puts the hash of a closed statement into the audit chain.
    pub(super) fn audit_closing(&mut self, statement: &Statement, author: Author<'_>) {
        let period = &statement.period;
        let resource = format!("statement/{}/{}", statement.license, period.name);
        let after = json!({
            "hash": hex::encode(&statement.hash()), "start_ms": period.start, "end_ms": period.end,
        });
        self.audit_billing(author, (resource, None, after));
    }

    /// Records a change of billing, which creates its resource unless that had a value before.
    pub(in crate::ledger) fn audit_billing(
        &mut self,
        (principal, reason): Author<'_>,
        (resource, before, after): AuditedChange,
    ) {
        let action = match before {
            Some(_) => Action::Update,
            None => Action::Create,
        };
        let revision = self.catalog.revision();
        self.append_audit_entry(NewAuditEntry {
            principal,
            reason,
            action,
            resource,
            before,
            after: Some(after),
            revision,
        });
    }
}
