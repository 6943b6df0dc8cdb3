//! Parses the options that take a duration, and checks their ranges.
//!
//! All of them accept the spellings of [`tollgate_core::base::duration::parse`]. `--reorder`, `--wait` and
//! `--clock-ahead` also accept a bare number of seconds.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;
use tollgate_core::backtest::order::REORDER_S_MAX;
use tollgate_core::model::catalog::OVERLAP_MS_MAX;

/// How long the old secret of a rotated key stays valid, in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Overlap(pub u64);

const DAY_MS: u64 = 24 * 3_600_000;

/// The units in which an [`Overlap`] is printed, longest first, with their lengths in milliseconds.
const OVERLAP_UNITS: [(&str, u64); 5] = [
    ("d", DAY_MS),
    ("h", 3_600_000),
    ("m", 60_000),
    ("s", 1000),
    ("ms", 1),
];

impl FromStr for Overlap {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        u64::try_from(parse(text)?.as_millis())
            .ok()
            .filter(|ms| *ms <= OVERLAP_MS_MAX)
            .map(Self)
            .ok_or_else(|| format!("expected at most {}", Self(OVERLAP_MS_MAX)))
    }
}

impl fmt::Display for Overlap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let whole = |(_, ms): &&(&str, u64)| self.0 > 0 && self.0.is_multiple_of(*ms);
        match OVERLAP_UNITS.iter().find(whole) {
            Some((unit, ms)) => write!(f, "{}{unit}", self.0 / ms),
            None => f.write_str("0"),
        }
    }
}

/// Parses `--reorder` into seconds.
pub(super) fn reorder(text: &str) -> Result<u32, String> {
    u32::try_from(seconds(text)?)
        .ok()
        .filter(|seconds| *seconds <= REORDER_S_MAX)
        .ok_or_else(|| {
            let days = u64::from(REORDER_S_MAX) * 1000 / DAY_MS;
            format!("expected between 0 and {REORDER_S_MAX} seconds ({days}d)")
        })
}

/// Parses `--clock-ahead` into seconds, which may be negative.
pub(super) fn clock_ahead(text: &str) -> Result<i32, String> {
    i32::try_from(seconds(text)?)
        .map_err(|_| format!("expected between {} and {} seconds", i32::MIN, i32::MAX))
}

/// Parses `status --wait` and the durations of `chaos`.
pub(super) fn wait(text: &str) -> Result<Duration, String> {
    u64::try_from(seconds(text)?)
        .ok()
        .filter(|seconds| (1..=DAY_MS / 1000).contains(seconds))
        .map(Duration::from_secs)
        .ok_or_else(|| "expected between 1s and 24h".to_owned())
}

/// Parses a bare number of seconds, or a duration of whole seconds. Either may have a sign.
fn seconds(text: &str) -> Result<i128, String> {
    if let Ok(seconds) = text.parse() {
        return Ok(seconds);
    }
    let (sign, magnitude) = text.strip_prefix('-').map_or((1, text), |rest| (-1, rest));
    let duration = parse(magnitude)?;
    if duration.subsec_nanos() != 0 {
        return Err("expected a whole number of seconds, such as 90 or 5m".to_owned());
    }
    Ok(sign * i128::from(duration.as_secs()))
}

/// Parses a duration, which may start with a plus sign.
fn parse(text: &str) -> Result<Duration, String> {
    let unsigned = text.strip_prefix('+').unwrap_or(text);
    tollgate_core::base::duration::parse(unsigned).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::args::{Cli, CliCommand};
    use clap::Parser;

    #[test]
    fn an_overlap_is_printed_in_its_longest_whole_unit() {
        for (text, printed) in [
            ("0", "0"),
            ("0s", "0"),
            ("90s", "90s"),
            ("30m", "30m"),
            ("+030m", "30m"),
            ("24h", "1d"),
            ("7d", "7d"),
            ("366d", "366d"),
            ("1.5h", "90m"),
            ("1h 30m", "90m"),
            ("1w", "7d"),
            ("1500ms", "1500ms"),
        ] {
            let overlap: Overlap = text.parse().unwrap();
            assert_eq!(overlap.to_string(), printed, "{text}");
            assert_eq!(printed.parse(), Ok(overlap));
        }
        for wrong in [
            "",
            "5",
            "h",
            "-1h",
            "367d",
            "366d 1ms",
            "99999999999999999999d",
        ] {
            assert!(wrong.parse::<Overlap>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn reorder_takes_seconds_or_a_duration() {
        for (text, seconds) in [
            ("0", 0),
            ("300", 300),
            ("5m", 300),
            ("2678400", REORDER_S_MAX),
            ("31d", REORDER_S_MAX),
        ] {
            assert_eq!(reorder(text), Ok(seconds), "{text}");
        }
        for wrong in ["", "-1", "-1s", "2678401", "32d", "500ms", "soon"] {
            assert!(reorder(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn clock_ahead_takes_seconds_or_a_duration_with_a_sign() {
        let parsed = |text| {
            let cli = Cli::try_parse_from(["tollgate", "server", "--clock-ahead", text, "-c", "x"]);
            match cli.ok()?.command {
                CliCommand::Server(server) => Some(server.clock_ahead),
                _ => None,
            }
        };
        for (text, seconds) in [
            ("90", 90),
            ("+90", 90),
            ("-90", -90),
            ("2m", 120),
            ("-2m", -120),
            ("2147483647", i32::MAX),
            ("-2147483648", i32::MIN),
        ] {
            assert_eq!(parsed(text), Some(seconds), "{text}");
        }
        for wrong in ["", "-", "2147483648", "100y", "1.5s", "soon"] {
            assert_eq!(parsed(wrong), None, "{wrong}");
        }
    }
}
