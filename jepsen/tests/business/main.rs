//! Tests of the schedule and the checker of chaos campaigns. They start no cluster.
#![allow(
    clippy::unwrap_used,
    reason = "a test that cannot go on fails by panicking"
)]

mod checker;
mod schedule;
