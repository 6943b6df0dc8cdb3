//! The monotonic clock that all decisions use.
//!
//! The clock must keep counting while the machine is suspended. Otherwise a cache that went stale
//! during a suspend would look fresh. `linux.rs` and `portable.rs` choose such a clock for each
//! system. [`now`] is exact and is what the driver is told. On Linux, [`of_checks`] costs a third as
//! much, but may be up to [`LATE_MS`] late.

#[cfg(any(target_os = "linux", target_os = "android"))]
mod linux;
#[cfg(any(test, not(any(target_os = "linux", target_os = "android"))))]
mod portable;
#[cfg(feature = "simulation")]
pub(crate) mod simulated;

#[cfg(any(target_os = "linux", target_os = "android"))]
use linux as system;
#[cfg(not(any(target_os = "linux", target_os = "android")))]
use portable as system;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tollgate_core::base::time::Mono;

/// How far [`of_checks`] may lag behind [`now`], in ms. Code that compares it with a strict
/// deadline must move the deadline forward by this much.
///
/// A kernel tick is at most 10 ms, because HZ is at least 100. The processor that handles the tick
/// may stall, but since Linux 5.18 another one takes over after five missed ticks.
pub(crate) const LATE_MS: u64 = 60;

/// Where an edge reads the time of its decisions. Rates always refill by [`nanos`].
#[derive(Clone)]
pub(crate) enum Clock {
    System,
    /// A time in ms that a test sets.
    Manual(Arc<AtomicU64>),
}

impl Clock {
    /// The exact time.
    pub(crate) fn now(&self) -> Mono {
        match self {
            Self::System => now(),
            Self::Manual(ms) => Mono(ms.load(Ordering::Relaxed)),
        }
    }

    /// The time for a check, which may be [`LATE_MS`] late.
    #[inline]
    pub(crate) fn of_checks(&self) -> Mono {
        match self {
            Self::System => of_checks(),
            Self::Manual(_) => self.now(),
        }
    }
}

/// Milliseconds since an arbitrary moment in the past, including time in suspend.
#[inline]
pub(crate) fn now() -> Mono {
    #[cfg(feature = "simulation")]
    if let Some(time) = simulated::get() {
        return Mono(time.nanos / 1_000_000);
    }
    system::now()
}

/// Like [`now`], in nanoseconds. Rates need this exact time, because a late reading would let them
/// admit too much.
#[inline]
pub(crate) fn nanos() -> u64 {
    #[cfg(feature = "simulation")]
    if let Some(time) = simulated::get() {
        return time.nanos;
    }
    system::nanos()
}

/// Like [`now`], but may be [`LATE_MS`] late if that is cheaper.
#[inline]
pub(crate) fn of_checks() -> Mono {
    #[cfg(feature = "simulation")]
    if let Some(time) = simulated::get() {
        return time.of_checks;
    }
    system::of_checks()
}
