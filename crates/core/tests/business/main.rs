//! The ledger's tests of statements, deliveries, tokens, approvals and sign-ups.

#![allow(
    clippy::unwrap_used,
    clippy::panic,
    reason = "helpers of tests, which clippy does not see as such"
)]

mod access;
mod approval_effects;
#[path = "../common/mod.rs"]
mod common;
mod dated_reports;
mod delivery;
mod direct_reports;
mod idempotency;
mod memory;
mod portal;
mod resources;
mod restore;
mod schedules;
mod statements;
