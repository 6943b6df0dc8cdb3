//! [`Fields`]: the members of a JSON object in a request, which can be changed without parsing their values.
//!
//! Servers differ in which of two equal keys they take, and some ignore letter case or underscores. Keys are
//! therefore compared in that loose way, two that are equal by it are refused, and a field that decides the
//! price must be spelled exactly. Escapes in keys are decoded, and are not forwarded.

use crate::problem::cut;
use serde::de::{DeserializeOwned, Error, MapAccess, SeqAccess, Visitor};
use serde::{Deserializer, Serialize};
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::fmt::{self, Write};

/// The most members of an object.
const FIELDS_MAX: usize = 256;
/// The longest name of a model, with room for escapes.
pub(super) const WORD_JSON_BYTES_MAX: usize = 4096;

#[derive(Clone)]
struct Field<'a> {
    loose: String,
    key: String,
    json: Cow<'a, str>,
}

/// An error is a sentence for the client.
#[derive(Clone, Default)]
pub(super) struct Fields<'a>(Vec<Field<'a>>);

pub(super) fn loose(key: &str) -> impl Iterator<Item = char> {
    key.chars()
        .filter(|it| !matches!(it, '_' | '-'))
        .map(|it| it.to_ascii_lowercase())
}

impl<'a> Fields<'a> {
    pub(super) fn parse(json: &'a [u8]) -> Result<Self, String> {
        let mut reader = serde_json::Deserializer::from_slice(json);
        let fields = reader.deserialize_map(Self::default());
        let fields = fields.and_then(|fields| reader.end().map(|()| fields));
        fields.map_err(|error| {
            let error: String = error.to_string().chars().take(300).collect();
            format!("The request is not a valid JSON object: {error}.")
        })
    }

    fn find(&self, key: &str) -> Option<usize> {
        let wanted: String = loose(key).collect();
        self.0.iter().position(|it| it.loose == wanted)
    }

    /// The JSON of a field in any spelling, unless it is absent or null.
    pub(super) fn json(&self, key: &str) -> Option<&str> {
        Some(&*self.0[self.find(key)?].json).filter(|json| *json != "null")
    }

    /// The loose key, the key and the JSON of each field that is not null.
    pub(super) fn members(&self) -> impl Iterator<Item = (&str, &str, &str)> {
        let fields = self.0.iter().filter(|it| it.json != "null");
        fields.map(|it| (&*it.loose, &*it.key, &*it.json))
    }

    /// The value of a field in any spelling, if it is a short string.
    pub(super) fn word(&self, key: &str) -> Option<String> {
        let json = self
            .json(key)
            .filter(|it| it.len() <= WORD_JSON_BYTES_MAX)?;
        serde_json::from_str(json).ok()
    }

    /// Gives a field this spelling, for an API that documents several.
    pub(super) fn respell(&mut self, key: &str) {
        if let Some(at) = self.find(key) {
            key.clone_into(&mut self.0[at].key);
        }
    }

    /// The value of a field, which must be spelled exactly so.
    pub(super) fn get<T: DeserializeOwned>(
        &self,
        key: &str,
        expected: &str,
    ) -> Result<Option<T>, String> {
        match self.find(key).map(|at| &self.0[at]) {
            None => Ok(None),
            Some(field) if field.key != key => {
                Err(format!("Write the field `{}` as `{key}`.", cut(&field.key)))
            }
            Some(field) => serde_json::from_str(&field.json)
                .map_err(|_| format!("`{key}` must be {expected}.")),
        }
    }

    /// The values of those of these fields that are positive. Servers take the others to mean "no limit".
    pub(super) fn counts(&self, keys: &[&str]) -> Result<Vec<u64>, String> {
        let mut counts = Vec::new();
        for key in keys {
            let count = self
                .get::<i64>(key, "a whole number")?
                .filter(|count| *count > 0);
            counts.extend(count.map(i64::unsigned_abs));
        }
        Ok(counts)
    }

    /// The members of a field that is an object. There are none if it is absent.
    pub(super) fn object(&self, key: &str) -> Result<Fields<'_>, String> {
        let json = self.json(key).unwrap_or("{}");
        Fields::parse(json.as_bytes()).map_err(|error| format!("{error} See `{key}`."))
    }

    /// The object as JSON, in no more memory than it needs.
    pub(super) fn to_json(&self) -> String {
        let lengths = self.0.iter().map(|it| 2 * it.key.len() + it.json.len() + 4);
        let mut json = String::with_capacity(lengths.sum::<usize>() + 2);
        // Writing to a string cannot fail.
        let _ = write!(json, "{self}");
        json
    }

    pub(super) fn remove(&mut self, key: &str) -> bool {
        self.find(key).map(|at| self.0.remove(at)).is_some()
    }

    /// Replaces a field in any spelling by this JSON.
    pub(super) fn set(&mut self, key: &str, json: &impl ToString) {
        self.remove(key);
        let (loose, json) = (loose(key).collect(), json.to_string().into());
        self.0.push(Field {
            loose,
            key: key.to_owned(),
            json,
        });
    }
}

/// Calls `visit` with the JSON of each element of a list, or with all of it if it is no list.
pub(super) fn for_each_element<'a>(json: &'a str, mut visit: impl FnMut(&'a str)) {
    struct Elements<F>(F);

    impl<'a, F: FnMut(&'a str)> Visitor<'a> for Elements<F> {
        type Value = ();

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a list")
        }

        fn visit_seq<A: SeqAccess<'a>>(mut self, mut list: A) -> Result<(), A::Error> {
            while let Some(element) = list.next_element::<&RawValue>()? {
                (self.0)(element.get());
            }
            Ok(())
        }
    }

    match json.starts_with('[') {
        // The JSON has been validated together with its object.
        true => _ = serde_json::Deserializer::from_str(json).deserialize_seq(Elements(visit)),
        false => visit(json),
    }
}

fn to_json(value: &impl Serialize) -> String {
    serde_json::to_string(value).unwrap_or_default()
}

impl fmt::Display for Fields<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("{")?;
        for (at, field) in self.0.iter().enumerate() {
            let comma = if at == 0 { "" } else { "," };
            write!(f, "{comma}{}:{}", to_json(&field.key), field.json)?;
        }
        f.write_str("}")
    }
}

impl<'a> Visitor<'a> for Fields<'a> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'a>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some((key, value)) = map.next_entry::<String, &RawValue>()? {
            let mistake = if self.0.len() == FIELDS_MAX {
                "is one too many"
            } else if key.len() > FIELDS_MAX || !key.bytes().all(|it| it.is_ascii_graphic()) {
                "must have a short name of ASCII letters"
            } else if self.find(&key).is_some() {
                "appears twice"
            } else {
                let (loose, json) = (loose(&key).collect(), value.get().into());
                self.0.push(Field { loose, key, json });
                continue;
            };
            return Err(A::Error::custom(format!(
                "the field `{}` {mistake}",
                cut(&key)
            )));
        }
        Ok(self)
    }
}
