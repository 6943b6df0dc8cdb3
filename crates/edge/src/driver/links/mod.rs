//! [`Links`]: which nodes the edge dials, which connections it accepts, and the messages to send.
//!
//! If the cluster was replaced by another one of the same name (`cluster.rs`), the edge closes all
//! connections, waits for the running checks to end, and starts over with the new cluster.

mod check_totals;
mod cluster;
mod members;
mod nodes;

use super::journal::{Kept, KnownCluster};
use super::{ANSWERS_MS, Arrival, LinkOutput};
use crate::api::config::NodeConfig;
use crate::api::settings::EdgeSettings;
use crate::api::status::NodeStatus;
use crate::cache::PrincipalCache;
use crate::cache::counts::Quiet;
use check_totals::ToldChecks;
use cluster::ClusterIdentity;
use nodes::{Nodes, Stranger};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use tollgate_core::base::ids::{Boot, Incarnation, NodeId, Revision};
use tollgate_core::base::tagged::{Advisory, Tagged};
use tollgate_core::base::time::Mono;
use tollgate_core::model::account::Name;
use tollgate_core::protocol::cluster_info::{ClusterInfo, MemberList, REVOKED_NODES_MAX};
use tollgate_core::protocol::command::ManyNetworks;
use tollgate_core::protocol::message::{EdgeMessage, Hello, Sender};
use tollgate_core::protocol::version::{EDGE_PROTOCOL_2, EDGE_PROTOCOLS};

/// The edge's `Hello`. The first one on a connection names no boot, because the node may belong to
/// another cluster of the same name. The driver sends a second one once it knows better.
pub(crate) fn hello(cluster: &Name, session: Option<(Incarnation, Boot)>) -> EdgeMessage {
    let (incarnation, boot) = session.unzip();
    EdgeMessage::Hello(Hello {
        cluster: cluster.clone(),
        incarnation,
        sender: Sender::Edge { boot },
        versions: EDGE_PROTOCOLS,
    })
}

/// The state of the connections, and what the edge knows about its cluster.
pub(super) struct Links {
    cache: Arc<PrincipalCache>,
    name: Name,
    /// The nodes of the configuration.
    seeds: Vec<NodeConfig>,
    nodes: Nodes,
    /// `None` until the journal or the first node has named the cluster.
    identity: Option<ClusterIdentity>,
    follows_new_cluster: bool,
    members: MemberList,
    /// The serial numbers of the revoked certificates that nodes have named.
    revoked: BTreeSet<Name>,
    /// The highest cluster version that a node has named, or 0 if none has.
    version: u32,
    /// What the journal says about the cluster, and whether that has yet to be written.
    saved: Option<KnownCluster>,
    is_unsaved: bool,
    /// When the edge last connected to a node after having no connection.
    reached_at: Mono,
    /// A connection to the next cluster, which waits until the running checks have ended.
    successor: Option<(Arrival, Quiet)>,
    /// The issuer of each slot that has one.
    issuers: Vec<NodeId>,
    told_checks: ToldChecks,
    /// The nodes whose connections have ended since [`Links::poll_lost`].
    lost: Vec<NodeId>,
    outputs: VecDeque<LinkOutput>,
}

impl Links {
    pub(super) fn new(
        config: &EdgeSettings,
        kept: Option<&Kept>,
        cache: Arc<PrincipalCache>,
    ) -> Self {
        let saved = kept.and_then(|kept| kept.cluster.clone());
        let mut links = Self {
            cache,
            name: config.cluster.clone(),
            seeds: config.nodes.clone(),
            nodes: Nodes::new(&[]),
            identity: kept.and_then(ClusterIdentity::of_journal),
            members: (saved.as_ref()).map_or_else(MemberList::default, |it| it.members.clone()),
            version: 0,
            follows_new_cluster: config.follow_new_cluster,
            revoked: saved.iter().flat_map(|it| it.revoked.clone()).collect(),
            saved,
            is_unsaved: false,
            reached_at: Mono(0),
            successor: None,
            issuers: Vec::new(),
            told_checks: ToldChecks::default(),
            lost: Vec::new(),
            outputs: VecDeque::new(),
        };
        links.distrust();
        links.dial(Mono(0));
        links
    }

    pub(super) fn poll(&mut self) -> Option<LinkOutput> {
        self.outputs.pop_front()
    }

    /// A node whose connection has ended, so that its unanswered requests must go elsewhere.
    pub(super) fn poll_lost(&mut self) -> Option<NodeId> {
        self.lost.pop()
    }

    /// The cluster's id and members, if they must be written to the journal.
    pub(super) fn poll_unsaved(&mut self) -> Option<Advisory<KnownCluster>> {
        let is_unsaved = std::mem::take(&mut self.is_unsaved);
        is_unsaved.then(|| self.saved.clone().map(Advisory))?
    }

    /// Queues a message. Returns `false` if the node is not connected.
    pub(super) fn send(&mut self, to: NodeId, message: EdgeMessage) -> bool {
        let is_connected = self.nodes.boot(to).is_some();
        if is_connected {
            self.outputs.push_back(LinkOutput::Send(to, message));
        }
        is_connected
    }

    /// Sends a message to a connected node, which is `except` only if there is no other. Returns that
    /// node.
    pub(super) fn send_to_any(
        &mut self,
        except: Option<NodeId>,
        message: EdgeMessage,
    ) -> Option<NodeId> {
        self.any(except).filter(|to| self.send(*to, message))
    }

    /// Ties a connection to the edge's boot.
    pub(super) fn name_boot(&mut self, node: NodeId, boot: Boot) {
        self.send(node, hello(&self.name, self.incarnation().zip(Some(boot))));
    }

    pub(super) fn keep_alive(&mut self, now: Mono, node: NodeId, boot: Boot, revision: Revision) {
        let message = EdgeMessage::Keepalive {
            boot,
            sent_mark: now.0,
            revision,
        };
        self.send(node, message);
    }

    /// Sends the report to every node that knows the message. No node answers it, and any single one
    /// may be cut off from the leader.
    pub(super) fn report_many_networks(&mut self, report: &ManyNetworks) {
        for node in self.connected() {
            if self.protocol(node) >= Some(EDGE_PROTOCOL_2) {
                self.send(node, EdgeMessage::ManyNetworks(Tagged(report.clone())));
            }
        }
    }

    /// The boot of a node that is connected.
    pub(super) fn boot(&self, node: NodeId) -> Option<Boot> {
        self.nodes.boot(node)
    }

    /// The protocol version of the connection to a node.
    pub(super) fn protocol(&self, node: NodeId) -> Option<u16> {
        self.nodes.protocol(node)
    }

    pub(super) fn connected(&self) -> Vec<NodeId> {
        self.nodes.connected().collect()
    }

    /// The connected nodes that speak at least this protocol version.
    pub(super) fn speaking(&self, protocol: u16) -> Vec<NodeId> {
        let connected = self.nodes.connected();
        let speaks = |node: &NodeId| self.protocol(*node) >= Some(protocol);
        connected.filter(speaks).collect()
    }

    /// Picks a connected node in rotation. It picks `except` only if there is no other.
    pub(super) fn any(&mut self, except: Option<NodeId>) -> Option<NodeId> {
        self.nodes.any(except)
    }

    pub(super) fn incarnation(&self) -> Option<Incarnation> {
        self.identity.map(|identity| identity.incarnation)
    }

    pub(super) fn cluster_version(&self) -> u32 {
        self.version
    }

    /// True while the edge is moving to another cluster.
    pub(super) fn is_changing(&self) -> bool {
        self.successor.is_some()
    }

    /// True if the node's cluster was restored from a backup of this edge's.
    pub(super) fn is_related(&self, arrival: &Arrival) -> bool {
        self.identity
            .is_some_and(|own| own.is_related_to(ClusterIdentity::of(arrival)))
    }

    /// False for a seed that has been removed. It is dialed during an outage, but is not its cause.
    fn is_member(&self, node: NodeId) -> bool {
        self.members.nodes.is_empty() || self.members.nodes.iter().any(|it| it.node == node)
    }

    pub(super) fn status(&self) -> Vec<NodeStatus> {
        let mut nodes = self.nodes.status();
        nodes.retain(|it| self.is_member(it.node));
        nodes
    }

    /// The issuers whose address is unknown, each with its number of slots.
    pub(super) fn strangers(&self) -> &BTreeMap<NodeId, usize> {
        self.nodes.strangers()
    }

    /// Decides about a new connection, and returns `true` if it is accepted now.
    pub(super) fn handle_arrival(
        &mut self,
        now: Mono,
        arrival: Arrival,
        is_stopping: bool,
    ) -> bool {
        let node = arrival.node;
        let reason = match self.identity {
            _ if !self.nodes.has(node) => "the node is no longer a member".to_owned(),
            _ if self.is_changing() => "this edge is moving to a new cluster".to_owned(),
            None => return self.accept(now, arrival),
            Some(own) => {
                let is_confirmed = arrival.info.as_ref().is_none_or(|info| info.confirmed);
                let theirs = ClusterIdentity::of(&arrival);
                let may_follow = self.follows_new_cluster
                    || own.empty
                    || own.is_related_to(theirs)
                    || arrival.info.as_ref().is_some_and(|info| info.adopts_edges);
                let obstacle = match own.includes(arrival.incarnation, arrival.info.as_ref()) {
                    Some(true) => return self.accept(now, arrival),
                    None => {
                        "either the node is behind, or its cluster is another one and needs \
                         `tollgate cluster upgrade`"
                    }
                    Some(false) if is_stopping => "this edge is stopping",
                    Some(false) if !is_confirmed => "no majority has confirmed the node",
                    Some(false) if self.cluster_answers(now) => {
                        "this edge's cluster still answers, so check the node's address"
                    }
                    Some(false) if !may_follow => {
                        let reason = format!(
                            "the node's cluster ({theirs}) does not have the data of this edge's \
                             ({own}). Restore a backup, or run `tollgate cluster adopt-edges` to \
                             start again without that data"
                        );
                        self.outputs.push_back(LinkOutput::Unrelated(node, reason));
                        return false;
                    }
                    Some(false) => {
                        self.cache.set_open(false);
                        self.disconnect_all("the cluster was replaced");
                        self.successor = Some((arrival, Quiet::default()));
                        return false;
                    }
                };
                format!("the node's cluster ({theirs}) is not this edge's ({own}): {obstacle}")
            }
        };
        self.outputs.push_back(LinkOutput::Disconnect(node, reason));
        false
    }

    fn accept(&mut self, now: Mono, arrival: Arrival) -> bool {
        self.identity.get_or_insert(ClusterIdentity::of(&arrival));
        let (node, boot, protocol) = (arrival.node, arrival.boot, arrival.protocol);
        tracing::info!(%node, %boot, protocol, "connected");
        if self.nodes.connected().next().is_none() {
            self.reached_at = now;
        }
        self.outputs.push_back(LinkOutput::Accept(node));
        self.nodes.handle_up(node, boot, protocol);
        self.told_checks.handle_up(node, self.cache.counts.totals());
        self.cache.set_cluster_version(self.version);
        match arrival.info {
            Some(info) => self.handle_cluster_info(now, info),
            None => self.handle_members(now, MemberList::default()),
        }
        true
    }

    pub(super) fn handle_down(&mut self, node: NodeId, reason: String) {
        if self.is_member(node) {
            tracing::warn!(%node, %reason, "not connected to a node");
        } else {
            tracing::info!(%node, %reason, "not connected to a seed that is no longer a member");
        }
        self.nodes.handle_down(node, reason);
        self.lost.push(node);
    }

    /// Closes every connection. The edge then connects again.
    pub(super) fn disconnect_all(&mut self, reason: &str) {
        for node in self.connected() {
            self.nodes.handle_down(node, reason.to_owned());
            self.lost.push(node);
            (self.outputs).push_back(LinkOutput::Disconnect(node, reason.to_owned()));
        }
    }

    /// Returns the connection to the next cluster once no check can use the old one's units any more.
    pub(super) fn poll_successor(&mut self, is_stopping: bool) -> Option<Arrival> {
        let is_due =
            |(_, quiet): &mut (Arrival, Quiet)| quiet.is_reached(&self.cache.counts.look());
        let (arrival, _) = self.successor.take_if(is_due)?;
        if is_stopping {
            let reason = "this edge is stopping".to_owned();
            (self.outputs).push_back(LinkOutput::Disconnect(arrival.node, reason));
            return None;
        }
        tracing::error!(
            before = self.identity.map(tracing::field::display),
            now = %ClusterIdentity::of(&arrival),
            "the cluster was started again from nothing, or restored from a backup. This edge \
             drops its callers, leases and reservations, and opens a new session. Usage that the \
             previous cluster had not acknowledged is billed only by a restored cluster"
        );
        Some(arrival)
    }

    /// Forgets the previous cluster, and accepts the connection to the next one.
    pub(super) fn move_to(&mut self, now: Mono, arrival: Arrival) {
        (self.identity, self.members, self.version) = (None, MemberList::default(), 0);
        self.issuers.clear();
        self.revoked.clear();
        self.distrust();
        self.accept(now, arrival);
    }

    /// Handles a description from a node that is known to belong to the edge's cluster.
    pub(super) fn handle_cluster_info(&mut self, now: Mono, info: ClusterInfo) {
        if let Some(identity) = &mut self.identity {
            identity.id = identity.id.or(info.id);
            identity.empty &= info.empty;
        }
        if !info.revoked.is_subset(&self.revoked) {
            // The lists are joined, so that a node that lags behind cannot take a revocation back.
            if self.revoked.len() > REVOKED_NODES_MAX {
                self.revoked.clear();
            }
            self.revoked.extend(info.revoked);
            self.distrust();
        }
        self.version = self.version.max(info.version);
        self.cache.set_cluster_version(self.version);
        self.handle_members(now, info.members);
    }

    fn distrust(&mut self) {
        self.outputs
            .push_back(LinkOutput::Distrust(self.revoked.clone()));
    }

    /// Follows a list of members. Nothing is journaled before the cluster has an id, which needs
    /// cluster version 2, so that the previous release can read the journal until then.
    fn handle_members(&mut self, now: Mono, told: MemberList) {
        members::adopt(&mut self.members, told, &self.nodes);
        self.dial(now);
        let known = self.identity.map(|identity| KnownCluster {
            incarnation: identity.incarnation,
            id: identity.id,
            members: self.members.clone(),
            origin: identity.origin,
            empty: identity.empty,
            revoked: self.revoked.clone(),
        });
        let is_allowed = |known: &KnownCluster| known.id.is_some() || self.saved.is_some();
        if known.as_ref().is_some_and(is_allowed) && known != self.saved {
            (self.saved, self.is_unsaved) = (known, true);
        }
    }

    /// Does the periodic work.
    pub(super) fn update(&mut self, now: Mono) {
        self.dial(now);
        let send = |to, message| self.outputs.push_back(LinkOutput::Send(to, message));
        (self.told_checks).tell(now, &self.cache.counts, &self.nodes, send);
    }

    /// Makes the connections match the members.
    fn dial(&mut self, now: Mono) {
        let nodes = members::to_dial(&self.seeds, &self.members.nodes, !self.cluster_answers(now));
        if !self.nodes.are(&nodes) {
            let addresses = nodes.iter().map(|node| (node.id, node.address.clone()));
            self.outputs
                .push_back(LinkOutput::Dial(addresses.collect()));
            self.lost.extend(self.nodes.replace(nodes));
            self.look_for_strangers();
        }
    }

    /// True if a node is connected and the cluster has confirmed the cache lately, or has not had
    /// the time to.
    fn cluster_answers(&self, now: Mono) -> bool {
        let is_recent = |age_ms| age_ms < ANSWERS_MS;
        self.nodes.connected().next().is_some()
            && (is_recent(now.since_ms(self.reached_at))
                || self.cache.stale_ms(now).is_some_and(is_recent))
    }

    /// Takes the issuer of each slot that has one.
    pub(super) fn set_issuers(&mut self, issuers: impl Iterator<Item = NodeId>) {
        self.issuers = issuers.collect();
        self.look_for_strangers();
    }

    /// Logs the issuers whose address neither the cluster nor the configuration has given.
    fn look_for_strangers(&mut self) {
        for stranger in self.nodes.handle_owners(self.issuers.iter().copied()) {
            match stranger {
                Stranger::Issues(node, slots) => tracing::error!(
                    %node, slots,
                    "the address of this issuer is unknown, so accounts in its slots get no units \
                     here. Upgrade the nodes, or add it to `edge.nodes` and restart this edge"
                ),
                Stranger::Ended(node) => {
                    tracing::info!(%node, "this issuer now has an address, or no slots any more");
                }
            }
        }
    }
}
