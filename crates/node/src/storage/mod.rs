//! Makes writes durable, and verifies at startup that nothing acknowledged is missing.
//!
//! sled's own `flush` is not durable, sled silently drops a damaged tail, and openraft would
//! restart a former leader as leader. These measures deal with that:
//!
//! * Every acknowledgement is preceded by `fdatasync` ([`flusher`]).
//! * A durable [`mark`] is kept beside the store, and the [`log`] must be contiguous up to it.
//! * The restored state must match its digest ([`checkpoint`]).
//! * The vote is restored as uncommitted ([`store`]).
//!
//! Nothing is repaired. A node that holds less than its mark must be replaced under a new id.
//!
//! ```text
//! append ─► tree log ─┐ (insert)                       apply ─► machine in memory
//!                     ▼                                              │ periodically
//!   flusher: sled flush → fdatasync(db) → mark → acknowledged        ▼
//!                                         tree state: changed records + checkpoint, atomically
//! ```

mod audit;
pub(crate) mod backup;
pub(crate) mod buckets;
mod checkpoint;
mod fault;
mod flusher;
mod folder;
pub(crate) mod lineage;
mod log;
mod lookup;
mod machine;
mod mark;
mod pace;
mod recent;
mod record;
mod snapshot;
mod state;
mod store;

pub use fault::{EXIT_STORAGE, EXIT_SYNC_FAILED, REBUILD, StoreError};
pub use flusher::FlushCounts;
#[doc(hidden)]
pub use flusher::FlushRounds;
pub use folder::DirectoryIdentity;
pub use log::{LogStore, READ_BYTES_MAX};
pub use machine::{
    CommandCheck, Machine, MachineRestoreError, RecordChange, StoredRecords, of_one_kind,
};
pub use record::RECORD_BYTES_MAX;
pub use snapshot::SnapshotFile;
pub use state::{SnapshotBuilder, StateStore};
pub use store::{SharedMachine, Store, StoreConfig};

/// A snapshot on disk, with what it covers.
pub type Snapshot = openraft::alias::SnapshotOf<crate::raft_types::TypeConfig, SnapshotFile>;
