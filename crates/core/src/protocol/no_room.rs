//! [`TurnedAway`] collects the subjects for which an issuer had no room, for [`NoRoom`] messages.

use super::message::{LEASE_LINES_MAX, NoRoom};
use crate::base::ids::Boot;
use crate::model::account::AccountId;
use std::collections::BTreeMap;

/// The most accounts that wait to be sent to one edge. Its checks ask again for further ones.
const WAITING_MAX: usize = 32 * LEASE_LINES_MAX;

/// The accounts that each edge has yet to be told about.
#[derive(Default)]
pub(crate) struct TurnedAway(BTreeMap<Boot, Vec<AccountId>>);

impl TurnedAway {
    pub(crate) fn push(&mut self, boot: Boot, account: &AccountId) {
        let accounts = self.0.entry(boot).or_default();
        if accounts.len() < WAITING_MAX {
            accounts.push(account.clone());
        }
    }

    /// Takes the next message, which has at most [`LEASE_LINES_MAX`] accounts.
    pub(crate) fn pop(&mut self) -> Option<NoRoom> {
        let (boot, mut accounts) = self.0.pop_first()?;
        if accounts.len() > LEASE_LINES_MAX {
            self.0.insert(boot, accounts.split_off(LEASE_LINES_MAX));
        }
        Some(NoRoom { boot, accounts })
    }
}
