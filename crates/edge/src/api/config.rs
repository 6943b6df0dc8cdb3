//! [`EdgeConfig`]: the settings of an edge, with their defaults and ranges.
//!
//! Unknown fields and values out of range are errors that name the field. This module parses a
//! string and reads no file.

use serde::Deserialize;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;
use tollgate_core::base::ids::NodeId;
use tollgate_core::model::account::Name;
use tollgate_wire::address::{ADDRESS, is_address};
use tollgate_wire::tls::TlsFiles;

/// The most nodes that an edge can be configured with.
pub const NODES_MAX: usize = 16;

/// The configuration of an edge.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct EdgeConfig {
    /// The name of the cluster. It must match the name in the certificates.
    pub cluster: Name,
    /// The seeds: from 1 to [`NODES_MAX`] nodes, of which one must be reachable. The edge learns
    /// the other members from the cluster and keeps a connection to each. For a node in this list
    /// it always uses the address given here.
    pub nodes: Vec<NodeConfig>,
    /// The certificates for connecting to the nodes.
    pub tls: TlsConfig,
    /// The file in which usage is saved before it is reported.
    ///
    /// Without a journal, a crash loses the usage of the last `report_spacing` and all
    /// unacknowledged reports, and every start opens a new session. While there is usage, a journal
    /// costs one `fdatasync` per report and two per `journal_interval`.
    #[serde(default)]
    pub journal: Option<PathBuf>,
    /// The most usage that a crash may lose when there is a journal: 500 ms to 1 m, default 1 s.
    ///
    /// This holds while one pass over all accounts takes at most a quarter of the interval.
    /// `Status::journal_late` counts the times that it did not hold.
    #[serde(
        default = "second",
        deserialize_with = "tollgate_core::base::duration::deserialize"
    )]
    pub journal_interval: Duration,
    /// How long usage is summed before it is reported: 100 ms to 30 s, default 1 s. With a shorter
    /// time the ledger learns of usage sooner, but each report is an entry in the Raft log.
    #[serde(
        default = "second",
        deserialize_with = "tollgate_core::base::duration::deserialize"
    )]
    pub report_spacing: Duration,
    /// How often the edge asks each node whether its cached data is current: 100 ms to 2 s, default
    /// 1 s.
    #[serde(
        default = "second",
        deserialize_with = "tollgate_core::base::duration::deserialize"
    )]
    pub keepalive: Duration,
    /// How long a check may wait for a caller or units that the edge does not have: 10 ms to 1 m.
    /// The default of 2 s is longer than another node needs to take over a slot.
    #[serde(
        default = "cold_deadline",
        deserialize_with = "tollgate_core::base::duration::deserialize"
    )]
    pub cold_deadline: Duration,
    /// How long cached data is trusted without confirmation from a node: 2 s to 10 m, default 30 s.
    /// After that, checks are refused as `unavailable`, because a key may have been revoked, unless
    /// the caller's limits fail open (`on_unavailable`).
    #[serde(
        default = "max_stale",
        deserialize_with = "tollgate_core::base::duration::deserialize"
    )]
    pub max_stale: Duration,
}

/// The id and address of one node.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeConfig {
    /// The node's id. It must match the node's certificate.
    pub id: NodeId,
    /// The `host:port` of the node's QUIC listener.
    pub address: String,
}

/// The paths of the edge's PEM files.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TlsConfig {
    /// The certificates of the trusted CAs.
    pub ca: PathBuf,
    /// This edge's certificate, which must have the role `edge`.
    pub certificate: PathBuf,
    /// The private key of that certificate.
    pub key: PathBuf,
}

impl From<&TlsConfig> for TlsFiles {
    fn from(tls: &TlsConfig) -> Self {
        let TlsConfig {
            ca,
            certificate,
            key,
        } = tls.clone();
        Self {
            ca,
            certificate,
            key,
        }
    }
}

/// Why a configuration cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// The input is not valid TOML, or has an unknown field or a value of the wrong type.
    #[error("{0}")]
    Toml(String),
    /// A value is outside its allowed range.
    #[error("`{field}` is {found}: expected {expected}")]
    Range {
        /// The name of the field.
        field: String,
        /// The value that was found.
        found: String,
        /// A description of the allowed values.
        expected: String,
    },
}

fn second() -> Duration {
    Duration::from_secs(1)
}

fn cold_deadline() -> Duration {
    Duration::from_secs(2)
}

fn max_stale() -> Duration {
    Duration::from_secs(30)
}

impl EdgeConfig {
    /// Parses and validates a configuration in TOML.
    ///
    /// # Errors
    /// Returns a [`ConfigError`] that names the invalid field.
    pub fn parse(text: &str) -> Result<Self, ConfigError> {
        let config: Self =
            toml::from_str(text).map_err(|error| ConfigError::Toml(error.to_string()))?;
        config.validate()?;
        Ok(config)
    }

    /// Checks every field against its range.
    ///
    /// # Errors
    /// Returns [`ConfigError::Range`] for the first field that is out of range.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let range = |field: &str, found: String, expected: String| {
            Err(ConfigError::Range {
                field: field.to_owned(),
                found,
                expected,
            })
        };
        if self.nodes.is_empty() || self.nodes.len() > NODES_MAX {
            let found = format!("a list of {}", self.nodes.len());
            return range("nodes", found, format!("1 to {NODES_MAX} nodes"));
        }
        let mut ids = BTreeSet::new();
        for node in &self.nodes {
            if !ids.insert(node.id) {
                let found = format!("{} twice", node.id);
                return range("nodes.id", found, "each node once".to_owned());
            }
            if !is_address(&node.address) {
                let found = format!("`{}`", node.address);
                return range("nodes.address", found, ADDRESS.to_owned());
            }
        }
        let ms = Duration::from_millis;
        for (field, found, from, to) in [
            (
                "journal_interval",
                self.journal_interval,
                ms(500),
                ms(60_000),
            ),
            ("report_spacing", self.report_spacing, ms(100), ms(30_000)),
            ("keepalive", self.keepalive, ms(100), ms(2000)),
            ("cold_deadline", self.cold_deadline, ms(10), ms(60_000)),
            ("max_stale", self.max_stale, ms(2000), ms(600_000)),
        ] {
            if found < from || found > to {
                return range(field, format!("{found:?}"), format!("{from:?} to {to:?}"));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SMALL: &str = r#"
        cluster = "demo"
        nodes = [{ id = 1, address = "127.0.0.1:7443" }]
        tls = { ca = "ca.pem", certificate = "edge.pem", key = "edge.key" }
    "#;

    fn error(more: &str) -> String {
        // At the beginning, so that a table before it does not swallow it.
        EdgeConfig::parse(&format!("{more}\n{SMALL}"))
            .expect_err("must be refused")
            .to_string()
    }

    #[test]
    fn a_small_file_gets_the_defaults() {
        let config = EdgeConfig::parse(SMALL).unwrap();
        assert_eq!(config.report_spacing, Duration::from_secs(1));
        assert_eq!(
            (config.journal, config.max_stale),
            (None, Duration::from_secs(30))
        );
        assert_eq!(config.nodes[0].id, NodeId(1));
    }

    #[test]
    fn errors_name_the_field_and_what_it_may_be() {
        assert_eq!(
            error(r#"report_spacing = "1ms""#),
            "`report_spacing` is 1ms: expected 100ms to 30s"
        );
        assert!(error("report_spacng = 3").contains("unknown field `report_spacng`"));
        assert!(error(r#"max_stale = "soon""#).contains("`soon` is not a duration: expected"));
        let twice = SMALL.replace("[{", "[{ id = 1, address = \"b:1\" }, {");
        let found = EdgeConfig::parse(&twice)
            .expect_err("must be refused")
            .to_string();
        assert_eq!(found, "`nodes.id` is 1 twice: expected each node once");
        let none = SMALL.replace(r#"[{ id = 1, address = "127.0.0.1:7443" }]"#, "[]");
        let found = EdgeConfig::parse(&none)
            .expect_err("must be refused")
            .to_string();
        assert_eq!(found, "`nodes` is a list of 0: expected 1 to 16 nodes");
    }
}
