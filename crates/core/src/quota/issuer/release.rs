//! Releases slots gracefully before they move to another issuer: leasing stops, and the pools are
//! returned to the ledger.
//!
//! No units are stranded this way. For the few milliseconds that it takes, edges use the units they
//! hold, and requests for more are answered with `pending`. Safety does not depend on the release.
//! If no node takes the slot, the issuer resumes leasing. If a node takes it too early, the pool is
//! stranded as after a crash. [`crate::cluster::placement`] chooses the new owner.

use super::Issuer;
use crate::base::ids::Slot;
use crate::base::time::Mono;
use crate::ledger::Ledger;
use crate::planted::planted;
use std::ops::Bound;

/// Leasing resumes for a released slot that no node has taken after this long.
const RELEASE_MS: u64 = 2000;

/// [`Issuer::wind_down`] begins no further slot while this many accounts are busy.
const WINDING_MAX: usize = 256;

impl Issuer {
    /// Returns the pools of some more slots, while leasing continues. A node that is about to stop calls
    /// this after each input until it returns `None`, and then releases all slots. That release is short,
    /// however many reserves the node had. The result is the next slot to do.
    pub fn wind_down(&mut self, now: Mono) -> Option<Slot> {
        self.prefetch.is_running = false;
        loop {
            let after = self.wound_down.map_or(Bound::Unbounded, Bound::Excluded);
            let (&slot, books) = self.slots.range((after, Bound::Unbounded)).next()?;
            if self.busy.len() >= WINDING_MAX {
                return Some(slot);
            }
            self.wound_down = Some(slot);
            for account in Vec::from_iter(books.accounts.unsettled().cloned()) {
                if let Some(book) = self.book_of(slot, &account).filter(|it| it.available > 0) {
                    book.return_pool(now);
                    book.returned_at = now;
                    self.propose(slot, &account);
                    self.note_busy(slot, &account);
                }
            }
        }
    }

    /// Stops leasing for these slots, and returns their pools to the ledger.
    pub fn release(&mut self, now: Mono, ledger: &Ledger, slots: impl IntoIterator<Item = Slot>) {
        self.follow_routes(now, ledger);
        for slot in slots {
            let is_mine = self.owned(ledger, slot).is_some();
            if !is_mine || self.releasing.contains_key(&slot) {
                continue;
            }
            self.releasing.insert(slot, now);
            let book = self.slots.get(&slot);
            let accounts = book.map(|book| book.accounts.unsettled().cloned().collect::<Vec<_>>());
            for account in accounts.unwrap_or_default() {
                self.serve(now, ledger, slot, &account, None);
            }
        }
    }

    /// Proposes again every return that the ledger has not confirmed. Call this before the node stops,
    /// because no later timeout repeats a position that was dropped.
    pub fn repeat_returns(&mut self) {
        let books = self.slots.values().flat_map(|slot| slot.accounts.active());
        let open = books.filter(|(_, book)| book.unreturned() > 0);
        for account in Vec::from_iter(open.map(|(account, _)| account.clone())) {
            self.propose(account.slot(), &account);
        }
    }

    /// True if this boot still owns a slot that it has released.
    #[must_use]
    pub fn is_releasing(&self) -> bool {
        !self.releasing.is_empty()
    }

    /// How many slots this boot owns.
    #[must_use]
    pub fn owned_slots(&self, ledger: &Ledger) -> usize {
        let me = Some((self.node, self.boot));
        ledger.routes().filter(|route| route.owner == me).count()
    }

    /// The released slots whose pools the ledger has taken back completely.
    pub fn released(&self) -> impl Iterator<Item = Slot> {
        let is_empty = |slot: &Slot| {
            let book = self.slots.get(slot);
            let mut books = book
                .into_iter()
                .flat_map(|book| book.accounts.active().values());
            books.all(|book| book.available == 0 && book.unreturned() == 0)
        };
        self.releasing.keys().copied().filter(is_empty)
    }

    /// Resumes leasing for released slots that no node has taken.
    pub(super) fn take_back_released(&mut self, now: Mono) {
        let slots = &mut self.slots;
        self.releasing.retain(|slot, since| {
            let is_new = now.since_ms(*since) < RELEASE_MS;
            planted!(returned_pool_resumed, {
                if !is_new {
                    let book = slots.get_mut(slot).into_iter();
                    book.flat_map(|book| book.accounts.values_mut())
                        .for_each(|book| book.free_gone(book.returned.into()));
                }
            });
            is_new
        });
    }
}
