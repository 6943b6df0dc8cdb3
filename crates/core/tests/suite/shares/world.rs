//! The model: a log, nodes with dividers, edges with sharers, and an unreliable network between
//! them.
//!
//! One seeded event queue runs in real time, while nodes and edges see only their own clocks.
//! `node.rs` and `edge.rs` are the drivers, and are as thin as those of a real process.
//! `trouble.rs` injects failures. The [`Observer`] inspects all cells after every event.

use crate::shares::clock::{Chance, MS, SECOND, Time};
use crate::shares::edge::{Down, Edge, EdgeWake};
use crate::shares::node::{Node, NodeWake, Up};
use crate::shares::observer::{Limits, Observer, Valid};
use std::collections::BTreeMap;
use tollgate_core::base::ids::{Boot, Incarnation, NodeId, Slot};
use tollgate_core::base::time::{LedgerTime, Sent};
use tollgate_core::ledger::Ledger;
use tollgate_core::model::account::Name;
use tollgate_core::model::calendar::StatedCalendar;
use tollgate_core::model::catalog::{Allowance, Limit, OnUnavailable};
use tollgate_core::protocol::admin::{AdminCommand, Change, Item};
use tollgate_core::protocol::command::{Assign, Command, Entry, Reply};

/// What a run is about.
#[derive(Clone, Debug)]
pub(crate) struct Setup {
    pub(crate) seed: u64,
    pub(crate) nodes: usize,
    pub(crate) limits: Limits,
    /// Checks an hour of each edge: of the rate, and for permits.
    pub(crate) demands: Vec<(u64, u64)>,
    /// How long a request with a permit lasts, give or take a half.
    pub(crate) lasts: Time,
    /// How messages fare.
    pub(crate) fates: Fates,
}

/// How messages fare, in percent.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Fates {
    pub(crate) lost: u64,
    pub(crate) twice: u64,
    /// Late by up to some seconds.
    pub(crate) late: u64,
}

impl Fates {
    pub(crate) const GOOD: Self = Self {
        lost: 0,
        twice: 0,
        late: 0,
    };
}

/// One thing that happens.
#[derive(Clone, Debug)]
pub(crate) enum Event {
    /// A node follows the log up to an entry.
    Log(usize, usize),
    /// What a node proposed reaches the leader.
    Proposal(Command),
    /// A question for a confirmation reaches the leader.
    Leader(usize, u32, Sent),
    Node(usize, u32, NodeWake),
    Up(usize, usize, Up),
    Edge(usize, u32, EdgeWake),
    Down(usize, (NodeId, Boot), Down),
    Trouble,
}

/// The whole simulated system and its event queue.
pub(crate) struct World {
    pub(crate) now: Time,
    order: u64,
    events: BTreeMap<(Time, u64), Event>,
    pub(crate) setup: Setup,
    pub(crate) net: Chance,
    pub(crate) load: Chance,
    pub(crate) troubles: Chance,
    pub(crate) ledger: Ledger,
    pub(crate) log: Vec<Entry>,
    /// Limits with the length of the log from which on they are in force.
    pub(crate) limits: Vec<(usize, Limits)>,
    pub(crate) nodes: Vec<Node>,
    pub(crate) edges: Vec<Edge>,
    /// Links that are cut, and until when: node, edge, and whether messages to the node are lost or
    /// those from it.
    cuts: BTreeMap<(usize, usize, bool), Time>,
    /// When the last message of each stream arrives: node, edge, and whether it goes to the node.
    streams: BTreeMap<(usize, usize, bool), Time>,
    pub(crate) observer: Observer,
    /// Until when things go wrong.
    pub(crate) troubled_until: Time,
    /// How much later than usual entries reach replicas.
    pub(crate) lag: Time,
    traced: bool,
}

/// The account of the rate.
pub(crate) const RATE: &str = "live/acme/-/customer/rate/open";
/// The account of the permits.
pub(crate) const PERMITS: &str = "live/acme/-/customer/permits/open";

pub(crate) fn slot() -> Slot {
    Slot::of("acme")
}

/// A change of the catalog that concerns the customer; the limits themselves are the test's.
fn touch(number: u64) -> Command {
    let name = |text: &str| Name::new(text).unwrap();
    let limit = Limit {
        name: name("calls"),
        meter: name("requests"),
        per: tollgate_core::model::account::Per::Customer,
        allowance: Allowance::balance(number),
        on_unavailable: OnUnavailable::Deny,
    };
    let items = vec![
        Item::Plan {
            id: name("plan"),
            limits: vec![limit],
        },
        Item::Customer {
            id: name("acme"),
            calendar: StatedCalendar::default(),
        },
        Item::License {
            id: name("acme-1"),
            customer: name("acme"),
            plan: name("plan"),
            version: None,
            status: None,
            calendar: StatedCalendar::default(),
            on_switch: None,
        },
    ];
    Command::Admin(Box::new(AdminCommand {
        principal: name("ops"),
        idempotency_key: None,
        base_revision: None,
        reason: "a test".into(),
        change: Change::Apply { items },
    }))
}

impl World {
    /// Node 1 issues the slot; all edges are there. Nothing goes wrong before the first
    /// [`Event::Trouble`].
    pub(crate) fn new(setup: Setup) -> Self {
        let mut net = Chance::new(setup.seed);
        let load = Chance::new(setup.seed ^ 0xa5a5);
        let troubles = Chance::new(setup.seed ^ 0x5a5a_0000);
        let count = setup.demands.len();
        let mut world = Self {
            now: 0,
            order: 0,
            events: BTreeMap::new(),
            observer: Observer::new(setup.limits),
            limits: vec![(0, setup.limits)],
            nodes: Vec::new(),
            edges: Vec::new(),
            cuts: BTreeMap::new(),
            streams: BTreeMap::new(),
            troubled_until: 0,
            lag: 0,
            traced: std::env::var("SHARE_TRACE").is_ok(),
            ledger: Ledger::new(Incarnation(1)),
            log: Vec::new(),
            net: net.clone(),
            load,
            troubles,
            setup,
        };
        world.commit(touch(1));
        for _ in 0..world.setup.nodes {
            world.add_node(&mut net);
        }
        world.assign(0);
        for _ in 0..count {
            world.add_edge(&mut net);
        }
        world
    }

    pub(crate) fn schedule(&mut self, at: Time, event: Event) {
        self.order += 1;
        self.events.insert((at.max(self.now), self.order), event);
    }

    /// The log takes a command; nodes that are not cut off hear of it.
    pub(crate) fn commit(&mut self, command: Command) -> Reply {
        let entry = Entry {
            time: LedgerTime(1 + self.now / MS),
            commands: vec![command],
        };
        let index = self.log.len() + 1;
        let reply = self.ledger.apply(index as u64, &entry).remove(0);
        self.log.push(entry);
        for node in 0..self.nodes.len() {
            let late = if self.troubled() && self.net.percent(10) {
                self.net.between(0, 1500 * MS)
            } else {
                self.net.between(MS / 2, 5 * MS)
            };
            self.schedule(self.now + self.lag + late, Event::Log(node, index));
        }
        reply
    }

    /// The slot goes to a node; nobody is told but the log.
    pub(crate) fn assign(&mut self, node: usize) {
        self.observer.takeover(self.now);
        self.give(node, slot());
    }

    /// Makes a node the issuer of something that nobody asks for.
    pub(crate) fn give_another_slot(&mut self, node: usize) {
        self.give(node, Slot::all().find(|other| *other != slot()).unwrap());
    }

    fn give(&mut self, node: usize, slot: Slot) {
        let assign = Assign {
            slots: vec![(slot, self.ledger.route(slot).epoch)],
            node: self.nodes[node].id,
            boot: self.nodes[node].boot,
        };
        self.commit(Command::Assign(assign));
    }

    /// Another limit is in force from the next entry of the log on.
    pub(crate) fn limit(&mut self, limits: Limits) {
        self.limits.push((self.log.len() + 1, limits));
        self.observer.limit(self.now, limits);
        self.commit(touch(self.log.len() as u64));
    }

    pub(crate) fn troubled(&self) -> bool {
        self.now < self.troubled_until
    }

    /// Cuts a link in both directions.
    pub(crate) fn cut(&mut self, node: usize, edge: usize, until: Time) {
        for is_up in [true, false] {
            self.cut_one_way((node, edge, is_up), until);
        }
    }

    pub(crate) fn cut_one_way(&mut self, link: (usize, usize, bool), until: Time) {
        self.cuts.insert(link, until);
    }

    /// When a message arrives: never, once or twice. In quiet times none overtakes another of the
    /// same stream.
    fn fate(&mut self, node: usize, edge: usize, is_up: bool) -> Vec<Time> {
        let cut = self.cuts.get(&(node, edge, is_up));
        if cut.is_some_and(|until| *until > self.now) {
            return Vec::new();
        }
        if !self.troubled() {
            let at = self.now + self.net.between(MS / 5, 3 * MS);
            let last = self.streams.entry((node, edge, is_up)).or_default();
            *last = at.max(*last);
            return vec![*last];
        }
        self.troubled_fate()
    }

    fn troubled_fate(&mut self) -> Vec<Time> {
        let fates = self.setup.fates;
        let mut times = Vec::new();
        if !self.net.percent(fates.lost) {
            times.push(0);
        }
        if self.net.percent(fates.twice) {
            times.push(0);
        }
        for time in &mut times {
            let delay = if self.net.percent(fates.late) {
                self.net.between(0, 6 * SECOND)
            } else {
                self.net.between(MS / 5, 3 * MS)
            };
            *time = self.now + delay;
        }
        times
    }

    /// A command fares like any message, and is lost with a node that is cut off from the leader.
    pub(crate) fn propose(&mut self, node: usize, command: &Command) {
        let is_lost = self.nodes[node].is_cut || self.nodes[node].loses_commands;
        let times = match (is_lost, self.troubled()) {
            (true, _) => Vec::new(),
            (false, true) => self.troubled_fate(),
            (false, false) => vec![self.now + self.net.between(MS / 5, 3 * MS)],
        };
        for at in times {
            self.schedule(at, Event::Proposal(command.clone()));
        }
    }

    pub(crate) fn send_up(&mut self, edge: usize, node: usize, message: &Up) {
        for at in self.fate(node, edge, true) {
            self.schedule(at, Event::Up(node, edge, message.clone()));
        }
    }

    pub(crate) fn send_down(&mut self, node: usize, edge: usize, message: &Down) {
        let from = (self.nodes[node].id, self.nodes[node].boot);
        for at in self.fate(node, edge, false) {
            self.schedule(at, Event::Down(edge, from, message.clone()));
        }
    }

    /// Runs up to a time, or until a check breaks.
    pub(crate) fn run(&mut self, until: Time) {
        while self.observer.broken.is_none()
            && let Some(entry) = self.events.first_entry()
            && entry.key().0 <= until
        {
            let ((at, _), event) = entry.remove_entry();
            self.now = at;
            self.handle(event);
            let valid = self.valid();
            self.observer.see(self.now, valid);
        }
        self.now = self.now.max(until);
    }

    fn handle(&mut self, event: Event) {
        // Whoever is paused finds everything that came meanwhile, in its order.
        let paused = match &event {
            Event::Log(node, _) | Event::Node(node, ..) | Event::Up(node, ..) => {
                self.nodes[*node].paused_until
            }
            Event::Edge(edge, ..) | Event::Down(edge, ..) => self.edges[*edge].paused_until,
            Event::Proposal(_) | Event::Leader(..) | Event::Trouble => 0,
        };
        if paused > self.now {
            self.schedule(paused, event);
            return;
        }
        if self.traced {
            match &event {
                Event::Edge(
                    _,
                    _,
                    EdgeWake::Tick | EdgeWake::Check(..) | EdgeWake::Leave(_) | EdgeWake::Observe,
                )
                | Event::Node(_, _, NodeWake::Tick | NodeWake::Due | NodeWake::Confirm)
                | Event::Leader(..) => {}
                _ => println!("{:>9} {event:?}", self.now),
            }
        }
        match event {
            Event::Log(node, index) => self.follow_log(node, index),
            Event::Proposal(command) => drop(self.commit(command)),
            Event::Leader(node, life, sent) => self.confirm(node, life, sent),
            Event::Node(node, life, wake) => self.wake_node(node, life, wake),
            Event::Up(node, edge, message) => self.take_up(node, edge, message),
            Event::Edge(edge, life, wake) => self.wake_edge(edge, life, wake),
            Event::Down(edge, from, message) => self.take_down(edge, from, &message),
            Event::Trouble => self.trouble(),
        }
    }

    /// What all edges together may use now, each by its own clock.
    fn valid(&self) -> Valid {
        let mut valid = Valid::default();
        for edge in &self.edges {
            let now = edge.clock.read(self.now);
            let rate = edge.rate.valid(now);
            valid.refill += rate.refill.units_per_hour();
            valid.caps += rate.cap;
            valid.permits += edge.permits.valid(now).cap;
        }
        valid
    }
}
