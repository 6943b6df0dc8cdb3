//! A node's status, and changes of the cluster's members and version.

use crate::common::is_default;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// The request header with which a client asks a node to answer only if it is ready.
pub const IF_READY: &str = "x-tollgate-if-ready";
/// The type of the problem with which a node that is not ready then answers.
pub const NOT_READY: &str = "/problems/not-ready";

/// The state of the cluster, as one node sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeStatus {
    /// The cluster's name.
    pub cluster: String,
    /// The cluster's incarnation.
    pub incarnation: u64,
    /// The cluster version in force.
    pub cluster_version: u32,
    /// The newest cluster version that this node supports.
    pub supported_cluster_version: u32,
    /// This node's id.
    pub node: u64,
    /// The number of this start of the node. It is null while the node is starting.
    pub boot: Option<u64>,
    /// `leader`, `follower` or `learner`.
    pub role: String,
    /// The Raft term.
    pub term: u64,
    /// The leader, if one is known.
    pub leader: Option<u64>,
    /// The nodes that vote.
    pub voters: Vec<u64>,
    /// All members.
    pub members: Vec<Member>,
    /// The index of the last entry in this node's log.
    pub last_index: u64,
    /// The index of the last committed entry.
    pub committed: u64,
    /// The index of the last applied entry.
    pub applied: u64,
    /// The snapshot that this node is receiving.
    pub snapshot: SnapshotProgress,
    /// The index of the last entry that the ledger applied.
    pub ledger_index: u64,
    /// The ledger's time.
    pub ledger_time_ms: u64,
    /// The catalog's revision.
    pub revision: String,
    /// The digest of the ledger, in hexadecimal.
    pub digest: String,
    /// How long ago the leader confirmed that this node is current.
    pub confirmed_age_ms: Option<u64>,
    /// The number of slots of each node, by its id.
    pub slots: BTreeMap<String, usize>,
    /// The nodes that are drained.
    pub drained: Vec<u64>,
    /// The owners of slots.
    pub owners: Vec<SlotOwner>,
    /// The number of slots without an owner.
    pub unowned: usize,
    /// The index of the entry that last assigned slots.
    pub routes_index: u64,
    /// The sessions of edges.
    pub sessions: SessionCounts,
    /// The number of edges that are connected to this node.
    pub edges_connected: u64,
    /// The number of accounts.
    pub accounts: usize,
    /// The counters of this node's issuer.
    pub issuer: IssuerCounts,
    /// The reported units that belong to no known account.
    pub suspense_units: u64,
    /// How often each alarm was raised.
    pub alarms: BTreeMap<String, u64>,
    /// The disk under the data directory.
    pub disk: Disk,
    /// The random id of this cluster, which changes with a restore.
    #[serde(default)]
    pub cluster_id: Option<String>,
    /// The names of the edges of a former cluster that refuse to follow this one.
    #[serde(default)]
    pub waiting_edges: Vec<String>,
    /// For how long this node has been waiting for its disk to finish a sync.
    #[serde(default)]
    pub disk_wait_ms: u64,
    /// On the leader, the nodes that run but do not store its entries. They get no slots.
    #[serde(default)]
    pub stalled_nodes: Vec<u64>,
    /// On the leader, how far the ledger's time is ahead of the clocks, if that is more than five minutes.
    #[serde(default)]
    pub ledger_ahead_ms: Option<u64>,
}

/// A member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Member {
    /// Its id.
    pub node: u64,
    /// The `host:port` of its QUIC listener.
    pub quic: String,
}

/// The transfer of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SnapshotProgress {
    /// The bytes that have arrived.
    pub received_bytes: u64,
    /// The size of the snapshot.
    pub bytes: u64,
    /// True during a transfer.
    pub under_way: bool,
}

/// One start of a node, and the slots that it owns.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SlotOwner {
    /// The node's id.
    pub node: u64,
    /// The number of its start.
    pub boot: u64,
    /// The number of its slots.
    pub slots: usize,
    /// The lowest epoch among them.
    pub epoch_min: u64,
    /// The highest epoch among them.
    pub epoch_max: u64,
}

/// The number of edge sessions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SessionCounts {
    /// The sessions that are open.
    pub open: usize,
    /// The open sessions whose edge is absent.
    pub absent: usize,
    /// All sessions that the ledger remembers.
    pub known: usize,
}

/// The counters of an issuer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct IssuerCounts {
    /// The units that it has granted.
    pub granted_units: u64,
    /// The units in its pools.
    pub pooled_units: u64,
    /// The units that are stranded.
    pub stranded_units: u64,
    /// How often it has recalled units from edges.
    pub recalls: u64,
}

/// The disk under a data directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Disk {
    /// The data directory.
    pub path: String,
    /// The free space.
    pub free_bytes: Option<u64>,
    /// The size of the disk.
    pub total_bytes: Option<u64>,
}

/// A node to add to the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AddNode {
    /// Its id, which no node has had before.
    pub node: u64,
    /// The `host:port` of its QUIC listener.
    pub quic: String,
    /// The reason for the audit log. It may be sent in `X-Tollgate-Reason` instead.
    #[serde(default, skip_serializing_if = "is_default")]
    pub reason: Option<String>,
}

/// A node that was added.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeAdded {
    /// Its id.
    pub node: u64,
    /// The `host:port` of its QUIC listener.
    pub quic: String,
    /// True if it has caught up and votes already.
    pub votes: bool,
}

/// A node that was removed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeRemoved {
    /// Its id.
    pub node: u64,
    /// The voters that remain.
    pub members: Vec<u64>,
}

/// A node that was drained or resumed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeDrained {
    /// Its id.
    pub node: u64,
    /// True if it is drained.
    pub drained: bool,
    /// After a drain: the number of slots that it still has.
    #[serde(default, skip_serializing_if = "is_default")]
    pub slots: Option<usize>,
}

/// The result of an upgrade.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Upgraded {
    /// The cluster version in force.
    pub cluster_version: u32,
    /// 1 if it was raised, and otherwise 0.
    pub changed: u32,
}

/// The result of adopting the edges of a former cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EdgesAdopted {
    /// 0 if the cluster had adopted them before, and otherwise 1.
    pub changed: u32,
}
