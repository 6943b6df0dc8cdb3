//! Limits the number of per-user accounts of a license.
//!
//! The catalog bounds the number of customers and keys, but callers can invent any number of user
//! names. A license therefore has at most [`USER_ACCOUNTS_MAX`] user accounts in each window of a
//! limit. Further users have no limit to lease from until the next window. Rows of past windows are
//! kept for a while and do not count. Invented names thus cannot fill the ledger or an issuer, and
//! do not affect other licenses.
//!
//! The counts depend only on the rows, so every replica rejects the same users, even after a
//! restore.

use super::AccountLayer;
use crate::ledger::tables::alarms::Alarm;
use crate::model::account::{AccountId, Name};
use std::collections::BTreeMap;

/// The most per-user accounts that one license may have in one window of one limit.
pub const USER_ACCOUNTS_MAX: usize = 100_000;

/// Counts per-user rows by license, and then by limit and window.
#[derive(Clone, Debug, Default)]
pub(super) struct UserAccountLimit(BTreeMap<Name, BTreeMap<Box<str>, usize>>);

impl UserAccountLimit {
    /// Counts a new row.
    pub(in crate::ledger) fn enter(&mut self, account: &AccountId) {
        if let Some((license, window)) = room_of(account)
            && let Ok(license) = Name::new(license)
        {
            let windows = self.0.entry(license).or_default();
            let count = windows.entry(window.into()).or_default();
            *count = count.saturating_add(1);
        }
    }

    /// Stops counting a row that was removed.
    pub(in crate::ledger) fn leave(&mut self, account: &AccountId) {
        if let Some((license, window)) = room_of(account)
            && let Some(windows) = self.0.get_mut(license)
            && let Some(count) = windows.get_mut(window)
        {
            *count = count.saturating_sub(1);
            if *count == 0 {
                windows.remove(window);
            }
            if windows.is_empty() {
                self.0.remove(license);
            }
        }
    }

    /// True if there is no room for a new row for this account.
    fn is_full_for(&self, account: &AccountId) -> bool {
        // This runs for every limit lookup, and most catalogs have no per-user limits.
        if self.0.is_empty() {
            return false;
        }
        let count = room_of(account).and_then(|(license, window)| self.0.get(license)?.get(window));
        count.is_some_and(|count| *count >= USER_ACCOUNTS_MAX)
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
        !self.user_accounts.is_full_for(account) || self.accounts.contains(account)
    }

    /// Raises an alarm if this account filled the last place of its license.
    pub(super) fn alarm_if_crowded(&mut self, account: &AccountId) {
        if self.user_accounts.is_full_for(account)
            && let Some(Ok(license)) = room_of(account).map(|(license, _)| Name::new(license))
        {
            self.raise(Alarm::Crowded { license });
        }
    }
}
