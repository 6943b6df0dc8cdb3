//! The catalog's namespaces and their rules. They are stored in the tagged encoding, and need cluster
//! version 5.

use super::RateLimit;
use crate::base::tagged::is_default;
use serde::{Deserialize, Serialize};

/// The most namespaces in a catalog.
pub const NAMESPACES_MAX: usize = 1000;
/// The most rules of all namespaces together.
pub const RULES_MAX: usize = 20_000;

/// A namespace with some of its rules. Most have one part, and a new one begins where a log entry is full.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NamespacePart {
    /// The name that calls use.
    pub id: String,
    /// The number of this part, from 0.
    #[serde(skip_serializing_if = "is_default")]
    pub part: u16,
    /// True if another part follows.
    #[serde(skip_serializing_if = "is_default")]
    pub continues: bool,
    /// True if calls are allowed during an outage.
    #[serde(skip_serializing_if = "is_default")]
    pub fails_open: bool,
    /// True if the answers to Envoy add no headers.
    #[serde(skip_serializing_if = "is_default")]
    pub omits_headers: bool,
    /// The rules, in order.
    #[serde(skip_serializing_if = "is_default")]
    pub rules: Vec<NamespaceRule>,
}

/// What applies to some identifiers of a namespace. A rule has either a pattern or a descriptor.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NamespaceRule {
    /// The identifiers, where `*` stands for any run of characters.
    #[serde(rename = "match", skip_serializing_if = "is_default")]
    pub pattern: Option<String>,
    /// The entries of a descriptor, each as `key` or as `key=pattern`.
    #[serde(skip_serializing_if = "is_default")]
    pub descriptor: Vec<String>,
    /// The keys of the descriptor whose values do not divide the count.
    #[serde(skip_serializing_if = "is_default")]
    pub shared: Vec<String>,
    /// The limit. Without one, that of the call applies.
    #[serde(skip_serializing_if = "is_default")]
    pub limit: Option<RateLimit>,
    /// True if everything is allowed and nothing is counted.
    #[serde(skip_serializing_if = "is_default")]
    pub unlimited: bool,
    /// True if calls beyond the limit are allowed.
    #[serde(skip_serializing_if = "is_default")]
    pub shadow: bool,
    /// Its name in metrics and in `replaces`.
    #[serde(skip_serializing_if = "is_default")]
    pub name: Option<String>,
    /// The names of the rules that do not apply to a request of Envoy which matches this one.
    #[serde(skip_serializing_if = "is_default")]
    pub replaces: Vec<String>,
    /// True if a request of Envoy is refused only when all of its rules of this kind refuse it.
    #[serde(skip_serializing_if = "is_default")]
    pub quota_mode: bool,
}

impl NamespaceRule {
    /// Its name, or else what it matches.
    #[must_use]
    pub fn label(&self) -> String {
        let stated = self.name.as_ref().or(self.pattern.as_ref());
        stated.cloned().unwrap_or_else(|| self.descriptor.join(","))
    }
}

/// The key and the pattern of an entry of [`NamespaceRule::descriptor`].
pub(crate) fn key_and_pattern(entry: &str) -> (&str, &str) {
    entry.split_once('=').unwrap_or((entry, "*"))
}
