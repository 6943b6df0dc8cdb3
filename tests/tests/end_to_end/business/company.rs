//! A cluster that may send to mocks on loopback, with commands that survive a change of leader.

use crate::cluster::Cluster;
use crate::process::{Exit, Said, get, run, until};
use serde_json::Value;
use std::cell::Cell;
use std::fs;

/// The company that runs the cluster. Its administrators are `admin` and `bob`.
pub(super) struct Company {
    pub(super) cluster: Cluster,
    changes: Cell<u32>,
}

impl Company {
    /// Starts three nodes and an edge, and applies a catalog.
    pub(super) fn start(catalog: &str, clocks_ahead: u64) -> Self {
        let mut cluster = Cluster::elsewhere();
        let dir = cluster.dir();
        for node in 1..=3 {
            let file = dir.join(format!("node{node}.toml"));
            let config = fs::read_to_string(&file).unwrap();
            let delivery = "\n[delivery]\nallow_networks = [\"127.0.0.1\"]\n";
            fs::write(file, config + delivery).unwrap();
        }
        let bob = Vec::from_iter("certs --dir tls --cluster demo --admin bob".split(' '));
        assert_eq!(run(&dir, &bob, &[]).exit(), Exit::Ok);
        fs::write(dir.join("plans.toml"), catalog).unwrap();
        cluster.clocks_ahead = clocks_ahead;
        cluster.start_nodes();
        cluster.start_edge();
        let changes = Cell::new(0);
        let company = Self { cluster, changes };
        company.change("apply -f plans.toml");
        company
    }

    /// Repeats a command for as long as the cluster is unavailable.
    pub(super) fn run(&self, line: &str) -> Said {
        self.cluster.when_available(line)
    }

    pub(super) fn read(&self, line: &str) -> Value {
        self.run(&format!("{line} --output json")).json(Exit::Ok)
    }

    /// Asks for a change, under an idempotency key that makes it safe to repeat.
    pub(super) fn request(&self, line: &str) -> Said {
        let number = self.changes.replace(self.changes.get() + 1);
        self.run(&format!(
            "{line} --reason story --idempotency-key change-{number} --output json"
        ))
    }

    pub(super) fn change(&self, line: &str) -> Value {
        self.request(line).json(Exit::Ok)
    }

    pub(super) fn leader(&self) -> usize {
        until("a leader", || {
            (1..=3).find(|node| {
                let metrics = get(&self.cluster.metrics_address(*node), "/metrics");
                metrics.is_some_and(|(_, page)| page.contains("\ntollgate_raft_is_leader 1"))
            })
        })
    }
}
