//! The faults that a scripted test can inject into a [`Cluster`].

use super::Cluster;
use crate::sim::network::Actor;
use crate::sim::wire::{Asker, Wire};
use tollgate_core::base::ids::Slot;
use tollgate_core::protocol::command::{Assign, Command};
use tollgate_core::protocol::message::{EdgeMessage, NodeMessage};
use tollgate_core::protocol::relay::RelayBody;

impl Cluster {
    /// Loses the acknowledgements of all reports, until [`Cluster::heal`].
    pub fn lose_report_answers(&mut self) {
        self.world.network.loses = Some(|it| matches!(it, Wire::ToEdge(_, NodeMessage::Report(_))));
    }

    /// Loses all requests for units that are not part of a lookup, until [`Cluster::heal`].
    pub fn lose_lease_requests(&mut self) {
        self.world.network.loses = Some(|it| matches!(it, Wire::ToNode(_, EdgeMessage::Lease(_))));
    }

    /// Loses the answers to the calls between edges, until [`Cluster::heal`].
    pub fn lose_relayed_answers(&mut self) {
        self.world.network.loses = Some(
            |it| matches!(it, Wire::ToEdge(_, NodeMessage::Relay(it)) if matches!(it.body, RelayBody::Answer(_))),
        );
    }

    /// Loses the answers to direct reports, until [`Cluster::heal`].
    pub fn lose_direct_answers(&mut self) {
        self.world.network.loses =
            Some(|it| matches!(it, Wire::ToEdge(_, NodeMessage::DirectReport(_))));
    }

    /// Cuts an edge off from the node that issues for a customer, until [`Cluster::heal`].
    pub fn cut_off_issuer(&mut self, edge: usize, customer: &str) {
        let (edge, node) = (Actor::Edge(edge), Actor::Node(self.issuer_of(customer)));
        self.world.network.cut(&[(edge, node), (node, edge)]);
    }

    /// Ends all faults of the network.
    pub fn heal(&mut self) {
        self.world.network.heal();
    }

    /// Kills an edge, which stays down.
    pub fn kill_edge(&mut self, edge: usize) {
        self.world.crash_edge(edge);
    }

    /// Gives a customer's slot to the next node, and runs until that is committed.
    pub fn move_slot(&mut self, customer: &str) {
        let (slot, from) = (Slot::of(customer), self.issuer_of(customer));
        let to = (from + 1) % self.world.nodes.len();
        let epoch = self.ledger().route(slot).epoch;
        let assign = Assign {
            slots: vec![(slot, epoch)],
            node: self.world.nodes[to].id(),
            boot: self.world.nodes[to].boot.unwrap_or_default(),
        };
        self.world.propose(to, Asker::Node, Command::Assign(assign));
        self.run_until(|world| world.nodes[to].ledger.route(slot).epoch > epoch);
    }

    fn issuer_of(&self, customer: &str) -> usize {
        let owner = self.ledger().route(Slot::of(customer)).owner;
        let mut nodes = self.world.nodes.iter();
        let found = nodes.position(|node| owner.is_some_and(|(id, _)| id == node.id()));
        found.expect("the customer's slot has an owner")
    }
}
