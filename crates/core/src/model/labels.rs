//! The names and metadata that administrators give to customers and keys. No check depends on them,
//! so they never reach an edge.

use crate::base::tagged::is_default;
use crate::model::account::Name;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The most entries in the metadata of one customer or key.
pub const METADATA_ENTRIES_MAX: usize = 50;
/// The longest key of a metadata entry, in bytes.
pub const METADATA_KEY_BYTES_MAX: usize = 64;
/// The longest value of a metadata entry, in bytes.
pub const METADATA_VALUE_BYTES_MAX: usize = 500;

/// A record that can have labels.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LabelOwner {
    /// A customer.
    Customer(Name),
    /// A key, by its public id.
    Key(Name),
}

impl LabelOwner {
    /// The owner's name in messages, such as `customer[acme]`.
    #[must_use]
    pub fn field(&self) -> String {
        match self {
            Self::Customer(id) => format!("customer[{id}]"),
            Self::Key(id) => format!("key[{id}]"),
        }
    }
}

/// The labels of one customer or key. The default labels have no record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Labels {
    /// A name for people.
    #[serde(skip_serializing_if = "is_default")]
    pub name: Option<String>,
    /// The administrator's own data.
    #[serde(skip_serializing_if = "is_default")]
    pub metadata: BTreeMap<String, String>,
}
