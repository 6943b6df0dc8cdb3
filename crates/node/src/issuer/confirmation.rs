//! Shares the proofs that this node's replica is current.
//!
//! [`crate::cluster::confirm`] obtains them. The issuer's task and the admin API read them here.

use std::sync::{Mutex, MutexGuard, PoisonError};
use tokio::sync::watch;
use tollgate_core::base::time::Mono;
use tollgate_node_core::view::{Confirmed, Proofs};

/// This node's proofs, and the progress of its replica.
pub(crate) struct Confirmation {
    proofs: Mutex<Proofs>,
    applied: watch::Receiver<Option<u64>>,
}

impl Confirmation {
    pub(crate) fn new(applied: watch::Receiver<Option<u64>>) -> Self {
        Self {
            proofs: Mutex::default(),
            applied,
        }
    }

    pub(crate) fn proofs(&self) -> MutexGuard<'_, Proofs> {
        self.proofs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// What is proved of the replica as it is now.
    pub(crate) fn newest(&self) -> Confirmed {
        let applied = *self.applied.borrow();
        self.proofs().of_replica(applied)
    }

    /// See [`Confirmed::age_ms`].
    pub(crate) fn age_ms(&self, now: Mono) -> Option<u64> {
        self.newest().age_ms(now)
    }
}

/// Waits until `look` finds something in the replica. It is called now, and again whenever
/// `applied` advances.
///
/// `applied.wait_for` cannot be used, because it holds the channel's lock while `look` locks the
/// replica. Other tasks take the two locks in the opposite order (`Confirmation::newest`), which
/// deadlocks once a writer waits for each.
pub async fn find<T>(
    mut applied: watch::Receiver<Option<u64>>,
    mut look: impl FnMut() -> Option<T>,
) -> T {
    loop {
        // This comes before `look`, so that an entry that is applied meanwhile ends the wait.
        applied.mark_unchanged();
        if let Some(found) = look() {
            return found;
        }
        if applied.changed().await.is_err() {
            // The sender is dropped only when the node stops, which also ends the waiting task.
            std::future::pending::<()>().await;
        }
    }
}
