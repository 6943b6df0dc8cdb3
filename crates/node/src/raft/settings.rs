//! Raft's timeouts and size limits, which are validated before the node starts.
//!
//! With the defaults (heartbeat 100 ms, election timeout 250 to 400 ms), a new leader serves a
//! median of 640 ms after the old one dies.

use std::sync::Arc;
use std::time::Duration;

use openraft::{Config, SnapshotPolicy};

/// How Raft behaves. All durations in milliseconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftSettings {
    /// Between heartbeats of the leader; at least 20.
    pub heartbeat_ms: u64,
    /// Shortest silence after which a follower stands for election; more than two heartbeats.
    pub election_min_ms: u64,
    /// Longest; more than the shortest.
    pub election_max_ms: u64,
    /// A snapshot is built after the log grows by about this many bytes. Building one reads the whole
    /// state.
    pub snapshot_bytes: u64,
    /// A snapshot is also built after this many entries, however small, because they slow down a
    /// restart.
    pub snapshot_entries: u64,
    /// How many of the newest entries are kept even if a snapshot covers them, so that a slightly
    /// late follower does not need that snapshot.
    pub keep_entries: u64,
    /// The leader puts off purging the entries that a follower needs, until that follower lags by
    /// this many times `snapshot_entries`. With 1, it waits only for one that was sent a snapshot.
    pub put_off_max: u64,
}

impl Default for RaftSettings {
    fn default() -> Self {
        Self {
            heartbeat_ms: 100,
            election_min_ms: 250,
            election_max_ms: 400,
            snapshot_bytes: 128 << 20,
            snapshot_entries: 20_000,
            keep_entries: 1_000,
            put_off_max: 10,
        }
    }
}

/// A setting that cannot work.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{field} is {found}, expected {expected}")]
pub struct SettingsError {
    /// The field of [`RaftSettings`].
    pub field: &'static str,
    /// Its value.
    pub found: u64,
    /// What it may be.
    pub expected: String,
}

/// Entries in one append call; the bytes are bounded by [`crate::storage::READ_BYTES_MAX`].
const ENTRIES_PER_APPEND_MAX: u64 = 256;

/// How many of the configured intervals pass between two snapshots of this size: one for every full
/// 256 MiB. A snapshot contains the whole archive and audit log, so without this the cost of writing
/// them would grow with the cluster's age.
pub(super) fn intervals_between_snapshots(snapshot_bytes: u64) -> u64 {
    (snapshot_bytes / (256 << 20)).max(1)
}

/// openraft's internal queues: what may wait for its core.
const API_QUEUE_MAX: u64 = 4096;

/// A leader that has lost its quorum alternates between silence and heartbeats, in periods of this
/// many `election_max_ms`. Otherwise a follower that still hears it would never vote for another
/// node. The follower's lease and its election timeout take up to one each, and the third leaves
/// time for the election.
const QUIET_ELECTION_TIMEOUTS: u64 = 3;

impl RaftSettings {
    /// The longest round trip between nodes with which the cluster keeps a leader.
    ///
    /// The leader's lease lasts `election_max_ms` from when it sent the last answered heartbeat. It
    /// sends one heartbeat at a time, so two round trips must fit into the lease. A candidate waits
    /// `election_min_ms` for a vote.
    #[must_use]
    pub fn round_trip_max(&self) -> Duration {
        Duration::from_millis(self.round_trip_max_ms())
    }

    fn round_trip_max_ms(&self) -> u64 {
        (self.election_max_ms / 2).min(self.election_min_ms.saturating_sub(1))
    }

    /// Checks every field and gives openraft's own configuration.
    ///
    /// # Errors
    /// [`SettingsError`] for the first field that cannot work.
    pub fn config(&self, cluster: &str) -> Result<Arc<Config>, SettingsError> {
        let error = |field, found, expected: String| SettingsError {
            field,
            found,
            expected,
        };
        if self.heartbeat_ms < 20 {
            return Err(error(
                "heartbeat_ms",
                self.heartbeat_ms,
                "at least 20".into(),
            ));
        }
        let shortest = self.heartbeat_ms.saturating_mul(2);
        if self.election_min_ms <= shortest {
            let expected = format!("more than two heartbeats ({shortest})");
            return Err(error("election_min_ms", self.election_min_ms, expected));
        }
        if self.election_max_ms <= self.election_min_ms {
            let expected = format!("more than election_min_ms ({})", self.election_min_ms);
            return Err(error("election_max_ms", self.election_max_ms, expected));
        }
        if self.snapshot_entries <= self.keep_entries {
            let expected = format!("more than keep_entries ({})", self.keep_entries);
            return Err(error("snapshot_entries", self.snapshot_entries, expected));
        }
        let config = Config {
            cluster_name: cluster.to_owned(),
            // The module `heartbeat` sets the pace. openraft uses its interval only as the time that it
            // expects an answer to take.
            heartbeat_interval: self.round_trip_max_ms(),
            enable_tick: false,
            enable_heartbeat: false,
            quorum_loss_probe_interval: Some(
                self.election_max_ms.saturating_mul(QUIET_ELECTION_TIMEOUTS),
            ),
            election_timeout_min: self.election_min_ms,
            election_timeout_max: self.election_max_ms,
            max_payload_entries: ENTRIES_PER_APPEND_MAX,
            replication_lag_threshold: self.snapshot_entries.saturating_mul(10),
            // `compaction` decides when to build a snapshot, and what to purge.
            snapshot_policy: SnapshotPolicy::Never,
            max_in_snapshot_log_to_keep: u64::MAX,
            api_channel_size: Some(API_QUEUE_MAX),
            enable_pre_vote: Some(true),
            // A former leader that restarts waits for its election timeout like any other node.
            enable_leader_restore: Some(false),
            ..Config::default()
        };
        config.validate().map(Arc::new).map_err(|reason| {
            error(
                "election_min_ms",
                self.election_min_ms,
                format!("a value that openraft accepts: {reason}"),
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_work_and_every_wrong_field_is_named() {
        let good = RaftSettings::default();
        let config = good.config("c").unwrap();
        assert_eq!(config.enable_pre_vote, Some(true));
        assert_eq!(good.round_trip_max(), Duration::from_millis(200));
        let wrong = [
            (
                RaftSettings {
                    heartbeat_ms: 5,
                    ..good.clone()
                },
                "heartbeat_ms is 5",
            ),
            (
                RaftSettings {
                    election_min_ms: 200,
                    ..good.clone()
                },
                "election_min_ms is 200",
            ),
            (
                RaftSettings {
                    election_max_ms: 250,
                    ..good.clone()
                },
                "election_max_ms is 250",
            ),
            (
                RaftSettings {
                    snapshot_entries: 10,
                    ..good
                },
                "snapshot_entries is 10",
            ),
        ];
        for (settings, words) in wrong {
            let error = settings.config("c").unwrap_err().to_string();
            assert!(error.starts_with(words), "{error}");
        }
    }
}
