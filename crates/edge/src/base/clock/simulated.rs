//! A clock that the simulator sets. It replaces the system's clock on the thread that sets it.

use std::cell::Cell;
use tollgate_core::base::time::Mono;

/// What the clocks of a simulated edge show.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SimulatedTime {
    pub(crate) nanos: u64,
    /// The time that checks have read. It is earlier if the process was paused within a check.
    pub(crate) of_checks: Mono,
}

thread_local! {
    static TIME: Cell<Option<SimulatedTime>> = const { Cell::new(None) };
}

/// The simulated time, if this thread is running a simulated edge.
pub(crate) fn get() -> Option<SimulatedTime> {
    TIME.get()
}

/// Runs `work` at a simulated time.
pub(crate) fn at<R>(time: SimulatedTime, work: impl FnOnce() -> R) -> R {
    let before = TIME.replace(Some(time));
    let result = work();
    TIME.set(before);
    result
}
