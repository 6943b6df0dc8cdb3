//! A Tollgate node. It keeps a replica of the ledger with openraft and sled, and serves edges over
//! QUIC.
//!
//! This crate contains the cluster's disk, clock and network code. The decisions about units are
//! made in `tollgate_core`, and its tasks run the state machines of `tollgate_node_core`.
//! To learn the crate, read [`storage`] for how a write becomes durable,
//! then [`raft`] for how it is committed, then [`server`] for how the parts are started.
//!
//! The entry points return boxed futures, because an `async fn` would be compiled again, together
//! with openraft, in every crate that awaits it.
//!
//! This crate is internal. Applications use `tollgate-edge`, which re-exports the types they need.

// Clippy and `cargo xtask docs` still see the items, so that their documentation is checked.
#![cfg_attr(not(any(clippy, internal_docs)), doc(hidden))]

#[cfg(not(unix))]
compile_error!(
    "a Tollgate node needs Linux or macOS; only the edge and its adapters build on Windows"
);

pub mod admin;
pub mod base;
mod billing;
pub mod cluster;
pub mod config;
mod delivery;
pub mod issuer;
pub mod machine;
pub mod raft;
pub mod raft_types;
pub mod server;
pub mod service;
pub mod storage;

// The paths under which these modules were released. This workspace uses only the full paths.
pub use base::{clock, fatal, pepper};
pub use cluster::{confirm, coordinator, joining};
pub use issuer::{self as issuer_task, outgoing};
pub use raft::{consensus, members};
pub use raft_types::batch;
pub use tollgate_node_core::cluster::{digest_check as digests, failure_detector as detector};
