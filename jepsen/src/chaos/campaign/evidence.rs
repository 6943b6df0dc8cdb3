//! What the runner records during a campaign, which is all that the checker sees.
//!
//! Times are microseconds since the start of the campaign, on the runner's monotonic clock.

use crate::chaos::history::Outcome;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

/// One request to a gateway.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Request {
    /// When it was sent.
    pub sent_us: u64,
    /// When its response arrived, or the client gave up.
    pub answered_us: u64,
    /// The edge behind the gateway, from 1.
    pub edge: u64,
    /// The number of the key that it presented.
    pub key: usize,
    /// The position of its route.
    pub route: usize,
    /// What the client was told.
    pub outcome: Outcome,
    /// True if the response was marked as overage.
    pub is_overage: bool,
}

/// An administrative change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub enum What {
    /// A customer's quota is raised.
    Raise {
        /// The customer's position.
        customer: usize,
        /// The new quota.
        units: u64,
    },
    /// A customer buys credits.
    Credit {
        /// The customer's position.
        customer: usize,
        /// The units that are added.
        units: u64,
    },
    /// The key with this number is created.
    CreateKey(usize),
    /// The key with this number is revoked.
    RevokeKey(usize),
}

/// A change that the administrator asked for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Change {
    /// What was changed.
    pub what: What,
    /// The reason that was given for the audit log. No two changes have the same one.
    pub reason: String,
    /// When it was first sent.
    pub sent_us: u64,
    /// When the cluster acknowledged it. Without a time, it may or may not have been made.
    pub acknowledged_us: Option<u64>,
}

/// The SIGKILL of an edge.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct EdgeKill {
    /// The edge, from 1.
    pub edge: u64,
    /// A time before the signal was sent, after which the journal was seen to be written.
    pub before_us: u64,
    /// A time after the process was gone.
    pub after_us: u64,
}

/// The loss of all nodes, and their restore from a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Restore {
    /// The backup contains all usage and all changes from before this time.
    pub backup_us: u64,
    /// When the last node was destroyed.
    pub lost_us: u64,
    /// When all edges were served by the restored cluster, or `u64::MAX` if they never were.
    pub recovered_us: u64,
}

/// The digest of its ledger that a node reported.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Digest {
    /// The cluster's incarnation, and the index in its log.
    pub position: (u64, u64),
    /// The node.
    pub node: u64,
    /// The digest.
    pub digest: String,
}

/// A fault that was injected and seen to take effect.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Injected {
    /// The name of its kind.
    pub kind: String,
    /// What was done, and how its effect showed.
    pub detail: String,
    /// When it began.
    pub from_us: u64,
    /// When it was lifted.
    pub to_us: u64,
}

/// The wait for full service after the faults of an episode were lifted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Recovery {
    /// When the last fault was lifted.
    pub from_us: u64,
    /// How long it took, or what was still missing at the deadline.
    pub took_us: Result<u64, String>,
}

/// What the cluster said at the end, after the edges had reported all their usage.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Books {
    /// The metered units of each customer, by meter.
    pub usage: Vec<[u64; 3]>,
    /// The quota of each customer whose license overrides that of its plan.
    pub quotas: BTreeMap<usize, u64>,
    /// The units of credit that each customer has ever had.
    pub credits: BTreeMap<usize, u64>,
    /// The keys that exist, by number, each with true if it is revoked.
    pub keys: BTreeMap<usize, bool>,
    /// The reasons in the audit log.
    pub audited: BTreeSet<String>,
    /// The output of `tollgate audit verify`.
    pub audit: Result<String, String>,
    /// The output of `tollgate usage reconcile`.
    pub reconciliation: Result<String, String>,
}

/// Everything besides the requests.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Evidence {
    /// The administrator's changes, in order.
    pub changes: Vec<Change>,
    /// The kills of edges.
    pub edge_kills: Vec<EdgeKill>,
    /// The restores.
    pub restores: Vec<Restore>,
    /// Every digest that a node reported.
    #[serde(skip)]
    pub digests: BTreeSet<Digest>,
    /// The most that a node's ledger time was ahead of the true time, in milliseconds.
    pub time_ahead_ms: u64,
    /// The faults.
    pub faults: Vec<Injected>,
    /// One recovery for each episode.
    pub recoveries: Vec<Recovery>,
    /// The processes that exited unasked or panicked, each with the last lines of its log.
    pub deaths: Vec<String>,
    /// The final state, if it could be read.
    pub books: Option<Books>,
}
