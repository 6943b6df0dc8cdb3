//! [`Unsent`] tracks the accounts that have a message to send, or to resend until the issuer
//! answers.
//!
//! It remembers when the next one is due. The lessee is polled after every input, and should not
//! scan all waiting accounts each time.

use crate::base::time::Mono;
use crate::model::account::AccountId;
use std::collections::BTreeSet;

/// The accounts with an unanswered message, and the earliest time at which one is due.
pub(super) struct Unsent {
    accounts: BTreeSet<AccountId>,
    /// None of them is due before this moment.
    quiet_until: Mono,
}

impl Unsent {
    pub(super) fn new() -> Self {
        Self {
            accounts: BTreeSet::new(),
            quiet_until: Mono(0),
        }
    }

    /// Notes that an account has a message that is due at `at`.
    pub(super) fn insert(&mut self, account: AccountId, at: Mono) {
        self.accounts.insert(account);
        self.quiet_until = self.quiet_until.min(at);
    }

    pub(super) fn remove(&mut self, account: &AccountId) {
        self.accounts.remove(account);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.accounts.is_empty()
    }

    /// True if a message may be due.
    pub(super) fn is_due(&self, now: Mono) -> bool {
        !self.accounts.is_empty() && now >= self.quiet_until
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &AccountId> {
        self.accounts.iter()
    }

    /// Records, after a scan of all accounts, that the next message is due at `at`.
    pub(super) fn be_quiet_until(&mut self, at: Mono) {
        self.quiet_until = at;
    }
}
