//! [`Unreported`] sums the usage that is not in a report yet, and cuts reports from it within their
//! size limits. The parent module handles report numbers and acknowledgements.

use super::checkpoint::Checkpoint;
use super::quarters::Quarters;
use crate::base::ids::{Seq, Units};
use crate::base::time::LedgerTime;
use crate::model::account::{AccountId, Environment, Name};
use crate::protocol::command::{LINES_MAX, SpentLine, UsageLine};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Bound;

/// The most bytes of lines in one report, for both lists together. The rest goes into the next
/// report.
pub const REPORT_BYTES_MAX: usize = 32 * 1024;
/// The bytes that each of the two lists is guaranteed. One list may use what the other leaves.
const LIST_BYTES: usize = REPORT_BYTES_MAX / 2;
/// The size of a line without its names.
const LINE_BYTES: usize = 32;

/// The lines of a report, or of a checkpoint.
pub type Lines = (Vec<SpentLine>, Vec<UsageLine>);

pub(super) type MeterKey = (Environment, Name, Name, Name);

/// Usage that has not been sealed into a report yet.
#[derive(Clone, Debug, Default)]
pub(super) struct Unreported {
    spent: UnreportedSums<AccountId, (Units, Units)>,
    /// How many of these accounts are those of single users.
    callers: usize,
    usage: Quarters,
}

impl Unreported {
    pub(super) fn add_spent(&mut self, account: &AccountId, leased: Units, unleased: Units) {
        let sum = match self.spent.sums.entry(account.clone()) {
            Entry::Occupied(sum) => sum.into_mut(),
            Entry::Vacant(new) => {
                let is_callers = usize::from(account.names_a_caller());
                self.callers = self.callers.saturating_add(is_callers);
                new.insert((0, 0))
            }
        };
        sum.0 = sum.0.saturating_add(leased);
        sum.1 = sum.1.saturating_add(unleased);
    }

    pub(super) fn add_usage(&mut self, line: &UsageLine, happened: Option<LedgerTime>) {
        self.usage.add(happened, meter_key(line), line.units);
    }

    pub(super) fn spent(&self, account: &AccountId) -> Units {
        let sum = self.spent.sums.get(account);
        sum.map_or(0, |(leased, unleased)| leased.saturating_add(*unleased))
    }

    pub(super) fn leased(&self, account: &AccountId) -> Units {
        let sum = self.spent.sums.get(account);
        sum.map_or(0, |(leased, _)| *leased)
    }

    /// The number of per-user accounts with unreported usage. Callers can invent any number of
    /// them.
    pub(super) fn callers(&self) -> usize {
        self.callers
    }

    pub(super) fn is_empty(&self) -> bool {
        self.spent.is_empty() && self.usage.is_empty()
    }

    /// Takes out what goes into the next report. Its usage of meters has one date, which is also
    /// returned.
    pub(super) fn cut(&mut self) -> (Lines, Option<LedgerTime>) {
        let (mut spent, mut usage) = (Vec::new(), Vec::new());
        let mut room = LIST_BYTES;
        self.cut_spent(&mut room, &mut spent);
        room = room.saturating_add(LIST_BYTES);
        let happened = self.usage.take_oldest(|sums| {
            while usage.len() < LINES_MAX
                && let Some((key, units)) = sums.take_next(&mut room, meter_bytes)
            {
                usage.push(usage_line(key, units));
            }
        });
        self.cut_spent(&mut room, &mut spent);
        ((spent, usage), happened)
    }

    fn cut_spent(&mut self, room: &mut usize, spent: &mut Vec<SpentLine>) {
        while spent.len() < LINES_MAX
            && let Some((account, units)) = self.spent.take_next(room, |a| a.as_str().len())
        {
            let was_callers = usize::from(account.names_a_caller());
            self.callers = self.callers.saturating_sub(was_callers);
            spent.push(spent_line(account, units));
        }
    }

    /// A copy of every line. `seq` is the number of the next report.
    pub(super) fn checkpoint(&self, seq: Seq) -> Checkpoint {
        let spent = self.spent.iter();
        let usage = self.usage.iter();
        Checkpoint {
            seq,
            spent: spent
                .map(|(account, units)| spent_line(account.clone(), *units))
                .collect(),
            usage: usage
                .map(|(date, key, units)| (date, usage_line(key.clone(), units)))
                .collect(),
        }
    }
}

/// Sums by key, which are taken out in round-robin order.
#[derive(Clone, Debug)]
pub(super) struct UnreportedSums<K, V> {
    sums: BTreeMap<K, V>,
    /// The last key that was taken out. The next one follows it, so that keys which sort last do
    /// not starve.
    last: Option<K>,
}

impl<K, V> Default for UnreportedSums<K, V> {
    fn default() -> Self {
        Self {
            sums: BTreeMap::new(),
            last: None,
        }
    }
}

impl<K: Ord> UnreportedSums<K, Units> {
    pub(super) fn add(&mut self, key: K, units: Units) {
        let sum = self.sums.entry(key).or_default();
        *sum = sum.saturating_add(units);
    }
}

impl<K: Ord + Clone, V> UnreportedSums<K, V> {
    pub(super) fn len(&self) -> usize {
        self.sums.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.sums.is_empty()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.sums.iter()
    }

    /// Takes out the next sum if its line fits into `room` bytes, and subtracts its size from
    /// `room`.
    fn take_next(&mut self, room: &mut usize, name_bytes: impl Fn(&K) -> usize) -> Option<(K, V)> {
        let after = match &self.last {
            Some(last) => (Bound::Excluded(last), Bound::Unbounded),
            None => (Bound::Unbounded, Bound::Unbounded),
        };
        let next = self.sums.range(after).next();
        let (key, _) = next.or_else(|| self.sums.first_key_value())?;
        *room = room.checked_sub(name_bytes(key).saturating_add(LINE_BYTES))?;
        let taken = self.sums.remove_entry(&key.clone())?;
        self.last = Some(taken.0.clone());
        Some(taken)
    }
}

pub(super) fn meter_key(line: &UsageLine) -> MeterKey {
    (
        line.environment,
        line.license.clone(),
        line.key.clone(),
        line.meter.clone(),
    )
}

fn meter_bytes((_, license, key, meter): &MeterKey) -> usize {
    let names = [license, key, meter].map(|name| name.as_str().len());
    names.into_iter().fold(0, usize::saturating_add)
}

fn spent_line(account: AccountId, (leased, unleased): (Units, Units)) -> SpentLine {
    SpentLine {
        account,
        leased,
        unleased,
    }
}

fn usage_line((environment, license, key, meter): MeterKey, units: Units) -> UsageLine {
    UsageLine {
        environment,
        license,
        key,
        meter,
        units,
    }
}
