//! The simulator's event loop, with the virtual time and the event queue.
//!
//! Events run on one thread, ordered by time and then by sequence number, so the seed alone
//! determines a run. The handlers are in modules such as [`super::raft`], [`super::node`],
//! [`super::edge`], [`super::nemesis`] and [`super::finish`]. After every event, the observer in
//! [`super::truth`] is asked whether a promise was violated.

use super::catalog;
use super::check::Check;
use super::connections::Connection;
use super::edge::Edge;
use super::finish::{Finish, Probe};
use super::measuring::Measuring;
use super::nemesis::Undo;
use super::network::{Actor, Network};
use super::node::Node;
use super::pause::Pauses;
use super::raft::Raft;
use super::rng::Rng;
use super::scenario::Scenario;
use super::script::Script;
use super::shares::{Clients, Usable, Watch};
use super::situations::Reached;
use super::story::Story;
use super::truth::{Truth, Violation};
use super::wire::{Envelope, Wire, stream_of};
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use tollgate_core::base::ids::Slot;
use tollgate_core::model::catalog::OnSwitch;
use tollgate_core::protocol::message::{EdgeMessage, NodeMessage};
use tollgate_core::protocol::version::CLUSTER_VERSION;
use tollgate_node_core::output::Stream;

/// Events of one run at most: beyond, something runs in circles.
const EVENTS_MAX: u64 = 2_000_000;

/// Something that happens.
#[derive(Clone, Debug)]
pub(super) enum Event {
    Deliver(Envelope),
    /// A message that waited for its receiver, which stood still.
    TakeIn(Envelope),
    StartNode {
        node: usize,
    },
    StartEdge {
        edge: usize,
    },
    NodeWake {
        node: usize,
        start: u32,
    },
    Checkpoint {
        node: usize,
        start: u32,
    },
    ConnectionsTick,
    /// A message of a connection's Control stream arrives.
    Flow {
        id: u64,
        to: Actor,
    },
    EdgeWake {
        edge: usize,
        start: u32,
    },
    JournalSynced {
        edge: usize,
        start: u32,
    },
    Flush {
        node: usize,
        start: u32,
    },
    /// The request of a check ends. If it has a reservation, it comes to `used`.
    RequestEnds {
        edge: usize,
        check: u64,
        used: u64,
    },
    Commit {
        node: usize,
        start: u32,
    },
    Apply {
        node: usize,
        start: u32,
        index: u64,
    },
    RaftTick,
    Check,
    /// A client's request that waited at an edge, which stood still.
    Ask {
        edge: usize,
        check: Check,
    },
    /// The next of an edge's scripted clients comes, unless their demand has changed since.
    Client {
        edge: usize,
        changes: u32,
    },
    Fault,
    Undo(Undo),
    /// Some process is to stand still.
    Pause,
    /// It goes on; `number` is that of the pause.
    Wake {
        actor: Actor,
        number: u64,
    },
    /// A key is revoked.
    Revoke,
    /// The cluster version is raised to the newest.
    Raise,
    /// A fault begins that lasts until the end.
    Outage,
    /// The customer who keeps to its plan calls.
    Canary,
    /// Some node leaves, or gives a slot to another.
    HandOver,
    /// Some node's wall clock is set.
    SetClock,
    /// Some process's monotonic clock leaps.
    Leap,
    /// Some license goes to another plan.
    Switch,
    /// Some license gets a credit.
    Credit,
    /// Clients fall silent, and then everything sleeps.
    Doze,
    Sleep,
    Finish(Finish),
}

impl Event {
    /// Whose work it is; `None` where the world itself moves on.
    pub(super) fn process(&self) -> Option<Actor> {
        match self {
            Self::TakeIn(envelope) => Some(envelope.to),
            Self::Flow { to, .. } => Some(*to),
            Self::NodeWake { node, .. }
            | Self::Checkpoint { node, .. }
            | Self::Flush { node, .. }
            | Self::Commit { node, .. }
            | Self::Apply { node, .. } => Some(Actor::Node(*node)),
            Self::EdgeWake { edge, .. }
            | Self::JournalSynced { edge, .. }
            | Self::RequestEnds { edge, .. }
            | Self::Client { edge, .. }
            | Self::Ask { edge, .. } => Some(Actor::Edge(*edge)),
            _ => None,
        }
    }
}

struct Scheduled {
    at: u64,
    number: u64,
    /// In its own place, since the queue moves its elements about.
    event: Box<Event>,
}

impl PartialEq for Scheduled {
    fn eq(&self, other: &Self) -> bool {
        self.number == other.number
    }
}
impl Eq for Scheduled {}
impl PartialOrd for Scheduled {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}
impl Ord for Scheduled {
    // The heap gives the greatest first: earlier is greater.
    fn cmp(&self, other: &Self) -> Ordering {
        (other.at, other.number).cmp(&(self.at, self.number))
    }
}

/// The streams of random numbers.
pub(super) struct Streams {
    pub(super) network: Rng,
    pub(super) raft: Rng,
    pub(super) faults: Rng,
    pub(super) work: Rng,
    pub(super) disk: Rng,
    pub(super) shares: Rng,
    pub(super) pauses: Rng,
    pub(super) clocks: Rng,
    pub(super) leaps: Rng,
    pub(super) switches: Rng,
    pub(super) handovers: Rng,
    pub(super) revocation: Rng,
    pub(super) reservations: Rng,
    pub(super) credits: Rng,
}

/// The whole state of a run: the processes, the network, the event queue and the observer.
pub(super) struct World {
    pub(super) now: u64,
    /// The part of it in which every process was suspended.
    pub(super) slept_ms: u64,
    number: u64,
    queue: BinaryHeap<Scheduled>,
    pub(super) scenario: Scenario,
    /// What of its faults and its load is played.
    pub(super) script: Script,
    pub(super) random: Streams,
    pub(super) pauses: Pauses,
    pub(super) network: Network,
    pub(super) raft: Raft,
    pub(super) nodes: Vec<Node>,
    pub(super) edges: Vec<Edge>,
    pub(super) connections: BTreeMap<u64, Connection>,
    pub(super) truth: Truth,
    /// Judges rates and permits.
    pub(super) watch: Watch,
    /// The scripted clients of each edge.
    pub(super) clients: Vec<Clients>,
    pub(super) story: Story,
    /// `Some` in the runs of figures.
    pub(super) measuring: Option<Measuring>,
    pub(super) reached: Reached,
    /// The epoch of each customer's slot by the log.
    pub(super) epochs: Vec<u64>,
    /// Slots of the run's customers; the others are left alone to save time.
    pub(super) slots: BTreeSet<Slot>,
    pub(super) checks: u64,
    pub(super) next_change: u64,
    /// Checks and faults go on.
    pub(super) busy: bool,
    pub(super) silent_until: u64,
    /// The index of the log entry that created the catalog.
    pub(super) set_up_at: Option<u64>,
    /// When the log had it that a key is revoked.
    pub(super) revoked_at: Option<u64>,
    /// The next surrender is not answered, see [`super::scenario::Fault::LoseSurrender`].
    pub(super) loses_surrender: bool,
    /// When an issuer last proposed a position.
    pub(super) position_at: u64,
    pub(super) end_at: u64,
    pub(super) probe: Option<Probe>,
    pub(super) usable: Option<Usable>,
    /// True once an edge was told to leave after the faults.
    pub(super) has_tested_closing: bool,
    pub(super) done: bool,
}

/// Whether an event can put units where they were not: the others only take them away or count them.
fn moves_units(event: &Event) -> bool {
    match event {
        Event::Deliver(envelope) | Event::TakeIn(envelope) => matches!(
            envelope.wire,
            Wire::Replies(_)
                | Wire::ToNode(
                    _,
                    EdgeMessage::Lease(_) | EdgeMessage::Held(_) | EdgeMessage::Resolve(_)
                )
                | Wire::ToEdge(
                    _,
                    _,
                    NodeMessage::Lease(_)
                        | NodeMessage::Resolve(_)
                        | NodeMessage::ResolveWithShares(..)
                )
        ),
        Event::NodeWake { .. } | Event::Commit { .. } | Event::Apply { .. } => true,
        Event::RaftTick | Event::Fault | Event::HandOver => true,
        Event::Wake { .. } | Event::RequestEnds { .. } => true,
        _ => false,
    }
}

impl World {
    pub(super) fn new(scenario: Scenario, script: Script, story: Story) -> Self {
        let seed = scenario.seed;
        let random = Streams {
            network: Rng::stream(seed, "network"),
            raft: Rng::stream(seed, "raft"),
            faults: Rng::stream(seed, "faults"),
            work: Rng::stream(seed, "work"),
            disk: Rng::stream(seed, "disk"),
            shares: Rng::stream(seed, "use of shares"),
            pauses: Rng::stream(seed, "pauses"),
            clocks: Rng::stream(seed, "clocks set"),
            leaps: Rng::stream(seed, "leaps"),
            switches: Rng::stream(seed, "switches"),
            handovers: Rng::stream(seed, "handovers"),
            revocation: Rng::stream(seed, "who is cut off"),
            reservations: Rng::stream(seed, "reservations"),
            credits: Rng::stream(seed, "credits"),
        };
        let (nodes, edges) = (scenario.nodes, scenario.edges);
        let slots = (0..scenario.customers.len())
            .map(|c| Slot::of(&catalog::customer(c)))
            .collect();
        let mut world = Self {
            now: 0,
            slept_ms: 0,
            number: 0,
            queue: BinaryHeap::new(),
            pauses: Pauses::default(),
            network: Network::new(&scenario),
            raft: Raft::new(),
            nodes: Node::all(nodes),
            edges: (0..edges)
                .map(|edge| Edge::new(nodes, scenario.has_journal(edge)))
                .collect(),
            connections: BTreeMap::new(),
            truth: Truth::new(&scenario),
            watch: Watch::default(),
            clients: vec![Clients::default(); edges],
            story,
            measuring: None,
            reached: Reached::default(),
            epochs: vec![0; scenario.customers.len()],
            slots,
            random,
            checks: 0,
            next_change: 0,
            busy: true,
            silent_until: 0,
            set_up_at: None,
            revoked_at: None,
            loses_surrender: false,
            position_at: 0,
            end_at: scenario.run_ms,
            probe: None,
            usable: None,
            has_tested_closing: false,
            done: false,
            scenario,
            script,
        };
        world.begin();
        world
    }

    fn begin(&mut self) {
        for node in 0..self.nodes.len() {
            self.at(node as u64, Event::StartNode { node });
        }
        for edge in 0..self.edges.len() {
            let delay = 20 + self.random.work.below(400);
            self.at(delay, Event::StartEdge { edge });
        }
        self.at(1, Event::RaftTick);
        self.at(1, Event::ConnectionsTick);
        if self.scenario.version > 1 {
            self.raise_version(self.scenario.version);
        }
        if !self.scenario.is_judged {
            return;
        }
        if self.scenario.licensing {
            self.at(400, Event::Credit);
        }
        let change = self.next_change();
        let setup = catalog::setup(change, &self.scenario);
        self.raft.ask(setup);
        self.at(500, Event::Check);
        self.at(600, Event::Fault);
        if self.scenario.pause_gap_ms.is_some() {
            self.at(700, Event::Pause);
        }
        if self.scenario.handover_gap_ms.is_some() {
            self.at(900, Event::HandOver);
        }
        if self.scenario.clocks_set.is_some() {
            self.at(800, Event::SetClock);
        }
        if self.scenario.leap_gap_ms.is_some() {
            self.at(750, Event::Leap);
        }
        if self.scenario.switch_gap_ms.is_some() {
            self.at(850, Event::Switch);
        }
        if let Some(sleeps_at) = self.scenario.sleeps_at {
            self.at(sleeps_at, Event::Doze);
        }
        if let Some(revokes_at) = self.scenario.revokes_at {
            self.at(revokes_at, Event::Revoke);
        }
        if let Some(raises_at) = self.scenario.raises_at {
            self.at(raises_at, Event::Raise);
        }
        if let Some(outage) = self.scenario.outage {
            self.at(outage.begins_at, Event::Outage);
            self.at(1000, Event::Canary);
        }
        let end = self.scenario.run_ms;
        self.at(end, Event::Finish(Finish::Heal));
    }

    fn raise_version(&mut self, to: u32) {
        let change = self.next_change();
        self.raft.ask(catalog::raise_version(change, to));
    }

    /// The time without the part in which everything slept, which is what timers count.
    pub(super) fn awake(&self) -> u64 {
        self.now - self.slept_ms
    }

    pub(super) fn next_change(&mut self) -> u64 {
        self.next_change += 1;
        self.next_change
    }

    /// Puts the limits in force that the scenario names for a customer by now.
    pub(super) fn change_limits(&mut self, customer: usize) {
        let change = self.next_change();
        let change = catalog::change(change, customer, &self.scenario);
        self.raft.ask(change);
    }

    /// Puts a customer on the plan that the scenario names for it by now, with its limits.
    pub(super) fn switch_plan(&mut self, customer: usize, how: OnSwitch) {
        let change = self.next_change();
        let change = catalog::switch(change, customer, how, &self.scenario);
        self.raft.ask(change);
    }

    /// Has a customer's key revoked.
    pub(super) fn ask_to_revoke(&mut self, customer: usize) {
        let change = self.next_change();
        self.raft.ask(catalog::revoke(change, customer));
    }

    /// A number that nothing else in the run has.
    pub(super) fn next_number(&mut self) -> u64 {
        self.number += 1;
        self.number
    }

    /// Schedules an event after a delay.
    pub(super) fn at(&mut self, delay: u64, event: Event) {
        self.number += 1;
        self.queue.push(Scheduled {
            at: self.now + delay,
            number: self.number,
            event: Box::new(event),
        });
    }

    /// Moves the clocks on, and everything that is to happen with them.
    pub(super) fn postpone_all(&mut self, ms: u64) {
        self.now += ms;
        self.slept_ms += ms;
        let postponed = std::mem::take(&mut self.queue).into_iter();
        let later = |scheduled: Scheduled| Scheduled {
            at: scheduled.at + ms,
            ..scheduled
        };
        self.queue = postponed.map(later).collect();
        self.pauses.slept(ms);
    }

    /// Runs to the end, or to the first broken promise.
    pub(super) fn run(&mut self) -> Option<Violation> {
        for _ in 0..EVENTS_MAX {
            let violation = self.next_event();
            let is_over = |until| self.now - self.slept_ms > until;
            if violation.is_some() || self.done || self.script.until_ms.is_some_and(is_over) {
                return violation;
            }
        }
        let text = format!(
            "{EVENTS_MAX} events in {} ms: something runs in circles",
            self.now
        );
        self.truth.fail("L liveness", None, text);
        self.truth.violation.take()
    }

    /// Runs until a time, or to the first broken promise.
    pub(super) fn run_until(&mut self, time: u64) -> Option<Violation> {
        while self.queue.peek().is_some_and(|next| next.at <= time) {
            if let Some(violation) = self.next_event() {
                return Some(violation);
            }
        }
        self.now = time;
        None
    }

    fn next_event(&mut self) -> Option<Violation> {
        let Scheduled { at, event, .. } = self.queue.pop()?;
        let is_new_second = at / 1000 != std::mem::replace(&mut self.now, at) / 1000;
        let moves = self.scenario.is_judged && moves_units(&event);
        self.step_timed(*event);
        if moves {
            self.check_held();
        }
        if is_new_second {
            self.see_shares();
        }
        self.truth.violation.take()
    }

    pub(super) fn step(&mut self, event: Event) {
        self.story.hash.add(self.now);
        let Some(event) = self.hold(event) else {
            return;
        };
        match event {
            Event::Deliver(envelope) => self.deliver(envelope),
            Event::TakeIn(envelope) => self.take_in(envelope),
            Event::StartNode { node } => self.start_node(node),
            Event::StartEdge { edge } => self.start_edge(edge),
            Event::NodeWake { node, start } => self.wake_node(node, start),
            Event::Checkpoint { node, start } => self.write_checkpoint(node, start),
            Event::ConnectionsTick => self.connections_tick(),
            Event::Flow { id, to } => self.flow(id, to),
            Event::EdgeWake { edge, start } => self.wake_edge(edge, start),
            Event::JournalSynced { edge, start } => self.finish_write(edge, start),
            Event::Flush { node, start } => self.flush(node, start),
            Event::Commit { node, start } => self.commit(node, start),
            Event::RequestEnds { edge, check, used } => self.end_request(edge, check, used),
            Event::Apply { node, start, index } => self.apply(node, start, index),
            Event::RaftTick => self.raft_tick(),
            Event::Check => self.next_check(),
            Event::Ask { edge, check } => self.check(edge, check),
            Event::Client { edge, changes } => self.next_client(edge, changes),
            Event::Fault => self.next_fault(),
            Event::Undo(undo) => self.undo(undo),
            Event::Pause => self.next_pause(),
            Event::Wake { actor, number } => self.wake(actor, number),
            Event::Revoke => self.revoke(),
            Event::Raise => self.raise_version(CLUSTER_VERSION),
            Event::Outage => self.begin_outage(),
            Event::Canary => self.call_canary(),
            Event::HandOver => self.next_handover(),
            Event::SetClock => self.set_next_clock(),
            Event::Leap => self.next_leap(),
            Event::Switch => self.next_switch(),
            Event::Credit => self.next_credit(),
            Event::Doze => self.doze(),
            Event::Sleep => self.sleep_till_turn(),
            Event::Finish(finish) => self.finish(&finish),
        }
    }

    /// Which start of a process runs now; `None` while it is down.
    pub(super) fn start_of(&self, actor: Actor) -> Option<u32> {
        let (up, start) = match actor {
            Actor::Node(node) => (self.nodes[node].up, self.nodes[node].start),
            Actor::Edge(edge) => (self.edges[edge].process.is_some(), self.edges[edge].start),
        };
        up.then_some(start)
    }

    /// Puts a message on the network.
    pub(super) fn send(&mut self, from: Actor, to: Actor, wire: Wire) {
        let (Some(_), Some(to_start)) = (self.start_of(from), self.start_of(to)) else {
            return;
        };
        if let Some(recorded) = &mut self.network.recorded {
            recorded.push((self.now, from, wire.clone()));
        }
        if self.network.loses.is_some_and(|loses| loses(&wire)) {
            return;
        }
        let Some(wire) = self.hold_back(from, (to, to_start), wire) else {
            return;
        };
        if let Some(measuring) = &mut self.measuring
            && self.network.reaches(from, to)
        {
            measuring.traffic.count_message(&wire);
        }
        let stream = match &wire {
            Wire::ToNode(id, message) => Some((*id, stream_of(message))),
            Wire::ToEdge(id, stream, _) => Some((*id, *stream)),
            _ => None,
        };
        if let Some((id, Stream::Control)) = stream {
            return self.send_in_order(id, (from, to), wire);
        }
        let stream = stream.map_or(Stream::Control, |(_, stream)| stream);
        let [first, second] =
            (self.network).send(&mut self.random.network, self.now, (from, to), stream);
        let envelope = Envelope {
            from,
            to,
            to_start,
            wire,
        };
        if let Some(delay) = second {
            self.at(delay, Event::Deliver(envelope.clone()));
        }
        match first {
            Some(delay) => self.at(delay, Event::Deliver(envelope)),
            None => (self.story).tell(self.now, || {
                format!("{from} → {to} LOST {:?}", envelope.wire)
            }),
        }
    }

    fn deliver(&mut self, envelope: Envelope) {
        // A cut that began meanwhile holds up what is under way, too.
        if !self.network.reaches(envelope.from, envelope.to) {
            return;
        }
        if let Some(Event::TakeIn(envelope)) = self.hold(Event::TakeIn(envelope)) {
            self.take_in(envelope);
        }
    }

    /// A process takes in a message, if it is the one that the message was for.
    fn take_in(&mut self, envelope: Envelope) {
        if self.start_of(envelope.to) == Some(envelope.to_start) {
            self.receive(envelope.from, envelope.to, envelope.wire);
        }
    }

    pub(super) fn receive(&mut self, from: Actor, to: Actor, wire: Wire) {
        let trace = !matches!(
            wire,
            Wire::Lead { .. } | Wire::Question(..) | Wire::Confirmed(..)
        );
        if trace {
            self.story.hear(self.now, (from, to), &wire);
        }
        match (from, to, wire) {
            (Actor::Node(other), Actor::Node(node), wire) => self.node_receives(node, other, wire),
            (Actor::Node(node), Actor::Edge(edge), Wire::ToEdge(id, _, message)) => {
                self.edge_receives(edge, node, id, message);
            }
            (_, Actor::Node(node), Wire::ToNode(id, message)) => {
                self.serve(node, id, stream_of(&message), message);
            }
            (.., wire) => unreachable!("{from} does not send {wire:?} to {to}"),
        }
    }
}
