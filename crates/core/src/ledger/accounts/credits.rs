//! Prepaid credits: units that a license may use after its quota, in any window.
//!
//! Each unit of a [`Credit`] is free, held or spent. An account *holds* credits for the leased units
//! that its quota does not cover, so that no other account can count on them. They are *spent* when
//! that usage is settled, and become free again if the leased units are returned or lapse.
//! [`super::tally`] makes these moves.
//!
//! **Invariant I20**: `spent + held ≤ units` for every credit, and `spent` never falls.

use super::AccountLayer;
use super::usage::USAGE_RETENTION_HOURS;
use crate::base::ids::Units;
use crate::base::table::Table;
use crate::base::tagged::{Tagged, is_default};
use crate::base::time::{HOUR_MS, LedgerTime};
use crate::catalog::idempotency::Holder;
use crate::ledger::tables::kinds::KIND_CREDIT;
use crate::model::account::{AccountId, Name};
use crate::planted::planted;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

/// The most credits that the licenses of one customer may have together. Credits that are used up
/// or expired make room for new ones.
pub const CREDITS_PER_CUSTOMER_MAX: usize = 2048;
/// The most credits in a cluster.
pub const CREDITS_MAX: usize = 1_000_000;
/// How long a credit stays listed after it was used up or expired: as long as usage records.
pub const CREDIT_RETENTION_MS: u64 = USAGE_RETENTION_HOURS * HOUR_MS;
/// The most credits that one `Tick` removes.
const CREDITS_RETIRED_PER_TICK_MAX: usize = 1024;

/// One purchase of prepaid units. It is stored in the tagged encoding, under the number of the audit
/// entry that added it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Credit {
    /// The license's customer.
    pub customer: Name,
    /// The license.
    pub license: Name,
    /// The meter that the units count on.
    pub meter: Name,
    /// How many units were added.
    pub units: Units,
    /// When they were added.
    pub added_at: LedgerTime,
    /// The first moment at which free units can no longer be used.
    #[serde(default, skip_serializing_if = "is_default")]
    pub expires: Option<LedgerTime>,
    /// The units that settled usage has consumed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub spent: Units,
    /// The units that are set aside for outstanding leases.
    #[serde(default, skip_serializing_if = "is_default")]
    pub held: Units,
    /// When the last unit was spent.
    #[serde(default, skip_serializing_if = "is_default")]
    pub used_up_at: Option<LedgerTime>,
}

impl Credit {
    /// True if the credit has expired by this time.
    #[must_use]
    pub fn is_expired(&self, time: LedgerTime) -> bool {
        planted!(expired_credit_spent, {
            return false;
        });
        self.expires.is_some_and(|expires| expires <= time)
    }

    /// The units that any account could still take at this time.
    #[must_use]
    pub fn free(&self, time: LedgerTime) -> Units {
        let taken = self.spent.saturating_add(self.held);
        let free = self.units.saturating_sub(taken);
        if self.is_expired(time) { 0 } else { free }
    }

    fn expires_at(&self) -> LedgerTime {
        self.expires.unwrap_or(LedgerTime::NEVER)
    }

    /// When it was used up or expires, whichever comes first.
    fn ends_at(&self) -> LedgerTime {
        let used_up_at = self.used_up_at.unwrap_or(LedgerTime::NEVER);
        used_up_at.min(self.expires_at())
    }
}

/// All credits, with indexes that depend only on the records.
#[derive(Clone, Debug)]
pub(in crate::ledger) struct Credits {
    pub(in crate::ledger) records: Table<u64, Tagged<Credit>>,
    /// Each customer's credits in the order of spending: the soonest expiry, then the oldest.
    by_customer: BTreeMap<Name, BTreeSet<(LedgerTime, u64)>>,
    /// All credits, ordered by [`Credit::ends_at`].
    by_end: BTreeSet<(LedgerTime, u64)>,
}

impl Credits {
    pub(super) fn new() -> Self {
        Self {
            records: Table::new(KIND_CREDIT),
            by_customer: BTreeMap::new(),
            by_end: BTreeSet::new(),
        }
    }

    fn of_customer(&self, customer: &str) -> impl Iterator<Item = (u64, &Credit)> {
        let ids = self.by_customer.get(customer).into_iter().flatten();
        ids.filter_map(|(_, id)| Some((*id, &self.records.get(id)?.0)))
    }
}

impl AccountLayer {
    /// The credits after a number, in the order in which they were added.
    pub fn credits_after(&self, after: u64) -> impl Iterator<Item = (u64, &Credit)> {
        let range = (Bound::Excluded(after), Bound::Unbounded);
        let records = self.credits.records.range(range);
        records.map(|(id, credit)| (*id, &credit.0))
    }

    /// The credits that extend an account and are neither used up nor expired, in the order of
    /// spending.
    pub(super) fn credits_of<'a>(
        &'a self,
        account: &'a AccountId,
    ) -> impl Iterator<Item = (u64, &'a Credit)> {
        // This runs for every limit lookup, and many ledgers have no credits.
        let parts = (!self.credits.records.is_empty()).then(|| account.parts());
        parts.into_iter().flat_map(move |parts| {
            let credits = self.credits.of_customer(parts.customer);
            credits.filter(move |(_, credit)| {
                credit.used_up_at.is_none()
                    && !credit.is_expired(self.meta.time)
                    && (self.catalog).is_extended_by(&parts, &credit.license, &credit.meter)
            })
        })
    }

    /// When a credit expires, for ordering the credits that an account holds.
    pub(super) fn credit_expires_at(&self, id: u64) -> Option<LedgerTime> {
        let credit = self.credits.records.get(&id);
        credit.map(|credit| credit.expires_at())
    }

    /// Stores a new credit.
    pub(in crate::ledger) fn put_credit(&mut self, id: u64, credit: Credit) {
        let credits = &mut self.credits;
        let of_customer = credits.by_customer.entry(credit.customer.clone());
        of_customer.or_default().insert((credit.expires_at(), id));
        credits.by_end.insert((credit.ends_at(), id));
        (self.below.catalog).note_credit(&credit.customer, &credit.license, &credit.meter);
        credits.records.put(id, Tagged(credit));
    }

    /// Moves units of a credit between free, held and spent.
    pub(super) fn update_credit(&mut self, id: u64, change: impl FnOnce(&mut Credit)) {
        let (time, by_end) = (self.meta.time, &mut self.credits.by_end);
        self.credits.records.update(&id, |credit| {
            change(credit);
            debug_assert!(
                credit.spent.saturating_add(credit.held) <= credit.units,
                "I20: no credit is spent twice"
            );
            if credit.spent >= credit.units && credit.used_up_at.is_none() {
                by_end.remove(&(credit.ends_at(), id));
                credit.used_up_at = Some(time);
                by_end.insert((credit.ends_at(), id));
            }
        });
    }

    fn remove_credit(&mut self, id: u64) {
        let credits = &mut self.credits;
        let Some(Tagged(credit)) = credits.records.remove(&id) else {
            return;
        };
        credits.by_end.remove(&(credit.ends_at(), id));
        if let Some(ids) = credits.by_customer.get_mut(&credit.customer) {
            ids.remove(&(credit.expires_at(), id));
            if ids.is_empty() {
                credits.by_customer.remove(&credit.customer);
            }
        }
        (self.below.catalog).forget_credit(&credit.customer, &credit.license, &credit.meter);
        self.catalog.replies.forget_all_of(&Holder::Credit(id));
    }

    /// Returns true if a customer may have another credit. At the customer's bound, this removes
    /// the credit that ended first, if any has ended.
    pub(in crate::ledger) fn make_room_for_credit(&mut self, customer: &Name) -> bool {
        let credits = || self.credits.of_customer(customer.as_str());
        if credits().count() < CREDITS_PER_CUSTOMER_MAX {
            return self.credits.records.len() < CREDITS_MAX;
        }
        let unheld = credits().filter(|(_, credit)| credit.held == 0);
        let first = unheld.map(|(id, credit)| (credit.ends_at(), id)).min();
        let ended = first.filter(|(ends_at, _)| *ends_at <= self.meta.time);
        if let Some((_, id)) = ended {
            self.remove_credit(id);
        }
        ended.is_some()
    }

    /// Removes credits that ended more than [`CREDIT_RETENTION_MS`] ago and that no account holds.
    pub(in crate::ledger) fn retire_credits(&mut self) {
        let Credits {
            records, by_end, ..
        } = &self.credits;
        let is_old = |ended: LedgerTime| ended.plus_ms(CREDIT_RETENTION_MS) <= self.meta.time;
        let old = by_end.iter().take_while(|(ended, _)| is_old(*ended));
        let old: Vec<u64> = old
            .map(|(_, id)| *id)
            .filter(|id| records.get(id).is_some_and(|credit| credit.held == 0))
            .take(CREDITS_RETIRED_PER_TICK_MAX)
            .collect();
        for id in old {
            self.remove_credit(id);
        }
    }
}
