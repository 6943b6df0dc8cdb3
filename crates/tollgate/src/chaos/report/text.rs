//! Formats the numbers and strings of a report.

use super::series::Outcome;
use crate::cli::output::number;

/// Escapes a string for the content of an HTML element or a quoted attribute.
pub(super) fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '&' => escaped.push_str("&amp;"),
            '<' => escaped.push_str("&lt;"),
            '>' => escaped.push_str("&gt;"),
            '"' => escaped.push_str("&quot;"),
            '\'' => escaped.push_str("&#39;"),
            other => escaped.push(other),
        }
    }
    escaped
}

/// Formats a moment of the run, such as `4:07` or `1:04:07`.
pub(crate) fn moment(ms: u64) -> String {
    let (hours, minutes, seconds) = (ms / 3_600_000, ms / 60_000 % 60, ms / 1000 % 60);
    match hours {
        0 => format!("{minutes}:{seconds:02}"),
        _ => format!("{hours}:{minutes:02}:{seconds:02}"),
    }
}

/// Formats a length of time that is given in milliseconds.
pub(crate) fn span(ms: u64) -> String {
    let pair = |large: u64, large_unit: &str, small: u64, small_unit: &str| match small {
        0 => format!("{large} {large_unit}"),
        _ => format!("{large} {large_unit} {small} {small_unit}"),
    };
    match ms {
        0..1000 => format!("{ms} ms"),
        1000..60_000 => tenths(ms, "s"),
        60_000..3_600_000 => pair(ms / 60_000, "min", ms / 1000 % 60, "s"),
        _ => pair(ms / 3_600_000, "h", ms / 60_000 % 60, "min"),
    }
}

/// Formats a latency that is given in microseconds.
pub(super) fn latency(us: u64) -> String {
    match us {
        0..1000 => format!("{us} µs"),
        1000..100_000 => tenths(us, "ms"),
        _ => span(us / 1000),
    }
}

/// Formats thousandths of a unit with one decimal, which is left out if it is zero.
fn tenths(thousandths: u64, unit: &str) -> String {
    match (thousandths / 1000, thousandths / 100 % 10) {
        (whole, 0) => format!("{whole} {unit}"),
        (whole, tenth) => format!("{whole}.{tenth} {unit}"),
    }
}

/// Formats a share in percent. It rounds down, so it shows 100% only if nothing is missing.
pub(crate) fn percent(part: u64, whole: u64) -> String {
    let Some(hundredths) = (u128::from(part) * 10_000).checked_div(u128::from(whole)) else {
        return "–".to_owned();
    };
    match (hundredths / 100, hundredths % 100) {
        (0, 0) if part > 0 => "under 0.01%".to_owned(),
        (units, 0) => format!("{units}%"),
        (units, rest) => format!("{units}.{rest:02}%"),
    }
}

/// Formats a count with its noun, such as "1 fault" or "1,200 faults".
pub(crate) fn count(count: u64, noun: &str) -> String {
    let plural = if count == 1 { "" } else { "s" };
    format!("{} {noun}{plural}", number(count))
}

/// The label of an outcome, and the CSS class that gives it its color.
pub(super) fn outcome_style(outcome: Outcome) -> (&'static str, &'static str) {
    match outcome {
        Outcome::Admitted => ("Admitted", "admitted"),
        Outcome::Refused => ("Refused by a rule", "refused"),
        Outcome::Unavailable => ("Unavailable", "unavailable"),
        Outcome::Unknown => ("No response", "unknown"),
        Outcome::Unsent => ("Not sent", "unsent"),
    }
}
