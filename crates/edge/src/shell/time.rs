//! The timers of requests that wait. They are tokio's, unless the simulator runs the edge.

use std::time::Duration;
pub(crate) use tokio::time::Instant;

pub(crate) fn now() -> Instant {
    #[cfg(feature = "simulation")]
    if let Some(now) = simulated::now() {
        return now;
    }
    Instant::now()
}

/// Returns the result of `future`, or `None` if it has none by `deadline`.
pub(crate) async fn timeout_at<F: Future>(deadline: Instant, future: F) -> Option<F::Output> {
    #[cfg(feature = "simulation")]
    if simulated::now().is_some() {
        return simulated::timeout_at(deadline, future).await;
    }
    tokio::time::timeout_at(deadline, future).await.ok()
}

/// Returns the result of `future`, or `None` if it has none within `limit`.
pub(crate) async fn timeout<F: Future>(limit: Duration, future: F) -> Option<F::Output> {
    match now().checked_add(limit) {
        Some(deadline) => timeout_at(deadline, future).await,
        None => Some(future.await),
    }
}

pub(crate) async fn sleep(duration: Duration) {
    timeout(duration, std::future::pending::<()>()).await;
}

#[cfg(feature = "simulation")]
pub(crate) mod simulated {
    //! Timers in simulated time. They wake nobody. Whoever polls a future asks for its next deadline.

    use super::{Duration, Instant};
    use crate::base::clock::simulated;
    use std::cell::Cell;
    use std::sync::LazyLock;
    use std::task::Poll;

    /// The instant that stands for the zero of every simulated clock.
    static ZERO: LazyLock<Instant> = LazyLock::new(Instant::now);

    thread_local! {
        static DEADLINE: Cell<Duration> = const { Cell::new(Duration::MAX) };
    }

    pub(super) fn now() -> Option<Instant> {
        Some(*ZERO + Duration::from_nanos(simulated::get()?.nanos))
    }

    /// The earliest deadline that a future has waited for since the last call, by the simulated clock.
    pub(crate) fn take_deadline() -> Duration {
        DEADLINE.replace(Duration::MAX)
    }

    pub(super) async fn timeout_at<F: Future>(deadline: Instant, future: F) -> Option<F::Output> {
        let mut future = std::pin::pin!(future);
        let poll = std::future::poll_fn(|context| match future.as_mut().poll(context) {
            Poll::Ready(result) => Poll::Ready(Some(result)),
            Poll::Pending if now() >= Some(deadline) => Poll::Ready(None),
            Poll::Pending => {
                DEADLINE.set(DEADLINE.get().min(deadline - *ZERO));
                Poll::Pending
            }
        });
        poll.await
    }
}
