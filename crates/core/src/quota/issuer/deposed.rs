//! Returns units to the ledger for slots that moved to another issuer.
//!
//! These are the units left in the pools, and those that edges surrender before they learn of the
//! move. None of them is leased again. The ledger counts returns under a former epoch by their
//! total, so each unit counts once, but only while it still remembers that total
//! ([`crate::ledger::accounts::Row::returned_under`]). Units returned later stay outstanding, like
//! those of an issuer that crashed.

use super::book::Book;
use super::{Issuer, SlotBook};
use crate::base::ids::{Boot, Epoch, Slot, Units};
use crate::base::time::Mono;
use crate::ledger::Ledger;
use crate::model::account::AccountId;
use crate::protocol::message::SlotLease;
use std::collections::BTreeMap;
use std::ops::Bound;

/// How long surrenders under an ended epoch are accepted. By then all edges know the next epoch.
const KEPT_MS: u64 = 2000;
/// How long a node that shuts down waits for messages that were in flight when a slot moved.
const UNDER_WAY_MS: u64 = 200;
/// A return that the ledger has not confirmed is proposed again after this long.
const REPEAT_MS: u64 = 500;
/// The most returns that are proposed at once, so that a takeover does not hold up the other slots.
const RETURNS_MAX: usize = 1024;

/// The books of a slot that has moved to another issuer.
pub(super) struct Deposed {
    since: Mono,
    slot_book: SlotBook,
    /// The accounts with unconfirmed returns, and when each is proposed again.
    owed: BTreeMap<AccountId, Mono>,
}

impl Issuer {
    /// True if units of lost slots are on their way back to the ledger, or may still be
    /// surrendered.
    #[must_use]
    pub fn brings_back(&self, now: Mono) -> bool {
        let is_new = |deposed: &Deposed| now.since_ms(deposed.since) < UNDER_WAY_MS;
        let mut deposed = self.deposed.values();
        deposed.any(|deposed| is_new(deposed) || !deposed.owed.is_empty())
    }

    /// Schedules the return of the pools of a slot that has moved to another issuer.
    pub(super) fn depose(&mut self, now: Mono, slot: Slot, slot_book: SlotBook) {
        let books = &slot_book.accounts;
        for account in books.active().keys() {
            self.busy.remove(account);
        }
        let owed = books
            .unsettled()
            .map(|account| (account.clone(), now))
            .collect();
        if let Some(earlier) = self.deposed.insert(
            slot,
            Deposed {
                since: now,
                slot_book,
                owed,
            },
        ) {
            self.count_stranded(&earlier);
        }
    }

    /// Handles units that an edge surrenders under an epoch that has ended.
    pub(super) fn take_late(&mut self, now: Mono, ledger: &Ledger, boot: Boot, part: &SlotLease) {
        let slot = part.slot;
        for line in &part.lines {
            let Some(deposed) = self.deposed_mut(slot, part.epoch) else {
                return;
            };
            let row = ledger.account(&line.account);
            let surrenders = line.surrendered_total > 0 && line.account.slot() == slot;
            let Some(row) = row.filter(|_| surrenders) else {
                continue;
            };
            let slot_book = &mut deposed.slot_book;
            let watermark = slot_book.watermarks.entry(boot).or_default();
            let book = (slot_book.accounts).open(&line.account, Some(row), part.epoch);
            book.take_line(now, boot, line, watermark);
            self.return_deposed_pool(now, ledger, slot, &line.account);
        }
    }

    /// Handles units that the ledger granted under an epoch that has ended since.
    pub(super) fn take_late_acquired(
        &mut self,
        now: Mono,
        ledger: &Ledger,
        (slot, epoch): (Slot, Epoch),
        account: &AccountId,
        acquired_total: Units,
    ) {
        let deposed = self.deposed_mut(slot, epoch);
        let book = deposed.and_then(|deposed| deposed.slot_book.accounts.get_mut(account));
        if let Some(book) = book {
            book.take_acquired(now, acquired_total);
            self.return_deposed_pool(now, ledger, slot, account);
        }
    }

    /// Proposes the next batch of returns that are new or unconfirmed, and forgets slots that were lost long ago.
    pub(super) fn repeat_deposed_returns(&mut self, now: Mono, ledger: &Ledger) {
        let mut room = RETURNS_MAX;
        for slot in Vec::from_iter(self.deposed.keys().copied()) {
            let mut after = Bound::Unbounded;
            while room > 0
                && let Some((account, due)) = self.next_owed(slot, after)
            {
                self.counts.looked_at = self.counts.looked_at.saturating_add(1);
                self.return_deposed_pool(now, ledger, slot, &account);
                // The returns of a slot travel together, so the later ones are still on their way too.
                if now < due && self.owes(slot, &account) {
                    break;
                }
                (after, room) = (Bound::Excluded(account), room.saturating_sub(1));
            }
        }
        self.deposed
            .retain(|_, deposed| now.since_ms(deposed.since) < KEPT_MS || !deposed.owed.is_empty());
    }

    /// The next account of a lost slot whose return is unconfirmed, and when that is stated again.
    fn next_owed(&self, slot: Slot, after: Bound<AccountId>) -> Option<(AccountId, Mono)> {
        let owed = &self.deposed.get(&slot)?.owed;
        let (account, due) = owed.range((after, Bound::Unbounded)).next()?;
        Some((account.clone(), *due))
    }

    fn owes(&self, slot: Slot, account: &AccountId) -> bool {
        let deposed = self.deposed.get(&slot);
        deposed.is_some_and(|deposed| deposed.owed.contains_key(account))
    }

    fn deposed_mut(&mut self, slot: Slot, epoch: Epoch) -> Option<&mut Deposed> {
        let deposed = self.deposed.get_mut(&slot);
        deposed.filter(|deposed| deposed.slot_book.epoch == epoch)
    }

    /// Proposes to return an account's pool, until the ledger confirms that or no longer accepts
    /// it.
    fn return_deposed_pool(&mut self, now: Mono, ledger: &Ledger, slot: Slot, account: &AccountId) {
        let Some(deposed) = self.deposed.get_mut(&slot) else {
            return;
        };
        let epoch = deposed.slot_book.epoch;
        let Some(book) = deposed.slot_book.accounts.get_mut(account) else {
            return;
        };
        let row = ledger.account(account);
        let row = row.filter(|row| row.takes_units(ledger.time()));
        if let Some(row) = row {
            book.take_acquired(now, row.acquired_under(epoch));
        }
        let is_news = book.available > 0;
        if is_news {
            book.return_pool(now);
        }
        let known = row.and_then(|row| row.returned_under(epoch));
        book.returned_known = book.returned_known.max(known.unwrap_or(0));
        if known.is_none() {
            self.counts.stranded = self.counts.stranded.saturating_add(book.unreturned());
            book.returned_known = book.returned;
        }
        if book.unreturned() == 0 {
            deposed.owed.remove(account);
            return;
        }
        let due = deposed.owed.entry(account.clone()).or_insert(now);
        if is_news || now >= *due {
            *due = now.plus_ms(REPEAT_MS);
            let lines = self.positions.entry((slot, epoch)).or_default();
            lines.insert(account.clone(), book.line(account));
        }
    }

    /// Counts the unconfirmed returns of a slot as stranded. They stay outstanding in the ledger.
    fn count_stranded(&mut self, deposed: &Deposed) {
        let books = deposed.slot_book.accounts.active();
        let left = books.values().map(Book::unreturned);
        let left = left.chain([deposed.slot_book.accounts.pooled()]);
        self.counts.stranded = left.fold(self.counts.stranded, Units::saturating_add);
    }
}
