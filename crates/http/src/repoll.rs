//! Keeps a request on the thread that has read it.
//!
//! hyper wakes its own task when it passes a request's body to the handler. tokio treats that as a
//! yield and wakes a second worker, which finds nothing to do. Under light load that doubles the
//! wake-ups of a server.

use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Wake, Waker};

/// After this many polls in a row, other tasks get their turn.
const POLLS_MAX: usize = 4;

enum State {
    Polling,
    Woken,
    Waiting(Waker),
}

/// The waker that the inner future gets. It passes a wake-up on only while the task is waiting.
struct Relay(Mutex<State>);

impl Relay {
    fn replace(&self, next: State) -> State {
        std::mem::replace(
            &mut self.0.lock().unwrap_or_else(PoisonError::into_inner),
            next,
        )
    }
}

impl Wake for Relay {
    fn wake(self: Arc<Self>) {
        if let State::Waiting(task) = self.replace(State::Woken) {
            task.wake();
        }
    }
}

/// Runs `future`, and polls it again at once if it is woken while it is being polled.
pub(crate) fn repolling<F: Future>(mut future: Pin<&mut F>) -> impl Future<Output = F::Output> {
    let relay = Arc::new(Relay(Mutex::new(State::Polling)));
    let waker = Waker::from(relay.clone());
    std::future::poll_fn(move |task| {
        for _ in 0..POLLS_MAX {
            relay.replace(State::Polling);
            let polled = future.as_mut().poll(&mut Context::from_waker(&waker));
            let waiting = || State::Waiting(task.waker().clone());
            if polled.is_ready() || matches!(relay.replace(waiting()), State::Polling) {
                return polled;
            }
        }
        task.waker().wake_by_ref();
        Poll::Pending
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::pin::pin;

    /// Polls a future once, and calls `then`. Returns whether it is ready, and whether its task was woken.
    fn poll_once(future: impl Future, then: impl FnOnce()) -> (bool, bool) {
        let (task, future) = (Arc::new(Relay(Mutex::new(State::Polling))), pin!(future));
        let mut future = pin!(repolling(future));
        let polled = future
            .as_mut()
            .poll(&mut Context::from_waker(&task.clone().into()));
        then();
        (
            polled.is_ready(),
            matches!(task.replace(State::Polling), State::Woken),
        )
    }

    fn waking_itself(times: usize) -> impl Future {
        let mut times = 0..times;
        std::future::poll_fn(move |context| {
            context.waker().wake_by_ref();
            times.next().map_or(Poll::Ready(()), |_| Poll::Pending)
        })
    }

    #[test]
    fn only_a_later_wake_up_or_a_long_series_reaches_the_task() {
        assert_eq!(
            poll_once(waking_itself(POLLS_MAX - 1), || ()),
            (true, false)
        );
        assert_eq!(poll_once(waking_itself(POLLS_MAX), || ()), (false, true));
        let (sender, mut receiver) = tokio::sync::oneshot::channel::<()>();
        assert_eq!(poll_once(&mut receiver, || ()), (false, false));
        assert_eq!(poll_once(receiver, || drop(sender)), (false, true));
    }
}
