//! Implements openraft's state machine on a [`Machine`](super::Machine). Entries are applied in
//! memory, and persisted by [`super::checkpoint`] and [`super::snapshot`].
//!
//! The machine is behind a lock. The rest of the node reads it through its own handle, and only
//! this module writes to it. A snapshot from another cluster is rejected.

use super::pace::Pace;
use std::io;
use std::sync::Arc;

use futures::{Stream, TryStreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use tokio::sync::{OwnedMutexGuard, watch};

use super::checkpoint::{self, Gate};
use super::fault::{Doing, StoreError};
use super::flusher::DurableChange;
use super::machine::MachineRestoreError;
use super::snapshot::{self, SnapshotFile};
use super::store::StoreShared;
use crate::raft_types::{
    EncodedReplies, LogId, RaftEntry, SnapshotMeta, StoredMembership, TypeConfig,
};
use crate::storage::Snapshot;

/// How far the state in memory was applied.
#[derive(Clone, Debug, Default)]
pub(crate) struct AppliedPosition {
    pub(crate) last: Option<LogId>,
    pub(crate) membership: StoredMembership,
}

/// The state half of a store, for openraft.
pub struct StateStore {
    pub(crate) shared: Arc<StoreShared>,
}

impl StateStore {
    /// Follows the index of the last applied entry; none before the first.
    #[must_use]
    pub fn applied_index(&self) -> watch::Receiver<Option<u64>> {
        self.shared.applied_index.subscribe()
    }

    fn apply_one(&self, entry: RaftEntry, answered: bool) -> Result<EncodedReplies, StoreError> {
        let mut machine = self.shared.machine_mut()?;
        let id = entry.log_id;
        let mut replies = EncodedReplies::default();
        let mut membership = None;
        match entry.payload {
            EntryPayload::Blank => {}
            EntryPayload::Normal(batch) => {
                let applied = machine.try_apply(id.index, batch.bytes(), answered);
                replies = EncodedReplies(applied.map_err(|why| {
                    let what = format!("log entry {} {why}", id.index);
                    self.shared.stop_as_too_old(what)
                })?);
            }
            EntryPayload::Membership(found) => {
                membership = Some(StoredMembership::new(Some(id), found));
            }
        }
        // Hold the machine's lock, so that a checkpoint sees records and index from the same
        // moment.
        let mut applied = self.shared.applied();
        applied.last = Some(id);
        if let Some(membership) = membership {
            applied.membership = membership;
        }
        Ok(replies)
    }
}

/// Runs `work`, which blocks on the disk, off the async threads.
async fn off_thread<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
) -> Result<T, StoreError> {
    match tokio::task::spawn_blocking(work).await {
        Ok(result) => result,
        Err(error) => Err(StoreError::Stopped {
            words: format!("a storage task ended: {error}"),
        }),
    }
}

impl RaftStateMachine<TypeConfig> for StateStore {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        let applied = self.shared.applied().clone();
        Ok((applied.last, applied.membership))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        let mut is_first = true;
        while let Some((entry, responder)) = entries.try_next().await? {
            if !std::mem::take(&mut is_first) {
                // A series of full entries takes longer than heartbeats on this thread can wait.
                tokio::task::yield_now().await;
            }
            let index = entry.log_id.index;
            let replies = self.apply_one(entry, responder.is_some())?;
            self.shared.applied_index.send_replace(Some(index));
            if let Some(responder) = responder {
                responder.send(replies);
            }
        }
        Ok(())
    }

    /// Reserves the stored state for a builder. No entry is applied until this returns, so the builder
    /// writes the checkpoint. Unless `force` is set, it returns `None` while a
    /// checkpoint, a backup or another snapshot uses the stored state.
    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<SnapshotBuilder> {
        let gate = self.shared.gate.clone();
        let gate = if force {
            gate.lock_owned().await
        } else {
            gate.try_lock_owned().ok()?
        };
        Some(SnapshotBuilder {
            shared: self.shared.clone(),
            frozen: Some(gate),
        })
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        match self.try_create_snapshot_builder(true).await {
            Some(builder) => builder,
            None => SnapshotBuilder {
                shared: self.shared.clone(),
                frozen: None,
            },
        }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotFile,
    ) -> Result<(), io::Error> {
        let mut gate = self.shared.gate.clone().lock_owned().await;
        let shared = self.shared.clone();
        let expected = meta.clone();
        let gate = off_thread(move || {
            install(&shared, &mut gate, &expected, &snapshot)?;
            Ok(gate)
        })
        .await?;
        // Durable before openraft purges the log it replaces.
        self.shared.flusher.sync(DurableChange::None).await?;
        self.shared.cover(meta.last_log_id);
        self.shared
            .applied_index
            .send_replace(meta.last_log_id.map(|id| id.index));
        drop(gate);
        self.shared.wake_checkpointer();
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        let current = self.shared.current_snapshot().clone();
        Ok(current.map(|file| Snapshot {
            meta: file.meta().clone(),
            snapshot: file,
        }))
    }
}

/// Verifies a snapshot and replaces the state with it. A crash at any point leaves either the old
/// state or the new one.
fn install(
    shared: &StoreShared,
    gate: &mut Gate,
    meta: &SnapshotMeta,
    received: &SnapshotFile,
) -> Result<(), StoreError> {
    let head = received.verify(Some(&shared.identity))?;
    if head.meta != *meta {
        return Err(StoreError::damaged(
            received.name(),
            format!("a snapshot of {}", head.meta),
            format!("one of {meta}"),
        ));
    }
    let generation = gate
        .current
        .generation
        .checked_add(1)
        .ok_or_else(|| StoreError::Stopped {
            words: "the state has run out of generation numbers".into(),
        })?;
    let mut next = checkpoint::StateCheckpoint {
        generation,
        number: gate.current.number + 1,
        parts: 0,
        applied: meta.last_log_id,
        membership: meta.last_membership.clone(),
        digest: head.digest,
        audit_head: gate.current.audit_head,
    };
    for item in shared
        .state
        .scan_prefix(checkpoint::state_key(next.generation, b""))
    {
        let (key, _) = item.doing("read from")?;
        shared.state.remove(key).doing("remove from")?;
    }
    received.each(|part| {
        match part {
            snapshot::SnapshotPart::State(key, content) => {
                let full = checkpoint::state_key(next.generation, key);
                let value = checkpoint::wrap_state(&full, content)?;
                shared.state.insert(full, value).doing("write to")?;
            }
            snapshot::SnapshotPart::Audit(sequence, content) => {
                checkpoint::put_audit(&shared.audit, sequence, content)?;
                next.audit_head = next.audit_head.max(Some(sequence));
            }
        }
        Ok(())
    })?;
    // Restore into a separate machine. A large state takes seconds, and the node keeps reading the
    // current one meanwhile.
    let mut restored = shared.machine_mut()?.blank();
    checkpoint::restore(&mut *restored, &shared.state, next.generation, head.digest).map_err(
        |source| match source {
            MachineRestoreError::Newer { found, known } => shared.stop_as_too_old(format!(
                "the leader's snapshot has cluster version {found}, and this build supports \
                 versions up to {known}"
            )),
            source => StoreError::restore(format!("the state in {}", received.name()), source),
        },
    )?;
    {
        let mut machine = shared.machine_mut()?;
        machine.exchange(&mut *restored);
        *shared.applied() = AppliedPosition {
            last: meta.last_log_id,
            membership: meta.last_membership.clone(),
        };
    }
    // The state that was replaced: to free it takes long, too.
    drop(restored);
    let file = received.adopt(&shared.paths.snapshots)?;
    checkpoint::put(&shared.state, &next)?;
    gate.current = next;
    gate.leftovers = true;
    shared.replace_snapshot(file)
}

/// Writes a checkpoint, and builds one snapshot from it.
pub struct SnapshotBuilder {
    shared: Arc<StoreShared>,
    frozen: Option<OwnedMutexGuard<Gate>>,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotFile;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let Some(mut gate) = self.frozen.take() else {
            return Err(io::Error::other(
                "this builder has already built its snapshot",
            ));
        };

        let shared = self.shared.clone();
        let (gate, file) = off_thread(move || {
            checkpoint::write(&shared, &mut gate, Pace::background(&shared))?;
            let file = snapshot::write(&shared, &gate.current)?;
            Ok((gate, file))
        })
        .await?;
        // The file alone would be enough, but with a durable checkpoint a restart need not load it.
        self.shared.flusher.sync(DurableChange::None).await?;
        self.shared.cover(file.meta().last_log_id);
        self.shared.replace_snapshot(file.clone())?;
        drop(gate);
        Ok(Snapshot {
            meta: file.meta().clone(),
            snapshot: file,
        })
    }
}
