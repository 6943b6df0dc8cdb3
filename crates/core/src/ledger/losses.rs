//! Records how many of an account's outstanding units were lost in a crash, or refunds them.
//!
//! The ledger cannot see who holds a unit, so the account's issuer counts that
//! (`quota/issuer/losses.rs`). Recorded units stay outstanding, and no limit depends on the record.
//! A refund is an ordinary write-off with an audit entry.

use super::Ledger;
use super::admin;
use crate::base::ids::Units;
use crate::base::tagged::Tagged;
use crate::model::account::AccountId;
use crate::protocol::losses::{LOSS_LINES_MAX, Losses};
use crate::protocol::version::CLUSTER_VERSION_2;
use serde::{Deserialize, Serialize};

/// The lost units of one account. It is stored in the tagged encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lost {
    /// The outstanding units that no issuer or edge held at the last count.
    pub units: Units,
}

impl Ledger {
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

    pub(super) fn note_losses(&mut self, losses: &Losses) {
        if self.cluster_version() < CLUSTER_VERSION_2 {
            return;
        }
        for line in losses.lines.iter().take(LOSS_LINES_MAX) {
            // A count says nothing once the account has another issuer.
            let Some(units) = line.census.stranded(self, &line.account) else {
                continue;
            };
            self.set_lost(&line.account, units);
            if line.refund && units > 0 {
                admin::refund(self, &line.account, units);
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

    pub(super) fn put_lost(&mut self, account: &AccountId, lost: Lost) {
        let before = self.lost(account);
        self.lost.put(account.clone(), Tagged(lost));
        self.recount_lost(account, before);
    }
}
