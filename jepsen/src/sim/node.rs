//! The driver of a simulated node: its replica, its issuer and its duties as leader.
//! [`super::service`] has its side of the connections of edges.
//!
//! A crash keeps only what a real node has on disk: the start number, a checkpoint of the ledger,
//! and the log, which is in [`super::raft`]. The issuer always restarts empty, under a new boot.

use super::clock::MonoClock;
use super::confirm::Confirmation;
use super::handover::{GivenUp, Handover};
use super::network::Actor;
use super::raft::{Leadership, Proposal};
use super::service::Told;
use super::situations::Situation;
use super::wire::{Asker, Wire};
use super::world::{Event, World};
use std::collections::BTreeMap;
use tollgate_core::base::ids::{Boot, Incarnation, NodeId, Nonce};
use tollgate_core::base::time::{LedgerTime, Mono};
use tollgate_core::cluster::guarded_clock::GuardedClock;
use tollgate_core::cluster::placement::{self, Released};
use tollgate_core::ledger::Ledger;
use tollgate_core::ledger::records::{Record, RecordKey};
use tollgate_core::protocol::command::{AssignReply, Command, OpenNode, OpenNodeReply, Reply};
use tollgate_core::protocol::message::NodeMessage;
use tollgate_core::quota::issuer::{Issuer, IssuerOutput};
use tollgate_core::shares::divider::Divider;

/// Pause between two looks of an issuer at its accounts.
const TICK_MS: u64 = 100;
/// A node is silent when the leader did not hear it for this long.
const SILENT_MS: u64 = 500;
/// Repeat of what the ledger has not answered.
const REPEAT_MS: u64 = 300;
/// How often the leader moves ledger time on when nothing else does …
pub(super) const TIME_MS: u64 = 60_000;
/// … and while something is past its retention.
const TIME_BEHIND_MS: u64 = 1000;
/// The same while an expiry or a scheduled change in the catalog is due.
const TIME_ENDED_MS: u64 = 250;

/// What a leader knows of a node.
struct Heard {
    boot: Boot,
    at: u64,
    given_up: GivenUp,
}

/// Who lives, and what they have released, the last time that the leader looked at the slots.
#[derive(PartialEq, Eq)]
struct Placed {
    live: BTreeMap<NodeId, Boot>,
    released: Released,
    routes: u64,
}

/// The ways in which a test can make a running node misbehave.
#[derive(Clone, Copy, Debug, Default)]
pub struct Handicaps {
    /// Its replica applies nothing, although it reaches the leader.
    pub is_stuck: bool,
    /// The slot tables that it sends to edges are lost.
    pub hides_slots: bool,
    /// The commands of its divider are lost.
    pub loses_commands: bool,
}

/// A simulated node: the state of its process, and what it keeps on disk.
pub(super) struct Node {
    pub(super) number: usize,
    pub(super) up: bool,
    pub(super) start: u32,
    /// On disk: counted up and synced before it is sent.
    nonce: u64,
    /// On disk: the ledger's records as of the last checkpoint, and the digest they must give.
    checkpoint: BTreeMap<RecordKey, Record>,
    checkpoint_digest: u128,
    pub(super) boot: Option<Boot>,
    /// The boot before the last crash: an assignment to it must be refused.
    pub(super) former_boot: Option<Boot>,
    pub(super) ledger: Ledger,
    pub(super) issuer: Option<Issuer>,
    /// Divides rates and permits, in runs that have them.
    pub(super) divider: Option<Divider>,
    /// When it is next looked at for a moment that it named.
    pub(super) divides_at: u64,
    /// When its divider last had an input.
    pub(super) divided_at: Mono,
    pub(super) raft: Leadership,
    pub(super) heard_index: u64,
    pub(super) lags_until: u64,
    /// The node's wall clock is ahead of true time by this.
    pub(super) clock_ahead: u64,
    /// Somebody set it: it is ahead by so much more, or behind.
    pub(super) clock_off_ms: i64,
    /// What ledger time is while it leads, in runs whose clocks are set.
    pub(super) guard: GuardedClock,
    pub(super) mono: MonoClock,
    pub(super) handicaps: Handicaps,
    pub(super) confirmation: Confirmation,
    /// The newest connection of each edge's boot.
    pub(super) contacts: BTreeMap<Boot, u64>,
    pub(super) handover: Handover,
    /// As leader: when each node was heard, and what it said.
    heard: BTreeMap<NodeId, Heard>,
    pub(super) led_since: u64,
    /// As leader: when it moved ledger time on.
    timed_at: u64,
    placed: Option<(Placed, u64)>,
    asked_at: Option<u64>,
    pub(super) told: Told,
    ticks: u64,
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
            nonce: 0,
            checkpoint: BTreeMap::new(),
            checkpoint_digest: 0,
            boot: None,
            former_boot: None,
            ledger,
            issuer: None,
            divider: None,
            divides_at: 0,
            raft: Leadership::default(),
            heard_index: 0,
            lags_until: 0,
            clock_ahead: 0,
            clock_off_ms: 0,
            guard: GuardedClock::new(NodeId(number as u64 + 1), LedgerTime(0), Mono(0)),
            mono: MonoClock::default(),
            handicaps: Handicaps::default(),
            divided_at: Mono(0),
            confirmation: Confirmation::default(),
            contacts: BTreeMap::new(),
            handover: Handover::default(),
            heard: BTreeMap::new(),
            led_since: 0,
            timed_at: 0,
            placed: None,
            asked_at: None,
            told: Told::default(),
            ticks: 0,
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

    /// How long until its clock shows a moment.
    pub(super) fn ms_until(&self, now: u64, moment: Mono) -> u64 {
        self.mono.ms_until(now, moment)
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

    /// The least that ledger time can be: the replica's own stands still while nothing is written.
    pub(super) fn ledger_time(&self, mono: Mono) -> LedgerTime {
        self.ledger.time().max(self.confirmation.ledger_time(mono))
    }

    /// The same, if the leader has confirmed lately that the replica is current.
    pub(super) fn confirmed_time(&self, mono: Mono) -> Option<LedgerTime> {
        self.confirmation.age_ms(mono, self.ledger.index())?;
        Some(self.ledger_time(mono))
    }
}

impl World {
    /// A node starts from what its disk holds.
    pub(super) fn start_node(&mut self, number: usize) {
        let ahead = self.random.disk.between(0, self.scenario.clocks.differ_ms);
        let mono = MonoClock::draw(&mut self.random.disk);
        let node = &mut self.nodes[number];
        if node.up {
            return;
        }
        node.up = true;
        node.start += 1;
        node.nonce += 1;
        (node.clock_ahead, node.mono) = (ahead, mono);
        node.confirmation = Confirmation::default();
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
        node.heard_index = node.ledger.index();
        self.begin_to_guard(number);
        let node = &mut self.nodes[number];
        (node.boot, node.issuer, node.asked_at) = (None, None, None);
        (node.divider, node.divides_at, node.divided_at) = (None, 0, node.mono(self.now));
        node.raft = Leadership::default();
        node.contacts.clear();
        node.handover = Handover::default();
        node.heard.clear();
        node.placed = None;
        node.told = Told::default();
        let (start, index) = (node.start, node.ledger.index());
        if start > 1 && index > 0 {
            self.reach(Situation::NodeRestored);
        }
        self.story
            .tell(self.now, || format!("* n{number} starts at index {index}"));
        self.at(
            1,
            Event::NodeTick {
                node: number,
                start,
            },
        );
    }

    /// A node stops: memory is gone, disk and log stay.
    pub(super) fn crash_node(&mut self, number: usize) {
        let node = &mut self.nodes[number];
        if !node.up {
            return;
        }
        node.up = false;
        node.handover = Handover::default();
        self.pauses.forget(Actor::Node(number));
        (node.issuer, node.divider) = (None, None);
        node.former_boot = node.boot.take().or(node.former_boot);
        node.contacts.clear();
        self.story.tell(self.now, || format!("* n{number} crashes"));
        self.close_all(Actor::Node(number), None);
        // Half of the edges notice at once.
        for edge in 0..self.edges.len() {
            if self.random.network.chance(500) {
                self.close_all(Actor::Edge(edge), Some(Actor::Node(number)));
            }
        }
    }

    /// Time goes on at a node.
    pub(super) fn node_tick(&mut self, number: usize, start: u32) {
        if self.start_of(Actor::Node(number)) != Some(start) {
            return;
        }
        self.at(
            TICK_MS,
            Event::NodeTick {
                node: number,
                start,
            },
        );
        let now = self.now;
        let node = &mut self.nodes[number];
        node.ticks += 1;
        let mono = node.mono(now);
        if node.ticks.is_multiple_of(5) && self.measuring.is_none() {
            node.write_checkpoint();
        }
        if let Some(issuer) = &mut node.issuer {
            if issuer
                .next_upkeep(&node.ledger)
                .is_some_and(|at| at <= mono)
            {
                issuer.handle_timeout(mono, &node.ledger);
            }
            self.drain(number);
            self.give_up(number);
        }
        self.divide(number, |divider, now, view| {
            if divider.next_upkeep() <= now {
                divider.handle_timeout(now, view);
            }
        });
        self.introduce(number);
        if self.nodes[number].raft.leads.is_some() {
            self.place(number);
            self.keep_time(number);
        } else {
            let node = &mut self.nodes[number];
            (node.led_since, node.timed_at) = (now, now);
            self.follow_time(number);
        }
        self.end_leaving(number);
    }

    /// Moves ledger time on, so that windows close when nobody writes anything.
    fn keep_time(&mut self, number: usize) {
        let wall = self.wall(number);
        let node = &mut self.nodes[number];
        let since = self.now - node.timed_at;
        let catalog = node.ledger.catalog();
        let ends = [
            catalog.next_end(),
            catalog.scheduled_changes().next().map(|it| it.0),
        ];
        let has_ended = since >= TIME_ENDED_MS && ends.into_iter().flatten().any(|end| end <= wall);
        if since >= TIME_MS
            || has_ended
            || (since >= TIME_BEHIND_MS && node.ledger.retention_is_behind())
        {
            node.timed_at = self.now;
            self.propose(number, Asker::Node, Command::Tick);
        }
    }

    /// Asks for a boot, or says that it lives and asks for a proof of its view.
    fn introduce(&mut self, number: usize) {
        let node = &mut self.nodes[number];
        let Some((_, leader)) = node.raft.believes else {
            return;
        };
        match node.boot {
            Some(_) if leader == number || node.ticks.is_multiple_of(2) => self.beat(number),
            Some(_) => {}
            None if node.asked_at.is_none_or(|at| self.now >= at + REPEAT_MS) => {
                node.asked_at = Some(self.now);
                let open = OpenNode {
                    node: node.id(),
                    nonce: Nonce(node.nonce),
                };
                self.propose(number, Asker::Node, Command::OpenNode(open));
            }
            None => {}
        }
    }

    /// Says to the leader that this node lives, and which slots it gives up; asks for a proof of its view.
    pub(super) fn beat(&mut self, number: usize) {
        let node = &self.nodes[number];
        let (Some((_, leader)), Some(boot)) = (node.raft.believes, node.boot) else {
            return;
        };
        let (sent, given_up) = (node.mono(self.now), node.handover.given_up.clone());
        if leader == number {
            self.hear_beat(number, number, boot, given_up);
            if let Some(proof) = self.prove(number, sent) {
                self.nodes[number].confirmation.take(sent, proof);
            }
            return;
        }
        let beat = Wire::Beat {
            boot,
            sent,
            wall: self.wall(number),
            given_up,
        };
        self.send(Actor::Node(number), Actor::Node(leader), beat);
    }

    fn hear_beat(&mut self, number: usize, other: usize, boot: Boot, given_up: GivenUp) {
        let (id, at) = (self.nodes[other].id(), self.now);
        let heard = Heard { boot, at, given_up };
        self.nodes[number].heard.insert(id, heard);
    }

    /// The leader gives slots without a live owner to those who live, and those that are released to others.
    fn place(&mut self, number: usize) {
        let now = self.now;
        let node = &mut self.nodes[number];
        if now < node.led_since + SILENT_MS || self.script.holds_slots {
            return;
        }
        let heard = node.heard.iter();
        let heard = heard.filter(|(_, heard)| now <= heard.at + SILENT_MS);
        let (mut live, mut released) = (BTreeMap::new(), Released::new());
        for (id, heard) in heard {
            let may_issue = self.measuring.as_ref().is_none_or(|it| it.issuer == *id);
            if may_issue && !heard.given_up.leaves {
                live.insert(*id, heard.boot);
            }
            if !heard.given_up.released.is_empty() {
                released.insert(*id, heard.given_up.released.clone());
            }
        }
        let placed = Placed {
            live,
            released,
            routes: node.ledger.routes_index(),
        };
        let is_same = |(last, at): &(Placed, u64)| *last == placed && now < at + 2 * REPEAT_MS;
        if node.placed.as_ref().is_some_and(is_same) {
            return;
        }
        let (live, released) = (&placed.live, &placed.released);
        // Looking at every slot is dear: not when those of the run are owned by the living.
        let owned = released.is_empty()
            && self.slots.iter().all(|slot| {
                node.ledger
                    .route(*slot)
                    .owner
                    .is_some_and(|(id, boot)| live.get(&id) == Some(&boot))
            });
        let assigns = if owned {
            Vec::new()
        } else {
            placement::plan(&node.ledger, live, released)
        };
        node.placed = Some((placed, now));
        for mut assign in assigns {
            assign.slots.retain(|(slot, _)| self.slots.contains(slot));
            if !assign.slots.is_empty() {
                self.propose(number, Asker::Node, Command::Assign(assign));
            }
        }
    }

    /// The replica takes the log in up to an index.
    pub(super) fn apply(&mut self, number: usize, start: u32, index: u64) {
        let is_stuck = self.nodes[number].handicaps.is_stuck;
        if self.start_of(Actor::Node(number)) != Some(start) || is_stuck {
            return;
        }
        let from = self.nodes[number].ledger.index();
        for at in from + 1..=index.min(self.raft.index()) {
            let position = usize::try_from(at - 1).unwrap_or(usize::MAX);
            let committed = self.raft.log[position].clone();
            let node = &mut self.nodes[number];
            let replies = node.ledger.apply(at, &committed.entry);
            let alarms = node.ledger.take_alarms();
            node.ledger.take_audit();
            self.truth
                .applied(number, at, &node.ledger, &replies, &alarms);
            if committed.leader == (number, start) {
                for (proposal, reply) in committed.proposals.iter().zip(replies) {
                    self.reply(number, proposal, reply);
                }
            }
        }
        let now = self.now;
        let node = &mut self.nodes[number];
        if node.ledger.index() == from {
            return;
        }
        let mono = node.mono(now);
        if let Some(issuer) = &mut node.issuer {
            issuer.handle_applied(mono, &node.ledger);
        }
        self.divide(number, Divider::handle_applied);
        self.drain(number);
        self.give_up(number);
        self.tell_edges(number);
    }

    fn reply(&mut self, number: usize, proposal: &Proposal, reply: Reply) {
        if matches!(reply, Reply::Assign(AssignReply::StaleBoot { .. })) {
            self.reach(Situation::AssignedToDead);
        }
        if proposal.node == number {
            if proposal.start == self.nodes[number].start {
                self.reply_arrives(number, &proposal.asker, reply);
            }
        } else if self.start_of(Actor::Node(proposal.node)) == Some(proposal.start) {
            let wire = Wire::Reply {
                asker: proposal.asker.clone(),
                reply: Box::new(reply),
            };
            self.send(Actor::Node(number), Actor::Node(proposal.node), wire);
        }
    }

    /// Planted fault: the leader answers reports before they are committed.
    pub(super) fn acknowledge_early(
        &mut self,
        number: usize,
        entry: &tollgate_core::protocol::command::Entry,
        proposals: &[Proposal],
    ) {
        if !tollgate_core::planted::acknowledge_before_commit() {
            return;
        }
        let mut ahead = self.nodes[number].ledger.clone();
        let replies = ahead.apply(ahead.index() + 1, entry);
        for (proposal, reply) in proposals.iter().zip(replies) {
            if matches!(reply, Reply::Report(_)) {
                self.reply(number, proposal, reply);
            }
        }
    }

    /// The ledger answered what this node, or an edge through it, asked.
    fn reply_arrives(&mut self, number: usize, asker: &Asker, reply: Reply) {
        let now = self.now;
        let node = &mut self.nodes[number];
        let mono = node.mono(now);
        match (asker, reply) {
            (Asker::Node, Reply::OpenNode(OpenNodeReply::Boot(boot))) if node.boot.is_none() => {
                node.boot = Some(boot);
                let mut issuer = Issuer::new(node.id(), boot);
                issuer.handle_listening(mono);
                node.issuer = Some(issuer);
                self.story
                    .tell(now, || format!("* n{number} is boot {boot}"));
                self.begin_dividing(number, boot);
            }
            (Asker::Node, Reply::OpenNode(OpenNodeReply::StaleNonce { last })) => {
                let text = format!("n{number} was told that start {last} is newer than its own");
                self.truth.fail("node nonce", None, text);
            }
            (Asker::Node, Reply::Position(reply)) => {
                if let Some(issuer) = &mut node.issuer {
                    issuer.handle_position(mono, &node.ledger, &reply);
                    // A real node takes all replies that are ready before it sends anything. A
                    // measured run does too, and sends the grants when it has applied their entry.
                    if self.measuring.is_none() {
                        self.drain(number);
                    }
                }
            }
            (
                Asker::Edge {
                    connection,
                    number,
                    about,
                },
                reply,
            ) => {
                self.reply_to_edge((*connection, *number), *about, reply);
            }
            _ => {}
        }
    }

    /// Does what the issuer wants done.
    pub(super) fn drain(&mut self, number: usize) {
        loop {
            let node = &mut self.nodes[number];
            if let Some(command) = node.issuer.as_mut().and_then(Issuer::poll_command) {
                self.propose(number, Asker::Nobody, command);
                continue;
            }
            if let Some(no_room) = node.issuer.as_mut().and_then(Issuer::poll_no_room) {
                self.tell_no_room(number, no_room);
                continue;
            }
            let Some(output) = node.issuer.as_mut().and_then(Issuer::poll) else {
                return;
            };
            match output {
                IssuerOutput::Propose(position) => {
                    self.position_at = self.now;
                    self.propose(number, Asker::Node, Command::Position(position));
                }
                IssuerOutput::Answer(answer) => {
                    self.send_to_boot(number, answer.boot, NodeMessage::Lease(answer));
                }
                IssuerOutput::Tick => self.propose(number, Asker::Node, Command::Tick),
                IssuerOutput::Recall { to, recall } => {
                    self.send_to_boot(number, to, NodeMessage::Recall(recall));
                }
            }
        }
    }

    /// Handles a message from another node.
    pub(super) fn node_receives(&mut self, number: usize, other: usize, wire: Wire) {
        match wire {
            Wire::Lead { term, index } => self.hear_leader(number, other, term, index),
            Wire::Beat {
                boot,
                sent,
                wall,
                given_up,
            } => {
                self.hear_beat(number, other, boot, given_up);
                self.hear_wall(number, self.nodes[other].id(), wall);
                self.answer_beat(number, other, sent);
            }
            Wire::Confirmed(proof) => {
                let node = &mut self.nodes[number];
                node.confirmation.take(node.mono(self.now), proof);
            }
            Wire::Forward {
                start,
                asker,
                command,
            } => {
                self.enqueue(
                    number,
                    Proposal {
                        node: other,
                        start,
                        asker,
                    },
                    *command,
                );
            }
            Wire::Reply { asker, reply } => self.reply_arrives(number, &asker, *reply),
            _ => {}
        }
    }
}
