//! Takes leased units back when a limit is lowered below what is settled and outstanding, or a direct
//! report has used units that are leased.
//!
//! The issuer returns the surplus to the ledger from its pool, and recalls everything from the
//! edges until each has answered that it holds nothing. What the new limit still allows stays in
//! the pool and is leased again. The accounts are found in the ledger and not in the books, because
//! edges also hold units of earlier epochs.

use super::book::Book;
use super::scan::Scan;
use super::{Issuer, IssuerOutput};
use crate::base::ids::{Boot, Epoch, Revision, Units};
use crate::base::time::Mono;
use crate::ledger::Ledger;
use crate::ledger::accounts::Row;
use crate::model::account::AccountId;
use crate::protocol::message::{Held, Recall};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The most accounts that one timeout examines for a lowered limit.
const SCANNED_MAX: usize = 1024;
/// The most accounts that one timeout recalls. An edge's queue has room for their messages.
const RECALLED_MAX: usize = 256;
/// An edge that has not answered, or still has units, is asked again after this long.
const REPEAT_MS: u64 = 300;

/// The search for accounts that are above their limit, and the recalls of their units.
#[derive(Default)]
pub(super) struct Lowered {
    /// The customers that a change of the catalog has named. They do not wait for `scan`.
    changed: Scan,
    /// All accounts, after an event that may have hidden a change.
    scan: Scan,
    revision_seen: Revision,
    routes_seen: u64,
    /// The log index up to which overdrafts have been scheduled.
    index_seen: u64,
    /// True once any account was above its limit. An edge that connects may hold units of it.
    has_found_any: bool,
    recalls: BTreeMap<AccountId, TakeBack>,
    /// Each account of `recalls` once, with the time at which it is next due.
    queue: VecDeque<(Mono, AccountId)>,
}

/// The progress of taking back the units of one account.
struct TakeBack {
    number: u64,
    /// The edges that hold nothing any more.
    emptied: BTreeSet<Boot>,
    /// The edges that were asked again because a grant was on its way to them.
    awaited: BTreeSet<Boot>,
}

impl Lowered {
    /// True if nothing is left to do until the ledger changes again.
    pub(super) fn is_idle(&self, ledger: &Ledger) -> bool {
        self.index_seen == ledger.index()
            && self.queue.is_empty()
            && self.changed.is_done()
            && self.scan.is_done()
    }

    /// Call this when an edge connects, because it has missed the earlier recalls.
    pub(super) fn handle_connected(&mut self) {
        if self.has_found_any {
            self.scan.add_all();
        }
    }
}

impl Book {
    /// The units by which the account stays above its limit after this book's returns have arrived.
    pub(super) fn surplus(&self, epoch: Epoch, stored: &Row, limit: Units) -> Units {
        let applied = stored.returned_under(epoch).unwrap_or(0);
        let going = self.returned.saturating_sub(applied);
        let committed = stored.committed().saturating_sub(going);
        committed.saturating_sub(limit)
    }
}

impl Issuer {
    /// Finds accounts whose limit was lowered, and sends the recalls that are due.
    pub(super) fn take_back_lowered(&mut self, now: Mono, ledger: &Ledger) {
        self.schedule_scan(ledger);
        let mut found = self.lowered.changed.next(ledger, SCANNED_MAX);
        found.extend(self.lowered.scan.next(ledger, SCANNED_MAX));
        for account in found {
            if self.pool(&account) > 0 {
                // The limit may be gone, or allow only a smaller reserve.
                self.maintain(now, ledger, &account);
            }
            if self.surplus(ledger, &account) == 0 {
                continue;
            }
            self.serve(now, ledger, account.slot(), &account, None);
            self.recall_number = self.recall_number.saturating_add(1);
            let take_back = TakeBack {
                number: self.recall_number,
                emptied: BTreeSet::new(),
                awaited: BTreeSet::new(),
            };
            let lowered = &mut self.lowered;
            lowered.has_found_any = true;
            if lowered.recalls.insert(account.clone(), take_back).is_none() {
                lowered.queue.push_front((now, account));
            }
        }
        for _ in 0..RECALLED_MAX {
            let is_due = self.lowered.queue.front().is_some_and(|(at, _)| *at <= now);
            let Some((_, account)) = is_due.then(|| self.lowered.queue.pop_front()).flatten()
            else {
                break;
            };
            if self.recall_everything(ledger, &account) {
                let again = (now.plus_ms(REPEAT_MS), account);
                self.lowered.queue.push_back(again);
            } else {
                self.lowered.recalls.remove(&account);
            }
        }
    }

    fn schedule_scan(&mut self, ledger: &Ledger) {
        let (lowered, catalog) = (&mut self.lowered, ledger.catalog());
        // The previous issuer of a slot may not have finished.
        let routes = ledger.routes_index();
        if std::mem::replace(&mut lowered.routes_seen, routes) != routes {
            lowered.scan.add_all();
        }
        let index = std::mem::replace(&mut lowered.index_seen, ledger.index());
        match ledger.overdrafts_after(index) {
            None => lowered.scan.add_all(),
            Some(customers) => {
                for customer in customers {
                    lowered.changed.add_customer(customer);
                }
            }
        }
        let seen = std::mem::replace(&mut lowered.revision_seen, catalog.revision());
        if seen == catalog.revision() {
            return;
        }
        match catalog.customers_changed_since(seen) {
            None => lowered.scan.add_all(),
            Some(customers) => {
                for customer in &customers {
                    lowered.changed.add_customer(customer);
                }
            }
        }
    }

    /// The outstanding units beyond the limit of an account, or 0 if it has another issuer.
    fn surplus(&self, ledger: &Ledger, account: &AccountId) -> Units {
        let Some(slot) = self.slots.get(&account.slot()) else {
            return 0;
        };
        let (Some(stored), Some(limit)) = (ledger.account(account), ledger.limit(account)) else {
            return 0;
        };
        let surplus = match slot.accounts.get(account) {
            Some(book) => book.surplus(slot.epoch, stored, limit),
            None => stored.committed().saturating_sub(limit),
        };
        surplus.min(stored.out)
    }

    /// Asks the edges that may still hold units of an account for all of them. Returns false if
    /// nothing is left to do.
    fn recall_everything(&mut self, ledger: &Ledger, account: &AccountId) -> bool {
        let take_back = self.lowered.recalls.get(account);
        let Some(take_back) = take_back.filter(|_| self.surplus(ledger, account) > 0) else {
            return false;
        };
        let recall = Recall {
            slot: account.slot(),
            epoch: ledger.route(account.slot()).epoch,
            account: account.clone(),
            number: take_back.number,
            keep: 0,
        };
        let holders = self.connected.difference(&take_back.emptied).copied();
        let holders: Vec<Boot> = holders.filter(|to| self.may_ask(*to, account)).collect();
        if holders.is_empty() {
            return false;
        }
        self.counts.recalls = self.counts.recalls.saturating_add(1);
        for to in holders {
            let recall = recall.clone();
            self.outputs.push_back(IssuerOutput::Recall { to, recall });
        }
        true
    }

    /// Takes an edge's answer, if it belongs to a recall of this module.
    pub(super) fn note_emptied(&mut self, held: &Held) {
        let take_back = self.lowered.recalls.get_mut(&held.account);
        let Some(take_back) = take_back.filter(|it| it.number == held.number) else {
            return;
        };
        let slot = self.slots.get(&held.account.slot());
        let book = slot.and_then(|slot| slot.accounts.get(&held.account));
        let is_overtaken = book.is_some_and(|book| book.under_way(held) > 0);
        // A grant is waited for only once, because it may never arrive.
        if held.held == 0 && !(is_overtaken && take_back.awaited.insert(held.boot)) {
            take_back.emptied.insert(held.boot);
        }
    }
}
