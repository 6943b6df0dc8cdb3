//! Keeps Raft's heartbeats going while a task waits for the ledger or applies a large change.
//!
//! A node may have only one thread for both, and would lose its leadership after a pause of 400 ms.

use std::sync::{LockResult, TryLockError, TryLockResult};
use tokio::runtime::{Handle, RuntimeFlavor};

/// Does work that may take long, after moving the runtime's other tasks to another thread.
pub(crate) fn aside<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        _ => work(),
    }
}

/// Returns the guard of an attempt to take a lock, or waits for the lock [aside].
pub(crate) fn lock<G>(
    attempt: TryLockResult<G>,
    wait: impl FnOnce() -> LockResult<G>,
) -> LockResult<G> {
    attempt.or_else(|error| match error {
        TryLockError::Poisoned(poisoned) => Err(poisoned),
        TryLockError::WouldBlock => aside(wait),
    })
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, RwLock, mpsc};
    use std::time::Duration;

    #[test]
    fn the_only_worker_runs_other_tasks_while_one_waits_for_a_lock() {
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        let runtime = builder.worker_threads(1).build().unwrap();
        let (ledger, (beat, heard)) = (Arc::new(RwLock::new(())), mpsc::channel());
        let (_writer, ledger) = (ledger.write().unwrap(), ledger.clone());
        runtime.spawn(async move {
            tokio::spawn(async move { beat.send(()) });
            drop(super::lock(ledger.try_read(), || ledger.read()));
        });
        assert_eq!(heard.recv_timeout(Duration::from_secs(30)), Ok(()));
    }
}
