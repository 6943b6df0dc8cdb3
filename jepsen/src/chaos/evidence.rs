//! What the runner records during a run, which is all that the checker sees.
//!
//! Times are microseconds since the start of the run, on the runner's monotonic clock.

use super::catalog::{Catalog, Cost};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The reasons for which a request of a run can be refused. Any other is recorded as [`OTHER`].
const REASONS: [&str; 6] = [
    "credential_missing",
    "credential_invalid",
    "credential_revoked",
    "quota_exceeded",
    "rate_limited",
    "unavailable",
];

/// Stands for a reason that no request of a run should get.
pub const OTHER: &str = "other";

/// What a client was told.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// The request was admitted.
    Ok,
    /// The request was refused for this reason.
    Refused(&'static str),
    /// There was no connection, so the request was not sent.
    Unsent,
    /// No answer came, so the request may or may not have been admitted.
    Unknown,
}

impl Outcome {
    /// A refusal with the reason that the response gave.
    #[must_use]
    pub fn refused(reason: &str) -> Self {
        let known = REASONS.into_iter().find(|known| *known == reason);
        Self::Refused(known.unwrap_or(OTHER))
    }

    pub(super) fn word(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Refused(reason) => reason,
            Self::Unsent => "unsent",
            Self::Unknown => "unknown",
        }
    }
}

/// One request to an edge, or to the gateway in front of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Request {
    /// When it was sent.
    pub sent_us: u64,
    /// When its response arrived, or the client gave up.
    pub answered_us: u64,
    /// The edge, from 1.
    pub edge: u64,
    /// The number of the key that it presented.
    pub key: usize,
    /// What it costs.
    pub cost: Cost,
    /// What the client was told.
    pub outcome: Outcome,
    /// True if the response was marked as overage.
    pub is_overage: bool,
}

impl Request {
    /// Its cost on one meter.
    #[must_use]
    pub fn units(&self, meter: usize) -> u64 {
        self.cost[meter].into()
    }
}

/// An administrative change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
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
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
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
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct EdgeKill {
    /// The edge, from 1.
    pub edge: u64,
    /// A time before the signal was sent. A campaign saw the journal being written after it.
    pub before_us: u64,
    /// A time after the process was gone.
    pub after_us: u64,
}

/// The loss of all nodes, and their restore from a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restore {
    /// The backup contains all usage and all changes from before this time.
    pub backup_us: u64,
    /// When the last node was destroyed.
    pub lost_us: u64,
    /// When all edges were served by the restored cluster, or `u64::MAX` if they never were.
    pub recovered_us: u64,
}

/// The digest of its ledger that a node reported.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Digest {
    /// The cluster's incarnation, and the index in its log.
    pub position: (u64, u64),
    /// The node.
    pub node: u64,
    /// The digest.
    pub digest: String,
}

/// A fault that was injected and seen to take effect.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Injected {
    /// The name of its kind.
    pub kind: String,
    /// The processes that it hit.
    pub victims: Vec<String>,
    /// What was done, and how its effect showed.
    pub detail: String,
    /// When it began.
    pub from_us: u64,
    /// When it was lifted.
    pub to_us: u64,
}

/// The wait for full service after the faults of an episode were lifted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recovery {
    /// When the last fault was lifted.
    pub from_us: u64,
    /// How long it took, or what was still missing at the deadline.
    pub took_us: Result<u64, String>,
}

/// Something whose duration a scenario judges.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Timed {
    /// From a repair, or from a fault that leaves a majority, until new customers are admitted.
    Service,
    /// The same from the kill of the leader.
    LeaderTakeover,
    /// The same from the kill of an issuer.
    IssuerTakeover,
    /// From a cut until the nodes that it leaves together agree on a leader.
    Election,
    /// From a repair until the node has caught up.
    CatchUp,
    /// From SIGTERM until the process has exited.
    Shutdown,
}

/// What an edge needed at one moment. Samples are a second apart.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sample {
    /// The edge, from 1.
    pub edge: u64,
    /// Its resident memory.
    pub memory_kib: u64,
    /// The length of its journal.
    pub journal_kib: u64,
}

/// A promise that only some scenarios test. `checker/requirements.rs` defines each.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Requirement {
    /// All that was [`Timed`] was quick, and edges stop giving outdated answers within seconds.
    Promptness,
    /// No request of the customer with this id is refused or left without an answer.
    HeldUnitsServe(String),
    /// A quota is refused only when it is used up.
    QuotasAreUsable,
    /// Both days of the daily quota were used.
    CrossesMidnight,
    /// Checks of held units do not wait while their edge is cut off.
    CutsGoUnnoticed,
    /// There is no election.
    LeaderStays,
    /// Every request gets a decision, from the first fault on if there is one.
    NothingFails,
    /// A rate for each user admits every new user.
    NewUsersPass,
    /// Most of a contested rate is admitted.
    RateIsUsed,
    /// The memory and the journals of the edges stop growing.
    MemoryIsBounded,
    /// No unknown key is admitted.
    UnknownKeysFail,
}

/// An account in the ledger, with the fields of the admin API.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the admin API documents the fields")]
pub struct Row {
    pub account: String,
    pub settled: u64,
    pub excess: u64,
    pub out: u64,
    #[serde(default)]
    pub written_off: u64,
    pub closed: bool,
    pub limit: Option<u64>,
}

/// What the cluster said at the end, after the edges had reported all their usage.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Books {
    /// The metered units on each meter, by the id of the customer.
    pub usage: BTreeMap<String, [u64; 3]>,
    /// The accounts.
    pub rows: Vec<Row>,
    /// The units that were reported under a name that the catalog lacks.
    pub suspense: u64,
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
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Evidence {
    /// The customers and their keys.
    pub catalog: Catalog,
    /// What the run is judged by in addition to the promises that always hold.
    pub requirements: Vec<Requirement>,
    /// When the nodes' clocks reached the midnight of a scenario.
    pub midnight_us: u64,
    /// When the last fault had been repaired, and the last change made.
    pub calm_from_us: u64,
    /// Why the run ended early, if it did.
    pub ended_early: Option<String>,
    /// The durations of what was timed.
    pub timings: Vec<(Timed, u64)>,
    /// What the edges needed during an outage.
    pub samples: Vec<Sample>,
    /// When a node first reported each Raft term.
    pub terms: BTreeMap<u64, u64>,
    /// The administrator's changes, in order.
    pub changes: Vec<Change>,
    /// The kills of edges.
    pub edge_kills: Vec<EdgeKill>,
    /// The restores.
    pub restores: Vec<Restore>,
    /// Every digest that a node reported.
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
