//! The integration tests of the core. They share one binary, so the crate is linked only once.

mod catalog;
#[path = "../common/mod.rs"]
mod common;
mod credits;
mod found_by_simulation;
mod ledger;
mod protocol;
mod routes;
mod shares;
mod windows;
