//! Maintains books: drops the rows of lost edges, returns idle pools, and forgets books whose
//! window is over.
//!
//! `rounds.rs` chooses the books to maintain, and each visit schedules the next one.

use super::Issuer;
use super::book::Book;
use super::rounds::MAINTENANCE_BATCH;
use crate::base::ids::Boot;
use crate::base::time::Mono;
use crate::ledger::accounts::windows::WindowState;
use crate::ledger::{EdgeBoot, Ledger};
use crate::model::account::AccountId;
use crate::planted::planted;
use std::ops::Bound;

/// A pool that has not changed for this long is returned, except for the account's reserve.
pub(super) const POOL_IDLE_MS: u64 = 10_000;
/// Idle pools are returned at most this often, so that those of many accounts share a log entry.
const RETURN_EVERY_MS: u64 = 1000;
/// A row is dropped if its edge is not connected and has sent nothing for this long.
const ROW_SILENT_MS: u64 = 600_000;

impl Issuer {
    /// Does the periodic maintenance of one account. It forgets the book if its window is over.
    /// Otherwise it drops the rows of fenced and silent edges, schedules the return of an idle
    /// pool, and marks an unused book as idle.
    pub(super) fn maintain(&mut self, now: Mono, ledger: &Ledger, account: &AccountId) {
        let slot = account.slot();
        let connected = &self.connected;
        let Some(slot_book) = self.slots.get_mut(&slot) else {
            return;
        };
        let mut is_over = ledger.window_state(account) == WindowState::Over;
        planted!(books_of_windows_that_are_over_kept, {
            is_over = false;
        });
        if is_over {
            // All outstanding units of the window lapse, both in this pool and in cells.
            slot_book.accounts.remove(account);
            self.busy.remove(account);
            return;
        }
        let Some(book) = slot_book.accounts.get_mut(account) else {
            return;
        };
        self.rounds.cancel_visit(account, book);
        self.counts.looked_at = self
            .counts
            .looked_at
            .saturating_add(book.edge_entries() as u64);
        let fenced = |boot: &Boot| ledger.edge_boot(*boot) == EdgeBoot::Fenced;
        let gone: Vec<Boot> = book
            .rows
            .iter()
            .filter(|(boot, row)| {
                let silent = now.since_ms(row.asked_at) >= ROW_SILENT_MS;
                fenced(boot) || (silent && !connected.contains(boot))
            })
            .map(|(boot, _)| *boot)
            .collect();
        for boot in gone {
            let net = book.row_net(boot);
            book.close_row(boot, slot_book.watermarks.entry(boot).or_default());
            planted!(rest_of_a_lost_edge_freed, {
                if fenced(&boot) {
                    book.free_gone(net);
                }
            });
            planted!(refund_on_timeout, {
                if !fenced(&boot) {
                    book.free_gone(net);
                }
            });
        }
        book.forget_boots(fenced);
        let rows = book.rows.iter();
        let silent = rows.filter(|(boot, _)| !connected.contains(boot));
        if let Some(asked_at) = silent.map(|(_, row)| row.asked_at).min() {
            self.rounds
                .visit_by(asked_at.plus_ms(ROW_SILENT_MS), account, book);
        }
        let is_unused = book.is_unused();
        let returns_at = self.pool_returns_at(ledger, account);
        match returns_at {
            Some(at) if at <= now => drop(self.idle_pools.insert(account.clone())),
            Some(at) => self.visit_by(at, account),
            None => {}
        }
        match self.slots.get_mut(&slot) {
            Some(slot_book) if is_unused && returns_at.is_none() => {
                let (books, row) = (&mut slot_book.accounts, ledger.account(account));
                if !books.forget_settled(account, row, slot_book.epoch) {
                    books.mark_idle(account);
                    self.rounds.note_idle(ledger, account);
                }
            }
            _ => self.rounds.note_active(ledger, account),
        }
        self.note_busy(slot, account);
    }

    /// Schedules the maintenance of an account for `at`, unless it is due earlier.
    pub(super) fn visit_by(&mut self, at: Mono, account: &AccountId) {
        let slot_book = self.slots.get_mut(&account.slot());
        if let Some(book) = slot_book.and_then(|slot_book| slot_book.accounts.get_mut(account)) {
            self.rounds.visit_by(at, account, book);
        }
    }

    /// When the part of a pool beyond the reserve is to be returned. Returns `None` if there is no
    /// such part, or a check is waiting.
    fn pool_returns_at(&self, ledger: &Ledger, account: &AccountId) -> Option<Mono> {
        let book = self.slots.get(&account.slot())?.accounts.get(account)?;
        let is_needed = book.waiting().next().is_some();
        if book.available == 0 || is_needed || book.available <= self.reserve(ledger, account) {
            return None;
        }
        match ledger.limit(account) {
            Some(_) => Some(book.moved_at.plus_ms(POOL_IDLE_MS)),
            None => Some(book.moved_at),
        }
    }

    /// Returns the part of a pool beyond the reserve. If this returns `true`, the caller must propose
    /// the account's position.
    pub(super) fn trim_pool(&mut self, now: Mono, ledger: &Ledger, account: &AccountId) -> bool {
        let reserve = self.reserve(ledger, account);
        let trim = |book: &mut Book| book.return_up_to(now, book.available.saturating_sub(reserve));
        self.book_of(account.slot(), account).map_or(0, trim) > 0
    }

    /// Removes the watermarks of fenced boots, a few slots at a time. A fenced boot is refused
    /// before its lease number is looked at.
    pub(super) fn forget_watermarks(&mut self, ledger: &Ledger) {
        let from = self.watermarks_from.take();
        if from.is_none() {
            if self.watermarks_fenced == ledger.boots_fenced() {
                return;
            }
            self.watermarks_fenced = ledger.boots_fenced();
        }
        let from = from.map_or(Bound::Unbounded, Bound::Included);
        let mut looked_at = 0_usize;
        for (slot, slot_book) in self.slots.range_mut((from, Bound::Unbounded)) {
            if looked_at >= MAINTENANCE_BATCH {
                self.watermarks_from = Some(*slot);
                break;
            }
            looked_at = looked_at.saturating_add(slot_book.watermarks.len());
            let fenced = |boot: &Boot| ledger.edge_boot(*boot) == EdgeBoot::Fenced;
            slot_book.watermarks.retain(|boot, _| !fenced(boot));
            slot_book.accounts.forget_boots(fenced);
        }
        self.counts.looked_at = self.counts.looked_at.saturating_add(looked_at as u64);
    }

    /// Returns a batch of the pools that were found idle, unless all were returned within
    /// [`RETURN_EVERY_MS`].
    pub(super) fn return_idle_pools(&mut self, now: Mono, ledger: &Ledger) {
        if self.idle_pools.is_empty()
            || self
                .returned_at
                .is_some_and(|at| now.since_ms(at) < RETURN_EVERY_MS)
        {
            return;
        }
        let batch = std::iter::from_fn(|| self.idle_pools.pop_first());
        let batch: Vec<_> = batch.take(MAINTENANCE_BATCH).collect();
        self.returned_at = self.idle_pools.is_empty().then_some(now);
        for account in batch {
            let slot = account.slot();
            let returns_at = self.pool_returns_at(ledger, &account);
            // The next visit marks the book as idle, or finds that its pool is in use again.
            self.visit_by(now.plus_ms(RETURN_EVERY_MS), &account);
            if returns_at.is_some_and(|at| at <= now) && self.trim_pool(now, ledger, &account) {
                self.propose(slot, &account);
                self.note_busy(slot, &account);
            }
        }
    }
}
