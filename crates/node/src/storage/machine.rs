//! The state machine trait that storage drives.
//!
//! Storage treats records as opaque, so the real ledger and the tests' toy machine are stored in
//! the same way. [`super::state`] applies entries to the machine and writes its records.

use std::any::Any;
use std::ops::Range;
use std::sync::Arc;

use super::fault::StoreError;

/// One changed record: its key, and its content or `None` if it was removed.
pub type RecordChange = (Vec<u8>, Option<Vec<u8>>);

/// All records of a state, one after another, as they are read from disk.
pub type StoredRecords<'a> = &'a mut dyn Iterator<Item = Result<(Vec<u8>, Vec<u8>), StoreError>>;

/// Says why a machine could not apply an encoded command, without looking at its state.
pub type CommandCheck = Arc<dyn Fn(&[u8]) -> Result<(), String> + Send + Sync>;

/// Why records make no state.
#[derive(Debug, thiserror::Error)]
pub enum MachineRestoreError {
    /// A record could not be read.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A record is none of this machine's.
    #[error("a record of the state is unreadable: {0}")]
    Record(String),
    /// The records were written by a newer version of the machine, and this one could misinterpret
    /// them.
    #[error("the state has version {found}, this build knows versions up to {known}")]
    Newer {
        /// The records' version.
        found: u32,
        /// The latest that this machine knows.
        known: u32,
    },
    /// Records are missing, doubled or changed.
    #[error("the records have digest {found:032x}, expected {expected:032x}")]
    Digest {
        /// Digest of what was read.
        found: u128,
        /// Digest stored beside it.
        expected: u128,
    },
}

/// A replicated state machine. Its digest must depend only on its records, so that a machine
/// restored from another's records has the same digest.
///
/// A record is at most [`RECORD_BYTES_MAX`](super::record::RECORD_BYTES_MAX) bytes, key and content
/// together.
pub trait Machine: Any + Send + Sync {
    /// Applies one batch and returns the encoded replies in the order of its commands. It cannot
    /// fail, because a rejection is a reply. It must be deterministic: the same batches at the same
    /// indexes give the same state on every node.
    fn apply(&mut self, index: u64, batch: &[u8]) -> Vec<Vec<u8>>;

    /// Like [`Machine::apply`], for a node on which no caller waits for the replies.
    fn apply_unanswered(&mut self, index: u64, batch: &[u8]) {
        drop(self.apply(index, batch));
    }

    /// Applies a batch unless this build cannot apply all of it. Storage calls only this method.
    /// The replies may be left out if `answered` is false.
    ///
    /// # Errors
    /// Says what is wrong with the entry. The state is then unchanged, and the node stops.
    fn try_apply(
        &mut self,
        index: u64,
        batch: &[u8],
        answered: bool,
    ) -> Result<Vec<Vec<u8>>, String> {
        if answered {
            return Ok(self.apply(index, batch));
        }
        self.apply_unanswered(index, batch);
        Ok(Vec::new())
    }

    /// The check that keeps a command out of the log if [`Machine::try_apply`] would stop at it.
    fn command_check(&self) -> CommandCheck {
        Arc::new(|_| Ok(()))
    }

    /// The digest of the state after the last apply. It must be cheap, because every checkpoint
    /// reads it.
    fn digest(&self) -> u128;

    /// The records changed since the last call, each once, with what they are now.
    fn take_dirty(&mut self) -> Vec<RecordChange>;

    /// Like [`Machine::take_dirty`], but may leave work to the returned function. The store calls
    /// that after it has released the lock that `apply` needs.
    fn capture_dirty(&mut self) -> Box<dyn FnOnce() -> Vec<RecordChange>> {
        let changes = self.take_dirty();
        Box::new(move || changes)
    }

    /// Takes a part of the changed records that is quick to copy. A record that changes afterwards is
    /// taken again. The store calls this until it gets fewer than `least`, and leaves the rest to
    /// [`Machine::capture_dirty`], so that it never holds the lock for long.
    fn take_some_dirty(&mut self, _least: usize) -> Vec<RecordChange> {
        Vec::new()
    }

    /// True if so much waits in memory for the next checkpoint that it should not be put off.
    fn needs_checkpoint(&self) -> bool {
        false
    }

    /// The keys of the records that the machine stores but does not keep in memory. The store may
    /// leave them out of the records that it passes to [`Machine::restore`].
    fn archived_keys(&self) -> Range<Vec<u8>> {
        Vec::new()..Vec::new()
    }

    /// Returns the number and content of each audit entry produced since the last call. A replay
    /// produces the same entries again.
    fn take_audit(&mut self) -> Vec<(u64, Vec<u8>)>;

    /// Replaces the whole state. Nothing of it is dirty afterwards.
    ///
    /// * `digest`: what the state must come to.
    ///
    /// # Errors
    /// [`MachineRestoreError`]; the state is then what it was.
    fn restore(
        &mut self,
        records: StoredRecords<'_>,
        digest: u128,
    ) -> Result<(), MachineRestoreError>;

    /// Creates an empty machine of the same kind. A snapshot is restored into it while this one can
    /// still be read.
    fn blank(&self) -> Box<dyn Machine>;

    /// Swaps state with a machine that was created by [`Machine::blank`]. Readers wait for this, so
    /// it must be quick however large the states are.
    fn exchange(&mut self, other: &mut dyn Machine);
}

/// The machine behind `other`, for [`Machine::exchange`].
///
/// # Panics
/// Panics if `other` is of a different type, and so was not created by this machine's
/// [`Machine::blank`].
pub fn of_one_kind<M: Machine>(other: &mut dyn Machine) -> &mut M {
    let other: &mut dyn Any = other;
    match other.downcast_mut() {
        Some(other) => other,
        None => unreachable!("states are exchanged between machines of one kind"),
    }
}
