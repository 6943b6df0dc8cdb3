//! A model of the QUIC connections between edges and nodes.
//!
//! A connection ends at each side when that side has heard nothing for a while, or at once when the
//! other side answers that it no longer knows it. The Control stream delivers in order, and only
//! delays what the network loses. The other streams are treated worse than QUIC would: their messages
//! are lost, duplicated and reordered, because the protocol must not depend on them.

use super::catalog;
use super::edge::Edge;
use super::network::Actor;
use super::wire::Wire;
use super::world::{Event, World};
use std::collections::VecDeque;
use tollgate_core::base::ids::{Boot, Incarnation};
use tollgate_core::protocol::message::{EdgeMessage, Hello, NodeMessage, Sender};
use tollgate_core::protocol::version::{EDGE_PROTOCOL_2, EDGE_PROTOCOLS};
use tollgate_edge::simulation::{Arrival, LinkEvent};
use tollgate_node_core::output::ConnectionId;

/// A side that hears nothing for this long closes the connection.
pub(super) const IDLE_MS: u64 = 2000;
/// How often connections are opened and timed out.
const TICK_MS: u64 = 100;
/// An edge waits this long for the `Hello` of a node.
const HELLO_MS: u64 = 3000;
/// The pause before an edge connects again.
const BACKOFF_MS: (u64, u64) = (50, 400);

/// One process's end of a connection.
struct Side {
    actor: Actor,
    start: u32,
    /// When it last heard the other side, or `None` once it has closed the connection.
    heard_at: Option<u64>,
    /// The messages of the Control stream that are on their way to it, each with its time of arrival.
    incoming: VecDeque<(u64, Wire)>,
}

/// A connection of which at least one side is open.
pub(super) struct Connection {
    pub(super) edge: usize,
    pub(super) node: usize,
    /// The edge's side and the node's.
    sides: [Side; 2],
}

impl Connection {
    fn side(&mut self, actor: Actor) -> &mut Side {
        &mut self.sides[usize::from(matches!(actor, Actor::Node(_)))]
    }

    /// True if the node has not closed the connection.
    pub(super) fn is_open_at_node(&self) -> bool {
        self.sides[1].heard_at.is_some()
    }
}

/// An edge's link to one node.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Link {
    /// The number of its connection.
    pub(super) connection: Option<u64>,
    /// True once the edge has accepted that connection.
    pub(super) is_up: bool,
    /// When it may connect, or when it has.
    dials_at: u64,
    /// The boot in the node's `Hello`, and whether the handshake has ended.
    boot: Boot,
    is_greeted: bool,
}

impl World {
    /// Times out connections, opens new ones, and retransmits what a cut has held up.
    pub(super) fn connections_tick(&mut self) {
        self.at(TICK_MS, Event::ConnectionsTick);
        for id in self.connections.keys().copied().collect::<Vec<_>>() {
            self.tend_side(id, 0);
            self.tend_side(id, 1);
        }
        for edge in 0..self.edges.len() {
            for node in 0..self.nodes.len() {
                self.dial(edge, node);
            }
        }
    }

    fn tend_side(&mut self, id: u64, side: usize) {
        let Some(connection) = self.connections.get(&id) else {
            return;
        };
        let (own, other) = (&connection.sides[side], &connection.sides[1 - side]);
        let (Some(heard_at), true) = (own.heard_at, self.runs(own.actor)) else {
            return;
        };
        let (actor, is_known) = (own.actor, other.heard_at.is_some());
        let hears = self.runs(other.actor) && self.network.reaches(other.actor, actor);
        let is_heard = self.network.reaches(actor, other.actor);
        // Only the edge sends pings, so it hears something only if the node hears it.
        let is_edge = side == 0;
        let is_reset = is_edge && hears && is_heard && !is_known;
        let link = self.edges[connection.edge].links[connection.node];
        let is_ignored = is_edge && !link.is_greeted && self.now > link.dials_at + HELLO_MS;
        if is_reset || is_ignored || self.now > heard_at + IDLE_MS {
            return self.close(id, actor);
        }
        if hears && is_known && (is_heard || !is_edge) {
            let is_held_up = (own.incoming.front()).is_some_and(|(at, _)| *at < self.now);
            if let Some(connection) = self.connections.get_mut(&id) {
                connection.sides[side].heard_at = Some(self.now);
            }
            if is_held_up {
                self.flow(id, actor);
            }
        }
    }

    fn dial(&mut self, edge: usize, node: usize) {
        let (link, ends) = (
            self.edges[edge].links[node],
            [Actor::Edge(edge), Actor::Node(node)],
        );
        let can_connect = || {
            ends.iter().all(|actor| self.runs(*actor))
                && self.network.reaches(ends[0], ends[1])
                && self.network.reaches(ends[1], ends[0])
                && self.nodes[node].boot.is_some()
                && !self.nodes[node].leaving.is_some_and(|it| it.is_stopping)
        };
        if link.connection.is_some() || self.now < link.dials_at || !can_connect() {
            return;
        }
        let side = |actor| Side {
            actor,
            start: self.start_of(actor).unwrap_or(0),
            heard_at: Some(self.now),
            incoming: VecDeque::new(),
        };
        let connection = Connection {
            edge,
            node,
            sides: ends.map(side),
        };
        let id = self.next_number();
        self.connections.insert(id, connection);
        self.edges[edge].links[node] = Link {
            connection: Some(id),
            dials_at: self.now,
            ..Link::default()
        };
        let round_trip_ms =
            2 * (self.network.distance_ms(ends.into()) + self.network.profile.delay_ms.1);
        self.nodes[node].serve(self.now, |service, now, view| {
            service.handle_connected(
                now,
                view,
                ConnectionId(id),
                catalog::name(&Edge::identity(edge)),
            );
            service.set_round_trip(ConnectionId(id), round_trip_ms);
        });
        let hello = Hello {
            cluster: catalog::name(catalog::CLUSTER),
            incarnation: None,
            sender: Sender::Edge { boot: None },
            versions: EDGE_PROTOCOLS,
        };
        self.send_to_node(edge, node, EdgeMessage::Hello(hello));
    }

    /// Sends a message of an edge, if it has a connection to that node.
    pub(super) fn send_to_node(&mut self, edge: usize, node: usize, mut message: EdgeMessage) {
        if let EdgeMessage::Hello(hello) = &mut message {
            hello.versions.1 = self.scenario.protocol(edge);
        }
        if let Some(id) = self.edges[edge].links[node].connection {
            self.see_sent(edge, node, &message);
            self.send(
                Actor::Edge(edge),
                Actor::Node(node),
                Wire::ToNode(id, message),
            );
        }
    }

    /// Passes a message to an edge, unless that has closed the connection.
    pub(super) fn edge_receives(
        &mut self,
        edge: usize,
        node: usize,
        id: u64,
        mut message: NodeMessage,
    ) {
        let (link, protocol) = (
            &mut self.edges[edge].links[node],
            self.scenario.protocol(edge),
        );
        if link.connection != Some(id) {
            return;
        }
        if let NodeMessage::Cluster(info) = &mut message {
            // An older edge uses nothing of the versions that came after its release.
            info.0.version = info.0.version.min(protocol.into());
        }
        let (node, incarnation) = (self.nodes[node].id(), Incarnation(1));
        if link.is_greeted {
            self.see_received(edge, &message);
            return self.tell_edge(edge, LinkEvent::Message(node, message));
        }
        let info = match message {
            NodeMessage::Hello(Hello {
                sender: Sender::Node { boot, .. },
                ..
            }) => {
                (link.boot, link.is_greeted) = (boot, protocol < EDGE_PROTOCOL_2);
                None
            }
            NodeMessage::Cluster(info) => {
                link.is_greeted = true;
                Some(info.0)
            }
            // This is for an earlier connection of the same boot, on another stream.
            _ => return,
        };
        if link.is_greeted {
            let boot = link.boot;
            self.tell_edge(
                edge,
                LinkEvent::Up(Arrival {
                    node,
                    boot,
                    incarnation,
                    info,
                    protocol,
                }),
            );
        }
    }

    /// Closes one side of a connection, and tells its process. The other side finds out later.
    pub(super) fn close(&mut self, id: u64, actor: Actor) {
        let Some(connection) = self.connections.get_mut(&id) else {
            return;
        };
        let (edge, node) = (connection.edge, connection.node);
        let side = connection.side(actor);
        let (was_open, start) = (side.heard_at.take().is_some(), side.start);
        if connection.sides.iter().all(|side| side.heard_at.is_none()) {
            self.connections.remove(&id);
        }
        if !was_open || self.start_of(actor) != Some(start) {
            return;
        }
        (self.story).tell(self.now, || format!("* {actor} closes e{edge}–n{node}"));
        match actor {
            Actor::Edge(_) => {
                let backoff_ms = self.random.network.between(BACKOFF_MS.0, BACKOFF_MS.1);
                self.edges[edge].links[node] = Link {
                    dials_at: self.now + backoff_ms,
                    ..Link::default()
                };
                let down = LinkEvent::Down(self.nodes[node].id(), "closed".to_owned());
                self.tell_edge(edge, down);
            }
            Actor::Node(_) => {
                self.nodes[node].serve(self.now, |service, _, _| {
                    service.handle_disconnected(ConnectionId(id));
                });
            }
        }
    }

    /// Closes a process's side of its connections to `peer`, or of all, unless it is paused.
    pub(super) fn close_all(&mut self, actor: Actor, peer: Option<Actor>) {
        let is_meant = |connection: &Connection| {
            let has = |actor| connection.sides.iter().any(|side| side.actor == actor);
            has(actor) && peer.is_none_or(has)
        };
        let is_paused = self.start_of(actor).is_some() && !self.runs(actor);
        let meant = self
            .connections
            .iter()
            .filter(|(_, it)| !is_paused && is_meant(it));
        for id in meant.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.close(id, actor);
        }
    }

    /// Puts a message on the Control stream of a connection.
    pub(super) fn send_in_order(&mut self, id: u64, (from, to): (Actor, Actor), wire: Wire) {
        let rng = &mut self.random.network;
        let is_lost = rng.chance(self.network.profile.loss);
        let delay = self.network.delay(rng, (from, to), is_lost);
        if let Some(connection) = self.connections.get_mut(&id) {
            (connection.side(to).incoming).push_back((self.now + delay, wire));
            self.at(delay, Event::Flow { id, to });
        }
    }

    /// Delivers the messages of a Control stream that have arrived.
    pub(super) fn flow(&mut self, id: u64, to: Actor) {
        while self.runs(to)
            && let Some(connection) = self.connections.get_mut(&id)
        {
            let from = match to {
                Actor::Edge(_) => Actor::Node(connection.node),
                Actor::Node(_) => Actor::Edge(connection.edge),
            };
            let side = connection.side(to);
            let has_arrived = side.incoming.front().is_some_and(|(at, _)| *at <= self.now);
            if !has_arrived || side.heard_at.is_none() || !self.network.reaches(from, to) {
                return;
            }
            if let Some((_, wire)) = side.incoming.pop_front() {
                self.receive(from, to, wire);
            }
        }
    }
}
