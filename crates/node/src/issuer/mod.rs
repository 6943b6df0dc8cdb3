//! The task that drives the [`Issuer`] and [`Divider`] state machines, which make all decisions
//! about units.
//!
//! Its inputs are messages from edges, replies to positions, the replica's progress and the time.
//! It sends positions to the proposer, and responses and recalls to the edges' connections in
//! [`crate::service`]. Every queue is bounded, and messages may be dropped when one is full. That
//! is safe because the issuer repeats its positions and edges repeat their requests.

pub(crate) mod buckets;
mod callers;
pub(crate) mod census;
pub mod confirmation;
pub mod handover;
mod in_flight;
pub mod outgoing;
pub mod subject_memory;

pub use outgoing::TAKEN_AT_ONCE;

use crate::base::clock;
use crate::base::fatal::Fatal;
use crate::base::sealing::SealingKey;
use crate::issuer::census::Censuses;
use crate::issuer::confirmation::Confirmation;
use crate::issuer::handover::Handover;
use crate::issuer::outgoing::Outgoing;
use crate::machine::SharedLedger;
use crate::raft::consensus::{Consensus, Proposer};
use in_flight::LinesInFlight;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use subject_memory::{BudgetMetrics, BudgetWatch};
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tollgate_core::base::ids::{Boot, NodeId, Slot};
use tollgate_core::base::tagged::Tagged;
use tollgate_core::base::time::{LedgerTime, Mono, Received};
use tollgate_core::ledger::{EdgeBoot, Ledger};
use tollgate_core::model::account::AccountId;
use tollgate_core::model::catalog::SecretMac;
use tollgate_core::model::identity::Lookup;
use tollgate_core::model::subject_memory::SubjectBudgets;
use tollgate_core::protocol::command::{Attendance, Command, PositionReply, Reply};
use tollgate_core::protocol::estimates::EstimateAsks;
use tollgate_core::protocol::message::{
    Demand, Held, Lease, NoRoom, NodeMessage, Resolve, ResolveAnswer, ResolveOutcome,
};
use tollgate_core::protocol::version::{EDGE_PROTOCOL_2, EDGE_PROTOCOL_4, EDGE_PROTOCOL_5};
use tollgate_core::quota::issuer::{Holdings, Issuer, IssuerOutput, IssuerStats, ResolveLease};
use tollgate_core::shares::divider::{self, Divider};

/// The capacity of the issuer's queue, for all edges together. While it is full, their streams are
/// not read.
pub const INPUTS_MAX: usize = 8192;
/// The most positions in flight. Further ones wait in the issuer, which merges them by account.
pub const POSITIONS_MAX: usize = 512;
/// The shortest time between two timeouts of the state machines.
pub const TICK_INTERVAL: Duration = Duration::from_millis(50);
/// The longest that a timeout is put off because the last one took long.
const REST_MAX: Duration = Duration::from_millis(250);

/// After this long, the task stops taking inputs, and lets entries be applied and other tasks run.
const TAKE_MS: u64 = 3;

/// The time between two sums over all pools, which only metrics need.
const SUM_EVERY_MS: u64 = 2000;
/// How long a shutdown waits for the ledger to take the pools back, for every 10,000 accounts.
pub const DRAIN_DEADLINE: Duration = Duration::from_secs(1);
/// How long a shutdown waits for the buckets of quiet subjects to be handed over, for every million.
const MILLION_BUCKETS_DEADLINE: Duration = Duration::from_secs(10);

/// The outgoing queues of an edge's connection.
#[derive(Clone, Debug)]
pub struct Outlet {
    /// The number of the connection.
    pub contact: u64,
    /// The queue of the lease stream.
    pub lease: Outgoing,
    /// The queue of the control stream.
    pub control: Outgoing,
}

/// An input of the issuer's task.
#[derive(Debug)]
pub enum Input {
    /// An edge's connection belongs to this boot now, and speaks this protocol version.
    Connected(Boot, Outlet, u16),
    /// The connection with this number has closed.
    Disconnected(Boot, u64),
    /// See [`Lease`].
    Lease(Lease),
    /// See [`Held`].
    Held(Held),
    /// A [`Resolve`], with the stored form of its secret and whether the replica is confirmed.
    Resolve {
        /// The request.
        resolve: Resolve,
        /// The HMAC of the presented secret.
        mac: SecretMac,
        /// Decrypts a signing secret, if the edge asks for one.
        sealing: SealingKey,
        /// Ledger time, if the replica was confirmed when the request arrived.
        confirmed: Option<LedgerTime>,
        /// Where the answer goes.
        outlet: Outgoing,
        /// The protocol version of the edge that asks.
        protocol: u16,
    },
    /// A keepalive from this boot, with its mark and its connection's round trip. The clock was read after
    /// its frame was received.
    Keepalive(Received, Boot, u64, Duration),
    /// See [`Demand`].
    Demand(Demand),
    /// See [`EstimateAsks`].
    Estimates(EstimateAsks),
    /// The ledger answered a position.
    Position(PositionReply),
    /// Release these slots, because other nodes are to take them.
    Release(Vec<Slot>),
    /// Counts the held units of this account. It is answered once every connected edge has replied;
    /// see [`crate::issuer::census`].
    Count(AccountId, oneshot::Sender<Holdings>),
}

/// What the task counts, for metrics and status.
#[derive(Debug, Default)]
pub struct IssuerMetrics {
    /// Units granted.
    pub granted: AtomicU64,
    /// Units stranded in pools of ended epochs.
    pub stranded: AtomicU64,
    /// Units in pools now.
    pub pooled: AtomicU64,
    /// Recalls sent.
    pub recalls: AtomicU64,
    /// Lease lines that surrendered more than their edge can have had.
    pub overstated: AtomicU64,
    /// Requests that were dropped while they waited for this replica to catch up.
    pub held_dropped: AtomicU64,
    /// Edges connected now.
    pub connected: AtomicU64,
    /// Shares sent to edges, including repeats.
    pub shares: AtomicU64,
    /// Checks that central buckets served.
    pub served: AtomicU64,
    /// Checks that central buckets refused.
    pub refused: AtomicU64,
    /// Checks that a central bucket served but that did not pass.
    pub unused: AtomicU64,
    /// Times that a rate became saturated.
    pub used_up: AtomicU64,
    /// Times that the shares of a rate were recalled.
    pub recalled: AtomicU64,
    /// Epochs that started with the previous epoch's buckets, or were their slot's first.
    pub inherited: AtomicU64,
    /// Rates that are divided now.
    pub divided: AtomicU64,
    /// Lease requests received.
    pub leases: AtomicU64,
    /// `Resolve` requests received.
    pub resolves: AtomicU64,
    /// Valid keys that were refused to an edge too old for their plan.
    pub withheld: AtomicU64,
    /// Positions proposed.
    pub positions: AtomicU64,
    /// Positions of unknown outcome.
    pub positions_unknown: AtomicU64,
    /// Answers and recalls dropped because a connection's queue was full or gone.
    pub dropped: AtomicU64,
    /// The memory for the rates and permits of subjects.
    pub subject_rates: BudgetMetrics,
    /// The memory for their quotas.
    pub subject_quotas: BudgetMetrics,
    /// Bare buckets now.
    pub quiet_subjects: AtomicU64,
}

/// The task that runs this node's issuer and divider for one boot.
pub struct IssuerTask {
    issuer: Issuer,
    divider: Divider,
    confirmation: Confirmation,
    ledger: SharedLedger,
    proposer: Proposer,
    outlets: BTreeMap<Boot, Outlet>,
    /// The connected edges that cannot read a [`NoRoom`].
    below_protocol_5: BTreeSet<Boot>,
    permits: Arc<Semaphore>,
    in_flight: LinesInFlight,
    back: mpsc::Sender<Input>,
    handover: Handover,
    /// True if slots were being released in the previous iteration of the loop.
    gives_up: bool,
    counts: Arc<IssuerMetrics>,
    censuses: Censuses,
    /// The tasks that propose buckets, and how many quiet subjects they were given.
    handovers: JoinSet<()>,
    handed_subjects: usize,
    budgets: SubjectBudgets,
    rates_watch: BudgetWatch,
    quotas_watch: BudgetWatch,
}

/// Creates the task's input queue.
#[must_use]
pub fn queue() -> (mpsc::Sender<Input>, mpsc::Receiver<Input>) {
    mpsc::channel(INPUTS_MAX)
}

impl IssuerTask {
    /// Creates the task for one boot. `back` is the sender of the queue that [`IssuerTask::run`]
    /// reads.
    #[must_use]
    pub fn new(
        (node, boot): (NodeId, Boot),
        ledger: SharedLedger,
        confirmation: Confirmation,
        proposer: Proposer,
        back: mpsc::Sender<Input>,
        handover: Handover,
        counts: Arc<IssuerMetrics>,
    ) -> Self {
        let mut issuer = Issuer::new(node, boot);
        issuer.handle_listening(clock::mono());
        Self {
            issuer,
            divider: Divider::new(node, boot),
            confirmation,
            ledger,
            proposer,
            outlets: BTreeMap::new(),
            permits: Arc::new(Semaphore::new(POSITIONS_MAX)),
            back,
            handover,
            gives_up: false,
            in_flight: LinesInFlight::default(),
            counts,
            censuses: Censuses::default(),
            below_protocol_5: BTreeSet::new(),
            handovers: JoinSet::new(),
            handed_subjects: 0,
            budgets: SubjectBudgets::default(),
            rates_watch: BudgetWatch::new("rates_mib"),
            quotas_watch: BudgetWatch::new("quotas_mib"),
        }
    }

    /// Sets the memory that subjects may take.
    #[must_use]
    pub fn with_budgets(mut self, budgets: SubjectBudgets) -> Self {
        self.divider.set_subject_budget(budgets.rates);
        self.issuer.set_subject_budget(budgets.quotas);
        Self { budgets, ..self }
    }

    /// Runs until the node stops, and then returns the pools to the ledger.
    pub async fn run(
        self,
        consensus: Arc<dyn Consensus>,
        inputs: mpsc::Receiver<Input>,
        fatal: Fatal,
    ) {
        self.run_and_hand_over(consensus, inputs, fatal).await;
    }

    /// Works like [`Self::run`], and returns the commands that hand over the rate buckets of the
    /// slots that no other node has taken.
    pub(crate) async fn run_and_hand_over(
        mut self,
        consensus: Arc<dyn Consensus>,
        mut inputs: mpsc::Receiver<Input>,
        fatal: Fatal,
    ) -> Vec<Command> {
        let mut applied = consensus.applied();
        let (mut rested_at, mut sum_at) = (Instant::now(), Mono(0));
        let mut summed_at = None;

        let mut given_up = self.handover.standing();
        loop {
            let upkeep = self.issuer.next_upkeep(&self.ledger.read());
            let upkeep = upkeep
                .into_iter()
                .fold(self.divider.next_upkeep(), Mono::min);
            let upkeep_at = match upkeep.since_ms(clock::mono()) {
                0 => rested_at,
                ms => rested_at.max(Instant::now() + Duration::from_millis(ms)),
            };
            tokio::select! {
                Some(first) = inputs.recv() => self.take(first, &mut inputs),
                changed = applied.changed() => {
                    if changed.is_err() {
                        return Vec::new();
                    }
                    let ledger = self.ledger.clone();
                    let ledger = ledger.read();
                    self.issuer.handle_applied(clock::mono(), &ledger);
                    self.divide(&ledger, Divider::handle_applied);
                }
                () = tokio::time::sleep_until(upkeep_at) => {
                    let began = Instant::now();
                    let ledger = self.ledger.clone();
                    let ledger = ledger.read();
                    self.issuer.handle_timeout(clock::mono(), &ledger);
                    self.divide(&ledger, Divider::handle_timeout);
                    // On an overloaded machine, upkeep takes at most a fifth of this thread's time.
                    rested_at = began + TICK_INTERVAL.max(began.elapsed() * 5).min(REST_MAX);
                }
                () = until(self.divider.next_due()) => {
                    let ledger = self.ledger.clone();
                    self.divide(&ledger.read(), Divider::handle_timeout);
                }
                // The sender lives as long as this task.
                Ok(()) = given_up.changed() => {}
                () = fatal.stopping() => break,
            }
            // The borrow must end here, because `give_up` writes to the same channel.
            let leaving = given_up.borrow_and_update().is_leaving();
            self.give_up(leaving);
            self.forward();
            if clock::mono() >= sum_at {
                sum_at = clock::mono().plus_ms(SUM_EVERY_MS);
                self.sum_up(&self.ledger.clone().read(), &mut summed_at);
            }
            if !inputs.is_empty() {
                // Raft's heartbeats may share this thread, and must not wait for a long queue.
                tokio::task::yield_now().await;
            }
        }
        // An edge that is refused from now on asks the next issuer.
        let times = u32::try_from(self.issuer.accounts().count() / 10_000).unwrap_or(u32::MAX);
        let deadline = DRAIN_DEADLINE * (1 + times.min(14));
        let began = Instant::now();
        drop(tokio::time::timeout(deadline, self.drain(inputs)).await);
        let millions = u32::try_from(self.handed_subjects.div_ceil(1_000_000)).unwrap_or(u32::MAX);
        let handed_over = std::mem::take(&mut self.handovers).join_all();
        let deadline = deadline + MILLION_BUCKETS_DEADLINE * millions.min(2);
        drop(tokio::time::timeout_at(began + deadline, handed_over).await);
        let ledger = self.ledger.read();
        self.divider.into_hand_over(clock::mono(), &ledger)
    }

    /// Updates the gauges. Pools change only with a log entry or a lease request, so they are not
    /// added up again while `summed_at` still names the latest of both.
    fn sum_up(&mut self, ledger: &Ledger, summed_at: &mut Option<[u64; 3]>) {
        let counts = &self.counts;
        let requests = [&counts.leases, &counts.resolves].map(|n| n.load(Ordering::Relaxed));
        let state = [ledger.index(), requests[0], requests[1]];
        if summed_at.replace(state) != Some(state) {
            counts.pooled.store(self.issuer.pooled(), Ordering::Relaxed);
        }
        let divided = self.divider.accounts() as u64;
        counts.divided.store(divided, Ordering::Relaxed);
        let quiet = self.divider.quiet_subjects() as u64;
        counts.quiet_subjects.store(quiet, Ordering::Relaxed);
        let (rates, alarms) = (self.divider.subject_fullness(), self.ledger.alarms());
        self.rates_watch.see(&rates, &counts.subject_rates, alarms);
        let quotas = ledger.subject_memory().fullness(self.budgets.quotas);
        (self.quotas_watch).see(&quotas, &counts.subject_quotas, alarms);
    }

    /// Continues to release slots. If the node is `leaving`, it releases all of them.
    fn give_up(&mut self, leaving: bool) {
        let gives_up = leaving || self.issuer.is_releasing();
        // Run once more after giving up ends, so that released slots are no longer offered to other
        // nodes.
        if !std::mem::replace(&mut self.gives_up, gives_up) && !gives_up {
            return;
        }
        let ledger = self.ledger.clone();
        let ledger = ledger.read();
        let now = clock::mono();
        if leaving {
            if let Some(slot) = self.issuer.wind_down(now) {
                return self.handover.note_winding(slot);
            }
            self.issuer.release(now, &ledger, Slot::all());
        }
        // Use the same state of the replica. The node may stop once no slot is recorded, so the
        // slots' buckets must have been proposed by then.
        self.divide(&ledger, Divider::handle_applied);
        let owned = self.issuer.owned_slots(&ledger);
        let released = self.issuer.released().collect();
        let brings_back = self.issuer.brings_back(now);
        self.handover.note(owned, released, brings_back);
    }

    /// Returns all pools to the ledger. Units not returned by the deadline stay outstanding, so
    /// they are stranded but never issued twice.
    async fn drain(&mut self, mut inputs: mpsc::Receiver<Input>) {
        self.issuer
            .release(clock::mono(), &self.ledger.read(), Slot::all());
        self.issuer.repeat_returns();
        // These are the last attempts, so they are made even while earlier ones are in flight.
        self.in_flight = LinesInFlight::default();
        while let Some(output) = self.issuer.poll() {
            // A position without a permit would be dropped, and nothing repeats it any more.
            drop(self.permits.acquire().await);
            self.carry_out(output);
        }
        self.propose_for_divider();
        // Once all permits are free, every position has been answered or has timed out.
        let all = u32::try_from(POSITIONS_MAX).unwrap_or(u32::MAX);
        loop {
            tokio::select! {
                _ = self.permits.acquire_many(all) => return,
                input = inputs.recv() => if input.is_none() { return },
            }
        }
    }

    /// Calls a method of the divider with the time and this node's current view.
    fn divide(
        &mut self,
        ledger: &Ledger,
        what: impl FnOnce(&mut Divider, Mono, &divider::View<'_>),
    ) {
        let bounds = |account: &AccountId| ledger.catalog().bound(account);
        let view = divider::View {
            ledger,
            bounds: &bounds,
            confirmed: self.confirmation.newest(),
        };
        what(&mut self.divider, clock::mono(), &view);
    }

    /// Handles an input, and those behind it for at most [`TAKE_MS`].
    fn take(&mut self, first: Input, inputs: &mut mpsc::Receiver<Input>) {
        let ledger = self.ledger.clone();
        let ledger = ledger.read();
        let until = clock::mono().plus_ms(TAKE_MS);
        let queued =
            std::iter::from_fn(|| (clock::mono() < until).then(|| inputs.try_recv().ok())?);
        for input in std::iter::once(first).chain(queued).take(TAKEN_AT_ONCE) {
            let now = clock::mono();
            match input {
                Input::Connected(boot, outlet, protocol) => {
                    self.outlets.insert(boot, outlet);
                    self.issuer.handle_connected(boot);
                    (self.below_protocol_5).extend((protocol < EDGE_PROTOCOL_5).then_some(boot));
                    if protocol < EDGE_PROTOCOL_2 {
                        self.issuer.handle_outdated(boot);
                    }
                }
                Input::Disconnected(boot, contact) => {
                    // Another connection of the same boot may have taken over.
                    if self
                        .outlets
                        .get(&boot)
                        .is_some_and(|outlet| outlet.contact == contact)
                    {
                        self.outlets.remove(&boot);
                        self.below_protocol_5.remove(&boot);
                        self.issuer.handle_disconnected(boot);
                    }
                }
                Input::Lease(lease) => {
                    self.counts.leases.fetch_add(1, Ordering::Relaxed);
                    let overstated = self.issuer.counts().overstated;
                    if let Some(answer) = self.issuer.handle_lease(now, &ledger, &lease) {
                        self.send(
                            lease.boot,
                            |outlet| &outlet.lease,
                            NodeMessage::Lease(answer),
                        );
                    }
                    if self.issuer.counts().overstated > overstated {
                        tracing::warn!(
                            boot = %lease.boot,
                            "an edge returned more units than it can have held; the excess is \
                             ignored"
                        );
                    }
                }
                Input::Held(held) => {
                    if self.censuses.take(&held) {
                        self.tell_holdings(&ledger);
                    } else {
                        self.issuer.handle_held(now, &ledger, &held);
                    }
                }
                Input::Count(account, tell) => {
                    // A killed edge stays connected for some seconds. Once it is fenced it can
                    // spend nothing, so the census does not wait for it.
                    let lives = |boot: &&Boot| {
                        ledger.edge_boot(**boot) != EdgeBoot::Fenced
                            && self.issuer.may_ask(**boot, &account)
                    };
                    let edges: BTreeSet<Boot> =
                        self.outlets.keys().filter(lives).copied().collect();
                    let asked = edges.clone();
                    let route = ledger.route(account.slot());
                    if let Some(recall) = self.censuses.begin(route, account, edges, tell) {
                        for boot in asked {
                            let recall = NodeMessage::Recall(recall.clone());
                            self.send(boot, |outlet| &outlet.control, recall);
                        }
                    }
                    self.tell_holdings(&ledger);
                }
                Input::Position(reply) => self.issuer.handle_position(now, &ledger, &reply),
                Input::Release(slots) => self.issuer.release(now, &ledger, slots),
                Input::Keepalive(received, boot, sent_mark, round_trip) => {
                    self.issuer.handle_round_trip(
                        boot,
                        u64::try_from(round_trip.as_millis()).unwrap_or(u64::MAX),
                    );
                    let mut standing = None;
                    self.divide(&ledger, |divider, _, view| {
                        standing = divider.handle_keepalive(received, view, boot, sent_mark);
                    });
                    if let Some(standing) = standing {
                        let standing = NodeMessage::Standing(standing);
                        self.send(boot, |outlet| &outlet.control, standing);
                    }
                }
                Input::Demand(demand) => {
                    self.divide(&ledger, |divider, now, view| {
                        divider.handle_demand(now, view, &demand);
                    });
                }
                Input::Estimates(asks) => self.estimate(&ledger, &asks),
                Input::Resolve {
                    resolve,
                    mac,
                    sealing,
                    confirmed,
                    outlet,
                    protocol,
                } => {
                    self.counts.resolves.fetch_add(1, Ordering::Relaxed);
                    let (outcome, accounts) = if let Some(time) = confirmed {
                        let time = ledger.time().max(time);
                        let lookup = Lookup::from_fields(&resolve.key, resolve.secret_sha256);
                        let (key, withheld) = ((&lookup, &mac, &sealing), &self.counts.withheld);
                        callers::resolve(ledger.catalog(), key, time, protocol, withheld)
                    } else {
                        (ResolveOutcome::Unconfirmed, Vec::new())
                    };
                    let answer =
                        self.answer_lookup(&ledger, &resolve, (outcome, &accounts), protocol);
                    if !outlet.try_send(answer) {
                        self.counts.dropped.fetch_add(1, Ordering::Relaxed);
                    }
                }
            }
        }
    }

    /// Ends every census that all edges have answered.
    fn tell_holdings(&mut self, ledger: &Ledger) {
        while let Some(census) = self.censuses.next_ended() {
            let holdings = self
                .issuer
                .holdings(ledger, &census.account, &census.answers);
            // The caller may have stopped waiting.
            let _ = census.tell.send(holdings);
        }
    }

    /// Adds the first units, shares and estimates of `accounts` to the outcome of a lookup.
    fn answer_lookup(
        &mut self,
        ledger: &Ledger,
        resolve: &Resolve,
        (outcome, accounts): (ResolveOutcome, &[AccountId]),
        protocol: u16,
    ) -> NodeMessage {
        let Resolve {
            boot,
            lease_no,
            want,
            need,
            ..
        } = *resolve;
        let request = ResolveLease {
            boot,
            lease_no,
            want,
            need,
            accounts,
        };
        let answer = ResolveAnswer {
            nonce: resolve.nonce,
            revision: ledger.catalog().revision(),
            outcome,
            lease: self.issuer.handle_resolve(clock::mono(), ledger, &request),
        };
        let mut first = None;
        if protocol >= EDGE_PROTOCOL_4 {
            self.divide(ledger, |divider, now, view| {
                first = divider.handle_resolve(now, view, &request);
            });
            self.send_shares();
        }
        match first {
            Some(first) => NodeMessage::ResolveWithShares(answer, Box::new(first)),
            None => NodeMessage::Resolve(answer),
        }
    }

    /// Carries out the pending actions of the issuer and the divider, and updates the metrics.
    fn forward(&mut self) {
        while let Some(output) = self.issuer.poll() {
            self.carry_out(output);
        }
        while let Some(command) = self.issuer.poll_command() {
            self.propose(command);
        }
        while let Some(no_room) = self.issuer.poll_no_room() {
            self.send_no_room(no_room, &self.counts.subject_quotas);
        }
        self.send_shares();
        self.propose_for_divider();
        let IssuerStats {
            granted,
            stranded,
            recalls,
            held_dropped,
            overstated,
            ..
        } = self.issuer.counts();
        self.counts.granted.store(granted, Ordering::Relaxed);
        self.counts.stranded.store(stranded, Ordering::Relaxed);
        self.counts.recalls.store(recalls, Ordering::Relaxed);
        self.counts.overstated.store(overstated, Ordering::Relaxed);
        self.counts
            .held_dropped
            .store(held_dropped, Ordering::Relaxed);
        self.counts
            .connected
            .store(self.outlets.len() as u64, Ordering::Relaxed);
        let divider::DividerStats {
            shares,
            served,
            refused,
            used_up,
            recalled,
            inherited,
            unused,
            ..
        } = self.divider.counts();
        self.counts.unused.store(unused, Ordering::Relaxed);
        self.counts.shares.store(shares, Ordering::Relaxed);
        self.counts.used_up.store(used_up, Ordering::Relaxed);
        self.counts.recalled.store(recalled, Ordering::Relaxed);
        self.counts.inherited.store(inherited, Ordering::Relaxed);
        self.counts.served.store(served, Ordering::Relaxed);
        self.counts.refused.store(refused, Ordering::Relaxed);
    }

    /// Proposes the commands of the divider.
    fn propose_for_divider(&mut self) {
        while self.handovers.try_join_next().is_some() {}
        if self.handovers.is_empty() {
            self.handed_subjects = 0;
        }
        let mut commands = Vec::new();
        while let Some(command) = self.divider.poll_command() {
            match &command {
                Command::Attendance(attendance) => {
                    log_attendance(attendance);
                    self.propose(command);
                }
                Command::HandOverSubjects(buckets) => {
                    self.handed_subjects += buckets.lines.len();
                    commands.push(command);
                }
                _ => commands.push(command),
            }
        }
        if !commands.is_empty() {
            let proposer = self.proposer.clone();
            (self.handovers).spawn(async move { buckets::hand_over(&proposer, commands).await });
        }
    }

    fn send_no_room(&self, no_room: NoRoom, metrics: &BudgetMetrics) {
        let (boot, subjects) = (no_room.boot, no_room.accounts.len() as u64);
        metrics.turned_away.fetch_add(subjects, Ordering::Relaxed);
        if !self.below_protocol_5.contains(&boot) {
            let message = NodeMessage::NoRoom(Tagged(no_room));
            self.send(boot, |outlet| &outlet.lease, message);
        }
    }

    fn carry_out(&self, output: IssuerOutput) {
        match output {
            IssuerOutput::Answer(answer) => {
                self.send(
                    answer.boot,
                    |outlet| &outlet.lease,
                    NodeMessage::Lease(answer),
                );
            }
            IssuerOutput::Recall { to, recall } => {
                self.send(to, |outlet| &outlet.control, NodeMessage::Recall(recall));
            }
            IssuerOutput::Propose(position) => self.propose(Command::Position(position)),
            IssuerOutput::Tick => self.propose(Command::Tick),
        }
    }

    fn send_shares(&mut self) {
        while let Some(no_room) = self.divider.poll_no_room() {
            self.send_no_room(no_room, &self.counts.subject_rates);
        }
        while let Some(shares) = self.divider.poll() {
            let boot = shares.boot;
            self.send(boot, |outlet| &outlet.lease, NodeMessage::Shares(shares));
        }
    }

    /// Tells an edge what is left of some limits, after the shares that this accounts for.
    fn estimate(&mut self, ledger: &Ledger, asks: &EstimateAsks) {
        self.send_shares();
        let mut answer = None;
        self.divide(ledger, |divider, now, view| {
            answer = divider.handle_estimates(now, view, asks);
        });
        if let Some(answer) = answer {
            let answer = NodeMessage::Estimates(Tagged(answer));
            self.send(asks.boot, |outlet| &outlet.lease, answer);
        }
    }

    fn send(&self, to: Boot, queue: impl Fn(&Outlet) -> &Outgoing, message: NodeMessage) {
        let sent = self
            .outlets
            .get(&to)
            .is_some_and(|outlet| queue(outlet).try_send(message));
        if !sent {
            self.counts.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn propose(&self, mut command: Command) {
        // Without a permit, drop the position. The issuer repeats it, together with any later
        // changes.
        let Ok(permit) = self.permits.clone().try_acquire_owned() else {
            return;
        };
        let in_flight = self.in_flight.clone();
        if let Command::Position(position) = &mut command {
            in_flight.begin(position);
            if position.lines.is_empty() {
                return;
            }
            self.counts.positions.fetch_add(1, Ordering::Relaxed);
        }
        let (proposer, back, counts) = (
            self.proposer.clone(),
            self.back.clone(),
            self.counts.clone(),
        );
        tokio::spawn(async move {
            // The state machines repeat a command that gets no reply.
            let reply = proposer.propose(&command).await;
            if let Command::Position(position) = &command {
                in_flight.end(position);
            }
            drop(permit);
            match reply {
                Ok(Reply::Position(reply)) => {
                    // The receiver is gone if the node is stopping.
                    drop(back.send(Input::Position(reply)).await);
                }
                // The issuer sees the effect of these commands in the replica.
                Ok(Reply::Tick(_) | Reply::Noted) => {}
                Ok(other) => {
                    tracing::error!(?other, "unexpected reply from the ledger to a position");
                }
                Err(error) => {
                    let is_position = matches!(command, Command::Position(_));
                    counts
                        .positions_unknown
                        .fetch_add(is_position.into(), Ordering::Relaxed);
                    tracing::debug!(%error, "a proposal got no reply");
                }
            }
        });
    }
}

fn log_attendance(Attendance { silent, back, .. }: &Attendance) {
    if !silent.is_empty() {
        tracing::warn!(
            boots = ?silent,
            "some edges are not responding; slot takeovers will soon stop waiting for them"
        );
    }
    if !back.is_empty() {
        tracing::info!(boots = ?back, "edges that were absent are responding again");
    }
}

/// Waits until `due`, or for ever if it is `None`.
async fn until(due: Option<Mono>) {
    match due {
        Some(due) => tokio::time::sleep(Duration::from_millis(due.since_ms(clock::mono()))).await,
        None => std::future::pending().await,
    }
}
