//! A node's configuration: one TOML file, which is validated completely before anything is opened.
//!
//! Relative paths are resolved against the file's directory. Unknown keys are errors, so that a
//! misspelled key does not silently get its default. `docs/reference/configuration.md` describes
//! every key.

mod portal;
mod subjects;

use crate::cluster::backups::BackupSection;
use crate::raft::RaftSettings;
use crate::raft::members::MEMBERS_MAX;
use crate::storage::{DirectoryIdentity, StoreConfig};
use serde::{Deserialize, Deserializer, de};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tollgate_core::base::ids::{Incarnation, NodeId};
use tollgate_wire::address::{ADDRESS, is_address};
use tollgate_wire::identity::{PeerIdentity, Role};
use tollgate_wire::tls::TlsFiles;

pub use crate::delivery::DeliverySection;
pub use portal::PortalSection;
pub use subjects::SubjectsSection;

/// Log entries kept behind a snapshot for members that are a little late.
pub const KEEP_ENTRIES: u64 = 1000;

/// Largest configuration file, in bytes.
pub const CONFIG_BYTES_MAX: u64 = 64 * 1024;

/// The configuration of one node.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ServerConfig {
    /// The cluster's name, as in every certificate: 1 to 40 of `a-z 0-9 -`.
    pub cluster: String,
    /// This node's id, as in its certificate. It is at least 1, and must not be reused after data
    /// loss.
    pub node: u64,
    /// Folder of the log, the state and the snapshots; made at the first start.
    pub data_dir: PathBuf,
    /// Where it listens.
    pub listen: Listen,
    /// The cluster's initial members, which must be the same on every node. A node that is not
    /// listed waits until it is added. Once a node has a log, it uses the members in the log,
    /// but still reaches the ones listed here at these addresses.
    #[serde(rename = "member")]
    pub members: Vec<Member>,
    /// Its certificates.
    pub tls: TlsSection,
    /// The secret under which key secrets are stored.
    pub pepper: PepperSection,
    /// Options of the admin listener.
    #[serde(default)]
    pub admin: AdminSection,
    /// Timing of Raft; the defaults suit one data centre.
    #[serde(default)]
    pub raft: RaftSection,
    /// Storage; the defaults suit a small disk.
    #[serde(default)]
    pub storage: StorageSection,
    /// The memory for limits per user, address or attribute.
    #[serde(default)]
    pub subjects: SubjectsSection,
    /// Where sinks and webhooks may be.
    #[serde(default)]
    pub delivery: DeliverySection,
    /// Scheduled backups. There are none if this is absent.
    pub backup: Option<BackupSection>,
    /// The address and the look of the customer portal.
    #[serde(default)]
    pub portal: PortalSection,
}

/// Listening addresses. Port 0 takes a free one.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Listen {
    /// QUIC for nodes and edges (UDP).
    pub quic: SocketAddr,
    /// HTTPS for administration (TCP); asks for a client certificate or a token.
    pub admin: SocketAddr,
    /// Plain HTTP for `/metrics`, `/livez` and `/readyz` (TCP). There is no such listener if this
    /// is absent. It reveals nothing about customers but needs no certificate, so keep the address
    /// private.
    pub metrics: Option<SocketAddr>,
    /// Plain HTTP for the customer portal and nothing else (TCP), to be put behind a proxy that
    /// terminates TLS. There is no such listener if this is absent.
    pub portal: Option<SocketAddr>,
}

/// The `[admin]` section.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct AdminSection {
    /// Lets the admin port also speak plain HTTP to peers on loopback, which then need a token. It
    /// is meant for a browser, an SSH tunnel or a TLS proxy on the same machine.
    pub plain_http_on_loopback: bool,
}

/// One member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Member {
    /// Its id.
    pub node: u64,
    /// `host:port` of its QUIC listener, as the others reach it.
    pub quic: String,
}

/// Certificate files.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TlsSection {
    /// The CAs trusted, PEM.
    pub ca: PathBuf,
    /// The node's certificate, PEM.
    pub certificate: PathBuf,
    /// Its private key, PEM.
    pub key: PathBuf,
}

/// The pepper.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PepperSection {
    /// A file of at least 32 random bytes that only the node's user may read (mode 0600 or 0400).
    /// If root owns it, its group may read it too.
    /// It must be the same on every node and must never change. A node with a different pepper
    /// stops with an error.
    pub file: PathBuf,
}

/// The `[raft]` section.
///
/// In the file, each duration is either a string such as `heartbeat = "100ms"` or a number of
/// milliseconds such as `heartbeat_ms = 100`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "RaftKeys")]
pub struct RaftSection {
    /// The time between the leader's heartbeats. The default is 100.
    pub heartbeat_ms: u64,
    /// The shortest time without a heartbeat before a follower starts an election. The default is
    /// 250.
    pub election_min_ms: u64,
    /// The longest time without a heartbeat before a follower starts an election. The default is
    /// 400.
    pub election_max_ms: u64,
    /// The number of log entries between two snapshots. The default is 20,000.
    pub snapshot_entries: u64,
}

impl Default for RaftSection {
    fn default() -> Self {
        Self {
            heartbeat_ms: 100,
            election_min_ms: 250,
            election_max_ms: 400,
            snapshot_entries: 20_000,
        }
    }
}

/// The `[storage]` section.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "StorageKeys")]
pub struct StorageSection {
    /// The size of sled's page cache, in MiB. The default is 64.
    pub cache_mib: u64,
    /// The time between two checkpoints of the state. The default is 200. The file may give it as
    /// `checkpoint = "200ms"` instead.
    pub checkpoint_ms: u64,
    /// Disk space reserved so that the node can start on a full disk, in MiB. The default is 8, and
    /// 0 reserves nothing.
    pub ballast_mib: u64,
}

impl Default for StorageSection {
    fn default() -> Self {
        Self {
            cache_mib: 64,
            checkpoint_ms: 200,
            ballast_mib: 8,
        }
    }
}

/// The keys that a file may have in `[raft]`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RaftKeys {
    heartbeat: Option<Millis>,
    heartbeat_ms: Option<u64>,
    election_min: Option<Millis>,
    election_min_ms: Option<u64>,
    election_max: Option<Millis>,
    election_max_ms: Option<u64>,
    snapshot_entries: Option<u64>,
}

impl TryFrom<RaftKeys> for RaftSection {
    type Error = String;

    fn try_from(keys: RaftKeys) -> Result<Self, String> {
        let default = Self::default();
        let heartbeat = either("raft.heartbeat", keys.heartbeat, keys.heartbeat_ms)?;
        let election_min = either("raft.election_min", keys.election_min, keys.election_min_ms)?;
        let election_max = either("raft.election_max", keys.election_max, keys.election_max_ms)?;
        Ok(Self {
            heartbeat_ms: heartbeat.unwrap_or(default.heartbeat_ms),
            election_min_ms: election_min.unwrap_or(default.election_min_ms),
            election_max_ms: election_max.unwrap_or(default.election_max_ms),
            snapshot_entries: keys.snapshot_entries.unwrap_or(default.snapshot_entries),
        })
    }
}

/// The keys that a file may have in `[storage]`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct StorageKeys {
    cache_mib: Option<u64>,
    checkpoint: Option<Millis>,
    checkpoint_ms: Option<u64>,
    ballast_mib: Option<u64>,
}

impl TryFrom<StorageKeys> for StorageSection {
    type Error = String;

    fn try_from(keys: StorageKeys) -> Result<Self, String> {
        let default = Self::default();
        let checkpoint = either("storage.checkpoint", keys.checkpoint, keys.checkpoint_ms)?;
        Ok(Self {
            cache_mib: keys.cache_mib.unwrap_or(default.cache_mib),
            checkpoint_ms: checkpoint.unwrap_or(default.checkpoint_ms),
            ballast_mib: keys.ballast_mib.unwrap_or(default.ballast_mib),
        })
    }
}

/// A duration string such as `"1.5s"`, converted to milliseconds.
#[derive(Clone, Copy)]
struct Millis(u64);

impl<'de> Deserialize<'de> for Millis {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let duration = tollgate_core::base::duration::deserialize(from)?;
        if duration.subsec_nanos() % 1_000_000 != 0 {
            return Err(de::Error::custom("expected a whole number of milliseconds"));
        }
        // `ServerConfig::validate` rejects a duration that is too long.
        Ok(Self(
            u64::try_from(duration.as_millis()).unwrap_or(u64::MAX),
        ))
    }
}

/// Returns the duration that is given under `key` or under `key` with the suffix `_ms`.
fn either(key: &str, string: Option<Millis>, ms: Option<u64>) -> Result<Option<u64>, String> {
    match (string, ms) {
        (Some(_), Some(_)) => Err(format!(
            "`{key}` and `{key}_ms` set the same value: remove one of them"
        )),
        (Some(Millis(ms)), None) => Ok(Some(ms)),
        (None, ms) => Ok(ms),
    }
}

/// Why a configuration is invalid.
#[derive(Debug, thiserror::Error)]
pub enum NodeConfigError {
    /// The file cannot be read.
    #[error("cannot read the configuration {}: {source}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The system's error.
        source: std::io::Error,
    },
    /// The file is too large to be one.
    #[error("the configuration {} has {found} bytes, expected at most {CONFIG_BYTES_MAX}", path.display())]
    TooLarge {
        /// The file.
        path: PathBuf,
        /// Its size.
        found: u64,
    },
    /// The file is not valid TOML, or a key is unknown, missing, given twice or of the wrong type.
    #[error("the configuration {}: {reason}", path.display())]
    Toml {
        /// The file.
        path: PathBuf,
        /// Line, field, what was expected.
        reason: String,
    },
    /// A value cannot be.
    #[error("the configuration field `{field}`: found {found}, expected {expected}")]
    Value {
        /// The field.
        field: String,
        /// What stands there.
        found: String,
        /// What may stand there.
        expected: String,
    },
}

impl ServerConfig {
    /// Reads and checks a file; relative paths in it become relative to its directory.
    ///
    /// # Errors
    /// [`NodeConfigError`].
    pub fn load(path: &Path) -> Result<Self, NodeConfigError> {
        let base = path.parent().unwrap_or(Path::new(""));
        Self::load_with(path, base, |text| {
            toml::from_str(text).map_err(|error| error.to_string())
        })
    }

    /// Like [`Self::load`], but `parse` turns the file's text into the configuration, so it can add
    /// settings from elsewhere. Relative paths start at `base`.
    ///
    /// # Errors
    /// [`NodeConfigError`].
    pub fn load_with(
        path: &Path,
        base: &Path,
        parse: impl FnOnce(&str) -> Result<Self, String>,
    ) -> Result<Self, NodeConfigError> {
        let failed = |source| NodeConfigError::Read {
            path: path.to_owned(),
            source,
        };
        let found = std::fs::metadata(path).map_err(failed)?.len();
        if found > CONFIG_BYTES_MAX {
            return Err(NodeConfigError::TooLarge {
                path: path.to_owned(),
                found,
            });
        }
        let text = std::fs::read_to_string(path).map_err(failed)?;
        let mut config = parse(&text).map_err(|reason| NodeConfigError::Toml {
            path: path.to_owned(),
            reason: reason.trim_end().to_owned(),
        })?;
        config.rebase(base);
        config.validate()?;
        Ok(config)
    }

    /// Puts a directory before every relative path.
    fn rebase(&mut self, base: &Path) {
        for file in self
            .delivery
            .ca_file
            .iter_mut()
            .chain(&mut self.portal.logo)
        {
            *file = base.join(&*file);
        }
        if let Some(backup) = &mut self.backup {
            backup.rebase(base);
        }
        let Self {
            data_dir,
            tls,
            pepper,
            ..
        } = self;
        for path in [
            data_dir,
            &mut tls.ca,
            &mut tls.certificate,
            &mut tls.key,
            &mut pepper.file,
        ] {
            *path = base.join(&*path);
        }
    }

    /// Checks the values against each other.
    ///
    /// # Errors
    /// [`NodeConfigError::Value`] for the first that cannot be.
    pub fn validate(&self) -> Result<(), NodeConfigError> {
        let wrong = |field: &str, found: &dyn std::fmt::Display, expected: &str| {
            let (field, found) = (field.to_owned(), format!("`{found}`"));
            Err(NodeConfigError::Value {
                field,
                found,
                expected: expected.to_owned(),
            })
        };
        if let Err(error) = PeerIdentity::new(&self.cluster, Role::Admin, "check") {
            return wrong("cluster", &self.cluster, &error.to_string());
        }
        if self.node == 0 {
            return wrong("node", &self.node, "1 or more");
        }
        if self.members.is_empty() || self.members.len() > MEMBERS_MAX {
            let expected =
                format!("1 to {MEMBERS_MAX} members; use 3 or 5 to survive the loss of a node");
            return wrong("member", &self.members.len(), &expected);
        }
        let mut ids = BTreeSet::new();
        for member in &self.members {
            if member.node == 0 || !ids.insert(member.node) {
                return wrong("member.node", &member.node, "a unique id of 1 or more");
            }
            if !is_address(&member.quic) {
                return wrong("member.quic", &member.quic, ADDRESS);
            }
        }
        let raft = &self.raft;
        if !(20..=5_000).contains(&raft.heartbeat_ms) {
            return wrong(
                "raft.heartbeat_ms",
                &raft.heartbeat_ms,
                "20 to 5000 milliseconds",
            );
        }
        if raft.election_min_ms <= raft.heartbeat_ms.saturating_mul(2) {
            let expected = "more than twice raft.heartbeat_ms";
            return wrong("raft.election_min_ms", &raft.election_min_ms, expected);
        }
        if raft.election_max_ms <= raft.election_min_ms || raft.election_max_ms > 60_000 {
            return wrong(
                "raft.election_max_ms",
                &raft.election_max_ms,
                "more than raft.election_min_ms, at most 60000 milliseconds",
            );
        }
        if raft.snapshot_entries <= KEEP_ENTRIES {
            let expected = format!("more than {KEEP_ENTRIES}");
            return wrong("raft.snapshot_entries", &raft.snapshot_entries, &expected);
        }
        let storage = &self.storage;
        if !(8..=1_048_576).contains(&storage.cache_mib) {
            return wrong("storage.cache_mib", &storage.cache_mib, "8 to 1048576");
        }
        if !(10..=10_000).contains(&storage.checkpoint_ms) {
            return wrong(
                "storage.checkpoint_ms",
                &storage.checkpoint_ms,
                "10 to 10000 milliseconds",
            );
        }
        if storage.ballast_mib > 65_536 {
            return wrong("storage.ballast_mib", &storage.ballast_mib, "0 to 65536");
        }
        if let Some(dir) = self.backup.as_ref().and_then(BackupSection::directory)
            && dir.starts_with(&self.data_dir)
        {
            return wrong(
                "backup.to",
                &dir.display(),
                "a directory outside `data_dir`",
            );
        }
        self.portal.validate()
    }

    /// The address of each `[[member]]`, by its id.
    pub(crate) fn configured_addresses(&self) -> BTreeMap<u64, String> {
        let members = self.members.iter();
        members.map(|m| (m.node, m.quic.clone())).collect()
    }

    /// This node's id.
    #[must_use]
    pub fn node_id(&self) -> NodeId {
        NodeId(self.node)
    }

    /// Raft's settings.
    #[must_use]
    pub fn raft_settings(&self) -> RaftSettings {
        RaftSettings {
            heartbeat_ms: self.raft.heartbeat_ms,
            election_min_ms: self.raft.election_min_ms,
            election_max_ms: self.raft.election_max_ms,
            snapshot_entries: self.raft.snapshot_entries,
            keep_entries: KEEP_ENTRIES,
            ..RaftSettings::default()
        }
    }

    /// How the data directory is opened.
    #[must_use]
    pub fn store_config(&self, incarnation: Incarnation) -> StoreConfig {
        let identity = DirectoryIdentity {
            cluster: self.cluster.clone(),
            incarnation: incarnation.0,
            node: self.node,
        };
        StoreConfig {
            cache_bytes: self.storage.cache_mib << 20,
            checkpoint_interval: Duration::from_millis(self.storage.checkpoint_ms),
            ballast_bytes: self.storage.ballast_mib << 20,
            ..StoreConfig::new(&self.data_dir, identity)
        }
    }

    /// The certificate files.
    #[must_use]
    pub fn tls_files(&self) -> TlsFiles {
        TlsFiles {
            ca: self.tls.ca.clone(),
            certificate: self.tls.certificate.clone(),
            key: self.tls.key.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: &str = r#"
cluster = "demo"
node = 1
data_dir = "data/node1"
[listen]
quic = "127.0.0.1:7101"
admin = "127.0.0.1:7201"
[[member]]
node = 1
quic = "127.0.0.1:7101"
[tls]
ca = "certs/ca.pem"
certificate = "certs/node-1.pem"
key = "certs/node-1.key"
[pepper]
file = "pepper"
"#;

    fn check(text: &str) -> Result<ServerConfig, String> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("node.toml");
        std::fs::write(&path, text).unwrap();
        let shown = path.display().to_string();
        ServerConfig::load(&path).map_err(|error| error.to_string().replace(&shown, "FILE"))
    }

    #[test]
    fn a_complete_file_is_taken_and_its_paths_are_relative_to_it() {
        let config = check(GOOD).unwrap();
        assert!(config.data_dir.ends_with("data/node1") && config.data_dir.is_absolute());
        assert_eq!(config.raft, RaftSection::default());
    }

    #[test]
    fn durations_may_be_strings_or_milliseconds() {
        let sections = |keys: &str| {
            let config = check(&format!("{GOOD}{keys}")).unwrap();
            (config.raft, config.storage)
        };
        let strings = sections(
            "[raft]\nheartbeat = '200ms'\nelection_min = '1s'\nelection_max = '1.5s'\n\
             [storage]\ncheckpoint = '2s'",
        );
        let numbers = sections(
            "[raft]\nheartbeat_ms = 200\nelection_min_ms = 1000\nelection_max_ms = 1500\n\
             [storage]\ncheckpoint_ms = 2000",
        );
        assert_eq!(strings, numbers);
        assert_eq!(
            (strings.0.election_max_ms, strings.1.checkpoint_ms),
            (1500, 2000)
        );
        assert_eq!(sections("[raft]\n[storage]"), Default::default());
    }

    #[test]
    fn a_wrong_duration_is_explained() {
        for (keys, expected) in [
            (
                "[raft]\nheartbeat = '100ms'\nheartbeat_ms = 100",
                "`raft.heartbeat` and `raft.heartbeat_ms` set the same value",
            ),
            (
                "[storage]\ncheckpoint = '1s'\ncheckpoint_ms = 100",
                "`storage.checkpoint` and `storage.checkpoint_ms` set",
            ),
            ("[raft]\nheartbeat = 100", "a duration with its unit"),
            ("[raft]\nheartbeat = 'soon'", "`soon` is not a duration"),
            (
                "[raft]\nheartbeat = '20500us'",
                "whole number of milliseconds",
            ),
            (
                "[raft]\nheartbeat = '1m'",
                "expected 20 to 5000 milliseconds",
            ),
            ("[raft]\nheartbeats = '1s'", "unknown field `heartbeats`"),
        ] {
            let error = check(&format!("{GOOD}{keys}")).expect_err(expected);
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn the_files_of_cluster_are_three_nodes_of_one_cluster() {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../cluster");
        let configs = [1, 2, 3].map(|node| {
            let config = ServerConfig::load(&folder.join(format!("node{node}.toml"))).unwrap();
            assert_eq!(config.node, node);
            assert_eq!(config.members.len(), 3);
            let own = &config.members[usize::try_from(node).unwrap() - 1];
            assert_eq!(own.quic, config.listen.quic.to_string());
            config
        });
        assert!(
            configs
                .iter()
                .all(|config| config.members == configs[0].members)
        );
        assert!(
            configs
                .iter()
                .all(|config| config.cluster == configs[0].cluster)
        );
    }

    #[test]
    fn wrong_files_are_refused_with_field_found_and_expected() {
        let cases = [
            (
                "node = 1\ndata",
                "node = 0\ndata",
                "field `node`: found `0`, expected 1 or more",
            ),
            (
                "cluster = \"demo\"",
                "cluster = \"De mo\"",
                "field `cluster`: found `De mo`, expected",
            ),
            (
                "[tls]",
                "[raft]\nheartbeat_ms = 1\n[tls]",
                "`raft.heartbeat_ms`: found `1`, expected 20 to 5000",
            ),
            (
                "[tls]",
                "[raft]\nelection_min_ms = 150\n[tls]",
                "expected more than twice raft.heartbeat_ms",
            ),
            (
                "quic = \"127.0.0.1:7101\"\n[tls]",
                "quic = \"nowhere\"\n[tls]",
                "`member.quic`: found `nowhere`, expected HOST:PORT",
            ),
            (
                "node = 1\ndata",
                "node = 1\ncolour = 2\ndata",
                "unknown field `colour`",
            ),
            ("data_dir = \"data/node1\"", "", "missing field `data_dir`"),
        ];
        for (from, to, expected) in cases {
            let text = GOOD.replace(from, to);
            assert_ne!(text, GOOD, "{from}");
            let error = check(&text).expect_err(expected);
            assert!(error.contains(expected), "{error}");
        }
    }
}
