//! Storage errors, and how each kind ends the process.
//!
//! * A [`StoreError`] during startup prevents the node from running.
//! * A write that fails later is passed to openraft, which stops. The node then exits with
//!   [`EXIT_STORAGE`], through [`crate::server::ServerError`].
//! * A failed *sync* ends the process immediately with [`EXIT_SYNC_FAILED`]. The kernel may have
//!   dropped the dirty pages, so a retry could report success although data was lost (PostgreSQL's
//!   "fsyncgate", 2018).

use super::machine::MachineRestoreError;
use std::io;
use std::path::{Path, PathBuf};

/// The exit code after a failed sync. Nothing was acknowledged after it, and a restart verifies the
/// data on disk.
pub const EXIT_SYNC_FAILED: i32 = 74;

/// The exit code after a failed write, such as on a full disk. The node stopped cleanly and did not
/// acknowledge the write.
pub const EXIT_STORAGE: i32 = 75;

/// The advice for a node whose data is lost or can no longer be trusted.
pub const REBUILD: &str = "replace the node: remove it with `tollgate node remove`, then use \
     `tollgate node add` with an empty data directory and a new id, because an id cannot be \
     reused after data loss";

/// Why a data directory was refused or stopped working.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// A file operation failed.
    #[error("cannot {action} {}: {source}", path.display())]
    Io {
        /// What was tried, as a verb.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The system's answer.
        source: io::Error,
    },
    /// sled failed.
    #[error("cannot {action} the store: {source}")]
    Engine {
        /// What was tried, as a verb.
        action: &'static str,
        /// sled's answer.
        source: sled::Error,
    },
    /// sled could not open its own files, or panicked over them.
    #[error("the store in {} is damaged: {words}; {REBUILD}", path.display())]
    Unreadable {
        /// The store's directory.
        path: PathBuf,
        /// What sled said.
        words: String,
    },
    /// A record, mark or file is not what was written.
    #[error("{what} is damaged: found {found}, expected {expected}; {repair}")]
    Damaged {
        /// The record or file, by name.
        what: String,
        /// What it holds.
        found: String,
        /// What it should hold.
        expected: String,
        /// What the operator can do.
        repair: &'static str,
    },
    /// The directory belongs to another cluster, incarnation or node.
    #[error(
        "the data directory {} belongs to {found}, but this node is configured as {expected}; \
         correct the configuration or the path", path.display()
    )]
    Foreign {
        /// The data directory.
        path: PathBuf,
        /// Whose it is.
        found: String,
        /// The identity in the configuration.
        expected: String,
    },
    /// Another process has the directory open.
    #[error("the data directory {} is in use by another process; stop it first", path.display())]
    InUse {
        /// The data directory.
        path: PathBuf,
    },
    /// Written by a build whose format this one does not read.
    #[error("{what} has format {found}, this build reads {expected}; run the build that wrote it")]
    Format {
        /// The record or file, by name.
        what: String,
        /// The version found.
        found: u32,
        /// The version read.
        expected: u32,
    },
    /// A record is larger than the store takes.
    #[error("{what} is {bytes} bytes long, but the store accepts at most {limit}; split it")]
    TooLarge {
        /// The record, by name.
        what: String,
        /// Its size.
        bytes: usize,
        /// The bound.
        limit: usize,
    },
    /// The state machine refused its records.
    #[error("{what} cannot be restored: {source}; {REBUILD}")]
    Restore {
        /// The state, with where its records came from.
        what: String,
        /// The machine's reason.
        source: Box<MachineRestoreError>,
    },
    /// A thread of the store is gone or an earlier write failed.
    #[error("the store has stopped: {words}")]
    Stopped {
        /// Why.
        words: String,
    },
    /// The cluster has committed something that only a newer build can apply.
    #[error(
        "this node is too old for its cluster: {what}. It applied none of that, and its data is \
         intact. Upgrade this node, and start it again with the same data directory"
    )]
    TooOld {
        /// The log entry or snapshot, and why this build cannot apply it.
        what: String,
    },
}

impl StoreError {
    /// The error for records in `what` that cannot be restored. Damage calls for replacing the
    /// node, while data from a newer build calls for running that build.
    pub(crate) fn restore(what: String, source: MachineRestoreError) -> Self {
        match source {
            MachineRestoreError::Newer { found, known } => Self::Format {
                what,
                found,
                expected: known,
            },
            MachineRestoreError::Store(error @ Self::Format { .. }) => error,
            source => Self::Restore {
                what,
                source: Box::new(source),
            },
        }
    }

    /// Damage that only a rebuild repairs.
    pub(crate) fn damaged(
        what: impl Into<String>,
        found: impl Into<String>,
        expected: impl Into<String>,
    ) -> Self {
        Self::Damaged {
            what: what.into(),
            found: found.into(),
            expected: expected.into(),
            repair: REBUILD,
        }
    }
}

impl From<StoreError> for io::Error {
    fn from(error: StoreError) -> Self {
        let kind = match &error {
            StoreError::Io { source, .. }
            | StoreError::Engine {
                source: sled::Error::Io(source),
                ..
            } => source.kind(),
            _ => io::ErrorKind::Other,
        };
        io::Error::new(kind, error)
    }
}

/// Attaches the operation and the path to an I/O error.
pub(crate) trait At<T> {
    /// Names what was tried, and on what.
    fn at(self, action: &'static str, path: &Path) -> Result<T, StoreError>;
}

impl<T> At<T> for io::Result<T> {
    fn at(self, action: &'static str, path: &Path) -> Result<T, StoreError> {
        self.map_err(|source| StoreError::Io {
            action,
            path: path.to_owned(),
            source,
        })
    }
}

/// Attaches the operation to an error of sled.
pub(crate) trait Doing<T> {
    /// Names what was tried.
    fn doing(self, action: &'static str) -> Result<T, StoreError>;
}

impl<T> Doing<T> for sled::Result<T> {
    fn doing(self, action: &'static str) -> Result<T, StoreError> {
        self.map_err(|source| StoreError::Engine { action, source })
    }
}

/// Ends the process after a failed sync. No destructors run, so that nothing more is written.
pub(crate) fn sync_failed(path: &Path, error: &io::Error) -> ! {
    tracing::error!(path = %path.display(), %error, "exiting because a sync to disk failed");
    #[allow(
        clippy::print_stderr,
        reason = "the last words before the end must not depend on a logger"
    )]
    {
        eprintln!(
            "tollgate: syncing {} failed: {error}. Data written since the last sync may be lost, \
             so this process is exiting. None of that data was acknowledged. Check the disk. On \
             restart, the node verifies its data and does not start if anything acknowledged is \
             missing.",
            path.display()
        );
    }
    std::process::exit(EXIT_SYNC_FAILED)
}
