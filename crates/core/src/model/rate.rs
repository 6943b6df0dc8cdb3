//! [`Rate`] and [`Bucket`] implement rate limits in exact integer arithmetic.
//!
//! A rate is stored in units per hour, so both `5/h` and `1000000/s` are exact. A bucket is a token
//! bucket, equivalent to GCRA: it holds up to `cap` units and refills at its rate. Rounding never
//! favors the caller. [`crate::shares::divider`] splits a rate between edges.
//!
//! Time is in milliseconds, like every clock in this crate. One millisecond adds a thousandth of
//! the default burst, which is a second's worth. A clock reading can be up
//! to one millisecond old. The bucket deducts what that could add, so it never gives out more than
//! it has earned in real time.

use crate::base::ids::Units;
use crate::base::time::Mono;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The highest rate of cluster version 1 and edge protocol 1, in units per second.
pub const RATE_PER_SECOND_MAX: u64 = 1_000_000;

/// The largest burst of cluster version 1 and edge protocol 1: an hour of their highest rate.
pub const BURST_MAX: Units = RATE_PER_SECOND_MAX * SECONDS_PER_HOUR;

/// The highest rate, in units per second. If the units are bytes, this is 100 GB/s.
pub const HIGH_RATE_PER_SECOND_MAX: u64 = 100_000_000_000;

/// The largest burst. Its [parts](Bucket::parts) just fit into the 64 bits in which one issuer hands
/// them to the next.
pub const HIGH_BURST_MAX: Units = 5_000_000_000_000;

const PER_HOUR_MAX: u64 = HIGH_RATE_PER_SECOND_MAX * SECONDS_PER_HOUR;
const SECONDS_PER_HOUR: u64 = 3600;
const MINUTES_PER_HOUR: u64 = 60;
const MS_PER_HOUR: u64 = SECONDS_PER_HOUR * 1000;

// A bucket counts in parts of a unit: as many as there are milliseconds in an hour.
const _: () = assert!(HIGH_BURST_MAX.checked_mul(MS_PER_HOUR).is_some());

/// Units per hour, at most [`HIGH_RATE_PER_SECOND_MAX`] a second. It is written as `10/s`,
/// `600/min` or `5/h`, and read in further spellings. On the wire and on disk it is the number.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(try_from = "u64", into = "u64")]
pub struct Rate(u64);

/// Why a string or a number is not a valid rate.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RateError {
    /// The string is not an amount followed by a period.
    #[error(
        "`{0}` is not a rate: expected an amount and a period, such as 10/s, 100/15min or 5MB/s"
    )]
    Form(String),
    /// The rate is zero, so no check would ever pass.
    #[error("a rate of 0 would refuse every request: expected at least 1/h")]
    Zero,
    /// More than the highest rate.
    #[error(
        "the rate is too high: expected at most {HIGH_RATE_PER_SECOND_MAX}/s, which is 100GB/s"
    )]
    TooHigh,
    /// This amount has no period.
    #[error("add a period, such as {0}/s or {0}/min")]
    NoPeriod(String),
    /// This amount cannot be read.
    #[error("`{0}` is not an amount: write a positive number such as 100, 1,000, 2.5, 10k or 5MB")]
    Amount(String),
    /// A point or comma in this amount may separate either thousands or a fraction.
    #[error(
        "`{0}` can be read in two ways: write thousands as 1000 or 1,000, and a fraction as 1.5"
    )]
    Ambiguous(String),
    /// This amount looks like a number of bits.
    #[error(
        "`{0}` looks like bits, but sizes are counted in bytes: divide by 8 and write kB, MB or GB"
    )]
    Bits(String),
    /// This period cannot be read.
    #[error("`{0}` is not a period: write s, min, h, day or week, or a length such as 15min")]
    Period(String),
    /// The period is a month or a year.
    #[error("months and years vary in length, so use a quota with a window instead of a rate")]
    Calendar,
    /// Rounding down to this many units per hour would lose more than a twentieth of the rate.
    #[error(
        "a rate counts whole units per hour, so this would be only {0}/h: use a quota with a window instead"
    )]
    Rounded(u64),
}

impl Rate {
    /// The rate that refills nothing.
    pub const ZERO: Self = Self(0);

    /// A rate of this many units per hour.
    ///
    /// # Errors
    /// Returns [`RateError::TooHigh`] above [`HIGH_RATE_PER_SECOND_MAX`] units a second.
    pub fn per_hour(units: u64) -> Result<Self, RateError> {
        if units > PER_HOUR_MAX {
            return Err(RateError::TooHigh);
        }
        Ok(Self(units))
    }

    /// A rate of this many units per hour, capped at the highest rate.
    #[must_use]
    pub fn per_hour_at_most(units: u64) -> Self {
        Self(units.min(PER_HOUR_MAX))
    }

    /// The units per hour.
    #[must_use]
    pub fn units_per_hour(self) -> u64 {
        self.0
    }

    /// Whole units per second.
    #[must_use]
    pub fn units_per_second(self) -> u64 {
        self.0 / SECONDS_PER_HOUR
    }

    /// Subtracts `part`, stopping at zero.
    #[must_use]
    pub fn less(self, part: Self) -> Self {
        Self(self.0.saturating_sub(part.0))
    }
}

impl TryFrom<u64> for Rate {
    type Error = RateError;
    fn try_from(units: u64) -> Result<Self, RateError> {
        Self::per_hour(units)
    }
}

impl From<Rate> for u64 {
    fn from(rate: Rate) -> u64 {
        rate.0
    }
}

impl fmt::Display for Rate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(units) = *self;
        if units.is_multiple_of(SECONDS_PER_HOUR) {
            write!(f, "{}/s", units / SECONDS_PER_HOUR)
        } else if units.is_multiple_of(MINUTES_PER_HOUR) {
            write!(f, "{}/min", units / MINUTES_PER_HOUR)
        } else {
            write!(f, "{units}/h")
        }
    }
}

/// Converts units to [parts](Bucket::parts).
#[must_use]
pub fn parts_of(units: Units) -> u64 {
    units.saturating_mul(MS_PER_HOUR)
}

/// A token bucket. In any period T it gives at most `cap + refill · T` units.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bucket {
    refill: Rate,
    cap: Units,
    /// The contents, in [parts](Self::parts) of a unit.
    level: u64,
    /// The time up to which the refill is included in `level`.
    at: Mono,
}

impl Bucket {
    /// Creates an empty bucket that fills from now on. The cap is limited to [`HIGH_BURST_MAX`].
    #[must_use]
    pub fn empty(now: Mono, refill: Rate, cap: Units) -> Self {
        Self {
            refill,
            cap: cap.min(HIGH_BURST_MAX),
            level: 0,
            at: now.plus_ms(1),
        }
    }

    /// Creates a full bucket.
    #[must_use]
    pub fn full(now: Mono, refill: Rate, cap: Units) -> Self {
        let mut bucket = Self::empty(now, refill, cap);
        bucket.level = bucket.level_max();
        bucket
    }

    /// Puts a bucket together again from its limits and its [`Bucket::contents`].
    pub(crate) fn holding((level, at): (u64, Mono), refill: Rate, cap: Units) -> Self {
        Self {
            level,
            at,
            ..Self::empty(at, refill, cap)
        }
    }

    /// The level in parts of a unit, and the time up to which it includes the refill.
    pub(crate) fn contents(&self) -> (u64, Mono) {
        (self.level, self.at)
    }

    /// The refill rate.
    #[must_use]
    pub fn refill(&self) -> Rate {
        self.refill
    }

    /// The most units that the bucket can hold.
    #[must_use]
    pub fn cap(&self) -> Units {
        self.cap
    }

    /// The whole units in the bucket.
    pub fn units(&mut self, now: Mono) -> Units {
        self.advance(now);
        self.level / MS_PER_HOUR
    }

    /// Takes all of `units` and returns true, or takes none and returns false.
    pub fn take(&mut self, now: Mono, units: Units) -> bool {
        self.advance(now);
        let taken = units
            .checked_mul(MS_PER_HOUR)
            .and_then(|parts| self.level.checked_sub(parts));
        let Some(rest) = taken else {
            return false;
        };
        if self.level.saturating_add(self.refill.0) > self.level_max() {
            // The bucket may have been full during this millisecond, so its refill is not counted.
            self.at = self.at.max(now.plus_ms(1));
        }
        self.level = rest;
        true
    }

    /// Adds units that were taken from another bucket. Those above the cap are lost.
    pub fn put(&mut self, now: Mono, units: Units) {
        self.put_parts(now, parts_of(units));
    }

    /// The contents in parts of a unit. A rate of one unit per hour adds one part per millisecond.
    pub fn parts(&mut self, now: Mono) -> u64 {
        self.advance(now);
        self.level
    }

    /// Like [`Bucket::put`], in [parts](Self::parts) of a unit.
    pub fn put_parts(&mut self, now: Mono, parts: u64) {
        self.advance(now);
        self.level = self.level.saturating_add(parts).min(self.level_max());
    }

    /// Changes the refill rate and the cap. Units above a lower cap are lost, and a higher cap adds
    /// no units.
    pub fn reshape(&mut self, now: Mono, refill: Rate, cap: Units) {
        self.advance(now);
        self.refill = refill;
        self.cap = cap.min(HIGH_BURST_MAX);
        self.level = self.level.min(self.level_max());
        self.at = self.at.max(now.plus_ms(1));
    }

    /// The milliseconds until the contents plus the refill amount to `units`, ignoring the cap.
    /// Returns `None` if they never will.
    pub fn ms_until(&mut self, now: Mono, units: Units) -> Option<u64> {
        self.advance(now);
        let lacking = units.saturating_mul(MS_PER_HOUR).saturating_sub(self.level);
        if lacking == 0 {
            return Some(0);
        }
        let refill = self.refill.0;
        (refill > 0).then(|| {
            let from = self.at.since_ms(now);
            lacking.div_ceil(refill).saturating_add(from)
        })
    }

    fn level_max(&self) -> u64 {
        self.cap.saturating_mul(MS_PER_HOUR)
    }

    fn advance(&mut self, now: Mono) {
        let came = self.refill.0.saturating_mul(now.since_ms(self.at));
        self.at = self.at.max(now);
        self.level = self.level.saturating_add(came).min(self.level_max());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_slow_rate_loses_nothing_to_rounding() {
        let mut bucket = Bucket::empty(Mono(0), "5/h".parse().unwrap(), 5);
        let mut taken = 0;
        for second in 1..=36_000 {
            taken += u64::from(bucket.take(Mono(second * 1000 + 1), 1));
        }
        assert_eq!(taken, 50);
    }

    #[test]
    fn it_tells_to_the_millisecond_when_units_will_be_there() {
        let mut bucket = Bucket::empty(Mono(7), "3/s".parse().unwrap(), 2);
        let wait = bucket.ms_until(Mono(7), 1).unwrap();
        assert!(!bucket.take(Mono(7 + wait - 1), 1));
        assert!(bucket.take(Mono(7 + wait), 1));
        assert_eq!(
            Bucket::empty(Mono(7), Rate::ZERO, 2).ms_until(Mono(7), 1),
            None
        );
    }

    #[test]
    fn the_largest_bucket_is_handed_over_whole() {
        let rate = Rate::per_hour_at_most(u64::MAX);
        let mut old = Bucket::full(Mono(0), rate, u64::MAX);
        assert!(old.take(Mono(0), 1));
        let mut new = Bucket::empty(Mono(0), rate, HIGH_BURST_MAX);
        assert_eq!(new.ms_until(Mono(0), HIGH_BURST_MAX), Some(50_001));
        new.put_parts(Mono(0), old.parts(Mono(0)));
        assert_eq!(new.units(Mono(0)), HIGH_BURST_MAX - 1);
        assert_eq!(new.units(Mono(u64::MAX)), HIGH_BURST_MAX);
    }

    proptest! {
        /// A bucket that never gets full holds exactly what was refilled minus what was taken.
        #[test]
        fn high_rates_are_exact(
            per_hour in prop_oneof![BURST_MAX..=PER_HOUR_MAX, Just(PER_HOUR_MAX)],
            steps in prop::collection::vec((0..400_u64, prop_oneof![1..9_u64, 1..50_000_000_000_u64]), 1..120),
        ) {
            let mut bucket = Bucket::empty(Mono(0), Rate::per_hour(per_hour).unwrap(), HIGH_BURST_MAX);
            let (mut ms, mut taken) = (0, 0);
            for (pause, units) in steps {
                ms += pause;
                let has = ms * per_hour / MS_PER_HOUR - taken;
                prop_assert_eq!(bucket.units(Mono(ms + 1)), has);
                prop_assert_eq!(bucket.take(Mono(ms + 1), units), units <= has);
                taken += if units <= has { units } else { 0 };
            }
        }

        /// Whatever is asked when, and however often its shape changes: from no moment on does it
        /// give more than what it held at most and what the true time since has brought. The clock
        /// reads whole milliseconds of a time in microseconds.
        #[test]
        fn it_never_gives_more_than_true_time_has_earned(
            per_second in 1..3000_u64,
            most in 1..8_u64,
            steps in prop::collection::vec((0..3000_u64, 1..4_u64, prop::option::weighted(0.1, 0..8_u64)), 1..300),
        ) {
            let rate = Rate::per_hour(per_second * 3600).unwrap();
            let mut bucket = Bucket::full(Mono(0), rate, most);
            // In millionths of a unit: so many come each microsecond.
            let (mut time, mut earned) = (0_u64, most * 1_000_000);
            for (pause, units, cap) in steps {
                time += pause;
                earned = (earned + pause * per_second).min(most * 1_000_000);
                let now = Mono(time / 1000);
                if let Some(cap) = cap {
                    bucket.reshape(now, rate, cap.min(most));
                }
                if bucket.take(now, units) {
                    prop_assert!(earned >= units * 1_000_000, "{units} at {time} us, {earned} earned");
                    earned -= units * 1_000_000;
                }
            }
        }
    }
}
