//! Keeps the nodes of a cluster working together.
//!
//! Every node regularly asks the leader to [`confirm`] that its replica is current. On the leader,
//! the [`coordinator`] uses those requests to detect failed nodes, to assign slots and to compare
//! the replicas' digests. [`joining`] decides whether a starting node may take part in Raft.

pub mod backups;
pub mod confirm;
pub mod coordinator;
pub(crate) mod drained;
pub mod joining;
pub(crate) mod lineage;
pub(crate) mod versions;
