//! Writes one of Envoy's descriptors as an identifier, and reads it again.
//!
//! A descriptor is a list of keys with values. Its identifier is `remote_address=10.0.0.1,path=/search`, with
//! a backslash before each backslash and comma, and before an equals sign in a key.

use super::Period;

/// Envoy's units and their periods. Its months and years have fixed lengths. The last two rows only name the
/// periods of the calendar.
pub const UNITS: [(&str, &str); 9] = [
    ("SECOND", "1s"),
    ("MINUTE", "1m"),
    ("HOUR", "1h"),
    ("DAY", "1d"),
    ("WEEK", "1w"),
    ("MONTH", "30d"),
    ("YEAR", "365d"),
    ("MONTH", "1mo"),
    ("YEAR", "1y"),
];

/// The period of one of Envoy's units, in any letter case.
#[must_use]
pub fn period_of(unit: &str) -> Option<Period> {
    let (_, period) = UNITS
        .iter()
        .find(|(name, _)| name.eq_ignore_ascii_case(unit))?;
    period.parse().ok()
}

/// The identifier of a descriptor.
pub fn join<'a>(entries: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    let mut text = String::new();
    for (key, value) in entries {
        if !text.is_empty() {
            text.push(',');
        }
        push_escaped(&mut text, key, &['\\', ',', '=']);
        text.push('=');
        push_escaped(&mut text, value, &['\\', ',']);
    }
    text
}

fn push_escaped(text: &mut String, part: &str, special: &[char]) {
    for letter in part.chars() {
        text.extend(special.contains(&letter).then_some('\\'));
        text.push(letter);
    }
}

/// The entries of an identifier, or `None` if it is not that of a descriptor.
pub(super) fn split(identifier: &str) -> Option<Vec<(String, String)>> {
    let (mut entries, mut key, mut part) = (Vec::new(), None, String::new());
    let mut letters = identifier.chars();
    while let Some(letter) = letters.next() {
        match letter {
            '\\' => part.push(letters.next()?),
            '=' if key.is_none() => key = Some(std::mem::take(&mut part)),
            ',' => entries.push((key.take()?, std::mem::take(&mut part))),
            _ => part.push(letter),
        }
    }
    entries.push((key?, part));
    Some(entries)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn no_two_descriptors_have_one_identifier(entries in prop::collection::vec(("[a,=\\\\]{0,3}", "[a,=\\\\]{0,3}"), 1..4)) {
            let identifier = super::join(entries.iter().map(|(key, value)| (&**key, &**value)));
            prop_assert_eq!(super::split(&identifier), Some(entries));
        }
    }
}
