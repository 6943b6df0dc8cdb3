//! Prepaid credits: units that a license may use after its quota, in any window.
//!
//! An account *holds* credits for the leased units that its quota does not cover, so that no other
//! account can lease against them. The hold ends when those units are settled, are returned or lapse.
//! A credit is *spent* by the usage that it pays for, as [`super::division`] decides.
//!
//! **Invariant I20**: `spent + voided ≤ units` for every credit, and `spent` never falls.

use super::AccountLayer;
use super::usage::USAGE_RETENTION_HOURS;
use crate::base::ids::Units;
use crate::base::table::Table;
use crate::base::tagged::{Tagged, is_default};
use crate::base::time::{HOUR_MS, LedgerTime};
use crate::catalog::idempotency::Holder;
use crate::ledger::tables::events::EventKind;
use crate::ledger::tables::kinds::KIND_CREDIT;
use crate::model::account::{AccountId, Name};
use crate::planted::planted;
use crate::protocol::rules::Rule;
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
/// Credits are low when at most one in this many of their units is left.
const LOW_PART: Units = 5;
/// The most credits that one `Tick` removes, or notes as expired.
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
    /// When the last unit was spent or voided.
    #[serde(default, skip_serializing_if = "is_default")]
    pub used_up_at: Option<LedgerTime>,
    /// The units that an administrator has taken back. This and the next field need cluster version 4.
    #[serde(default, skip_serializing_if = "is_default")]
    pub voided: Units,
    /// True once its expiry has been considered for an event.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_expiry_noted: bool,
    /// The seller's id of the purchase. This needs cluster version 5.
    #[serde(default, skip_serializing_if = "is_default")]
    pub order: Option<std::sync::Arc<str>>,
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

    /// The units that are neither spent nor voided, even if they have expired.
    #[must_use]
    pub fn unspent(&self) -> Units {
        self.units
            .saturating_sub(self.spent)
            .saturating_sub(self.voided)
    }

    /// The units that any account could still take at this time.
    #[must_use]
    pub fn free(&self, time: LedgerTime) -> Units {
        let free = self.unspent().saturating_sub(self.held);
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
    /// The expiries that have not been noted.
    expiring: BTreeSet<(LedgerTime, u64)>,
}

impl Credits {
    pub(super) fn new() -> Self {
        Self {
            records: Table::new(KIND_CREDIT),
            by_customer: BTreeMap::new(),
            by_end: BTreeSet::new(),
            expiring: BTreeSet::new(),
        }
    }

    pub(super) fn of_customer(&self, customer: &str) -> impl Iterator<Item = (u64, &Credit)> {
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

    /// The credits that extend an account and can be spent or are held, in the order of spending.
    pub(super) fn credits_of<'a>(
        &'a self,
        account: &'a AccountId,
    ) -> impl Iterator<Item = (u64, &'a Credit)> {
        // This runs for every limit lookup, and many ledgers have no credits.
        let parts = (!self.credits.records.is_empty()).then(|| account.parts());
        parts.into_iter().flat_map(move |parts| {
            let credits = self.credits.of_customer(parts.customer);
            credits.filter(move |(_, credit)| {
                (credit.held > 0 || credit.free(self.meta.time) > 0)
                    && (self.catalog).is_extended_by(&parts, &credit.license, &credit.meter)
            })
        })
    }

    /// When a credit expires, for ordering the credits that an account holds. A voided one comes first.
    pub(super) fn credit_expires_at(&self, id: u64) -> Option<LedgerTime> {
        let credit = self.credits.records.get(&id);
        credit
            .filter(|credit| credit.voided == 0)
            .map(|credit| credit.expires_at())
    }

    /// Stores a new credit.
    pub(in crate::ledger) fn put_credit(&mut self, id: u64, credit: Credit) {
        let credits = &mut self.credits;
        let of_customer = credits.by_customer.entry(credit.customer.clone());
        of_customer.or_default().insert((credit.expires_at(), id));
        credits.by_end.insert((credit.ends_at(), id));
        let expires = credit.expires.filter(|_| !credit.is_expiry_noted);
        credits.expiring.extend(expires.map(|at| (at, id)));
        (self.below.catalog).note_credit(&credit.customer, &credit.license, &credit.meter);
        credits.records.put(id, Tagged(credit));
    }

    /// Moves units of a credit between free, held and spent.
    pub(super) fn update_credit(&mut self, id: u64, change: impl FnOnce(&mut Credit)) {
        let (time, by_end) = (self.meta.time, &mut self.credits.by_end);
        self.credits.records.update(&id, |credit| {
            change(credit);
            debug_assert!(
                credit.spent.saturating_add(credit.voided) <= credit.units,
                "I20: no credit is spent twice"
            );
            if credit.unspent() == 0 && credit.used_up_at.is_none() {
                by_end.remove(&(credit.ends_at(), id));
                credit.used_up_at = Some(time);
                by_end.insert((credit.ends_at(), id));
            }
        });
    }

    /// A credit, by its number.
    #[must_use]
    pub fn credit(&self, id: u64) -> Option<&Credit> {
        self.credits.records.get(&id).map(|credit| &credit.0)
    }

    /// Spends up to `most` units of a credit, and returns how many.
    pub(super) fn spend_credit(&mut self, id: u64, most: Units) -> Units {
        let units = self.credit(id).map_or(0, Credit::unspent).min(most);
        planted!(spent_credit_freed, {
            return units;
        });
        self.announce_loss(id, units);
        self.update_credit(id, |credit| {
            credit.spent = credit.spent.saturating_add(units);
        });
        units
    }

    /// Takes back the unspent units of a credit.
    pub(in crate::ledger) fn void_credit(&mut self, id: u64) {
        self.announce_loss(id, Units::MAX);
        self.update_credit(id, |credit| {
            credit.voided = credit.units.saturating_sub(credit.spent);
        });
    }

    /// Keeps the credits that expired before cluster version 4 from having events now.
    pub(in crate::ledger) fn pass_over_expired_credits(&mut self) {
        let now = self.meta.time;
        let later = self.credits.expiring.split_off(&(now, u64::MAX));
        for (_, id) in std::mem::replace(&mut self.credits.expiring, later) {
            self.update_credit(id, |credit| credit.is_expiry_noted = true);
        }
    }

    /// Records the events of credits that have expired with units left.
    pub(in crate::ledger) fn note_expired_credits(&mut self) {
        if !self.follows(Rule::LaterEvents) {
            return;
        }
        let due = self.credits.expiring.range(..=(self.meta.time, u64::MAX));
        for (at, id) in due
            .take(CREDITS_RETIRED_PER_TICK_MAX)
            .copied()
            .collect::<Vec<_>>()
        {
            self.credits.expiring.remove(&(at, id));
            self.announce_loss(id, Units::MAX);
            self.update_credit(id, |credit| credit.is_expiry_noted = true);
        }
    }

    /// Records the events that are due because a credit is about to lose up to `most` units. They
    /// concern all credits of its license on its meter that have units left.
    fn announce_loss(&mut self, id: u64, most: Units) {
        let counts = |credit: &&Credit| credit.unspent() > 0 && !credit.is_expiry_noted;
        let Some(credit) = self.credit(id).filter(counts).cloned() else {
            return;
        };
        let lost = credit.unspent().min(most);
        let Credit {
            customer,
            license,
            meter,
            ..
        } = credit;
        let (mut units, mut before): (Units, Units) = (0, 0);
        for other in self
            .credits
            .of_customer(customer.as_str())
            .map(|it| it.1)
            .filter(counts)
        {
            if other.license == license && other.meter == meter {
                units = units.saturating_add(other.units);
                before = before.saturating_add(other.unspent());
            }
        }
        let remaining = before.saturating_sub(lost);
        if (remaining..before).contains(&(units / LOW_PART)) {
            let (customer, license, meter) = (customer.clone(), license.clone(), meter.clone());
            self.record_event(EventKind::CreditsLow {
                customer,
                license,
                meter,
                units,
                remaining,
            });
        }
        if remaining == 0 {
            self.record_event(EventKind::CreditsExhausted {
                customer,
                license,
                meter,
            });
        }
    }

    fn remove_credit(&mut self, id: u64) {
        let credits = &mut self.credits;
        let Some(Tagged(credit)) = credits.records.remove(&id) else {
            return;
        };
        credits.by_end.remove(&(credit.ends_at(), id));
        credits.expiring.remove(&(credit.expires_at(), id));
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
