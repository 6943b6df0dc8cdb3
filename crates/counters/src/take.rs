//! [`take_all`]: takes one check's units from several quota cells, all or none.
//!
//! Every unit that is taken is either committed or put back. The caller sorts the list once per
//! principal (see [`CellRef`](crate::CellRef)) and decides what a refusal means.

use crate::quota::{QuotaCell, Short};
use crate::sync::planted;

/// What a check wants of one cell.
#[derive(Clone, Copy, Debug)]
pub struct Take<'c> {
    /// Where to take from.
    pub cell: &'c QuotaCell,
    /// Units to take; 0 takes nothing and never refuses.
    pub cost: u64,
}

/// The first cell that refused a check. The check has changed no cell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RefusingCell {
    /// The cell's position in the list.
    pub index: usize,
    /// Units free in that cell when it was looked at.
    pub free: u64,
}

/// Takes every cost from its cell and counts it as used, or changes nothing.
///
/// It takes no lock and allocates nothing. If a cell visibly lacks units, nothing is written. While
/// it runs, it may hold units that it will put back.
///
/// * `takes` is cloned and iterated several times, and must yield the same items each time, as an
///   iterator over a slice does. A cell may occur twice.
///
/// # What concurrent checks can rely on
/// Units are conserved, and `used` never includes a refused check, whatever the order of the lists.
/// If all lists have their cells in **one global order**, at least one of several checks that would
/// each fit alone is admitted. With opposite orders all may be refused, because each holds what
/// another needs. A refusal never means that the account is exhausted, so ask the issuer.
///
/// # Errors
/// Returns the first cell that had too few free units.
#[inline]
pub fn take_all<'c, L>(takes: L) -> Result<(), RefusingCell>
where
    L: Iterator<Item = Take<'c>> + Clone,
{
    look_all(takes.clone())?;
    hold_all(takes.clone())?;
    commit_all(takes);
    Ok(())
}

/// Takes and holds every cost, or none. This is the second step of [`take_all`].
#[inline]
pub(crate) fn hold_all<'c, L>(takes: L) -> Result<(), RefusingCell>
where
    L: Iterator<Item = Take<'c>> + Clone,
{
    for (index, take) in takes.clone().enumerate() {
        if let Err(Short { free }) = take.cell.try_take(take.cost) {
            put_back(takes, index);
            return Err(RefusingCell { index, free });
        }
        planted!(CommitBeforeAll, { take.cell.commit(take.cost) });
    }
    Ok(())
}

/// Counts the held units as used. This is the last step of [`take_all`].
#[inline]
pub(crate) fn commit_all<'c>(takes: impl Iterator<Item = Take<'c>>) {
    planted!(CommitBeforeAll, { return });
    for take in takes {
        take.cell.commit(take.cost);
    }
}

/// Checks whether every cell has enough units, without taking any. This is the first step of
/// [`take_all`].
///
/// It is useful before something slow, such as reading a clock. The cells are loaded into the cache
/// meanwhile, and a check that visibly lacks units is refused early. The units may be gone a moment
/// later.
///
/// # Errors
/// Returns the first cell that has too few free units.
#[inline]
pub fn look_all<'c>(takes: impl Iterator<Item = Take<'c>>) -> Result<(), RefusingCell> {
    for (index, take) in takes.enumerate() {
        let free = take.cell.free();
        if free < take.cost {
            return Err(RefusingCell { index, free });
        }
    }
    Ok(())
}

/// Puts back the units of the first `taken` items of `takes`.
#[cold]
pub(crate) fn put_back<'c>(takes: impl Iterator<Item = Take<'c>>, taken: usize) {
    planted!(NoPutBack, { return });
    planted!(PutBackTooMuch, {
        takes.for_each(|take| take.cell.put_back(take.cost));
        return;
    });
    for take in takes.take(taken) {
        planted!(CommitBeforeAll, { take.cell.uncommit(take.cost) });
        take.cell.put_back(take.cost);
    }
}
