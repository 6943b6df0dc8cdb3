//! Opens a data directory, and fails if it holds less than the node has acknowledged.
//!
//! A node has one sled `Db` with the trees `log`, `meta`, `state` and `audit`. Its segments are 8
//! MiB, so that even a page with sixteen records of the largest size stays in sled's log. sled
//! stores larger pages as separate blobs, which it never syncs and rarely frees.
//!
//! A start takes the lock, checks the identity, opens the store and the mark, checks the log
//! against the mark, and checks the state against its digest. Only then is the start counted.
//! [`super::log`] and [`super::state`] are the two halves that openraft receives.

use crate::base::blocking;
use std::collections::BTreeMap;
use std::fs::File;
use std::panic::AssertUnwindSafe;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, RwLock, RwLockWriteGuard};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crossbeam_channel::{Sender, TrySendError};
use tokio::sync::watch;

use super::checkpoint::{self, Gate};
use super::fault::{At, Doing, StoreError};
use super::flusher::{FlushCounts, FlushRounds, Flusher};
use super::folder::{self, DirectoryIdentity, DirectoryPaths};
use super::log::{self, Bounds, LogStore};
use super::machine::{CommandCheck, Machine};
use super::mark::{MarkFile, Promise};
use super::recent::Recent;
use super::snapshot::{self, SnapshotFile};
use super::state::{AppliedPosition, StateStore};
use crate::raft_types::{LogId, Vote};

/// The size of sled's segments, which is large enough to keep every page out of unsynced blobs. It
/// cannot change once a data directory exists.
const SEGMENT_BYTES: usize = 8 << 20;

/// How long a start waits for sled's lock. sled's threads can briefly outlive a closed store.
const LOCK_WAIT: Duration = Duration::from_secs(2);

/// The free space that [`Store::has_room`] asks for beyond that for copies of the state.
const SPARE_BYTES: u64 = 256 << 20;

/// A machine that the log drives, shared with its readers.
pub type SharedMachine = Arc<RwLock<dyn Machine>>;

/// How a data directory is opened.
#[derive(Clone, Debug)]
pub struct StoreConfig {
    /// The directory; created when absent.
    pub dir: PathBuf,
    /// Whose data it must hold.
    pub identity: DirectoryIdentity,
    /// Memory for sled's pages, in bytes.
    pub cache_bytes: u64,
    /// The minimum time between two checkpoints. Slow checkpoints extend it to at most 5 s. A
    /// restart replays at most this much of the log, plus a checkpoint that a crash interrupted.
    pub checkpoint_interval: Duration,
    /// Disk space reserved so that the node can start on a full disk. 0 reserves nothing.
    pub ballast_bytes: u64,
}

impl StoreConfig {
    /// Uses the defaults: a 64 MiB cache, 8 MiB of ballast, and a checkpoint every 500 ms, so that
    /// a frequently changed record is rarely written.
    #[must_use]
    pub fn new(dir: impl Into<PathBuf>, identity: DirectoryIdentity) -> Self {
        Self {
            dir: dir.into(),
            identity,
            cache_bytes: 64 << 20,
            checkpoint_interval: Duration::from_millis(500),
            ballast_bytes: 8 << 20,
        }
    }
}

/// What all parts of an open store share.
pub(crate) struct StoreShared {
    pub(crate) identity: DirectoryIdentity,
    pub(crate) paths: DirectoryPaths,
    pub(crate) log: sled::Tree,
    pub(crate) meta: sled::Tree,
    pub(crate) state: sled::Tree,
    pub(crate) audit: sled::Tree,
    pub(crate) flusher: Flusher,
    pub(crate) gate: Arc<tokio::sync::Mutex<Gate>>,
    /// Log entries below this index are covered by a durable checkpoint or snapshot.
    pub(crate) covered: AtomicU64,
    /// Bytes appended to the log since the store was opened.
    pub(crate) appended_bytes: AtomicU64,
    pub(crate) applied_index: watch::Sender<Option<u64>>,
    machine: SharedMachine,
    applied: Mutex<AppliedPosition>,
    bounds: Mutex<Bounds>,
    recent: Mutex<Recent>,
    snapshot: Mutex<Option<SnapshotFile>>,
    failure: watch::Sender<Option<String>>,
    too_old: OnceLock<String>,
    wake: Mutex<Option<Sender<()>>>,
    incoming: AtomicU64,
    _lock: File,
}

/// Locks a mutex and ignores poisoning. Its holders only assign values, so a panic cannot leave it
/// half changed.
fn hold<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl StoreShared {
    pub(crate) fn bounds(&self) -> MutexGuard<'_, Bounds> {
        hold(&self.bounds)
    }

    pub(crate) fn recent(&self) -> MutexGuard<'_, Recent> {
        hold(&self.recent)
    }

    pub(crate) fn applied(&self) -> MutexGuard<'_, AppliedPosition> {
        hold(&self.applied)
    }

    pub(crate) fn current_snapshot(&self) -> MutexGuard<'_, Option<SnapshotFile>> {
        hold(&self.snapshot)
    }

    /// Locks the machine for writing. Fails if an earlier apply panicked, so that the node stops
    /// and does not diverge.
    pub(crate) fn machine_mut(&self) -> Result<RwLockWriteGuard<'_, dyn Machine>, StoreError> {
        let locked = blocking::lock(self.machine.try_write(), || self.machine.write());
        locked.map_err(|_| StoreError::Stopped {
            words: "the state machine panicked in an earlier apply".into(),
        })
    }

    pub(crate) fn replace_snapshot(&self, file: SnapshotFile) -> Result<(), StoreError> {
        snapshot::remove_others(&self.paths.snapshots, &file)?;
        *self.current_snapshot() = Some(file);
        Ok(())
    }

    /// Notes that a durable checkpoint or snapshot covers the log up to here.
    pub(crate) fn cover(&self, upto: Option<LogId>) {
        if let Some(id) = upto {
            self.covered.fetch_max(id.index + 1, Ordering::AcqRel);
        }
    }

    /// True once the store is being closed, or if it has no threads of its own.
    pub(crate) fn is_closing(&self) -> bool {
        hold(&self.wake).is_none()
    }

    pub(crate) fn wake_checkpointer(&self) {
        if let Some(wake) = &*hold(&self.wake) {
            // Full: it is about to run anyway.
            if let Err(TrySendError::Full(()) | TrySendError::Disconnected(())) = wake.try_send(())
            {
            }
        }
    }

    /// Makes the error for something that only a newer build can apply, and keeps its message for
    /// [`Store::too_old`]. openraft reports every error from here as a failure of storage.
    pub(crate) fn stop_as_too_old(&self, what: String) -> StoreError {
        let error = StoreError::TooOld { what };
        self.too_old.get_or_init(|| error.to_string());
        error
    }

    /// Notes that storage failed outside of openraft's sight.
    pub(crate) fn fail(&self, error: &StoreError) {
        self.failure.send_if_modified(|failure| {
            let first = failure.is_none();
            failure.get_or_insert_with(|| error.to_string());
            first
        });
    }
}

/// An open data directory. Dropping the last handle writes a final checkpoint and closes it.
pub struct Store {
    shared: Arc<StoreShared>,
    checkpointer: Option<JoinHandle<()>>,
    starts: u64,
}

impl Store {
    /// Opens a data directory and restores `machine` from it. Blocks on the disk.
    ///
    /// # Errors
    /// [`StoreError`]: each says what was found, what was expected and what to do.
    pub fn open(config: &StoreConfig, machine: SharedMachine) -> Result<Self, StoreError> {
        let (mut store, rounds) = Self::open_by_hand(config, machine)?;
        let shared = store.shared.clone();
        shared.flusher.start(rounds)?;
        let (wake, woken) = crossbeam_channel::bounded(1);
        *hold(&shared.wake) = Some(wake);
        let (for_thread, interval) = (shared.clone(), config.checkpoint_interval);
        let checkpointer = std::thread::Builder::new()
            .name("checkpointer".into())
            .spawn(move || checkpoint::run(&for_thread, interval, &woken))
            .at("start the checkpointer for", &shared.paths.root)?;
        store.checkpointer = Some(checkpointer);
        Ok(store)
    }

    /// Like [`Self::open`], but starts no threads, for simulations in virtual time. Writes become
    /// durable only when the caller runs the [`FlushRounds`], and checkpoints are written only for
    /// snapshots.
    ///
    /// # Errors
    /// As [`Self::open`].
    #[doc(hidden)]
    pub fn open_by_hand(
        config: &StoreConfig,
        machine: SharedMachine,
    ) -> Result<(Self, FlushRounds), StoreError> {
        let paths = DirectoryPaths::new(&config.dir);
        folder::create_dir(&paths.root)?;
        let lock = folder::lock(&paths)?;
        super::backup::refuse_interrupted(&paths.root)?;
        let known = folder::read_identity(&paths)?;
        if let Some((found, _)) = known
            .as_ref()
            .filter(|(found, _)| *found != config.identity)
        {
            return Err(StoreError::Foreign {
                path: paths.root,
                found: found.to_string(),
                expected: config.identity.to_string(),
            });
        }
        folder::create_dir(&paths.snapshots)?;
        let (db, trees) = open_trees(config, &paths, known.is_none())?;
        let mark = open_mark(&paths, known.is_none(), &trees)?;
        let (bounds, gate) = read_back(config, &trees, mark.promise(), &machine)?;
        let found = snapshot::find(&paths.snapshots, &config.identity)?;
        refuse_uncovered(&bounds, &gate, found.as_ref())?;
        let starts = known.map_or(0, |(_, starts)| starts) + 1;
        folder::write_identity(&paths, &config.identity, starts)?;
        folder::keep_ballast(&paths, config.ballast_bytes);

        let data = paths.sled.join("db");
        let file = File::open(&data).at("open", &data)?;
        let (flusher, rounds) = Flusher::new(db, file, &data, mark);
        let applied = AppliedPosition {
            last: gate.current.applied,
            membership: gate.current.membership.clone(),
        };
        let [log, meta, state, audit] = trees;
        let shared = Arc::new(StoreShared {
            identity: config.identity.clone(),
            paths,
            log,
            meta,
            state,
            audit,
            flusher,
            covered: AtomicU64::new(0),
            appended_bytes: AtomicU64::new(0),
            applied_index: watch::Sender::new(applied.last.map(|id| id.index)),
            machine,
            applied: Mutex::new(applied),
            bounds: Mutex::new(bounds),
            recent: Mutex::default(),
            snapshot: Mutex::new(None),
            failure: watch::Sender::new(None),
            too_old: OnceLock::new(),
            wake: Mutex::new(None),
            incoming: AtomicU64::new(0),
            gate: Arc::new(tokio::sync::Mutex::new(gate)),
            _lock: lock,
        });
        shared.cover(shared.applied().last);
        shared.cover(found.as_ref().and_then(|file| file.meta().last_log_id));
        *shared.current_snapshot() = found;
        let store = Self {
            shared,
            checkpointer: None,
            starts,
        };
        Ok((store, rounds))
    }

    /// The two halves for openraft.
    #[must_use]
    pub fn halves(&self) -> (LogStore, StateStore) {
        (
            LogStore {
                shared: self.shared.clone(),
            },
            StateStore {
                shared: self.shared.clone(),
            },
        )
    }

    /// The members and their addresses as of the last applied entry. If the caller holds the
    /// machine's lock, they are consistent with the machine's state.
    #[must_use]
    pub fn members(&self) -> BTreeMap<u64, String> {
        let applied = self.shared.applied();
        let nodes = applied.membership.nodes();
        nodes
            .map(|(node, known)| (*node, known.addr.clone()))
            .collect()
    }

    /// The log index of the last applied change of the members, or 0 if there was none.
    #[must_use]
    pub fn members_index(&self) -> u64 {
        let applied = self.shared.applied();
        applied.membership.log_id().map_or(0, |id| id.index)
    }

    /// How many times this directory has been started, including now. The count is durable before
    /// it is used.
    #[must_use]
    pub fn starts(&self) -> u64 {
        self.starts
    }

    /// Counts of syncs and of the requests they answered.
    #[must_use]
    pub fn flush_counts(&self) -> Arc<FlushCounts> {
        self.shared.flusher.counts()
    }

    /// Bytes appended to the log since the store was opened.
    #[must_use]
    pub fn appended_bytes(&self) -> u64 {
        self.shared.appended_bytes.load(Ordering::Relaxed)
    }

    /// The size of the newest snapshot in bytes, or 0 if there is none.
    pub(crate) fn snapshot_bytes(&self) -> u64 {
        let snapshot = self.shared.current_snapshot();
        snapshot.as_ref().map_or(0, SnapshotFile::bytes)
    }

    /// True if the disk has room for two more copies of the state. Below that, the node gives up
    /// whatever takes space and is not needed for serving, because a full disk would stop it.
    pub(crate) fn has_room(&self) -> bool {
        let needed = self.snapshot_bytes().saturating_mul(2) + SPARE_BYTES;
        let disk = rustix::fs::statvfs(&self.shared.paths.root).ok();
        disk.is_none_or(|disk| disk.f_bavail.saturating_mul(disk.f_frsize) >= needed)
    }

    /// Receives the reason if storage fails outside a call from openraft. The node must then stop.
    #[must_use]
    pub fn failure(&self) -> watch::Receiver<Option<String>> {
        self.shared.failure.subscribe()
    }

    /// The message for the operator, if Raft was stopped before a log entry or a snapshot that only
    /// a newer build can apply.
    #[must_use]
    pub fn too_old(&self) -> Option<String> {
        self.shared.too_old.get().cloned()
    }

    /// See [`Machine::command_check`].
    pub(crate) fn command_check(&self) -> CommandCheck {
        let machine = self.shared.machine.read();
        machine
            .unwrap_or_else(PoisonError::into_inner)
            .command_check()
    }

    /// A path for an incoming snapshot. The next start removes the file if it was not installed.
    #[must_use]
    pub fn incoming_path(&self) -> PathBuf {
        let number = self.shared.incoming.fetch_add(1, Ordering::Relaxed);
        snapshot::incoming_path(&self.shared.paths.snapshots, number)
    }

    /// Lets a test purge what nothing covers: openraft's own suite does.
    #[doc(hidden)]
    pub fn allow_uncovered_purges(&self) {
        self.shared.covered.store(u64::MAX, Ordering::Release);
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        *hold(&self.shared.wake) = None;
        if let Some(thread) = self.checkpointer.take() {
            // It reports its own failures.
            drop(thread.join());
        }
    }
}

type Trees = [sled::Tree; 4];

/// Opens sled, and treats a panic inside it as damage. On a full disk, it deletes the ballast and
/// tries once more.
fn open_trees(
    config: &StoreConfig,
    paths: &DirectoryPaths,
    is_new: bool,
) -> Result<(sled::Db, Trees), StoreError> {
    if !is_new && !paths.sled.join("db").is_file() {
        return Err(StoreError::damaged(
            format!("the store in {}", paths.sled.display()),
            "no data file",
            "the data file from earlier starts",
        ));
    }
    let result = match open_sled(config, paths) {
        Err(StoreError::Engine {
            source: sled::Error::Io(error),
            ..
        }) if error.kind() == std::io::ErrorKind::StorageFull && folder::drop_ballast(paths) => {
            open_sled(config, paths)
        }
        result => result,
    };
    let (db, trees) = result?;
    if is_new {
        for name in ["conf", "db"] {
            let path = paths.sled.join(name);
            folder::sync_file(&File::open(&path).at("open", &path)?, &path);
        }
        folder::sync_dir(&paths.sled)?;
        folder::sync_dir(&paths.root)?;
    }
    Ok((db, trees))
}

fn open_sled(
    config: &StoreConfig,
    paths: &DirectoryPaths,
) -> Result<(sled::Db, Trees), StoreError> {
    let sled_config = sled::Config::new()
        .path(&paths.sled)
        .segment_size(SEGMENT_BYTES)
        .cache_capacity(config.cache_bytes)
        .flush_every_ms(None);
    let deadline = Instant::now() + LOCK_WAIT;
    loop {
        folder::remove_unfinished_snapshots(paths)?;
        let attempt =
            std::panic::catch_unwind(AssertUnwindSafe(|| -> sled::Result<(sled::Db, Trees)> {
                let db = sled_config.open()?;
                let trees = [
                    db.open_tree("log")?,
                    db.open_tree("meta")?,
                    db.open_tree("state")?,
                    db.open_tree("audit")?,
                ];
                Ok((db, trees))
            }));
        match attempt {
            Ok(Ok(opened)) => return Ok(opened),
            Ok(Err(sled::Error::Io(error))) if error.to_string().contains("acquire lock") => {
                if Instant::now() >= deadline {
                    return Err(StoreError::InUse {
                        path: paths.root.clone(),
                    });
                }
                std::thread::sleep(Duration::from_millis(10));
            }
            Ok(Err(source @ sled::Error::Io(_))) => {
                return Err(StoreError::Engine {
                    action: "open",
                    source,
                });
            }
            Ok(Err(error)) => {
                return Err(StoreError::Unreadable {
                    path: paths.sled.clone(),
                    words: error.to_string(),
                });
            }
            Err(panic) => {
                let words = panic.downcast_ref::<String>().cloned().or_else(|| {
                    panic
                        .downcast_ref::<&str>()
                        .map(|words| (*words).to_owned())
                });
                return Err(StoreError::Unreadable {
                    path: paths.sled.clone(),
                    words: words.unwrap_or_else(|| "sled panicked".into()),
                });
            }
        }
    }
}

fn open_mark(paths: &DirectoryPaths, is_new: bool, trees: &Trees) -> Result<MarkFile, StoreError> {
    if !is_new {
        return MarkFile::open(&paths.mark).map_err(|error| match error {
            StoreError::Io { source, .. } if source.kind() == std::io::ErrorKind::NotFound => {
                StoreError::damaged(
                    missing_mark(&paths.mark),
                    "no such file",
                    "the one written at creation",
                )
            }
            error => error,
        });
    }
    // Without an identity file, either the directory is new or the file was deleted.
    let used = trees.iter().any(|tree| !tree.is_empty());
    let promised = match MarkFile::open(&paths.mark) {
        Ok(mark) => mark.promise() != Promise::default(),
        Err(StoreError::Io { source, .. }) if source.kind() == std::io::ErrorKind::NotFound => {
            false
        }
        Err(error) => return Err(error),
    };
    if used || promised {
        return Err(StoreError::damaged(
            format!("the identity file {}", paths.identity.display()),
            "no such file, although the directory contains data",
            "the file written at the first start",
        ));
    }
    MarkFile::create(&paths.mark)
}

fn missing_mark(path: &Path) -> String {
    format!("the mark {}", path.display())
}

/// Verifies the log against the mark and the state against its digest, and returns what openraft
/// starts from.
fn read_back(
    config: &StoreConfig,
    [log, meta, state, audit]: &Trees,
    promise: Promise,
    machine: &SharedMachine,
) -> Result<(Bounds, Gate), StoreError> {
    let purged: Option<LogId> = log::get_meta(meta, log::KEY_PURGED)?;
    let committed = log::get_meta::<Option<LogId>>(meta, log::KEY_COMMITTED)?.flatten();
    let stored: Option<Vote> = log::get_meta(meta, log::KEY_VOTE)?;
    let last = log::check(log, purged, promise)?;
    cut_behind(log, last)?;
    // The mark decides where the two differ, except that a vote only ever rises.
    let mut vote = match (stored, promise.vote) {
        (Some(stored), Some(marked)) if stored > marked => Some(stored),
        (stored, marked) => marked.or(stored),
    };
    // Start as a follower. A leader that lost the tail of its log and continued in the same term
    // would reuse log indexes.
    if let Some(vote) = vote
        .as_mut()
        .filter(|v| v.leader_id.voted_for == config.identity.node)
    {
        vote.committed = false;
    }
    let mut held = machine.write().map_err(|_| StoreError::Stopped {
        words: "the state machine panicked".into(),
    })?;
    let current = checkpoint::load(state, audit, &mut *held)?.unwrap_or_default();
    let bounds = Bounds {
        purged,
        last,
        vote,
        committed,
        began_at: 0,
    };
    Ok((
        bounds,
        Gate {
            current,
            leftovers: true,
        },
    ))
}

/// Removes what `log::check` cut off, so that it cannot come back behind new entries.
fn cut_behind(log: &sled::Tree, last: Option<LogId>) -> Result<(), StoreError> {
    let next = last.map_or(0, |id| id.index + 1);
    for item in log.range(next.to_be_bytes()..).rev() {
        let (key, _) = item.doing("read from")?;
        log.remove(key).doing("truncate the log of")?;
    }
    Ok(())
}

/// The log may begin only where the state ends.
fn refuse_uncovered(
    bounds: &Bounds,
    gate: &Gate,
    snapshot: Option<&SnapshotFile>,
) -> Result<(), StoreError> {
    let covered = gate
        .current
        .applied
        .max(snapshot.and_then(|file| file.meta().last_log_id));
    if bounds.purged > covered {
        return Err(StoreError::damaged(
            "the state",
            format!("a checkpoint and snapshots up to {covered:?}"),
            format!("one that covers the log purged up to {:?}", bounds.purged),
        ));
    }
    Ok(())
}
