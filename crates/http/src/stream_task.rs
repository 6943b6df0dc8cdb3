//! The task of one HTTP/2 stream, which can be ended from outside.
//!
//! hyper offers no way to reset a stream whose response is waiting for its client to read.

use std::sync::{Arc, OnceLock};
use tokio::task::AbortHandle;

tokio::task_local! {
    static CURRENT: StreamReset;
}

/// Resets one stream by ending its task.
#[derive(Clone, Default)]
pub struct StreamReset(Arc<OnceLock<AbortHandle>>);

impl StreamReset {
    /// The stream that this task is answering. Returns `None` for a request of HTTP/1.1.
    #[must_use]
    pub fn of_this_task() -> Option<Self> {
        CURRENT.try_with(Self::clone).ok()
    }

    /// Drops the response, and tells the client that the stream is cancelled.
    pub fn reset(&self) {
        if let Some(task) = self.0.get() {
            task.abort();
        }
    }
}

/// Runs the tasks of hyper's streams.
#[derive(Clone, Copy)]
pub(crate) struct StreamExecutor;

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for StreamExecutor {
    fn execute(&self, stream: F) {
        let reset = StreamReset::default();
        let task = tokio::spawn(CURRENT.scope(reset.clone(), stream));
        reset.0.get_or_init(|| task.abort_handle());
    }
}
