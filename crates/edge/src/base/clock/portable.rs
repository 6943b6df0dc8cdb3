//! The clock on systems other than Linux. It is also compiled for the tests on Linux.
//!
//! * On Apple's systems it is `CLOCK_MONOTONIC`, which by their clock_gettime(3) keeps counting
//!   during sleep. `Instant` reads `CLOCK_UPTIME_RAW` there, which does not.
//! * On Windows it is `Instant`, which reads `QueryPerformanceCounter`. Microsoft's "Acquiring
//!   high-resolution time stamps" says that this counter includes standby and hibernation.
//! * Everywhere else it is `Instant` too, and may stop during a suspend. `docs/guarantees.md`
//!   states the consequence under "Platforms".

use tollgate_core::base::time::Mono;

#[cfg(target_vendor = "apple")]
pub(super) use clock_monotonic_nanos as nanos;
#[cfg(not(target_vendor = "apple"))]
pub(super) use instant_nanos as nanos;

/// The time in milliseconds.
#[inline]
pub(super) fn now() -> Mono {
    Mono(nanos() / 1_000_000)
}

/// The same as [`now`], because these systems have no coarse clock that reveals a suspend.
#[inline]
pub(super) fn of_checks() -> Mono {
    now()
}

#[cfg(any(target_vendor = "apple", all(test, unix)))]
#[inline]
pub(super) fn clock_monotonic_nanos() -> u64 {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::Monotonic);
    time.tv_sec.cast_unsigned() * 1_000_000_000 + time.tv_nsec.cast_unsigned()
}

#[cfg(any(not(target_vendor = "apple"), test))]
#[inline]
pub(super) fn instant_nanos() -> u64 {
    use std::sync::LazyLock;
    use std::time::{Duration, Instant};

    /// The first reading. It is not zero, because the driver uses `Mono(0)` for "long ago".
    const FIRST_READING: Duration = Duration::from_secs(24 * 60 * 60);
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    u64::try_from((FIRST_READING + START.elapsed()).as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::{Duration, Instant};

    fn assert_counts_nanoseconds(clock: fn() -> u64) {
        const PAUSE: Duration = Duration::from_millis(20);
        const TOLERANCE: Duration = Duration::from_millis(1);
        let began = Instant::now();
        let first = clock();
        std::thread::sleep(PAUSE);
        let counted = Duration::from_nanos(clock() - first);
        assert!(counted + TOLERANCE >= PAUSE, "{counted:?}");
        assert!(counted <= began.elapsed() + TOLERANCE, "{counted:?}");
    }

    #[test]
    fn each_clock_counts_nanoseconds() {
        assert_counts_nanoseconds(instant_nanos);
        #[cfg(unix)]
        assert_counts_nanoseconds(clock_monotonic_nanos);
    }

    #[test]
    fn time_zero_is_long_ago_at_the_first_reading() {
        assert!(Duration::from_nanos(instant_nanos()) > Duration::from_secs(60 * 60));
    }

    #[test]
    fn the_clock_of_checks_is_exact() {
        let (before, read, after) = (nanos() / 1_000_000, of_checks(), now());
        assert!(Mono(before) <= read && read <= after);
    }
}
