//! Creates a data directory that holds a restored state, completely or not at all.
//!
//! The data directory may be a mount point, so it cannot be renamed into place. The store is built
//! and verified in the subdirectory `restoring`, and its files are then moved up, with `identity`
//! last. A node does not start on what an interrupted restore has left, and the next restore removes
//! it.

use super::{BackupError, BackupPart, BackupReader, UnstoredChanges};
use crate::raft_types::{LogId, Membership, StoredMembership, Vote};
use crate::storage::checkpoint::{self, StateCheckpoint};
use crate::storage::fault::{At, Doing, StoreError};
use crate::storage::flusher::{DurableChange, FlushWaiter};
use crate::storage::folder::{self, DirectoryPaths};
use crate::storage::store::{SharedMachine, Store, StoreConfig};
use crate::storage::{lineage, log, snapshot};
use openraft::BasicNode;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use tollgate_wire::quic::Lineage;

const STAGING: &str = "restoring";
const IDENTITY: &str = "identity";

/// What is moved into the data directory before its identity.
const MOVED: [&str; 4] = ["sled", "snapshots", "mark", lineage::FILE];

/// What an empty data directory may contain.
const HARMLESS: [&str; 2] = ["lock", "lost+found"];

/// The term of the restored state. Every node has voted for itself in it, so it has no leader.
const TERM: u64 = 1;

fn is_interrupted(dir: &Path) -> bool {
    dir.join(STAGING).exists() && !dir.join(IDENTITY).exists()
}

/// Fails if a restore into this directory has begun and not ended.
pub(crate) fn refuse_interrupted(dir: &Path) -> Result<(), StoreError> {
    if !is_interrupted(dir) {
        return Ok(());
    }
    Err(StoreError::Damaged {
        what: format!("the data directory {}", dir.display()),
        found: "an unfinished restore".to_owned(),
        expected: "a complete one".to_owned(),
        repair: "run `tollgate backup restore` again",
    })
}

/// An empty, locked data directory. If it is dropped before it is complete, it is left empty.
pub(crate) struct NewDirectory {
    root: PathBuf,
    staging: StoreConfig,
    _lock: File,
}

impl NewDirectory {
    /// Takes the directory of `config`, and creates it if it is missing.
    pub(crate) fn claim(config: StoreConfig) -> Result<Self, BackupError> {
        let root = config.dir.clone();
        folder::create_dir(&root)?;
        refuse_contents(&root)?;
        let lock = folder::lock(&DirectoryPaths::new(&root))?;
        // Another process may have filled the directory before the lock was taken.
        refuse_contents(&root)?;
        remove_unfinished(&root)?;
        let staging = StoreConfig {
            dir: root.join(STAGING),
            ballast_bytes: 0,
            ..config
        };
        folder::create_dir(&staging.dir)?;
        Ok(Self {
            root,
            staging,
            _lock: lock,
        })
    }

    /// Stores the records of a backup and the changes to them, as the state at a log index. `blank`
    /// must be an empty machine.
    pub(crate) fn fill(
        &self,
        blank: SharedMachine,
        (mut backup, changes): (BackupReader<'_>, &UnstoredChanges),
        (index, digest): (u64, u128),
        members: BTreeMap<u64, String>,
    ) -> Result<(), BackupError> {
        let (store, mut rounds) = Store::open_by_hand(&self.staging, blank)?;
        let shared = store.halves().1.shared;
        let voters = members.keys().copied().collect();
        let nodes = members
            .into_iter()
            .map(|(id, addr)| (id, BasicNode { addr }));
        let membership = Membership::new(vec![voters], nodes.collect::<BTreeMap<_, _>>())
            .map_err(|error| BackupError::Refused(format!("`member`: {error}")))?;
        let id = LogId::new_term_index(TERM, index);
        let mut first = StateCheckpoint {
            applied: Some(id),
            membership: StoredMembership::new(Some(id), membership),
            digest,
            ..StateCheckpoint::default()
        };
        let parts = std::iter::from_fn(|| backup.next_part().transpose());
        changes.apply_to(parts, |part| {
            match part {
                BackupPart::State(key, content) => {
                    let key = checkpoint::state_key(first.generation, &key);
                    let value = checkpoint::wrap_state(&key, &content)?;
                    shared.state.insert(key, value).doing("write to")?;
                }
                BackupPart::Audit(number, content) => {
                    checkpoint::put_audit(&shared.audit, number, &content)?;
                    first.audit_head = Some(number);
                }
            }
            Ok(())
        })?;
        checkpoint::put(&shared.state, &first)?;
        // The log begins after this state, so a node that is added later needs the snapshot.
        snapshot::write(&shared, &first)?;
        let vote = Vote::new(TERM, shared.identity.node);
        log::put_meta(&shared.meta, log::KEY_PURGED, &id)?;
        log::put_meta(&shared.meta, log::KEY_VOTE, &vote)?;
        let (waiter, mut synced) = tokio::sync::oneshot::channel();
        shared
            .flusher
            .submit(DurableChange::Vote(vote), FlushWaiter::Caller(waiter));
        rounds.turn();
        let synced = synced.try_recv().map_err(io::Error::other);
        Ok(synced.and_then(|it| it).at("sync", &self.staging.dir)?)
    }

    /// Opens the new store as a node would, which verifies its digest, and then moves it into place.
    pub(crate) fn complete(self, blank: SharedMachine, lineage: Lineage) -> Result<(), StoreError> {
        drop(Store::open_by_hand(&self.staging, blank)?);
        let staging = &self.staging.dir;
        lineage::write(staging, lineage)?;
        for name in MOVED.into_iter().chain([IDENTITY]) {
            folder::rename_durably(&staging.join(name), &self.root.join(name))?;
        }
        remove(staging)
    }
}

impl Drop for NewDirectory {
    fn drop(&mut self) {
        if let Err(error) = remove_unfinished(&self.root) {
            tracing::warn!(%error, "cannot remove the files of the failed restore");
        }
    }
}

fn refuse_contents(dir: &Path) -> Result<(), BackupError> {
    let is_interrupted = is_interrupted(dir);
    for entry in fs::read_dir(dir).at("list", dir)? {
        let name = entry.at("list", dir)?.file_name();
        let name = &*name.to_string_lossy();
        let is_leftover = is_interrupted && (name == STAGING || MOVED.contains(&name));
        if !is_leftover && !HARMLESS.contains(&name) {
            return Err(BackupError::Refused(format!(
                "`data_dir`: {} is not empty, and a restore never overwrites data. It contains \
                 `{name}`. Move the directory away, or choose another",
                dir.display()
            )));
        }
    }
    Ok(())
}

/// Removes what an interrupted restore has left. The staging directory goes last, because it is what
/// marks the other files as leftovers.
fn remove_unfinished(dir: &Path) -> Result<(), StoreError> {
    if !is_interrupted(dir) {
        return Ok(());
    }
    let mut names = MOVED.into_iter().chain([STAGING]);
    names.try_for_each(|name| remove(&dir.join(name)))
}

fn remove(path: &Path) -> Result<(), StoreError> {
    let removed = if path.is_dir() {
        fs::remove_dir_all(path)
    } else {
        fs::remove_file(path)
    };
    match removed {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.at("remove", path),
    }
}
