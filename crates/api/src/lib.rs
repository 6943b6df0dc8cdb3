//! The request and response types of the admin API.
//!
//! The node serves these types and generates its OpenAPI document from them, and the command line
//! uses them as a client. They are separate from the stored records, which are frozen, and
//! [`stored`] converts those. Doc comments in this crate become the descriptions in the document, so
//! they are written for users.
//!
//! This crate is internal. Applications use `tollgate-edge`, which re-exports the types they need.

// Clippy and `cargo xtask docs` still see the items, so that their documentation is checked.
#![cfg_attr(not(any(clippy, internal_docs)), doc(hidden))]

pub mod access;
pub mod backup;
pub mod catalog;
pub mod cluster;
pub mod common;
pub mod delivery;
pub mod ledger;
pub mod schema;
pub mod statements;
pub mod stored;
pub mod support;
pub mod traffic;
pub mod usage;
