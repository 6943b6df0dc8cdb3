//! Lets usage that never had a lease lower what an account has left.
//!
//! A direct report is settled in the ledger without any edge's units. It takes the part of the limit
//! that is not settled yet, even if that part is leased. The account is then above its limit, exactly as
//! after the limit was lowered, and the issuer takes the leased units back. The ledger lists such
//! overdrafts for the issuer. The list is only a hint, and is not replicated.

use super::AccountLayer;
use crate::base::ids::Units;
use crate::model::account::{AccountId, Name};
use std::collections::VecDeque;

/// The most overdrafts that are listed.
const OVERDRAFTS_MAX: usize = 1024;

/// The log index and the customer of the latest overdrafts, oldest first.
pub(super) type Overdrafts = VecDeque<(u64, Name)>;

impl AccountLayer {
    /// Counts `units` that were just settled without a lease against the limit, as far as it reaches.
    /// The rest stays excess.
    pub(in crate::ledger) fn charge_to_limit(&mut self, account: &AccountId, units: Units) {
        let Some(limit) = self.limit(account) else {
            return;
        };
        let lost = self.lost(account);
        let charged = self.accounts.update(account, |row| {
            let taken = units.min(row.unsettled(limit)).min(row.excess);
            row.excess = row.excess.saturating_sub(taken);
            (taken, *row)
        });
        self.recount_lost(account, lost);
        let (taken, row) = charged.unwrap_or_default();
        let is_overdrawn =
            row.out > 0 && self.limit(account).is_some_and(|it| row.committed() > it);
        if self.terms_of(account).is_some_and(|terms| terms.shadow) {
            // The shadow limit would have admitted these units.
            (self.tallies).update(account, |it| it.shadow = it.shadow.saturating_sub(taken));
        }
        if is_overdrawn && let Ok(customer) = Name::new(account.parts().customer) {
            if self.overdrafts.len() >= OVERDRAFTS_MAX {
                self.overdrafts.pop_front();
            }
            self.overdrafts.push_back((self.index(), customer));
        }
    }

    /// The customers that had an overdraft after a log index, or `None` if there were too many to list.
    pub(crate) fn overdrafts_after(&self, index: u64) -> Option<Vec<&Name>> {
        let newest = self.overdrafts.iter().rev();
        let customers = newest.map_while(|(at, customer)| (*at > index).then_some(customer));
        Some(customers.collect::<Vec<_>>()).filter(|all| all.len() < OVERDRAFTS_MAX)
    }
}
