//! A model of a node's proposer. It gathers commands, sends them to the leader, and ends each with its
//! reply or with an unknown outcome.

use super::network::Actor;
use super::raft::Proposal;
use super::wire::Wire;
use super::world::World;
use std::collections::BTreeMap;
use tollgate_core::protocol::command::{Command, Reply};
use tollgate_node_core::output::ProposalId;
use tollgate_node_core::raft::ProposeError;

/// The outcome of a command is unknown if it has no reply after this time.
const DEADLINE_MS: u64 = 3000;

/// The part of a node that waits for a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Proposer {
    Start,
    Service(ProposalId),
    Coordinator,
}

/// The commands of one process that have not ended. Times are those of [`World::awake`].
#[derive(Default)]
pub(super) struct Proposals {
    /// By their numbers, which rise with their deadlines.
    open: BTreeMap<u64, (Proposer, u64)>,
    /// Those that have not been sent yet, and when the most urgent of them is due.
    gathered: Vec<(Proposal, Command)>,
    due_at: Option<u64>,
}

impl Proposals {
    pub(super) fn has(&self, proposer: Proposer) -> bool {
        self.open.values().any(|(other, _)| *other == proposer)
    }
}

impl World {
    pub(super) fn propose_for(
        &mut self,
        node: usize,
        proposer: Proposer,
        command: Command,
        patience_ms: u64,
    ) {
        let (number, now) = (self.next_number(), self.awake());
        let proposals = &mut self.nodes[node].proposals;
        proposals.open.insert(number, (proposer, now + DEADLINE_MS));
        proposals
            .gathered
            .push((Proposal { node, number }, command));
        proposals.due_at = proposals
            .due_at
            .into_iter()
            .chain([now + patience_ms])
            .min();
    }

    /// Sends the gathered commands if one is due, and returns when the proposer next has work.
    pub(super) fn send_proposals(&mut self, number: usize) -> Option<u64> {
        let (now, node) = (self.awake(), &mut self.nodes[number]);
        let leader = node.raft.believes.map(|(_, leader)| leader);
        if let Some(leader) = leader
            && node.proposals.due_at.take_if(|at| *at <= now).is_some()
        {
            let commands = std::mem::take(&mut node.proposals.gathered);
            match leader == number {
                true => self.node_receives(number, number, Wire::Forward(commands)),
                false => self.send(
                    Actor::Node(number),
                    Actor::Node(leader),
                    Wire::Forward(commands),
                ),
            }
        }
        let proposals = &self.nodes[number].proposals;
        let deadline = proposals.open.values().next().map(|(_, at)| *at);
        deadline
            .into_iter()
            .chain(leader.and(proposals.due_at))
            .min()
    }

    pub(super) fn take_replies(&mut self, number: usize, replies: Vec<(u64, Reply)>) {
        for (proposal, reply) in replies {
            self.end_proposal(number, proposal, Ok(reply));
        }
    }

    pub(super) fn end_late_proposals(&mut self, number: usize) {
        while let Some((proposal, (_, deadline))) =
            self.nodes[number].proposals.open.first_key_value()
            && *deadline <= self.awake()
        {
            let proposal = *proposal;
            (self.nodes[number].proposals.gathered).retain(|(it, _)| it.number != proposal);
            self.end_proposal(
                number,
                proposal,
                Err(ProposeError::UnknownFate("no reply".into())),
            );
        }
    }

    /// Ends the commands that were sent to a leader which has been replaced.
    pub(super) fn end_sent_proposals(&mut self, number: usize) {
        let proposals = &self.nodes[number].proposals;
        let unsent = proposals
            .gathered
            .first()
            .map_or(u64::MAX, |(it, _)| it.number);
        for proposal in Vec::from_iter(proposals.open.range(..unsent).map(|(it, _)| *it)) {
            self.end_proposal(
                number,
                proposal,
                Err(ProposeError::UnknownFate("another leader".into())),
            );
        }
    }

    fn end_proposal(&mut self, number: usize, proposal: u64, reply: Result<Reply, ProposeError>) {
        let node = &mut self.nodes[number];
        match (node.proposals.open.remove(&proposal), reply) {
            (Some((Proposer::Start, _)), Ok(Reply::OpenNode(reply))) => {
                self.begin_boot(number, &reply);
            }
            (Some((Proposer::Service(id), _)), reply) => {
                node.serve(self.now, |service, now, view| {
                    service.handle_reply(now, view, id, reply);
                });
            }
            (Some((Proposer::Coordinator, _)), reply) => {
                node.coordinator.handle_reply(&reply);
                node.must_look = true;
            }
            (Some((Proposer::Start, _)) | None, _) => {}
        }
    }
}
