//! Records how many of an account's outstanding units were lost in a crash, or refunds them.
//!
//! The ledger cannot see who holds a unit, so the account's issuer counts that
//! (`quota/issuer/losses.rs`). Recorded units stay outstanding, and no limit depends on the record.
//! A refund is an ordinary write-off with an audit entry.

use super::AccountLayer;
use crate::base::ids::Units;
use crate::base::tagged::Tagged;
use crate::ledger::tables::audit::NewAuditEntry;
use crate::model::account::{AccountId, Name};
use crate::protocol::admin::{AdminReply, Census};
use crate::protocol::audit::Action;
use crate::protocol::losses::{LOSS_LINES_MAX, Losses};
use crate::protocol::rules::Rule;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::sync::Arc;

/// The lost units of one account. It is stored in the tagged encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lost {
    /// The outstanding units that no issuer or edge held at the last count.
    pub units: Units,
}

impl Census {
    /// A lower bound on the units of the account that no pool or cell holds. Returns `None` if the
    /// census is outdated because the account has a new issuer.
    ///
    /// The result never grows during an epoch, because acquired units are held and every other
    /// change lowers `out`. A write-off that a census rejects once is therefore always rejected by
    /// it.
    #[must_use]
    pub fn stranded(&self, ledger: &AccountLayer, account: &AccountId) -> Option<Units> {
        let row = ledger.account(account)?;
        if ledger.route(account.slot()).epoch != self.epoch {
            return None;
        }
        let acquired = row.acquired_under(self.epoch);
        let since = acquired.checked_sub(self.acquired_total)?;
        Some(row.out.saturating_sub(self.held.saturating_add(since)))
    }
}

impl AccountLayer {
    /// The outstanding units of an account that were lost in a crash, according to the last count.
    #[must_use]
    pub fn lost(&self, account: &AccountId) -> Units {
        let Some(lost) = self.lost.get(account) else {
            return 0;
        };
        // An edge that was given up for dead may have reported some of them since.
        let out = self.account(account).map_or(0, |row| row.out);
        lost.units.min(out)
    }

    /// The accounts that have lost units, with their numbers, in the order of their ids.
    pub fn losses(&self) -> impl Iterator<Item = (&AccountId, Units)> {
        let accounts = self.lost.iter().map(|(account, _)| account);
        let losses = accounts.map(|account| (account, self.lost(account)));
        losses.filter(|(_, units)| *units > 0)
    }

    /// The sum of [`Self::losses`], which is kept up to date so that reading it takes no time.
    #[must_use]
    pub fn lost_units(&self) -> Units {
        Units::try_from(self.lost_units).unwrap_or(Units::MAX)
    }

    /// Updates [`Self::lost_units`] after a change of an account's outstanding or lost units.
    /// `before` is what [`Self::lost`] returned before the change.
    pub(super) fn recount_lost(&mut self, account: &AccountId, before: Units) {
        let others = self.lost_units.saturating_sub(before.into());
        self.lost_units = others.saturating_add(self.lost(account).into());
    }

    pub(in crate::ledger) fn note_losses(&mut self, losses: &Losses) {
        if !self.follows(Rule::Losses) {
            return;
        }
        for line in losses.lines.iter().take(LOSS_LINES_MAX) {
            // A count says nothing once the account has another issuer.
            let Some(units) = line.census.stranded(self, &line.account) else {
                continue;
            };
            self.set_lost(&line.account, units);
            if line.refund && units > 0 {
                self.refund(&line.account, units);
            }
        }
    }

    pub(super) fn set_lost(&mut self, account: &AccountId, units: Units) {
        if units > 0 {
            return self.put_lost(account, Lost { units });
        }
        let before = self.lost(account);
        self.lost.remove(account);
        self.recount_lost(account, before);
    }

    pub(in crate::ledger) fn put_lost(&mut self, account: &AccountId, lost: Lost) {
        let before = self.lost(account);
        self.lost.put(account.clone(), Tagged(lost));
        self.recount_lost(account, before);
    }

    /// Writes off the lost units of a limit with `after_crash = "refund"`.
    fn refund(&mut self, account: &AccountId, units: Units) {
        if account.is_of_limiter() {
            // One crash can concern millions of these, and nobody pays for them.
            self.write_off(account, units);
            return;
        }
        let Ok(principal) = Name::new("tollgate") else {
            unreachable!("this is a valid name");
        };
        let reason = "the units were lost in a crash, and the limit refunds them".into();
        self.write_off_with_audit((&principal, &reason), account, units);
    }

    /// Frees outstanding units, with an audit entry that says who did it and why.
    pub(in crate::ledger) fn write_off_with_audit(
        &mut self,
        (principal, reason): (&Name, &Arc<str>),
        account: &AccountId,
        units: Units,
    ) -> AdminReply {
        let before = self.account(account).copied().unwrap_or_default();
        let freed = self.write_off(account, units).unwrap_or_default();
        let after = self.account(account).copied().unwrap_or_default();
        let revision = self.catalog.revision();
        self.append_audit_entry(NewAuditEntry {
            principal,
            reason,
            action: Action::WriteOff,
            resource: format!("account/{account}"),
            before: Some(json!({ "out": before.out, "written_off": before.written_off })),
            after: Some(json!({
                "out": after.out,
                "written_off": after.written_off,
                "admitted_beyond_limit_at_most": freed,
            })),
            revision,
        });
        AdminReply::WrittenOff {
            freed,
            out: after.out,
        }
    }
}
