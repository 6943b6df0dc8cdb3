//! Runs the asynchronous part of a command.

use super::output::Failure;
use std::pin::Pin;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};

/// How long the threads of a finished command get to end.
const SHUTDOWN_WAIT: Duration = Duration::from_secs(1);

/// The runtimes that [`start_apart`] has created.
static APART: Mutex<Vec<Runtime>> = Mutex::new(Vec::new());

/// Runs `work` on a new runtime. It must await everything that has to finish before the exit.
pub(crate) fn on_runtime<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let mut result = None;
    block_on(Box::pin(async { result = Some(work.await) }))?;
    result.expect("the work has run to its end")
}

/// This is not generic, so that tokio's schedulers are compiled once and not again for every command.
fn block_on(work: Pin<Box<dyn Future<Output = ()> + '_>>) -> Result<(), Failure> {
    let runtime = Runtime::new().map_err(Failure::failed)?;
    runtime.block_on(work);
    // Dropping the runtime would wait for every abandoned DNS lookup, since none can be cancelled.
    let apart = std::mem::take(&mut *APART.lock().unwrap_or_else(PoisonError::into_inner));
    for runtime in std::iter::once(runtime).chain(apart) {
        runtime.shutdown_timeout(SHUTDOWN_WAIT);
    }
    Ok(())
}

/// Runs `start` on a runtime of its own, where the tasks that it spawns run until the command ends.
///
/// Tasks that pass each message along a chain are cheapest on one thread, because a runtime with idle
/// workers wakes one of them at almost every step.
pub(crate) async fn start_apart<T: Send + 'static>(
    name: &str,
    threads: usize,
    start: impl Future<Output = T> + Send + 'static,
) -> Result<T, Failure> {
    let mut builder = Builder::new_multi_thread();
    let runtime = builder
        .worker_threads(threads)
        .thread_name(name)
        .enable_all()
        .build()
        .map_err(Failure::failed)?;
    let started = runtime.spawn(start);
    APART
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .push(runtime);
    started.await.map_err(Failure::failed)
}
