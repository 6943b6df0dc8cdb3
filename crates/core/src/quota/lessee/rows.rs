//! [`LeasedAccounts`] stores an edge's open accounts by slot, so that a change of owner visits only the rows
//! of that slot.

use super::row::LeasedAccount;
use crate::base::ids::Slot;
use crate::model::account::AccountId;
use std::collections::BTreeMap;

/// The open accounts of an edge. Iteration is ordered by slot and then by account.
pub(super) struct LeasedAccounts<C> {
    slots: BTreeMap<Slot, BTreeMap<AccountId, LeasedAccount<C>>>,
}

impl<C> LeasedAccounts<C> {
    pub(super) fn new() -> Self {
        Self {
            slots: BTreeMap::new(),
        }
    }

    pub(super) fn get(&self, account: &AccountId) -> Option<&LeasedAccount<C>> {
        self.slots.get(&account.slot())?.get(account)
    }

    pub(super) fn get_mut(&mut self, account: &AccountId) -> Option<&mut LeasedAccount<C>> {
        self.slots.get_mut(&account.slot())?.get_mut(account)
    }

    pub(super) fn insert(&mut self, account: AccountId, row: LeasedAccount<C>) {
        let rows = self.slots.entry(account.slot()).or_default();
        rows.insert(account, row);
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&AccountId, &LeasedAccount<C>)> {
        self.slots.values().flatten()
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (&AccountId, &mut LeasedAccount<C>)> {
        self.slots.values_mut().flatten()
    }

    pub(super) fn retain(
        &mut self,
        mut keep: impl FnMut(&AccountId, &mut LeasedAccount<C>) -> bool,
    ) {
        self.slots.retain(|_, rows| {
            rows.retain(&mut keep);
            !rows.is_empty()
        });
    }

    pub(super) fn of_slot_mut(
        &mut self,
        slot: Slot,
    ) -> impl Iterator<Item = (&AccountId, &mut LeasedAccount<C>)> {
        self.slots.get_mut(&slot).into_iter().flatten()
    }
}
