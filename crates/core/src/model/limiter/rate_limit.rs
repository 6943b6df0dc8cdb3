//! [`RateLimit`]: so many units in a [`Period`], and the rate or quota that enforces it.

use crate::base::duration;
use crate::base::ids::Units;
use crate::model::catalog::{Allowance, Overage, Pace, Quota};
use crate::model::rate::{HIGH_BURST_MAX, HIGH_RATE_PER_SECOND_MAX, Rate};
use crate::model::window::{Window, WindowError};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

/// The largest limit, burst and cost.
pub const LIMIT_MAX: Units = 1_000_000_000_000;

const HOUR_MS: u64 = 3_600_000;

/// The period of a [`RateLimit`], such as `15m` or `1mo`.
///
/// A period of up to an hour makes a token bucket, and a longer one a quota in the UTC calendar.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Period(Length);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Length {
    Ms(u64),
    Window(Window),
}

/// The error for a string or a duration that is not a [`Period`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "a period must be a length from 1ms to 1h such as \"15m\", a whole number of minutes up to \
     366d such as \"12h\" or \"1d\", or one of \"1w\", \"1mo\" and \"1y\""
)]
#[non_exhaustive]
pub struct PeriodError;

impl Period {
    /// The length of a bucket's period, or `None` for a quota.
    #[must_use]
    pub fn bucket_ms(self) -> Option<u64> {
        match self.0 {
            Length::Ms(ms) => Some(ms),
            Length::Window(_) => None,
        }
    }

    /// The window of a quota, or [`Window::Open`] for a bucket.
    #[must_use]
    pub fn window(self) -> Window {
        match self.0 {
            Length::Ms(_) => Window::Open,
            Length::Window(window) => window,
        }
    }

    fn of_window(window: Window) -> Result<Self, PeriodError> {
        match window {
            Window::Open | Window::BillingPeriod => Err(PeriodError),
            Window::Minute => Ok(Self(Length::Ms(60_000))),
            Window::Hour => Ok(Self(Length::Ms(HOUR_MS))),
            Window::Fixed(length) if window.is_short() => Ok(Self(Length::Ms(length.as_ms()))),
            _ => Ok(Self(Length::Window(window))),
        }
    }
}

impl TryFrom<Duration> for Period {
    type Error = PeriodError;

    fn try_from(length: Duration) -> Result<Self, PeriodError> {
        let is_whole = length.subsec_nanos().is_multiple_of(1_000_000);
        match u64::try_from(length.as_millis()) {
            Ok(ms @ 1..=HOUR_MS) if is_whole => Ok(Self(Length::Ms(ms))),
            Ok(ms) if is_whole && ms.is_multiple_of(60_000) => {
                let minutes = u32::try_from(ms / 60_000).ok();
                Self::of_window(minutes.and_then(Window::of_minutes).ok_or(PeriodError)?)
            }
            _ => Err(PeriodError),
        }
    }
}

impl FromStr for Period {
    type Err = PeriodError;

    fn from_str(text: &str) -> Result<Self, PeriodError> {
        match Window::parse(text) {
            Ok(window) => Self::of_window(window),
            Err(WindowError::Length) => {
                let text = text.trim().to_ascii_lowercase();
                let length =
                    duration::parse(&text).or_else(|_| duration::parse(&format!("1{text}")));
                length.map_err(|_| PeriodError)?.try_into()
            }
            Err(_) => Err(PeriodError),
        }
    }
}

impl TryFrom<String> for Period {
    type Error = PeriodError;

    fn try_from(text: String) -> Result<Self, PeriodError> {
        text.parse()
    }
}

impl From<Period> for String {
    fn from(period: Period) -> Self {
        period.to_string()
    }
}

impl fmt::Display for Period {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Length::Ms(HOUR_MS) => f.write_str("1h"),
            Length::Ms(ms) if ms.is_multiple_of(60_000) => write!(f, "{}m", ms / 60_000),
            Length::Ms(ms) if ms.is_multiple_of(1000) => write!(f, "{}s", ms / 1000),
            Length::Ms(ms) => write!(f, "{ms}ms"),
            Length::Window(Window::Day) => f.write_str("1d"),
            Length::Window(Window::Week) => f.write_str("1w"),
            Length::Window(Window::Month) => f.write_str("1mo"),
            Length::Window(Window::Year) => f.write_str("1y"),
            Length::Window(window) => window.fmt(f),
        }
    }
}

/// So many units in a period. Each distinct limit has its own count.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RateLimit {
    limit: Units,
    period: Period,
    burst: Units,
}

/// Why some numbers are not a [`RateLimit`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RateLimitError {
    /// The limit is too large.
    #[error(
        "a limit must be from 0 to {LIMIT_MAX}, and at most {HIGH_RATE_PER_SECOND_MAX} a second"
    )]
    Limit,
    /// The burst is 0 or too large.
    #[error("a burst must be from 1 to {LIMIT_MAX}")]
    Burst,
    /// The period is that of a quota, and the burst differs from the limit.
    #[error("only a period of up to an hour has a burst")]
    BurstOfQuota,
}

impl RateLimitError {
    /// The field of a call or of a rule that is wrong.
    #[must_use]
    pub fn field(self) -> &'static str {
        match self {
            Self::Limit => "limit",
            Self::Burst | Self::BurstOfQuota => "burst",
        }
    }
}

impl RateLimit {
    /// A limit whose units may all be used at once. A limit of 0 refuses everything.
    ///
    /// # Errors
    /// Fails if the limit is too large.
    pub fn new(limit: Units, period: Period) -> Result<Self, RateLimitError> {
        let is_too_fast = |ms: u64| limit > (HIGH_RATE_PER_SECOND_MAX / 1000).saturating_mul(ms);
        if limit > LIMIT_MAX || period.bucket_ms().is_some_and(is_too_fast) {
            return Err(RateLimitError::Limit);
        }
        Ok(Self {
            limit,
            period,
            burst: limit,
        })
    }

    /// Sets the most units that may be used at once. With 1, calls are spaced evenly.
    ///
    /// # Errors
    /// Fails if the burst is out of range, or if the period is longer than an hour.
    pub fn with_burst(self, burst: Units) -> Result<Self, RateLimitError> {
        match burst {
            _ if burst == self.burst => Ok(self),
            _ if !(1..=LIMIT_MAX).contains(&burst) => Err(RateLimitError::Burst),
            _ if self.period.bucket_ms().is_none() => Err(RateLimitError::BurstOfQuota),
            _ if self.limit == 0 => Ok(self),
            _ => Ok(Self { burst, ..self }),
        }
    }

    /// The units of one period.
    #[must_use]
    pub fn limit(self) -> Units {
        self.limit
    }

    /// The period.
    #[must_use]
    pub fn period(self) -> Period {
        self.period
    }

    /// The most units at once.
    #[must_use]
    pub fn burst(self) -> Units {
        self.burst
    }

    /// How many units of the [allowance](Self::allowance) stand for one of this limit.
    ///
    /// A rate has a whole number of units per hour. One call in 45 minutes is therefore four units an hour,
    /// of which each call takes three. Where that would overflow, the rate is so high that it can be rounded.
    #[doc(hidden)]
    #[must_use]
    pub fn scale(self) -> Units {
        let Some(ms) = self.period.bucket_ms() else {
            return 1;
        };
        let per_period = self.limit.saturating_mul(HOUR_MS);
        let (mut divisor, mut rest) = (ms, per_period);
        while rest > 0 {
            (divisor, rest) = (rest, divisor % rest);
        }
        let hourly = per_period.div_ceil(ms).max(1);
        let most =
            (HIGH_BURST_MAX / self.burst.max(1)).min(HIGH_RATE_PER_SECOND_MAX * 3600 / hourly);
        (ms / divisor).min(most).max(1)
    }

    /// The rate or the quota that enforces this limit.
    #[doc(hidden)]
    #[must_use]
    pub fn allowance(self) -> Allowance {
        match self.period.0 {
            Length::Window(window) => Allowance::Quota(Quota {
                units: self.limit,
                window,
                overage: Overage::Reject,
            }),
            Length::Ms(ms) => {
                let scale = self.scale();
                let hourly = u128::from(self.limit) * u128::from(scale) * u128::from(HOUR_MS)
                    / u128::from(ms);
                Allowance::Rate(Pace {
                    rate: Rate::per_hour_at_most(u64::try_from(hourly).unwrap_or(u64::MAX)),
                    burst: self.burst.saturating_mul(scale),
                })
            }
        }
    }

    /// The name of the limit in an account id, such as `5-per-900000-5` or `1000-per-day`.
    pub(super) fn name(self) -> String {
        match self.period.0 {
            Length::Ms(ms) => format!("{}-per-{ms}-{}", self.limit, self.burst),
            Length::Window(window) => format!("{}-per-{window}", self.limit),
        }
    }

    /// The inverse of [`Self::name`].
    pub(super) fn from_name(name: &str) -> Option<Self> {
        let (limit, rest) = name.split_once("-per-")?;
        let limit = limit.parse().ok().filter(|limit| *limit > 0)?;
        let Some((ms, burst)) = rest.split_once('-') else {
            return Self::new(limit, Period::of_window(Window::from_name(rest)?).ok()?).ok();
        };
        let period = Duration::from_millis(ms.parse().ok()?).try_into().ok()?;
        Self::new(limit, period)
            .ok()?
            .with_burst(burst.parse().ok()?)
            .ok()
    }
}

impl fmt::Display for RateLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} per {}", self.limit, self.period)?;
        match self.burst == self.limit {
            true => Ok(()),
            false => write!(f, " with a burst of {}", self.burst),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn periods_are_read_as_people_write_them() {
        let read = |text: &str| text.parse::<Period>().map(|it| it.to_string()).ok();
        for (text, period) in [
            ("15m", "15m"),
            ("900s", "15m"),
            ("90 s", "90s"),
            ("250ms", "250ms"),
            ("second", "1s"),
            ("1S", "1s"),
            ("60min", "1h"),
            ("90m", "90min"),
            ("24h", "1d"),
            ("7d", "1w"),
            ("30d", "30d"),
            ("1mo", "1mo"),
            ("1y", "1y"),
        ] {
            assert_eq!(read(text).as_deref(), Some(period), "{text}");
            assert_eq!(read(period).as_deref(), Some(period));
        }
        for text in [
            "",
            "0",
            "0s",
            "60",
            "-1s",
            "1us",
            "3601s",
            "367d",
            "2y",
            "1M",
            "open",
            "99999999999999999999s",
        ] {
            assert_eq!(read(text), None, "{text}");
        }
    }

    proptest! {
        #[test]
        fn a_bucket_has_exactly_its_rate(limit in 1..1_000_000_u64, ms in 1..=HOUR_MS, burst in 1..1_000_000_u64) {
            let period = Duration::from_millis(ms).try_into().unwrap();
            let stated = RateLimit::new(limit, period).unwrap().with_burst(burst).unwrap();
            prop_assert_eq!(RateLimit::from_name(&stated.name()), Some(stated));
            let Allowance::Rate(pace) = stated.allowance() else { panic!("a bucket") };
            prop_assert_eq!(pace.burst, burst * stated.scale());
            prop_assert_eq!(
                u128::from(pace.rate.units_per_hour()) * u128::from(ms),
                u128::from(limit * stated.scale()) * u128::from(HOUR_MS)
            );
        }
    }
}
