//! Usage records for billing, by license, hour, environment, meter and key.
//!
//! A line whose license, key or meter is not in the catalog goes to suspense, so invented names
//! cannot create records. The number of records per license and hour is capped as well.
//!
//! The hourly records of an old day are merged into its first hour, which then represents the whole
//! day. Days are deleted after [`USAGE_RETENTION_HOURS`]. Each `Tick` merges and deletes a bounded
//! number of records. The indexes depend only on the records, so a restored replica has the same
//! ones.
//!
//! The usage comes from the reports of edges, and is queried by [`super::period`].

use super::AccountLayer;
use crate::base::ids::{SessionId, Units};
use crate::base::table::Table;
use crate::base::time::LedgerTime;
use crate::catalog::Catalog;
use crate::ledger::tables::kinds::KIND_USAGE;
use crate::model::account::{Environment, Name};
use crate::protocol::command::UsageLine;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, Range};

const DAY_HOURS: u64 = 24;

/// How long usage records are kept, in hours after their day (UTC) is over: 35 days.
pub const USAGE_RETENTION_HOURS: u64 = 35 * DAY_HOURS;

/// How long they are kept by the hour, in hours after their day is over: two days. 10,000 keys in
/// steady use make a million records; by the hour for all of 35 days they would make 8.4 million.
pub const USAGE_HOURLY_HOURS: u64 = 2 * DAY_HOURS;

const _: () = assert!(USAGE_HOURLY_HOURS < USAGE_RETENTION_HOURS);

/// Records that one `Tick` takes out: a few milliseconds of `apply`. What is left goes with the
/// next ones, for which `Ledger::retention_is_behind` asks.
pub const USAGE_RETIRED_PER_TICK_MAX: usize = 4096;

/// Hourly records that one `Tick` folds into those of their day: each is taken out, and another one
/// changed.
pub const USAGE_FOLDED_PER_TICK_MAX: usize = 2048;

/// Keys of one license counted apart in one hour; more are summed under `other`.
pub const USAGE_KEYS_PER_HOUR_MAX: usize = 1000;

/// A usage record: one meter of one key of one license in one hour, or, once that is long over, in
/// one day. `key: None` sums the rest.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct UsageKey {
    /// The license.
    pub license: Name,
    /// The hour since 1970 in which the usage happened, or in which an undated report was settled.
    /// The record of a whole day has the day's first hour.
    pub hour: u64,
    /// Live or test.
    pub environment: Environment,
    /// The meter.
    pub meter: Name,
    /// The key; `None` beyond [`USAGE_KEYS_PER_HOUR_MAX`].
    pub key: Option<Name>,
}

impl UsageKey {
    /// A key that sorts before every key of a license from an hour on, and after all of the hour
    /// before.
    pub(crate) fn first_of(license: &Name, hour: u64) -> Self {
        Self {
            license: license.clone(),
            hour,
            environment: Environment::Live,
            meter: Name::least(),
            key: None,
        }
    }
}

/// Licenses with records in an hour, and how many.
type Licenses = BTreeMap<Name, usize>;

/// The usage records and their indexes.
#[derive(Clone, Debug)]
pub(crate) struct UsageTable {
    /// Each with the generation of the catalog that last knew what it counts, as its memo.
    records: Table<UsageKey, Units, Option<u64>>,
    /// How many records each license has in each hour.
    hours: BTreeMap<u64, Licenses>,
    /// See [`AccountLayer::past_usage_changed_at`]. This is not replicated state.
    pub(in crate::ledger) past_changed_at: u64,
}

impl UsageTable {
    pub(crate) fn new() -> Self {
        Self {
            records: Table::new(KIND_USAGE),
            hours: BTreeMap::new(),
            past_changed_at: 0,
        }
    }

    pub(crate) fn get(&self, key: &UsageKey) -> Option<Units> {
        self.records.get(key).copied()
    }

    pub(crate) fn put(&mut self, mut key: UsageKey, units: Units) {
        if !self.records.contains(&key) {
            self.share_names(&mut key);
            let licenses = self.hours.entry(key.hour).or_default();
            let count = licenses.entry(key.license.clone()).or_default();
            *count = count.saturating_add(1);
        }
        self.records.put(key, units);
    }

    /// Lets a new key share the allocations of its names with the key before it, which is usually
    /// that of an earlier hour and has the same names.
    fn share_names(&self, key: &mut UsageKey) {
        fn share<T: Clone + PartialEq>(name: &mut T, known: &T) {
            if name == known {
                name.clone_from(known);
            }
        }
        let before = self.records.range(..key.clone()).next_back();
        if let Some((before, _)) = before {
            share(&mut key.license, &before.license);
            share(&mut key.meter, &before.meter);
            share(&mut key.key, &before.key);
        }
    }

    /// Adds a line to the record that it has already, as nearly all have: one look-up, however many
    /// customers there are. `false`, and nothing is added, where there is none, the catalog does
    /// not know the line, or the sum is too large.
    fn add_again(&mut self, catalog: &Catalog, key: &UsageKey, line: &UsageLine) -> bool {
        let added = self.records.update_with_memo(key, |units, known_by| {
            let generation = Some(catalog.generation());
            if *known_by != generation && !catalog.knows_use(line) {
                return None;
            }
            debug_assert!(catalog.knows_use(line), "{line:?}: a stale memo");
            *known_by = generation;
            units.checked_add(line.units).map(|sum| *units = sum)
        });
        added.flatten().is_some()
    }

    fn remove(&mut self, key: &UsageKey) -> Option<Units> {
        let units = self.records.remove(key)?;
        let licenses = self.hours.get_mut(&key.hour)?;
        if let Some(count) = licenses.get_mut(&key.license) {
            *count = count.saturating_sub(1);
            if *count == 0 {
                licenses.remove(&key.license);
            }
        }
        if licenses.is_empty() {
            self.hours.remove(&key.hour);
        }
        Some(units)
    }

    /// Adds a record to that of its day. The sum saturates, as it does when a query sums the hours.
    fn fold(&mut self, mut key: UsageKey) {
        let units = self.remove(&key).unwrap_or(0);
        key.hour = day_start(key.hour);
        let sum = self.get(&key).unwrap_or(0).saturating_add(units);
        self.put(key, sum);
    }

    /// How many records a license has in an hour.
    fn in_hour(&self, license: &Name, hour: u64) -> usize {
        let licenses = self.hours.get(&hour);
        licenses
            .and_then(|licenses| licenses.get(license))
            .copied()
            .unwrap_or(0)
    }

    /// The hours in a range that are to be folded.
    fn unfolded(&self, hours: Range<u64>) -> impl Iterator<Item = (&u64, &Licenses)> {
        let hours = self.hours.range(hours);
        hours.filter(|(hour, _)| day_start(**hour) != **hour)
    }

    /// Keys of the records in some hours, in their order.
    fn keys_in<'a>(
        &'a self,
        hours: impl Iterator<Item = (&'a u64, &'a Licenses)>,
    ) -> impl Iterator<Item = &'a UsageKey> {
        hours
            .flat_map(|(hour, licenses)| licenses.keys().map(move |license| (license, *hour)))
            .flat_map(|(license, hour)| {
                let next = UsageKey::first_of(license, hour.saturating_add(1));
                self.records.range(UsageKey::first_of(license, hour)..next)
            })
            .map(|(key, _)| key)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&UsageKey, Units)> {
        self.records.iter().map(|(key, units)| (key, *units))
    }

    pub(crate) fn digest(&self) -> u128 {
        self.records.digest()
    }

    pub(crate) fn take_dirty(&mut self) -> BTreeSet<UsageKey> {
        self.records.take_dirty()
    }

    pub(crate) fn take_some_dirty(&mut self, most: usize) -> BTreeSet<UsageKey> {
        self.records.take_some_dirty(most)
    }
}

/// The first hour of the day (UTC) that an hour lies in.
pub(super) fn day_start(hour: u64) -> u64 {
    (hour / DAY_HOURS).saturating_mul(DAY_HOURS)
}

/// How usage is kept at a moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::ledger) struct KeptHours {
    /// The first hour of which anything is kept.
    pub(in crate::ledger) first: u64,
    /// The first hour that is kept as one. Both begin a day.
    pub(in crate::ledger) first_hourly: u64,
}

impl KeptHours {
    fn at(time: LedgerTime) -> Self {
        let day_before = |hours| day_start(time.hour().saturating_sub(hours));
        Self {
            first: day_before(USAGE_RETENTION_HOURS),
            first_hourly: day_before(USAGE_HOURLY_HOURS),
        }
    }
}

/// How far the hours of former days were folded. Who reads records bit by bit and finds another
/// state than before may have missed some, or seen some twice, and begins again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Folding {
    kept: KeptHours,
    next: Option<UsageKey>,
}

impl AccountLayer {
    /// Books a line of a report. `happened` is a moment in the quarter of an hour in which the usage
    /// happened, and is never later than the present. An undated report passes the present.
    ///
    /// Returns false if the line went to suspense, in which case it must not be billed.
    pub(crate) fn count_usage(
        &mut self,
        session: SessionId,
        line: &UsageLine,
        happened: LedgerTime,
    ) -> bool {
        let mut key = UsageKey {
            license: line.license.clone(),
            hour: happened.hour(),
            environment: line.environment,
            meter: line.meter.clone(),
            key: Some(line.key.clone()),
        };
        if key.hour < self.first_recent_hour() {
            self.usage.past_changed_at = self.meta.index;
        }
        if self.usage.add_again(&self.below.catalog, &key, line) {
            return true;
        }
        if !self.catalog.knows_use(line) {
            let name = format!("{}/{}/{}", line.license, line.key, line.meter);
            self.suspend(session, &name, line.units);
            return false;
        }
        // A key's first line of each hour gets here, because it has no record to be added to.
        self.note_use(&line.key, happened);
        let full = self.usage.in_hour(&key.license, key.hour) >= USAGE_KEYS_PER_HOUR_MAX;
        if full && self.usage.get(&key).is_none() {
            key.key = None;
        }
        let Some(units) = self.usage.get(&key).unwrap_or(0).checked_add(line.units) else {
            self.suspend(session, line.license.as_str(), line.units);
            return false;
        };
        self.usage.put(key, units);
        true
    }

    pub(in crate::ledger) fn usage_kept(&self) -> KeptHours {
        KeptHours::at(self.meta.time)
    }

    /// Takes out usage older than [`USAGE_RETENTION_HOURS`], at most [`USAGE_RETIRED_PER_TICK_MAX`]
    /// records.
    pub(crate) fn retire_usage(&mut self) {
        let old = self.usage.hours.range(..self.usage_kept().first);
        let old = self.usage.keys_in(old).take(USAGE_RETIRED_PER_TICK_MAX);
        for key in old.cloned().collect::<Vec<_>>() {
            self.usage.remove(&key);
            self.usage.past_changed_at = self.meta.index;
        }
    }

    /// Folds hours older than [`USAGE_HOURLY_HOURS`], at most [`USAGE_FOLDED_PER_TICK_MAX`]
    /// records.
    pub(crate) fn fold_usage(&mut self) {
        let keys = self.usage_to_fold().take(USAGE_FOLDED_PER_TICK_MAX);
        for key in keys.cloned().collect::<Vec<_>>() {
            self.usage.fold(key);
            self.usage.past_changed_at = self.meta.index;
        }
    }

    fn usage_to_fold(&self) -> impl Iterator<Item = &UsageKey> {
        let kept = self.usage_kept();
        let hours = self.usage.unfolded(kept.first..kept.first_hourly);
        self.usage.keys_in(hours)
    }

    /// The hour before the present one. Nearly all usage is booked in it or in the present hour.
    #[must_use]
    pub fn first_recent_hour(&self) -> u64 {
        self.meta.time.hour().saturating_sub(1)
    }

    /// A log index after which no usage record from before [`Self::first_recent_hour`] has changed.
    /// A reader can sum those records bit by bit, and then check that its sum is still right.
    #[must_use]
    pub fn past_usage_changed_at(&self) -> u64 {
        self.usage.past_changed_at
    }

    /// See [`Folding`].
    #[must_use]
    pub fn usage_folding(&self) -> Folding {
        Folding {
            kept: self.usage_kept(),
            next: self.usage_to_fold().next().cloned(),
        }
    }

    /// Whether usage is to be taken out or folded.
    pub(crate) fn has_old_usage(&self) -> bool {
        let mut old = self.usage.hours.range(..self.usage_kept().first);
        old.next().is_some() || self.usage_to_fold().next().is_some()
    }

    /// Usage records, in order of license, hour, environment, meter, key.
    pub fn usage(&self) -> impl Iterator<Item = (&UsageKey, Units)> {
        self.usage.iter()
    }

    /// The first license after `after` that has usage records. O(log n).
    #[must_use]
    pub fn license_with_usage(&self, after: Option<&Name>) -> Option<&Name> {
        let from = match after {
            // No record lies in the last hour of time, so this stands between two licenses.
            Some(license) => Bound::Excluded(UsageKey::first_of(license, u64::MAX)),
            None => Bound::Unbounded,
        };
        let mut next = self.usage.records.range((from, Bound::Unbounded));
        next.next().map(|(key, _)| &key.license)
    }

    /// The usage records of one license in some hours, in order, after `after`: for readers that
    /// take them bit by bit.
    pub fn usage_of<'a>(
        &'a self,
        license: &'a Name,
        hours: Range<u64>,
        after: Option<&UsageKey>,
    ) -> impl Iterator<Item = (&'a UsageKey, Units)> {
        let Range { start, end } = hours;
        let from = match after {
            Some(key) => Bound::Excluded(key.clone()),
            None => Bound::Included(UsageKey::first_of(license, start)),
        };
        let records = self.usage.records.range((from, Bound::Unbounded));
        records
            .take_while(move |(key, _)| key.license == *license && key.hour < end)
            .map(|(key, units)| (key, *units))
    }
}
