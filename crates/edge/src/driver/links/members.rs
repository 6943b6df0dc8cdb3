//! Decides which nodes the edge dials: the members that the cluster has named, and the seeds of the
//! configuration.
//!
//! A seed's configured address wins over the one that the cluster gives, because edges may reach a
//! node through another address than nodes do. A seed that is not a member is dialed only while
//! the cluster does not answer, since a new cluster may then have started at that address.

use super::nodes::Nodes;
use crate::api::config::{NODES_MAX, NodeConfig};
use tollgate_core::protocol::cluster_info::{Member, MemberList};

/// The nodes to dial: the seeds in their configured order, and then the other members.
pub(super) fn to_dial(
    seeds: &[NodeConfig],
    members: &[Member],
    all_seeds: bool,
) -> Vec<NodeConfig> {
    let is_member = |seed: &NodeConfig| members.iter().any(|member| member.node == seed.id);
    let is_wanted = |seed: &&NodeConfig| all_seeds || members.is_empty() || is_member(seed);
    let mut nodes: Vec<NodeConfig> = seeds.iter().filter(is_wanted).cloned().collect();
    for member in members.iter().take(NODES_MAX) {
        if nodes.iter().all(|node| node.id != member.node) {
            nodes.push(NodeConfig {
                id: member.node,
                address: member.address.clone(),
            });
        }
    }
    nodes
}

/// Adopts the list of members that a node has `told`, unless another node has given a later one.
///
/// An address changes in the nodes' files, which leaves the list's index as it is. The addresses of an
/// equally new list are therefore adopted for the members that this edge does not reach.
pub(super) fn adopt(known: &mut MemberList, told: MemberList, nodes: &Nodes) {
    if !told.nodes.is_empty() && (known.nodes.is_empty() || told.index > known.index) {
        tracing::info!(members = ?told.nodes, "learned the members of the cluster");
        *known = told;
    } else if told.index == known.index {
        for member in &mut known.nodes {
            let moved = told.nodes.iter().find(|told| told.node == member.node);
            if let Some(moved) = moved.filter(|_| nodes.boot(member.node).is_none()) {
                member.address.clone_from(&moved.address);
            }
        }
    }
}
