//! Connects the [`Service`] of a node to the simulated network and log, and shows the observer what it does.

use super::network::Actor;
use super::proposals::Proposer;
use super::situations::Situation;
use super::wire::Wire;
use super::world::World;
use tollgate_core::base::time::Mono;
use tollgate_core::protocol::command::Command;
use tollgate_core::protocol::message::{EdgeMessage, NodeMessage, SharesOutcome};
use tollgate_node_core::output::{ConnectionId, Output, Stream, Violation};
use tollgate_node_core::service::Service;

impl World {
    /// Passes a message from an edge to its node.
    pub(super) fn serve(&mut self, number: usize, id: u64, stream: Stream, message: EdgeMessage) {
        let is_open = self
            .connections
            .get(&id)
            .is_some_and(|it| it.is_open_at_node());
        let asks_for_units = matches!(message, EdgeMessage::Lease(_) | EdgeMessage::Resolve(_));
        if !is_open || (asks_for_units && self.nodes[number].handicaps.ignores_leases) {
            return;
        }
        self.nodes[number].serve(self.now, |service, now, view| {
            service.handle_message(now, view, (ConnectionId(id), stream), message);
        });
        self.run_node(number);
    }

    /// Carries out what a node's service does, and returns when it next has work.
    pub(super) fn run_service(&mut self, number: usize) -> Option<Mono> {
        let node = &mut self.nodes[number];
        let is_stopping = node.leaving.is_some_and(|it| it.is_stopping);
        let was_releasing = node.issuer()?.is_releasing();
        let (outputs, due) = node.serve(self.now, |service, now, view| {
            let mut outputs = Vec::from_iter(std::iter::from_fn(|| service.poll_output(now, view)));
            let mut due = service.poll_timeout(view.ledger);
            if due <= now && !is_stopping {
                service.handle_timeout(now, view);
                outputs.extend(std::iter::from_fn(|| service.poll_output(now, view)));
                due = service.poll_timeout(view.ledger);
            }
            (outputs, due)
        })?;
        self.see_service(number, was_releasing);
        for output in outputs {
            match output {
                Output::Send(id, stream, message) => self.send_to_edge(number, id, stream, message),
                Output::Announce(id, message) => {
                    self.send_to_edge(number, id, Stream::Control, message);
                }
                Output::Close(id, Violation::Timeout(_)) => self.close(id.0, Actor::Node(number)),
                Output::Close(_, why) => {
                    (self.truth).fail("session", None, format!("n{number}: {why}"));
                }
                Output::Propose {
                    id,
                    command,
                    patience_ms,
                } => {
                    let is_of_divider = self.see_command(&command);
                    if !(is_of_divider && self.nodes[number].handicaps.loses_commands) {
                        self.propose_for(number, Proposer::Service(id), command, patience_ms);
                    }
                }
                // These are for the admin API.
                Output::Bound { .. }
                | Output::Counted(..)
                | Output::Finding(..)
                | Output::Checks { .. } => {}
            }
        }
        Some(due).filter(|due| !is_stopping && *due < Mono(u64::MAX))
    }

    fn send_to_edge(
        &mut self,
        number: usize,
        ConnectionId(id): ConnectionId,
        stream: Stream,
        mut message: NodeMessage,
    ) {
        match &mut message {
            NodeMessage::Routes { .. } if self.nodes[number].handicaps.hides_slots => return,
            // The other slots never have an issuer.
            NodeMessage::Routes { routes, .. } => routes.retain(|it| self.slots.contains(&it.slot)),
            NodeMessage::Shares(shares) => {
                for part in &shares.slots {
                    if let SharesOutcome::Lines(lines) = &part.outcome {
                        for answer in lines.answers.iter().filter(|it| it.retry_ms.is_none()) {
                            self.watch.decide(self.now, (shares.boot, answer.number));
                        }
                    }
                }
            }
            _ => {}
        }
        if let Some(connection) = self.connections.get(&id).filter(|it| it.is_open_at_node()) {
            let edge = Actor::Edge(connection.edge);
            self.send(Actor::Node(number), edge, Wire::ToEdge(id, stream, message));
        }
    }

    fn see_service(&mut self, number: usize, was_releasing: bool) {
        let node = &self.nodes[number];
        let Some(service): Option<&Service> = node.service.as_deref() else {
            return;
        };
        let (issuer, counts) = (service.issuer(), service.divider().counts());
        let is_in_vain =
            was_releasing && !issuer.is_releasing() && issuer.owned_slots(&node.ledger) > 0;
        let met = [
            (counts.adopted > 0, Situation::ShareAdopted),
            (counts.used_up > 0, Situation::RateUsedUp),
            (counts.recalled > 0, Situation::SharesRecalled),
            (counts.contacts_ended > 0, Situation::ContactLost),
            (is_in_vain, Situation::ReleasedInVain),
        ];
        for (_, situation) in met.into_iter().filter(|(is_met, _)| *is_met) {
            self.reach(situation);
        }
    }

    /// Notes what a node proposes, and returns true if the command is its divider's.
    fn see_command(&mut self, command: &Command) -> bool {
        match command {
            Command::Position(_) => self.position_at = self.now,
            Command::Attendance(told) if !told.back.is_empty() => self.reach(Situation::EdgeBack),
            Command::Attendance(told) if !told.gone.is_empty() => self.reach(Situation::EdgeGone),
            Command::HandOver(all) if all.iter().any(|buckets| !buckets.lines.is_empty()) => {
                self.reach(Situation::BucketsHandedOver);
            }
            Command::HandOverSubjects(_) => self.reach(Situation::SubjectsHandedOver),
            _ => {}
        }
        matches!(
            command,
            Command::Attendance(_) | Command::HandOver(_) | Command::HandOverSubjects(_)
        )
    }
}
