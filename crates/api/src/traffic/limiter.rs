//! The namespaces of the plain rate limiter, their traffic, and the counts of single identifiers.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tollgate_core::catalog::file;
use utoipa::{IntoParams, ToSchema};

/// The catalog's namespaces.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NamespaceList {
    /// The namespaces, as a catalog file states them.
    #[schema(value_type = Vec<crate::catalog::NamespaceEntry>)]
    pub namespaces: Vec<file::NamespaceEntry>,
}

/// Selects one namespace.
#[derive(Clone, Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct ByNamespace {
    /// List the rules and the refused identifiers of this namespace, in place of all namespaces.
    pub namespace: Option<String>,
}

/// The calls that the connected edges have answered since they started.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LimitTraffic {
    /// The calls of each namespace, or of each rule of one namespace. The busiest come first.
    pub calls: Vec<LimitCalls>,
    /// The identifiers of one namespace that were refused last, newest first.
    pub refused: Vec<RefusedIdentifier>,
    /// The number of connected edges.
    pub edges: usize,
    /// How many of them have answered.
    pub edges_answered: usize,
}

/// The calls of one namespace or rule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LimitCalls {
    /// The namespace or the rule. It is empty for calls without a rule, and for the namespaces beyond those
    /// that an edge counts by name.
    pub name: String,
    /// The numbers of calls by reason, such as `ok` and `rate_limited`.
    pub reasons: BTreeMap<String, u64>,
}

/// A limit, as a call states it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct StatedLimit {
    /// The units of one period.
    pub limit: u64,
    /// The period, such as `15m`.
    pub period: String,
    /// The most units at once. The default is the limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub burst: Option<u64>,
}

/// The recent refusals of one identifier. They include those of a rule in shadow mode.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RefusedIdentifier {
    /// The identifier.
    pub identifier: String,
    /// The limit that refused it.
    pub limit: StatedLimit,
    /// True if that limit is a bucket, which can be reset.
    pub can_reset: bool,
    /// When it was last refused, in ms since 1970.
    pub time_ms: u64,
    /// How often it was refused.
    pub count: u64,
}

/// Names an identifier.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct IdentifierRequest {
    /// Its namespace.
    pub namespace: String,
    /// The identifier. One of Envoy's descriptors is written as `key=value,key=value`.
    pub identifier: String,
    /// The limit that its calls state. The default is every limit that edges have seen lately in the namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit: Option<StatedLimit>,
}

/// The counts of an identifier.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct IdentifierCounts {
    /// One for each limit.
    pub counts: Vec<IdentifierCount>,
}

/// The count of an identifier under one limit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct IdentifierCount {
    /// The limit.
    pub limit: StatedLimit,
    /// The rule that the limit is from, or null if calls state it.
    pub rule: Option<String>,
    /// True if the limit is a bucket, which can be reset.
    pub can_reset: bool,
    /// The units that are left.
    pub remaining: u64,
    /// The ms until the whole limit is available again.
    pub reset_ms: u64,
}
