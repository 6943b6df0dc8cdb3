//! The state machines of a node. They do no I/O and are told the time, so `tollgate-node` can run them
//! on tokio and the simulator in virtual time.
//!
//! | machine | job |
//! |---|---|
//! | [`service::Service`] | Serves the connections of edges, and drives the issuer and the divider. |
//! | [`cluster::confirmer::Confirmer`] | Asks the leader to confirm that the replica is current. |
//! | [`cluster::coordinator::Coordinator`] | On the leader, detects failed nodes, assigns slots and advances ledger time. |
//!
//! This crate is internal. Applications use `tollgate-edge`, which re-exports the types they need.

// Clippy and `cargo xtask docs` still see the items, so that their documentation is checked.
#![cfg_attr(not(any(clippy, internal_docs)), doc(hidden))]

/// Runs a block only while the simulator has switched on this fault of [`tollgate_core::planted`]. The
/// code around it is correct and unconditional, so a reader can skip every `planted!`.
macro_rules! planted {
    ($name:ident, $wrong:block) => {
        if tollgate_core::planted::$name() $wrong
    };
}

pub mod cluster;
pub mod issuing;
pub mod output;
pub mod raft;
pub mod service;
pub mod view;
