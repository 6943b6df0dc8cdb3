//! The faults of a history: cut-off edges, killed nodes, and edges that stop or crash.

use super::{EDGES, Player};
use crate::sim::bills::model::{MINUTE, Time, Usage};
use crate::sim::edge::JOURNAL_INTERVAL_MS;
use crate::sim::network::Actor;
use crate::sim::situations::{Reached, Situation};
use crate::sim::world::Event;

/// An edge that reaches no node.
pub(super) struct Outage {
    pub(super) edge: usize,
    pub(super) since: Time,
    /// What it has admitted since then.
    pub(super) backlog: Vec<Usage>,
}

impl Player {
    pub(super) fn connected_edge(&mut self) -> usize {
        match &self.outage {
            Some(outage) => (outage.edge + 1) % EDGES,
            None => self.rng.index(EDGES),
        }
    }

    pub(super) fn cut_or_reconnect(&mut self) {
        if self.outage.is_some() {
            return self.reconnect();
        }
        let edge = self.rng.index(EDGES);
        self.end_reservations_at(edge);
        // An edge fails open only for callers that it knows.
        self.check(edge);
        self.await_usage();
        self.await_news();
        let world = &mut self.cluster.world;
        for node in (0..world.nodes.len()).map(Actor::Node) {
            world
                .network
                .cut(&[(Actor::Edge(edge), node), (node, Actor::Edge(edge))]);
        }
        self.remark(format!("edge {edge} is cut off"));
        self.outage = Some(Outage {
            edge,
            since: self.now(),
            backlog: Vec::new(),
        });
    }

    /// Lets an edge miss a change at the end of a period, and go on admitting in the next one.
    pub(super) fn miss_change(&mut self) {
        if self.is_old() || self.outage.is_some() {
            return;
        }
        let end = self.period_end(self.now());
        self.sleep_until(self.now().max(end - MINUTE));
        self.cut_or_reconnect();
        let changes = [Self::switch_plan, Self::edit_plan, Self::set_status];
        self.rng.pick(&changes)(self);
        self.sleep_until(self.now().max(end + MINUTE));
        self.check_repeatedly();
    }

    fn end_reservations_at(&mut self, edge: usize) {
        while self.reservations.iter().any(|it| it.edge == edge) {
            self.end_reservation();
        }
    }

    pub(super) fn reconnect(&mut self) {
        let Some(Outage { edge, backlog, .. }) = self.outage.take() else {
            return;
        };
        self.await_usage();
        self.note_fault();
        self.avoid_boundaries();
        self.cluster.heal();
        self.remark(format!("edge {edge} is connected again"));
        self.note_fault();
        for usage in backlog {
            self.send_since(edge, usage.admitted, usage);
        }
        self.timing.forbid_racing();
        if self.rng.chance(300) {
            self.crash_edge(edge);
        }
        self.await_recovery();
    }

    /// Kills a node, most often the leader, while usage may be on its way.
    pub(super) fn kill_node(&mut self) {
        self.await_recovery();
        self.await_news();
        if self.is_boundary_ahead() {
            return;
        }
        let any = self.rng.index(self.cluster.world.nodes.len());
        let node = self
            .rng
            .pick(&[any, self.cluster.world.raft.leader.unwrap_or(any)]);
        self.remark(format!("node {node} is killed"));
        self.has_crashed = true;
        self.cluster.kill_node(node);
        self.cluster
            .world
            .at(self.rng.below(2000), Event::StartNode { node });
        self.note_fault();
    }

    /// Crashes an edge that has just admitted usage, or shuts it down gracefully.
    pub(super) fn restart_edge(&mut self) {
        self.await_recovery();
        self.check_repeatedly();
        let edge = self.connected_edge();
        self.cluster.run_for(self.rng.below(1200));
        if !self.is_boundary_ahead() && !self.crash_edge(edge) {
            self.end_reservations_at(edge);
            self.remark(format!("edge {edge} shuts down"));
            self.cluster.restart_edge_gracefully(edge);
            self.note_fault();
        }
        self.await_usage();
    }

    /// Crashes an edge, and returns `false` instead if the history may have no further crash.
    ///
    /// A crash loses open reservations, and may lose the usage of the last `journal_interval`. If
    /// the journal is lost too, so is all usage that the edge has not reported.
    fn crash_edge(&mut self, edge: usize) -> bool {
        if self.customer.at_risk.len() == self.setup.crashes {
            return false;
        }
        let now = self.now();
        self.cluster.world.reached = Reached::default();
        self.has_crashed = true;
        self.cluster.replace_edge(edge, true);
        let is_lost = self.cluster.world.reached.has(Situation::JournalLost);
        let journal = if is_lost { "loses" } else { "keeps" };
        self.remarks.push((
            now,
            format!("edge {edge} crashes and {journal} its journal"),
        ));
        let since = if is_lost {
            0
        } else {
            now - JOURNAL_INTERVAL_MS
        };
        self.customer
            .at_risk
            .push(self.timing.take_in_flight(edge, since));
        self.reservations.retain(|it| it.edge != edge);
        self.note_fault();
        true
    }
}
