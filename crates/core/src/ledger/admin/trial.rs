//! Dry runs: computes what a catalog file would change without changing the ledger.
//!
//! A [`Trial`] copies only the catalog records that the file refers to. It copies them in small
//! steps, so that the ledger is never held for long, and it detects when the catalog changes
//! between steps. It then runs the same code as a real apply on the copy.

use super::{AdminLayer, upsert};
use crate::base::ids::Revision;
use crate::model::account::Name;
use crate::protocol::admin::{AdminCommand, AdminReply, Change, Item, malformed_reason};
use crate::protocol::audit::AuditEntry;
use crate::protocol::resources::FileGuard;
use crate::protocol::rules::Rule;
use std::sync::Arc;

/// A dry run of a catalog file on a partial copy of the catalog.
#[derive(Clone, Debug)]
pub struct Trial {
    copy: AdminLayer,
}

impl Trial {
    /// A trial against the catalog as it stands.
    #[must_use]
    pub fn new(ledger: &AdminLayer) -> Self {
        Self {
            copy: ledger.bare_copy(),
        }
    }

    /// Keeps long records whole in the trial's audit entries, so that their difference can be shown.
    #[must_use]
    pub fn with_whole_records(mut self) -> Self {
        self.copy.keeps_long_audit_values = true;
        self
    }

    /// The catalog's revision it is made against.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.copy.catalog.revision()
    }

    /// How many more customers, licenses and keys the catalog can hold, in this order.
    #[must_use]
    pub fn room(&self) -> [usize; 3] {
        let [_, customers, licenses, keys] = self.copy.catalog.sizes();
        [
            upsert::CUSTOMERS_MAX.saturating_sub(customers),
            upsert::LICENSES_MAX.saturating_sub(licenses),
            upsert::KEYS_MAX.saturating_sub(keys),
        ]
    }

    /// Copies what some records of the file name; `false` when the catalog changed since the trial
    /// began: begin anew.
    #[must_use]
    pub fn copy_named(&mut self, ledger: &AdminLayer, items: &[Item]) -> bool {
        if ledger.catalog.revision() != self.revision() {
            return false;
        }
        for item in items {
            ledger.catalog.copy_named(item, &mut self.copy.catalog);
        }
        true
    }

    /// The guard that ties these items to the copied records. There is none below cluster version 4.
    #[must_use]
    pub fn guard(&self, items: &[Item]) -> Option<FileGuard> {
        self.copy.follows(Rule::FileGuards).then(|| FileGuard {
            revision: self.revision(),
            named: self.copy.catalog.hash_of_named(items),
        })
    }

    /// What applying the whole file would answer, and the audit entries it would make.
    #[must_use]
    pub fn judge(
        self,
        principal: Name,
        reason: Arc<str>,
        base_revision: Option<Revision>,
        items: &[Item],
    ) -> (AdminReply, Vec<AuditEntry>) {
        self.judge_after(&[], principal, reason, base_revision, items)
    }

    /// Like [`Self::judge`], as if `earlier` had been applied first. The records that `earlier`
    /// names must have been copied too, and its changes are left out of the result.
    #[must_use]
    pub fn judge_after(
        mut self,
        earlier: &[Item],
        principal: Name,
        reason: Arc<str>,
        base_revision: Option<Revision>,
        items: &[Item],
    ) -> (AdminReply, Vec<AuditEntry>) {
        if let Some(why) = malformed_reason(&reason) {
            return (AdminReply::Malformed(why.into()), Vec::new());
        }
        let current = self.revision();
        if let Some(expected) = base_revision.filter(|base| *base != current) {
            return (AdminReply::Conflict { expected, current }, Vec::new());
        }
        let command = AdminCommand {
            principal,
            idempotency_key: None,
            base_revision,
            reason,
            change: Change::Apply { items: Vec::new() },
        };
        let (index, time) = (self.copy.index().saturating_add(1), self.copy.time());
        self.copy.advance(index, time);
        if !earlier.is_empty() {
            let reply = upsert::apply(&mut self.copy, &command, earlier);
            if !matches!(
                reply,
                AdminReply::Done { .. } | AdminReply::Unchanged { .. }
            ) {
                return (reply, Vec::new());
            }
            self.copy.take_audit();
        }
        let reply = upsert::apply(&mut self.copy, &command, items);
        (reply, self.copy.take_audit())
    }
}
