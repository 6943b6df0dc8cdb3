//! The catalog file that operators write, with its meters, routes, plans, customers, licenses and
//! keys.
//!
//! This crate reads no files. The caller deserializes TOML or JSON into a [`CatalogFile`], and
//! [`CatalogFile::validate`] reports all problems at once, each with the path of its field.
//! Problems that depend on the stored catalog, such as an unknown plan, are reported later by the
//! ledger in the same form. Fields and values that this version does not support are rejected by
//! name, never ignored.
//!
//! Applying a file creates or updates the records that it names and leaves all others unchanged.
//! Routes are the exception: the routes of a file replace all routes of the catalog.
//! An identity provider or a declared caller is removed by an entry with `remove = true`.
//!
//! A field that an entry leaves out gets its default, with three exceptions. A name and metadata
//! stay as they are, and an empty name removes the name. A license keeps its status and its scheduled
//! change. A key keeps its restrictions unless the entry states `scopes`, `expires` or `allow_ip`, and then the three
//! together replace them.

mod check;
mod credentials;
#[macro_use]
mod entries;
mod export;
pub mod field;
mod imported_key;
mod namespace;
mod warnings;

use crate::base::tagged::is_default;
pub use check::{Expiry, FileItems, FileKey};
pub use export::calendar_fields;
use field::{Field, Withheld};
pub use imported_key::{IMPORT_REQUEST_KEYS_MAX, ImportedKeyEntry};
use serde::{Deserialize, Serialize};

/// The type of a field in a file. Only further entries keep their type.
macro_rules! untyped {
    (Vec<LimitEntry>) => { Vec<LimitEntry> };
    (Vec<OverrideEntry>) => { Vec<OverrideEntry> };
    (Vec<RuleEntry>) => { Vec<RuleEntry> };
    (Vec<SurchargeEntry>) => { Vec<SurchargeEntry> };
    (ScheduledEntry) => { Option<ScheduledEntry> };
    ($($other:tt)+) => { Option<Field> };
}

/// Defines a struct of [`catalog_entries`] in the form that a file has.
/// Unknown fields are refused by name when it is read.
macro_rules! file_struct {
    (
        $(#[$doc:meta])* $file:ident,
        tables { $($(#[$attr:meta])* $table:ident $(or $alias:literal)?: [$type:ty],)* }
    ) => {
        $(#[$doc])*
        #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(default, deny_unknown_fields)]
        pub struct $file {
            $(
                $(#[$attr])*
                #[serde($(alias = $alias,)? skip_serializing_if = "is_default")]
                pub $table: $type,
            )*
            /// No file fills this list, and anything in it is rejected. Use [`Self::routes`].
            #[serde(skip)]
            pub route: Vec<Field>,
        }
    };
    (
        $(#[$doc:meta])* $entry:ident,
        $(requests $requests:tt)?
        fixed { $($(#[$fixed_doc:meta])* $fixed:ident,)* }
        $(labels { $($(#[$label_doc:meta])* $label:ident,)* })?
        required { $($(#[$required_doc:meta])* $required:ident $(or $alias:literal)?: $typed:tt,)* }
        optional {
            $($(#[$optional_doc:meta])* $optional:ident: [$($type:tt)+] $(as $schema:tt)?,)*
        }
        $(removable { $remove:ident })?
        $(refused { $secret:ident $(or $secret_alias:literal)? })?
    ) => {
        $(#[$doc])*
        #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(default, deny_unknown_fields)]
        pub struct $entry {
            $(
                $(#[$fixed_doc])*
                #[serde(skip_serializing_if = "is_default")]
                pub $fixed: Option<Field>,
            )*
            $($(
                $(#[$label_doc])*
                #[serde(skip_serializing_if = "is_default")]
                pub $label: Option<Field>,
            )*)?
            $(
                $(#[$required_doc])*
                #[serde($(alias = $alias,)? skip_serializing_if = "is_default")]
                pub $required: Option<Field>,
            )*
            $(
                $(#[$optional_doc])*
                #[serde(skip_serializing_if = "is_default")]
                pub $optional: untyped!($($type)+),
            )*
            $(
                /// If this is `true`, the resource is removed from the catalog.
                #[serde(skip_serializing_if = "is_default")]
                pub $remove: Option<Field>,
            )?
            $(
                /// This field is refused, and its value is never shown.
                #[serde($(alias = $secret_alias,)? skip_serializing)]
                pub $secret: Option<Withheld>,
            )?
        }
    };
}

catalog_entries!(file_struct);
