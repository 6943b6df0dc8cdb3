//! The event loop of a measurement. It delivers messages, commits entries and fires timers in
//! virtual time.

use super::super::rng::Rng;
use super::Clock;
use super::edge::{Edge, Tally};
use super::log::{Log, Proposal};
use super::server::Server;
use super::traffic::Traffic;
use super::wire::{Stream, Wire};
use std::collections::BTreeMap;
use std::rc::Rc;
use tollgate_core::base::ids::{Boot, Units};
use tollgate_core::base::time::Mono;
use tollgate_core::protocol::command::{Command, Report};
use tollgate_core::protocol::message::Route;
use tollgate_core::quota::issuer::IssuerOutput;
use tollgate_core::quota::reporter::PATIENCE_MS;

/// How long a message takes.
const DELAY_MS: (u64, u64) = (1, 5);
/// Nodes that edges are connected to. One is the issuer; reports go through all.
const NODES: usize = 3;
const SERVER_TICK_MS: u64 = 100;
const EDGE_TICK_MS: u64 = 250;
/// Pause between two looks of an edge while something waits.
const WAKE_MS: u64 = 10;

enum Event {
    ToServer {
        edge: usize,
        wire: Wire,
    },
    ToEdge {
        edge: usize,
        wire: Wire,
    },
    /// A node proposes what an edge reported.
    Report {
        edge: usize,
        report: Report,
    },
    /// The proposer takes what there is.
    Round,
    /// A round of entries is in the log, and whoever asked hears of it.
    Committed(Vec<Vec<Proposal>>),
    ServerTick,
    EdgeTick(usize),
    EdgeWake(usize),
    /// An edge is connected again.
    EdgeUp(usize),
    /// An edge hears who owns the slots.
    EdgeRouted(usize, Rc<[Route]>),
}

/// How long a round of entries takes, from a proposal to its answer.
#[derive(Clone, Copy, Debug)]
pub(super) enum Commit {
    /// Four messages, one after the other: to the leader, to a majority and back, to the proposer.
    Far,
    /// 1 ms, which is about what the commit benchmark measures when the issuer's node leads and the
    /// others are close to it. Rounds then follow each other as fast as they can, which produces
    /// the most entries.
    Near,
}

/// How large a figure is.
#[derive(Clone, Copy, Debug)]
pub(super) struct Setup {
    pub(super) edges: usize,
    /// Each is a customer with one account.
    pub(super) callers: usize,
    pub(super) quota: Units,
    pub(super) commit: Commit,
    /// Quotas are a day's, and it has so much left at the first moment; else they last.
    pub(super) day_left_ms: Option<u64>,
}

/// The state of a measurement: the server, the edges and the event queue.
pub(super) struct World {
    pub(super) now: u64,
    number: u64,
    queue: BTreeMap<(u64, u64), Event>,
    pub(super) rng: Rng,
    server: Server,
    /// Where what the servers do is timed.
    pub(super) clock: Option<Clock>,
    commit: Commit,
    log: Log,
    /// When each node proposes the reports it has gathered. A real one sends them earlier with a position, and spares an entry.
    reports_due: [u64; NODES],
    pub(super) traffic: Traffic,
    /// When the last message of each edge arrives, to and from the server, on each stream: they keep their order.
    arrivals: Vec<[[u64; Stream::COUNT]; 2]>,
    boots: BTreeMap<Boot, usize>,
    pub(super) edges: Vec<Edge>,
    /// Which edges will be woken.
    woken: Vec<bool>,
    issuer_is_gone: bool,
}

impl World {
    pub(super) fn new(seed: u64, setup: Setup) -> Self {
        let mut server = Server::new(setup.callers, setup.quota, setup.day_left_ms);
        let begins = server.begins;
        let routes = server.routes();
        let mut boots = BTreeMap::new();
        let mut edges = Vec::new();
        for number in 0..setup.edges {
            let opened = server.open(number);
            boots.insert(opened.1, number);
            edges.push(Edge::new(opened, &routes, setup.callers, begins));
        }
        let mut world = Self {
            now: 0,
            number: 0,
            queue: BTreeMap::new(),
            rng: Rng::stream(seed, "figures"),
            server,
            clock: None,
            commit: setup.commit,
            log: Log::default(),
            reports_due: [0; NODES],
            traffic: Traffic::default(),
            arrivals: vec![Default::default(); setup.edges],
            boots,
            edges,
            woken: vec![false; setup.edges],
            issuer_is_gone: false,
        };
        world.after(SERVER_TICK_MS, Event::ServerTick);
        for edge in 0..setup.edges {
            let first = world.rng.below(EDGE_TICK_MS);
            world.after(first, Event::EdgeTick(edge));
        }
        world
    }

    fn after(&mut self, ms: u64, event: Event) {
        self.number += 1;
        self.queue.insert((self.now + ms, self.number), event);
    }

    /// Runs everything that happens before a moment.
    pub(super) fn run_until(&mut self, until: u64) {
        while let Some(first) = self.queue.first_entry() {
            if first.key().0 >= until {
                break;
            }
            let ((at, _), event) = first.remove_entry();
            self.now = at;
            self.step(event);
        }
        self.now = until;
    }

    /// Cuts every edge off. What is on its way is lost.
    pub(super) fn cut_off(&mut self) {
        let is_sent =
            |event: &Event| matches!(event, Event::ToServer { .. } | Event::ToEdge { .. });
        self.queue.retain(|_, event| !is_sent(event));
        for (boot, edge) in &self.boots {
            self.edges[*edge].is_cut_off = true;
            self.server.issuer.handle_disconnected(*boot);
        }
    }

    /// Connects every edge again, each after so many milliseconds.
    pub(super) fn heal(&mut self, mut after_ms: impl FnMut(&mut Rng) -> u64) {
        for edge in 0..self.edges.len() {
            let after = after_ms(&mut self.rng);
            self.after(after, Event::EdgeUp(edge));
        }
    }

    /// The issuer is gone, and what is said to it.
    pub(super) fn stop_issuer(&mut self) {
        self.issuer_is_gone = true;
    }

    /// Another one owns all slots; every edge is told at once.
    pub(super) fn take_over(&mut self) {
        self.issuer_is_gone = false;
        self.server.take_over(self.now, self.boots.keys().copied());
        let routes: Rc<[Route]> = self.server.routes().into();
        for edge in 0..self.edges.len() {
            let delay = self.message_ms();
            self.after(delay, Event::EdgeRouted(edge, routes.clone()));
        }
    }

    /// A client asks an edge for a unit.
    pub(super) fn check(&mut self, edge: usize, caller: usize) {
        let wires = self.edges[edge].check(self.now, caller);
        self.send_to_server(edge, wires);
    }

    /// What became of all checks.
    pub(super) fn tally(&self) -> Tally {
        let mut sum = Tally::default();
        for Tally {
            admitted,
            refused,
            given_up,
            waited_ms,
            round_trips,
        } in self.edges.iter().map(|edge| edge.tally)
        {
            sum.admitted += admitted;
            sum.refused += refused;
            sum.given_up += given_up;
            sum.waited_ms = sum.waited_ms.max(waited_ms);
            sum.round_trips += round_trips;
        }
        sum
    }

    fn step(&mut self, event: Event) {
        let now = self.now;
        match event {
            Event::ToServer { edge, wire } => self.server_receives(edge, wire),
            Event::ToEdge { edge, wire } => {
                let wires = self.edges[edge].receive(now, self.server.id(), wire);
                self.send_to_server(edge, wires);
            }
            Event::Report { edge, report } => {
                self.propose(Some(edge), Command::Report(report));
            }
            Event::Round => {
                let entries = self.log.begin_round();
                let took = match self.commit {
                    Commit::Far => (0..4).map(|_| self.message_ms()).sum(),
                    Commit::Near => 1,
                };
                self.after(took, Event::Committed(entries));
            }
            Event::Committed(entries) => {
                for entry in entries {
                    self.apply(entry);
                }
                if self.log.end_round() {
                    self.after(0, Event::Round);
                }
                self.drain();
            }
            Event::ServerTick => {
                self.serve(|server| server.issuer.handle_timeout(Mono(now), &server.ledger));
                self.after(SERVER_TICK_MS, Event::ServerTick);
                self.drain();
            }
            Event::EdgeTick(edge) => {
                let wires = self.edges[edge].tick(now);
                self.after(EDGE_TICK_MS, Event::EdgeTick(edge));
                self.send_to_server(edge, wires);
            }
            Event::EdgeWake(edge) => {
                self.woken[edge] = false;
                let wires = self.edges[edge].wake(now);
                self.send_to_server(edge, wires);
            }
            Event::EdgeUp(edge) => {
                let boot = self.edges[edge].lessee.boot();
                self.server.issuer.handle_connected(boot);
                let wires = self.edges[edge].handle_up(now);
                self.send_to_server(edge, wires);
            }
            Event::EdgeRouted(edge, routes) => {
                let wires = self.edges[edge].handle_routes(now, &routes);
                self.send_to_server(edge, wires);
            }
        }
    }

    /// Has the servers do something, on the clock.
    fn serve<R>(&mut self, work: impl FnOnce(&mut Server) -> R) -> R {
        let begun = self.clock.map(|clock| clock());
        let done = work(&mut self.server);
        if let (Some(clock), Some(begun)) = (self.clock, begun) {
            let took = clock().saturating_sub(begun);
            self.traffic.busy_ns += u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        }
        done
    }

    fn apply(&mut self, entry: Vec<Proposal>) {
        let (askers, commands): (Vec<_>, Vec<_>) = entry.into_iter().unzip();
        self.traffic.entries += 1;
        self.traffic.commands += commands.len() as u64;
        let now = self.now;
        let answers = self.serve(|server| server.apply(now, commands));
        for (edge, answer) in askers.into_iter().zip(answers) {
            if let (Some(edge), Some(answer)) = (edge, answer) {
                self.send_to_edge(edge, Wire::Reported(answer));
            }
        }
    }

    fn server_receives(&mut self, edge: usize, wire: Wire) {
        let now = self.now;
        let answer = match wire {
            Wire::Lease(lease) => self
                .serve(|server| {
                    let Server { ledger, issuer, .. } = server;
                    issuer.handle_lease(Mono(now), ledger, &lease)
                })
                .map(Wire::Answer),
            Wire::Held(held) => {
                self.serve(|server| {
                    let Server { ledger, issuer, .. } = server;
                    issuer.handle_held(Mono(now), ledger, &held);
                });
                None
            }
            Wire::Resolve {
                boot,
                customer,
                lease_no,
                need,
            } => Some(self.serve(|server| server.resolve(now, (boot, customer, lease_no, need)))),
            Wire::Report(report, _) => {
                let due = &mut self.reports_due[edge % NODES];
                if *due <= now {
                    *due = now + PATIENCE_MS;
                }
                let rest_ms = *due - now;
                self.after(rest_ms, Event::Report { edge, report });
                None
            }
            other => unreachable!("no edge of a figure sends {other:?}"),
        };
        if let Some(answer) = answer {
            self.send_to_edge(edge, answer);
        }
        self.drain();
    }

    fn propose(&mut self, edge: Option<usize>, command: Command) {
        if self.log.propose((edge, command)) {
            self.after(0, Event::Round);
        }
    }

    /// Does what the issuer wants done.
    fn drain(&mut self) {
        let wanted: Vec<IssuerOutput> =
            self.serve(|server| std::iter::from_fn(|| server.issuer.poll()).collect());
        for output in wanted {
            match output {
                IssuerOutput::Propose(position) => self.propose(None, Command::Position(position)),
                IssuerOutput::Tick => self.propose(None, Command::Tick),
                IssuerOutput::Answer(answer) => {
                    let edge = self.boots[&answer.boot];
                    self.send_to_edge(edge, Wire::Answer(answer));
                }
                IssuerOutput::Recall { to, recall } => {
                    self.send_to_edge(self.boots[&to], Wire::Recall(recall));
                }
            }
        }
    }

    fn send_to_edge(&mut self, edge: usize, wire: Wire) {
        if self.edges[edge].is_cut_off {
            return;
        }
        let delay = self.delay((edge, 0), &wire);
        self.after(delay, Event::ToEdge { edge, wire });
    }

    fn send_to_server(&mut self, edge: usize, wires: Vec<Wire>) {
        for wire in wires {
            if self.edges[edge].is_cut_off || self.issuer_is_gone && wire.stream() == Stream::Lease
            {
                continue;
            }
            let delay = self.delay((edge, 1), &wire);
            self.after(delay, Event::ToServer { edge, wire });
        }
        if !self.woken[edge] && self.edges[edge].is_waiting() {
            self.woken[edge] = true;
            self.after(WAKE_MS, Event::EdgeWake(edge));
        }
    }

    fn message_ms(&mut self) -> u64 {
        self.rng.between(DELAY_MS.0, DELAY_MS.1)
    }

    /// How long a message takes to or from an edge.
    fn delay(&mut self, (edge, direction): (usize, usize), wire: &Wire) -> u64 {
        self.traffic.count(wire);
        let arrives = self.now + self.message_ms();
        let last = &mut self.arrivals[edge][direction][wire.stream() as usize];
        *last = arrives.max(*last);
        *last - self.now
    }
}
