//! [`QuotaCell`]: the units of one account that this edge holds.
//!
//! Units move from `free` to `used`. The edge's driver deposits and withdraws them, and `take.rs`
//! combines several cells.

use crate::sync::{AtomicU64, Ordering, planted};

/// The largest value to which [`QuotaCell::deposit`] lets `free + used` grow.
///
/// It is half the range, because the units that running checks hold are in neither number, and
/// `put_back` must never wrap. A cell only ever holds a part of an account, so a refused deposit is
/// a bug of the caller.
pub const MAX_HELD: u64 = u64::MAX / 2;

/// The units of one account that this edge may still admit (`free`) and has admitted (`used`), in
/// 16 bytes.
///
/// Any thread may take units. Only the driver deposits, withdraws and reads. The crate's
/// documentation states the invariant.
#[derive(Debug)]
pub struct QuotaCell {
    /// Units that a check may take. Written by the driver (deposit, withdraw) and by checks.
    free: AtomicU64,
    /// The units of admitted checks since the cell was created. Only checks write it, and it never
    /// decreases.
    used: AtomicU64,
}

/// A quota cell had too few free units. Nothing was taken.
///
/// This does not mean that the account is exhausted. Its issuer may have more, and a running check
/// may still put its units back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Short {
    /// Units free when the cell was looked at.
    pub free: u64,
}

/// A deposit that would take a cell beyond [`MAX_HELD`]. Nothing was deposited.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "cannot deposit {units} units: the cell has {free} free and {used} used, and their sum may \
     be at most {MAX_HELD}; no account is that large, so the grant is a bug"
)]
pub struct Overfull {
    /// Units of the refused deposit.
    pub units: u64,
    /// Units free at that moment.
    pub free: u64,
    /// Units used at that moment.
    pub used: u64,
}

/// A snapshot of a cell, in which `used + free` never exceeds the units that were deposited and not
/// withdrawn.
///
/// Running checks held the difference. If `free` is 0 and `used` is the whole amount, no check
/// holds units of this cell, and none can until the next deposit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QuotaReading {
    /// Units of admitted checks since the cell was made.
    pub used: u64,
    /// Units that a check could have taken.
    pub free: u64,
}

impl QuotaCell {
    /// An empty cell.
    #[must_use]
    pub fn new() -> Self {
        Self {
            free: AtomicU64::new(0),
            used: AtomicU64::new(0),
        }
    }

    /// Adds granted units. Only the driver may call this.
    ///
    /// # Errors
    /// Returns [`Overfull`], and changes nothing, if `free + used` would exceed [`MAX_HELD`].
    pub fn deposit(&self, units: u64) -> Result<(), Overfull> {
        let QuotaReading { used, free } = self.read();
        let held = used
            .checked_add(free)
            .and_then(|held| held.checked_add(units));
        if held.is_none_or(|held| held > MAX_HELD) {
            return Err(Overfull { units, free, used });
        }
        planted!(DepositByStore, {
            self.free.store(free + units, Ordering::Relaxed);
            return Ok(());
        });
        // ORDERING: Relaxed. The addition is atomic, so no take or put_back since the read above is
        // lost (loom_quota::take_and_deposit). A check needs no other data from the driver.
        self.free.fetch_add(units, Ordering::Relaxed);
        Ok(())
    }

    /// Removes up to `at_most` free units and returns their number. Only the driver may call this.
    ///
    /// The units then belong to the caller. Surrendered units never go back into the cell.
    #[must_use = "the units have left the cell, and are lost if this is ignored"]
    pub fn withdraw(&self, at_most: u64) -> u64 {
        // ORDERING: Relaxed, as in `try_take`; loom_quota::take_and_withdraw.
        let mut free = self.free.load(Ordering::Relaxed);
        loop {
            let units = free.min(at_most);
            if units == 0 {
                return 0;
            }
            planted!(WithdrawByStore, {
                self.free.store(free - units, Ordering::Relaxed);
                return units;
            });
            match self.exchange_free(free, free - units) {
                Ok(()) => return units,
                Err(now) => free = now,
            }
        }
    }

    /// Takes `cost` units, which the calling check then holds.
    ///
    /// The caller must pass each of these units to either [`commit`](Self::commit) or
    /// [`put_back`](Self::put_back). A reservation, for example, commits its final cost and puts
    /// back the rest. A cost of 0 always succeeds. Most callers want [`take_all`](crate::take_all),
    /// which does all this for them.
    ///
    /// # Errors
    /// Returns [`Short`], and takes nothing, if fewer than `cost` units are free. A lost race with
    /// another thread is retried.
    #[inline]
    pub fn try_take(&self, cost: u64) -> Result<(), Short> {
        // ORDERING: Relaxed. The exchange below succeeds only on the value that was read, so no
        // unit is taken twice (loom_quota::take_and_take). `commit` orders the update of `used`
        // after it.
        let mut free = self.free.load(Ordering::Relaxed);
        loop {
            let Some(rest) = free.checked_sub(cost) else {
                return Err(Short { free });
            };
            planted!(TakeByStore, {
                self.free.store(rest, Ordering::Relaxed);
                return Ok(());
            });
            match self.exchange_free(free, rest) {
                Ok(()) => return Ok(()),
                Err(now) => free = now,
            }
            planted!(TakeGivesUp, { return Err(Short { free }) });
        }
    }

    /// Undoes [`try_take`](Self::try_take): returns `cost` units that the calling check holds to
    /// `free`.
    #[inline]
    pub fn put_back(&self, cost: u64) {
        planted!(PutBackByStore, {
            let free = self.free.load(Ordering::Relaxed);
            self.free.store(free + cost, Ordering::Relaxed);
            return;
        });
        // ORDERING: Relaxed, one step; loom_quota::all_three.
        let free = self.free.fetch_add(cost, Ordering::Relaxed);
        debug_assert!(
            free.checked_add(cost).is_some(),
            "units put back that were never taken"
        );
    }

    /// Counts `cost` units that the calling check holds as used.
    ///
    /// Call this only once nothing can refuse the check, because used units are reported, and a
    /// report cannot be undone.
    #[inline]
    pub fn commit(&self, cost: u64) {
        planted!(CommitRelaxed, {
            self.used.fetch_add(cost, Ordering::Relaxed);
            return;
        });
        planted!(CommitByStore, {
            let used = self.used.load(Ordering::Relaxed);
            self.used.store(used + cost, Ordering::Release);
            return;
        });
        // ORDERING: Release, paired with the Acquire in `used`. A thread that sees these units as
        // used also sees that they left `free`. Later additions continue the release sequence, so
        // one Acquire covers all earlier ones (loom_quota::reading_never_exceeds).
        let used = self.used.fetch_add(cost, Ordering::Release);
        debug_assert!(
            used.checked_add(cost).is_some(),
            "more units used than a cell can hold"
        );
    }

    /// The other half of the planted bug `CommitBeforeAll`.
    #[cfg(loom)]
    pub(crate) fn uncommit(&self, cost: u64) {
        self.used.fetch_sub(cost, Ordering::Release);
    }

    /// Units that a check could take now.
    #[inline]
    #[must_use]
    pub fn free(&self) -> u64 {
        // ORDERING: Relaxed. This is only an estimate, and `try_take` decides.
        self.free.load(Ordering::Relaxed)
    }

    /// The units of admitted checks since the cell was created. This never decreases.
    #[inline]
    #[must_use]
    pub fn used(&self) -> u64 {
        // ORDERING: Acquire, paired with `commit`. The value never decreases for a reader, because
        // it is a single atomic that only grows (loom_take_all::used_only_of_admitted).
        self.used.load(Ordering::Acquire)
    }

    /// Reads both numbers so that their sum never exceeds what was deposited and not withdrawn.
    /// Only the driver may call this, because the bound does not hold during a deposit or
    /// withdrawal.
    #[must_use]
    pub fn read(&self) -> QuotaReading {
        planted!(FreeBeforeUsed, {
            let free = self.free();
            return QuotaReading {
                used: self.used(),
                free,
            };
        });
        // ORDERING: `used` is read first, with Acquire. Every unit in it has then left the `free`
        // that is read next (loom_quota::reading_never_exceeds).
        let used = self.used();
        QuotaReading {
            used,
            free: self.free(),
        }
    }

    /// Tries one compare-and-swap of `free`. The error is its current value.
    #[inline]
    fn exchange_free(&self, seen: u64, wanted: u64) -> Result<(), u64> {
        // ORDERING: Relaxed both ways, see the callers.
        self.free
            .compare_exchange_weak(seen, wanted, Ordering::Relaxed, Ordering::Relaxed)
            .map(|_| ())
    }
}

impl Default for QuotaCell {
    fn default() -> Self {
        Self::new()
    }
}
