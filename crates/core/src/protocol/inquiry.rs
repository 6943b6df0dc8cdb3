//! The questions that a node asks an edge on behalf of the admin API, and their answers.
//!
//! They travel like [calls between edges](super::relay), with [`NODE`] as the peer. They
//! never enter the log, and only the reset of an identifier changes anything.

use crate::base::ids::{SessionId, Units};
use crate::base::time::LedgerTime;
use crate::model::account::{Environment, Name};
use crate::model::limiter::RateLimit;
use crate::protocol::version::{EDGE_PROTOCOL_4, EDGE_PROTOCOL_5};
use core::net::IpAddr;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Stands for the node itself in place of another edge's session. No session has this id.
pub const NODE: SessionId = SessionId(0);

/// The most refusals that an edge keeps for one license.
pub const REFUSALS_PER_LICENSE_MAX: usize = 20;

/// What a node wants to know.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Inquiry {
    /// The recent refusals of this license.
    Refusals(Name),
    /// What is left of this caller's limits.
    Remaining(NamedCaller),
    /// How a request would be decided.
    Explain(NamedCaller, Box<TrialRequest>),
    /// The calls of every namespace. It needs edge protocol 5, like the next two.
    Namespaces,
    /// The calls of this namespace.
    Namespace(String),
    /// What is left to an identifier.
    Identifier(Box<IdentifierInquiry>),
}

impl Inquiry {
    /// The oldest edge protocol that has this inquiry.
    #[must_use]
    pub fn edge_protocol(&self) -> u16 {
        match self {
            Self::Refusals(_) | Self::Remaining(_) | Self::Explain(..) => EDGE_PROTOCOL_4,
            Self::Namespaces | Self::Namespace(_) | Self::Identifier(_) => EDGE_PROTOCOL_5,
        }
    }
}

/// A question about an identifier of the plain rate limiter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdentifierInquiry {
    /// The namespace.
    pub namespace: String,
    /// The identifier.
    pub identifier: String,
    /// The limits that calls have stated. That of the identifier's rule is added.
    pub limits: Vec<RateLimit>,
    /// True if its buckets are to be reset first.
    pub resets: bool,
}

/// The count of an identifier under one limit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdentifierState {
    /// The limit.
    pub limit: RateLimit,
    /// The rule that the limit is from, unless calls have stated it.
    pub rule: Option<String>,
    /// The units that are left.
    pub remaining: Units,
    /// The time until the whole limit is available again.
    pub reset_ms: u64,
}

/// Numbers of calls by their reason, as the HTTP API spells it.
pub type ReasonCounts = BTreeMap<String, u64>;

/// What one edge has seen of a namespace since it started.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamespaceTraffic {
    /// The calls of the busiest rules. Those without a rule are under the empty string.
    pub rules: Vec<(String, ReasonCounts)>,
    /// The identifiers that were refused last, newest first.
    pub refused: Vec<RefusedIdentifier>,
    /// The limits that calls have stated last.
    pub limits: Vec<RateLimit>,
}

/// The recent refusals of one identifier.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefusedIdentifier {
    /// The identifier. One of a descriptor is cut if it is too long for a call.
    pub identifier: String,
    /// The limit that refused it.
    pub limit: RateLimit,
    /// When it was last refused.
    pub last: LedgerTime,
    /// How often it was refused.
    pub count: u64,
}

/// A caller that is named without its secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NamedCaller {
    /// A license, without the restrictions of any key.
    License(Name),
    /// A key, by its public id.
    Key(Name),
}

/// A request that is only imagined.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrialRequest {
    /// Its method.
    pub method: String,
    /// Its path.
    pub path: String,
    /// The client's address.
    pub address: Option<IpAddr>,
    /// The end user.
    pub user: Option<String>,
    /// Its attributes, by name.
    pub attributes: Vec<(String, String)>,
    /// Its costs in place of the route's, by meter.
    pub costs: Vec<(String, Units)>,
    /// The scopes that it needs in addition to the route's.
    pub scopes: Vec<String>,
    /// The feature that it needs in addition to the route's.
    pub feature: Option<String>,
}

/// The answer to the [`Inquiry`] of the same name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Finding {
    /// The refusals that the edge remembers.
    Refusals(Vec<RecentRefusal>),
    /// The units that are left, by the name of the limit.
    Remaining(Vec<(Name, Units)>),
    /// The decision.
    Explain {
        /// True if the request would be served.
        allowed: bool,
        /// The reason, as the HTTP API spells it.
        reason: String,
        /// The limit that would refuse it.
        refused_by: Option<Name>,
        /// Its route.
        route: Option<Name>,
        /// The steps that lead to the decision.
        steps: Vec<String>,
    },
    /// The calls of the busiest namespaces.
    Namespaces(Vec<(String, ReasonCounts)>),
    /// The calls of one namespace.
    Namespace(NamespaceTraffic),
    /// The identifier's counts, or `None` if an issuer has not answered.
    Identifier(Option<Vec<IdentifierState>>),
}

/// One refusal, or a run of equal ones.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecentRefusal {
    /// When the first one happened.
    pub first: LedgerTime,
    /// When the last one happened.
    pub last: LedgerTime,
    /// How many there were.
    pub count: u64,
    /// The key's public id.
    pub key: Name,
    /// The route, if one matched.
    pub route: Option<Name>,
    /// The reason, as the HTTP API spells it.
    pub reason: String,
    /// The limit that refused, if one did.
    pub limit: Option<Name>,
    /// The address of the last client.
    pub address: Option<IpAddr>,
}

/// Whom a genuine credential belongs to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallerIds {
    /// The customer.
    pub customer: Name,
    /// The license.
    pub license: Name,
    /// The key's public id.
    pub key: Name,
    /// The key's environment.
    pub environment: Environment,
}
