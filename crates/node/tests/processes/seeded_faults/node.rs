//! One node with real Raft and a real store, from its start until its power fails.
//!
//! The store runs no threads. A task here plays the disk and adds delays. Unflushed data is in no
//! file, so a power failure is simulated by copying the files as they are.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, RwLock};

use openraft::storage::RaftLogStorage;
use tokio::time::sleep;
use tollgate_core::base::time::LedgerTime;
use tollgate_node::raft::consensus::Consensus;
use tollgate_node::raft::{RaftHooks, RaftNode, RaftSettings};
use tollgate_node::storage::{
    FlushRounds, Machine, MachineRestoreError, RecordChange, Store, StoreConfig, StoredRecords,
    of_one_kind,
};

use crate::seeded_faults::chance::Chance;
use crate::seeded_faults::network::{Network, Port};
use crate::seeded_faults::run::tell;
use crate::toy::{self, Replicated};

/// A Raft node on a simulated disk. Clones share the same state.
#[derive(Clone)]
pub(crate) struct Node {
    pub(crate) id: u64,
    /// Which life of all nodes' this is.
    pub(crate) life: u64,
    pub(crate) raft: RaftNode,
    pub(crate) machine: Arc<RwLock<Watched>>,
    /// Index of the newest entry that it found in its directory.
    pub(crate) found: u64,
    dir: PathBuf,
    disk_lies: bool,
}

/// What all nodes were seen to do.
#[derive(Default)]
pub(crate) struct Seen {
    /// The state's digest after each index.
    digests: BTreeMap<u64, u128>,
    /// Who led each term: a node in one of its lives.
    pub(crate) leaders: BTreeMap<u64, (u64, u64)>,
}

impl Node {
    /// Starts a node on what its directory holds. A disk that lies loses with its power what it had
    /// said was stable.
    pub(crate) async fn start(
        (id, life): (u64, u64),
        dir: PathBuf,
        network: &Network,
        seen: &Arc<Mutex<Seen>>,
        chance: Chance,
        disk_lies: bool,
    ) -> Self {
        let machine = Arc::new(RwLock::new(Watched {
            node: id,
            toy: Replicated::default(),
            seen: seen.clone(),
        }));
        let mut config = StoreConfig::new(&dir, toy::identity(id));
        config.ballast_bytes = 0;
        let (store, disk) = Store::open_by_hand(&config, machine.clone())
            .unwrap_or_else(|error| panic!("node {id} does not start again: {error}"));
        let store = Arc::new(store);
        let log = store.halves().0.get_log_state().await.unwrap();
        if disk_lies {
            copy(&dir, &older(&dir));
        }
        let lies_about = disk_lies.then(|| dir.clone());
        tokio::spawn(spin(disk, chance, network.clone(), lies_about));
        let port = Port {
            node: id,
            life,
            network: network.clone(),
        };
        // Build a snapshot every hundred entries, even if a follower lags, so that runs exercise
        // them.
        let settings = RaftSettings {
            snapshot_entries: 100,
            keep_entries: 20,
            put_off_max: 1,
            ..RaftSettings::default()
        };
        let hooks = RaftHooks {
            time: Arc::new(|| LedgerTime(1)),
            on_confirm: Arc::new(|_, question| question.to_vec()),
        };
        let raft = RaftNode::start("test", id, store, Arc::new(port), &settings, hooks);
        let node = Self {
            id,
            life,
            raft: raft.await.unwrap(),
            machine,
            found: log.last_log_id.map_or(0, |id| id.index),
            dir,
            disk_lies,
        };
        network.join(node.clone());
        tokio::spawn(watch(node.clone(), network.clone(), seen.clone()));
        node
    }

    /// Index of the newest entry that Raft has handed to the store.
    pub(crate) fn last_index(&self) -> u64 {
        self.raft.standing().borrow().last_index
    }

    /// Leaves in `to` what a node's disk has after its power was cut.
    pub(crate) fn cut_power(self, to: &Path) {
        let has = if self.disk_lies {
            older(&self.dir)
        } else {
            self.dir
        };
        copy(&has, to);
        // The remains of the process shut down on files that are never read again.
        tokio::spawn(async move { self.raft.shutdown().await });
    }
}

/// The disk: makes stable what waits for it, every few milliseconds, and is stuck now and then.
async fn spin(
    mut disk: FlushRounds,
    mut chance: Chance,
    network: Network,
    lies_about: Option<PathBuf>,
) {
    while disk.turn() {
        let is_stuck = network.is_rough() && chance.one_in(300);
        sleep(chance.ms(if is_stuck { 50..=600 } else { 1..=6 })).await;
        if let Some(dir) = lies_about.as_ref().filter(|_| chance.one_in(100)) {
            copy(dir, &older(dir));
        }
    }
}

/// Where a disk that lies has what it will really keep of a directory.
fn older(dir: &Path) -> PathBuf {
    dir.with_extension("older")
}

/// Makes `to` a copy of a directory.
fn copy(from: &Path, to: &Path) {
    drop(fs::remove_dir_all(to));
    fs::create_dir_all(to).unwrap();
    for item in fs::read_dir(from).unwrap() {
        let (path, name) = item.map(|item| (item.path(), item.file_name())).unwrap();
        if path.is_dir() {
            copy(&path, &to.join(name));
        } else {
            fs::copy(&path, to.join(name)).unwrap();
        }
    }
}

/// Sees to it that a node never has to stop, and that a term has one leader.
async fn watch(node: Node, network: Network, seen: Arc<Mutex<Seen>>) {
    let (mut standing, mut fatal) = (node.raft.standing(), node.raft.fatal());
    let own = (node.id, node.life);
    // The node's own handle would keep it from ending.
    drop(node);
    while network.lives(own.0, own.1) {
        assert_eq!(*fatal.borrow_and_update(), None, "node {} must stop", own.0);
        let now = standing.borrow_and_update().clone();
        if now.is_leader {
            let mut seen = seen.lock().unwrap();
            let known = *seen.leaders.entry(now.term).or_insert_with(|| {
                tell(&format!("node {} leads term {}", own.0, now.term));
                own
            });
            assert_eq!(known, own, "two leaders of term {}", now.term);
        }
        tokio::select! {
            biased;
            Ok(()) = fatal.changed() => {}
            Ok(()) = standing.changed() => {}
            else => return,
        }
    }
}

/// A node's state, held against that of the others at every index.
pub(crate) struct Watched {
    node: u64,
    pub(crate) toy: Replicated,
    seen: Arc<Mutex<Seen>>,
}

impl Machine for Watched {
    fn apply(&mut self, index: u64, batch: &[u8]) -> Vec<Vec<u8>> {
        let replies = self.toy.apply(index, batch);
        let digest = self.toy.digest();
        let known = *self
            .seen
            .lock()
            .unwrap()
            .digests
            .entry(index)
            .or_insert(digest);
        assert_eq!(
            known, digest,
            "node {} has another state at index {index}",
            self.node
        );
        replies
    }

    fn digest(&self) -> u128 {
        self.toy.digest()
    }

    fn take_dirty(&mut self) -> Vec<RecordChange> {
        self.toy.take_dirty()
    }

    fn take_audit(&mut self) -> Vec<(u64, Vec<u8>)> {
        self.toy.take_audit()
    }

    fn restore(
        &mut self,
        records: StoredRecords<'_>,
        digest: u128,
    ) -> Result<(), MachineRestoreError> {
        self.toy.restore(records, digest)
    }

    fn blank(&self) -> Box<dyn Machine> {
        Box::new(Self {
            node: self.node,
            toy: Replicated::default(),
            seen: self.seen.clone(),
        })
    }

    fn exchange(&mut self, other: &mut dyn Machine) {
        std::mem::swap(self, of_one_kind(other));
    }
}
