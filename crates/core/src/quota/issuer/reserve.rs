//! Decides how many units an issuer keeps in the pool of an account beyond what edges ask for.
//!
//! Taking units from the ledger costs a Raft commit, and so does giving them back. A customer who
//! calls once a minute would cause both for every request. The issuer therefore keeps a small
//! *reserve* for as long as the account is far from its limit, and answers such requests from it.
//!
//! A crash of the node strands its pools, so neither amount here is more than 0.1% of the quota. A
//! limit with `after_crash = "refund"` gets them back, so even a small one has a reserve. Half of its
//! units stay in the ledger, and serve the customer from the crash until the refund.

use super::Issuer;
use crate::base::ids::Units;
use crate::ledger::Ledger;
use crate::model::account::AccountId;

/// A quota below this has no pool, unless it refunds. The issuer acquires only what it leases at once.
const POOLED_QUOTA_MIN: Units = 10_000;
/// The issuer holds at most one part in this many of a quota without a request for it.
const POOL_PART: Units = 1000;
/// A busy account's pool is filled for this many seconds of demand.
const AHEAD_SECONDS: Units = 2;
/// The largest reserve.
const RESERVE_MAX: Units = 256;
/// An account keeps its reserve while at least one part in this many of its included units is free.
const FAR_PART: Units = 10;
/// The most reserves of one slot that no edge is leasing from. A node that shuts down has to return
/// all of them first.
pub(super) const SLOT_RESERVES_MAX: usize = 128;

/// How much to acquire beyond what edges ask for. `scale` is the size of the quota.
pub(super) fn ahead(scale: Units, demand: Units) -> Units {
    let quiet = half(largest_reserve(scale));
    let busy = demand.saturating_mul(AHEAD_SECONDS);
    quiet.max(busy.min(largest_pool(scale)))
}

/// The reserve of a limit that refunds lost units, or 0 for any other. It is half of the included
/// units that the ledger and the `pool` have left once `leased` more have gone to edges.
pub(super) fn refundable(
    ledger: &Ledger,
    account: &AccountId,
    (pool, leased): (Units, Units),
) -> Units {
    let catalog = ledger.catalog();
    let Some(terms) = catalog
        .refunds(account)
        .then(|| catalog.quota_terms(account))
        .flatten()
    else {
        return 0;
    };
    let free = (ledger.account(account)).map_or(terms.included, |row| row.room(terms.included));
    (free.saturating_add(pool).saturating_sub(leased) / 2).min(RESERVE_MAX)
}

/// The part of a reserve that is acquired. The rest is room for what edges give back, which then needs
/// no commit.
pub(super) fn half(reserve: Units) -> Units {
    reserve / 2
}

/// The least that a first lease gets of an account with this reserve. An edge asks for little, because
/// it does not know the quota yet, and would soon have to ask again.
pub(super) fn first_lease(reserve: Units) -> Units {
    reserve / 16
}

fn largest_pool(quota: Units) -> Units {
    if quota < POOLED_QUOTA_MIN {
        return 0;
    }
    quota / POOL_PART
}

fn largest_reserve(quota: Units) -> Units {
    largest_pool(quota).min(RESERVE_MAX)
}

impl Issuer {
    /// The units that may stay in the pool of an unused account.
    ///
    /// Only included units are kept, because another account may need a credit. Nothing is kept while
    /// no edge is connected, so that no units are outstanding once all edges have shut down.
    pub(super) fn reserve(&self, ledger: &Ledger, account: &AccountId) -> Units {
        let slot = self.slots.get(&account.slot());
        let has_room = slot.is_some_and(|slot| slot.accounts.reserves() < SLOT_RESERVES_MAX);
        if self.connected.is_empty() || !has_room || ledger.limit(account).is_none() {
            return 0;
        }
        let terms = ledger.catalog().quota_terms(account);
        let included = terms.map_or(0, |terms| terms.included);
        let row = ledger.account(account);
        let free = row.map_or(included, |row| row.room(included));
        let refundable = refundable(ledger, account, (self.pool(account).min(free), 0));
        if free < included / FAR_PART {
            return refundable;
        }
        largest_reserve(included).max(refundable)
    }
}
