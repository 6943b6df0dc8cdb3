//! [`Row`] holds the counts of one quota account.

use super::windows::LATE_MS;
use crate::base::ids::{Epoch, Units};
use crate::base::time::LedgerTime;
use crate::catalog::{Catalog, QuotaTerms};
use crate::model::account::AccountId;
use crate::planted::planted;
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;

/// One quota account. The limit is not here: it is computed from the catalog when a command is
/// applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Row {
    /// Units reported as used, in all.
    pub settled: Units,
    /// Outstanding units: they left the ledger and are neither settled nor returned.
    pub out: Units,
    /// The part of `settled` that was never out: debt, or a promise broken. Within `settled`.
    pub excess: Units,
    /// Units written off: freed by an operator's audited decision.
    pub written_off: Units,
    /// The epoch that `acquired_total` and `returned_total` belong to.
    pub epoch: Epoch,
    /// Units acquired under `epoch`.
    pub acquired_total: Units,
    /// Units returned under `epoch`; may exceed `acquired_total`.
    pub returned_total: Units,
    /// The epoch before `epoch` that returned something, or could have; after a write-off `epoch`
    /// itself, for none does …
    pub former_epoch: Epoch,
    /// … and units acquired under it: its issuer has not heard of all of them if it was cut off.
    pub former_acquired_total: Units,
    /// Units returned under it: its issuer may still bring back what it had when it lost the slot.
    pub former_returned_total: Units,
    /// When its window ends; [`LedgerTime::NEVER`] for a balance.
    pub ends_at: LedgerTime,
    /// Whether the window's count is final: what is reported now is `late`.
    pub closed: bool,
    /// Units reported after that; not in `settled`.
    pub late: Units,
}

impl Default for Row {
    /// The row of an unused balance.
    fn default() -> Self {
        Self {
            settled: 0,
            out: 0,
            excess: 0,
            written_off: 0,
            epoch: Epoch(0),
            acquired_total: 0,
            returned_total: 0,
            former_epoch: Epoch(0),
            former_acquired_total: 0,
            former_returned_total: 0,
            ends_at: LedgerTime::NEVER,
            closed: false,
            late: 0,
        }
    }
}

impl Row {
    /// What counts against the limit: `settled − excess + out`.
    #[must_use]
    pub fn committed(&self) -> Units {
        debug_assert!(self.excess <= self.settled, "excess is a part of settled");
        self.settled
            .saturating_sub(self.excess)
            .saturating_add(self.out)
    }

    /// Units acquired under an epoch, as far as that is known: under none but the last two is it
    /// more than 0.
    #[must_use]
    pub fn acquired_under(&self, epoch: Epoch) -> Units {
        if self.epoch == epoch {
            self.acquired_total
        } else if self.former_epoch == epoch {
            self.former_acquired_total
        } else {
            0
        }
    }

    /// Units returned under an epoch; `None` where that is not known any more, and nothing comes
    /// back under it.
    #[must_use]
    pub fn returned_under(&self, epoch: Epoch) -> Option<Units> {
        match (epoch.cmp(&self.epoch), epoch.cmp(&self.former_epoch)) {
            (Ordering::Greater, _) => Some(0),
            (Ordering::Equal, _) => Some(self.returned_total),
            (Ordering::Less, Ordering::Greater) => Some(0),
            (Ordering::Less, Ordering::Equal) => Some(self.former_returned_total),
            (Ordering::Less, Ordering::Less) => None,
        }
    }

    /// Counts from zero under an epoch that is later than the last.
    pub(super) fn begin(&mut self, epoch: Epoch) {
        if self.epoch < epoch {
            self.note_former(self.epoch, self.acquired_total, self.returned_total);
            (self.epoch, self.acquired_total, self.returned_total) = (epoch, 0, 0);
        }
    }

    pub(super) fn note_former(
        &mut self,
        epoch: Epoch,
        acquired_total: Units,
        returned_total: Units,
    ) {
        self.former_epoch = epoch;
        (self.former_acquired_total, self.former_returned_total) = (acquired_total, returned_total);
    }

    /// Whether units may be acquired at a moment, as far as the window is concerned.
    #[must_use]
    pub fn takes_units(&self, time: LedgerTime) -> bool {
        time < self.ends_at.plus_ms(LATE_MS)
    }

    /// What may still be acquired under `limit`; 0 while a lowered limit freezes the account.
    #[must_use]
    pub fn room(&self, limit: Units) -> Units {
        planted!(room_below_a_lowered_limit_wraps, {
            return limit.wrapping_sub(self.committed());
        });
        limit.saturating_sub(self.committed())
    }

    /// What is not settled yet under `limit`: the estimate shown as `remaining`.
    #[must_use]
    pub fn unsettled(&self, limit: Units) -> Units {
        limit.saturating_sub(self.settled.saturating_sub(self.excess))
    }

    /// Settles use. `leased` units move from `out`; what was not out, and all `unleased`, is
    /// excess. `None`, and nothing changed, when a sum would overflow; else the growth of `excess`.
    pub(crate) fn spend(&mut self, leased: Units, unleased: Units) -> Option<Units> {
        let mut from_out = leased.min(self.out);
        planted!(debt_taken_from_others, {
            from_out = leased.saturating_add(unleased).min(self.out);
        });
        let used = leased.checked_add(unleased)?;
        let settled = self.settled.checked_add(used)?;
        let excess = self.excess.checked_add(used.saturating_sub(from_out))?;
        let grown = excess.saturating_sub(self.excess);
        self.out = self.out.saturating_sub(from_out);
        self.settled = settled;
        self.excess = excess;
        Some(grown)
    }
}

/// The terms of an account, as the catalog of a generation had them.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LimitMemo(Option<(u64, Option<QuotaTerms>)>);

impl LimitMemo {
    /// [`Catalog::quota_terms`], looked up only when the catalog has changed since.
    pub(super) fn terms(&mut self, catalog: &Catalog, account: &AccountId) -> Option<QuotaTerms> {
        let now = catalog.generation();
        match self.0 {
            Some((generation, terms)) if generation == now => {
                debug_assert_eq!(
                    terms,
                    catalog.quota_terms(account),
                    "{account}: stale terms"
                );
                terms
            }
            _ => {
                let terms = catalog.quota_terms(account);
                self.0 = Some((now, terms));
                terms
            }
        }
    }
}
