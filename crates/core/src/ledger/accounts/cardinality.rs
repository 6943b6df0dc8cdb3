//! Counts the quota accounts of users, addresses and attribute values, and bounds their number.
//!
//! Callers can invent any number of such subjects. An issuer leases to a new one only while its node's
//! [budget](crate::model::subject_memory) has room. Reports make rows too, so the ledger has a bound of its
//! own, for each license in each window of a limit. Further subjects have no limit to lease from until
//! the next window.
//!
//! The counts depend only on the rows, so every replica rejects the same subjects, even after a
//! restore.

use super::AccountLayer;
use crate::ledger::tables::alarms::Alarm;
use crate::model::account::{AccountId, Name};
use crate::model::subject_memory::SubjectMemory;
use crate::protocol::rules::Rule;
use std::collections::BTreeMap;

/// The most accounts of subjects that one license may have in one window of one limit, below cluster
/// version 5.
pub const USER_ACCOUNTS_MAX: usize = 100_000;
/// The same from cluster version 5 on.
pub const SUBJECT_ACCOUNTS_MAX: usize = 20_000_000;
/// What a subject's row counts as in the budget: the row, its name, and its entries in the indexes.
pub const SUBJECT_ROW_BYTES: u64 = 600;

/// Counts the rows of subjects.
#[derive(Clone, Debug, Default)]
pub(super) struct UserAccountLimit {
    /// By license, and then by limit and window.
    rows: BTreeMap<Name, BTreeMap<Box<str>, usize>>,
    memory: SubjectMemory,
}

impl UserAccountLimit {
    /// Counts a new row.
    pub(in crate::ledger) fn enter(&mut self, account: &AccountId) {
        if let Some((license, window)) = room_of(account)
            && let Ok(license) = Name::new(license)
        {
            let windows = self.rows.entry(license).or_default();
            let count = windows.entry(window.into()).or_default();
            *count = count.saturating_add(1);
            self.memory.add(account.budget_holder(), SUBJECT_ROW_BYTES);
        }
    }

    /// Stops counting a row that was removed.
    pub(in crate::ledger) fn leave(&mut self, account: &AccountId) {
        if let Some((license, window)) = room_of(account)
            && let Some(windows) = self.rows.get_mut(license)
            && let Some(count) = windows.get_mut(window)
        {
            self.memory
                .remove(account.budget_holder(), SUBJECT_ROW_BYTES);
            *count = count.saturating_sub(1);
            if *count == 0 {
                windows.remove(window);
            }
            if windows.is_empty() {
                self.rows.remove(license);
            }
        }
    }

    /// True if there is no room for a new row for this account.
    fn is_full_for(&self, account: &AccountId, cluster_version: u32) -> bool {
        // This runs for every limit lookup, and most catalogs have no per-user limits.
        if self.rows.is_empty() {
            return false;
        }
        let count =
            room_of(account).and_then(|(license, window)| self.rows.get(license)?.get(window));
        let most = match Rule::ManySubjects.applies_at(cluster_version) {
            true => SUBJECT_ACCOUNTS_MAX,
            false => USER_ACCOUNTS_MAX,
        };
        count.is_some_and(|count| *count >= most)
    }
}

/// The license of an account, and its limit with the window. Returns `None` unless the account
/// belongs to a single user or address.
fn room_of(account: &AccountId) -> Option<(&str, &str)> {
    // This runs for every limit lookup, so the id is not parsed in full.
    let mut parts = account.as_str().splitn(5, '/');
    let room = (parts.nth(2)?, parts.nth(1)?);
    account.names_a_caller().then_some(room)
}

impl AccountLayer {
    /// Whether an account has a row or may have one.
    pub(super) fn has_room_for(&self, account: &AccountId) -> bool {
        !self
            .user_accounts
            .is_full_for(account, self.cluster_version())
            || self.accounts.contains(account)
    }

    /// True if this is the account of a new subject, and either the ledger or a `budget` of so many
    /// bytes has no room for it.
    #[must_use]
    pub fn lacks_room_for(&self, account: &AccountId, budget: u64) -> bool {
        let (counts, version) = (&self.user_accounts, self.cluster_version());
        account.names_a_caller()
            && (counts.is_full_for(account, version)
                || !counts.memory.has_room(account.budget_holder(), budget))
            && !self.accounts.contains(account)
    }

    /// The memory of the rows of subjects.
    #[must_use]
    pub fn subject_memory(&self) -> &SubjectMemory {
        &self.user_accounts.memory
    }

    /// Raises an alarm if this account filled the last place of its license.
    pub(super) fn alarm_if_crowded(&mut self, account: &AccountId) {
        if self
            .user_accounts
            .is_full_for(account, self.cluster_version())
            && let Some(Ok(license)) = room_of(account).map(|(license, _)| Name::new(license))
        {
            self.raise(Alarm::Crowded { license });
        }
    }
}
