//! [`Driver`]: the one task that supplies an edge with callers and units, and reports its usage.
//!
//! Its inputs are requests from checks ([`DriverRequest`]), events from nodes ([`Event`]) and time.
//! It fills the [`PrincipalCache`] and the cells, sends messages, writes the journal and wakes
//! waiting checks. The state machines of `tollgate-core` make the decisions about units.
//!
//! * Nodes: `link`, `nodes`, `members`, `cluster`, `answers`, `freshness` and `silence`.
//! * Callers: `guesses`, `resolve`, `registry`, `subjects`, `idle` and `windows`. Routes: `routes`.
//! * Seats: `seats` and `seat_questions`.
//! * Units: `wait` and `rates`. What is left of them: `estimates`.
//! * Usage: `session`, `schedule`, `pass`, `reports`, `journal` and `closing`.
//! * Monitoring: `check_totals`.

mod answers;
mod check_totals;
mod closing;
mod cluster;
mod estimates;
mod freshness;
mod guesses;
mod idle;
pub(crate) mod journal;
pub(crate) mod link;
mod members;
mod nodes;
mod pass;
mod rates;
mod registry;
mod repayments;
mod reports;
mod resolve;
mod routes;
mod schedule;
mod seat_questions;
mod seats;
mod session;
mod silence;
mod subjects;
#[cfg(test)]
pub(crate) mod testing;
mod wait;
mod windows;

pub(crate) use members::addresses;
pub(crate) use resolve::Asker;
pub(crate) use seat_questions::Seating;
pub(crate) use wait::{ANSWERS_MS, DriverReply, Wake};

use crate::api::config::EdgeConfig;
use crate::api::status::{Left, Status, TrafficCounts};
use crate::base::clock;
use crate::cache::{DENIALS_MAX, PrincipalCache};
use crate::cells::quota::EdgeCell;
use crate::driver::journal::Journal;
use crate::driver::link::{Addresses, Event};
use crate::principal::credential::{Hash, Presented};
use crate::principal::{Caller, Plans, Wants};
use check_totals::ToldChecks;
use closing::Closing;
use cluster::Cluster;
use estimates::EstimateQuestions;
use freshness::Freshness;
use guesses::HeldLookups;
use idle::IdleCache;
use nodes::{Nodes, Stream};
use pass::Passes;
use rates::Rates;
use registry::Registry;
use reports::{Reports, ms};
use resolve::Resolves;
use routes::RouteTables;
use schedule::FlushSchedule;
use seats::Seats;
use session::Session;
use silence::Silence;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;
use tollgate_core::base::ids::{AskNo, Boot, NodeId, Nonce, Units};
use tollgate_core::base::tagged::Tagged;
use tollgate_core::base::time::{LedgerClock, Mono};
use tollgate_core::model::account::AccountId;
use tollgate_core::model::subject::Named;
use tollgate_core::protocol::command::ManyNetworks;
use tollgate_core::protocol::message::EdgeMessage;
use tollgate_core::protocol::seats::SeatIntent;
use tollgate_core::protocol::version::EDGE_PROTOCOL_2;
use tollgate_core::quota::lessee::{Lessee, LesseeCell, LesseeOutput};
use wait::{Waiters, reply};

/// The capacity of the queue of requests from checks. Further requests are dropped.
pub(crate) const ASKS_MAX: usize = 8192;
/// The capacity of the queue of events from nodes. Links wait when it is full.
pub(crate) const EVENTS_MAX: usize = 1024;
/// The most requests or events that are handled before output is sent.
const BATCH: usize = 512;
/// How often the driver checks its timers while something is waiting.
const BUSY_TICK: Duration = Duration::from_millis(10);
/// While checks wait, their need is repeated to the lessee at this interval.
const WANT_AGAIN_MS: u64 = 50;

/// A request from a check or a handle to the driver.
pub(crate) enum DriverRequest {
    /// Find the caller of this credential.
    Resolve(Asker),
    /// Reactivate this caller if it is idle. No node is asked, and otherwise there is no reply.
    Reactivate {
        hash: Hash,
        presented: Presented,
        wake: Option<Wake>,
    },
    /// Add a principal for the user or address of a check.
    Subject {
        /// The hash to store it under.
        hash: Hash,
        /// The hash of the credential, and the user and address.
        within: (Hash, Named),
        cost: Units,
        wake: Option<Wake>,
    },
    /// Claim a seat for a check, or find out its state.
    Seat {
        seating: Seating,
        intent: SeatIntent,
        wake: Option<Wake>,
    },
    /// Lease units for these accounts, whose cells had too few.
    Want { wants: Wants, wake: Option<Wake> },
    /// Get more of this rate or concurrency limit, whose share had too little.
    Share {
        account: AccountId,
        cost: Units,
        wake: Option<Wake>,
    },
    /// Permits of this account were released, and a request is waiting for one.
    Released { account: AccountId },
    /// A check did not use the units that this rate's issuer granted to it.
    Unused { account: AccountId, ask: AskNo },
    /// Ask the issuer what is left of this caller's limits.
    Estimates { caller: Arc<Caller>, wake: Wake },
    /// Move this caller to its next window.
    Window { hash: Hash, wake: Option<Wake> },
    /// Tell the cluster that a key is used from many networks.
    ManyNetworks(ManyNetworks),
    /// Shut down gracefully.
    Close {
        deadline: Duration,
        done: oneshot::Sender<Left>,
    },
}

impl DriverRequest {
    /// Takes the reply channel out of a request that did not fit into the queue.
    pub(crate) fn into_wake(self) -> Option<Wake> {
        match self {
            Self::Resolve(Asker { wake, .. })
            | Self::Reactivate { wake, .. }
            | Self::Subject { wake, .. }
            | Self::Seat { wake, .. }
            | Self::Want { wake, .. }
            | Self::Share { wake, .. }
            | Self::Window { wake, .. } => wake,
            Self::Estimates { wake, .. } => Some(wake),
            Self::Released { .. }
            | Self::Unused { .. }
            | Self::ManyNetworks(_)
            | Self::Close { .. } => None,
        }
    }
}

/// The state of the driver task.
pub(crate) struct Driver {
    config: EdgeConfig,
    cache: Arc<PrincipalCache>,
    asks: mpsc::Receiver<DriverRequest>,
    events: mpsc::Receiver<Event>,
    /// The nodes that links are kept to.
    links: watch::Sender<Addresses>,
    status: watch::Sender<Status>,
    cluster: Cluster,
    nodes: Nodes,
    session: Session,
    lessee: Lessee<EdgeCell>,
    rates: Rates,
    estimates: EstimateQuestions,
    reports: Reports,
    resolves: Resolves,
    held: HeldLookups,
    waiters: Waiters,
    registry: Registry,
    plans: Plans,
    routes: RouteTables,
    seats: Seats,
    idle: IdleCache,
    freshness: Freshness,
    silence: Silence,
    ledger_clock: LedgerClock,
    /// The denied credentials in the cache, oldest first.
    denials: VecDeque<Hash>,
    traffic: TrafficCounts,
    told_checks: ToldChecks,
    schedule: FlushSchedule,
    passes: Passes,
    kept_alive_at: Mono,
    wanted_at: Mono,
    closing: Option<Closing>,
}

/// The arguments of [`Driver::new`].
pub(crate) struct Inputs {
    pub(crate) config: EdgeConfig,
    pub(crate) cache: Arc<PrincipalCache>,
    pub(crate) asks: mpsc::Receiver<DriverRequest>,
    pub(crate) events: mpsc::Receiver<Event>,
    pub(crate) links: watch::Sender<Addresses>,
    pub(crate) status: watch::Sender<Status>,
    pub(crate) journal: Option<Journal>,
    /// The start number. If there is a journal, it is already on disk.
    pub(crate) nonce: Nonce,
}

impl Driver {
    pub(crate) fn new(inputs: Inputs) -> Self {
        let Inputs {
            config,
            cache,
            asks,
            events,
            links,
            status,
            journal,
            nonce,
        } = inputs;
        let kept = journal.as_ref().map(|journal| journal.kept().clone());
        let journal_interval_ms = journal.is_some().then(|| ms(config.journal_interval));
        Self {
            nodes: Nodes::new(&config.nodes),
            cluster: Cluster::new(kept.as_ref()),
            session: Session::new(nonce, kept),
            // 0 is a placeholder. Nothing is requested before a session is open.
            lessee: Lessee::new(Boot(0)),
            rates: Rates::default(),
            estimates: EstimateQuestions::default(),
            reports: Reports::new(journal),
            resolves: Resolves::default(),
            held: HeldLookups::default(),
            waiters: Waiters::default(),
            registry: Registry::default(),
            plans: Plans::default(),
            routes: RouteTables::default(),
            seats: Seats::default(),
            idle: IdleCache::default(),
            freshness: Freshness::default(),
            silence: Silence::default(),
            ledger_clock: LedgerClock::default(),
            denials: VecDeque::new(),
            traffic: TrafficCounts::default(),
            told_checks: ToldChecks::default(),
            schedule: FlushSchedule::new(journal_interval_ms),
            passes: Passes::default(),
            kept_alive_at: Mono(0),
            wanted_at: Mono(0),
            closing: None,
            config,
            cache,
            asks,
            events,
            links,
            status,
        }
    }

    /// The status before the driver has run.
    pub(crate) fn first_status(config: &EdgeConfig) -> Status {
        Status {
            nodes: Nodes::new(&config.nodes).status(),
            ..Status::empty(Freshness::default().acted())
        }
    }

    /// Runs until the edge is closed or all its handles are dropped. After a close, returns the
    /// result and the channel to send it on.
    pub(crate) async fn run(mut self) -> Option<(oneshot::Sender<Left>, Left)> {
        self.update_links(clock::now());
        let mut tick = Instant::now();
        while !self.is_over() {
            // The choice is random, so that no input can starve the others.
            tokio::select! {
                event = self.events.recv() => match event {
                    Some(event) => self.take_events(event),
                    None => break,
                },
                ask = self.asks.recv() => match ask {
                    Some(ask) => self.take_asks(ask),
                    None => break,
                },
                written = self.reports.writer.finished() => self.handle_written(written),
                () = tokio::time::sleep_until(tick) => {}
            }
            let is_due = Instant::now() >= tick;
            // Read queued answers first, so that no node counts as late because of this queue.
            if is_due && let Ok(event) = self.events.try_recv() {
                self.take_events(event);
            }
            let now = clock::now();
            if is_due {
                self.handle_time(now);
                let pause = Duration::from_millis(self.schedule.until_due_ms(now));
                tick = Instant::now()
                    + if self.is_waiting() {
                        pause.min(BUSY_TICK)
                    } else {
                        pause
                    };
            } else if self.is_waiting() {
                tick = tick.min(Instant::now() + BUSY_TICK);
            }
            self.pump(now);
        }
        self.cache.set_open(false);
        self.publish(clock::now());
        self.take_end()
    }

    fn take_events(&mut self, first: Event) {
        let mut next = Some(first);
        for _ in 0..BATCH {
            let Some(event) = next else { return };
            // The clock must be read after the message was received.
            self.handle_event(clock::now(), event);
            next = self.events.try_recv().ok();
        }
        if let Some(event) = next {
            self.handle_event(clock::now(), event);
        }
    }

    fn take_asks(&mut self, first: DriverRequest) {
        let mut next = Some(first);
        let now = clock::now();
        for _ in 0..BATCH {
            let Some(ask) = next else { return };
            self.handle_ask(now, ask);
            next = self.asks.try_recv().ok();
        }
        if let Some(ask) = next {
            self.handle_ask(now, ask);
        }
    }

    fn handle_ask(&mut self, now: Mono, ask: DriverRequest) {
        self.passes.note_change(now);
        match ask {
            DriverRequest::Close { deadline, done } => self.begin_closing(now, deadline, done),
            _ if self.closing.is_some() => {}
            DriverRequest::Resolve(asker) => self.resolve(now, asker),
            DriverRequest::Reactivate {
                hash,
                presented,
                wake,
            } => {
                if self.reactivate(now, hash, &presented)
                    && let Some(wake) = wake
                {
                    reply(wake, DriverReply::LookAgain);
                }
            }
            DriverRequest::Subject {
                hash,
                within,
                cost,
                wake,
            } => self.add_subject(now, hash, within, cost, wake),
            DriverRequest::Seat {
                seating,
                intent,
                wake,
            } => self.ask_seat(now, seating, intent, wake),
            DriverRequest::Want { wants, wake } => self.want(now, wants, wake),
            DriverRequest::Share {
                account,
                cost,
                wake,
            } => {
                if wake.is_some() {
                    self.estimate_for_check(&account);
                }
                self.rates.ask(now, &account, cost, wake);
            }
            DriverRequest::Estimates { caller, wake } => self.refresh_estimates(&caller, wake),
            DriverRequest::Released { account } => self.rates.handle_released(&account),
            DriverRequest::Unused { account, ask } => {
                self.rates.sharer.handle_unused(&account, ask);
            }
            DriverRequest::ManyNetworks(report) => self.report_many_networks(&report),
            DriverRequest::Window { hash, wake } => {
                self.tell_ledger_time(now);
                self.roll(now, hash);
                if let Some(wake) = wake {
                    reply(wake, DriverReply::LookAgain);
                }
            }
        }
    }

    /// Sends the report to every node that knows the message. No node answers it, and any single one
    /// may be cut off from the leader.
    fn report_many_networks(&mut self, report: &ManyNetworks) {
        if self.session.boot().is_none() {
            return;
        }
        for node in self.nodes.speaking(EDGE_PROTOCOL_2).collect::<Vec<_>>() {
            let message = EdgeMessage::ManyNetworks(Tagged(report.clone()));
            self.nodes.send(node, Stream::Lease, message);
        }
    }

    /// Handles a check that found too few units. They may have arrived in the meantime.
    fn want(&mut self, now: Mono, mut short: Wants, wake: Option<Wake>) {
        self.keep_short(&mut short);
        for (account, cost) in &short {
            self.need(now, account, *cost);
        }
        if let Some(wake) = wake {
            self.wait_or_wake(now, wake, short);
        }
    }

    /// Removes the accounts whose cells have enough.
    fn keep_short(&self, wants: &mut Wants) {
        wants.retain(|(account, cost)| {
            let cell = self.lessee.cell(account);
            cell.is_some_and(|cell| cell.free() < *cost)
        });
    }

    /// Lets a check wait for these accounts, unless there is none or one of them is refused.
    fn wait_or_wake(&mut self, now: Mono, wake: Wake, short: Wants) {
        let refused = |(account, cost): &(AccountId, Units)| {
            let cell = self.lessee.cell(account);
            cell.is_some_and(|cell| cell.refused(now, *cost).is_some())
        };
        if short.is_empty() || short.iter().any(refused) {
            reply(wake, DriverReply::LookAgain);
        } else {
            self.let_wait(now, wake, short);
        }
    }

    /// Lets a check wait for units. If too many are waiting it is told `Busy`, except during an
    /// outage.
    fn let_wait(&mut self, now: Mono, wake: Wake, short: Wants) {
        if let Some(wake) = self.waiters.add(wake, short)
            && let Some(proved) = self.freshness.fresh_at()
            && now.since_ms(proved) < ANSWERS_MS
        {
            reply(wake, DriverReply::Busy);
        }
    }

    /// Wakes the checks that can continue on an account. If `ask` is set, requests units for the
    /// rest.
    fn look_after(&mut self, now: Mono, account: &AccountId, ask: bool) {
        let lessee = &self.lessee;
        let need = self
            .waiters
            .look(now, account, |account| lessee.cell(account));
        if let (Some(need), true) = (need, ask) {
            self.need(now, account, need);
        }
    }

    /// Requests units, except for the account of a user or address whose issuer is not connected.
    /// No issuer would close such a lease, so it would outlive its caller, and clients can invent
    /// any number of users. Waiting checks repeat their request later.
    fn need(&mut self, now: Mono, account: &AccountId, need: Units) {
        let owner = self.issuer(account.slot());
        let is_there = owner.is_some_and(|node| self.nodes.boot(node).is_some());
        if is_there || !account.names_a_caller() {
            self.lessee.handle_want(now, account, need);
        }
    }

    fn is_waiting(&self) -> bool {
        self.lessee.is_waiting()
            || self.rates.is_waiting()
            || !self.resolves.is_empty()
            || !self.held.is_empty()
            || !self.waiters.is_empty()
            || self.seats.is_waiting()
            || self.session.is_opening()
            || self.freshness.is_refreshing()
            || self.registry.is_following()
            || self.closing.is_some()
            || self.cluster.is_changing()
    }

    /// Does the periodic work.
    fn handle_time(&mut self, now: Mono) {
        self.tell_ledger_time(now);
        self.roll_due(now);
        if now.since_ms(self.wanted_at) >= WANT_AGAIN_MS && !self.waiters.is_empty() {
            self.wanted_at = now;
            self.waiters.prune();
            for account in self.waiters.accounts() {
                self.look_after(now, &account, true);
            }
        }
        if self.schedule.is_due(now) {
            let expired = self.cache.reservations.expire(now);
            if expired > 0 {
                self.passes.note_change(now);
                tracing::warn!(
                    expired,
                    "reservations were not settled in time and count in full"
                );
            }
            let was_full = self.pass_over_cells(now);
            self.ask_for_estimates(now);
            self.forget_idle(now);
            self.deactivate_idle(now);
            match was_full {
                true => self.let_go(now),
                false => self.cache.sweep(),
            }
            self.update_links(now);
            self.tell_checks(now);
            self.publish(now);
            if self.schedule.handle_pass(now, clock::now()) {
                self.reports.checkpoint_due(now);
            }
        }
        if now.since_ms(self.kept_alive_at) >= ms(self.config.keepalive) {
            self.keep_alive(now);
        }
    }

    /// Sends all pending output.
    fn pump(&mut self, now: Mono) {
        self.pump_cluster(now);
        self.pump_session(now);
        self.follow_credentials(now);
        if let Some(boot) = self.session.boot() {
            self.pump_changes(now);
            self.pump_seats(now);
            self.pump_resolves(now, boot);
            while let Some(output) = self.lessee.poll(now) {
                self.handle_output(output);
            }
            self.pump_estimates(now, boot);
            self.pump_rates(now);
            self.pump_reports(now);
        } else if self.session.is_opening() {
            self.keep_use(now);
        }
        self.pump_closing(now);
        // This also runs before there is a reporter, because a session needs its start number on
        // disk.
        self.reports.writer.start();
    }

    fn handle_output(&mut self, output: LesseeOutput) {
        match output {
            LesseeOutput::Lease { to, lease } => {
                // If this is not sent, the lessee repeats it.
                if self
                    .nodes
                    .send(to, Stream::Lease, EdgeMessage::Lease(lease))
                {
                    self.traffic.leases += 1;
                }
            }
            LesseeOutput::Held { to, held } => {
                if self.nodes.send(to, Stream::Lease, EdgeMessage::Held(held)) {
                    self.traffic.recalls += 1;
                }
            }
            LesseeOutput::Fenced => self.handle_fenced(),
        }
    }

    fn pump_resolves(&mut self, now: Mono, boot: Boot) {
        self.release_held(now);
        let Self {
            resolves,
            lessee,
            registry,
            nodes,
            ..
        } = self;
        resolves.open_refreshes(
            now,
            |hash| registry.presented(hash).cloned(),
            || lessee.draw(),
        );
        let owner = |slot| Some(lessee.route(slot)?.owner?.0);
        let mut out = Vec::new();
        resolves.pump(now, boot, nodes, owner, |to, resolve| {
            out.push((to, resolve));
        });
        for (to, resolve) in out {
            nodes.send(to, Stream::Lease, EdgeMessage::Resolve(resolve));
        }
        let is_done = self.resolves.refreshes() == 0 && !self.registry.is_following();
        if self.freshness.is_refreshing() && is_done && !self.seats.is_refreshing() {
            self.freshness.finish();
            self.update_cache();
        }
    }

    /// Asks a node what has changed, if the catalog has a newer revision.
    fn pump_changes(&mut self, now: Mono) {
        let holds_nobody =
            self.registry.len() == 0 && self.idle.len() == 0 && self.seats.is_empty();
        if holds_nobody && self.freshness.known() > self.freshness.acted() {
            // No cached caller can be outdated, and answers from older revisions are ignored.
            self.freshness.reach(self.freshness.known());
            self.update_cache();
        }
        let Some((teller, except)) = self.freshness.wants_changes(now) else {
            return;
        };
        let teller = teller.filter(|node| self.nodes.boot(*node).is_some());
        let Some(to) = teller.or_else(|| self.nodes.any(except)) else {
            return;
        };
        let since = self.freshness.acted();
        if self
            .nodes
            .send(to, Stream::Control, EdgeMessage::Changes { since })
        {
            self.freshness.asked(now, to);
        }
    }

    /// Sends a keepalive to every connected node.
    fn keep_alive(&mut self, now: Mono) {
        let Some(boot) = self.session.boot() else {
            return;
        };
        self.kept_alive_at = now;
        self.note_round();
        for node in self.nodes.connected().collect::<Vec<_>>() {
            self.keep_alive_at(node, boot);
        }
    }

    fn keep_alive_at(&mut self, node: NodeId, boot: Boot) {
        // The clock is read before the message leaves.
        let sent_mark = clock::now().0;
        let revision = self.freshness.acted();
        let message = EdgeMessage::Keepalive {
            boot,
            sent_mark,
            revision,
        };
        self.nodes.send(node, Stream::Control, message);
    }

    /// Copies the revisions and the time of the last confirmation to the cache.
    fn update_cache(&mut self) {
        self.activate_routes();
        self.cache
            .set_revisions(self.freshness.acted(), self.freshness.known());
        if let Some(at) = self.freshness.fresh_at() {
            self.cache.set_fresh_at(at);
        }
        let now = clock::now();
        if self.cache.is_ready(now) && !self.status.borrow().ready {
            // `Edge::ready` may be waiting for this.
            self.publish(now);
        }
    }

    /// Tracks a denied credential, and evicts the oldest if there are too many.
    fn remember_denied(&mut self, hash: Hash) {
        if self.denials.len() >= DENIALS_MAX
            && let Some(oldest) = self.denials.pop_front()
        {
            self.cache.forget_denial(oldest);
        }
        self.denials.push_back(hash);
    }

    /// Adds the counts of the present cluster's state machines to the driver's own.
    fn traffic_counts(&self) -> TrafficCounts {
        let (own, units, rates) = (
            self.traffic,
            self.lessee.counts(),
            self.rates.sharer.counts(),
        );
        TrafficCounts {
            resolves: own.resolves + self.resolves.sent,
            dropped: self.nodes.dropped,
            granted: own.granted.saturating_add(units.granted),
            surrendered: own.surrendered.saturating_add(units.surrendered),
            shares: own.shares + rates.shares,
            asks: own.asks + rates.asks,
            clocks_differed: own.clocks_differed + rates.clocks_differed,
            overrun: own.overrun + rates.overrun,
            ..own
        }
    }

    fn publish(&mut self, now: Mono) {
        self.note_staleness(now);
        let mut traffic = self.traffic_counts();
        traffic.overrun += self.cache.reservations.overrun();
        let status = Status {
            session: self.session.state(),
            nodes: self.nodes.status(),
            strangers: self.nodes.strangers().clone(),
            silent_slots: self.silence.slots,
            revision: self.freshness.acted(),
            stale_ms: self.cache.stale_ms(now),
            ready: self.cache.is_ready(now),
            principals: self.registry.len(),
            subjects: self.registry.subjects(),
            resting: self.idle.len(),
            hot: 0,
            accounts: self.reports.accounts,
            held: self.reports.held,
            reservations: self.cache.reservations.count(),
            unacknowledged: self.reports.unacknowledged(),
            journal_late: self.reports.journal_late,
            traffic,
            // `Edge::status` fills this in.
            certificate_expires: None,
        };
        self.status.send_replace(status);
    }
}
