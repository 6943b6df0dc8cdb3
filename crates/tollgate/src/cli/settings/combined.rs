//! Divides the file of `tollgate standalone`, which is a node's file followed by an edge's.

use super::parse_toml;
use toml::Table;

/// The sections of an edge's file. Everything else belongs to the node.
pub(crate) const EDGE_SECTIONS: &[&str] =
    &["edge", "http", "grpc", "proxy", "oauth", "decision_log"];

/// The settings of a file, by the part that they configure.
pub(crate) struct CombinedFile {
    pub(crate) node: Table,
    pub(crate) edge: Table,
}

impl CombinedFile {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let settings = parse_toml::<Table>(text)?.into_iter();
        let (edge, node) = settings.partition(|(key, _)| EDGE_SECTIONS.contains(&key.as_str()));
        Ok(Self { node, edge })
    }
}
