//! A TOML document in which some values come from environment variables.
//!
//! A variable has no type: `2024` may be a number or the name of a cluster. The tree therefore
//! keeps it as it is, until serde says which type the setting has.

use serde::de::value::{MapAccessDeserializer, MapDeserializer, SeqDeserializer};
use serde::de::{self, Deserializer, Expected, IntoDeserializer, Unexpected, Visitor};
use std::collections::BTreeMap;
use toml::Value;

/// One part of the path to a setting.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum PathStep {
    Key(String),
    Index(usize),
}

/// A value in the document.
pub(super) enum Tree {
    Table(BTreeMap<String, Tree>),
    List(Vec<Tree>),
    String(String),
    Integer(i64),
    Float(f64),
    Boolean(bool),
    /// The value of a variable.
    Untyped(String),
}

impl From<Value> for Tree {
    fn from(value: Value) -> Self {
        match value {
            Value::Table(table) => {
                Self::Table(table.into_iter().map(|(k, v)| (k, v.into())).collect())
            }
            Value::Array(items) => Self::List(items.into_iter().map(Self::from).collect()),
            Value::String(string) => Self::String(string),
            Value::Datetime(time) => Self::String(time.to_string()),
            Value::Integer(number) => Self::Integer(number),
            Value::Float(number) => Self::Float(number),
            Value::Boolean(flag) => Self::Boolean(flag),
        }
    }
}

impl Tree {
    /// Replaces the value at `path`, and creates the tables and lists that lead to it.
    pub(super) fn set(&mut self, path: &[PathStep], value: &str) -> Result<(), String> {
        let Some((step, rest)) = path.split_first() else {
            *self = Self::Untyped(value.to_owned());
            return Ok(());
        };
        if let Self::Untyped(text) = self {
            *self = Self::typed(text);
        }
        let empty = || match rest.first() {
            Some(PathStep::Index(_)) => Self::List(Vec::new()),
            _ => Self::Table(BTreeMap::new()),
        };
        let child = match (self, step) {
            (Self::Table(table), PathStep::Key(key)) => {
                table.entry(key.clone()).or_insert_with(empty)
            }
            (Self::List(items), PathStep::Index(index)) => {
                let length = items.len();
                if *index == length {
                    items.push(empty());
                }
                items.get_mut(*index).ok_or_else(|| {
                    format!("found position {index}, expected at most {length}. Lists are numbered from 0, without gaps")
                })?
            }
            (Self::List(_), PathStep::Key(key)) => {
                return Err(format!(
                    "expected a position in a list, such as 0, before `{key}`"
                ));
            }
            (_, PathStep::Key(key)) => {
                return Err(format!("the setting before `{key}` is not a section"));
            }
            (_, PathStep::Index(index)) => {
                return Err(format!("the setting before `{index}` is not a list"));
            }
        };
        child.set(rest, value)
    }

    /// Reads a variable as a TOML value, or as a string if it is not one.
    fn typed(text: &str) -> Self {
        match text.trim().parse::<Value>() {
            Ok(value) => value.into(),
            Err(_) => Self::String(text.to_owned()),
        }
    }
}

/// Why a value does not fit its setting. Unlike serde's own errors, it does not quote a value of
/// the wrong type, which may be a secret in the wrong variable.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct Error(String);

impl de::Error for Error {
    fn custom<T: std::fmt::Display>(message: T) -> Self {
        Self(message.to_string())
    }

    fn invalid_type(found: Unexpected<'_>, expected: &dyn Expected) -> Self {
        let found = match found {
            Unexpected::Str(_) => "a string",
            Unexpected::Signed(_) | Unexpected::Unsigned(_) | Unexpected::Float(_) => "a number",
            Unexpected::Bool(_) => "a boolean",
            Unexpected::Seq => "a list",
            Unexpected::Map => "a table",
            _ => "another type",
        };
        Self(format!("found {found}, expected {expected}"))
    }
}

impl IntoDeserializer<'_, Error> for Tree {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl<'de> Deserializer<'de> for Tree {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self {
            Self::Table(table) => MapDeserializer::new(table.into_iter()).deserialize_any(visitor),
            Self::List(items) => SeqDeserializer::new(items.into_iter()).deserialize_any(visitor),
            Self::String(string) => visitor.visit_string(string),
            Self::Integer(number) => visitor.visit_i64(number),
            Self::Float(number) => visitor.visit_f64(number),
            Self::Boolean(flag) => visitor.visit_bool(flag),
            Self::Untyped(text) => Self::typed(&text).deserialize_any(visitor),
        }
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self {
            Self::Untyped(text) => visitor.visit_string(text),
            other => other.deserialize_any(visitor),
        }
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_string(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        match self {
            Self::Untyped(text) => Self::typed(&text).deserialize_enum(name, variants, visitor),
            Self::String(variant) => visitor.visit_enum(variant.into_deserializer()),
            Self::Table(table) => {
                let entries = MapDeserializer::new(table.into_iter());
                visitor.visit_enum(MapAccessDeserializer::new(entries))
            }
            other => other.deserialize_any(visitor),
        }
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char bytes byte_buf unit unit_struct
        seq tuple tuple_struct map struct identifier ignored_any
    }
}
