//! Decides which nodes the edge dials: the members that the cluster has named, and the seeds of the
//! configuration.
//!
//! A seed's configured address wins over the one that the cluster gives, because edges may reach a
//! node through another address than nodes do. A seed that is not a member is dialed only while
//! the cluster does not answer, since a new cluster may then have started at that address.

use super::journal::writer::Step;
use super::journal::{JournalEntry, KnownCluster};
use super::link::Addresses;
use super::{Driver, Mono};
use crate::api::config::{NODES_MAX, NodeConfig};
use tollgate_core::base::tagged::Advisory;
use tollgate_core::protocol::cluster_info::{Member, MemberList};

/// The nodes to dial: the seeds in their configured order, and then the other members.
fn to_dial(seeds: &[NodeConfig], members: &[Member], all_seeds: bool) -> Vec<NodeConfig> {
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

impl Driver {
    /// Adopts a node's list of members, unless another node has given a later one.
    pub(super) fn handle_members(&mut self, now: Mono, members: MemberList) {
        let known = &self.cluster.members;
        if !members.nodes.is_empty() && (known.nodes.is_empty() || members.index > known.index) {
            tracing::info!(members = ?members.nodes, "learned the members of the cluster");
            self.cluster.members = members;
            self.update_links(now);
        } else if members.index == known.index {
            self.follow_moves(now, &members);
        }
        self.save_cluster();
    }

    /// Adopts a node's addresses for the members that this edge does not reach. An address changes
    /// in the nodes' files, which leaves the list's index as it is.
    fn follow_moves(&mut self, now: Mono, told: &MemberList) {
        for member in &mut self.cluster.members.nodes {
            let moved = told.nodes.iter().find(|told| told.node == member.node);
            if let Some(moved) = moved.filter(|_| self.nodes.boot(member.node).is_none()) {
                member.address.clone_from(&moved.address);
            }
        }
        self.update_links(now);
    }

    /// Starts and stops links so that they match the members.
    pub(super) fn update_links(&mut self, now: Mono) {
        let members = &self.cluster.members.nodes;
        let nodes = to_dial(&self.config.nodes, members, !self.cluster_answers(now));
        if !self.nodes.are(&nodes) {
            self.links.send_replace(addresses(&nodes));
            for node in self.nodes.replace(nodes) {
                self.retry_elsewhere(now, node);
            }
            self.look_for_strangers();
        }
    }

    /// Writes the cluster's id and members to the journal if they have changed.
    ///
    /// Nothing is written before the cluster has an id, which needs cluster version 2. Until then
    /// the journal stays readable by the previous release.
    fn save_cluster(&mut self) {
        let cluster = &mut self.cluster;
        let Some(identity) = cluster.identity else {
            return;
        };
        let known = KnownCluster {
            incarnation: identity.incarnation,
            id: identity.id,
            members: cluster.members.clone(),
        };
        let is_allowed = identity.id.is_some() || cluster.saved.is_some();
        if is_allowed && cluster.saved.as_ref() != Some(&known) {
            cluster.saved = Some(known.clone());
            let entry = JournalEntry::Cluster(Advisory(known));
            self.reports.writer.push([Step::Append(entry)]);
        }
    }
}

/// The form in which the links are told their nodes.
pub(crate) fn addresses(nodes: &[NodeConfig]) -> Addresses {
    let entry = |node: &NodeConfig| (node.id, node.address.clone());
    nodes.iter().map(entry).collect()
}
