//! Tracks how recently the leader confirmed that this node's replica is current.
//!
//! [`crate::cluster::confirm`] obtains the proofs. The issuer and the edge service read them here.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::watch;
use tollgate_core::base::time::{LedgerClock, LedgerTime, Mono, Received, Sent};
use tollgate_core::model::share::CONFIRMATION_TTL_MS;

/// The most proofs that are kept. The replica may not have applied their read indexes yet.
const PROOFS_MAX: usize = 16;

/// This node's proof that its replica is current. Clones share the same state.
#[derive(Clone)]
pub struct Confirmation {
    /// For each proof, when it was requested and its read index. The newest is last.
    proofs: Arc<Mutex<VecDeque<(Sent, u64)>>>,
    /// Ledger time, as the leader last reported it.
    time: Arc<Mutex<LedgerClock>>,
    applied: watch::Receiver<Option<u64>>,
}

impl Confirmation {
    /// Creates a state without any proof.
    #[must_use]
    pub fn new(applied: watch::Receiver<Option<u64>>) -> Self {
        Self {
            proofs: Arc::default(),
            time: Arc::default(),
            applied,
        }
    }

    /// The age of the newest proof, or `None` if there is none or it is older than
    /// [`CONFIRMATION_TTL_MS`].
    #[must_use]
    pub fn age_ms(&self, now: Mono) -> Option<u64> {
        let Sent(sent) = self.newest()?;
        let age = now.since_ms(sent);
        (age <= CONFIRMATION_TTL_MS).then_some(age)
    }

    /// A lower bound for ledger time. The replica's own time stands still while nothing is written.
    #[must_use]
    pub fn ledger_time(&self, now: Mono) -> LedgerTime {
        let time = self.time.lock().unwrap_or_else(PoisonError::into_inner);
        time.read(now)
    }

    /// Like [`Self::ledger_time`], but returns `None` unless the replica is confirmed.
    #[must_use]
    pub fn confirmed_time(&self, now: Mono) -> Option<LedgerTime> {
        self.age_ms(now).map(|_| self.ledger_time(now))
    }

    pub(crate) fn hear_time(&self, at: Received, told: LedgerTime) {
        let mut time = self.time.lock().unwrap_or_else(PoisonError::into_inner);
        time.hear(at, told);
    }

    /// When the request was sent for the newest proof whose read index the replica has applied.
    #[must_use]
    pub fn newest(&self) -> Option<Sent> {
        let applied = *self.applied.borrow();
        let proofs = self.proofs.lock().unwrap_or_else(PoisonError::into_inner);
        let holds = |(_, read_index): &&(Sent, u64)| applied >= Some(*read_index);
        proofs.iter().rev().find(holds).map(|(sent, _)| *sent)
    }

    /// Calls [`find`] with this node's replica.
    pub async fn find<T>(&self, look: impl FnMut() -> Option<T>) -> T {
        find(self.applied.clone(), look).await
    }

    pub(crate) fn note(&self, sent: Sent, read_index: u64) {
        let mut proofs = self.proofs.lock().unwrap_or_else(PoisonError::into_inner);
        if proofs.len() == PROOFS_MAX {
            proofs.pop_front();
        }
        proofs.push_back((sent, read_index));
    }

    pub(crate) fn void(&self) {
        let mut proofs = self.proofs.lock().unwrap_or_else(PoisonError::into_inner);
        proofs.clear();
    }
}

/// Waits until `look` finds something in the replica. It is called now, and again whenever
/// `applied` advances.
///
/// `applied.wait_for` cannot be used, because it holds the channel's lock while `look` locks the
/// replica. Other tasks take the two locks in the opposite order ([`Confirmation::newest`]), which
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
