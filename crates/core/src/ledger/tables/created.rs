//! [`CreationIndexes`] remembers at which log index the newest customers, licenses and keys were created.
//!
//! A rate's bucket starts full if its owner is younger than the slot's epoch, because no earlier
//! issuer can have served it. This is a cache and is not replicated. An owner that it does not know
//! counts as old, which costs at most a burst and never exceeds a rate.

use super::TableLayer;
use crate::model::account::{AccountId, Name, Subject};
use std::collections::{BTreeMap, VecDeque};

/// The most owners of each kind that are remembered.
const REMEMBERED_MAX: usize = 65_536;

/// The newest owners of each kind.
#[derive(Clone, Debug, Default)]
pub(in crate::ledger) struct CreationIndexes {
    pub(in crate::ledger) customers: Newest,
    pub(in crate::ledger) licenses: Newest,
    pub(in crate::ledger) keys: Newest,
}

/// The newest owners of one kind.
#[derive(Clone, Debug, Default)]
pub(in crate::ledger) struct Newest {
    indexes: BTreeMap<Name, u64>,
    order: VecDeque<Name>,
}

impl Newest {
    /// Notes an owner that did not exist before the log entry at `index`.
    pub(in crate::ledger) fn note(&mut self, id: &Name, index: u64) {
        if self.order.len() >= REMEMBERED_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            self.indexes.remove(&oldest);
        }
        self.indexes.insert(id.clone(), index);
        self.order.push_back(id.clone());
    }
}

impl TableLayer {
    /// True if the owner of an account is known to have been created after the entry at `index`.
    pub(crate) fn is_created_after(&self, account: &AccountId, index: u64) -> bool {
        let (parts, created) = (account.parts(), &self.created);
        let (newest, id) = match (parts.subject, parts.license) {
            // The key of checks by license has no record, and is as old as its license.
            (Subject::Key(key), _) => match self.catalog.key_owner(key) {
                Some(owner) if self.catalog.key(key).is_none() => {
                    (&created.licenses, owner.license.id.as_str())
                }
                _ => (&created.keys, key),
            },
            (_, Some(license)) => (&created.licenses, license),
            (_, None) => (&created.customers, parts.customer),
        };
        newest.indexes.get(id).is_some_and(|at| *at > index)
    }
}
