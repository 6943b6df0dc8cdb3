//! [`Books`] stores the books of one slot, with the idle ones separate from the active ones.
//!
//! A book is kept for its whole epoch and window even if the account is no longer used, so most
//! books are idle. Storing them separately keeps lookups and periodic maintenance of the active
//! books fast. It does not affect any answer.

use super::book::Book;
use crate::base::ids::Units;
use crate::model::account::AccountId;
use std::collections::BTreeMap;

/// Books by their accounts.
pub(super) type ByAccount = BTreeMap<AccountId, Book>;

/// The active and the idle books of one slot.
#[derive(Default)]
pub(super) struct Books {
    in_use: ByAccount,
    /// Idle books, which have no rows, and at most a reserve in their pool. A book becomes active
    /// again before it is changed.
    at_rest: ByAccount,
    /// How many idle books have a reserve, and the sum of those reserves.
    reserves: usize,
    reserved: Units,
}

impl Books {
    pub(super) fn in_use(&self) -> &ByAccount {
        &self.in_use
    }

    pub(super) fn at_rest(&self) -> &ByAccount {
        &self.at_rest
    }

    /// The number of idle books that have a reserve.
    pub(super) fn reserves(&self) -> usize {
        self.reserves
    }

    /// The units in all pools.
    pub(super) fn pooled(&self) -> Units {
        let pools = self.in_use.values().map(|book| book.available);
        pools.fold(self.reserved, Units::saturating_add)
    }

    pub(super) fn get(&self, account: &AccountId) -> Option<&Book> {
        self.in_use
            .get(account)
            .or_else(|| self.at_rest.get(account))
    }

    pub(super) fn get_mut(&mut self, account: &AccountId) -> Option<&mut Book> {
        self.wake(account);
        self.in_use.get_mut(account)
    }

    /// The book of an account; a new one where there is none, with `out` units of former epochs.
    pub(super) fn open(&mut self, account: &AccountId, out: Units) -> &mut Book {
        self.wake(account);
        let book = self.in_use.entry(account.clone());
        book.or_insert_with(|| Book::new(out))
    }

    fn wake(&mut self, account: &AccountId) {
        if !self.at_rest.is_empty() && !self.in_use.contains_key(account) {
            let woken = self.take_from_rest(account);
            self.in_use.extend(woken);
        }
    }

    fn take_from_rest(&mut self, account: &AccountId) -> Option<(AccountId, Book)> {
        let (account, book) = self.at_rest.remove_entry(account)?;
        self.reserves = self.reserves.saturating_sub((book.available > 0).into());
        self.reserved = self.reserved.saturating_sub(book.available);
        Some((account, book))
    }

    /// For a book that [is unused](Book::is_unused).
    pub(super) fn lay_to_rest(&mut self, account: &AccountId) {
        debug_assert!(self.get(account).is_some_and(Book::is_unused));
        if let Some((account, book)) = self.in_use.remove_entry(account) {
            self.reserves = self.reserves.saturating_add((book.available > 0).into());
            self.reserved = self.reserved.saturating_add(book.available);
            self.at_rest.insert(account, book);
        }
    }

    pub(super) fn remove(&mut self, account: &AccountId) {
        self.in_use.remove(account);
        self.take_from_rest(account);
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &AccountId> {
        self.in_use.keys().chain(self.at_rest.keys())
    }

    /// Planted faults only.
    pub(super) fn values_mut(&mut self) -> impl Iterator<Item = &mut Book> {
        self.in_use.append(&mut self.at_rest);
        (self.reserves, self.reserved) = (0, 0);
        self.in_use.values_mut()
    }
}
