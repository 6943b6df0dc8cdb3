//! Takes a backup whenever the newest one at the target is too old, and deletes the expired ones.
//!
//! Only the leader writes. The other nodes list the target too, so they know the newest backup's age,
//! and their wrong credentials show before they lead.

use super::location::UNFINISHED;
use super::name::BackupName;
use super::section::BackupSection;
use crate::base::clock;
use crate::base::fatal::Fatal;
use crate::cluster::confirm::catch_up;
use crate::machine::SharedLedger;
use crate::raft::consensus::Consensus;
use crate::storage::Store;
use jiff::{SignedDuration, Timestamp};
use std::fs::{DirBuilder, File};
use std::io::{self, Seek};
use std::os::unix::fs::DirBuilderExt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;
use tollgate_core::protocol::rules::Rule;
use tollgate_http::metrics::MetricsPage;

/// A node lists the target, and repeats a failed backup, after a tenth of `every` within these bounds.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(300);

/// A backup that is dated further ahead than this comes from a wrong clock. It is left alone, so that
/// it neither holds up the schedule nor makes newer backups expire.
const AHEAD_MAX: SignedDuration = SignedDuration::from_secs(60);

/// The scheduled backups of one node.
pub(crate) struct BackupSchedule {
    config: BackupSection,
    cluster: String,
    /// A target that hangs must not keep the store open.
    store: Weak<Store>,
    seen: Mutex<TargetState>,
}

#[derive(Default)]
struct TargetState {
    /// The time of this cluster's newest backup.
    newest: Option<Timestamp>,
    is_failing: bool,
}

fn now() -> Timestamp {
    let ms = i64::try_from(clock::wall().0).unwrap_or(i64::MAX);
    Timestamp::from_millisecond(ms).unwrap_or(Timestamp::MAX)
}

pub(super) fn is_ahead(name: &BackupName) -> bool {
    name.time.duration_since(now()) > AHEAD_MAX
}

impl BackupSchedule {
    pub(crate) fn new(config: BackupSection, cluster: &str, store: &Arc<Store>) -> Arc<Self> {
        Arc::new(Self {
            config,
            cluster: cluster.to_owned(),
            store: Arc::downgrade(store),
            seen: Mutex::default(),
        })
    }

    fn seen(&self) -> MutexGuard<'_, TargetState> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn age(&self) -> Option<Duration> {
        let age = now().duration_since(self.seen().newest?);
        Some(age.try_into().unwrap_or_default())
    }

    /// The time until the next backup, or `None` if it is due.
    fn time_left(&self) -> Option<Duration> {
        self.config.every.checked_sub(self.age()?)
    }

    pub(crate) fn add_metrics(&self, page: &mut MetricsPage) {
        page.seconds(
            "tollgate_backup_age_seconds",
            "Age of this cluster's newest backup at the target. Absent if the node knows none.",
            self.age(),
        );
        page.seconds(
            "tollgate_backup_interval_seconds",
            "The configured time between two backups.",
            Some(self.config.every),
        );
        page.gauge(
            "tollgate_backup_failing",
            "1 if the last attempt to list, write or delete backups failed, otherwise 0.",
            self.seen().is_failing,
        );
    }

    /// Runs until the node stops.
    pub(crate) async fn run(
        self: Arc<Self>,
        consensus: Arc<dyn Consensus>,
        ledger: SharedLedger,
        fatal: Fatal,
    ) {
        let mut standing = consensus.standing();
        let interval = (self.config.every / 10).clamp(PAUSE_MIN, PAUSE_MAX);
        let rounds = async {
            loop {
                let is_leader = standing.borrow().is_leader;
                let Some(owner) = self.owner(&*consensus, &ledger, is_leader).await else {
                    tokio::time::sleep(PAUSE_MIN).await;
                    continue;
                };
                self.note(self.clone().round_on_thread(owner, is_leader).await);
                let pause = self.time_left().map_or(interval, |left| left.min(interval));
                let elected = standing.wait_for(|now| now.is_leader && !is_leader);
                tokio::select! {
                    () = tokio::time::sleep(pause) => {}
                    Ok(_) = elected => {}
                }
            }
        };
        tokio::select! {
            () = rounds => {}
            () = fatal.stopping() => {}
        }
    }

    /// How the names of this cluster's backups begin. Returns `None` until the cluster has an id, and
    /// on a leader that no majority confirms.
    async fn owner(
        &self,
        consensus: &dyn Consensus,
        ledger: &SharedLedger,
        is_leader: bool,
    ) -> Option<String> {
        if is_leader {
            catch_up(consensus).await.ok()?;
        }
        let ledger = ledger.read();
        // A new cluster raises its version before it names its pepper.
        let is_old = !ledger.follows(Rule::ClusterId) && ledger.pepper().is_some();
        if is_old && !self.seen().is_failing {
            self.note(Err(
                "the cluster has no id: run `tollgate cluster upgrade`".into()
            ));
        }
        Some(format!("{}-{}", self.cluster, ledger.cluster_id()?.id))
    }

    fn note(&self, result: Result<(), String>) {
        self.seen().is_failing = result.is_err();
        if let Err(error) = result {
            tracing::error!(to = %self.config.to, %error, "scheduled backups are failing");
        }
    }

    /// Uses a thread of its own, because the process would wait for one of tokio's when it exits.
    async fn round_on_thread(
        self: Arc<Self>,
        owner: String,
        is_leader: bool,
    ) -> Result<(), String> {
        let (done, result) = tokio::sync::oneshot::channel();
        let thread = std::thread::Builder::new().name("backup".into());
        let started = thread.spawn(move || drop(done.send(self.round(&owner, is_leader))));
        started.map_err(|error| format!("cannot start a thread: {error}"))?;
        result.await.map_err(|_| "the backup's thread panicked")?
    }

    fn round(&self, owner: &str, is_leader: bool) -> Result<(), String> {
        let to = &self.config.to;
        if let Some(dir) = self.config.directory() {
            let created = DirBuilder::new().recursive(true).mode(0o700).create(dir);
            created.map_err(|error| format!("cannot create the directory: {error}"))?;
        }
        let names = to
            .list()
            .map_err(|error| format!("cannot list the backups: {error}"))?;
        let mut own = Vec::from_iter(names.iter().filter_map(|name| BackupName::parse(name)));
        own.retain(|it| it.owner == owner && !is_ahead(it));
        own.sort();
        self.seen().newest = own.last().map(|it| it.time);
        if !is_leader {
            return Ok(());
        }
        let remove = |name: &String| {
            let removed = to.join(name).remove();
            removed.map_err(|error| format!("cannot delete {name}: {error}"))
        };
        // These go first to make room, but one that cannot be deleted must not prevent the backup.
        let is_leftover = |name: &&String| name.starts_with(owner) && name.ends_with(UNFINISHED);
        let cleaned = names.iter().filter(is_leftover).try_for_each(remove);
        if self.time_left().is_none() {
            let name = BackupName {
                time: now(),
                owner: owner.to_owned(),
                is_encrypted: !self.config.recipients.is_empty(),
            };
            self.take(&name)
                .map_err(|error| format!("cannot write {name}: {error}"))?;
            own.push(name);
        }
        let mut expired = own.iter().rev().skip(self.config.keep).rev();
        expired
            .try_for_each(|name| remove(&name.to_string()))
            .and(cleaned)
    }

    fn take(&self, name: &BackupName) -> io::Result<()> {
        let BackupSection { to, recipients, .. } = &self.config;
        let mut file = self.copy_replica()?;
        let bytes = file.stream_position()?;
        file.rewind()?;
        to.put(name, bytes, |out| recipients.copy(&mut file, out))?;
        self.seen().newest = Some(name.time);
        tracing::info!(backup = %to.join(&name.to_string()), bytes, "took a scheduled backup");
        Ok(())
    }

    /// Writes the backup to the node's own disk, so that a slow target does not hold up checkpoints.
    fn copy_replica(&self) -> io::Result<File> {
        let store = self.store.upgrade();
        let store = store.ok_or_else(|| io::Error::other("the node is shutting down"))?;
        if !store.has_room() {
            return Err(io::Error::other(
                "the disk of `data_dir` has too little free space for a temporary copy",
            ));
        }
        store.write_backup(true, &|_| ()).map_err(io::Error::other)
    }
}
