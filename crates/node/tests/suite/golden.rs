//! Checks that a data directory's own records keep their bytes: log entries, the vote, the
//! checkpoint, the identity and a snapshot. `tollgate-wire` checks the ledger's records.
//!
//! `testdata/data_directory.txt` never changes within a format of the data directory.

use crate::damage::with_sled;
use crate::toy::{self, Toy, append, apply, entry, log_id};
use expect_test::expect_file;
use openraft::storage::{RaftLogStorage, RaftSnapshotBuilder, RaftStateMachine};
use openraft::{BasicNode, EntryPayload};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::path::Path;
use std::time::Duration;
use tollgate_core::base::hex;
use tollgate_node::raft_types::batch::Batch;
use tollgate_node::raft_types::{Membership, RaftEntry, Vote};
use tollgate_node::storage::{Store, StoreConfig};

/// One entry of each kind, and enough others for an audit entry.
fn entries() -> Vec<RaftEntry> {
    let node = |id: u64| (id, BasicNode::new(format!("node-{id}:7100")));
    let nodes: BTreeMap<_, _> = [1, 2, 300].map(node).into();
    let membership = Membership::new(vec![BTreeSet::from([1, 2])], nodes).unwrap();
    let of_raft = [EntryPayload::Membership(membership), EntryPayload::Blank];
    let of_raft = of_raft
        .into_iter()
        .zip(0..)
        .map(|(payload, index)| RaftEntry {
            log_id: log_id(1, index),
            payload,
        });
    of_raft
        .chain((2..7).map(|index| entry(index, "key", b"value")))
        .collect()
}

async fn write_directory(dir: &Path) {
    let mut config = StoreConfig::new(dir, toy::identity(1));
    config.ballast_bytes = 0;
    // Checkpoints are numbered, so none may be written by the timer.
    config.checkpoint_interval = Duration::from_secs(3600);
    let store = Store::open(&config, Toy::shared()).unwrap();
    let (mut log, mut state) = store.halves();
    log.save_vote(&Vote::new_committed(7, 2)).await.unwrap();
    append(&mut log, entries()).await.unwrap();
    log.save_committed(Some(log_id(1, 6))).await.unwrap();
    apply(&mut state, entries()).await.unwrap();
    let mut builder = state.get_snapshot_builder().await;
    builder.build_snapshot().await.unwrap();
}

#[tokio::test]
async fn a_data_directory_keeps_its_bytes() {
    let dir = tempfile::tempdir().unwrap();
    write_directory(dir.path()).await;
    let mut text = std::fs::read_to_string(dir.path().join("identity")).unwrap();
    with_sled(dir.path(), |db| {
        for tree in ["log", "meta", "state", "audit"] {
            for record in &db.open_tree(tree).unwrap() {
                let (key, value) = record.unwrap();
                writeln!(
                    text,
                    "{tree} {}: {}",
                    hex::encode(&key),
                    hex::encode(&value)
                )
                .unwrap();
            }
        }
    });
    for file in std::fs::read_dir(dir.path().join("snapshots")).unwrap() {
        let bytes = std::fs::read(file.unwrap().path()).unwrap();
        writeln!(text, "snapshot: {}", hex::encode(&bytes)).unwrap();
    }
    let batch = Batch {
        time: tollgate_core::base::time::LedgerTime(1_700_000_000_000),
        commands: vec![b"first"[..].into(), b"second"[..].into()],
    };
    writeln!(text, "batch: {}", hex::encode(&batch.pack().unwrap())).unwrap();
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/data_directory.txt");
    expect_file![file].assert_eq(&text);
}
