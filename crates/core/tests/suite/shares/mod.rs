//! Tests that drive the divider or the sharer directly. The scenarios with whole clusters are in
//! `jepsen/tests/suite/rates`.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod crowd;
mod issuer;
mod sharer;
