//! Chaos tests on real processes: three servers and two edges under HTTP load, with seeded faults.
//! The verdict depends only on what clients were told and on the final state of the cluster.
//!
//! [`plan`] chooses the faults, [`history`] and [`evidence`] record what happened, and [`checker`]
//! decides whether the promises held. These four use no product code. [`workload`] defines the
//! customers. The modules that drive the processes need the `chaos` feature. Start with
//! `docs/internals/testing.md`, then read `plan.rs`.
//!
//! `campaign` is a second runner, for long runs in which faults of many kinds overlap.

#[cfg(feature = "chaos")]
pub mod campaign;
#[cfg(feature = "chaos")]
pub mod changes;
pub mod checker;
#[cfg(feature = "chaos")]
pub mod clients;
#[cfg(feature = "chaos")]
pub mod cluster;
pub mod evidence;
pub mod history;
pub mod kept;
#[cfg(feature = "chaos")]
pub mod nemesis;
pub mod plan;
#[cfg(feature = "chaos")]
pub mod run;
#[cfg(feature = "chaos")]
pub mod scenarios;
#[cfg(feature = "chaos")]
pub mod strangers;
pub mod workload;
