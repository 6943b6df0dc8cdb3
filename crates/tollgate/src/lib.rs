//! The library behind the `tollgate` binary.
//!
//! It contains the command line and everything that prints. The protocol itself is implemented by
//! the node and edge crates. The modules are layers, listed here from the bottom up:
//!
//! * [`logs`] reads web server access logs.
//! * [`cli`] defines the arguments, the output and the exit codes.
//! * [`admin`] is the client of the admin API.
//! * [`harness`] runs a local cluster and sends checks to it.
//! * [`chaos`] tests a cluster under faults and writes the report.
//! * [`commands`] has one module for each command.
//! * [`program`] is the entry point.
//!
//! Two imports point upwards. [`cli::args`] names the options of `dev` and `init`, which are
//! defined with those commands, and [`harness::local_cluster`] uses [`commands::certs`].
//!
//! This crate is internal. Applications use `tollgate-edge`, which re-exports the types they need.

// Clippy and `cargo xtask docs` still see the items, so that their documentation is checked.
#![cfg_attr(not(any(clippy, internal_docs)), doc(hidden))]

pub mod admin;
pub mod chaos;
pub mod cli;
pub mod commands;
pub mod harness;
pub mod logs;
pub mod program;

// The paths under which these modules were released.
pub use admin::{client as admin_client, diff as difference, responses as watch};
pub use cli::{args, audit_file, host, output};
pub use harness::{load, local_cluster};
pub use logs::{interner as subjects, parser as access_log, subject_field as by};
