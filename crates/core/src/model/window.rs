//! The kinds of window that a quota can count in, and their spellings.
//!
//! [`crate::model::calendar`] computes when each window begins and ends.

use crate::base::duration;
use crate::base::time::HOUR_MS;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use std::fmt;

pub(super) const MINUTE_MS: u64 = 60_000;
const HOUR_MINUTES: u32 = 60;
const DAY_MINUTES: u32 = 24 * HOUR_MINUTES;
const WEEK_MINUTES: u32 = 7 * DAY_MINUTES;

/// The longest fixed window, in minutes: 366 days.
pub const FIXED_MINUTES_MAX: u32 = 366 * DAY_MINUTES;

/// The period in which a quota counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Window {
    /// No end: a balance.
    Open,
    /// An hour of the owner's time zone, or of UTC if the zone was stored at cluster version 1.
    Hour,
    /// A day of the owner's time zone.
    Day,
    /// A month of the owner's time zone.
    Month,
    /// From the owner's billing day to the next.
    BillingPeriod,
    /// A minute, which is the same in every time zone.
    Minute,
    /// A week of the owner's time zone, from Monday.
    Week,
    /// A calendar year of the owner's time zone.
    Year,
    /// A fixed length. These windows begin at multiples of their length since 1970-01-01T00:00:00Z,
    /// whatever the time zone.
    Fixed(FixedLength),
}

/// The length of a [`Window::Fixed`], in whole minutes. It is never a minute, an hour, a day or a
/// week, because those have variants of their own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "u32", into = "u32")]
pub struct FixedLength(u32);

impl FixedLength {
    /// The length in milliseconds.
    #[must_use]
    pub fn as_ms(self) -> u64 {
        u64::from(self.0) * MINUTE_MS
    }
}

impl TryFrom<u32> for FixedLength {
    type Error = String;
    fn try_from(minutes: u32) -> Result<Self, String> {
        match Window::of_minutes(minutes) {
            Some(Window::Fixed(length)) => Ok(length),
            _ => Err(format!(
                "{minutes} minutes is not the length of a fixed window"
            )),
        }
    }
}

impl From<FixedLength> for u32 {
    fn from(length: FixedLength) -> u32 {
        length.0
    }
}

/// Why a string is not a window. The message says what to write instead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WindowError {
    /// It is neither the name of a window nor a length.
    #[error(
        "a quota needs a window, such as window = \"month\", and \"open\" means that it never resets"
    )]
    Unknown,
    /// The length is out of range, or has a fraction of a minute.
    #[error(
        "a length must be a whole number of minutes from 1min to 366d: use a rate to limit shorter periods"
    )]
    Length,
    /// The length is given in months or years.
    #[error(
        "months and years vary in length: write \"month\", \"year\" or a number of days, such as \"90d\""
    )]
    Varies,
    /// The unit is a capital `M`.
    #[error("the unit M could mean minutes or months: write \"min\" or \"month\"")]
    Ambiguous,
}

impl Window {
    /// The windows of cluster version 1 and edge protocol 1.
    pub const ALL: [Self; 5] = [
        Self::Open,
        Self::Hour,
        Self::Day,
        Self::Month,
        Self::BillingPeriod,
    ];

    /// What [`Window::parse`] accepts, for error messages.
    pub const EXPECTED: &'static str = "\"minute\", \"hour\", \"day\", \"week\", \"month\", \"year\", \
        \"billing_period\", \"open\" or a length such as \"15min\"";

    /// Parses a window as people type it, in any letter case: `day`, `Daily`, `per day`, `1d`,
    /// `annual`, `15min` or `every 6 hours`.
    ///
    /// A length of exactly one minute, hour, day or week means that calendar window.
    ///
    /// # Errors
    /// [`WindowError`] says what to write instead.
    pub fn parse(text: &str) -> Result<Self, WindowError> {
        let lower = text.trim().to_ascii_lowercase();
        let prefixes = ["per ", "per-", "per_", "every ", "each ", "/"];
        let rest = prefixes.iter().find_map(|word| lower.strip_prefix(word));
        let rest = rest.unwrap_or(&lower);
        let word = rest.replace([' ', '-', '_'], "");
        let named = match word.as_str() {
            "open" => Some(Self::Open),
            "minute" | "min" | "minutely" => Some(Self::Minute),
            "hour" | "h" | "hr" | "hourly" => Some(Self::Hour),
            "day" | "d" | "daily" => Some(Self::Day),
            "week" | "w" | "weekly" => Some(Self::Week),
            "month" | "mo" | "monthly" => Some(Self::Month),
            "year" | "y" | "yr" | "yearly" | "annual" | "annually" | "annum" => Some(Self::Year),
            "billingperiod" | "billingcycle" => Some(Self::BillingPeriod),
            "second" | "sec" | "s" => return Err(WindowError::Length),
            _ => None,
        };
        if let Some(window) = named {
            return Ok(window);
        }
        if !rest.trim_start().starts_with(|c: char| c.is_ascii_digit()) {
            return Err(WindowError::Unknown);
        }
        // Other durations read `M` as months, so it must not silently become minutes here.
        if units(text).any(|unit| unit == "M") {
            return Err(WindowError::Ambiguous);
        }
        Self::parse_length(rest)
    }

    /// Parses a length in lower case.
    fn parse_length(text: &str) -> Result<Self, WindowError> {
        match text.replace(' ', "").as_str() {
            "1mo" | "1month" => return Ok(Self::Month),
            "1y" | "1yr" | "1year" | "12mo" | "12months" => return Ok(Self::Year),
            _ => {}
        }
        if units(text).any(|unit| unit.starts_with("mo") || unit.starts_with('y')) {
            return Err(WindowError::Varies);
        }
        let length = duration::parse(text).map_err(|_| WindowError::Unknown)?;
        let is_whole = length.subsec_nanos() == 0 && length.as_secs().is_multiple_of(60);
        let minutes = u32::try_from(length.as_secs() / 60).ok();
        let window = minutes.filter(|_| is_whole).and_then(Self::of_minutes);
        window.ok_or(WindowError::Length)
    }

    pub(super) fn of_minutes(minutes: u32) -> Option<Self> {
        match minutes {
            1 => Some(Self::Minute),
            HOUR_MINUTES => Some(Self::Hour),
            DAY_MINUTES => Some(Self::Day),
            WEEK_MINUTES => Some(Self::Week),
            2..=FIXED_MINUTES_MAX => Some(Self::Fixed(FixedLength(minutes))),
            _ => None,
        }
    }

    /// Reads what [`fmt::Display`] writes. This runs whenever an account id is split, so it does
    /// not allocate.
    pub(super) fn from_name(name: &str) -> Option<Self> {
        let mut named = Self::ALL
            .into_iter()
            .chain([Self::Minute, Self::Week, Self::Year]);
        if let Some(window) = named.find(|window| window.as_str() == name) {
            return Some(window);
        }
        let units = [("min", 1), ("h", HOUR_MINUTES), ("d", DAY_MINUTES)];
        units.into_iter().find_map(|(unit, minutes)| {
            let count: u32 = name.strip_suffix(unit)?.parse().ok()?;
            let length = FixedLength::try_from(count.checked_mul(minutes)?).ok()?;
            Some(Self::Fixed(length))
        })
    }

    /// The name of this kind of window, which is `fixed` for every fixed length. Use
    /// [`fmt::Display`] for the spelling of files and account ids.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Open => "open",
            Self::Hour => "hour",
            Self::Day => "day",
            Self::Month => "month",
            Self::BillingPeriod => "billing_period",
            Self::Minute => "minute",
            Self::Week => "week",
            Self::Year => "year",
            Self::Fixed(_) => "fixed",
        }
    }

    /// True if this window needs cluster version 2 and edge protocol 2.
    #[must_use]
    pub fn needs_version_2(self) -> bool {
        !Self::ALL.contains(&self)
    }

    /// True if this window is shorter than an hour. The ledger removes the rows of such windows
    /// sooner, because there are so many of them.
    #[must_use]
    pub fn is_short(self) -> bool {
        match self {
            Self::Minute => true,
            Self::Fixed(length) => length.as_ms() < HOUR_MS,
            _ => false,
        }
    }
}

/// The runs of letters in a length, such as `h` and `min` in `1h 30min`.
fn units(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_ascii_alphabetic())
}

impl fmt::Display for Window {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self::Fixed(FixedLength(minutes)) = *self else {
            return f.write_str(self.as_str());
        };
        if minutes.is_multiple_of(DAY_MINUTES) {
            write!(f, "{}d", minutes / DAY_MINUTES)
        } else if minutes.is_multiple_of(HOUR_MINUTES) {
            write!(f, "{}h", minutes / HOUR_MINUTES)
        } else {
            write!(f, "{minutes}min")
        }
    }
}

/// The binary encoding of [`Window`]. In JSON every window is a string, also one of fixed length.
#[derive(Serialize, Deserialize)]
#[serde(remote = "Window", rename_all = "snake_case")]
enum Binary {
    Open,
    Hour,
    Day,
    Month,
    BillingPeriod,
    Minute,
    Week,
    Year,
    Fixed(FixedLength),
}

impl Serialize for Window {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            serializer.collect_str(self)
        } else {
            Binary::serialize(self, serializer)
        }
    }
}

impl<'de> Deserialize<'de> for Window {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if !deserializer.is_human_readable() {
            return Binary::deserialize(deserializer);
        }
        let name = String::deserialize(deserializer)?;
        Self::from_name(&name)
            .ok_or_else(|| de::Error::invalid_value(de::Unexpected::Str(&name), &Self::EXPECTED))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn windows_are_read_as_people_type_them() {
        for (name, spellings) in [
            ("open", &["open", "Open"][..]),
            ("minute", &["minute", "per minute", "1m", "60s", "/min"]),
            ("hour", &["hourly", "HOUR", "1H", "60min"]),
            ("day", &["daily", "per day", " Per Day ", "1d", "24h"]),
            ("week", &["weekly", "7d", "1 week"]),
            ("month", &["Month", "monthly", "1 month", "per-month"]),
            ("year", &["annual", "Yearly", "1y", "12 months"]),
            ("billing_period", &["billing_period", "Billing Period"]),
            ("15min", &["15min", "15m", "15 Minutes", "900s"]),
            ("90min", &["1h 30m"]),
            ("6h", &["6h", "every 6 hours", "360min"]),
            ("14d", &["2 weeks", "14 days"]),
            ("366d", &["366d"]),
        ] {
            for text in spellings {
                let window = Window::parse(text).map(|window| window.to_string());
                assert_eq!(window.as_deref(), Ok(name), "{text}");
            }
        }
    }

    #[test]
    fn other_strings_are_rejected_with_a_fitting_hint() {
        use WindowError::{Ambiguous, Length, Unknown, Varies};
        for (error, texts) in [
            (
                Unknown,
                &["", "fortnight", "15", "-1d", "per", "täglich"][..],
            ),
            (
                Length,
                &["0min", "30s", "90s", "367d", "second", "9999999999d"],
            ),
            (Varies, &["3 months", "5months", "2y"]),
            (Ambiguous, &["1M", "15 M"]),
        ] {
            for text in texts {
                assert_eq!(Window::parse(text), Err(error), "{text}");
            }
        }
    }

    proptest! {
        #[test]
        fn every_length_reads_back_from_its_name(minutes in 1..=FIXED_MINUTES_MAX) {
            let window = Window::of_minutes(minutes).unwrap();
            let name = window.to_string();
            prop_assert_eq!(Window::parse(&name), Ok(window));
            prop_assert_eq!(Window::from_name(&name), Some(window));
            let json = serde_json::to_value(window).unwrap();
            prop_assert_eq!(json.as_str(), Some(name.as_str()));
            prop_assert_eq!(serde_json::from_value::<Window>(json).unwrap(), window);
        }
    }
}
