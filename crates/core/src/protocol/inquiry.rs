//! The questions that a node asks an edge on behalf of the admin API, and their answers.
//!
//! They travel like [calls between edges](super::relay), with [`NODE`] as the peer. They change
//! nothing, and never enter the log.

use crate::base::ids::{SessionId, Units};
use crate::base::time::LedgerTime;
use crate::model::account::{Environment, Name};
use core::net::IpAddr;
use serde::{Deserialize, Serialize};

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
