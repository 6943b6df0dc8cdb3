//! What the state machines know of Raft.

use std::collections::{BTreeMap, BTreeSet};
use tollgate_core::base::ids::NodeId;

/// Where Raft stands, as this node knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RaftStatus {
    /// Raft's term.
    pub term: u64,
    /// The leader of this term, once known.
    pub leader: Option<NodeId>,
    /// Whether this node is it.
    pub is_leader: bool,
    /// The voters of the newest membership known.
    pub voters: BTreeSet<NodeId>,
    /// Index of the last entry in the log.
    pub last_index: u64,
    /// Index of the first one: those before it are in a snapshot only.
    pub first_index: u64,
    /// Index of the last entry known to be agreed on.
    pub committed_index: u64,
    /// On the leader, the index of the last entry that each node has stored.
    pub stored: BTreeMap<NodeId, u64>,
}

/// Why a command has no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// The command was certainly not accepted, because no leader is known or reachable. It is safe
    /// to repeat.
    #[error("the command was not accepted: {0}; send it again")]
    NotTaken(String),
    /// The command may have been applied or may still be. Repeat it only if it is idempotent.
    #[error("the outcome of the command is unknown: {0}; it is safe to send it again")]
    UnknownFate(String),
    /// It is too large for a log entry.
    #[error("the command has {found} bytes, expected at most {limit}: split it")]
    TooLarge {
        /// Bytes of the command.
        found: usize,
        /// The bound.
        limit: usize,
    },
    /// The node stops.
    #[error("the node is shutting down: use another node")]
    Stopped,
}
