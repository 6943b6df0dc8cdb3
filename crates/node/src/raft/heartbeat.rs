//! Paces the leader's heartbeats, and warns when a round trip to another node is too long for them.
//!
//! A confirmation sends heartbeats too, and openraft's own timer would send further ones in between.
//! This task's timer starts again with each confirmation, so a healthy cluster needs no others.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, watch};

use super::Raft;
use super::consensus::RaftStatus;
use super::settings::RaftSettings;
use super::transport::Transport;

/// How often a follower looks at the round trips to the other nodes.
const FOLLOWER_PAUSE_MS: u64 = 1000;

/// Runs until the node stops. `beats` is notified when this node has sent heartbeats for a
/// confirmation.
pub(super) async fn run(
    raft: Raft,
    transport: Arc<dyn Transport>,
    settings: RaftSettings,
    beats: Arc<Notify>,
    mut standing: watch::Receiver<RaftStatus>,
    mut stopping: watch::Receiver<bool>,
) {
    let mut distant = DistantPeers::new(settings.round_trip_max());
    loop {
        let is_leader = standing.borrow().is_leader;
        let pause_ms = if is_leader {
            settings.heartbeat_ms
        } else {
            FOLLOWER_PAUSE_MS
        };
        let is_late = tokio::select! {
            () = beats.notified() => false,
            () = tokio::time::sleep(Duration::from_millis(pause_ms)) => true,
            Ok(_) = standing.wait_for(|it| it.is_leader != is_leader) => true,
            _ = stopping.wait_for(|stopping| *stopping) => return,
        };
        let is_leader = standing.borrow().is_leader;
        // An error means that Raft has stopped, which the storage watcher reports.
        if is_late && is_leader && raft.trigger().heartbeat().await.is_err() {
            return;
        }
        for (node, round_trip) in transport.round_trips() {
            if let Some(warning) = distant.observe(node, round_trip) {
                tracing::warn!("{warning}");
            }
        }
    }
}

/// Remembers which peers the operator has been warned about.
struct DistantPeers {
    round_trip_max: Duration,
    warned: BTreeSet<u64>,
}

impl DistantPeers {
    fn new(round_trip_max: Duration) -> Self {
        Self {
            round_trip_max,
            warned: BTreeSet::new(),
        }
    }

    /// Returns a warning when a round trip exceeds three quarters of the maximum. The peer gets no
    /// further warning until its round trip has been below half of the maximum.
    fn observe(&mut self, node: u64, round_trip: Duration) -> Option<String> {
        if round_trip < self.round_trip_max / 2 {
            self.warned.remove(&node);
        }
        let is_near = round_trip > self.round_trip_max * 3 / 4;
        (is_near && self.warned.insert(node)).then(|| {
            format!(
                "the round trip to node {node} takes {} ms, and the cluster cannot keep a leader \
                 above {} ms. Raise `raft.election_min` to at least {} ms and `raft.election_max` \
                 to at least {} ms on all nodes, or move the nodes closer together",
                round_trip.as_millis(),
                self.round_trip_max.as_millis(),
                round_trip.as_millis() * 5 / 2,
                round_trip.as_millis() * 4,
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_round_trip_near_the_maximum_is_reported_once_with_the_settings_to_raise() {
        let mut distant = DistantPeers::new(RaftSettings::default().round_trip_max());
        let mut observe = |node, ms| distant.observe(node, Duration::from_millis(ms));
        assert_eq!(observe(2, 100), None);
        assert_eq!(observe(2, 150), None);
        let warning = observe(2, 160).unwrap();
        for part in [
            "node 2 takes 160 ms",
            "above 200 ms",
            "`raft.election_min` to at least 400 ms",
            "`raft.election_max` to at least 640 ms",
        ] {
            assert!(warning.contains(part), "{warning}");
        }
        assert!(observe(3, 160).is_some(), "another peer");
        assert_eq!(observe(2, 140), None);
        assert_eq!(observe(2, 170), None, "it has not recovered in between");
        assert_eq!(observe(2, 20), None);
        assert!(observe(2, 170).is_some());
    }
}
