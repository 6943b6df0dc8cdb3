//! The third layer of the ledger: usage records, statements and the archive that keeps them. It
//! needs cluster version 3.
//!
//! Start with `reports`, where every report enters. Each of its usage lines is counted twice, and
//! `tollgate usage reconcile` compares the two counts:
//!
//! * [`sealing`] adds it to a sum for its key and hour, which becomes an immutable usage record.
//! * [`periods`] finds the open period that bills it, and adds it to that period's total.
//!
//! From cluster version 4 on, both counts also keep the [`parts`] of the usage by [segment](segments).
//! [`split`] finds those parts for older reports, and [`statement`] closes a period.
//! Records and closed statements go to the [`archive`], which is not kept in
//! memory. [`stored`] converts the tables for storage. The changes that administrators make are
//! validated one layer up, in `ledger/admin/billing.rs`.
//!
//! **Invariant I24**: every live unit is on exactly one statement and in exactly one usage record,
//! and the four parts of a meter add up to its units.

pub mod amendment;
pub mod archive;
pub(super) mod audit;
mod deliveries;
pub mod direct;
pub mod late;
pub mod orders;
pub mod parts;
pub mod periods;
mod reports;
pub mod sealing;
pub mod segments;
mod set_aside;
pub mod split;
pub mod statement;
pub mod stored;

use super::accounts::AccountLayer;
use crate::base::ids::{Incarnation, Units};
use crate::base::table::Table;
use crate::base::tagged::{Tagged, is_default};
use crate::base::time::{HOUR_MS, LedgerTime};
use crate::model::account::Name;
use crate::protocol::rules::Rule;
use orders::{CreditedOrder, OrderKey};
use parts::{Parts, Subtotal};
use periods::{BillingPeriod, ClosedPeriods, PeriodKey, TotalKey};
use sealing::{SEALED_AT_ONCE_MAX, UnsealedKey};
use segments::SeatPeak;
use serde::{Deserialize, Serialize};
use split::{QuotaUse, Unassigned, UnassignedKey};
use statement::Correction;
use std::collections::BTreeSet;
use std::hash::Hash;
use std::ops::{Deref, DerefMut, RangeInclusive};

const DAY_MS: u64 = 24 * HOUR_MS;

/// The grace times that may be set: one minute to 30 days.
pub const GRACE_MS: RangeInclusive<u64> = 60_000..=30 * DAY_MS;
/// The retentions that may be set: 90 days to 100 years.
pub const RETENTION_DAYS: RangeInclusive<u64> = 90..=36_525;

/// The most licenses whose period one `Tick` opens after the upgrade to version 3.
const OPENED_PER_TICK_MAX: usize = 256;

/// The settings of billing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// How long a period stays open after its end.
    pub grace_ms: u64,
    /// How many days the archive keeps its entries.
    pub retention_days: u64,
}

/// The counters and settings of billing. It is stored in the tagged encoding.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    /// The settings.
    pub settings: Settings,
    /// The number of the oldest entry that the archive keeps.
    pub oldest: u64,
    /// The number of the newest entry, or 0 before the first.
    pub newest: u64,
    /// A running SHA-256 over all entries. It puts their contents into the ledger's digest.
    #[serde(with = "crate::base::hex")]
    pub hash: [u8; 32],
    /// How many rounds of sealing were ended before the end of their hour.
    pub seals: u64,
    /// When the cluster reached version 3, if it had usage from before then.
    #[serde(default, skip_serializing_if = "is_default")]
    pub upgraded_at: Option<LedgerTime>,
    /// The next license with earlier usage whose period is still to be opened.
    #[serde(default, skip_serializing_if = "is_default")]
    pub next_to_open: Option<Name>,
    /// The longest time by which a period was opened before its start, after an early close.
    #[serde(default, skip_serializing_if = "is_default")]
    pub opened_ahead_ms: u64,
    /// When the present round ends early, because Stripe is about to invoice some of its usage.
    #[serde(default, skip_serializing_if = "is_default")]
    pub seal_at: Option<LedgerTime>,
    /// When the cluster reached version 4, if it had licenses by then.
    #[serde(default, skip_serializing_if = "is_default")]
    pub history_from: Option<LedgerTime>,
}

/// The head of a ledger that has stored none. The default retention is seven years.
static FIRST_HEAD: Head = Head {
    settings: Settings {
        grace_ms: DAY_MS,
        retention_days: 2557,
    },
    oldest: 1,
    newest: 0,
    hash: [0; 32],
    seals: 0,
    upgraded_at: None,
    next_to_open: None,
    opened_ahead_ms: 0,
    seal_at: None,
    history_from: None,
};

/// The tables of billing.
#[derive(Clone, Debug)]
pub(super) struct BillingTables {
    /// At most one.
    head: Table<(), Tagged<Head>>,
    /// The number of the first entry that the archive got on each day since 1970.
    days: Table<u64, u64>,
    closed: Table<Name, Tagged<ClosedPeriods>>,
    open: Table<PeriodKey, Tagged<BillingPeriod>>,
    totals: Table<TotalKey, Units>,
    /// The units of a total that were beyond each quota.
    beyond: Table<TotalKey, Tagged<Vec<QuotaUse>>>,
    unassigned: Table<UnassignedKey, Tagged<Unassigned>>,
    unsealed: Table<UnsealedKey, Units>,
    /// The parts of each total, by the time from which the license had the terms that admitted them.
    subtotals: Table<(TotalKey, LedgerTime), Subtotal>,
    /// The parts of each unsealed sum, by the same time.
    unsealed_parts: Table<(UnsealedKey, LedgerTime), Parts>,
    /// The seats of each license, by the same time.
    seat_peaks: Table<(Name, LedgerTime), SeatPeak>,
    /// The corrections that each open period bills, by the number of their audit entry.
    corrections: Table<(PeriodKey, u64), Tagged<Correction>>,
    /// When each part of a file of set-aside usage was imported, by its id.
    imported: Table<Name, LedgerTime>,
    /// The orders for which credits were added.
    orders: Table<OrderKey, Tagged<CreditedOrder>>,
    /// The open periods in the order of their ends.
    by_end: BTreeSet<(LedgerTime, PeriodKey)>,
    handover: archive::StoreProgress,
}

impl BillingTables {
    pub(super) fn new() -> Self {
        Self {
            head: Table::new(100),
            days: Table::new(101),
            closed: Table::new(102),
            open: Table::new(103),
            totals: Table::new(104),
            beyond: Table::new(105),
            unassigned: Table::new(106),
            unsealed: Table::new(107),
            corrections: Table::new(108),
            subtotals: Table::new(151),
            unsealed_parts: Table::new(152),
            seat_peaks: Table::new(153),
            imported: Table::new(154),
            orders: Table::new(190),
            by_end: BTreeSet::new(),
            handover: archive::StoreProgress::at(&FIRST_HEAD),
        }
    }

    fn head(&self) -> &Head {
        self.head.get(&()).map_or(&FIRST_HEAD, |head| &head.0)
    }

    pub(super) fn update_head(&mut self, change: impl FnOnce(&mut Head)) {
        let mut head = self.head().clone();
        change(&mut head);
        self.head.put((), Tagged(head));
    }
}

/// The tables of billing, together with the [`AccountLayer`] that they build on.
#[derive(Clone, Debug)]
pub struct BillingLayer {
    below: AccountLayer,
    pub(super) billing: BillingTables,
}

impl Deref for BillingLayer {
    type Target = AccountLayer;

    fn deref(&self) -> &AccountLayer {
        &self.below
    }
}

impl DerefMut for BillingLayer {
    fn deref_mut(&mut self) -> &mut AccountLayer {
        &mut self.below
    }
}

impl BillingLayer {
    pub(super) fn new(incarnation: Incarnation) -> Self {
        Self {
            below: AccountLayer::new(incarnation),
            billing: BillingTables::new(),
        }
    }

    /// The settings of billing.
    #[must_use]
    pub fn billing_settings(&self) -> Settings {
        self.billing.head().settings
    }

    fn has_billing(&self) -> bool {
        self.follows(Rule::Statements)
    }

    /// Notes that the cluster has just reached version 3. The usage that it has recorded so far has
    /// no exact time and no split, so the statements say that they leave it out.
    pub(super) fn begin_billing(&mut self) {
        if let Some(first) = self.license_with_usage(None).cloned() {
            let now = self.meta.time;
            self.billing.update_head(|head| {
                (head.upgraded_at, head.next_to_open) = (Some(now), Some(first));
            });
        }
    }

    /// Opens a period for each license that had usage before the upgrade. It then gets a statement
    /// that mentions the earlier usage, even if it is never used again.
    fn open_periods_of_upgrade(&mut self) {
        let head = self.billing.head();
        let (Some(time), Some(first)) = (head.upgraded_at, head.next_to_open.clone()) else {
            return;
        };
        let mut next = Some(first);
        for _ in 0..OPENED_PER_TICK_MAX {
            let Some(license) = next.take() else { break };
            if time >= self.closed_through(&license)
                && let Some(period) = self.period_at(&license, time)
            {
                self.open_period(&license, &period);
            }
            next = self.license_with_usage(Some(&license)).cloned();
        }
        self.billing.update_head(|head| head.next_to_open = next);
    }

    /// Does a bounded amount of the work that time brings: sealing, closing and deleting.
    pub(super) fn tick_billing(&mut self) {
        if self.has_billing() {
            self.open_periods_of_upgrade();
            if self.is_round_due() {
                self.end_round();
            }
            let sealed = self.seal_due_usage();
            self.close_due_periods(SEALED_AT_ONCE_MAX.saturating_sub(sealed));
            self.retire_archive();
        }
    }

    /// True if the next `Tick` has work to do for billing.
    pub(super) fn billing_is_behind(&self) -> bool {
        self.billing.head().next_to_open.is_some()
            || self.is_round_due()
            || self.has_usage_to_seal()
            || self.next_due_period().is_some()
            || self.archive_keep_from() > self.archive_oldest()
    }

    /// The first hour from which the archive has a record of all usage that [`super::accounts::usage`] counts.
    #[must_use]
    pub fn first_comparable_hour(&self) -> u64 {
        let kept = self.usage_kept();
        let upgraded_at = self.billing.head().upgraded_at;
        let first = upgraded_at.map_or(0, |time| time.hour().saturating_add(1));
        if first >= kept.first_hourly {
            return first;
        }
        // Older usage is kept only by the day.
        let next_day = first.checked_next_multiple_of(24).unwrap_or(u64::MAX);
        next_day.max(kept.first)
    }
}

/// Changes a record, which begins with its default value.
fn upsert<K: Ord + Clone + Hash, V: Default + Hash>(
    table: &mut Table<K, V>,
    key: &K,
    change: impl Fn(&mut V),
) {
    if table.update(key, &change).is_none() {
        let mut value = V::default();
        change(&mut value);
        table.put(key.clone(), value);
    }
}

/// The records of a table whose keys begin with `key`, by their time.
fn by_time<K: Ord + Clone + Hash, V: Copy + Hash>(
    table: &Table<(K, LedgerTime), V>,
    key: &K,
) -> Vec<(LedgerTime, V)> {
    let all = table.range((key.clone(), LedgerTime(0))..=(key.clone(), LedgerTime::NEVER));
    all.map(|((_, time), value)| (*time, *value)).collect()
}
