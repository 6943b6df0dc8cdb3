//! Writes checkpoints, which atomically store the changed state records and the last applied index.
//!
//! The state lives in memory, and the log covers everything after the last checkpoint. One sled
//! batch with all changed records would be atomic, but it locks the whole store, including the log,
//! for about 10 µs per record. A checkpoint therefore takes three steps:
//!
//! 1. The changes are written in packed form, under `d` + checkpoint number + part.
//! 2. The checkpoint record `c` is updated to name them. This is the commit point.
//! 3. The changes are copied to their records (`r` + generation + key) one by one, and the
//!    packed form is deleted.
//!
//! A start that finds packed changes named by `c` repeats step 3. Installing a snapshot writes a
//! complete new generation and then switches `c` to it, so a crash leaves either the old state or
//! the new one.

use super::pace::Pace;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use super::fault::{Doing, StoreError};
use super::log::{entry_name, index_of};
use super::machine::{Machine, MachineRestoreError, RecordChange};
use super::record::{self, RECORD_BYTES_MAX};
use super::state::AppliedPosition;
use super::store::StoreShared;
use crate::raft_types::{LogId, StoredMembership, form};

/// How many changed records of each table are copied at once, while the machine is locked.
const COPY_SLICE: usize = 64;

/// The most slices of one checkpoint, because records may change faster than they are copied.
const COPY_SLICES_MAX: usize = 1 << 15;

/// How many bytes of changes are packed into one record. A larger change gets its own record.
const PACK_BYTES: usize = 48 * 1024;

/// Records removed in one go, of purged log or of a former generation.
const REMOVE_SLICE: usize = 1000;

/// The pause after a checkpoint, as a multiple of the time it took. Under load the same records
/// change constantly, and writing them every time would use more CPU than the commands do.
const PAUSE_FACTOR: u32 = 60;

/// The longest pause between two checkpoints. It bounds how much of the log a restart replays.
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// Key of the checkpoint record.
pub(crate) const KEY_CHECKPOINT: &[u8] = b"c";
const PREFIX_RECORD: u8 = b'r';
const PREFIX_CHANGES: u8 = b'd';

/// Packed changes. Each is a key with its content, or with `None` if the record was removed.
type Packed = Vec<(ByteBuf, Option<ByteBuf>)>;

/// What the records in tree `state` amount to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StateCheckpoint {
    pub(crate) generation: u32,
    /// Counts checkpoints of this directory.
    pub(crate) number: u64,
    /// Packed changes that may not be spread over the records yet.
    pub(crate) parts: u32,
    #[serde(with = "form")]
    pub(crate) applied: Option<LogId>,
    #[serde(with = "form")]
    pub(crate) membership: StoredMembership,
    pub(crate) digest: u128,
    /// Number of the newest audit entry stored before this checkpoint.
    pub(crate) audit_head: Option<u64>,
}

/// The checkpointer's state. Its lock guards changes to the tree `state`, so holding it freezes the
/// tree.
#[derive(Debug, Default)]
pub(crate) struct Gate {
    /// The checkpoint that tree `state` holds.
    pub(crate) current: StateCheckpoint,
    /// Records of other generations may still be there.
    pub(crate) leftovers: bool,
}

/// The key in tree `state` of a record.
pub(crate) fn state_key(generation: u32, key: &[u8]) -> Vec<u8> {
    let mut full = Vec::with_capacity(5 + key.len());
    full.push(PREFIX_RECORD);
    full.extend_from_slice(&generation.to_be_bytes());
    full.extend_from_slice(key);
    full
}

/// The name of a state record, for the operator.
pub(crate) fn state_name(key: &[u8]) -> String {
    format!("state record {}", key.escape_ascii())
}

/// The name of an audit record, for the operator.
pub(crate) fn audit_name(sequence: u64) -> String {
    format!("audit record {sequence}")
}

/// A state record in its envelope.
pub(crate) fn wrap_state(full_key: &[u8], content: &[u8]) -> Result<Vec<u8>, StoreError> {
    let value = record::wrap(full_key, content);
    if full_key.len() + value.len() > RECORD_BYTES_MAX + 64 {
        let (bytes, limit) = (full_key.len() + value.len(), RECORD_BYTES_MAX);
        return Err(StoreError::TooLarge {
            what: state_name(&full_key[5..]),
            bytes,
            limit,
        });
    }
    Ok(value)
}

/// Stores one audit entry; storing it again changes nothing.
pub(crate) fn put_audit(
    audit: &sled::Tree,
    sequence: u64,
    content: &[u8],
) -> Result<(), StoreError> {
    let key = sequence.to_be_bytes();
    audit
        .insert(key, record::wrap(&key, content))
        .doing("write to")?;
    Ok(())
}

/// The records of one generation, in order of their keys.
pub(crate) fn records(
    state: &sled::Tree,
    generation: u32,
) -> impl Iterator<Item = Result<(Vec<u8>, Vec<u8>), StoreError>> {
    state
        .scan_prefix(state_key(generation, b""))
        .map(unwrap_state)
}

/// Restores a machine from the records of one generation. It does not read the machine's archive,
/// which can be far larger than all other records together.
pub(crate) fn restore(
    machine: &mut dyn Machine,
    state: &sled::Tree,
    generation: u32,
    digest: u128,
) -> Result<(), MachineRestoreError> {
    let (prefix, archived) = (state_key(generation, b""), machine.archived_keys());
    let before = state.range(prefix.clone()..state_key(generation, &archived.start));
    let after = state
        .range(state_key(generation, &archived.end)..)
        .take_while(|item| match item {
            Ok((key, _)) => key.starts_with(&prefix),
            Err(_) => true,
        });
    machine.restore(&mut before.chain(after).map(unwrap_state), digest)
}

/// The key and the content of a state record that was read from the tree.
fn unwrap_state(
    item: sled::Result<(sled::IVec, sled::IVec)>,
) -> Result<(Vec<u8>, Vec<u8>), StoreError> {
    let (full, value) = item.doing("read from")?;
    let content = record::unwrap(&full, &value, || state_name(&full[5..]))?.to_vec();
    Ok((full[5..].to_vec(), content))
}

fn changes_key(number: u64, part: u32) -> Vec<u8> {
    let mut key = vec![PREFIX_CHANGES];
    key.extend_from_slice(&number.to_be_bytes());
    key.extend_from_slice(&part.to_be_bytes());
    key
}

/// Reads the checkpoint record; none in a new store.
pub(crate) fn read(state: &sled::Tree) -> Result<Option<StateCheckpoint>, StoreError> {
    let Some(value) = state.get(KEY_CHECKPOINT).doing("read from")? else {
        return Ok(None);
    };
    let name = || "the checkpoint record".to_owned();
    record::decode(record::unwrap(KEY_CHECKPOINT, &value, name)?, name).map(Some)
}

/// Writes the checkpoint record.
pub(crate) fn put(state: &sled::Tree, checkpoint: &StateCheckpoint) -> Result<(), StoreError> {
    let value = record::wrap(KEY_CHECKPOINT, &record::encode(checkpoint)?);
    state
        .insert(KEY_CHECKPOINT, value)
        .doing("write a checkpoint to")?;
    Ok(())
}

/// Writes the changes since the last checkpoint, if anything was applied. It does not sync. The
/// log's next sync makes the checkpoint durable, and until then the state can be replayed from the
/// log.
pub(crate) fn write(
    shared: &StoreShared,
    gate: &mut Gate,
    mut pace: Pace<'_>,
) -> Result<(), StoreError> {
    if shared.applied().last == gate.current.applied {
        return Ok(());
    }
    // A later copy of a record replaces an earlier one.
    let mut changes = BTreeMap::new();
    for _ in 0..COPY_SLICES_MAX {
        let slice = shared.machine_mut()?.take_some_dirty(COPY_SLICE);
        let is_last = slice.len() < COPY_SLICE;
        changes.extend(slice);
        if is_last {
            break;
        }
        pace.rest();
    }
    let (dirty, audit, applied, digest) = {
        let mut machine = shared.machine_mut()?;
        let applied: AppliedPosition = shared.applied().clone();

        (
            machine.capture_dirty(),
            machine.take_audit(),
            applied,
            machine.digest(),
        )
    };
    let mut next = StateCheckpoint {
        generation: gate.current.generation,
        number: gate.current.number + 1,
        parts: 0,
        applied: applied.last,
        membership: applied.membership,
        digest,
        audit_head: gate.current.audit_head,
    };
    // Write these before the commit point. A replay stores the same entries again, but a checkpoint
    // without them would lose them.
    for (sequence, content) in audit {
        put_audit(&shared.audit, sequence, &content)?;
        next.audit_head = next.audit_head.max(Some(sequence));
    }
    changes.extend(dirty());
    let packs = pack(changes);
    for pack in &packs {
        pace.rest();
        let key = changes_key(next.number, next.parts);
        let value = record::wrap(&key, &record::encode(pack)?);
        shared
            .state
            .insert(key, value)
            .doing("write a checkpoint to")?;
        next.parts += 1;
    }
    put(&shared.state, &next)?;
    gate.current = next;
    for pack in &packs {
        spread(&shared.state, gate.current.generation, pack, &mut pace)?;
    }
    drop_changes(&shared.state, &mut gate.current)
}

/// Divides changes into records of bounded size.
fn pack(dirty: impl IntoIterator<Item = RecordChange>) -> Vec<Packed> {
    let mut packs = Vec::new();
    let mut pack = Packed::new();
    let mut bytes = 0;
    for (key, content) in dirty {
        let size = key.len() + content.as_ref().map_or(0, Vec::len);
        if bytes + size > PACK_BYTES && !pack.is_empty() {
            packs.push(std::mem::take(&mut pack));
            bytes = 0;
        }
        bytes += size;
        pack.push((ByteBuf::from(key), content.map(ByteBuf::from)));
    }
    if !pack.is_empty() {
        packs.push(pack);
    }
    packs
}

/// Writes packed changes to their records; again changes nothing.
fn spread(
    state: &sled::Tree,
    generation: u32,
    pack: &Packed,
    pace: &mut Pace<'_>,
) -> Result<(), StoreError> {
    for (key, content) in pack {
        let full = state_key(generation, key);
        let written = match content {
            Some(content) => state.insert(&full, wrap_state(&full, content)?),
            None => state.remove(full),
        };
        written.doing("write a checkpoint to")?;
        pace.rest();
    }
    Ok(())
}

/// Notes that the packed changes are in their records, and removes them.
fn drop_changes(state: &sled::Tree, current: &mut StateCheckpoint) -> Result<(), StoreError> {
    if current.parts == 0 {
        return Ok(());
    }
    let spread = StateCheckpoint {
        parts: 0,
        ..current.clone()
    };
    put(state, &spread)?;
    for part in 0..current.parts {
        state
            .remove(changes_key(current.number, part))
            .doing("remove from")?;
    }
    *current = spread;
    Ok(())
}

/// Finishes a checkpoint that a crash interrupted, and removes changes that no checkpoint names.
fn finish(state: &sled::Tree, current: &mut StateCheckpoint) -> Result<(), StoreError> {
    for part in 0..current.parts {
        let key = changes_key(current.number, part);
        let name = || {
            format!(
                "part {part} of the changes of checkpoint {}",
                current.number
            )
        };
        let value = state.get(&key).doing("read from")?;
        let value = value.ok_or_else(|| StoreError::damaged(name(), "nothing", "a record"))?;
        let pack: Packed = record::decode(record::unwrap(&key, &value, name)?, name)?;
        spread(state, current.generation, &pack, &mut Pace::hurried())?;
    }
    drop_changes(state, current)?;
    for item in state.scan_prefix([PREFIX_CHANGES]) {
        let (key, _) = item.doing("read from")?;
        state.remove(key).doing("remove from")?;
    }
    Ok(())
}

/// Restores `machine` from tree `state` and checks it against the stored digest.
pub(crate) fn load(
    state: &sled::Tree,
    audit: &sled::Tree,
    machine: &mut dyn Machine,
) -> Result<Option<StateCheckpoint>, StoreError> {
    let Some(mut checkpoint) = read(state)? else {
        return match records(state, 0).next() {
            None => Ok(None),
            Some(_) => Err(StoreError::damaged(
                "tree state",
                "no checkpoint record",
                "one",
            )),
        };
    };
    finish(state, &mut checkpoint)?;
    restore(machine, state, checkpoint.generation, checkpoint.digest)
        .map_err(|source| StoreError::restore("the state in tree state".into(), source))?;
    if let Some(head) = checkpoint.audit_head {
        let key = head.to_be_bytes();
        let Some(value) = audit.get(key).doing("read from")? else {
            return Err(StoreError::damaged(audit_name(head), "nothing", "a record"));
        };
        record::unwrap(&key, &value, || audit_name(head))?;
    }
    Ok(Some(checkpoint))
}

/// The pause after a checkpoint that took `took`. The caller also waits for at least the interval.
fn pause_after(took: Duration) -> Duration {
    took.saturating_mul(PAUSE_FACTOR).min(PAUSE_MAX)
}

/// Runs the checkpointer until the store closes or a write fails. It wakes every `interval` and
/// writes a checkpoint if [`pause_after`] has passed, or if the machine needs one to free memory. It
/// always writes one when the store closes.
pub(crate) fn run(
    shared: &Arc<StoreShared>,
    interval: Duration,
    wake: &crossbeam_channel::Receiver<()>,
) {
    let mut due = Instant::now();
    loop {
        let closing = match wake.recv_timeout(interval) {
            Ok(()) | Err(crossbeam_channel::RecvTimeoutError::Timeout) => false,
            Err(crossbeam_channel::RecvTimeoutError::Disconnected) => true,
        };
        let mut step = || -> Result<(), StoreError> {
            // The tree is frozen while a snapshot holds the gate. The log covers the state
            // meanwhile.
            if let Ok(mut gate) = shared.gate.clone().try_lock_owned() {
                let began = Instant::now();
                let is_urgent = closing || shared.machine_mut()?.needs_checkpoint();
                if is_urgent || began >= due {
                    let pace = if is_urgent {
                        Pace::hurried()
                    } else {
                        Pace::background(shared)
                    };
                    write(shared, &mut gate, pace)?;
                    due = began + pause_after(began.elapsed());
                }
                if gate.leftovers {
                    gate.leftovers = remove_leftovers(shared, gate.current.generation)?;
                }
            }
            remove_purged(shared)
        };
        if let Err(error) = step() {
            tracing::error!(%error, "a checkpoint failed, so the store is stopping");
            shared.fail(&error);
            return;
        }
        if closing {
            return;
        }
    }
}

/// Removes some of the records of other generations. Returns true if there may be more.
fn remove_leftovers(shared: &StoreShared, generation: u32) -> Result<bool, StoreError> {
    let below = shared
        .state
        .range(vec![PREFIX_RECORD]..state_key(generation, b""));
    let next = state_key(generation.saturating_add(1), b"");
    let above = shared.state.range(next..vec![PREFIX_RECORD + 1]);
    let mut removed = 0;
    for item in below.chain(above).take(REMOVE_SLICE) {
        let (key, _) = item.doing("read from")?;
        shared.state.remove(&key).doing("remove from")?;
        removed += 1;
    }
    Ok(removed == REMOVE_SLICE)
}

/// Removes a slice of the log's records behind the purged marker.
fn remove_purged(shared: &StoreShared) -> Result<(), StoreError> {
    let Some(purged) = shared.bounds().purged else {
        return Ok(());
    };
    for item in shared
        .log
        .range(..=purged.index.to_be_bytes())
        .take(REMOVE_SLICE)
    {
        let (key, _) = item.doing("read from")?;
        let index = index_of(&key)?;
        shared
            .log
            .remove(&key)
            .doing("purge the log of")
            .map_err(|error| {
                tracing::error!(record = entry_name(index), %error, "cannot purge the log");
                error
            })?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checkpoints_take_a_small_share_of_the_time_but_never_stay_away() {
        let ms = Duration::from_millis;
        assert_eq!(
            pause_after(ms(0)),
            ms(0),
            "an idle store keeps its interval"
        );
        assert_eq!(pause_after(ms(100)), ms(6000));
        assert_eq!(pause_after(ms(60_000)), PAUSE_MAX);
        assert_eq!(pause_after(Duration::MAX), PAUSE_MAX);
    }
}
