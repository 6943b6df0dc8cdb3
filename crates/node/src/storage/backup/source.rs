//! Reads everything that a backup holds from a running store, or from a stopped data directory.

use super::{BackupError, BackupPart, BackupWriter, Header};
use crate::raft_types::Membership;
use crate::storage::checkpoint::{self, StateCheckpoint};
use crate::storage::fault::{At, Doing, StoreError};
use crate::storage::folder::{self, DirectoryPaths};
use crate::storage::machine::Machine;
use crate::storage::pace::Pace;
use crate::storage::store::{SharedMachine, Store, StoreConfig, StoreShared};
use crate::storage::{log, record};
use openraft::EntryPayload;
use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// What a machine has changed since its records were stored.
#[derive(Default)]
pub(crate) struct UnstoredChanges {
    /// The new content of each changed record, or `None` if it was removed.
    records: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    audit: Vec<(u64, Vec<u8>)>,
}

impl UnstoredChanges {
    pub(crate) fn take_from(machine: &mut dyn Machine) -> Self {
        Self {
            records: machine.take_dirty().into_iter().collect(),
            audit: machine.take_audit(),
        }
    }

    /// Passes on the stored parts as they are after the changes: first the state, then the audit log.
    pub(super) fn apply_to<E>(
        &self,
        stored: impl Iterator<Item = Result<BackupPart, E>>,
        mut each: impl FnMut(BackupPart) -> Result<(), E>,
    ) -> Result<(), E> {
        // The changed records come first. They include the one with the machine's version, which a
        // reader should see before any record that it may not know.
        for (key, content) in &self.records {
            if let Some(content) = content {
                each(BackupPart::State(key.clone(), content.clone()))?;
            }
        }
        for part in stored {
            match part? {
                BackupPart::State(key, _) if self.records.contains_key(&key) => {}
                part => each(part)?,
            }
        }
        let mut audit = self.audit.iter();
        audit.try_for_each(|(number, entry)| each(BackupPart::Audit(*number, entry.clone())))
    }
}

/// The records of a checkpoint and its audit entries. The checkpoint must not change meanwhile.
fn stored_parts(
    shared: &StoreShared,
    frozen: &StateCheckpoint,
) -> impl Iterator<Item = Result<BackupPart, StoreError>> {
    let state = checkpoint::records(&shared.state, frozen.generation);
    let end = frozen.audit_head.map_or(0, |head| head.saturating_add(1));
    let audit = shared.audit.range(..end.to_be_bytes()).map(|item| {
        let (key, value) = item.doing("read from")?;
        let number = log::index_of(&key)?;
        let content = record::unwrap(&key, &value, || checkpoint::audit_name(number))?;
        Ok(BackupPart::Audit(number, content.to_vec()))
    });
    let state = state.map(|item| item.map(|(key, content)| BackupPart::State(key, content)));
    state.chain(audit)
}

fn header(shared: &StoreShared, members: &Membership, digest: u128, confirmed: bool) -> Header {
    Header {
        cluster: shared.identity.cluster.clone(),
        node: shared.identity.node,
        confirmed,
        digest: format!("{digest:032x}"),
        members: members.nodes().map(|(node, _)| *node).collect(),
    }
}

impl Store {
    /// Writes a backup of the present state into a file without a name, whose space is freed when
    /// it is closed. This blocks on the disk. Checkpoints pause meanwhile, but the log goes on.
    pub(crate) fn write_backup(
        &self,
        confirmed: bool,
        progress: &dyn Fn(u64),
    ) -> Result<File, StoreError> {
        let (_, state) = self.halves();
        let (shared, path) = (&*state.shared, self.incoming_path());
        let mut options = OpenOptions::new();
        options.read(true).write(true).create_new(true).mode(0o600);
        let file = options.open(&path).at("create", &path)?;
        fs::remove_file(&path).at("remove", &path)?;
        let mut gate = shared.gate.blocking_lock();
        // A checkpoint that fails has taken changes from the machine that are now stored nowhere.
        checkpoint::write(shared, &mut gate, Pace::background(shared))
            .inspect_err(|error| shared.fail(error))?;
        let members = gate.current.membership.membership();
        let header = header(shared, members, gate.current.digest, confirmed);
        let mut writer = BackupWriter::new((&file, &path), &header, progress)?;
        stored_parts(shared, &gate.current).try_for_each(|part| writer.add(&part?))?;
        writer.finish()?;
        Ok(file)
    }
}

/// The data directory of a node that is not running, with its whole log applied in memory.
///
/// The end of the log may have been acknowledged without this node learning of it, so it is
/// included. It is not stored, so the node can still return to its cluster.
pub(crate) struct Stopped {
    store: Store,
    frozen: StateCheckpoint,
    changes: UnstoredChanges,
    pub(crate) header: Header,
}

impl Stopped {
    pub(crate) fn open(dir: &Path, machine: SharedMachine) -> Result<Self, BackupError> {
        let Some((identity, _)) = folder::read_identity(&DirectoryPaths::new(dir))? else {
            return Err(BackupError::Refused(format!(
                "{} is not the data directory of a node, because it has no file `identity`",
                dir.display()
            )));
        };
        let config = StoreConfig {
            ballast_bytes: 0,
            ..StoreConfig::new(dir, identity)
        };
        // Without its threads, the store writes no checkpoint.
        let (store, _) = Store::open_by_hand(&config, machine)?;
        let shared = store.halves().1.shared;
        let frozen = shared.gate.blocking_lock().current.clone();
        let last = shared.bounds().last.map_or(0, |id| id.index + 1);
        let mut machine = shared.machine_mut()?;
        let mut members = frozen.membership.membership().clone();
        for index in frozen.applied.map_or(0, |id| id.index + 1)..last {
            let (key, name) = (index.to_be_bytes(), || log::entry_name(index));
            let value = shared.log.get(key).doing("read from")?;
            let value = value.ok_or_else(|| StoreError::damaged(name(), "nothing", "a record"))?;
            let entry = record::decode_entry(record::unwrap(&key, &value, name)?, name)?;
            if let EntryPayload::Membership(changed) = entry.payload {
                members = changed;
            } else if let EntryPayload::Normal(batch) = entry.payload {
                let applied = machine.try_apply(index, batch.bytes(), false);
                applied
                    .map_err(|why| shared.stop_as_too_old(format!("log entry {index} {why}")))?;
            }
        }
        let header = header(&shared, &members, machine.digest(), false);
        let changes = UnstoredChanges::take_from(&mut *machine);
        Ok(Self {
            store,
            frozen,
            changes,
            header,
        })
    }

    /// Passes on all state records, and then the audit entries in order.
    pub(crate) fn each(
        &self,
        each: impl FnMut(BackupPart) -> Result<(), BackupError>,
    ) -> Result<(), BackupError> {
        let shared = self.store.halves().1.shared;
        let stored = stored_parts(&shared, &self.frozen).map(|part| Ok(part?));
        self.changes.apply_to(stored, each)
    }
}
