//! Time values, which callers pass in. The core never reads a clock.
//!
//! Three kinds of time must not be mixed. [`Mono`] is one machine's `CLOCK_BOOTTIME`.
//! [`LedgerTime`] is the replicated clock. Plain durations in milliseconds are what machines send
//! each other. [`Sent`] and [`Received`] record whether a clock was read before a message was sent
//! or after it was received.

use crate::planted::planted;
use serde::{Deserialize, Serialize};
use std::fmt;

/// Milliseconds of an hour.
pub(crate) const HOUR_MS: u64 = 3_600_000;

/// Milliseconds of one machine's monotonic clock that goes on in suspend. Means nothing elsewhere.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Mono(pub u64);

impl Mono {
    /// This moment plus a duration; stays at the end of time rather than wrap.
    #[must_use]
    pub fn plus_ms(self, ms: u64) -> Self {
        Self(self.0.saturating_add(ms))
    }

    /// How long ago `earlier` was; 0 when it is not earlier.
    #[must_use]
    pub fn since_ms(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }

    /// The next multiple of `period_ms` after this moment. Periodic work that is scheduled with it
    /// falls on the same moments, so that it shares wake-ups and packets.
    #[must_use]
    pub fn next_multiple(self, period_ms: u64) -> Self {
        let next = self.0.saturating_add(1).checked_next_multiple_of(period_ms);
        Self(next.unwrap_or(u64::MAX))
    }
}

/// A clock reading taken *before* a message left: what was promised counts from here on the asking
/// side.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Sent(pub Mono);

/// A clock reading taken *after* a message was taken in: what was promised counts from here on the
/// promising side.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Received(pub Mono);

/// The ledger's clock: milliseconds since 1970-01-01 UTC, stamped by the leader, never falling.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct LedgerTime(pub u64);

impl LedgerTime {
    /// The same time without its fraction of a second.
    #[must_use]
    pub fn whole_second(self) -> Self {
        Self(self.0.saturating_sub(self.0 % 1000))
    }

    /// Later than every moment there is.
    pub const NEVER: Self = Self(u64::MAX);

    /// This moment plus a duration; stays at the end of time rather than wrap.
    #[must_use]
    pub fn plus_ms(self, ms: u64) -> Self {
        Self(self.0.saturating_add(ms))
    }

    /// How long ago `earlier` was; 0 when it is not earlier.
    #[must_use]
    pub fn since_ms(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }

    /// The hour this moment lies in, counted from the epoch: the grain of usage records.
    #[must_use]
    pub fn hour(self) -> u64 {
        self.0 / HOUR_MS
    }
}

/// Reads a moment in RFC 3339, such as `2026-12-20T05:00:00Z`. It must not lie before 1970.
#[must_use]
pub fn parse_rfc3339(text: &str) -> Option<LedgerTime> {
    let ms = text.parse::<jiff::Timestamp>().ok()?.as_millisecond();
    ms.try_into().ok().map(LedgerTime)
}

impl fmt::Display for LedgerTime {
    /// As in `2026-12-20T05:00:00Z`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ms = i64::try_from(self.0).ok();
        match ms.and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok()) {
            Some(stamp) => stamp.fmt(f),
            // Beyond the year 9999.
            None => f.write_str("never"),
        }
    }
}

/// Of two monotonic clocks the faster runs at most by one part in so many faster (ε = 1 %,
/// assumption A1).
pub const DRIFT_PART: u64 = 100;

/// What a machine knows of ledger time between two words of it: never more than it is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LedgerClock {
    told: LedgerTime,
    at: Mono,
}

impl LedgerClock {
    /// A message that was taken in at `at` says that it was `time` when it left.
    pub fn hear(&mut self, at: Received, time: LedgerTime) {
        if time >= self.read(at.0) {
            (self.told, self.at) = (time, at.0);
        }
    }

    /// What ledger time most likely is at `now`, or `None` if no message has said it yet. Unlike
    /// [`Self::read`], this does not fall behind in a long outage, but it may be a little ahead.
    #[must_use]
    pub fn estimate(&self, now: Mono) -> Option<LedgerTime> {
        (self.told > LedgerTime(0)).then(|| self.told.plus_ms(now.since_ms(self.at)))
    }

    /// The least that ledger time can be at `now`.
    #[must_use]
    pub fn read(&self, now: Mono) -> LedgerTime {
        let elapsed = now.since_ms(self.at);
        planted!(ledger_clock_without_drift, {
            return self.told.plus_ms(elapsed);
        });
        // Rounded up, so that no part of the drift is left out.
        let drift = elapsed.div_ceil(DRIFT_PART);
        self.told.plus_ms(elapsed.saturating_sub(drift))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ledger_clock_never_leads_whatever_order_words_come_in() {
        let mut clock = LedgerClock::default();
        clock.hear(Received(Mono(1000)), LedgerTime(50_000));
        assert_eq!(clock.read(Mono(1000)), LedgerTime(50_000));
        assert_eq!(clock.read(Mono(2001)), LedgerTime(50_990));
        // One that was long under way says less than is known.
        clock.hear(Received(Mono(2001)), LedgerTime(50_100));
        assert_eq!(clock.read(Mono(2001)), LedgerTime(50_990));
        clock.hear(Received(Mono(2001)), LedgerTime(50_995));
        assert_eq!(clock.read(Mono(2001)), LedgerTime(50_995));
    }
}
