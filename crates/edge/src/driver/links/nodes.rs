//! [`Nodes`]: the nodes that the edge dials, and the issuers that it has no address for.

use crate::api::config::NodeConfig;
use crate::api::status::NodeStatus;
use std::collections::BTreeMap;
use tollgate_core::base::ids::{Boot, NodeId};

struct Node {
    config: NodeConfig,
    /// The boot of the node and the protocol version, while it is connected.
    up: Option<(Boot, u16)>,
    last_error: Option<String>,
}

impl Node {
    fn new(config: NodeConfig) -> Self {
        Self {
            config,
            up: None,
            last_error: None,
        }
    }
}

/// The state of the connection to each node.
pub(super) struct Nodes {
    nodes: Vec<Node>,
    /// Where the next search for any node begins.
    next: usize,
    /// The issuers whose address is unknown, each with its number of slots.
    strangers: BTreeMap<NodeId, usize>,
}

/// A change concerning an issuer whose address is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stranger {
    /// It has this many slots now.
    Issues(NodeId, usize),
    /// It has none any more.
    Ended(NodeId),
}

impl Nodes {
    pub(super) fn new(configs: &[NodeConfig]) -> Self {
        Self {
            nodes: configs.iter().cloned().map(Node::new).collect(),
            next: 0,
            strangers: BTreeMap::new(),
        }
    }

    /// True if these are the nodes that the edge dials now.
    pub(super) fn are(&self, configs: &[NodeConfig]) -> bool {
        self.nodes.iter().map(|node| &node.config).eq(configs)
    }

    /// Replaces the list of nodes. A node keeps its connection if it keeps its address. Returns
    /// the nodes that do not.
    pub(super) fn replace(&mut self, configs: Vec<NodeConfig>) -> Vec<NodeId> {
        let mut before = std::mem::take(&mut self.nodes);
        for config in configs {
            let same = before.iter().position(|node| node.config == config);
            self.nodes.push(match same {
                Some(index) => before.swap_remove(index),
                None => Node::new(config),
            });
        }
        before.into_iter().map(|node| node.config.id).collect()
    }

    pub(super) fn has(&self, id: NodeId) -> bool {
        self.nodes.iter().any(|node| node.config.id == id)
    }

    fn find(&mut self, id: NodeId) -> Option<&mut Node> {
        self.nodes.iter_mut().find(|node| node.config.id == id)
    }

    pub(super) fn handle_up(&mut self, id: NodeId, boot: Boot, protocol: u16) {
        if let Some(node) = self.find(id) {
            node.up = Some((boot, protocol));
            node.last_error = None;
        }
    }

    pub(super) fn handle_down(&mut self, id: NodeId, reason: String) {
        if let Some(node) = self.find(id) {
            node.up = None;
            node.last_error = Some(reason);
        }
    }

    /// The boot of a node that is connected.
    pub(super) fn boot(&self, id: NodeId) -> Option<Boot> {
        let node = self.nodes.iter().find(|node| node.config.id == id)?;
        node.up.map(|(boot, _)| boot)
    }

    /// The protocol version of the connection to a node.
    pub(super) fn protocol(&self, id: NodeId) -> Option<u16> {
        let node = self.nodes.iter().find(|node| node.config.id == id)?;
        node.up.map(|(_, protocol)| protocol)
    }

    pub(super) fn connected(&self) -> impl Iterator<Item = NodeId> {
        self.nodes
            .iter()
            .filter(|node| node.up.is_some())
            .map(|node| node.config.id)
    }

    /// Picks a connected node in rotation. It picks `except` only if there is no other.
    pub(super) fn any(&mut self, except: Option<NodeId>) -> Option<NodeId> {
        let count = self.nodes.len();
        let mut last_resort = None;
        for place in (0..count).map(|offset| (self.next + offset) % count) {
            let node = &self.nodes[place];
            if node.up.is_none() {
                continue;
            }
            if Some(node.config.id) == except {
                last_resort = except;
                continue;
            }
            self.next = (place + 1) % count;
            return Some(node.config.id);
        }
        last_resort
    }

    /// Takes the issuer of each slot, and returns the changes among those without an address.
    pub(super) fn handle_owners(&mut self, owners: impl Iterator<Item = NodeId>) -> Vec<Stranger> {
        let mut strangers = BTreeMap::new();
        for owner in owners {
            if !self.has(owner) {
                *strangers.entry(owner).or_default() += 1;
            }
        }
        let before = std::mem::replace(&mut self.strangers, strangers);
        let now = &self.strangers;
        let came = now.iter().filter(|(node, _)| !before.contains_key(node));
        let went = before.keys().filter(|node| !now.contains_key(node));
        came.map(|(node, slots)| Stranger::Issues(*node, *slots))
            .chain(went.map(|node| Stranger::Ended(*node)))
            .collect()
    }

    pub(super) fn strangers(&self) -> &BTreeMap<NodeId, usize> {
        &self.strangers
    }

    pub(super) fn status(&self) -> Vec<NodeStatus> {
        let status = |node: &Node| NodeStatus {
            node: node.config.id,
            address: node.config.address.clone(),
            connected: node.up.is_some(),
            last_error: node.last_error.clone(),
        };
        self.nodes.iter().map(status).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stranger_among_the_issuers_is_told_once_when_it_comes_and_when_it_goes() {
        let config = NodeConfig {
            id: NodeId(1),
            address: "a:1".to_owned(),
        };
        let mut nodes = Nodes::new(&[config]);
        let mut hear = |owners: &[u64]| nodes.handle_owners(owners.iter().copied().map(NodeId));
        assert_eq!(hear(&[1, 1]), []);
        assert_eq!(hear(&[1, 4, 4]), [Stranger::Issues(NodeId(4), 2)]);
        assert_eq!(hear(&[4, 4, 4]), [], "it is known");
        assert_eq!(
            hear(&[1, 5]),
            [Stranger::Issues(NodeId(5), 1), Stranger::Ended(NodeId(4))]
        );
        assert_eq!(hear(&[]), [Stranger::Ended(NodeId(5))]);
    }
}
