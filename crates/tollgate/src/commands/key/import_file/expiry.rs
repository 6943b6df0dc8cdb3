//! Reads the expiry of a key as databases and spreadsheets write it, and refuses an ambiguous one.

use crate::cli::args::DateOrder;
use jiff::Timestamp;
use jiff::civil::{Date, Time};

const MONTHS: [&str; 12] = [
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];

/// Years of two digits from this one on could be in either century.
const SHORT_YEAR_END: i16 = 69;

const UNREADABLE: &str = "expected a date such as 2027-12-31, or a time such as 2027-12-31T18:00:00Z. \
                          Leave it empty for a key that does not expire";

const AMBIGUOUS: &str = "the date can be read in more than one way, like 01/02/2027. Write it as \
                         2027-12-31, or pass --date-order dmy, mdy or ymd";

#[derive(Default)]
pub(super) struct ImportedExpiry {
    /// The time in RFC 3339, or `None` if the key does not expire.
    pub(super) time: Option<String>,
    /// True if the cell has a time of day but no zone.
    pub(super) assumes_utc: bool,
}

pub(super) fn read(cell: &str, order: Option<DateOrder>) -> Result<ImportedExpiry, &'static str> {
    let text = cell.to_ascii_lowercase();
    if ["never", "none", "n/a", "-", "infinity"].contains(&text.as_str()) {
        return Ok(ImportedExpiry::default());
    }
    let exact = match (text.len(), text.parse::<i64>()) {
        (10, Ok(seconds)) => Timestamp::from_second(seconds).ok(),
        (13, Ok(ms)) => Timestamp::from_millisecond(ms).ok(),
        _ => cell.parse().ok(),
    };
    if let Some(time) = exact {
        return Ok(ImportedExpiry {
            time: Some(time.to_string()),
            assumes_utc: false,
        });
    }
    // The time of day begins with the digits before the first colon.
    let before_hour = |colon| {
        text[..colon]
            .trim_end_matches(|c: char| c.is_ascii_digit())
            .len()
    };
    let (day, clock) = text.split_at(text.find(':').map_or(text.len(), before_hour));
    let day = date(day.trim_end_matches([' ', ',', 't']), order)?;
    // Databases write the last day that they know for "never".
    if day.year() == 9999 {
        return Ok(ImportedExpiry::default());
    }
    let (time, offset) = match clock {
        "" => (Time::midnight(), Some("Z")),
        clock => time_of_day(clock).ok_or(UNREADABLE)?,
    };
    let time = format!("{day}T{time}{}", offset.unwrap_or("Z")).parse::<Timestamp>();
    Ok(ImportedExpiry {
        time: Some(time.map_err(|_| UNREADABLE)?.to_string()),
        assumes_utc: offset.is_none(),
    })
}

/// Tries each order of day, month and year, and accepts a date if they give no other.
fn date(text: &str, stated: Option<DateOrder>) -> Result<Date, &'static str> {
    if let Ok(date) = text.parse() {
        return Ok(date);
    }
    let parts = text
        .split(['-', '/', '.', ',', ' '])
        .filter(|it| !it.is_empty());
    let [a, b, c] = Vec::from_iter(parts)[..] else {
        return Err(UNREADABLE);
    };
    // This is a date in ISO 8601 that has lost its last digit.
    if text.len() == 9 && text.starts_with(&format!("{a}-{b}-")) && (a.len(), b.len()) == (4, 2) {
        return Err(UNREADABLE);
    }
    // Dates with dots or with the month's name end with their year, unless it has four digits.
    let is_named = text.contains(|c: char| c.is_ascii_alphabetic());
    let is_dotted = text.contains('.') && !is_named;
    let readings = [
        (DateOrder::Dmy, [c, b, a], true),
        (DateOrder::Mdy, [c, a, b], !is_dotted),
        (DateOrder::Ymd, [a, b, c], !is_dotted && !is_named),
    ];
    let mut dates = readings.into_iter().filter_map(|(order, parts, is_usual)| {
        let is_plain = a.len() == 4 && order == DateOrder::Ymd;
        let is_possible = stated
            .filter(|_| !is_named)
            .map_or(is_usual, |it| it == order);
        date_of(parts).filter(|_| is_plain || is_possible)
    });
    let first = dates.next().ok_or(UNREADABLE)?;
    dates
        .all(|other| other == first)
        .then_some(first)
        .ok_or(AMBIGUOUS)
}

fn date_of([year, month, day]: [&str; 3]) -> Option<Date> {
    let year = match (year.len(), year.parse().ok()?) {
        (4, year) => year,
        (2, year @ ..SHORT_YEAR_END) => 2000 + year,
        _ => return None,
    };
    let mut names = (1..).zip(MONTHS);
    let named = names.find(|(_, name)| month.len() >= 3 && name.starts_with(month));
    let month = named.map(|(number, _)| number).or(month.parse().ok())?;
    Date::new(year, month, day.parse().ok()?).ok()
}

/// Reads a time such as `18:00`, `6:00:00 pm` or `18:00:00 +0100`, and its offset if it has one.
fn time_of_day(text: &str) -> Option<(Time, Option<&str>)> {
    let end = text.find(|c: char| !c.is_ascii_digit() && !":.".contains(c));
    let (digits, rest) = text.split_at(end.unwrap_or(text.len()));
    let (hour, minutes) = digits.split_once(':')?;
    let rest = rest.trim_start();
    let (hour, zone) = match (hour.parse::<u8>().ok()?, rest.split_at_checked(2)) {
        (hour @ 1..=12, Some(("am", zone))) => (hour % 12, zone),
        (hour @ 1..=12, Some(("pm", zone))) => (hour % 12 + 12, zone),
        (hour, _) => (hour, rest),
    };
    let offset = match zone.trim_start() {
        "" => None,
        "utc" | "gmt" => Some("Z"),
        offset => Some(offset),
    };
    Some((format!("{hour:02}:{minutes}").parse().ok()?, offset))
}
