//! Repays the debts of rates that this edge's shares cannot cover.
//!
//! The driver asks the issuer for a debt in instalments, as if they were waiting checks. Usage at
//! every edge therefore comes out of the one bucket of the rate. Checks wait behind the debt while
//! the issuer can supply it, and are refused when it cannot.

use super::Rates;
use crate::cells::share::ShareCell;
use crate::driver::interface::{DriverReply, Replies, Wake};
use std::collections::BTreeMap;
use tollgate_core::base::ids::{AskNo, Units};
use tollgate_core::base::time::Mono;
use tollgate_core::model::account::AccountId;
use tollgate_core::model::share::DIVIDE_MS;
use tollgate_core::shares::sharer::{AskEnd, Refused, Want};

/// An instalment is at most the burst divided by this. An issuer grants all of an ask or nothing, so
/// a larger one would have to wait for a bucket that other edges keep from filling.
const INSTALMENTS_PER_BURST: u64 = 4;
/// The most checks that wait behind one debt. Further ones are refused.
const WAITING_MAX: usize = 512;

/// The checks that wait behind a debt, each with its cost.
type Waiting = Vec<(Units, Wake)>;

/// The instalments that issuers have been asked for, at most one for each rate.
#[derive(Default)]
pub(super) struct Repayments {
    accounts: BTreeMap<AskNo, AccountId>,
    instalments: BTreeMap<AccountId, Instalment>,
}

struct Instalment {
    cell: ShareCell,
    units: Units,
    /// True if it was the whole debt when it was asked for.
    is_last: bool,
    waiting: Waiting,
}

impl Rates {
    /// Asks for the next instalment of a rate's debt, unless one is on its way.
    pub(super) fn repay(&mut self, now: Mono, account: &AccountId, mut waiting: Waiting) {
        if let Some(instalment) = self.repayments.instalments.get_mut(account) {
            let room = WAITING_MAX.saturating_sub(instalment.waiting.len());
            if waiting.len() > room {
                refuse(
                    &mut self.replies,
                    now,
                    &instalment.cell,
                    waiting.split_off(room),
                );
            }
            return instalment.waiting.append(&mut waiting);
        }
        let Some(cell) = self.sharer.cell(account).cloned() else {
            return;
        };
        let debt = cell.debt();
        let Some(burst) = cell
            .if_uneven(|_, balance| balance.burst())
            .filter(|_| debt > 0)
        else {
            return wake_all(&mut self.replies, waiting, DriverReply::LookAgain);
        };
        let units = debt.min(burst.div_ceil(INSTALMENTS_PER_BURST));
        match self.sharer.handle_want(now, account, units) {
            Want::Waits(ask) => {
                let instalment = Instalment {
                    cell,
                    units,
                    is_last: units == debt,
                    waiting,
                };
                self.repayments.accounts.insert(ask, account.clone());
                self.repayments
                    .instalments
                    .insert(account.clone(), instalment);
            }
            Want::Refused(_) => refuse(&mut self.replies, now, &cell, waiting),
            // Dropping the waiting checks tells them that there is no answer.
            Want::Unknown => {}
        }
    }

    /// Handles the end of an ask, if it was for an instalment.
    pub(super) fn end_repayment(&mut self, now: Mono, ask: AskNo, end: AskEnd) {
        let account = self.repayments.accounts.remove(&ask);
        let found = account.and_then(|account| self.repayments.instalments.remove_entry(&account));
        let Some((account, instalment)) = found else {
            return;
        };
        let (cell, mut waiting) = (instalment.cell, instalment.waiting);
        if end == AskEnd::Passes {
            cell.note_lack(instalment.units);
            cell.repay_granted(instalment.units);
        }
        let debt = cell.debt();
        match end {
            _ if debt == 0 => wake_all(&mut self.replies, waiting, DriverReply::LookAgain),
            AskEnd::Unanswered => wake_all(&mut self.replies, waiting, DriverReply::Unanswered),
            AskEnd::Refused(_) => refuse(&mut self.replies, now, &cell, waiting),
            AskEnd::Passes | AskEnd::LookAgain => {
                if cell.if_uneven(|_, balance| debt > balance.burst()) == Some(true) {
                    refuse(&mut self.replies, now, &cell, std::mem::take(&mut waiting));
                } else if end == AskEnd::Passes && instalment.is_last {
                    // The debt is new. Steady usage within the rate must not hold these checks up.
                    for (cost, wake) in std::mem::take(&mut waiting) {
                        self.ask_issuer(now, &account, cost, Some(wake));
                    }
                }
                self.repay(now, &account, waiting);
            }
        }
    }
}

/// Refuses the waiting checks, and lets further ones be refused from memory until the driver has
/// tried the next instalment.
fn refuse(replies: &mut Replies, now: Mono, cell: &ShareCell, waiting: Waiting) {
    let wait_ms = |cost| {
        cell.with_balance(|now, balance| balance.wait_ms(now, cost))
            .unwrap_or(DIVIDE_MS)
    };
    let comes_at = now.plus_ms(wait_ms(1));
    cell.refuse(Refused {
        cost: 1,
        until: comes_at.min(now.plus_ms(2 * DIVIDE_MS)),
        comes_at,
    });
    for (cost, wake) in waiting {
        replies.push(wake, DriverReply::TooFast(wait_ms(cost)));
    }
}

fn wake_all(replies: &mut Replies, waiting: Waiting, with: DriverReply) {
    for (_, wake) in waiting {
        replies.push(wake, with);
    }
}
