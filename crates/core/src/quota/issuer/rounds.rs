//! [`MaintenanceRounds`] chooses the next batch of books for the work that `maintenance.rs` does.
//!
//! A book that was used gets a visit of its own some time later. A round visits either all active
//! books or all idle ones, a batch at a time. It begins only if it can find work, which is when a
//! window is over, a boot was fenced or an edge has disconnected.

use super::SlotBook;
use super::book::Book;
use super::books::{ByAccount, SlotBooks};
use crate::base::ids::{Boot, Slot};
use crate::base::time::{LedgerTime, Mono};
use crate::ledger::accounts::windows::WindowState;
use crate::ledger::{EdgeBoot, Ledger};
use crate::model::account::AccountId;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

/// The size of one batch of maintenance. An active book counts once for each entry that it has
/// about an edge. The same number bounds the watermarks that one timeout examines. The last book or
/// slot of a batch may exceed it.
pub(super) const MAINTENANCE_BATCH: usize = 512;
/// The size of a batch of idle books. After a batch that found work the larger size is used,
/// because many windows end at once.
const IDLE_BATCH: usize = 32;

/// The last account that a round has visited, or `None` between two rounds.
type Last = Option<(Slot, AccountId)>;

/// The progress of maintenance through the active and the idle books.
#[derive(Default)]
pub(super) struct MaintenanceRounds {
    active: MaintenanceRound,
    /// True if an edge has disconnected since the last round over the active books began.
    active_due: bool,
    /// The books with a scheduled visit, ordered by [`Book::maintenance_at`].
    visits: BTreeSet<(Mono, AccountId)>,
    idle: MaintenanceRound,
    /// True if the last batch of idle books found work. See [`IDLE_BATCH`].
    found_idle_work: bool,
    /// True if the next round over idle books, or the current one, is to visit those with a reserve.
    reserves_due: bool,
    visits_reserves: bool,
}

/// The progress through one kind of books.
#[derive(Default)]
struct MaintenanceRound {
    last: Last,
    /// The number of fenced boots when the last round began.
    boots_fenced: u64,
    /// The earliest end of a window among these books. If a change of calendar ends a window
    /// sooner, its book still stays until this time.
    first_over_at: LedgerTime,
}

impl MaintenanceRound {
    /// Begins a round if none is under way, and either `is_due` is set or the ledger calls for one.
    /// Returns `true` if it began one.
    fn begin(&mut self, ledger: &Ledger, is_due: bool) -> bool {
        let begins = self.last.is_none() && (is_due || self.has_news(ledger));
        if begins {
            self.boots_fenced = ledger.boots_fenced();
            self.first_over_at = LedgerTime::NEVER;
        }
        begins
    }

    fn has_news(&self, ledger: &Ledger) -> bool {
        ledger.boots_fenced() != self.boots_fenced || ledger.time() >= self.first_over_at
    }

    fn note_window(&mut self, ledger: &Ledger, account: &AccountId) {
        self.first_over_at = self.first_over_at.min(ledger.window_over_at(account));
    }
}

impl MaintenanceRounds {
    /// When there is next a book to visit, unless the ledger changes.
    pub(super) fn due_at(&self, ledger: &Ledger) -> Option<Mono> {
        let is_running = |round: &MaintenanceRound| round.last.is_some() || round.has_news(ledger);
        if self.active_due
            || self.reserves_due
            || is_running(&self.active)
            || is_running(&self.idle)
        {
            return Some(Mono(0));
        }
        self.visits.first().map(|(at, _)| *at)
    }

    /// Notes that maintenance has marked a book as idle.
    pub(super) fn note_idle(&mut self, ledger: &Ledger, account: &AccountId) {
        self.idle.note_window(ledger, account);
    }

    /// Notes that a book stays active after its maintenance.
    pub(super) fn note_active(&mut self, ledger: &Ledger, account: &AccountId) {
        self.active.note_window(ledger, account);
    }

    /// Schedules a visit to a book for `at`, unless one is due earlier.
    pub(super) fn visit_by(&mut self, at: Mono, account: &AccountId, book: &mut Book) {
        if book.maintenance_at.is_none_or(|due| at < due) {
            self.cancel_visit(account, book);
            book.maintenance_at = Some(at);
            self.visits.insert((at, account.clone()));
        }
    }

    pub(super) fn cancel_visit(&mut self, account: &AccountId, book: &mut Book) {
        if let Some(at) = book.maintenance_at.take() {
            self.visits.remove(&(at, account.clone()));
        }
    }

    /// Schedules the rounds after an edge has disconnected. Its rows may become silent, and reserves
    /// are returned if it was the last edge.
    pub(super) fn note_disconnected(&mut self, was_last: bool) {
        self.active_due = true;
        self.reserves_due |= was_last;
    }

    /// The next batch of active accounts to maintain.
    pub(super) fn next_active(
        &mut self,
        now: Mono,
        slots: &BTreeMap<Slot, SlotBook>,
        ledger: &Ledger,
    ) -> Vec<AccountId> {
        let mut next = Vec::new();
        while next.len() < MAINTENANCE_BATCH
            && self.visits.first().is_some_and(|(at, _)| *at <= now)
        {
            next.extend(self.visits.pop_first().map(|(_, account)| account));
        }
        let round = &mut self.active;
        if round.begin(ledger, self.active_due) {
            self.active_due = false;
        } else if round.last.is_none() {
            return next;
        }
        let slice = MAINTENANCE_BATCH.saturating_sub(next.len());
        let take = |account: &AccountId, _: &Book| next.push(account.clone());
        visit_slice(slots, SlotBooks::active, &mut round.last, slice, take);
        next.sort_unstable();
        next.dedup();
        next
    }

    /// Examines the next batch of idle books, and returns those that have something to forget or to
    /// return. Adds the number of examined books to `looked_at`.
    pub(super) fn next_idle(
        &mut self,
        slots: &BTreeMap<Slot, SlotBook>,
        ledger: &Ledger,
        looked_at: &mut u64,
    ) -> Vec<AccountId> {
        let (mut next, round) = (Vec::new(), &mut self.idle);
        if round.begin(ledger, self.reserves_due) {
            self.visits_reserves = std::mem::take(&mut self.reserves_due);
        } else if round.last.is_none() {
            return next;
        }
        let slice = if self.found_idle_work {
            MAINTENANCE_BATCH
        } else {
            IDLE_BATCH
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
        visit_slice(slots, SlotBooks::idle, &mut round.last, slice, look);
        self.found_idle_work = !next.is_empty();
        next
    }
}

/// Visits the batch of books that follows `last`. `part` selects the active or the idle books.
fn visit_slice(
    slots: &BTreeMap<Slot, SlotBook>,
    part: impl Fn(&SlotBooks) -> &ByAccount,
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
        // The slot of the last visited book may have moved to another issuer.
        let from = match &after {
            Some((of, account)) if of == slot => Bound::Excluded(account.clone()),
            _ => Bound::Unbounded,
        };
        for (account, book) in part(&slot_book.accounts).range((from, Bound::Unbounded)) {
            visit(account, book);
            weight = weight.saturating_add(book.edge_entries().max(1));
            if weight >= slice {
                *last = Some((*slot, account.clone()));
                return;
            }
        }
    }
}
