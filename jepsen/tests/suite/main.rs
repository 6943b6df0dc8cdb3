//! The integration tests of the simulator and the chaos runner. They share one binary.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

#[cfg(feature = "chaos")]
mod chaos_checker;
#[cfg(feature = "chaos")]
mod chaos_schedule;
mod edge;
mod limiter;
mod rates;
mod sim;
mod sim_planted;
