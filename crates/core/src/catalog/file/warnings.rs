//! Finds what is valid in a catalog file, but probably not what its author means.

use super::field::Field;
use super::{CatalogFile, LimitEntry};
use crate::base::number;
use crate::model::rate::Rate;
use crate::model::window::Window;

/// A rate that may refuse everybody for longer than this after a crash gets a warning.
const LOCKOUT_MAX_S: u64 = 10;

impl CatalogFile {
    /// Describes each likely mistake in a file that is valid, with the path of its field.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        for (at, plan) in self.plan.iter().enumerate() {
            for (limit, entry) in plan.limit.iter().enumerate() {
                let found = small_burst(entry)
                    .into_iter()
                    .chain(slow_after_crash(entry));
                warnings.extend(found.map(|text| format!("plan[{at}].limit[{limit}]: {text}")));
            }
        }
        warnings
    }
}

/// People expect `200/min` to admit 200 requests at once, but its default burst is 3.
fn small_burst(limit: &LimitEntry) -> Option<String> {
    let (Some(Field::Text(text)), None) = (&limit.rate, &limit.burst) else {
        return None;
    };
    let burst = text.parse::<Rate>().ok()?.units_per_second().max(1);
    let lower_case = text.to_ascii_lowercase();
    let (count, period) = lower_case
        .split_once('/')
        .or_else(|| lower_case.split_once(" per "))?;
    let count = number::parse(count.trim_end_matches('r'))
        .ok()
        .filter(|count| *count > burst)?;
    let quota = match period.trim() {
        "m" | "min" => "minute".to_owned(),
        "h" | "hr" => "hour".to_owned(),
        other => Window::parse(other).map_or_else(|_| String::new(), |window| window.to_string()),
    };
    let quota = match quota.is_empty() {
        true => quota,
        false => format!(", or replace the rate with quota = {count} and window = \"{quota}\""),
    };
    Some(format!(
        "rate = \"{text}\" has no burst, so it admits only {burst} at once. To admit {count} at once, add burst = {count}{quota}"
    ))
}

/// By default, a node's crash empties every bucket, and nobody passes until the first unit has come.
fn slow_after_crash(limit: &LimitEntry) -> Option<String> {
    let (Some(Field::Text(text)), None) = (&limit.rate, &limit.after_crash) else {
        return None;
    };
    let seconds = 3600_u64.div_ceil(text.parse::<Rate>().ok()?.units_per_hour().max(1));
    let is_enforced = limit.shadow != Some(Field::Flag(true));
    (is_enforced && seconds > LOCKOUT_MAX_S).then(|| {
        format!(
            "after a node's crash, rate = \"{text}\" refuses everybody for {seconds} s. Add after_crash = \"refund\" to \
             start with full buckets, or after_crash = \"forfeit\" to accept that"
        )
    })
}
