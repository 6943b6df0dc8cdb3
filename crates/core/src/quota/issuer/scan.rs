//! [`Scan`] walks through the ledger's accounts a slice at a time, so that a ledger of any size
//! never holds up the issuer.

use crate::ledger::Ledger;
use crate::model::account::{AccountId, Environment, Name};
use std::collections::BTreeSet;

/// With more prefixes waiting than this, all accounts are scanned instead.
const PREFIXES_MAX: usize = 4096;

/// The accounts that are still to be visited, named by the prefixes of their ids.
#[derive(Default)]
pub(super) struct Scan {
    /// The prefix that is being scanned, and the last id that was visited.
    current: Option<(String, String)>,
    waiting: BTreeSet<String>,
}

impl Scan {
    /// Schedules a visit to every account, after the prefix that is being scanned.
    pub(super) fn add_all(&mut self) {
        self.waiting = BTreeSet::from([String::new()]);
    }

    /// Schedules a visit to the accounts of one customer.
    pub(super) fn add_customer(&mut self, customer: &Name) {
        if self.waiting.contains("") || self.waiting.len() >= PREFIXES_MAX {
            return self.add_all();
        }
        for environment in [Environment::Live, Environment::Test] {
            self.waiting.insert(format!("{environment}/{customer}/"));
        }
    }

    pub(super) fn is_done(&self) -> bool {
        self.current.is_none() && self.waiting.is_empty()
    }

    /// Visits up to `most` accounts, and returns those that have outstanding units.
    pub(super) fn next(&mut self, ledger: &Ledger, most: usize) -> Vec<AccountId> {
        let (mut found, mut left) = (Vec::new(), most);
        while left > 0 {
            let begin = |prefix: String| (prefix.clone(), prefix);
            let current = self.current.take();
            let Some((prefix, after)) = current.or_else(|| self.waiting.pop_first().map(begin))
            else {
                break;
            };
            let rows = ledger.accounts_after(&after);
            for (account, row) in rows.take_while(|(id, _)| id.as_str().starts_with(&prefix)) {
                found.extend((row.out > 0).then(|| account.clone()));
                left = left.saturating_sub(1);
                if left == 0 {
                    self.current = Some((prefix.clone(), account.as_str().to_owned()));
                    break;
                }
            }
        }
        found
    }
}
