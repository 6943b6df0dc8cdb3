//! Runs real nodes: starts and stops their processes, and gives their state machines time and a log.
//!
//! [`super::service`] connects a node's service to its edges, and [`super::confirm`] its confirmer and its
//! coordinator to the other nodes. A crash keeps only what a real node has on disk: the start number, a
//! checkpoint of the ledger, saved buckets, and the log, which is in [`super::raft`].

use super::catalog;
use super::clock::MonoClock;
use super::handover::Leaving;
use super::network::Actor;
use super::proposals::{Proposals, Proposer};
use super::raft::Leadership;
use super::situations::Situation;
use super::wire::Wire;
use super::world::{Event, World};
use std::collections::BTreeMap;
use tollgate_core::base::ids::{Boot, Incarnation, NodeId, Nonce};
use tollgate_core::base::time::{LedgerTime, Mono};
use tollgate_core::ledger::Ledger;
use tollgate_core::ledger::records::{Record, RecordKey};
use tollgate_core::protocol::cluster_info::ClusterId;
use tollgate_core::protocol::command::{AssignReply, Command, OpenNode, OpenNodeReply, Reply};
use tollgate_core::quota::issuer::Issuer;
use tollgate_node_core::cluster::confirmer::Confirmer;
use tollgate_node_core::cluster::coordinator::Coordinator;
use tollgate_node_core::raft::RaftStatus;
use tollgate_node_core::service::{Service, Settings};
use tollgate_node_core::view::{Proofs, View};

/// The time between two checkpoints.
const CHECKPOINT_MS: u64 = 500;
/// The pause before a node that has no boot asks for one again.
const OPEN_PAUSE_MS: u64 = 100;

/// The ways in which a test can make a running node misbehave.
#[derive(Clone, Copy, Debug, Default)]
pub struct Handicaps {
    /// Its replica applies nothing, although it reaches the leader.
    pub is_stuck: bool,
    /// The slot tables that it sends to edges are lost.
    pub hides_slots: bool,
    /// The commands of its divider are lost.
    pub loses_commands: bool,
    /// The requests of edges for units of quotas do not reach its issuer.
    pub ignores_leases: bool,
}

/// A simulated node: the state of its process, and what it keeps on disk.
pub(super) struct Node {
    pub(super) number: usize,
    pub(super) up: bool,
    pub(super) start: u32,
    /// On disk: the ledger's records as of the last checkpoint, and the digest they must give.
    checkpoint: BTreeMap<RecordKey, Record>,
    checkpoint_digest: u128,
    /// On disk: the buckets that a graceful shutdown has saved.
    pub(super) saved_buckets: Vec<Command>,
    /// While this is above 0, it stores and applies no entry.
    pub(super) disk_hangs: u32,
    pub(super) boot: Option<Boot>,
    /// The boot before the last crash: an assignment to it must be refused.
    pub(super) former_boot: Option<Boot>,
    pub(super) ledger: Ledger,
    /// The replica's digest after each entry that this process has applied.
    pub(super) digests: BTreeMap<u64, u128>,
    /// These two exist once the process has its boot.
    pub(super) service: Option<Box<Service>>,
    pub(super) confirmer: Option<Confirmer>,
    pub(super) proofs: Proofs,
    /// The number of the confirmer's last question.
    pub(super) question: u64,
    pub(super) coordinator: Coordinator,
    /// True if the coordinator has had an input since it last looked around.
    pub(super) must_look: bool,
    pub(super) standing: RaftStatus,
    pub(super) proposals: Proposals,
    pub(super) raft: Leadership,
    pub(super) heard_index: u64,
    pub(super) lags_until: u64,
    /// The node's wall clock is ahead of true time by this.
    pub(super) clock_ahead: u64,
    /// Somebody set it: it is ahead by so much more, or behind.
    pub(super) clock_off_ms: i64,
    pub(super) mono: MonoClock,
    pub(super) handicaps: Handicaps,
    pub(super) leaving: Option<Leaving>,
    /// The time of the next [`Event::NodeWake`].
    wakes_at: u64,
}

impl Node {
    /// The nodes of a run, none of which has started yet.
    pub(super) fn all(count: usize) -> Vec<Self> {
        let mut ledger = Ledger::new(Incarnation(1));
        // The first checkpoint has every record.
        ledger.take_dirty();
        let node = |number| Self::new(number, ledger.clone());
        (0..count).map(node).collect()
    }

    fn new(number: usize, ledger: Ledger) -> Self {
        Self {
            number,
            up: false,
            start: 0,
            checkpoint: BTreeMap::new(),
            checkpoint_digest: 0,
            saved_buckets: Vec::new(),
            disk_hangs: 0,
            boot: None,
            former_boot: None,
            ledger,
            digests: BTreeMap::new(),
            service: None,
            confirmer: None,
            proofs: Proofs::default(),
            question: 0,
            coordinator: Coordinator::new(Mono(0), LedgerTime(0), NodeId(0), LedgerTime(0)),
            must_look: false,
            standing: RaftStatus::default(),
            proposals: Proposals::default(),
            raft: Leadership::default(),
            heard_index: 0,
            lags_until: 0,
            clock_ahead: 0,
            clock_off_ms: 0,
            mono: MonoClock::default(),
            handicaps: Handicaps::default(),
            leaving: None,
            wakes_at: 0,
        }
    }

    pub(super) fn id(&self) -> NodeId {
        NodeId(self.number as u64 + 1)
    }

    pub(super) fn mono(&self, now: u64) -> Mono {
        self.mono.read(now)
    }

    /// Its monotonic clock leaps.
    pub(super) fn leap(&mut self, ms: u64) {
        self.mono.leap(ms);
    }

    pub(super) fn issuer(&self) -> Option<&Issuer> {
        self.service.as_deref().map(Service::issuer)
    }

    /// Calls a function with the node's service, if it has one, its clock and its view.
    pub(super) fn serve<R>(
        &mut self,
        now: u64,
        with: impl FnOnce(&mut Service, Mono, &View<'_>) -> R,
    ) -> Option<R> {
        let confirmed = self.proofs.of_replica(Some(self.ledger.index()));
        let view = View {
            ledger: &self.ledger,
            confirmed,
        };
        Some(with(self.service.as_mut()?, self.mono.read(now), &view))
    }

    fn write_checkpoint(&mut self) {
        let changed = self.ledger.take_dirty();
        if self.checkpoint.is_empty() {
            self.checkpoint = self.ledger.records().collect();
        } else {
            for key in changed {
                match self.ledger.record(&key) {
                    Some(record) => self.checkpoint.insert(key, record),
                    None => self.checkpoint.remove(&key),
                };
            }
        }
        self.checkpoint_digest = self.ledger.digest();
    }
}

impl World {
    /// A node starts from what its disk holds.
    pub(super) fn start_node(&mut self, number: usize) {
        let ahead = self.random.disk.between(0, self.scenario.clocks.differ_ms);
        let mono = MonoClock::draw(&mut self.random.disk);
        let voters = self.nodes.iter().map(Node::id).collect();
        let node = &mut self.nodes[number];
        if node.up {
            return;
        }
        (node.up, node.start) = (true, node.start + 1);
        (node.clock_ahead, node.mono) = (ahead, mono);
        if node.start > 1 {
            match Ledger::restore(node.checkpoint.clone()) {
                Ok(ledger) => node.ledger = ledger,
                Err(_) => node.ledger = Ledger::new(Incarnation(1)),
            }
            if !node.checkpoint.is_empty() && node.ledger.digest() != node.checkpoint_digest {
                let text = format!("n{number} restored another state than it had checkpointed");
                self.truth.fail("restore", None, text);
                return;
            }
        }
        (node.heard_index, node.raft) = (node.ledger.index(), Leadership::default());
        (node.standing, node.must_look) = (
            RaftStatus {
                voters,
                ..RaftStatus::default()
            },
            true,
        );
        let (id, start, index, time) = (
            node.id(),
            node.start,
            node.ledger.index(),
            node.ledger.time(),
        );
        self.nodes[number].coordinator =
            Coordinator::new(mono.read(self.now), self.wall(number), id, time);
        self.place_slots();
        if start > 1 && index > 0 {
            self.reach(Situation::NodeRestored);
        }
        (self.story).tell(self.now, || format!("* n{number} starts at index {index}"));
        self.at(
            CHECKPOINT_MS,
            Event::Checkpoint {
                node: number,
                start,
            },
        );
        self.run_node(number);
    }

    /// A node stops: memory is gone, disk and log stay.
    pub(super) fn crash_node(&mut self, number: usize) {
        let node = &mut self.nodes[number];
        if !node.up {
            return;
        }
        (node.up, node.leaving, node.wakes_at) = (false, None, 0);
        (node.service, node.confirmer, node.proofs) = (None, None, Proofs::default());
        (node.proposals, node.digests) = (Proposals::default(), BTreeMap::new());
        node.former_boot = node.boot.take().or(node.former_boot);
        self.pauses.forget(Actor::Node(number));
        self.story.tell(self.now, || format!("* n{number} crashes"));
        self.close_all(Actor::Node(number), None);
        // Half of the edges notice at once.
        for edge in 0..self.edges.len() {
            if self.random.network.chance(500) {
                self.close_all(Actor::Edge(edge), Some(Actor::Node(number)));
            }
        }
    }

    pub(super) fn write_checkpoint(&mut self, number: usize, start: u32) {
        if self.start_of(Actor::Node(number)) == Some(start) && self.measuring.is_none() {
            if self.nodes[number].disk_hangs == 0 {
                self.nodes[number].write_checkpoint();
            }
            self.at(
                CHECKPOINT_MS,
                Event::Checkpoint {
                    node: number,
                    start,
                },
            );
        }
    }

    /// Lets a node handle its timers.
    pub(super) fn wake_node(&mut self, number: usize, start: u32) {
        if self.nodes[number].start == start && self.nodes[number].wakes_at <= self.now {
            self.run_node(number);
        }
    }

    /// Lets the state machines of a node do what is due, and carries that out.
    pub(super) fn run_node(&mut self, number: usize) {
        if !self.nodes[number].up {
            return;
        }
        self.end_late_proposals(number);
        self.ask_for_boot(number);
        let service_due = self.run_service(number);
        let confirmer_due = self.run_confirmer(number);
        let coordinator_due = self.run_coordinator(number);
        let proposals_due = self.send_proposals(number);
        let (leaving_due, awake) = (self.go_on_leaving(number), self.awake());
        let node = &mut self.nodes[number];
        let by_own_clock = [service_due, confirmer_due, coordinator_due]
            .into_iter()
            .flatten();
        let delays = (by_own_clock.map(|due| node.mono.ms_until(self.now, due)))
            .chain(
                [proposals_due, leaving_due]
                    .into_iter()
                    .flatten()
                    .map(|at| at.saturating_sub(awake)),
            )
            .chain(node.boot.is_none().then_some(OPEN_PAUSE_MS));
        let delay = delays.min().unwrap_or(OPEN_PAUSE_MS).max(1);
        if node.up && (node.wakes_at <= self.now || self.now + delay < node.wakes_at) {
            node.wakes_at = self.now + delay;
            let start = node.start;
            self.at(
                delay,
                Event::NodeWake {
                    node: number,
                    start,
                },
            );
        }
    }

    /// Asks for a boot once the cluster has its first version, as the nodes of a new cluster do.
    fn ask_for_boot(&mut self, number: usize) {
        let node = &self.nodes[number];
        let is_founded = node.ledger.cluster_version() >= self.scenario.version;
        if node.boot.is_none() && is_founded && !node.proposals.has(Proposer::Start) {
            let open = OpenNode {
                node: node.id(),
                nonce: Nonce(node.start.into()),
            };
            self.propose_for(number, Proposer::Start, Command::OpenNode(open), 0);
        }
    }

    /// Starts the service of a node that has been given its boot.
    pub(super) fn begin_boot(&mut self, number: usize, reply: &OpenNodeReply) {
        let OpenNodeReply::Boot(boot) = *reply else {
            return (self.truth).fail("node nonce", None, format!("n{number} was told {reply:?}"));
        };
        (self.story).tell(self.now, || format!("* n{number} is boot {boot}"));
        let node = &mut self.nodes[number];
        let settings = Settings {
            cluster: catalog::name(catalog::CLUSTER),
            node: node.id(),
            boot,
            proposed_id: ClusterId(boot.0),
            secrets: Box::new(catalog::AnySecret),
        };
        let mut service = Box::new(Service::new(node.mono(self.now), settings));
        service.hand_over(std::mem::take(&mut node.saved_buckets));
        (node.boot, node.service) = (Some(boot), Some(service));
        node.confirmer = Some(Confirmer::new(node.id(), boot));
        node.serve(self.now, Service::handle_applied);
    }

    /// The replica takes the log in up to an index.
    pub(super) fn apply(&mut self, number: usize, start: u32, index: u64) {
        let node = &self.nodes[number];
        let (from, to) = (node.ledger.index(), index.min(self.raft.index()));
        let is_stuck = node.handicaps.is_stuck || node.disk_hangs > 0;
        if self.start_of(Actor::Node(number)) != Some(start) || is_stuck || to <= from {
            return;
        }
        let mut answers: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for at in from + 1..=to {
            let committed = self.raft.log[usize::try_from(at - 1).unwrap_or(usize::MAX)].clone();
            let node = &mut self.nodes[number];
            let replies = node.ledger.apply(at, &committed.entry);
            let alarms = node.ledger.take_alarms();
            node.ledger.take_audit();
            node.digests.insert(at, node.ledger.digest());
            (self.truth).applied(number, at, &node.ledger, &replies, &alarms);
            if (replies.iter()).any(|it| matches!(it, Reply::Assign(AssignReply::StaleBoot { .. })))
            {
                self.reach(Situation::AssignedToDead);
            }
            // Only the process that has committed an entry answers.
            let answered = committed.proposals.iter().zip(replies);
            for (proposal, reply) in answered.filter(|_| committed.leader == (number, start)) {
                if let Some(it) = proposal {
                    answers.entry(it.node).or_default().push((it.number, reply));
                }
            }
        }
        for (to, replies) in answers {
            match to == number {
                true => self.take_replies(number, replies),
                false => self.send(Actor::Node(number), Actor::Node(to), Wire::Replies(replies)),
            }
        }
        let node = &mut self.nodes[number];
        node.must_look |= !node.standing.is_leader;
        if !node.leaving.is_some_and(|it| it.is_stopping) {
            node.serve(self.now, Service::handle_applied);
        }
        self.run_node(number);
    }

    /// Handles a message from another node.
    pub(super) fn node_receives(&mut self, number: usize, other: usize, wire: Wire) {
        match wire {
            Wire::Lead { term, index } => return self.hear_leader(number, other, term, index),
            Wire::Forward(commands) => {
                for (proposal, command) in commands {
                    self.enqueue(number, Some(proposal), command);
                }
                return;
            }
            Wire::Question(asked, question) => self.answer_question(number, other, asked, question),
            Wire::Confirmed(asked, answer) => self.take_answer(number, asked, answer),
            Wire::Replies(replies) => self.take_replies(number, replies),
            Wire::ToNode(..) | Wire::ToEdge(..) => unreachable!("only edges have connections"),
        }
        self.run_node(number);
    }
}
