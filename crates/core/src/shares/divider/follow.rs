//! Updates the divider when the replica changes or time passes: slots move, limits change, epochs
//! open and contacts expire.

use super::allocation::NO_RATE;
use super::epoch::{AWAITED_MAX, EpochState};
use super::{Divider, Timers, View};
use crate::base::ids::{SessionId, Slot};
use crate::base::time::Mono;
use crate::ledger::Ledger;
use crate::model::account::{AccountId, Environment};
use crate::planted::planted;
use crate::protocol::message::Route;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

impl Divider {
    /// Starts an epoch for every slot newly assigned to this boot, and drops the slots that it
    /// lost. Then handles the messages that were buffered for the new epochs.
    pub(super) fn follow_routes(&mut self, now: Mono, view: &View<'_>) {
        let ledger = view.ledger;
        if self.routes_seen.replace(ledger.routes_index()) == Some(ledger.routes_index()) {
            return;
        }
        let mut awaited = None;
        for Route { slot, epoch, owner } in ledger.routes() {
            let known = self.slots.get(&slot).map(|state| state.epoch);
            let is_mine = owner == Some(self.me);
            if is_mine && known == Some(epoch) {
                continue;
            }
            if let Some(mut state) = self.slots.remove(&slot) {
                self.to_hand_over.push(now, ledger, slot, &mut state);
                for (account, mut allocation) in state.accounts {
                    self.timers.put(&account, &mut allocation, None);
                    self.subjects.leave(&account);
                }
                for (rate, buckets) in state.quiet {
                    self.subjects.leave_all(rate, &buckets);
                }
            }
            if is_mine {
                let awaited = awaited.get_or_insert_with(|| self.open_sessions(now, ledger));
                let state = EpochState::new(epoch, (now, ledger.routes_index()), awaited.clone());
                self.slots.insert(slot, state);
                self.beginning.insert(slot);
                self.opened_at = None;
            }
        }
        for (boot, part) in self.future_epoch.take(now, ledger) {
            self.handle_parts(now, view, boot, &[part]);
        }
    }

    /// The sessions that a new epoch must wait for: all that are open and not gone, whether or not
    /// they are connected to this node. Returns `None` if there are too many. A session that opens
    /// or returns later holds no earlier shares, because any node that knows of it also knows of
    /// this epoch.
    fn open_sessions(&self, now: Mono, ledger: &Ledger) -> Option<Arc<[SessionId]>> {
        let mut expected: Vec<_> = ledger.edges_expected().collect();
        planted!(rejoin_counts_only_connected_edges, {
            expected.retain(|(boot, _)| self.contacts.live(now, *boot).is_some());
        });
        let mut sessions: Vec<SessionId> = expected.iter().map(|(_, session)| *session).collect();
        sessions.sort_unstable();
        (sessions.len() <= AWAITED_MAX).then(|| sessions.into())
    }

    /// Schedules a visit to the accounts of customers whose limits may have changed, and gives their
    /// bare buckets the new limits.
    pub(super) fn follow_limits(&mut self, now: Mono, view: &View<'_>) {
        let catalog = view.ledger.catalog();
        if catalog.revision() == self.revision_seen {
            return;
        }
        let changed = catalog.customers_changed_since(self.revision_seen);
        self.revision_seen = catalog.revision();
        let mut follow = |state: &mut EpochState, prefix: &str| {
            for (account, allocation) in with_prefix(&mut state.accounts, prefix) {
                self.timers.put(account, allocation, Some(now));
            }
            for (rate, buckets) in with_prefix(&mut state.quiet, prefix) {
                buckets.set_whole(now, (view.bounds)(rate).unwrap_or(NO_RATE).whole());
            }
        };
        let Some(customers) = changed else {
            return self.slots.values_mut().for_each(|state| follow(state, ""));
        };
        for customer in &customers {
            let Some(state) = self.slots.get_mut(&Slot::of(customer.as_str())) else {
                continue;
            };
            for environment in [Environment::Live, Environment::Test] {
                follow(state, &format!("{environment}/{customer}/"));
            }
        }
    }

    /// Opens the epochs that are ready, and adds the buckets that were handed over to them.
    pub(super) fn open_epochs(&mut self, now: Mono, view: &View<'_>) {
        // An open epoch waits only for buckets, and those come with a log entry.
        if self.opened_at == Some(view.ledger.index()) {
            return;
        }
        let (mut heirs, mut are_open) = (Vec::new(), true);
        self.beginning.retain(|slot| {
            let Some(state) = self.slots.get_mut(slot) else {
                return false;
            };
            open(&mut self.timers, now, view.ledger, state);
            are_open &= state.opened.is_some();
            if state.opened.is_some() && state.to_inherit(view.ledger, *slot).is_some() {
                heirs.push(*slot);
            }
            !state.has_inherited
        });
        self.opened_at = are_open.then(|| view.ledger.index());
        for slot in heirs {
            self.inherit(now, view, slot);
        }
    }

    /// Frees the shares of contacts that have provably ended, in one pass over all accounts.
    pub(super) fn end_contacts(&mut self, now: Mono, view: &View<'_>) {
        let over = self.contacts.take_over(now, view.confirmed);
        if over.is_empty() {
            return;
        }
        let count = u64::try_from(over.len()).unwrap_or(u64::MAX);
        self.counts.contacts_ended = self.counts.contacts_ended.saturating_add(count);
        for state in self.slots.values_mut() {
            for (account, allocation) in &mut state.accounts {
                if allocation.end(&over) {
                    self.timers.put(account, allocation, Some(now));
                }
            }
        }
    }
}

/// Opens an epoch if it is ready, and schedules an immediate visit to its accounts.
pub(super) fn open(timers: &mut Timers, now: Mono, ledger: &Ledger, state: &mut EpochState) {
    if state.open(now, ledger) {
        for (account, allocation) in &mut state.accounts {
            timers.put(account, allocation, Some(now));
        }
    }
}

/// The entries whose accounts begin with `prefix`.
fn with_prefix<'m, T>(
    map: &'m mut BTreeMap<AccountId, T>,
    prefix: &str,
) -> impl Iterator<Item = (&'m AccountId, &'m mut T)> {
    let entries = map.range_mut::<str, _>((Bound::Included(prefix), Bound::Unbounded));
    entries.take_while(move |(account, _)| account.as_str().starts_with(prefix))
}
