//! Converts the tables of billing and the entries of the archive to and from stored records.

use super::archive::{ArchiveEntry, StoreProgress};
use super::orders::{CreditedOrder, OrderKey};
use super::parts::{Parts, Subtotal};
use super::periods::{BillingPeriod, ClosedPeriods, PeriodKey, TotalKey};
use super::sealing::UnsealedKey;
use super::segments::SeatPeak;
use super::split::{QuotaUse, Unassigned, UnassignedKey};
use super::statement::Correction;
use super::{BillingTables, Head};
use crate::base::ids::Units;
use crate::base::table::Table;
use crate::base::tagged::Tagged;
use crate::base::time::LedgerTime;
use crate::model::account::Name;
use serde::{Deserialize, Serialize};
use std::hash::Hash;

/// The name of a record of billing. Add new variants only at the end.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum BillingKey {
    /// The one [`Head`].
    Head,
    /// An entry of the archive, by its number.
    Archive(u64),
    /// The first entry of a day, counted since 1970.
    Day(u64),
    /// The closed periods of a license.
    Closed(Name),
    /// An open period.
    Open(PeriodKey),
    /// The total of a meter on an open statement.
    Total(TotalKey),
    /// The units of a total that were beyond quotas.
    Beyond(TotalKey),
    /// Units beyond a quota that are on no statement yet.
    Unassigned(UnassignedKey),
    /// Usage that is in no record yet.
    Unsealed(UnsealedKey),
    /// A correction on an open statement, by the number of its audit entry.
    Correction((PeriodKey, u64)),
    /// The parts of a total under the terms that began at some time.
    Subtotal((TotalKey, LedgerTime)),
    /// The parts of an unsealed sum under the terms that began at some time.
    UnsealedParts((UnsealedKey, LedgerTime)),
    /// The seats of a license from some time on.
    SeatPeak((Name, LedgerTime)),
    /// When a part of a file of set-aside usage was imported.
    Imported(Name),
    /// An order for which a credit was added.
    Order(OrderKey),
}

/// A record of billing. It is stored in the tagged encoding.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BillingRecord {
    /// See [`BillingKey::Head`].
    Head(Head),
    /// See [`BillingKey::Archive`].
    Archive(Box<ArchiveEntry>),
    /// See [`BillingKey::Day`].
    Day(u64),
    /// See [`BillingKey::Closed`].
    Closed(ClosedPeriods),
    /// See [`BillingKey::Open`].
    Open(BillingPeriod),
    /// See [`BillingKey::Total`].
    Total(Units),
    /// See [`BillingKey::Beyond`].
    Beyond(Vec<QuotaUse>),
    /// See [`BillingKey::Unassigned`].
    Unassigned(Unassigned),
    /// See [`BillingKey::Unsealed`].
    Unsealed(Units),
    /// See [`BillingKey::Correction`].
    Correction(Correction),
    /// See [`BillingKey::Subtotal`].
    Subtotal(Subtotal),
    /// See [`BillingKey::UnsealedParts`].
    UnsealedParts(Parts),
    /// See [`BillingKey::SeatPeak`].
    SeatPeak(SeatPeak),
    /// See [`BillingKey::Imported`].
    Imported(LedgerTime),
    /// See [`BillingKey::Order`].
    Order(CreditedOrder),
}

fn keys<K: Ord + Clone + Hash, V: Hash>(
    table: &Table<K, V>,
    name: fn(K) -> BillingKey,
) -> impl Iterator<Item = BillingKey> {
    table.iter().map(move |(key, _)| name(key.clone()))
}

fn dirty<K: Ord + Clone + Hash, V: Hash>(
    table: &mut Table<K, V>,
    name: fn(K) -> BillingKey,
) -> impl Iterator<Item = BillingKey> {
    table.take_dirty().into_iter().map(name)
}

impl BillingTables {
    pub(in crate::ledger) fn digest(&self) -> u128 {
        [
            self.head.digest(),
            self.days.digest(),
            self.closed.digest(),
            self.open.digest(),
            self.totals.digest(),
            self.beyond.digest(),
            self.unassigned.digest(),
            self.unsealed.digest(),
            self.corrections.digest(),
            self.subtotals.digest(),
            self.unsealed_parts.digest(),
            self.seat_peaks.digest(),
            self.imported.digest(),
            self.orders.digest(),
        ]
        .into_iter()
        .fold(0, u128::wrapping_add)
    }

    pub(in crate::ledger) fn take_some_dirty(
        &mut self,
        most: usize,
    ) -> impl Iterator<Item = BillingKey> {
        (self
            .open
            .take_some_dirty(most)
            .into_iter()
            .map(BillingKey::Open))
        .chain(
            self.totals
                .take_some_dirty(most)
                .into_iter()
                .map(BillingKey::Total),
        )
        .chain(
            self.subtotals
                .take_some_dirty(most)
                .into_iter()
                .map(BillingKey::Subtotal),
        )
        .chain(
            self.unsealed
                .take_some_dirty(most)
                .into_iter()
                .map(BillingKey::Unsealed),
        )
        .chain(
            self.unsealed_parts
                .take_some_dirty(most)
                .into_iter()
                .map(BillingKey::UnsealedParts),
        )
    }

    pub(in crate::ledger) fn take_dirty(&mut self) -> impl Iterator<Item = BillingKey> {
        let head = self.head().clone();
        (self.handover.take_changed(&head).map(BillingKey::Archive))
            .chain(dirty(&mut self.head, |()| BillingKey::Head))
            .chain(dirty(&mut self.days, BillingKey::Day))
            .chain(dirty(&mut self.closed, BillingKey::Closed))
            .chain(dirty(&mut self.open, BillingKey::Open))
            .chain(dirty(&mut self.totals, BillingKey::Total))
            .chain(dirty(&mut self.beyond, BillingKey::Beyond))
            .chain(dirty(&mut self.unassigned, BillingKey::Unassigned))
            .chain(dirty(&mut self.unsealed, BillingKey::Unsealed))
            .chain(dirty(&mut self.corrections, BillingKey::Correction))
            .chain(dirty(&mut self.subtotals, BillingKey::Subtotal))
            .chain(dirty(&mut self.unsealed_parts, BillingKey::UnsealedParts))
            .chain(dirty(&mut self.seat_peaks, BillingKey::SeatPeak))
            .chain(dirty(&mut self.imported, BillingKey::Imported))
            .chain(dirty(&mut self.orders, BillingKey::Order))
    }

    /// The record under a key. An entry of the archive is found only until the store has it.
    pub(in crate::ledger) fn record(&self, key: &BillingKey) -> Option<BillingRecord> {
        use {BillingKey as K, BillingRecord as R};
        let record = match key {
            K::Head => R::Head(self.head.get(&())?.0.clone()),
            K::Archive(number) => R::Archive(Box::new(self.handover.recent.get(number)?.clone())),
            K::Day(day) => R::Day(*self.days.get(day)?),
            K::Closed(license) => R::Closed(self.closed.get(license)?.0.clone()),
            K::Open(key) => R::Open(self.open.get(key)?.0.clone()),
            K::Total(key) => R::Total(*self.totals.get(key)?),
            K::Beyond(key) => R::Beyond(self.beyond.get(key)?.0.clone()),
            K::Unassigned(key) => R::Unassigned(self.unassigned.get(key)?.0.clone()),
            K::Unsealed(key) => R::Unsealed(*self.unsealed.get(key)?),
            K::Correction(key) => R::Correction(self.corrections.get(key)?.0.clone()),
            K::Subtotal(key) => R::Subtotal(*self.subtotals.get(key)?),
            K::UnsealedParts(key) => R::UnsealedParts(*self.unsealed_parts.get(key)?),
            K::SeatPeak(key) => R::SeatPeak(*self.seat_peaks.get(key)?),
            K::Imported(id) => R::Imported(*self.imported.get(id)?),
            K::Order(key) => R::Order(self.orders.get(key)?.0.clone()),
        };
        Some(record)
    }

    /// Every record except the entries of the archive.
    pub(in crate::ledger) fn records(&self) -> impl Iterator<Item = (BillingKey, BillingRecord)> {
        keys(&self.head, |()| BillingKey::Head)
            .chain(keys(&self.days, BillingKey::Day))
            .chain(keys(&self.closed, BillingKey::Closed))
            .chain(keys(&self.open, BillingKey::Open))
            .chain(keys(&self.totals, BillingKey::Total))
            .chain(keys(&self.beyond, BillingKey::Beyond))
            .chain(keys(&self.unassigned, BillingKey::Unassigned))
            .chain(keys(&self.unsealed, BillingKey::Unsealed))
            .chain(keys(&self.corrections, BillingKey::Correction))
            .chain(keys(&self.subtotals, BillingKey::Subtotal))
            .chain(keys(&self.unsealed_parts, BillingKey::UnsealedParts))
            .chain(keys(&self.seat_peaks, BillingKey::SeatPeak))
            .chain(keys(&self.imported, BillingKey::Imported))
            .chain(keys(&self.orders, BillingKey::Order))
            .filter_map(|key| self.record(&key).map(|record| (key, record)))
    }

    /// Puts a stored record back. Returns false if it does not fit its key.
    pub(in crate::ledger) fn restore(&mut self, key: &BillingKey, record: BillingRecord) -> bool {
        use {BillingKey as K, BillingRecord as R};
        match (key.clone(), record) {
            (K::Head, R::Head(head)) => {
                self.handover = StoreProgress::at(&head);
                self.head.put((), Tagged(head));
            }
            (K::Archive(_), R::Archive(_)) => {}
            (K::Day(day), R::Day(first)) => self.days.put(day, first),
            (K::Closed(license), R::Closed(it)) => self.closed.put(license, Tagged(it)),
            (K::Open(key), R::Open(period)) => self.put_open(key, period),
            (K::Total(key), R::Total(units)) => self.totals.put(key, units),
            (K::Beyond(key), R::Beyond(quotas)) => self.beyond.put(key, Tagged(quotas)),
            (K::Unassigned(key), R::Unassigned(it)) => self.unassigned.put(key, Tagged(it)),
            (K::Unsealed(key), R::Unsealed(units)) => self.unsealed.put(key, units),
            (K::Correction(key), R::Correction(it)) => self.corrections.put(key, Tagged(it)),
            (K::Subtotal(key), R::Subtotal(it)) => self.subtotals.put(key, it),
            (K::UnsealedParts(key), R::UnsealedParts(it)) => self.unsealed_parts.put(key, it),
            (K::SeatPeak(key), R::SeatPeak(it)) => self.seat_peaks.put(key, it),
            (K::Imported(id), R::Imported(time)) => self.imported.put(id, time),
            (K::Order(key), R::Order(it)) => self.orders.put(key, Tagged(it)),
            _ => return false,
        }
        true
    }
}
