//! [`CellShare`]: this edge's part of a rate; and [`ShareTerms`]: the arithmetic of its bucket.
//!
//! A bucket is stored as the point in time at which it will be full again, as in GCRA. Each unit
//! that is taken moves that point by an *interval*. A check is admitted while the point is no
//! further ahead than the *whole* bucket takes to fill. Time advances in steps, and an interval is
//! a whole number of steps, so nothing is rounded during a check. A full bucket therefore gives all
//! its units at once and never gives one too early. A fractional level could not do both, because
//! it has to round the time of each check.
//!
//! Above a million units a second, an interval is too few steps to be rounded fairly. The time of
//! the whole bucket is rounded instead, and each check takes its fraction of that time, rounded up
//! to a step. A check of any cost then loses less than one step.
//!
//! This module has no atomics. `rate.rs` stores the point.

use crate::contacts::{MAX_TTL_NS, Place};

/// What an edge may admit of a rate: at most `cap` at once, and `refill` per hour.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CellShare {
    /// Units an hour. Rounding makes it up to 6 in 100,000 less at 1,000,000 a second, and 6 in
    /// 100,000,000 at 1,000 a second. Above 1,000,000 a second, each check loses at most what a
    /// sixteenth of a nanosecond refills, or a nanosecond if the bucket takes days to fill.
    pub refill: u64,
    /// Units that the bucket holds; 0 admits nothing. It is cut down to [`MAX_REFILLED_CAP`], or to
    /// [`MAX_CAP`] if there is no refill.
    pub cap: u64,
    /// The contact under which it was granted, and with which it ends.
    pub contact: Place,
}

/// The most units that the bucket of a share without refill holds.
pub const MAX_CAP: u64 = u32::MAX as u64;

/// The most units that the bucket of a share with refill holds.
pub const MAX_REFILLED_CAP: u64 = 1 << 43;

const NS_PER_HOUR: u64 = 3_600_000_000_000;

/// One step of time in a cell's word. The bits below it count the cell's shares.
pub(crate) const STEP: u64 = 1 << 8;
/// The bits that count the shares. One more bit is left free for [`ShareTerms::pack`]. A check can
/// mistake its share only if it stalls for a multiple of 128 replacements and then finds the same
/// point.
pub(crate) const GENERATION: u64 = (STEP >> 1) - 1;

/// How finely a share measures time.
///
/// The word wraps around, and a point that is further ahead than a bucket can be empty counts as
/// past. A bucket that was unused for almost a whole turn therefore looks not yet full, for as long
/// as it takes to fill. A turn is 52 days with fine steps and 834 days with coarse ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Resolution {
    /// 16 steps to the nanosecond: for buckets that fill within 3 days.
    Fine = 0,
    /// One step to the nanosecond: within 104 days.
    Coarse = 2,
    /// Time does not advance, so nothing refills. This is for shares that have no refill.
    Still = 3,
}

/// How far the word advances in one nanosecond, at each resolution.
pub(crate) const FINE_SPEED: u64 = 16 * STEP;
const COARSE_SPEED: u64 = STEP;
/// The longest that a bucket takes to fill, in units of the word.
const FINE_WHOLE: u64 = 1 << 60;
const COARSE_WHOLE: u64 = 1 << 61;
/// The interval of a share without refill. It is large enough to represent a millionth of a unit,
/// and small enough for [`MAX_CAP`] units to fit.
const STILL_INTERVAL: u64 = 1 << 28;
/// The position of the resolution in a packed interval.
const RESOLUTION_SHIFT: u32 = 61;
/// The bit that says that a packed interval holds [`ShareTerms::units`] instead.
const HOLDS_UNITS: u64 = 1 << 60;
/// The fewest steps that the interval of one unit is rounded to. At the fine resolution, this is a
/// million units a second.
const ROUNDED_STEPS_MIN: u64 = 16_000;
/// The binary digits of a unit's fraction that survive a change of share, if [`ShareTerms::units`] is
/// not 1.
const FRACTION_BITS: u32 = 20;

/// How far beyond a whole bucket the point may lie for a check with an old clock reading, because
/// later checks have moved it. See
/// [`Contacts::is_valid_now`](crate::contacts::Contacts::is_valid_now).
const LATE: u64 = MAX_TTL_NS * FINE_SPEED;

/// A share in the form that the arithmetic uses. All times are in the units of the cell's word.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ShareTerms {
    /// How far `units` move the point: a whole number of steps, never 0.
    interval: u64,
    /// This is 1, except at high rates. There it is the cap, and `interval` equals `whole`.
    units: u64,
    /// The time to fill an empty bucket.
    whole: u64,
    resolution: Resolution,
    pub(crate) contact: Place,
}

impl ShareTerms {
    /// The terms of a cell without a share, which admit nothing.
    pub(crate) const VOID: Self = Self {
        interval: STILL_INTERVAL,
        units: 1,
        whole: 0,
        resolution: Resolution::Still,
        contact: Place::FIRST,
    };

    pub(crate) fn of(share: &CellShare) -> Self {
        let cap = share.cap.min(MAX_REFILLED_CAP);
        let at = |resolution, speed: u64, longest| {
            let (hour, refill) = (NS_PER_HOUR * (speed / STEP), share.refill.max(1));
            let interval = hour.div_ceil(refill) * STEP;
            // A bucket that takes too long to fill for this resolution gets a smaller cap, and
            // still refills.
            let cap = match resolution {
                Resolution::Coarse => cap.min(longest / interval),
                Resolution::Fine | Resolution::Still => cap,
            };
            let is_high = hour / refill < ROUNDED_STEPS_MIN && !hour.is_multiple_of(refill);
            let (interval, units, whole) = if is_high && cap > 1 {
                let whole = scaled_up(cap, hour, refill).checked_mul(STEP)?;
                (whole, cap, whole)
            } else {
                (interval, 1, interval.checked_mul(cap)?)
            };
            (share.refill > 0 && whole <= longest).then_some(Self {
                interval,
                units,
                whole,
                resolution,
                contact: share.contact,
            })
        };
        at(Resolution::Fine, FINE_SPEED, FINE_WHOLE)
            .or_else(|| at(Resolution::Coarse, COARSE_SPEED, COARSE_WHOLE))
            .unwrap_or(Self {
                whole: cap.min(MAX_CAP) * STILL_INTERVAL,
                contact: share.contact,
                ..Self::VOID
            })
    }

    /// Packs the terms into two words.
    ///
    /// The first is the interval, with the resolution above it. Any resolution but the fine one
    /// makes it larger than any bucket, so the fast path fails and the slow path runs. The second
    /// is `whole`, with the contact below it and a bit that keeps it at least as large as the same
    /// time with a generation.
    ///
    /// At a high rate the interval equals `whole`, so the first word holds `units` instead. Its
    /// fine resolution is written as 1, which also selects the slow path.
    pub(crate) fn pack(&self) -> [u64; 2] {
        let contact = self.contact.number() as u64;
        let (first, resolution) = match self.units {
            1 => (self.interval, self.resolution as u64),
            units => (units | HOLDS_UNITS, (self.resolution as u64).max(1)),
        };
        [
            first | (resolution << RESOLUTION_SHIFT),
            self.whole | (GENERATION + 1) | contact,
        ]
    }

    pub(crate) fn unpack([first, whole]: [u64; 2]) -> Self {
        let (number, time) = (first & (HOLDS_UNITS - 1), whole & !(STEP - 1));
        let (interval, units) = match first & HOLDS_UNITS {
            0 => (number, 1),
            _ => (time, number),
        };
        Self {
            interval,
            units,
            whole: time,
            resolution: match first >> RESOLUTION_SHIFT {
                0 | 1 => Resolution::Fine,
                2 => Resolution::Coarse,
                _ => Resolution::Still,
            },
            contact: Place::in_low_bits(whole),
        }
    }

    /// Units that the bucket holds.
    pub(crate) fn cap(&self) -> u64 {
        match self.units {
            1 => self.whole / self.interval,
            cap => cap,
        }
    }

    /// How far the word advances in one nanosecond.
    pub(crate) fn speed(&self) -> u64 {
        match self.resolution {
            Resolution::Fine => FINE_SPEED,
            Resolution::Coarse => COARSE_SPEED,
            Resolution::Still => 0,
        }
    }

    /// The time that `units` take to refill, rounded up to a step.
    pub(crate) fn time_of(&self, units: u64) -> u64 {
        match self.units {
            1 => self.interval.saturating_mul(units),
            cap => scaled_up(units, self.interval / STEP, cap).saturating_mul(STEP),
        }
    }

    fn position(&self, now_ns: u64) -> u64 {
        now_ns.wrapping_mul(self.speed())
    }

    /// How far the point in a cell's `word` lies ahead of `now_ns`, or 0 if the bucket is full.
    fn missing(&self, word: u64, now_ns: u64) -> u64 {
        let ahead = (word & !GENERATION).wrapping_sub(self.position(now_ns));
        if ahead > self.whole + LATE { 0 } else { ahead }
    }

    /// The word after `cost` units were taken at `now_ns`.
    ///
    /// # Errors
    /// If the bucket has too few units, returns the nanoseconds until it has enough, or `None` if
    /// it never will.
    pub(crate) fn take(&self, word: u64, now_ns: u64, cost: u64) -> Result<u64, Option<u64>> {
        let units = self.time_of(cost);
        if units > self.whole {
            return Err(None);
        }
        let missing = self.missing(word, now_ns) + units;
        if missing <= self.whole {
            return Ok(self.position(now_ns).wrapping_add(missing) | (word & GENERATION));
        }
        let wait = missing - self.whole;
        Err((self.speed() > 0).then(|| wait.div_ceil(self.speed())))
    }

    /// Whole units in the bucket.
    pub(crate) fn level(&self, word: u64, now_ns: u64) -> u64 {
        let held = self.whole.saturating_sub(self.missing(word, now_ns));
        let level = u128::from(held) * u128::from(self.units) / u128::from(self.interval);
        u64::try_from(level).unwrap_or(u64::MAX)
    }

    /// Converts `word` from the `former` terms into a point under these terms, without a
    /// generation. The bucket keeps its units and gains `brings`, as far as there is room.
    pub(crate) fn carry_over(&self, former: &Self, word: u64, now_ns: u64, brings: u64) -> u64 {
        let held = former.whole.saturating_sub(former.missing(word, now_ns)) / STEP;
        // Rounding down never admits too much.
        let holds = if self.units == 1 && former.units == 1 {
            let steps = u128::from(held) * u128::from(self.interval) / u128::from(former.interval);
            let held = u64::try_from(steps * u128::from(STEP)).unwrap_or(u64::MAX);
            held.saturating_add(self.time_of(brings))
        } else {
            // The exact product could overflow, so this goes by way of fractions of a unit.
            let fractions = |units: u64| u128::from(units) << FRACTION_BITS;
            let held = u128::from(held * STEP) * fractions(former.units);
            let held = held / u128::from(former.interval) + fractions(brings);
            let time = held.min(fractions(self.cap())) * u128::from(self.interval);
            u64::try_from(time / fractions(self.units)).unwrap_or(u64::MAX) & !(STEP - 1)
        };
        let missing = self.whole.saturating_sub(holds);
        self.position(now_ns).wrapping_add(missing)
    }
}

/// `number · times / over`, rounded up, or `u64::MAX` if that is less.
fn scaled_up(number: u64, times: u64, over: u64) -> u64 {
    let scaled = (u128::from(number) * u128::from(times)).div_ceil(over.into());
    u64::try_from(scaled).unwrap_or(u64::MAX)
}
