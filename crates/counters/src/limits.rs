//! [`take_limits`]: takes one check's units from quota, permit and rate cells, all or none.
//!
//! Rates are taken last, because units that a rate has refilled in the meantime cannot be put back.
//! [`hold_limits`] does the same for a reservation, whose final cost is not known yet. The code
//! that ends an admitted request must release its permits.

use crate::contacts::Contacts;
use crate::permit::{PermitCell, PermitShort};
use crate::rate::{Move, RateCell, RateShort};
use crate::sync::planted;
use crate::take::{RefusingCell, Take, commit_all, hold_all, look_all, put_back};

/// The most rate cells that one check can take from.
pub const RATES_MAX: usize = 16;

/// What a check wants of one permit cell.
#[derive(Clone, Copy, Debug)]
pub struct TakePermits<'c> {
    /// Where to take from.
    pub cell: &'c PermitCell,
    /// Permits to take; 0 takes none and never refuses.
    pub permits: u64,
}

/// What a check wants of one rate cell.
#[derive(Clone, Copy, Debug)]
pub struct TakeRate<'c> {
    /// Where to take from.
    pub cell: &'c RateCell,
    /// Units to take; 0 takes nothing and never refuses.
    pub cost: u64,
}

/// The first limit that refused a check. The check has changed no cell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LimitShort {
    /// A quota cell.
    Quota(RefusingCell),
    /// A permit cell.
    Permit {
        /// The position in the list of permits.
        index: usize,
        /// Why the cell refused.
        short: PermitShort,
    },
    /// A rate cell.
    Rate {
        /// The position in the list of rates.
        index: usize,
        /// Why the cell refused, and how long to wait.
        short: RateShort,
    },
}

/// Takes every cost from its cell, or changes nothing. The costs of quotas and rates then count as
/// used, and permits stay in use until they are released.
///
/// The guarantees of [`take_all`](crate::take_all) hold for each list, and each must be in one
/// global order. Quotas and rates that visibly lack units refuse before anything is taken.
///
/// * `RATES`: the most items in `rates`, which sizes an array on the stack. [`RATES_MAX`] fits any
///   plan.
/// * `now_ns`: the exact time, read after the check began.
/// * `clock`: reads the time again. It is called only if one rate was taken and the next refuses.
///
/// # Errors
/// Returns [`LimitShort`] with the first cell that had too little.
///
/// # Panics
/// Panics if `rates` has more than `RATES` items.
// Inlining lets the compiler specialize the loops for the caller's lists.
#[inline(always)]
pub fn take_limits<'c, const RATES: usize, Q, P, R>(
    contacts: &Contacts,
    now_ns: u64,
    clock: impl Fn() -> u64,
    quotas: Q,
    permits: P,
    rates: R,
) -> Result<(), LimitShort>
where
    Q: Iterator<Item = Take<'c>> + Clone,
    P: Iterator<Item = TakePermits<'c>> + Clone,
    R: Iterator<Item = TakeRate<'c>> + Clone,
{
    hold_limits::<RATES, _, _, _>(contacts, now_ns, clock, quotas.clone(), permits, rates)?;
    commit_all(quotas);
    Ok(())
}

/// Like [`take_limits`], but only holds the units of quotas. The caller must
/// [`commit`](crate::QuotaCell::commit) the used part to each cell and
/// [`put_back`](crate::QuotaCell::put_back) the rest. The units of rates count as used.
///
/// # Errors
/// Returns [`LimitShort`] with the first cell that had too little. Nothing is held then.
///
/// # Panics
/// Panics if `rates` has more than `RATES` items.
#[inline(always)]
pub fn hold_limits<'c, const RATES: usize, Q, P, R>(
    contacts: &Contacts,
    now_ns: u64,
    clock: impl Fn() -> u64,
    quotas: Q,
    permits: P,
    rates: R,
) -> Result<(), LimitShort>
where
    Q: Iterator<Item = Take<'c>> + Clone,
    P: Iterator<Item = TakePermits<'c>> + Clone,
    R: Iterator<Item = TakeRate<'c>> + Clone,
{
    assert!(
        rates.clone().nth(RATES).is_none(),
        "a check takes from {RATES} rates at most"
    );
    look_all(quotas.clone()).map_err(LimitShort::Quota)?;
    let mut moves = [Move::default(); RATES];
    for (index, take) in rates.clone().enumerate() {
        let planned = take.cell.plan(contacts, now_ns, take.cost);
        moves[index] = planned.map_err(|short| LimitShort::Rate { index, short })?;
    }

    for (index, take) in permits.clone().enumerate() {
        if let Err(short) = take.cell.try_take(contacts, now_ns, take.permits) {
            release(permits, index);
            return Err(LimitShort::Permit { index, short });
        }
    }
    if let Err(refused) = hold_all(quotas.clone()) {
        release(permits, usize::MAX);
        return Err(LimitShort::Quota(refused));
    }
    for (index, take) in rates.clone().enumerate() {
        while !take.cell.make(moves[index]) {
            match take.cell.plan(contacts, now_ns, take.cost) {
                Ok(planned) => moves[index] = planned,
                Err(short) => {
                    release(permits, usize::MAX);
                    put_back(quotas, usize::MAX);
                    for (take, made) in rates.zip(&moves).take(index) {
                        planted!(NoPutBackOfRates, { continue });
                        let in_hand = made.in_hand(now_ns, take.cost);
                        take.cell.put_back(in_hand, &clock);
                    }
                    return Err(LimitShort::Rate { index, short });
                }
            }
        }
    }
    for take in rates {
        take.cell.count(take.cost);
    }
    Ok(())
}

/// Releases the first `taken` items of `permits`.
#[cold]
fn release<'c>(permits: impl Iterator<Item = TakePermits<'c>>, taken: usize) {
    planted!(NoRelease, { return });
    for take in permits.take(taken) {
        take.cell.release(take.permits);
    }
}
