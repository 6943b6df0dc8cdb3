//! The faults that a scripted test can inject into a [`Cluster`].

use super::Cluster;
use crate::sim::catalog;
use crate::sim::network::Actor;
use crate::sim::node::Handicaps;
use crate::sim::wire::Wire;
use crate::sim::world::Event;
use tollgate_core::base::ids::Slot;
use tollgate_core::protocol::command::{Assign, Command};
use tollgate_core::protocol::message::{EdgeMessage, NodeMessage};
use tollgate_core::protocol::relay::RelayBody;
use tollgate_node_core::cluster::confirmer::Confirmer;
use tollgate_node_core::service::Service;

impl Cluster {
    /// Loses the acknowledgements of all reports, until [`Cluster::heal`].
    pub fn lose_report_answers(&mut self) {
        self.world.network.loses =
            Some(|it| matches!(it, Wire::ToEdge(_, _, NodeMessage::Report(_))));
    }

    /// Loses all requests for units that are not part of a lookup, until [`Cluster::heal`].
    pub fn lose_lease_requests(&mut self) {
        self.world.network.loses = Some(|it| matches!(it, Wire::ToNode(_, EdgeMessage::Lease(_))));
    }

    /// Loses the answers to lookups that bring shares, until [`Cluster::heal`].
    pub fn lose_first_shares(&mut self) {
        self.world.network.loses =
            Some(|it| matches!(it, Wire::ToEdge(_, _, NodeMessage::ResolveWithShares(..))));
    }

    /// Loses what edges say about rates, until [`Cluster::heal`].
    pub fn lose_demands(&mut self) {
        self.world.network.loses = Some(|it| matches!(it, Wire::ToNode(_, EdgeMessage::Demand(_))));
    }

    /// Loses the answers to the calls between edges, until [`Cluster::heal`].
    pub fn lose_relayed_answers(&mut self) {
        self.world.network.loses = Some(
            |it| matches!(it, Wire::ToEdge(_, _, NodeMessage::Relay(it)) if matches!(it.body, RelayBody::Answer(_))),
        );
    }

    /// Loses the answers to direct reports, until [`Cluster::heal`].
    pub fn lose_direct_answers(&mut self) {
        self.world.network.loses =
            Some(|it| matches!(it, Wire::ToEdge(_, _, NodeMessage::DirectReport(_))));
    }

    /// Loses the answers to calls that wait at a bucket or refill it, until [`Cluster::heal`].
    pub fn lose_bucket_answers(&mut self) {
        self.world.network.loses =
            Some(|it| matches!(it, Wire::ToEdge(_, _, NodeMessage::Buckets(_))));
    }

    /// Starts a node that was killed.
    pub fn revive_node(&mut self, node: usize) {
        self.world.start_node(node);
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
        self.assign(vec![slot], (from + 1) % self.world.nodes.len());
        self.run_until(|world| {
            (world.nodes.iter()).any(|it| it.ledger.index() == world.raft.index())
        });
    }

    /// The node that owns the slot of a customer.
    ///
    /// # Panics
    /// Panics if none does.
    #[must_use]
    pub fn issuer_of(&self, customer: &str) -> usize {
        let owner = self.ledger().route(Slot::of(customer)).owner;
        let mut nodes = self.world.nodes.iter();
        let found = nodes.position(|node| owner.is_some_and(|(id, _)| id == node.id()));
        found.expect("the customer's slot has an owner")
    }

    /// Gives the slot of the customer of [`Cluster::for_shares`] to a node at once.
    pub fn move_slot_to(&mut self, node: usize) {
        self.note_takeover();
        self.assign(vec![Slot::of(&catalog::customer(0))], node);
    }

    /// Makes a node the issuer of a slot that nobody uses.
    pub fn give_idle_slot(&mut self, node: usize) {
        self.assign(vec![Slot::of("nobody")], node);
    }

    pub(in crate::sim) fn assign(&mut self, slots: Vec<Slot>, node: usize) {
        let leader = self.world.raft.leader.unwrap_or(node);
        self.run_until(|world| world.nodes[leader].ledger.index() == world.raft.index());
        self.world.slots.extend(&slots);
        let ledger = &self.world.nodes[leader].ledger;
        let slots = slots
            .into_iter()
            .map(|slot| (slot, ledger.route(slot).epoch))
            .collect();
        let to = &self.world.nodes[node];
        let (node, boot) = (to.id(), to.boot.unwrap_or_default());
        self.commit_now(Command::Assign(Assign { slots, node, boot }));
    }

    fn note_takeover(&mut self) {
        let world = &mut self.world;
        (world.watch).takeover(world.now, 0, world.scenario.shares.refunds);
    }

    /// Holds elections until this node leads.
    pub fn make_leader(&mut self, node: usize) {
        while self.world.raft.leader != Some(node) {
            self.world.elect(self.world.raft.leader);
        }
        self.run_for(10);
    }

    /// Cuts a node off from the other nodes permanently. If it leads, another is elected at once.
    pub fn isolate_node(&mut self, node: usize) {
        for other in (0..self.world.nodes.len()).filter(|other| *other != node) {
            let (node, other) = (Actor::Node(node), Actor::Node(other));
            self.world.network.cut(&[(node, other), (other, node)]);
        }
        if self.world.raft.leader == Some(node) {
            self.world.elect(Some(node));
        }
    }

    /// Cuts the links between an edge and some nodes for a while.
    pub fn cut_links(&mut self, edge: usize, nodes: &[usize], ms: u64) {
        let ends = nodes
            .iter()
            .map(|node| (Actor::Edge(edge), Actor::Node(*node)));
        let links = ends.flat_map(|(edge, node)| [(edge, node), (node, edge)]);
        self.world.cut_for(links.collect(), ms);
    }

    /// Loses what a node sends to an edge for a while.
    pub fn cut_answers(&mut self, edge: usize, node: usize, ms: u64) {
        (self.world).cut_for(vec![(Actor::Node(node), Actor::Edge(edge))], ms);
    }

    /// Lets every message take this long from now on.
    pub fn set_distance(&mut self, ms: u64) {
        self.world.network.profile.delay_ms = (ms, ms);
    }

    /// Adds so many ms to every message between an edge and a node from now on.
    pub fn set_edge_distance(&mut self, ms: u64) {
        self.world.network.distances_ms.fill(ms);
    }

    /// Duplicates so many messages in a thousand from now on.
    pub fn duplicate_messages(&mut self, per_mille: u64) {
        self.world.network.profile.duplication = per_mille;
    }

    /// Lets a node ask for a confirmation, and its divider look at the time, sooner than it would.
    pub fn wake_divider(&mut self, number: usize) {
        let node = &mut self.world.nodes[number];
        node.confirmer = node.boot.map(|boot| Confirmer::new(node.id(), boot));
        self.world.run_node(number);
        self.world.nodes[number].serve(self.world.now, Service::handle_timeout);
        self.world.run_node(number);
    }

    /// The ways in which a node misbehaves while it runs.
    pub fn handicaps(&mut self, node: usize) -> &mut Handicaps {
        &mut self.world.nodes[node].handicaps
    }

    /// Ends the handicaps of a node, whose replica catches up at once.
    pub fn mend_node(&mut self, node: usize) {
        *self.handicaps(node) = Handicaps::default();
        let (start, index) = (self.world.nodes[node].start, self.world.raft.index());
        self.world.at(0, Event::Apply { node, start, index });
    }

    /// Kills a node.
    pub fn kill_node(&mut self, node: usize) {
        self.world.crash_node(node);
    }

    /// Restarts a node, which keeps its slots, and runs until it has a new boot. Returns the commands
    /// with the buckets that it would have saved in a graceful shutdown.
    pub fn restart_issuer(&mut self, number: usize) -> Vec<Command> {
        let node = &mut self.world.nodes[number];
        let (mono, service) = (node.mono(self.world.now), node.service.take());
        let saved = service.map(|it| it.into_saved_buckets(mono, &node.ledger));
        self.world.crash_node(number);
        self.world.start_node(number);
        self.note_takeover();
        self.run_until(|world| world.nodes[number].boot.is_some());
        saved.unwrap_or_default()
    }

    /// Kills an edge, and runs until its next process has a session.
    pub fn replace_edge(&mut self, edge: usize, keeps_journal: bool) {
        self.world.edges[edge].keeps_journal = keeps_journal;
        if self.world.edges[edge].process.is_some() {
            self.world.crash_running_edge(edge, false);
        }
        self.world.start_edge(edge);
        self.run_until(|world| world.edges[edge].seen.session.is_some());
    }

    /// Shuts an edge down gracefully, and runs until its next process has a session.
    pub fn restart_edge_gracefully(&mut self, edge: usize) {
        let start = self.world.edges[edge].start;
        self.close(edge);
        self.run_until(|world| {
            world.edges[edge].start > start && world.edges[edge].seen.session.is_some()
        });
    }

    /// Suspends all processes for a while, which costs no real time.
    pub fn sleep(&mut self, ms: u64) {
        // The edges notice at once that their connections are gone. Otherwise they would lose the one
        // renewal of their sessions that stands for all those of the skipped days.
        for edge in 0..self.world.edges.len() {
            self.world.close_all(Actor::Edge(edge), None);
        }
        self.world.sleep(ms);
    }

    /// Suspends an edge for a while.
    pub fn suspend_edge(&mut self, edge: usize, ms: u64) {
        self.world.pause(Actor::Edge(edge), ms);
    }

    /// Lets the clock of one node run 1% faster than those of all other processes from now on.
    pub fn speed_up_clock(&mut self, node: usize) {
        let world = &mut self.world;
        for it in &mut world.nodes {
            it.mono.set_pace(world.now, u64::from(it.number == node));
        }
        (world.edges.iter_mut()).for_each(|it| it.mono.set_pace(world.now, 0));
    }
}
