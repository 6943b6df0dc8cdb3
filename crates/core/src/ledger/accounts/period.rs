//! [`Period`] parses and validates the time range of a usage query.
//!
//! A range that could only be answered in part is rejected, so a sum always includes all usage in
//! its range. The sums come from the records in [`super::usage`].

use super::AccountLayer;
use super::usage::day_start;
use crate::base::time::{HOUR_MS, LedgerTime};
use jiff::Timestamp;
use jiff::civil::Date;
use jiff::tz::Offset;
use std::ops::Range;

/// Bytes of a date: what is longer names a moment.
const DATE_BYTES: usize = "2026-12-20".len();

/// The range of hours that a usage query covers. It includes `from` and excludes `to`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Period {
    from: Option<u64>,
    to: Option<u64>,
}

/// A bound that names no period, or one whose use is not known any more.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{bound}`: found `{found}`, expected {expected}")]
pub struct PeriodError {
    /// `from` or `to`.
    pub bound: &'static str,
    /// What it said.
    pub found: String,
    /// What it may say.
    pub expected: String,
}

impl Period {
    /// Reads both bounds: a moment as of RFC 3339 that is a full hour, or a date, which stands for
    /// its first moment in UTC. One that is left out ends nothing.
    ///
    /// # Errors
    /// [`PeriodError`], also where nothing lies between them.
    pub fn parse(from: Option<&str>, to: Option<&str>) -> Result<Self, PeriodError> {
        let read = |bound, text: Option<&str>| text.map(|text| hour(bound, text)).transpose();
        let period = Self {
            from: read("from", from)?,
            to: read("to", to)?,
        };
        if let (Some(from), Some(to)) = (period.from, period.to)
            && to <= from
        {
            let expected = format!("a time after `from`, which is {}", moment(from));
            return Err(error("to", to, expected));
        }
        Ok(period)
    }

    /// Its hours, counted since 1970.
    #[must_use]
    pub fn hours(&self) -> Range<u64> {
        self.from.unwrap_or(0)..self.to.unwrap_or(u64::MAX)
    }
}

impl AccountLayer {
    /// Whether the use of a period is known to the last unit.
    ///
    /// # Errors
    /// [`PeriodError`] where a part of it is not kept any more, or only as a part of a whole day's
    /// use.
    pub fn knows_use_of(&self, period: &Period) -> Result<(), PeriodError> {
        let kept = self.usage_kept();
        let bounds = [("from", period.from), ("to", period.to)];
        for (bound, hour) in bounds.into_iter().filter_map(|(b, hour)| Some((b, hour?))) {
            let first = moment(kept.first);
            if bound == "from" && hour < kept.first {
                let expected = format!("{first} or later: older usage is not kept");
                return Err(error(bound, hour, expected));
            }
            if bound == "to" && hour <= kept.first {
                let expected = format!("a time after {first}: older usage is not kept");
                return Err(error(bound, hour, expected));
            }
            if hour < kept.first_hourly && day_start(hour) != hour {
                let expected = format!(
                    "midnight UTC: usage before {} is kept only per day",
                    moment(kept.first_hourly)
                );
                return Err(error(bound, hour, expected));
            }
        }
        Ok(())
    }
}

fn error(bound: &'static str, hour: u64, expected: String) -> PeriodError {
    PeriodError {
        bound,
        found: moment(hour),
        expected,
    }
}

/// The first moment of an hour, in words.
fn moment(hour: u64) -> String {
    LedgerTime(hour.saturating_mul(HOUR_MS)).to_string()
}

fn hour(bound: &'static str, text: &str) -> Result<u64, PeriodError> {
    let expected = |expected: &str| PeriodError {
        bound,
        found: text.to_owned(),
        expected: expected.to_owned(),
    };
    let stamp = if text.len() == DATE_BYTES {
        let date = text.parse::<Date>().ok();
        date.and_then(|date| Offset::UTC.to_timestamp(date.at(0, 0, 0, 0)).ok())
    } else {
        text.parse::<Timestamp>().ok()
    };
    let ms = stamp.filter(|stamp| stamp.subsec_nanosecond() == 0);
    let ms = ms.and_then(|stamp| u64::try_from(stamp.as_millisecond()).ok());
    let ms = ms.ok_or_else(|| {
        expected("a date such as 2026-12-20, or a time such as 2026-12-20T05:00:00Z")
    })?;
    if ms.is_multiple_of(HOUR_MS) {
        Ok(LedgerTime(ms).hour())
    } else {
        Err(expected("a full hour in UTC: usage is counted per hour"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::ids::Incarnation;
    use crate::ledger::Ledger;

    #[test]
    fn a_period_is_read_as_it_is_written() {
        let hours = |from, to| Period::parse(Some(from), Some(to)).unwrap().hours();
        let day = 20_807 * 24;
        assert_eq!(hours("2026-12-20", "2026-12-21"), day..day + 24);
        assert_eq!(
            hours("2026-12-20T05:00:00Z", "2026-12-20T07:00:00+01:00"),
            day + 5..day + 6
        );
        assert_eq!(Period::default().hours(), 0..u64::MAX);
        assert_eq!(
            Period::parse(None, Some("2026-12-20")).unwrap().hours(),
            0..day
        );
    }

    #[test]
    fn what_names_no_period_is_refused_in_words() {
        let words = |from, to| match Period::parse(Some(from), Some(to)) {
            Ok(period) => format!("{period:?}"),
            Err(error) => error.to_string(),
        };
        let told = [
            words("yesterday", "2026-12-20"),
            words("2026-02-30", "2026-12-20"),
            words("1969-12-31", "2026-12-20"),
            words("2026-12-20T05:00:00", "2026-12-20"),
            words("2026-12-20T05:00:00.5Z", "2026-12-20"),
            words("2026-12-19", "2026-12-20T00:00:00+05:30"),
            words("2026-12-20", "2026-12-19"),
            words("2026-12-20", "2026-12-20T00:00:00Z"),
        ];
        expect_test::expect![[r#"
            `from`: found `yesterday`, expected a date such as 2026-12-20, or a time such as 2026-12-20T05:00:00Z
            `from`: found `2026-02-30`, expected a date such as 2026-12-20, or a time such as 2026-12-20T05:00:00Z
            `from`: found `1969-12-31`, expected a date such as 2026-12-20, or a time such as 2026-12-20T05:00:00Z
            `from`: found `2026-12-20T05:00:00`, expected a date such as 2026-12-20, or a time such as 2026-12-20T05:00:00Z
            `from`: found `2026-12-20T05:00:00.5Z`, expected a date such as 2026-12-20, or a time such as 2026-12-20T05:00:00Z
            `to`: found `2026-12-20T00:00:00+05:30`, expected a full hour in UTC: usage is counted per hour
            `to`: found `2026-12-19T00:00:00Z`, expected a time after `from`, which is 2026-12-20T00:00:00Z
            `to`: found `2026-12-20T00:00:00Z`, expected a time after `from`, which is 2026-12-20T00:00:00Z"#]].assert_eq(&told.join("\n"));
    }

    #[test]
    fn use_that_is_not_kept_any_more_or_by_the_day_has_no_sum() {
        let mut ledger = Ledger::new(Incarnation(1));
        let now: Timestamp = "2026-12-20T05:30:00Z".parse().unwrap();
        ledger.begin(1, LedgerTime(now.as_millisecond().try_into().unwrap()));
        let words = |from, to| {
            let period = Period::parse(from, to).unwrap();
            let known = ledger.knows_use_of(&period);
            known.map_or_else(|error| error.to_string(), |()| "known".to_owned())
        };
        let told = [
            words(None, None),
            words(Some("2026-11-15"), None),
            words(Some("2026-11-14T23:00:00Z"), None),
            words(None, Some("2026-11-15")),
            words(None, Some("2026-11-16")),
            words(Some("2026-12-17T23:00:00Z"), None),
            words(None, Some("2026-12-17T23:00:00Z")),
            words(Some("2026-12-18T01:00:00Z"), Some("2027-01-01")),
        ];
        expect_test::expect![[r#"
            known
            known
            `from`: found `2026-11-14T23:00:00Z`, expected 2026-11-15T00:00:00Z or later: older usage is not kept
            `to`: found `2026-11-15T00:00:00Z`, expected a time after 2026-11-15T00:00:00Z: older usage is not kept
            known
            `from`: found `2026-12-17T23:00:00Z`, expected midnight UTC: usage before 2026-12-18T00:00:00Z is kept only per day
            `to`: found `2026-12-17T23:00:00Z`, expected midnight UTC: usage before 2026-12-18T00:00:00Z is kept only per day
            known"#]].assert_eq(&told.join("\n"));
    }
}
