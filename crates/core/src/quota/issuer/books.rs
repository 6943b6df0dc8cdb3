//! [`SlotBooks`] stores the books of one slot, with the idle ones separate from the active ones.
//!
//! A book is kept for its whole epoch and window even if the account is no longer used, so most
//! books are idle. Storing them separately keeps lookups and periodic maintenance of the active
//! books fast. It does not affect any answer.
//!
//! There can be millions of users and addresses, so the book of such a subject is forgotten once none
//! of its units are outstanding. The ledger's row then has all that a new book needs.

use super::book::Book;
use crate::base::ids::{Boot, Epoch, LeaseNo, Units};
use crate::ledger::accounts::Row;
use crate::model::account::AccountId;
use std::collections::BTreeMap;

/// Books by their accounts.
pub(super) type ByAccount = BTreeMap<AccountId, Book>;

/// The active and the idle books of one slot.
#[derive(Default)]
pub(super) struct SlotBooks {
    active: ByAccount,
    /// Idle books, which have no rows, and at most a reserve in their pool. A book becomes active
    /// again before it is changed.
    idle: ByAccount,
    /// How many idle books have a reserve, and the sum of those reserves.
    reserves: usize,
    reserved: Units,
    /// For each boot, the highest lease number that a forgotten book had closed.
    forgotten: BTreeMap<Boot, LeaseNo>,
}

impl SlotBooks {
    pub(super) fn active(&self) -> &ByAccount {
        &self.active
    }

    pub(super) fn idle(&self) -> &ByAccount {
        &self.idle
    }

    /// The number of idle books that have a reserve.
    pub(super) fn reserves(&self) -> usize {
        self.reserves
    }

    /// The units in all pools.
    pub(super) fn pooled(&self) -> Units {
        let pools = self.active.values().map(|book| book.available);
        pools.fold(self.reserved, Units::saturating_add)
    }

    pub(super) fn get(&self, account: &AccountId) -> Option<&Book> {
        self.active.get(account).or_else(|| self.idle.get(account))
    }

    pub(super) fn get_mut(&mut self, account: &AccountId) -> Option<&mut Book> {
        self.wake(account);
        self.active.get_mut(account)
    }

    /// Returns the book of an account. If there is none, it is created from the account's `row`.
    pub(super) fn open(
        &mut self,
        account: &AccountId,
        row: Option<&Row>,
        epoch: Epoch,
    ) -> &mut Book {
        self.wake(account);
        let book = self.active.entry(account.clone());
        book.or_insert_with(|| match row {
            Some(row) if account.names_a_caller() && row.acquired_under(epoch) > 0 => {
                Book::resume(row, epoch, &self.forgotten)
            }
            _ => Book::new(row.map_or(0, |row| row.out)),
        })
    }

    /// Forgets the unused book of a subject if it [is settled](Book::is_settled). Returns true if it did.
    pub(super) fn forget_settled(
        &mut self,
        account: &AccountId,
        row: Option<&Row>,
        epoch: Epoch,
    ) -> bool {
        let book = self
            .active
            .get(account)
            .filter(|_| account.names_a_caller());
        let Some(book) = book.filter(|book| book.is_settled(row, epoch)) else {
            return false;
        };
        for (boot, lease_no) in book.closed_openings() {
            let highest = self.forgotten.entry(boot).or_default();
            *highest = lease_no.max(*highest);
        }
        self.active.remove(account);
        true
    }

    /// Forgets the lease numbers of boots that will never send another message.
    pub(super) fn forget_boots(&mut self, is_gone: impl Fn(&Boot) -> bool) {
        self.forgotten.retain(|boot, _| !is_gone(boot));
    }

    fn wake(&mut self, account: &AccountId) {
        if !self.idle.is_empty() && !self.active.contains_key(account) {
            let woken = self.remove_idle(account);
            self.active.extend(woken);
        }
    }

    fn remove_idle(&mut self, account: &AccountId) -> Option<(AccountId, Book)> {
        let (account, book) = self.idle.remove_entry(account)?;
        self.reserves = self.reserves.saturating_sub((book.available > 0).into());
        self.reserved = self.reserved.saturating_sub(book.available);
        Some((account, book))
    }

    /// Moves a book that [is unused](Book::is_unused) to the idle books.
    pub(super) fn mark_idle(&mut self, account: &AccountId) {
        debug_assert!(self.get(account).is_some_and(Book::is_unused));
        if let Some((account, book)) = self.active.remove_entry(account) {
            self.reserves = self.reserves.saturating_add((book.available > 0).into());
            self.reserved = self.reserved.saturating_add(book.available);
            self.idle.insert(account, book);
        }
    }

    pub(super) fn remove(&mut self, account: &AccountId) {
        self.active.remove(account);
        self.remove_idle(account);
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &AccountId> {
        self.active.keys().chain(self.idle.keys())
    }

    /// The accounts of all books except the idle ones without a reserve.
    pub(super) fn unsettled(&self) -> impl Iterator<Item = &AccountId> {
        let reserves = self.idle.iter().filter(|(_, book)| book.available > 0);
        self.active
            .iter()
            .chain(reserves)
            .map(|(account, _)| account)
    }

    /// All books, for planted faults only.
    pub(super) fn values_mut(&mut self) -> impl Iterator<Item = &mut Book> {
        self.active.append(&mut self.idle);
        (self.reserves, self.reserved) = (0, 0);
        self.active.values_mut()
    }
}
