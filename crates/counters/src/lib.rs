//! The lock-free counters from which a check takes its units.
//!
//! * [`QuotaCell`] holds the units that are leased to this edge.
//! * [`RateCell`] is the edge's share of a rate, and [`PermitCell`] its share of a concurrency
//!   limit. [`Contacts`] says when those shares expire.
//! * [`UsageCell`] counts the admitted units of one meter.
//! * [`take_all`] and [`take_limits`] take from several cells, all or none.
//! * [`FlatMap`] is the map in which a check finds its cells.
//!
//! The crate knows nothing about accounts, leases, windows, clocks or messages. It only guarantees
//! that no unit is lost or counted twice. A check never waits, allocates or counts references here.
//!
//! # Threads
//! Checks run on any thread. They call [`take_all`] for quotas alone or [`take_limits`] otherwise,
//! then [`UsageCell::add`], and [`PermitCell::release`] when the request ends. One thread at a time
//! per cell, the **driver**, calls [`QuotaCell::deposit`], [`QuotaCell::withdraw`],
//! [`QuotaCell::read`], [`RateCell::replace`], [`RateCell::void`], [`PermitCell::grant`] and
//! [`Contacts::extend`].
//!
//! # Invariant of a quota cell
//! `deposited = free + used + withdrawn + units held by running checks`. `used` grows only by the
//! cost of checks that all their limits admitted, and never falls. [`RateCell`] and [`PermitCell`]
//! document their own invariants.
//!
//! # Memory ordering
//! `free` and permits are `Relaxed` throughout, because the atomicity of each step is enough to
//! conserve them. `used` is written with `Release` and read with `Acquire`, so a thread that reads
//! it and then `free` never counts a unit twice. A rate cell publishes its shares and the times of
//! its checks in the same way. Nothing uses `SeqCst`, because nothing needs an order across cells
//! and loom would treat it as `AcqRel`. `// ORDERING:` comments name the loom model in `tests/`
//! that fails if the ordering is weakened.
//!
//! Start with `quota.rs` and `take.rs`, then read `share.rs` and `rate.rs`.
//!
//! This crate is internal. Applications use `tollgate-edge`, which re-exports the types they need.

// Clippy and `cargo xtask docs` still see the items, so that their documentation is checked.
#![cfg_attr(not(any(clippy, internal_docs)), doc(hidden))]

mod block;
mod contacts;
mod flat_map;
mod limits;
mod permit;
#[cfg(loom)]
#[macro_use]
pub mod planted;

mod quota;
mod rate;
mod share;
mod shared;
mod sync;
mod take;
mod usage;

pub use block::{CellBlock, LimitBlock, QUOTAS_PER_BLOCK, RATES_PER_BLOCK, USAGES_PER_BLOCK};
pub use contacts::{Contacts, MAX_TTL_NS, PLACES, Place};
pub use flat_map::{FlatKey, FlatMap};
pub use limits::{LimitShort, RATES_MAX, TakePermits, TakeRate, hold_limits, take_limits};
pub use permit::{MAX_PERMITS, PermitCell, PermitReading, PermitShort};

pub use quota::{MAX_HELD, Overfull, QuotaCell, QuotaReading, Short};
pub use rate::{InHand, RateCell, RateReading, RateShort};
pub use share::{CellShare, MAX_CAP, MAX_REFILLED_CAP};
pub use shared::{CellRef, PermitRef, RateRef, UsageRef};
pub use take::{RefusingCell, Take, look_all, take_all};
pub use usage::UsageCell;
