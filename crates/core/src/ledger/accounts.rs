//! Quota accounts: how issuers acquire and return units, and how stranded units are written off.
//!
//! **Invariant I1** is maintained in two places. `Ledger::position` never hands out units beyond
//! the limit. `Row::spend` settles usage against outstanding units and counts the rest as excess.
//! See `docs/internals/protocol.md`.

use super::tally::Reported;
use super::windows::LATE_MS;
use super::{Alarm, Ledger};
use crate::base::ids::{Epoch, Units};
use crate::base::time::LedgerTime;
use crate::catalog::{Catalog, QuotaTerms};
use crate::model::account::AccountId;
use crate::planted::planted;
use crate::protocol::command::{
    LineOutcome, Position, PositionLine, PositionOutcome, PositionReply,
};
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
    fn begin(&mut self, epoch: Epoch) {
        if self.epoch < epoch {
            self.note_former(self.epoch, self.acquired_total, self.returned_total);
            (self.epoch, self.acquired_total, self.returned_total) = (epoch, 0, 0);
        }
    }

    fn note_former(&mut self, epoch: Epoch, acquired_total: Units, returned_total: Units) {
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

impl Ledger {
    pub(crate) fn position(&mut self, position: &Position) -> PositionReply {
        let current = self.slot_entry(position.slot).epoch;
        if position.epoch < current {
            for line in &position.lines {
                self.take_late_return(position, line);
            }
        }
        let outcome = if position.epoch == current {
            let lines = position.lines.iter();
            PositionOutcome::Lines(
                lines
                    .map(|line| (line.account.clone(), self.position_line(position, line)))
                    .collect(),
            )
        } else {
            PositionOutcome::WrongEpoch { current }
        };
        PositionReply {
            slot: position.slot,
            epoch: position.epoch,
            outcome,
        }
    }

    fn position_line(&mut self, position: &Position, line: &PositionLine) -> LineOutcome {
        if line.account.slot() != position.slot {
            return LineOutcome::WrongSlot;
        }
        let mut judged = self.judge_line(position.epoch, line);
        if judged.is_none() {
            let has_limit = self.limit(&line.account).is_some();
            if !(has_limit && self.make_row(&line.account)) {
                return LineOutcome::NoLimit {
                    acquired_total: 0,
                    returned_total: 0,
                };
            }
            judged = self.judge_line(position.epoch, line);
        }
        let Some(Judged {
            limit,
            acquired_total,
            returned_total,
            unreturned,
        }) = judged
        else {
            unreachable!("the row was made above");
        };
        if unreturned > 0 {
            self.raise(Alarm::ReturnedBeyondOut {
                account: line.account.clone(),
                units: unreturned,
            });
        }
        match limit {
            Some(_) => LineOutcome::Stands {
                acquired_total,
                returned_total,
            },
            None => LineOutcome::NoLimit {
                acquired_total,
                returned_total,
            },
        }
    }

    /// Takes a line into the row of its account; `None` where there is none.
    fn judge_line(&mut self, epoch: Epoch, line: &PositionLine) -> Option<Judged> {
        let (account, time) = (&line.account, self.meta.time);
        let row = self.accounts.get(account)?;
        let mut current = self.accounts.memo(account).copied().unwrap_or_default();
        let terms = current.terms(&self.catalog, account);
        let mut limit = terms.map(|terms| self.supply_under(account, row, terms).limit);
        let lost = self.lost(account);
        let judged = self.accounts.update_with_memo(account, |row, memo| {
            *memo = current;
            let mut unreturned = 0;
            row.begin(epoch);
            if row.takes_units(time) {
                unreturned = give_back(&mut row.out, &mut row.returned_total, line.returned_total);
                acquire(row, line.acquired_total, limit);
            } else {
                // What is out of a window that is over lapses, returned or not.
                limit = None;
            }
            Judged {
                limit,
                acquired_total: row.acquired_total,
                returned_total: row.returned_total,
                unreturned,
            }
        });
        self.recount_lost(account, lost);
        self.update_tally(account, Reported::default());
        judged
    }

    /// An issuer that lost its slot acquires nothing any more; what it still had comes back, each
    /// unit once, as long as the row knows what came before under its epoch.
    fn take_late_return(&mut self, position: &Position, line: &PositionLine) {
        let (epoch, time) = (position.epoch, self.meta.time);
        let is_news = |row: &Row| {
            let known = row.returned_under(epoch);
            row.takes_units(time) && known.is_some_and(|known| known < line.returned_total)
        };
        if line.account.slot() != position.slot || !self.account(&line.account).is_some_and(is_news)
        {
            return;
        }
        let lost = self.lost(&line.account);
        let unreturned = self.accounts.update(&line.account, |row| {
            row.begin(epoch);
            if epoch == row.epoch {
                return give_back(&mut row.out, &mut row.returned_total, line.returned_total);
            }
            if row.former_epoch < epoch {
                row.note_former(epoch, 0, 0);
            }
            planted!(late_return_forgotten, {
                let mut known = row.former_returned_total;
                return give_back(&mut row.out, &mut known, line.returned_total);
            });
            let known = &mut row.former_returned_total;
            give_back(&mut row.out, known, line.returned_total)
        });
        self.recount_lost(&line.account, lost);
        self.update_tally(&line.account, Reported::default());
        if let Some(units) = unreturned.filter(|units| *units > 0) {
            let account = line.account.clone();
            self.raise(Alarm::ReturnedBeyondOut { account, units });
        }
    }

    /// Frees stranded units of an account; the audit entry is the caller's. Answers how many were
    /// freed. Nothing comes back under former epochs any more: it may be what was freed.
    pub(crate) fn write_off(&mut self, account: &AccountId, units: Units) -> Option<Units> {
        let epoch = self.slot_entry(account.slot()).epoch;
        self.set_lost(account, self.lost(account).saturating_sub(units));
        let lost = self.lost(account);
        let freed = self.accounts.update(account, |row| {
            row.begin(epoch);
            row.note_former(epoch, 0, 0);
            let freed = units.min(row.out);
            row.out = row.out.saturating_sub(freed);
            row.written_off = row.written_off.saturating_add(freed);
            freed
        });
        self.recount_lost(account, lost);
        self.update_tally(account, Reported::default());
        freed
    }
}

/// What a line of a position met.
struct Judged {
    limit: Option<Units>,
    acquired_total: Units,
    returned_total: Units,
    /// Returned, but not out.
    unreturned: Units,
}

/// Takes what was returned beyond the `known` total out of `out`; answers the part that found
/// nothing there.
fn give_back(out: &mut Units, known: &mut Units, returned_total: Units) -> Units {
    let mut growth = returned_total.saturating_sub(*known);
    planted!(returned_as_a_delta, {
        growth = returned_total;
    });
    let back = growth.min(*out);
    *out = out.saturating_sub(back);
    *known = returned_total.max(*known);
    growth.saturating_sub(back)
}

/// Lets as much of the growth of `acquired_total` out as the limit has room for.
fn acquire(row: &mut Row, acquired_total: Units, limit: Option<Units>) {
    let mut growth = acquired_total.saturating_sub(row.acquired_total);
    planted!(acquired_as_a_delta, {
        growth = acquired_total;
    });
    let room = limit.map_or(0, |limit| row.room(limit));
    let granted = growth.min(room);
    row.out = row.out.saturating_add(granted);
    row.acquired_total = row.acquired_total.saturating_add(granted);
    debug_assert!(
        granted == 0 || limit.is_some_and(|limit| row.committed() <= limit),
        "I1: nothing is acquired beyond the limit"
    );
}
