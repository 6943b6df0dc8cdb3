//! Tollgate's pure core: the data model and the protocol, written as state machines that are given
//! their inputs and the time.
//!
//! Nothing in this crate reads a clock, generates a random number, does I/O or depends on the order
//! of a hash map. The same code therefore runs in servers, in the simulator and in property tests.
//!
//! The modules are layers. Each one imports only from those listed before it, and a test enforces
//! this.
//!
//! | module | contents |
//! |---|---|
//! | [`planted`] | deliberate faults that the simulator must catch |
//! | [`base`] | ids, time, hashing and the replicated table |
//! | [`model`] | accounts, plans, keys, calendars and rates |
//! | [`protocol`] | log commands, network messages and audit entries |
//! | [`catalog`] | the stored plans, customers, licenses and keys, and the catalog file |
//! | [`ledger`] | the replicated state machine |
//! | [`quota`] | leasing quota units to edges and reporting usage |
//! | [`shares`] | dividing rates and permits between edges |
//! | [`cluster`] | slot placement and the leader's clock |
//! | [`backtest`] | replaying an access log against plans |
//!
//! Read [`ledger`] first, then [`quota::issuer`], then [`quota::lessee`]. The glossary is in
//! `docs/concepts.md`, and the invariants are listed in `docs/internals/ARCHITECTURE.md`.
//!
//! This crate is internal. Applications use `tollgate-edge`, which re-exports the types they need.

// Clippy and `cargo xtask docs` still see the items, so that their documentation is checked.
#![cfg_attr(not(any(clippy, internal_docs)), doc(hidden))]

pub mod backtest;
pub mod base;
pub mod catalog;
pub mod cluster;
pub mod ledger;
pub mod model;
pub mod planted;
pub mod protocol;
pub mod quota;
pub mod shares;

// Released programs use these short paths, so they stay. This workspace uses only the full paths.
pub use base::{digest, duration, hex, ids, table, tagged, time};
pub use catalog::file;
pub use cluster::{guarded_clock, placement};
pub use ledger::admin;
pub use model::{
    account, calendar, credential, identity, key_details, rate, routes, share, subject, tariff,
    terms,
};
pub use protocol::{audit, cluster_info, command, credit, message, version};
pub use quota::{issuer, lessee, reporter};
pub use shares::{divider, drift, sharer};
