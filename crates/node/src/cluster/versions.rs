//! Lets nodes ask each other which cluster versions they support.
//!
//! A node asks whenever it has to decide: when it founds a cluster, raises the version or adds a
//! member. Answers are not stored, because a node may be restarted with another build at any time.
//! A node answers even before it takes part in Raft.

use super::joining::{self, NodeQuestion};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tollgate_core::base::ids::NodeId;
use tollgate_core::base::tagged::Advisory;
use tollgate_wire::codec;
use tollgate_wire::quic::Endpoint;

/// What a node says about its build.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Support {
    /// The newest cluster version that it supports. It supports all earlier ones too.
    cluster_version: u32,
}

/// Encodes the answer of a node that supports cluster versions up to `cluster_version`.
pub(super) fn answer(cluster_version: u32) -> Vec<u8> {
    codec::encode(&Advisory(Support { cluster_version })).unwrap_or_default()
}

/// The newest cluster version that each node supports, as far as the nodes have answered.
pub(crate) struct Survey {
    endpoint: Endpoint,
    own: NodeId,
    answers: BTreeMap<NodeId, u32>,
}

impl Survey {
    /// Starts a survey that has only this node's own answer.
    pub(crate) fn new(endpoint: &Endpoint, own: NodeId, supported: u32) -> Self {
        Self {
            endpoint: endpoint.clone(),
            own,
            answers: BTreeMap::from([(own, supported)]),
        }
    }

    /// Asks each of `nodes` once, unless it has already answered. Returns those that are still
    /// silent.
    pub(crate) async fn ask(&mut self, nodes: &BTreeMap<u64, String>) -> Vec<NodeId> {
        let mut asked = joining::others(&self.endpoint, self.own, nodes);
        asked.retain(|(node, _)| !self.answers.contains_key(node));
        let answers = joining::ask_all::<Advisory<Support>>(&asked, NodeQuestion::Versions).await;
        for (node, Advisory(support)) in answers {
            self.answers.insert(node, support.cluster_version);
        }
        let asked = asked.into_iter().map(|(node, _)| node);
        asked
            .filter(|node| self.supported_by(*node).is_none())
            .collect()
    }

    /// The newest version that `node` supports, if it has answered.
    pub(crate) fn supported_by(&self, node: NodeId) -> Option<u32> {
        self.answers.get(&node).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds of all versions exchange these bytes.
    #[test]
    fn the_answer_keeps_its_bytes() {
        assert_eq!(answer(2), b"\x12\xa1\x6fcluster_version\x02");
    }
}
