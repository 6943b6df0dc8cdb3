//! The checks that edges have answered lately, and the edges themselves.

pub mod limiter;

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// The checks that edges have answered in the last hour.
///
/// These counts are for monitoring and not for billing. Each node keeps them in memory only, so
/// they begin again when it restarts, and they lack edges that it cannot reach or that are too old
/// to send them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Traffic {
    /// The length of each step, in milliseconds.
    pub step_ms: u64,
    /// When this node began to count, in milliseconds since 1970. Earlier steps are empty.
    pub since_ms: u64,
    /// The steps of the last hour without gaps, oldest first. The last one is still being filled.
    pub steps: Vec<TrafficStep>,
}

/// The checks that edges have answered in one step of time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TrafficStep {
    /// The start of the step, in milliseconds since 1970.
    pub time_ms: u64,
    /// The number of checks that were allowed.
    pub allowed: u64,
    /// The number of checks that were refused or throttled.
    pub refused: u64,
    /// The refused checks by their reason, such as `quota_exceeded` or `rate_limited`. Reasons that
    /// did not occur are left out.
    pub refused_by_reason: BTreeMap<String, u64>,
}

/// One page of the edges that have an open session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EdgeList {
    /// The edges, in the order in which their sessions were opened.
    pub edges: Vec<EdgeSession>,
    /// The value of `after` for the next page, or null if this is the last page.
    pub next: Option<String>,
}

/// An edge's open session. An edge that crashed without a journal leaves its session open for 35
/// days, so one name can be listed several times.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EdgeSession {
    /// The name in the edge's certificate.
    pub name: String,
    /// The number of the session.
    pub session: u64,
    /// True if the edge is connected to the node that answered this request.
    pub connected: bool,
    /// The version of the edge protocol on that connection, or null if there is none.
    pub protocol: Option<u16>,
    /// The number of usage reports that the session has made.
    pub reports: u64,
    /// When the session last reported usage or was resumed, in milliseconds since 1970. It is null
    /// until the first report.
    pub last_report_ms: Option<u64>,
}
