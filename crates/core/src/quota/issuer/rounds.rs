//! [`Rounds`] chooses the next batch of books for the maintenance that `care.rs` performs.
//!
//! A book that was used gets a look of its own some time later. A round visits either all active books
//! or all idle ones, a batch at a time. It begins only if it can find work, which is when a window is
//! over, a boot was fenced or an edge has disconnected.

use super::SlotBook;
use super::book::Book;
use super::books::{Books, ByAccount};
use crate::base::ids::{Boot, Slot};
use crate::base::time::{LedgerTime, Mono};
use crate::ledger::windows::WindowState;
use crate::ledger::{EdgeBoot, Ledger};
use crate::model::account::AccountId;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

/// What one timeout looks at beyond accounts that are busy: so many accounts in use, each counted
/// once for everything it keeps of an edge, and so many numbers of edges. The last account and the
/// last slot may exceed it.
pub(super) const CARE_SLICE: usize = 512;
/// The same of books at rest, unless the last look found work among them: windows end for many at
/// once.
const REST_SLICE: usize = 32;

/// The last account that a round has looked at; `None` between two rounds.
type Last = Option<(Slot, AccountId)>;

/// The progress of maintenance through the active and the idle books.
#[derive(Default)]
pub(super) struct Rounds {
    in_use: Round,
    /// True if an edge has disconnected since the last round over the active books began.
    in_use_due: bool,
    /// The books that need a look of their own, by the time in [`Book::care_at`].
    looks: BTreeSet<(Mono, AccountId)>,
    at_rest: Round,
    /// See [`REST_SLICE`].
    found_at_rest: bool,
    /// True if the next round over idle books, or the current one, is to visit those with a reserve.
    reserves_due: bool,
    visits_reserves: bool,
}

/// The progress through one kind of books.
#[derive(Default)]
struct Round {
    last: Last,
    /// [`Ledger::boots_fenced`] when the last round began.
    boots_fenced: u64,
    /// When the first window is over, of the books that the last round left and of those that came
    /// since. Where another calendar ends one sooner, its book stays as long as it would have.
    first_over_at: LedgerTime,
}

impl Round {
    /// Begins a round if none is under way, and either `is_due` is set or the ledger calls for one.
    /// Returns `true` if it began one.
    fn begin(&mut self, ledger: &Ledger, is_due: bool) -> bool {
        let has_news =
            ledger.boots_fenced() != self.boots_fenced || ledger.time() >= self.first_over_at;
        let begins = self.last.is_none() && (is_due || has_news);
        if begins {
            self.boots_fenced = ledger.boots_fenced();
            self.first_over_at = LedgerTime::NEVER;
        }
        begins
    }

    fn note_window(&mut self, ledger: &Ledger, account: &AccountId) {
        self.first_over_at = self.first_over_at.min(ledger.window_over_at(account));
    }
}

impl Rounds {
    /// A book that was just looked after rests from now on.
    pub(super) fn note_rest(&mut self, ledger: &Ledger, account: &AccountId) {
        self.at_rest.note_window(ledger, account);
    }

    /// A book that was just looked after stays active.
    pub(super) fn note_in_use(&mut self, ledger: &Ledger, account: &AccountId) {
        self.in_use.note_window(ledger, account);
    }

    /// Schedules a look at a book for `at`, unless one is due earlier.
    pub(super) fn look_by(&mut self, at: Mono, account: &AccountId, book: &mut Book) {
        if book.care_at.is_none_or(|due| at < due) {
            self.cancel_look(account, book);
            book.care_at = Some(at);
            self.looks.insert((at, account.clone()));
        }
    }

    pub(super) fn cancel_look(&mut self, account: &AccountId, book: &mut Book) {
        if let Some(at) = book.care_at.take() {
            self.looks.remove(&(at, account.clone()));
        }
    }

    /// Schedules the rounds after an edge has disconnected. Its rows may become silent, and reserves
    /// are returned if it was the last edge.
    pub(super) fn note_disconnected(&mut self, was_last: bool) {
        self.in_use_due = true;
        self.reserves_due |= was_last;
    }

    /// The next slice of accounts in use.
    pub(super) fn next_in_use(
        &mut self,
        now: Mono,
        slots: &BTreeMap<Slot, SlotBook>,
        ledger: &Ledger,
    ) -> Vec<AccountId> {
        let mut next = Vec::new();
        while next.len() < CARE_SLICE && self.looks.first().is_some_and(|(at, _)| *at <= now) {
            next.extend(self.looks.pop_first().map(|(_, account)| account));
        }
        let round = &mut self.in_use;
        if round.begin(ledger, self.in_use_due) {
            self.in_use_due = false;
        } else if round.last.is_none() {
            return next;
        }
        let slice = CARE_SLICE.saturating_sub(next.len());
        let take = |account: &AccountId, _: &Book| next.push(account.clone());
        visit_slice(slots, Books::in_use, &mut round.last, slice, take);
        next.sort_unstable();
        next.dedup();
        next
    }

    /// Those of the next slice at rest that have something to forget or to return. Adds the books it
    /// has seen to `looked_at`.
    pub(super) fn next_at_rest(
        &mut self,
        slots: &BTreeMap<Slot, SlotBook>,
        ledger: &Ledger,
        looked_at: &mut u64,
    ) -> Vec<AccountId> {
        let (mut next, round) = (Vec::new(), &mut self.at_rest);
        if round.begin(ledger, self.reserves_due) {
            self.visits_reserves = std::mem::take(&mut self.reserves_due);
        } else if round.last.is_none() {
            return next;
        }
        let slice = if self.found_at_rest {
            CARE_SLICE
        } else {
            REST_SLICE
        };
        let fenced = |boot: &Boot| ledger.edge_boot(*boot) == EdgeBoot::Fenced;
        let look = |account: &AccountId, book: &Book| {
            *looked_at = looked_at.saturating_add(1);
            let over_at = ledger.window_over_at(account);
            let is_over = over_at <= ledger.time();
            debug_assert_eq!(is_over, ledger.window_state(account) == WindowState::Over);
            let returns = self.visits_reserves && book.available > 0;
            if is_over || returns || book.former_boots().any(fenced) {
                next.push(account.clone());
            } else {
                round.first_over_at = round.first_over_at.min(over_at);
            }
        };
        visit_slice(slots, Books::at_rest, &mut round.last, slice, look);
        self.found_at_rest = !next.is_empty();
        next
    }
}

/// Visits the next `slice` of one `part` of all slots' books, after the `last` one visited.
fn visit_slice(
    slots: &BTreeMap<Slot, SlotBook>,
    part: impl Fn(&Books) -> &ByAccount,
    last: &mut Last,
    slice: usize,
    mut visit: impl FnMut(&AccountId, &Book),
) {
    let after = last.take();
    let first = after
        .as_ref()
        .map_or(Bound::Unbounded, |(slot, _)| Bound::Included(slot));
    let mut weight = 0_usize;
    for (slot, slot_book) in slots.range((first, Bound::Unbounded)) {
        // The slot of the last one may be another issuer's by now.
        let from = match &after {
            Some((of, account)) if of == slot => Bound::Excluded(account.clone()),
            _ => Bound::Unbounded,
        };
        for (account, book) in part(&slot_book.accounts).range((from, Bound::Unbounded)) {
            visit(account, book);
            weight = weight.saturating_add(book.kept_of_boots().max(1));
            if weight >= slice {
                *last = Some((*slot, account.clone()));
                return;
            }
        }
    }
}
