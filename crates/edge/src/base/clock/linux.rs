//! The clock on Linux. It reads `CLOCK_BOOTTIME`, because `Instant` stops during a suspend there.

use rustix::time::{ClockId, Timespec, clock_gettime};
use std::cell::Cell;
use tollgate_core::base::time::Mono;

thread_local! {
    /// The kernel tick that this thread saw last, and the exact time that it read then.
    static LAST: Cell<(i64, i64, Mono)> = const { Cell::new((0, 0, Mono(0))) };
}

/// Milliseconds since the machine started, including time in suspend.
#[inline]
pub(super) fn now() -> Mono {
    millis(clock_gettime(ClockId::Boottime))
}

/// Nanoseconds since the machine started, including time in suspend. Rates need this exact time,
/// because a late reading would let them admit too much.
#[inline]
pub(super) fn nanos() -> u64 {
    let time = clock_gettime(ClockId::Boottime);
    time.tv_sec.cast_unsigned() * 1_000_000_000 + time.tv_nsec.cast_unsigned()
}

/// Like [`now`], but reads the exact clock only once per kernel tick.
///
/// The tick comes from the coarse wall clock. Unlike the coarse monotonic clock, it jumps after a
/// suspend before any thread runs, so a reading from before the suspend is never reused. Only a
/// change of the tick matters, so setting the wall clock does no harm.
#[inline]
pub(super) fn of_checks() -> Mono {
    let tick = clock_gettime(ClockId::RealtimeCoarse);
    let (seconds, nanos, then) = LAST.get();
    if (seconds, nanos) == (tick.tv_sec, tick.tv_nsec) {
        return then;
    }
    read_anew(tick)
}

#[cold]
fn read_anew(tick: Timespec) -> Mono {
    // The time is read after the tick, so it is never older than the tick.
    let now = now();
    LAST.set((tick.tv_sec, tick.tv_nsec, now));
    now
}

#[inline]
fn millis(time: Timespec) -> Mono {
    Mono(time.tv_sec.cast_unsigned() * 1000 + time.tv_nsec.cast_unsigned() / 1_000_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_clock_of_checks_follows_the_exact_one_and_never_leads() {
        let mut last = Mono(0);
        for _ in 0..5 {
            let read = of_checks();
            assert!(last <= read, "it only moves forward");
            assert!(read <= now(), "behind the exact one");
            last = read;
            let (seconds, nanos, _) = LAST.get();
            loop {
                let tick = clock_gettime(ClockId::RealtimeCoarse);
                if (tick.tv_sec, tick.tv_nsec) != (seconds, nanos) {
                    break;
                }
                std::hint::spin_loop();
            }
            let began = now();
            assert!(of_checks() >= began, "a new tick is read anew");
        }
    }
}
