//! Tests of the whole edge against nodes that speak the real protocol over QUIC on loopback.

#![allow(
    clippy::unwrap_used,
    reason = "helpers of tests, which clippy does not see as such"
)]

mod bounds;
mod golden;
mod hot;
mod hot_path;
mod keys;
mod licensing;
mod lost_sessions;
mod members;
mod new_cluster;
mod seats;
mod sessions;
mod world;
