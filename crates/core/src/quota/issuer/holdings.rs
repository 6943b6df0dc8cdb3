//! Reports who holds the outstanding units of an account, so that an operator can write off the
//! rest.
//!
//! It only reads the book. The issuer cannot see into the cells of connected edges, so the caller
//! passes in their answers to a recall.

use super::Issuer;
use crate::base::ids::Units;
use crate::ledger::{EdgeBoot, Ledger};
use crate::model::account::AccountId;
use crate::protocol::message::Held;

/// Upper bounds on the units of an account that are still held.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Holdings {
    /// The units in this issuer's pool, or on their way between the pool and the ledger.
    pub pool: Units,
    /// The units in the cells of edges that answered, or on their way there.
    pub edges: Units,
    /// The units of edges that are not connected, unless they are fenced or were silent for ten
    /// minutes.
    pub silent: Units,
}

impl Holdings {
    /// The sum of the three parts.
    #[must_use]
    pub fn sum(&self) -> Units {
        let edges = self.edges.saturating_add(self.silent);
        self.pool.saturating_add(edges)
    }
}

impl Issuer {
    /// Finds who holds the units of an account. `answers` has every connected edge's answer to one
    /// recall.
    #[must_use]
    pub fn holdings(&self, ledger: &Ledger, account: &AccountId, answers: &[Held]) -> Holdings {
        let slot = self.slots.get(&account.slot());
        let found = slot.and_then(|slot| Some((slot.epoch, slot.accounts.get(account)?)));
        let cells = answers.iter().map(|held| held.held);
        let mut holdings = Holdings {
            edges: cells.fold(0, Units::saturating_add),
            ..Holdings::default()
        };
        let Some((epoch, book)) = found else {
            return holdings;
        };
        let stored = ledger.account(account).filter(|row| row.epoch == epoch);
        let (acquired, returned) =
            stored.map_or((0, 0), |row| (row.acquired_total, row.returned_total));
        let coming = acquired.saturating_sub(book.acquired);
        let going = book.returned.saturating_sub(returned);
        holdings.pool = book.available.saturating_add(coming).saturating_add(going);
        for held in answers {
            holdings.edges = holdings.edges.saturating_add(book.under_way(held));
        }
        let is_lost = |boot| ledger.edge_boot(boot) == EdgeBoot::Fenced;
        for (boot, row) in &book.rows {
            if !self.connected.contains(boot) && !is_lost(*boot) {
                holdings.silent = holdings.silent.saturating_add(row.held_at_most());
            }
        }
        holdings
    }
}
