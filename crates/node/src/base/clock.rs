//! The node's clocks. The pure state machines never read a clock, so their drivers pass in these
//! values.
//!
//! [`mono`] uses a clock that keeps running during suspend, unlike `std`'s `Instant`.
//! [`wall`] is used only to advance ledger time, and no guarantee depends on it directly.

use rustix::time::{ClockId, clock_gettime};
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tollgate_core::base::time::{LedgerTime, Mono};

#[cfg(any(target_os = "linux", target_os = "android"))]
const MONOTONIC: ClockId = ClockId::Boottime;
/// On macOS this clock keeps counting during sleep (see its clock_gettime(3)). On other systems it
/// may stop.
#[cfg(not(any(target_os = "linux", target_os = "android")))]
const MONOTONIC: ClockId = ClockId::Monotonic;

/// Milliseconds since the machine started, suspend included.
#[must_use]
pub fn mono() -> Mono {
    let now = clock_gettime(MONOTONIC);
    let seconds = u64::try_from(now.tv_sec).unwrap_or(0);
    let millis = u64::try_from(now.tv_nsec / 1_000_000).unwrap_or(0);
    Mono(seconds.saturating_mul(1000).saturating_add(millis))
}

/// Waits until [`mono`] shows `due`. After a suspend, that may end late.
pub(crate) async fn sleep_until(due: Mono) {
    tokio::time::sleep(Duration::from_millis(due.since_ms(mono()))).await;
}

/// How far [`wall`] is ahead of the system's clock, in ms.
static AHEAD_MS: AtomicI64 = AtomicI64::new(0);

/// Shifts this process's wall clock by `ahead_ms`, which may be negative, to simulate a wrong
/// clock.
pub fn shift_wall(ahead_ms: i64) {
    AHEAD_MS.store(ahead_ms, Ordering::Relaxed);
}

/// Milliseconds since 1970 by the system's wall clock; 0 for one set before that.
#[must_use]
pub fn wall() -> LedgerTime {
    let since = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    let ms = u64::try_from(since.as_millis()).unwrap_or(u64::MAX);
    LedgerTime(ms.saturating_add_signed(AHEAD_MS.load(Ordering::Relaxed)))
}
