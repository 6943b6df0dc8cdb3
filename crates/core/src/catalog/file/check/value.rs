//! Reads single values: names, words, numbers, times, lists and tables.
//!
//! A reader that returns `None` for a value that is there has reported a problem. Every problem
//! rejects the whole file, so callers may go on with a default in order to find more of them.

use super::Check;
use crate::base::duration;
use crate::base::ids::Units;
use crate::base::number::{self, NumberError};
use crate::base::time::LedgerTime;
use crate::catalog::file::field::Field;
use crate::model::account::{NAME_BYTES_MAX, Name, NameError};
use crate::model::limiter::LIMITER;
use crate::model::problem::{Problem, nearest};
use crate::protocol::admin::Item;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::ops::RangeInclusive;
use std::str::FromStr;

/// Other spellings of words, and the words that they stand for.
const ALIASES: [(&str, &str); 3] = [
    ("canceled", "cancelled"),
    ("licence", "license"),
    ("trial", "trialing"),
];

/// The longest duration in a file, in days: a hundred years.
const DURATION_DAYS_MAX: u64 = 36_525;
const DURATION_MS_MAX: u64 = DURATION_DAYS_MAX * 24 * 3_600_000;

impl Check {
    /// The id of a record, once per kind.
    pub(super) fn id(
        &mut self,
        path: &str,
        kind: &'static str,
        field: Option<&Field>,
    ) -> Option<Name> {
        let id = match kind {
            "customer" | "license" => self.external_id(format!("{path}.id"), field)?,
            _ => self.name(format!("{path}.id"), field)?,
        };
        if kind == "license" && id.as_str() == LIMITER {
            let help = "this id is reserved for the plain rate limiter";
            self.refuse(format!("{path}.id"), field, "another id", help);
        }
        match self.ids.insert((kind, id.clone()), path.to_owned()) {
            None => Some(id),
            Some(first) => {
                self.twice(format!("{path}.id"), &id, &first);
                None
            }
        }
    }

    pub(super) fn twice(&mut self, path: String, id: &Name, first: &str) {
        self.problems.add(Problem::new(
            path,
            format!("\"{id}\" again"),
            format!("a unique name, but {first} already has it"),
            "remove or rename one of the two",
        ));
    }

    pub(super) fn name(&mut self, path: String, field: Option<&Field>) -> Option<Name> {
        self.name_by(path, field, Name::new)
    }

    /// The id of a customer or license, which may come from an identity provider.
    pub(super) fn external_id(&mut self, path: String, field: Option<&Field>) -> Option<Name> {
        self.name_by(path, field, Name::of_external_id)
    }

    fn name_by(
        &mut self,
        path: String,
        field: Option<&Field>,
        read: fn(&str) -> Result<Name, NameError>,
    ) -> Option<Name> {
        let (found, help) = match field {
            Some(Field::Text(text)) => match read(text) {
                Ok(name) => return Some(name),
                Err(NameError::TooLong { found }) if found > text.len() => (
                    format!("a string of {found} bytes once it is escaped"),
                    "choose a shorter id, and note that each other byte counts as three".to_owned(),
                ),
                Err(NameError::TooLong { found }) => (
                    format!("a string of {found} bytes"),
                    "choose a shorter name".to_owned(),
                ),
                Err(NameError::Reserved) => (
                    shown(field),
                    "\"-\" is reserved and means \"none\" in account ids: choose another name"
                        .to_owned(),
                ),
                Err(NameError::Empty) => (shown(field), "use at least one character".to_owned()),
                Err(NameError::Character { found, .. }) => (
                    shown(field),
                    format!("remove or replace the character {found:?}"),
                ),
            },
            None => (shown(field), format!("add {} = \"NAME\"", last_word(&path))),
            Some(Field::List(_) | Field::Table(_)) => {
                (shown(field), "write a single name".to_owned())
            }
            Some(_) => (shown(field), "write the name in quotes".to_owned()),
        };
        let expected =
            format!("a name: 1 to {NAME_BYTES_MAX} characters of A-Z a-z 0-9 . _ : @ + -");
        self.problems.add(Problem::new(path, found, expected, help));
        None
    }

    /// One of some words, in any letter case.
    pub(super) fn word<T: Copy>(
        &mut self,
        path: String,
        field: Option<&Field>,
        words: &[(&str, T)],
        help: &str,
    ) -> Option<T> {
        let typed = match field {
            Some(Field::Text(text)) => text.trim().to_ascii_lowercase().replace(['-', ' '], "_"),
            _ => String::new(),
        };
        let alias = ALIASES.iter().find(|(alias, _)| *alias == typed);
        let typed = alias.map_or(typed.as_str(), |(_, word)| word);
        if let Some((_, value)) = words.iter().find(|(word, _)| *word == typed) {
            return Some(*value);
        }
        let quoted: Vec<_> = words
            .iter()
            .map(|(word, _)| format!("\"{word}\""))
            .collect();
        let help = match nearest(typed, words.iter().map(|(word, _)| *word)) {
            Some(word) => format!("did you mean \"{word}\"?"),
            None => help.to_owned(),
        };
        self.problems
            .add(Problem::new(path, shown(field), quoted.join(" or "), help));
        None
    }

    pub(super) fn number(
        &mut self,
        path: String,
        field: Option<&Field>,
        range: RangeInclusive<Units>,
    ) -> Option<Units> {
        let name = last_word(&path);
        let read = match field {
            Some(Field::Integer(number)) => {
                Units::try_from(*number).map_err(|_| NumberError::TooLarge)
            }
            Some(Field::Text(text)) => number::parse(text),
            _ => Err(NumberError::Form),
        };
        let is_unlimited = |text: &str| {
            ["unlimited", "infinite", "inf", "none"]
                .iter()
                .any(|it| it.eq_ignore_ascii_case(text))
        };
        let unlimited = "for no bound, leave out the limit or the field";
        let help = match (read, field) {
            (Ok(number), _) if range.contains(&number) => return Some(number),
            (_, None) => format!("add it, such as {name} = 1_000"),
            (_, Some(Field::Integer(-1))) => unlimited.to_owned(),
            (_, Some(Field::Text(text))) if is_unlimited(text) => unlimited.to_owned(),
            (Ok(_) | Err(NumberError::TooLarge), _) => "write a number in this range".to_owned(),
            (Err(NumberError::Ambiguous), _) => {
                "a point or comma here could be read in two ways: write only digits".to_owned()
            }
            (Err(NumberError::Fraction), _) | (_, Some(Field::Other(_) | Field::Decimal(_))) => {
                "write a whole number in this range, with all its digits".to_owned()
            }
            (Err(NumberError::Form), _) => {
                format!("write it as {name} = 10_000, \"10,000\" or \"10k\"")
            }
        };
        let expected = format!("a whole number from {} to {}", range.start(), range.end());
        self.problems
            .add(Problem::new(path, shown(field), expected, help));
        None
    }

    /// `true` or `false`. The default is `false`.
    pub(super) fn flag(&mut self, path: String, field: Option<&Field>) -> bool {
        match field {
            None => false,
            Some(Field::Flag(flag)) => *flag,
            Some(other) => {
                let help = format!(
                    "write {} = true without quotes, or remove it",
                    last_word(&path)
                );
                self.problems
                    .add(Problem::new(path, other, "true or false", help));
                false
            }
        }
    }

    /// A string that a type parses. The type's error is the hint.
    pub(super) fn parsed<T: FromStr<Err: Display>>(
        &mut self,
        path: String,
        field: Option<&Field>,
        expected: &str,
    ) -> Option<T> {
        let help = match field {
            Some(Field::Text(text)) => match text.parse::<T>() {
                Ok(value) => return Some(value),
                Err(error) => short(&error),
            },
            None => format!("add {}", last_word(&path)),
            Some(Field::List(_) | Field::Table(_)) => "write a single string".to_owned(),
            Some(_) => "write it in this form, in quotes".to_owned(),
        };
        self.problems
            .add(Problem::new(path, shown(field), expected, help));
        None
    }

    /// A duration, in ms.
    pub(super) fn duration_ms(&mut self, path: String, field: &Field) -> Option<u64> {
        let ms = match field {
            Field::Text(text) => duration_ms(text),
            Field::Integer(0) => Some(0),
            _ => None,
        };
        if ms.is_none() {
            let expected = format!("a duration of at most {DURATION_DAYS_MAX}d");
            let help = "give a number and its unit, such as \"30m\" or \"7d\"";
            self.problems.add(Problem::new(path, field, expected, help));
        }
        ms
    }

    /// A point in time. A field that is left out or says `never` gives `None`.
    pub(super) fn time(&mut self, path: String, field: Option<&Field>) -> Option<LedgerTime> {
        let text = match field? {
            Field::Text(text) => text.trim(),
            _ => "",
        };
        if text.eq_ignore_ascii_case("never") {
            return None;
        }
        let date = text.parse::<jiff::civil::Date>().ok();
        // A date alone means its first moment in UTC.
        let stamp = match date.filter(|_| !text.contains([':', 'T', 't', ' '])) {
            Some(date) => format!("{date}T00:00:00Z").parse::<jiff::Timestamp>(),
            None => text.parse(),
        };
        let help = match stamp.map(|stamp| u64::try_from(stamp.as_millisecond())) {
            Ok(Ok(ms)) => return Some(LedgerTime(ms)),
            Ok(Err(_)) => "give a time after 1970",
            Err(_) if text.starts_with("9999-") => "write \"never\", or leave it out",
            Err(_) if date.is_some() => "add Z for UTC, or an offset such as +01:00",
            Err(_) if duration_ms(text).is_some() => {
                "a duration would move with every apply: write the date"
            }
            Err(_) => "write the year, the month and the day in this order",
        };
        let expected = "a date such as 2027-12-31, or a time such as 2027-12-31T18:00:00Z";
        self.problems
            .add(Problem::new(path, shown(field), expected, help));
        None
    }

    /// The values of a list. A string is read as a list whose values are separated by commas or
    /// spaces.
    pub(super) fn list<T, C: FromIterator<T>>(
        &mut self,
        path: &str,
        field: Option<&Field>,
        read: impl Fn(&mut Self, String, Option<&Field>) -> Option<T>,
    ) -> C {
        let values = match field {
            None => Vec::new(),
            Some(Field::List(values)) => values.clone(),
            Some(Field::Text(text)) if !text.trim_matches([',', ' ']).is_empty() => text
                .split([',', ' '])
                .filter(|it| !it.is_empty())
                .map(Field::text)
                .collect(),
            Some(other) => {
                let help = format!("write {} = [\"a\", \"b\"], or [] for none", last_word(path));
                self.problems.add(Problem::new(path, other, "a list", help));
                Vec::new()
            }
        };
        let values = values.iter().enumerate();
        values
            .filter_map(|(at, value)| read(self, format!("{path}[{at}]"), Some(value)))
            .collect()
    }

    /// The values of a table whose keys are names.
    pub(super) fn table<T>(
        &mut self,
        (path, example): (&str, &str),
        field: Option<&Field>,
        read: impl Fn(&mut Self, String, &Field) -> Option<T>,
    ) -> BTreeMap<Name, T> {
        let Some(Field::Table(values)) = field else {
            let help = format!("write {} = {{ {example} }}", last_word(path));
            self.refuse(path.to_owned(), field, "a table", &help);
            return BTreeMap::new();
        };
        let entries = values.iter().filter_map(|(key, value)| {
            let name = self.name(path.to_owned(), Some(&Field::text(key)))?;
            let value = read(self, format!("{path}.{name}"), value)?;
            Some((name, value))
        });
        entries.collect()
    }

    /// The item, unless it is too large for a log entry.
    pub(super) fn fitting(&mut self, path: &str, item: Item) -> Option<Item> {
        match item.size_problem(|| path.to_owned()) {
            Some(problem) => self.problems.add(problem),
            None => return Some(item),
        }
        None
    }

    /// Reports a field that must not be there.
    pub(super) fn refuse(
        &mut self,
        path: String,
        field: Option<&Field>,
        expected: &str,
        help: &str,
    ) {
        if let Some(field) = field {
            self.problems.add(Problem::new(path, field, expected, help));
        }
    }
}

/// Parses a duration into ms. Returns `None` also if it is too long.
pub(super) fn duration_ms(text: &str) -> Option<u64> {
    let ms = u64::try_from(duration::parse(text).ok()?.as_millis()).ok()?;
    (ms <= DURATION_MS_MAX).then_some(ms)
}

/// The most characters of a parser's error, which may repeat the whole input.
const HINT_CHARS_MAX: usize = 300;

fn short(error: &impl Display) -> String {
    let text = error.to_string();
    text.chars()
        .filter(|c| !c.is_control())
        .take(HINT_CHARS_MAX)
        .collect()
}

fn last_word(path: &str) -> &str {
    path.rsplit('.').next().unwrap_or_default()
}

pub(super) fn shown(field: Option<&Field>) -> String {
    field.map_or_else(|| "nothing".to_owned(), ToString::to_string)
}
