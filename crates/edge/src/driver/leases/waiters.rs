//! [`Waiters`]: the checks that are waiting for quota units.
//!
//! A waiter is only told to try again. The units go into the cell, so none are lost if a check is
//! cancelled.

use crate::cells::quota::EdgeCell;
use crate::driver::interface::{DriverReply, Output, Replies, Wake};
use crate::principal::Wants;
use std::collections::{BTreeMap, BTreeSet};
use tollgate_core::base::ids::Units;
use tollgate_core::base::time::Mono;
use tollgate_core::model::account::AccountId;
use tollgate_core::quota::lessee::LesseeCell;

/// The most checks that may wait at once.
pub(in crate::driver) const WAITERS_MAX: usize = 16_384;
/// The most checks that may wait for one account, so that one caller cannot fill the table.
const WAITERS_OF_ACCOUNT_MAX: usize = WAITERS_MAX / 4;

/// One request for waiting checks asks for at most this fraction of what is left of a quota. The
/// estimate of that lags behind the other edges, and a request is granted entirely or not at all.
const BATCH_DIVISOR: Units = 3;

struct Waiter {
    wake: Wake,
    /// The accounts that had too few units.
    wants: Wants,
}

/// The waiting checks, in order of arrival and by account.
#[derive(Default)]
pub(super) struct Waiters {
    last: u64,
    all: BTreeMap<u64, Waiter>,
    by_account: BTreeMap<AccountId, BTreeSet<u64>>,
    /// Accounts whose issuer has refused a request since checks began to wait for them.
    scarce: BTreeSet<AccountId>,
    /// Accounts whose issuer has answered since the need of their checks was last repeated.
    answered: BTreeSet<AccountId>,
    replies: Replies,
}

impl Waiters {
    /// Replies to a check that need not wait, or cannot.
    pub(super) fn reply(&mut self, wake: Wake, reply: DriverReply) {
        self.replies.push(wake, reply);
    }

    pub(super) fn poll_reply(&mut self) -> Option<Output> {
        self.replies.poll()
    }

    /// Lets a check wait until all accounts hold what it wants or one is refused. Returns `wake` if
    /// too many are waiting.
    #[must_use]
    pub(super) fn add(&mut self, wake: Wake, wants: Wants) -> Option<Wake> {
        let is_crowded = |(account, _): &(AccountId, Units)| {
            let waiting = self.by_account.get(account).map_or(0, BTreeSet::len);
            waiting >= WAITERS_OF_ACCOUNT_MAX
        };
        if self.all.len() >= WAITERS_MAX || wants.iter().any(is_crowded) {
            return Some(wake);
        }
        self.last += 1;
        for (account, _) in &wants {
            self.by_account
                .entry(account.clone())
                .or_default()
                .insert(self.last);
        }
        self.all.insert(self.last, Waiter { wake, wants });
        None
    }

    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub(super) fn has(&self, account: &AccountId) -> bool {
        self.by_account.contains_key(account)
    }

    /// The accounts that checks are waiting for.
    pub(super) fn accounts(&self) -> Vec<AccountId> {
        self.by_account.keys().cloned().collect()
    }

    /// Notes that the issuer of an account has answered, so that the next request may be a batch.
    pub(super) fn note_answer(&mut self, account: &AccountId) {
        if self.has(account) {
            self.answered.insert(account.clone());
        }
    }

    /// Notes that the need of all checks was repeated.
    pub(super) fn note_repeated(&mut self) {
        self.answered.clear();
    }

    /// Wakes the checks waiting for `account` that its units cover, oldest first, and those that its
    /// issuer has refused. Returns how many units the cell should hold for the rest.
    ///
    /// That covers many of them at once, because each request may cost a Raft commit and a burst would
    /// otherwise time out. After a refusal it covers only one, so that the last units can be used.
    /// It also covers only one while the issuer does not answer. A larger need restarts the lessee's
    /// back-off, and all edges would then ask the next issuer at the same moment.
    pub(super) fn look<'c>(
        &mut self,
        now: Mono,
        account: &AccountId,
        cell: impl Fn(&AccountId) -> Option<&'c EdgeCell>,
    ) -> Option<Units> {
        let ids = self.by_account.get(account)?;
        let own = cell(account)?;
        let mut promised: Units = 0;
        let (mut largest, mut uncovered) = (None, Units::MIN);
        let mut woken = Vec::new();
        for id in ids {
            let Some(waiter) = self.all.get(id) else {
                continue;
            };
            let want = waiter.wants.iter().find(|(wanted, _)| wanted == account);
            let cost = want.map_or(0, |(_, cost)| *cost);
            let covered = own.free().saturating_sub(promised) >= cost;
            let enough =
                |(other, cost): &(AccountId, Units)| cell(other).is_some_and(|c| c.free() >= *cost);
            if covered && waiter.wants.iter().all(enough) {
                promised = promised.saturating_add(cost);
                woken.push(*id);
            } else if own.refused(now, cost).is_some() {
                woken.push(*id);
            } else if !covered {
                largest = largest.max(Some(cost));
                uncovered = uncovered.saturating_add(cost);
            }
        }
        for id in woken {
            if let Some(waiter) = self.remove(id) {
                self.replies.push(waiter.wake, DriverReply::LookAgain);
            }
        }
        let largest = largest?;
        if own.refused(now, Units::MAX).is_some() {
            self.scarce.insert(account.clone());
        }
        let batch = match self.scarce.contains(account) || !self.answered.contains(account) {
            true => 0,
            false => {
                uncovered.min(own.known_remaining().saturating_sub(own.free()) / BATCH_DIVISOR)
            }
        };
        Some(promised.saturating_add(largest.max(batch)))
    }

    /// Wakes all checks that wait for an account.
    pub(super) fn wake(&mut self, account: &AccountId) {
        let ids = self.by_account.get(account).into_iter().flatten();
        for id in ids.copied().collect::<Vec<_>>() {
            if let Some(waiter) = self.remove(id) {
                self.replies.push(waiter.wake, DriverReply::LookAgain);
            }
        }
    }

    /// Removes the checks that were cancelled.
    pub(super) fn prune(&mut self) {
        let given_up = self
            .all
            .iter()
            .filter(|(_, waiter)| waiter.wake.is_canceled());
        for id in given_up.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.remove(id);
        }
    }

    fn remove(&mut self, id: u64) -> Option<Waiter> {
        let waiter = self.all.remove(&id)?;
        for (account, _) in &waiter.wants {
            if let Some(ids) = self.by_account.get_mut(account) {
                ids.remove(&id);
                if ids.is_empty() {
                    self.by_account.remove(account);
                    self.scarce.remove(account);
                    self.answered.remove(account);
                }
            }
        }
        Some(waiter)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_channel::oneshot;
    use std::sync::Arc;
    use tollgate_core::base::time::LedgerTime;
    use tollgate_core::protocol::message::LeaseState;
    use tollgate_core::quota::lessee::Refusal;
    use tollgate_counters::{CellBlock, CellRef};

    fn account(name: &str) -> AccountId {
        AccountId::parse(&format!("live/acme/-/customer/{name}/open")).unwrap()
    }

    fn is_woken(waiters: &mut Waiters, check: &mut oneshot::Receiver<DriverReply>) -> bool {
        while let Some(Output::Reply(wake, reply)) = waiters.poll_reply() {
            wake.send(reply).unwrap();
        }
        check.try_recv().unwrap().is_some()
    }

    #[test]
    fn a_caller_that_runs_dry_leaves_others_room_to_wait() {
        let mut waiters = Waiters::default();
        let mut waits = |name| {
            let (wake, _) = oneshot::channel();
            waiters.add(wake, vec![(account(name), 1)]).is_none()
        };
        assert!((0..WAITERS_OF_ACCOUNT_MAX).all(|_| waits("dry")));
        assert!(!waits("dry"));
        assert!(waits("other"));
    }

    #[test]
    fn a_burst_is_asked_for_in_batches_until_the_issuer_refuses_one() {
        let cell = CellRef::new(Arc::new(CellBlock::new()), 0).unwrap();
        let cell = EdgeCell::new(cell, LedgerTime::NEVER);
        let mut waiters = Waiters::default();
        let mut wait = |_| {
            let (wake, woken) = oneshot::channel();
            assert!(waiters.add(wake, vec![(account("a"), 1)]).is_none());
            woken
        };
        let _waiting: Vec<_> = (0..500).map(&mut wait).collect();
        waiters.note_answer(&account("a"));
        let mut need = || waiters.look(Mono(0), &account("a"), |_| Some(&cell));
        assert_eq!(need(), Some(1), "what is left is not known yet");
        cell.set_spent_at(1_000_000, 0);
        assert_eq!(need(), Some(500));
        cell.set_spent_at(300, 0);
        assert_eq!(need(), Some(100));
        let (state, until) = (LeaseState::NoneNow, Some(Mono(1000)));
        cell.set_refusal(Some(Refusal {
            state,
            until,
            need: 100,
        }));
        assert_eq!(need(), Some(1));
        cell.set_refusal(None);
        assert_eq!(need(), Some(1), "the estimate has proved too high");
    }

    #[test]
    fn as_many_are_woken_as_units_cover_and_all_by_a_refusal() {
        let block = Arc::new(CellBlock::new());
        let cells: BTreeMap<_, _> = ["a", "b"]
            .into_iter()
            .enumerate()
            .map(|(place, name)| {
                let cell = CellRef::new(block.clone(), place).unwrap();
                (account(name), EdgeCell::new(cell, LedgerTime::NEVER))
            })
            .collect();
        let mut waiters = Waiters::default();
        let mut wait = |cost, names: &[&str]| {
            let (wake, woken) = oneshot::channel();
            let accounts = names.iter().map(|name| (account(name), cost)).collect();
            assert!(waiters.add(wake, accounts).is_none());
            woken
        };
        let mut first = wait(2, &["a"]);
        let mut both = wait(1, &["a", "b"]);
        let mut late = wait(2, &["a"]);
        assert_eq!(waiters.accounts(), [account("a"), account("b")]);
        cells[&account("a")].deposit(3);
        let need = waiters.look(Mono(0), &account("a"), |a| cells.get(a));
        assert_eq!(need, Some(4), "two for the first, two for the last");
        assert!(is_woken(&mut waiters, &mut first));
        assert!(!is_woken(&mut waiters, &mut both), "b is short");
        assert!(!is_woken(&mut waiters, &mut late), "one unit is left");
        cells[&account("b")].set_refusal(Some(Refusal {
            state: LeaseState::NoneForGood,
            until: None,
            need: 1,
        }));
        let need = waiters.look(Mono(0), &account("b"), |a| cells.get(a));
        assert_eq!(need, None);
        assert!(is_woken(&mut waiters, &mut both));
        drop(late);
        waiters.prune();
        assert!(waiters.is_empty() && waiters.by_account.is_empty());
    }
}
