//! The driver of a simulated edge, which manages its process, connections and session.
//!
//! Checks are in [`super::check`], usage reports in [`super::metering`], and the change from one
//! window to the next in [`super::windows`].

use super::catalog;
use super::cell::SimCell;
use super::check::Waiting;
use super::clock::MonoClock;
use super::freshness::Freshness;
use super::journal::Journal;
use super::network::Actor;
use super::reservations::Reservations;
use super::shares::Shares;
use super::situations::Situation;
use super::windows::Caller;
use super::wire::{Resolved, Wire};
use super::world::{Event, World};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use tollgate_core::base::ids::{Boot, Incarnation, LeaseNo, Nonce, Seq, SessionId, Units};
use tollgate_core::base::time::{LedgerClock, LedgerTime, Mono, Received};
use tollgate_core::model::account::{AccountId, Name};
use tollgate_core::model::tariff::Tariff;
use tollgate_core::protocol::command::{OpenSession, OpenSessionReply};
use tollgate_core::protocol::message::{SharesOutcome, SlotOutcome, SlotShares};
use tollgate_core::quota::lessee::{Lessee, LesseeCell as _, LesseeOutput};
use tollgate_core::quota::reporter::Reporter;
use tollgate_core::shares::drift::Marks;

/// Pause between two measurements of the cells.
const TICK_MS: u64 = 250;
/// How often a crash takes the disk with the journal along.
const JOURNAL_LOST_PER_MILLE: u64 = 100;
/// Pause between two looks while a check waits.
const WAKE_MS: u64 = 50;
/// Repeat of what was not answered: hello, open, resolve.
const REPEAT_MS: u64 = 400;
/// After an outdated answer to a lookup, another node is asked this soon, as the real edge does.
const ELSEWHERE_MS: u64 = 15;
/// A node that answered no keepalive for this long counts as lost, whatever else it said: a late welcome may
/// speak of a contact that another greeting has replaced.
const LINK_TTL_MS: u64 = 3000;
/// How often it says to every node that it lives.
pub(super) const KEEPALIVE_MS: u64 = 1000;
/// How far an edge's own wall clock is ahead, for the planted fault that goes by it.
const WALL_AHEAD_MS: u64 = 20_000;

/// An edge's connection to a node.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Link {
    pub(super) boot: Option<Boot>,
    asked_at: Option<u64>,
    heard_at: u64,
    told_at: Option<u64>,
}

/// A resolve under way.
#[derive(Clone, Copy, Debug)]
pub(super) struct Resolving {
    lease_no: LeaseNo,
    need: u64,
    due_at: u64,
    tries: usize,
    /// A change of the catalog waits for its answer.
    pub(super) is_refresh: bool,
}

/// A simulated edge: the state of its process, and its journal on disk.
pub(super) struct Edge {
    pub(super) number: usize,
    pub(super) up: bool,
    pub(super) start: u32,
    pub(super) keeps_journal: bool,
    /// On disk.
    pub(super) journal: Journal,
    mono: MonoClock,
    /// What its own wall clock showed at the run's first moment: nothing may go by it.
    wall: u64,
    ledger_clock: LedgerClock,
    /// Which changes of the catalog it has acted on, and when that was last proved current.
    pub(super) freshness: Freshness,
    pub(super) session: Option<SessionId>,
    opening: Option<(OpenSession, u64, usize)>,
    pub(super) lessee: Option<Lessee<SimCell>>,
    /// Beside it, in runs with rates and permits.
    pub(super) shares: Option<Shares>,
    /// What its leases said of each account that it handed in.
    pub(super) surrendered: BTreeMap<AccountId, (LeaseNo, Units)>,
    pub(super) reporter: Option<Reporter>,
    pub(super) links: Vec<Link>,
    pub(super) known: BTreeMap<usize, Caller>,
    pub(super) resolving: BTreeMap<usize, Resolving>,
    /// Customers whose key is revoked.
    pub(super) denied: BTreeSet<usize>,
    pub(super) waiting: Vec<Waiting>,
    pub(super) reservations: Reservations,
    /// Use handed to the reporter, of each account.
    pub(super) reported: BTreeMap<AccountId, u64>,
    /// Usage by customer and meter that the reporter has not been told of.
    pub(super) usage: BTreeMap<(usize, Name), u64>,
    /// The tariff of each customer that it has resolved.
    pub(super) tariffs: BTreeMap<usize, Rc<Tariff>>,
    pub(super) checkpoint_at: u64,
    /// The process ends while its next journal write is not synced.
    pub(super) crashes_at_next_write: bool,
    pub(super) report_to: usize,
    pub(super) last_sent: Option<Seq>,
    woken: bool,
    /// Hands everything in and closes its session.
    pub(super) leaving: bool,
    /// Cells of the last synced journal, for the planted fault that resumes them.
    pub(super) old_book: Vec<(AccountId, u64)>,
}

impl Edge {
    pub(super) fn new(number: usize, nodes: usize, keeps_journal: bool) -> Self {
        Self {
            number,
            up: false,
            start: 0,
            keeps_journal,
            journal: Journal::default(),
            mono: MonoClock::default(),
            wall: 0,
            ledger_clock: LedgerClock::default(),
            freshness: Freshness::default(),
            session: None,
            opening: None,
            lessee: None,
            shares: None,
            surrendered: BTreeMap::new(),
            reporter: None,
            links: vec![Link::default(); nodes],
            known: BTreeMap::new(),
            resolving: BTreeMap::new(),
            denied: BTreeSet::new(),
            waiting: Vec::new(),
            reservations: Reservations::default(),
            reported: BTreeMap::new(),
            usage: BTreeMap::new(),
            tariffs: BTreeMap::new(),
            checkpoint_at: 0,
            crashes_at_next_write: false,
            report_to: 0,
            last_sent: None,
            woken: false,
            leaving: false,
            old_book: Vec::new(),
        }
    }

    pub(super) fn mono(&self, now: u64) -> Mono {
        self.mono.read(now)
    }

    /// Its monotonic clock leaps.
    pub(super) fn leap(&mut self, ms: u64) {
        self.mono.leap(ms);
    }

    pub(super) fn holds_units(&self) -> bool {
        let mut cells = self.lessee.iter().flat_map(|lessee| lessee.cells());
        cells.any(|(_, cell)| cell.held() > 0)
    }

    /// The least that ledger time can be, as far as this edge knows.
    pub(super) fn ledger_time(&self, now: u64) -> LedgerTime {
        if tollgate_core::planted::window_rolled_by_the_edges_own_clock() {
            return LedgerTime(self.wall + now);
        }
        if tollgate_core::planted::windows_as_they_were_resolved() {
            return LedgerTime(0);
        }
        self.ledger_clock.read(self.mono(now))
    }

    /// The date that it gives to usage which it collects now.
    pub(super) fn usage_date(&self, now: u64) -> Option<LedgerTime> {
        self.ledger_clock.estimate(self.mono(now))
    }

    /// Whether what it knows was proved lately enough to decide on it.
    pub(super) fn is_fresh(&self, now: u64, max_stale_ms: u64) -> bool {
        let now = self.mono(now);
        let fresh_at = self.freshness.fresh_at();
        fresh_at.is_some_and(|at| {
            now.since_ms(at) <= max_stale_ms || tollgate_core::planted::stale_view_trusted()
        })
    }

    pub(super) fn identity(number: usize) -> String {
        format!("edge-{number}")
    }

    pub(super) fn lose_link(&mut self, node: usize) {
        self.links[node] = Link::default();
    }

    /// Whether it may admit checks.
    pub(super) fn serves(&self) -> bool {
        self.up && self.lessee.is_some() && !self.leaving
    }
}

impl World {
    /// An edge starts from what its journal holds.
    pub(super) fn start_edge(&mut self, number: usize) {
        let mono = MonoClock::draw(&mut self.random.disk);
        let wall = self.scenario.clocks.begin + self.random.disk.below(WALL_AHEAD_MS);
        let drawn = self.random.disk.next();
        let nodes = self.nodes.len();
        let first_node = self.random.work.index(nodes);
        let edge = &mut self.edges[number];
        if edge.up {
            return;
        }
        let (start, keeps) = (edge.start + 1, edge.keeps_journal);
        let (journal, old_book) = (
            std::mem::take(&mut edge.journal),
            std::mem::take(&mut edge.old_book),
        );
        *edge = Edge {
            start,
            up: true,
            mono,
            wall,
            old_book,
            ..Edge::new(number, nodes, keeps)
        };
        edge.journal = journal;
        let nonce = edge.journal.next_start(drawn);
        let session = edge.journal.session;
        self.story.tell(self.now, || {
            format!("* e{number} starts, journal of session {session:?}")
        });
        self.open_session(number, session, nonce, first_node);
        self.at(
            1,
            Event::EdgeTick {
                edge: number,
                start,
            },
        );
    }

    fn open_session(
        &mut self,
        number: usize,
        session: Option<SessionId>,
        nonce: Nonce,
        node: usize,
    ) {
        let open = OpenSession {
            session,
            nonce,
            identity: catalog::name(&Edge::identity(number)),
            incarnation: Incarnation(1),
        };
        self.send(
            Actor::Edge(number),
            Actor::Node(node),
            Wire::Open(open.clone()),
        );
        self.edges[number].opening = Some((open, self.now, node));
    }

    /// An edge's process ends; what its journal had synced stays, unless the disk goes with it.
    pub(super) fn crash_edge(&mut self, number: usize) {
        let now = self.now;
        let edge = &mut self.edges[number];
        if !edge.up {
            return;
        }
        edge.up = false;
        edge.shares = None;
        self.end_pause_by_crash(number);
        self.lose_reservations(number);
        let edge = &mut self.edges[number];
        let dead = &mut self.truth.naive.refunds.dead;
        dead.extend(edge.lessee.as_ref().map(Lessee::boot));
        let mut lost = 0;
        for (_, cell) in edge.lessee.iter().flat_map(Lessee::cells) {
            lost += cell.bury();
        }
        edge.journal.crash(&mut self.random.disk);
        let keeps = edge.keeps_journal && !self.random.disk.chance(JOURNAL_LOST_PER_MILLE);
        let is_lost = edge.keeps_journal && !keeps;
        if !keeps {
            edge.journal = Journal::default();
        }
        if is_lost {
            self.reach(Situation::JournalLost);
        }
        self.truth.edge_crashed(number, keeps, now);
        let stopped = std::mem::take(&mut self.edges[number].waiting);
        for waiting in stopped {
            self.check_lost(number, &waiting);
        }
        self.story.tell(now, || {
            let with = if keeps { "with" } else { "without" };
            format!(
                "* e{number} crashes with {lost} units in its cells and comes back {with} a journal"
            )
        });
        for node in 0..self.nodes.len() {
            if self.random.network.chance(500) {
                self.drop_contact(node, number);
            }
        }
    }

    /// Time goes on at an edge.
    pub(super) fn edge_tick(&mut self, number: usize, start: u32) {
        if self.start_of(Actor::Edge(number)) != Some(start) {
            return;
        }
        self.at(
            TICK_MS,
            Event::EdgeTick {
                edge: number,
                start,
            },
        );
        self.keep_links(number);
        self.repeat_opening(number);
        self.repeat_resolves(number);
        let mono = self.edges[number].mono(self.now);
        if let Some(lessee) = &mut self.edges[number].lessee {
            lessee.observe(mono);
        }
        self.observe_shares(number);
        self.follow_changes(number);
        self.roll_due(number);
        if tollgate_core::planted::window_forgotten_before_its_use_is_reported() {
            self.let_go(number);
        }
        self.expire_reservations(number, false);
        self.meter(number);
        self.let_go(number);
        if self.edges[number].leaving {
            self.leave(number);
        }
        self.move_on(number);
    }

    /// A look between two ticks, while something waits.
    pub(super) fn edge_wake(&mut self, number: usize, start: u32) {
        if self.start_of(Actor::Edge(number)) == Some(start) {
            self.edges[number].woken = false;
            self.move_on(number);
        }
    }

    /// Tries the waiting checks again and sends what the lessee wants sent.
    pub(super) fn move_on(&mut self, number: usize) {
        self.retry_waiting(number);
        self.drain_lessee(number);
        self.drain_sharer(number);
        self.send_reports(number);
        let edge = &mut self.edges[number];
        if !edge.woken && edge.up && !edge.waiting.is_empty() {
            edge.woken = true;
            let start = edge.start;
            self.at(
                WAKE_MS,
                Event::EdgeWake {
                    edge: number,
                    start,
                },
            );
        }
    }

    fn drain_lessee(&mut self, number: usize) {
        loop {
            let now = self.now;
            let edge = &mut self.edges[number];
            let mono = edge.mono(now);
            let Some(lessee) = &mut edge.lessee else {
                return;
            };
            let Some(output) = lessee.poll(mono) else {
                return;
            };
            let node =
                |id: tollgate_core::base::ids::NodeId| usize::try_from(id.0 - 1).unwrap_or(0);
            match output {
                LesseeOutput::Lease { to, lease } => {
                    if edge.links[node(to)].boot.is_some() {
                        self.surrenders(number, node(to), &lease);
                        self.send(
                            Actor::Edge(number),
                            Actor::Node(node(to)),
                            Wire::Lease(lease),
                        );
                    }
                }
                LesseeOutput::Held { to, held } => {
                    self.send(Actor::Edge(number), Actor::Node(node(to)), Wire::Held(held));
                }
                LesseeOutput::Fenced => self.open_again(number),
            }
        }
    }

    /// A later boot of the session exists: a process with its journal's lock opens again.
    pub(super) fn open_again(&mut self, number: usize) {
        let edge = &mut self.edges[number];
        if edge.opening.is_some() {
            return;
        }
        if edge.leaving && !edge.keeps_journal {
            // The session is closed, only the answer was lost.
            self.left(number);
            return;
        }
        if !edge.keeps_journal {
            let text = format!("e{number} keeps no journal and was fenced");
            self.truth.fail("fence", None, text);
            return;
        }
        let nonce = edge.journal.next_start(self.random.disk.next());
        let session = edge.session;
        self.reach(Situation::EdgeFenced);
        self.story.tell(self.now, || {
            format!("* e{number} is fenced and opens again")
        });
        self.open_session(number, session, nonce, 0);
    }

    fn repeat_opening(&mut self, number: usize) {
        let Some((open, at, node)) = self.edges[number].opening.clone() else {
            return;
        };
        if self.now < at + REPEAT_MS {
            return;
        }
        let next = (node + 1) % self.nodes.len();
        self.send(
            Actor::Edge(number),
            Actor::Node(next),
            Wire::Open(open.clone()),
        );
        self.edges[number].opening = Some((open, self.now, next));
    }

    fn keep_links(&mut self, number: usize) {
        let now = self.now;
        let edge = &mut self.edges[number];
        let Some(lessee) = &edge.lessee else { return };
        let (boot, sent) = (lessee.boot(), edge.mono.read(now));
        let mut messages = Vec::new();
        for (node, link) in edge.links.iter_mut().enumerate() {
            if link.boot.is_some() && now > link.heard_at + LINK_TTL_MS {
                *link = Link::default();
            }
            if link.boot.is_none() {
                if link.asked_at.is_none_or(|at| now >= at + REPEAT_MS) {
                    link.asked_at = Some(now);
                    messages.push((node, Wire::Hello { boot }));
                }
            } else if link.told_at.is_none_or(|at| now >= at + KEEPALIVE_MS) {
                link.told_at = Some(now);
                messages.push((node, Wire::Keepalive { boot, sent }));
            }
        }
        for (node, wire) in messages {
            self.send(Actor::Edge(number), Actor::Node(node), wire);
        }
    }

    /// Asks who a customer's key is, if that is not known or under way.
    pub(super) fn resolve_customer(&mut self, number: usize, customer: usize, need: u64) {
        let now = self.now;
        let edge = &mut self.edges[number];
        let Some(lessee) = &mut edge.lessee else {
            return;
        };
        if edge.resolving.contains_key(&customer) {
            return;
        }
        let lease_no = lessee.draw();
        edge.resolving.insert(
            customer,
            Resolving {
                lease_no,
                need,
                due_at: now + REPEAT_MS,
                tries: 0,
                is_refresh: false,
            },
        );
        self.send_resolve(number, customer);
    }

    fn send_resolve(&mut self, number: usize, customer: usize) {
        let now = self.now;
        let nodes = self.nodes.len();
        let edge = &mut self.edges[number];
        let Some(lessee) = &edge.lessee else { return };
        let Some(resolving) = edge.resolving.get_mut(&customer) else {
            return;
        };
        let slot = tollgate_core::base::ids::Slot::of(&catalog::customer(customer));
        let owner = lessee.route(slot).and_then(|route| route.owner);
        let owner = owner.and_then(|(id, _)| usize::try_from(id.0 - 1).ok());
        // First the issuer, then whoever answers.
        let linked = |node: &usize| edge.links[*node].boot.is_some();
        let tried = (0..nodes)
            .map(|at| (resolving.tries + at) % nodes)
            .find(linked);
        let node = match owner
            .filter(|owner| linked(owner) && resolving.tries % 2 == 0)
            .or(tried)
        {
            Some(node) => node,
            None => return,
        };
        resolving.tries += 1;
        resolving.due_at = now + REPEAT_MS;
        let (lease_no, need) = (resolving.lease_no, resolving.need);
        let wire = Wire::Resolve {
            boot: lessee.boot(),
            customer,
            lease_no,
            need,
        };
        self.send(Actor::Edge(number), Actor::Node(node), wire);
    }

    fn repeat_resolves(&mut self, number: usize) {
        let now = self.now;
        let resolving = self.edges[number].resolving.iter();
        let due: Vec<usize> = resolving
            .filter(|(_, resolving)| now >= resolving.due_at)
            .map(|(customer, _)| *customer)
            .collect();
        for customer in due {
            self.send_resolve(number, customer);
        }
    }

    /// A message reaches an edge.
    pub(super) fn edge_receives(&mut self, number: usize, from: Actor, wire: Wire) {
        let Actor::Node(node) = from else { return };
        if matches!(wire, Wire::Welcome { .. } | Wire::Alive { .. }) {
            self.edges[number].links[node].heard_at = self.now;
        }
        match wire {
            Wire::Opened(reply) => self.opened(number, &reply),
            Wire::Welcome {
                boot,
                routes,
                revision,
            } => {
                let edge = &mut self.edges[number];
                let mono = edge.mono(self.now);
                edge.links[node].boot = Some(boot);
                if let Some(lessee) = &mut edge.lessee {
                    lessee.handle_routes(mono, &routes.slots);
                }
                if let Some(shares) = &mut edge.shares {
                    shares.handle_routes(mono, &routes);
                }
                if let Some(reporter) = &mut edge.reporter {
                    reporter.handle_reconnected();
                }
                // At once: until the answer it does not know what time it is.
                self.keep_links(number);
                self.hear_revision(number, node, revision);
            }
            Wire::Alive {
                sent,
                received,
                confirmed_age_ms,
                time,
                revision,
            } => {
                let edge = &mut self.edges[number];
                let answered = edge.mono(self.now);
                edge.ledger_clock.hear(Received(answered), time);
                let marks = Marks {
                    sent,
                    received,
                    answered,
                };
                self.hear_revision(number, node, revision);
                self.take_proof(number, node, marks, (confirmed_age_ms, revision));
            }
            Wire::Push { revision } => self.hear_revision(number, node, revision),
            Wire::Changed { revision } => self.catalog_changed(number, revision),
            Wire::Reported(answer) => self.report_answered(number, &answer),
            Wire::Closed(answer) => self.session_closed(number, &answer),
            Wire::Resolved(answer) => self.resolved(number, node, answer),
            wire => self.lessee_receives(number, node, wire),
        }
        self.follow_changes(number);
        self.move_on(number);
    }

    fn lessee_receives(&mut self, number: usize, node: usize, wire: Wire) {
        let id = self.nodes[node].id();
        let edge = &mut self.edges[number];
        let mono = edge.mono(self.now);
        let (Some(lessee), Some(boot)) = (&mut edge.lessee, edge.links[node].boot) else {
            return;
        };
        match wire {
            Wire::Standing { from, standing } => {
                if let Some(shares) = &mut edge.shares {
                    shares.handle_standing(mono, (id, from), &standing);
                }
            }
            Wire::Shares { from, shares: told } => {
                let is_late =
                    |part: &SlotShares| matches!(part.outcome, SharesOutcome::WrongEpoch(_));
                let is_late = told.slots.iter().any(is_late);
                if let Some(shares) = &mut edge.shares {
                    shares.sharer.handle_shares(mono, (id, from), &told);
                }
                if is_late {
                    self.reach(Situation::RejoinAfterLateRoute);
                }
            }
            Wire::Answer(answer) => lessee.handle_answer(mono, (id, boot), &answer),
            Wire::Recall(recall) => edge.handle_recall(self.now, (id, boot), &recall),
            Wire::Routes(routes) => {
                lessee.handle_routes(mono, &routes.slots);
                if let Some(shares) = &mut edge.shares {
                    shares.handle_routes(mono, &routes);
                }
            }
            _ => {}
        }
    }

    /// A node said whom a key is of. What it granted along is taken in also where nobody waits for the answer any more.
    fn resolved(&mut self, number: usize, node: usize, answer: Resolved) {
        let Resolved {
            customer,
            lease_no,
            who,
            terms,
            is_revoked,
            revision,
            lease,
        } = answer;
        self.hear_revision(number, node, revision);
        let edge = &mut self.edges[number];
        // A node that has not heard of a change yet cannot say whom the key is of after it.
        let is_current = revision >= edge.freshness.known();
        let asked = edge.resolving.get_mut(&customer);
        let asked = asked.filter(|asked| asked.lease_no == lease_no);
        let is_asked = is_current && asked.is_some();
        if let Some(asked) = asked.filter(|_| !is_current) {
            asked.due_at = asked.due_at.min(self.now + ELSEWHERE_MS);
        }
        if is_asked && is_revoked {
            edge.resolving.remove(&customer);
            edge.known.remove(&customer);
            edge.denied.insert(customer);
            return;
        }
        let (Some(boot), Some(mut who), true) = (edge.links[node].boot, who, edge.lessee.is_some())
        else {
            return;
        };
        let time = edge.ledger_time(self.now);
        if is_asked && time >= who.ends_at() {
            // The node's word is from before a window began.
            who = Arc::new(who.at(time));
        }
        if is_asked {
            let limits = who.limits.iter().map(|limit| (&limit.name, &limit.meter));
            (edge.tariffs).insert(customer, Rc::new(Tariff::new(limits, terms)));
        }
        let purse = self.gather(number, customer, who);
        let id = self.nodes[node].id();
        let edge = &mut self.edges[number];
        let mono = edge.mono(self.now);
        let Some(lessee) = &mut edge.lessee else {
            return;
        };
        for open in &purse.open {
            let is_new = lessee.cell(&open.account).is_none();
            if is_asked || grants(lease.as_ref().map(|part| &part.outcome), &open.account) {
                lessee.open(mono, &open.account, open.cell.clone(), Some(lease_no));
            }
            if is_new && tollgate_core::planted::journal_resume_with_the_old_lease_book() {
                resume_old_book(&edge.old_book, &open.account, lessee);
            }
        }
        if let Some(part) = lease {
            lessee.handle_slot_answer(mono, (id, boot), revision, &part);
        }
        if is_asked {
            edge.resolving.remove(&customer);
            self.install(number, customer, purse);
        }
    }

    fn opened(&mut self, number: usize, reply: &OpenSessionReply) {
        let now = self.now;
        let edge = &mut self.edges[number];
        let Some((open, _, _)) = edge.opening.clone() else {
            return;
        };
        let mono = edge.mono(now);
        match *reply {
            OpenSessionReply::Opened {
                session,
                boot,
                last_seq,
            } => {
                if open.session.is_some_and(|asked| asked != session) {
                    // To a late copy of an earlier opening: a real edge knows that by the stream it comes on.
                    return;
                }
                edge.opening = None;
                self.story.tell(now, || {
                    format!("* e{number} is boot {boot} of session {session}")
                });
                if let (Some(lessee), Some(reporter)) = (&mut edge.lessee, &mut edge.reporter) {
                    lessee.handle_new_boot(mono, boot);
                    reporter.handle_new_boot(boot);
                    if let Some(shares) = &mut edge.shares {
                        shares.sharer.handle_new_boot(mono, boot);
                    }
                    for link in &mut edge.links {
                        *link = Link::default();
                    }
                    return;
                }
                edge.session = Some(session);
                edge.lessee = Some(Lessee::new(boot));
                edge.shares = (self.scenario.shares.is_on()).then(|| Shares::new(boot));
                self.begin_metering(number, session, boot, last_seq);
                self.keep_links(number);
            }
            OpenSessionReply::Expired if edge.leaving => self.left(number),
            OpenSessionReply::Expired if open.session.is_some() => {
                self.edges[number].journal.reset();
                self.open_session(number, None, open.nonce, 0);
            }
            // A late answer to an earlier try of this process.
            OpenSessionReply::Expired | OpenSessionReply::Unknown if open.session.is_none() => {}
            // The twin was faster.
            OpenSessionReply::StaleNonce { last } if last < open.nonce => {}
            OpenSessionReply::StaleNonce { last } => {
                let edge = &mut self.edges[number];
                edge.journal.nonce = edge.journal.nonce.max(last);
                let nonce = edge.journal.next_start(self.random.disk.next());
                self.open_session(number, open.session, nonce, 0);
            }
            ref other => {
                let text = format!("e{number} opened with {open:?} and got {other:?}");
                self.truth.fail("session", None, text);
            }
        }
    }
}

/// Whether the lease part of an answer speaks of an account.
fn grants(part: Option<&SlotOutcome>, account: &AccountId) -> bool {
    match part {
        Some(SlotOutcome::Lines { lines, .. }) => lines.iter().any(|line| line.account == *account),
        _ => false,
    }
}

/// Planted fault: the cells of the former boot, as they were when the journal was synced last.
fn resume_old_book(book: &[(AccountId, u64)], account: &AccountId, lessee: &Lessee<SimCell>) {
    let old = book.iter().find(|(known, _)| known == account);
    if let (Some((_, units)), Some(cell)) = (old, lessee.cell(account))
        && cell.free() == 0
    {
        cell.conjure(*units);
    }
}
