//! Acquires reserves for many customers at once, before their first requests.
//!
//! After a start, a takeover or the beginning of a month, no account has a reserve, and the first
//! request of each customer waits for a commit. When many such requests come in a short time, the
//! issuer goes through the catalog's keys once and acquires the reserves of all their accounts. A
//! hundred accounts then share one log entry. A cluster with few customers never does this.

use super::Issuer;
use super::reserve::{self, SLOT_RESERVES_MAX};
use crate::base::ids::Slot;
use crate::base::time::Mono;
use crate::ledger::Ledger;
use crate::model::account::{AccountId, Environment, Name};
use crate::model::catalog::{Key, Quota};
use crate::model::window::Window;

const DAY_MS: u64 = 86_400_000;

/// A pass over the keys begins after this many first leases within [`RUSH_MS`].
const RUSH_LEASES: u32 = 32;
const RUSH_MS: u64 = 2000;
/// The pause from the beginning of a pass to the next, unless slots have moved.
const PAUSE_MS: u64 = 600_000;
/// The most keys that one timeout examines.
const KEYS_MAX: usize = 256;
/// A pass leaves a slot alone once it has this many active books and reserves. The other places for
/// reserves are kept for customers who do call.
const SLOT_BOOKS_MAX: usize = SLOT_RESERVES_MAX / 8 * 7;

/// The recent first leases, and the progress of a pass over the keys.
#[derive(Default)]
pub(super) struct Prefetch {
    /// When the count of first leases began, and the count.
    rush: (Mono, u32),
    /// When the last pass began, and the index of the slot table at that time.
    began: Option<(Mono, u64)>,
    pub(super) is_running: bool,
    /// The last key that the running pass has examined.
    after: Option<Name>,
}

impl Prefetch {
    /// Notes that a check waits for a commit which a reserve would have saved.
    pub(super) fn note_first_lease(&mut self, now: Mono, ledger: &Ledger) {
        if now.since_ms(self.rush.0) >= RUSH_MS {
            self.rush = (now, 0);
        }
        self.rush.1 = self.rush.1.saturating_add(1);
        let is_recent = |(at, routes): (Mono, u64)| {
            now.since_ms(at) < PAUSE_MS && routes == ledger.routes_index()
        };
        if self.rush.1 >= RUSH_LEASES && !self.began.is_some_and(is_recent) {
            self.began = Some((now, ledger.routes_index()));
            (self.is_running, self.after) = (true, None);
        }
    }
}

/// True if a reserve is worth acquiring for a customer who may never call. What a crash strands of a
/// balance never comes back by itself, and the reserve of a short window lapses before it is used.
fn is_worth_it(quota: Quota) -> bool {
    match quota.window {
        Window::Open | Window::Minute | Window::Hour => false,
        Window::Fixed(length) => length.as_ms() >= DAY_MS,
        Window::Day | Window::Week | Window::Month | Window::BillingPeriod | Window::Year => true,
    }
}

impl Issuer {
    /// Continues the pass over the keys, if one is running.
    pub(super) fn prefetch(&mut self, now: Mono, ledger: &Ledger) {
        if !self.prefetch.is_running {
            return;
        }
        let after = self.prefetch.after.clone();
        let mut keys = ledger.catalog().keys_after(after.as_ref());
        for _ in 0..KEYS_MAX {
            if self.is_strained() {
                return;
            }
            let Some(key) = keys.next().filter(|_| !self.connected.is_empty()) else {
                self.prefetch.is_running = false;
                return;
            };
            self.prefetch.after = Some(key.id.clone());
            for account in self.quotas_of(ledger, key) {
                self.acquire_reserve(now, ledger, &account);
            }
        }
    }

    /// The current quota accounts of a live key, if this issuer is leasing for its customer and
    /// has room for more reserves.
    fn quotas_of(&self, ledger: &Ledger, key: &Key) -> Vec<AccountId> {
        let catalog = ledger.catalog();
        let license = catalog.license(key.license.as_str());
        let slot = license.map(|license| Slot::of(license.customer.as_str()));
        let is_leasing = |slot| {
            let books = self.slots.get(&slot).map(|slot| &slot.accounts);
            let has_room = books
                .is_some_and(|it| it.active().len().saturating_add(it.reserves()) < SLOT_BOOKS_MAX);
            has_room && !self.releasing.contains_key(&slot)
        };
        if key.environment != Environment::Live || !slot.is_some_and(is_leasing) {
            return Vec::new();
        }
        let Ok((principal, _)) = catalog.caller_of_key(key.id.as_str(), ledger.time()) else {
            return Vec::new();
        };
        let limits = principal.limits.into_iter();
        let quotas = limits.filter(|limit| limit.allowance.quota().is_some_and(is_worth_it));
        // The accounts of single users and addresses are not known before they call.
        let accounts = quotas.map(|limit| limit.account);
        let accounts = accounts.filter(|id| id.unnamed().is_none());
        // After a crash, every stranded reserve of such a limit would cause a refund and an audit entry.
        accounts.filter(|id| !catalog.refunds(id)).collect()
    }

    fn acquire_reserve(&mut self, now: Mono, ledger: &Ledger, account: &AccountId) {
        let (slot, units) = (account.slot(), reserve::half(self.reserve(ledger, account)));
        let Some(slot_book) = self.slots.get_mut(&slot) else {
            return;
        };
        let (books, epoch) = (&mut slot_book.accounts, slot_book.epoch);
        if units > 0 && books.get(account).is_none() {
            books.open(account, ledger.account(account), epoch).asked = Some((units, now));
            self.propose(slot, account);
            self.note_busy(slot, account);
        }
    }
}
