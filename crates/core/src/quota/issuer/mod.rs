//! The issuer leases quota units to edges for the accounts in its slots. It answers from memory,
//! and acquires units from the ledger ahead of demand.
//!
//! It does no I/O. The driver calls the `handle_*` methods with the time and the node's replica of
//! the ledger, and collects the results from [`Issuer::poll`].
//!
//! Safety does not depend on clocks. An issuer that has not yet learned that it lost a slot can
//! lease only the units that it acquired, and the ledger still counts all of them in `out`. Time
//! only schedules retries, recalls and returns. `book.rs` maintains invariant I2, and `serve.rs`
//! decides what to do next for an account. `maintenance.rs` cleans up after accounts that are no longer used,
//! `reserve.rs` says how much stays in their pools, and `prefetch.rs` fills those ahead of time.
//! `lowered.rs` takes units back after a limit was lowered, and `losses.rs` finds those that a crash has lost.

mod book;
mod books;
mod deposed;
mod holdings;
mod losses;
mod lowered;
mod maintenance;
mod news;
mod prefetch;
mod release;
mod reserve;
mod rounds;
mod scan;
mod serve;

pub use holdings::Holdings;

use crate::base::ids::{Boot, Epoch, LeaseNo, NodeId, Slot, Units};
use crate::base::time::Mono;
use crate::ledger::accounts::windows::WindowState;
use crate::ledger::{EdgeBoot, Ledger};
use crate::model::account::AccountId;
use crate::model::subject_memory::SubjectBudgets;
use crate::protocol::command::{
    LINES_MAX, LineOutcome, Position, PositionLine, PositionOutcome, PositionReply,
};
use crate::protocol::message::{
    AnswerLine, Held, Lease, LeaseAnswer, LeaseLine, LeaseState, NoRoom, Recall, SlotAnswer,
    SlotLease, SlotOutcome,
};
use crate::protocol::no_room::TurnedAway;
use book::{Book, LeaseMatch};
use books::SlotBooks;
use deposed::Deposed;
use losses::LossCounter;
use lowered::Lowered;
use news::News;
use prefetch::Prefetch;
use rounds::MaintenanceRounds;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;

/// The most lines in requests that wait for this replica to apply their epoch or boot. Beyond it,
/// the oldest request is dropped.
const HELD_LINES_MAX: usize = 65_536;
/// The most such requests of one edge boot. Beyond it, that boot's oldest request is dropped.
const HELD_MAX: usize = 8;
/// How long such a request is kept. Its edge has repeated it by then.
const HELD_MS: u64 = 2000;
/// The most busy accounts that one call of [`Issuer::handle_applied`] serves.
const BUSY_BATCH: usize = 256;
/// Prefetching and the search for lost units pause while this many accounts are busy, so that they do
/// not delay the positions for which checks are waiting.
const STRAINED_ACCOUNTS: usize = 64;
/// The most bytes of account names and totals in one position, so that it fits into a log entry.
const POSITION_BYTES_MAX: usize = 32 * 1024;
/// The size of a position's line without the account's name: two totals of 9 bytes, and two
/// lengths.
const LINE_BYTES: usize = 24;
/// How long a node that has just started waits for edges to connect before it refuses checks. An
/// edge that is not connected cannot be asked for its idle units.
const CONNECTING_MS: u64 = 2500;
/// The shortest pause between two requests for a `Tick`.
const TICK_PAUSE_MS: u64 = 500;

/// An action that the issuer's driver must carry out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IssuerOutput {
    /// Propose this position to the ledger, and pass the reply to [`Issuer::handle_position`]. A
    /// failure needs no handling, because the issuer proposes it again.
    Propose(Position),
    /// Send this answer to the edge that it names.
    Answer(LeaseAnswer),
    /// Send a recall to one connected edge.
    Recall {
        /// The edge.
        to: Boot,
        /// The recall.
        recall: Recall,
    },
    /// Propose a `Tick`. An edge has asked for a window that has not begun in ledger time, which
    /// stands still while nothing is written.
    Tick,
}

/// Counts for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct IssuerStats {
    /// The total of granted units.
    pub granted: Units,
    /// Units of lost slots that the ledger did not take back.
    pub stranded: Units,
    /// Recalls sent.
    pub recalls: u64,
    /// The requests that were dropped while they waited for the replica, because there were too
    /// many or they were too old.
    pub held_dropped: u64,
    /// The lines that surrendered more than their edge can have had.
    pub overstated: u64,
    /// The work of maintenance: how many idle books and entries about edges it has visited.
    pub looked_at: u64,
}

struct SlotBook {
    epoch: Epoch,
    accounts: SlotBooks,
    /// For each boot, the highest `lease_no` whose row was dropped.
    watermarks: BTreeMap<Boot, LeaseNo>,
}

/// The state machine that leases quota units to edges, for one boot of a node.
pub struct Issuer {
    node: NodeId,
    boot: Boot,
    slots: BTreeMap<Slot, SlotBook>,
    connected: BTreeSet<Boot>,
    /// The round trips to the connected edges, as far as they are known.
    round_trips_ms: BTreeMap<Boot, u64>,
    /// The connected edges that speak edge protocol 1.
    outdated: BTreeSet<Boot>,
    /// When the node began to accept connections. It is `None` once the wait for edges is over.
    listens_since: Option<Mono>,
    /// The accounts that wait for the ledger or a recall, or that have a waiting row.
    busy: BTreeSet<AccountId>,
    /// Requests that wait for the replica, oldest first.
    held: VecDeque<(Mono, Lease)>,
    outputs: VecDeque<IssuerOutput>,
    news: News,
    /// The accounts whose idle pools will be returned together.
    idle_pools: BTreeSet<AccountId>,
    /// When idle pools were last returned.
    returned_at: Option<Mono>,
    positions: BTreeMap<(Slot, Epoch), BTreeMap<AccountId, PositionLine>>,
    recall_number: u64,
    routes_seen: u64,
    /// The last busy account served.
    busy_from: Option<AccountId>,
    /// The slots that are being given to another issuer, and since when. See [`release`].
    releasing: BTreeMap<Slot, Mono>,
    /// The slots that have moved to another issuer.
    deposed: BTreeMap<Slot, Deposed>,
    /// The last slot whose pools [`Self::wind_down`] has returned.
    wound_down: Option<Slot>,
    /// When a `Tick` was last requested.
    tick_asked_at: Option<Mono>,
    rounds: MaintenanceRounds,
    prefetch: Prefetch,
    lowered: Lowered,
    losses: LossCounter,
    /// The slot at which the removal of fenced boots' watermarks continues.
    watermarks_from: Option<Slot>,
    /// The number of fenced boots when that removal last began.
    watermarks_fenced: u64,
    /// The bytes that the ledger's rows of subjects may take.
    subject_budget: u64,
    turned_away: TurnedAway,
    counts: IssuerStats,
}

impl Issuer {
    /// Creates the issuer for one boot of a node. It learns its slots from the ledger.
    #[must_use]
    pub fn new(node: NodeId, boot: Boot) -> Self {
        Self {
            node,
            boot,
            slots: BTreeMap::new(),
            connected: BTreeSet::new(),
            round_trips_ms: BTreeMap::new(),
            outdated: BTreeSet::new(),
            listens_since: None,
            busy: BTreeSet::new(),
            held: VecDeque::new(),
            outputs: VecDeque::new(),
            news: News::default(),
            idle_pools: BTreeSet::new(),
            returned_at: None,
            positions: BTreeMap::new(),
            recall_number: 0,
            routes_seen: u64::MAX,
            busy_from: None,
            releasing: BTreeMap::new(),
            deposed: BTreeMap::new(),
            wound_down: None,
            tick_asked_at: None,
            rounds: MaintenanceRounds::default(),
            prefetch: Prefetch::default(),
            lowered: Lowered::default(),
            losses: LossCounter::default(),
            watermarks_from: None,
            watermarks_fenced: 0,
            subject_budget: SubjectBudgets::default().quotas,
            turned_away: TurnedAway::default(),
            counts: IssuerStats::default(),
        }
    }

    /// Sets the bytes that the ledger's rows of subjects may take. Beyond them, no units are leased to
    /// a new subject.
    pub fn set_subject_budget(&mut self, bytes: u64) {
        self.subject_budget = bytes;
    }

    /// Returns the next list of subjects for which there was no room.
    pub fn poll_no_room(&mut self) -> Option<NoRoom> {
        self.turned_away.pop()
    }

    /// Counts since the start.
    #[must_use]
    pub fn counts(&self) -> IssuerStats {
        self.counts
    }

    /// Units in the pools of this boot, over all accounts.
    #[must_use]
    pub fn pooled(&self) -> Units {
        let pools = self.slots.values().map(|slot| slot.accounts.pooled());
        pools.fold(0, Units::saturating_add)
    }

    /// Units in this boot's pool of one account.
    #[must_use]
    pub fn pool(&self, account: &AccountId) -> Units {
        let book = self
            .slots
            .get(&account.slot())
            .and_then(|slot| slot.accounts.get(account));
        book.map_or(0, |book| book.available)
    }

    /// The accounts for which this issuer has a book.
    pub fn accounts(&self) -> impl Iterator<Item = &AccountId> {
        self.slots.values().flat_map(|slot| slot.accounts.keys())
    }

    /// Call this when the node starts accepting connections. No check is refused until all edges
    /// have connected or have had time to.
    pub fn handle_listening(&mut self, now: Mono) {
        self.listens_since = Some(now);
    }

    /// Notes that an edge has connected, so that it gets recalls.
    pub fn handle_connected(&mut self, boot: Boot) {
        if self.connected.insert(boot) {
            self.lowered.handle_connected();
        }
    }

    /// Notes how far away a connected edge is, so that a recall waits long enough for it.
    pub fn handle_round_trip(&mut self, boot: Boot, ms: u64) {
        if self.connected.contains(&boot) {
            self.round_trips_ms.insert(boot, ms);
        }
    }

    /// Notes that a connected edge speaks edge protocol 1. It is not asked about accounts whose ids
    /// it cannot decode, and cannot hold their units.
    pub fn handle_outdated(&mut self, boot: Boot) {
        self.outdated.insert(boot);
    }

    /// True if this edge can be asked about the account.
    #[must_use]
    pub fn may_ask(&self, boot: Boot, account: &AccountId) -> bool {
        !(self.outdated.contains(&boot) && account.needs_protocol_2())
    }

    /// Notes that an edge has disconnected. Nothing is freed, because the edge may still hold
    /// units.
    pub fn handle_disconnected(&mut self, boot: Boot) {
        self.connected.remove(&boot);
        self.round_trips_ms.remove(&boot);
        self.outdated.remove(&boot);
        self.rounds.note_disconnected(self.connected.is_empty());
    }

    /// Handles an edge's request for units, or its surrender. Returns `None` if this replica has
    /// not applied the request's epoch or boot yet, in which case the answer comes from
    /// [`Self::poll`].
    pub fn handle_lease(
        &mut self,
        now: Mono,
        ledger: &Ledger,
        lease: &Lease,
    ) -> Option<LeaseAnswer> {
        self.follow_routes(now, ledger);
        let answer = self.try_answer(now, ledger, lease);
        if answer.is_none() {
            self.hold(now, lease.clone());
        }
        answer
    }

    /// Answers a request. Returns `None` if this replica has not applied its epoch or boot yet.
    fn try_answer(&mut self, now: Mono, ledger: &Ledger, lease: &Lease) -> Option<LeaseAnswer> {
        let newer = |s: &SlotLease| s.epoch > ledger.route(s.slot).epoch;
        match ledger.edge_boot(lease.boot) {
            EdgeBoot::NotYet => return None,
            EdgeBoot::Live(_) if lease.slots.iter().any(newer) => return None,
            EdgeBoot::Live(_) => {}
            EdgeBoot::Fenced => {
                let fenced = |s: &SlotLease| SlotAnswer {
                    slot: s.slot,
                    outcome: SlotOutcome::Fenced,
                };
                return Some(answer(
                    ledger,
                    lease.boot,
                    lease.slots.iter().map(fenced).collect(),
                ));
            }
        }
        let slots = lease
            .slots
            .iter()
            .map(|part| self.lease_slot(now, ledger, lease.boot, part))
            .collect();
        Some(answer(ledger, lease.boot, slots))
    }

    /// Handles the lease part of a `Resolve`: opens a row under `lease_no` for each account that
    /// has none, and grants units. Returns `None` if this node is not the issuer of the accounts'
    /// slot.
    pub fn handle_resolve(
        &mut self,
        now: Mono,
        ledger: &Ledger,
        request: &ResolveLease<'_>,
    ) -> Option<SlotAnswer> {
        self.follow_routes(now, ledger);
        let slot = request.accounts.first()?.slot();
        if !matches!(ledger.edge_boot(request.boot), EdgeBoot::Live(_)) {
            return None;
        }
        let epoch = self.owned(ledger, slot)?;
        let mut lines = Vec::with_capacity(request.accounts.len());
        for account in request
            .accounts
            .iter()
            // Checks that name a user or address do not need the common account. Others ask for it.
            .filter(|account| account.slot() == slot && account.unnamed().is_none())
        {
            let open = self.row_no(slot, request.boot, account);
            if open.is_some_and(|open| open != request.lease_no) {
                continue;
            }
            let want = match request.want {
                0 => 0,
                want => want.max(reserve::first_lease(self.reserve(ledger, account))),
            };
            let line = LeaseLine {
                account: account.clone(),
                lease_no: request.lease_no,
                carried: 0,
                want_total: want.max(request.need),
                need_total: request.need,
                surrendered_total: 0,
                demand: 0,
                closing: false,
            };
            lines.extend(self.lease_line(now, ledger, slot, request.boot, &line));
        }
        Some(SlotAnswer {
            slot,
            outcome: SlotOutcome::Lines { epoch, lines },
        })
    }

    /// Handles the ledger's reply to a position.
    pub fn handle_position(&mut self, now: Mono, ledger: &Ledger, reply: &PositionReply) {
        let PositionOutcome::Lines(lines) = &reply.outcome else {
            self.follow_routes(now, ledger);
            return;
        };
        for (account, outcome) in lines {
            let Some(book) = self.book_mut(reply.slot, reply.epoch, account) else {
                if let LineOutcome::Stands { acquired_total, .. } = *outcome {
                    let part = (reply.slot, reply.epoch);
                    self.take_late_acquired(now, ledger, part, account, acquired_total);
                }
                continue;
            };
            match *outcome {
                LineOutcome::Stands {
                    acquired_total,
                    returned_total,
                }
                | LineOutcome::NoLimit {
                    acquired_total,
                    returned_total,
                } => {
                    book.take_acquired(now, acquired_total);
                    book.returned_known = book.returned_known.max(returned_total);
                }
                LineOutcome::WrongSlot => book.asked = None,
            }
            self.serve(now, ledger, reply.slot, account, None);
        }
    }

    /// Handles an edge's answer to a recall. The units it surrendered arrived earlier, in a lease
    /// message. If the recall overtook a grant, the grant may be lost and is sent again, and no
    /// check is refused before the next recall.
    pub fn handle_held(&mut self, now: Mono, ledger: &Ledger, held: &Held) {
        let slot = held.account.slot();
        let Some(epoch) = self.owned(ledger, slot) else {
            return;
        };
        self.note_emptied(held);
        self.note_counted(now, ledger, held);
        let Some(book) = self.book_mut(slot, epoch, &held.account) else {
            return;
        };
        if book.recall.number != held.number {
            return;
        }
        if book.take_held(held) {
            self.tell_row(ledger, slot, &held.account, held.boot);
        }
        self.serve(now, ledger, slot, &held.account, None);
    }

    /// Call this after the replica has applied entries. It serves the requests and accounts that
    /// waited for them.
    pub fn handle_applied(&mut self, now: Mono, ledger: &Ledger) {
        self.follow_routes(now, ledger);
        for (since, lease) in std::mem::take(&mut self.held) {
            match self.try_answer(now, ledger, &lease) {
                Some(answer) => self.outputs.push_back(IssuerOutput::Answer(answer)),
                None if now.since_ms(since) < HELD_MS => self.held.push_back((since, lease)),
                None => self.counts.held_dropped = self.counts.held_dropped.saturating_add(1),
            }
        }
        for account in self.next_busy() {
            self.serve(now, ledger, account.slot(), &account, None);
        }
        self.repeat_deposed_returns(now, ledger);
    }

    /// The next batch of busy accounts, in round-robin order.
    fn next_busy(&mut self) -> Vec<AccountId> {
        let after = self
            .busy_from
            .take()
            .map_or(Bound::Unbounded, Bound::Excluded);
        let next: Vec<AccountId> = self
            .busy
            .range((after, Bound::Unbounded))
            .take(BUSY_BATCH)
            .cloned()
            .collect();
        if next.len() == BUSY_BATCH {
            self.busy_from = next.last().cloned();
        }
        next
    }

    /// When [`Self::handle_timeout`] next has something to do, or `None` if only an input can give it
    /// work. While this is in the past, call it every 50 to 100 ms.
    #[must_use]
    pub fn next_upkeep(&self, ledger: &Ledger) -> Option<Mono> {
        let is_idle = self.busy.is_empty()
            && self.held.is_empty()
            && self.releasing.is_empty()
            && self.deposed.is_empty()
            && self.idle_pools.is_empty()
            && self.watermarks_from.is_none()
            && self.watermarks_fenced == ledger.boots_fenced()
            && !self.prefetch.is_running
            && self.lowered.is_idle(ledger);
        let due = [
            (!is_idle).then_some(Mono(0)),
            self.rounds.due_at(ledger),
            self.losses.due_at(),
        ];
        due.into_iter().flatten().min()
    }

    /// True if work that no check is waiting for should pause.
    fn is_strained(&self) -> bool {
        self.busy.len() >= STRAINED_ACCOUNTS
    }

    /// Does the periodic work: retries, recall timeouts and maintenance.
    pub fn handle_timeout(&mut self, now: Mono, ledger: &Ledger) {
        self.take_back_released(now);
        self.handle_applied(now, ledger);
        let looked_at = &mut self.counts.looked_at;
        let idle = self.rounds.next_idle(&self.slots, ledger, looked_at);
        let active = self.rounds.next_active(now, &self.slots, ledger);
        for account in idle.into_iter().chain(active) {
            self.maintain(now, ledger, &account);
        }
        self.forget_watermarks(ledger);
        self.take_back_lowered(now, ledger);
        self.return_idle_pools(now, ledger);
        self.count_losses(now, ledger);
        self.prefetch(now, ledger);
    }

    /// Returns the next action for the driver. Positions are batched by slot, and updates by edge.
    pub fn poll(&mut self) -> Option<IssuerOutput> {
        if let Some(((slot, epoch), mut lines)) = self.positions.pop_first() {
            let mut batch = Vec::new();
            let mut bytes: usize = 0;
            while batch.len() < LINES_MAX
                && bytes < POSITION_BYTES_MAX
                && let Some((account, line)) = lines.pop_first()
            {
                bytes = bytes.saturating_add(account.as_str().len().saturating_add(LINE_BYTES));
                batch.push(line);
            }
            if !lines.is_empty() {
                self.positions.insert((slot, epoch), lines);
            }
            return Some(IssuerOutput::Propose(Position {
                slot,
                epoch,
                lines: batch,
            }));
        }
        // Grants go before recalls, because a recall that overtakes a grant has to be repeated.
        let news = self.news.pop().map(IssuerOutput::Answer);
        news.or_else(|| self.outputs.pop_front())
    }

    /// Keeps a request until the replica can answer it. If there is no room, the same boot's oldest
    /// request is dropped first, so that one edge cannot displace the others.
    fn hold(&mut self, now: Mono, lease: Lease) {
        let size = |lease: &Lease| {
            let lines = lease.slots.iter().map(|slot| slot.lines.len());
            lines.fold(1, usize::saturating_add)
        };
        let theirs = |held: &&(Mono, Lease)| held.1.boot == lease.boot;
        if self.held.iter().filter(theirs).count() >= HELD_MAX
            && let Some(at) = self.held.iter().position(|held| theirs(&held))
        {
            self.held.remove(at);
            self.counts.held_dropped = self.counts.held_dropped.saturating_add(1);
        }
        let held = self.held.iter().map(|(_, lease)| size(lease));
        let mut lines = held.fold(size(&lease), usize::saturating_add);
        while lines > HELD_LINES_MAX
            && let Some((_, oldest)) = self.held.pop_front()
        {
            lines = lines.saturating_sub(size(&oldest));
            self.counts.held_dropped = self.counts.held_dropped.saturating_add(1);
        }
        self.held.push_back((now, lease));
    }

    /// The epoch under which this boot owns a slot.
    fn owned(&self, ledger: &Ledger, slot: Slot) -> Option<Epoch> {
        let route = ledger.route(slot);
        (route.owner == Some((self.node, self.boot))).then_some(route.epoch)
    }

    /// Follows changes of the slot table. Leasing stops for slots that have a new owner or epoch.
    fn follow_routes(&mut self, now: Mono, ledger: &Ledger) {
        if self.routes_seen == ledger.routes_index() {
            return;
        }
        self.routes_seen = ledger.routes_index();
        let me = Some((self.node, self.boot));
        let owner = |slot: &Slot| ledger.route(*slot).owner;
        self.releasing.retain(|slot, _| owner(slot) == me);
        let is_kept = |slot: &Slot, book: &SlotBook| {
            let route = ledger.route(*slot);
            route.owner == me && route.epoch == book.epoch
        };
        let lost = self
            .slots
            .iter()
            .filter(|(slot, book)| !is_kept(slot, book));
        let lost: Vec<Slot> = lost.map(|(slot, _)| *slot).collect();
        for slot in lost {
            if let Some(book) = self.slots.remove(&slot) {
                self.positions.remove(&(slot, book.epoch));
                self.depose(now, slot, book);
            }
        }
        self.repeat_deposed_returns(now, ledger);
        for route in ledger.routes().filter(|route| route.owner == me) {
            // Even a slot without leases needs a book, because edges may surrender carried units
            // after it has moved.
            let book = self.slots.entry(route.slot);
            book.or_insert_with(|| SlotBook {
                epoch: route.epoch,
                accounts: SlotBooks::default(),
                watermarks: BTreeMap::new(),
            });
        }
    }

    fn book_mut(&mut self, slot: Slot, epoch: Epoch, account: &AccountId) -> Option<&mut Book> {
        let book = self
            .slots
            .get_mut(&slot)
            .filter(|book| book.epoch == epoch)?;
        book.accounts.get_mut(account)
    }

    fn row_no(&self, slot: Slot, boot: Boot, account: &AccountId) -> Option<LeaseNo> {
        let book = self.slots.get(&slot)?.accounts.get(account)?;
        book.rows.get(&boot).map(|row| row.lease_no)
    }

    fn lease_slot(
        &mut self,
        now: Mono,
        ledger: &Ledger,
        boot: Boot,
        part: &SlotLease,
    ) -> SlotAnswer {
        let slot = part.slot;
        let outcome = match self.owned(ledger, slot) {
            Some(epoch) if epoch == part.epoch => {
                let mut lines = Vec::with_capacity(part.lines.len().min(LINES_MAX));
                for line in part.lines.iter().take(LINES_MAX) {
                    if line.account.slot() == slot {
                        lines.extend(self.lease_line(now, ledger, slot, boot, line));
                    }
                }
                SlotOutcome::Lines { epoch, lines }
            }
            _ => {
                self.take_late(now, ledger, boot, part);
                SlotOutcome::WrongEpoch(ledger.route(slot))
            }
        };
        SlotAnswer { slot, outcome }
    }

    fn request_tick(&mut self, now: Mono) {
        let is_due = |at: Mono| now.since_ms(at) >= TICK_PAUSE_MS;
        if self.tick_asked_at.is_none_or(is_due) {
            self.tick_asked_at = Some(now);
            self.outputs.push_back(IssuerOutput::Tick);
        }
    }

    /// Records one line in the book, serves the account, and returns the answer.
    ///
    /// A line with an older lease number than the row's is answered with `stale`. The edge ignores
    /// that for a late duplicate. But an edge that still uses the number, because a `Resolve`
    /// opened a later one without its knowledge, would otherwise never get units.
    fn lease_line(
        &mut self,
        now: Mono,
        ledger: &Ledger,
        slot: Slot,
        boot: Boot,
        line: &LeaseLine,
    ) -> Option<AnswerLine> {
        let window = ledger.window_state(&line.account);
        let book = self.slots.get(&slot);
        let book = book.and_then(|slot_book| slot_book.accounts.get(&line.account));
        let lapses = window == WindowState::Over && line.surrendered_total > 0;
        if book.is_some_and(|book| lapses || book.lacks_grants_of(boot, line)) {
            self.maintain(now, ledger, &line.account);
        }
        let bare = |state| AnswerLine {
            account: line.account.clone(),
            lease_no: line.lease_no,
            granted_total: 0,
            surrendered_total: line.surrendered_total,
            need_total: 0,
            remaining: 0,
            state,
        };
        if window == WindowState::Ahead {
            if line.closing {
                // Nothing has been granted for this window yet.
                return Some(bare(LeaseState::Closed));
            }
            self.request_tick(now);
            return Some(bare(LeaseState::Pending));
        }
        let slot_book = self.slots.get_mut(&slot)?;
        if window == WindowState::Open
            && !line.closing
            && ledger.lacks_room_for(&line.account, self.subject_budget)
            && slot_book.accounts.get(&line.account).is_none()
        {
            // A refusal would say that the quota is used up.
            self.turned_away.push(boot, &line.account);
            return Some(bare(LeaseState::Pending));
        }
        let limit = ledger.limit(&line.account);
        let row = ledger.account(&line.account);
        // The outstanding units of a window that is over lapse, so they are not taken back.
        let may_return = window == WindowState::Open && row.is_some_and(|row| row.out > 0);
        if limit.is_none() && !may_return && slot_book.accounts.get(&line.account).is_none() {
            // No book is created if no units can be granted or returned. The number of books is
            // then bounded by the catalog and by the ledger's limit on per-user accounts, whatever
            // an edge sends. A closing line is confirmed, because its edge would repeat it for
            // ever.
            return Some(bare(if line.closing {
                LeaseState::Closed
            } else {
                LeaseState::NoLimit
            }));
        }
        let watermark = slot_book.watermarks.entry(boot).or_default();
        // A replica that has applied this epoch knows all units that earlier epochs acquired.
        let book = (slot_book.accounts).open(&line.account, row, slot_book.epoch);
        let ended = |granted_total, surrendered_total| AnswerLine {
            granted_total,
            surrendered_total,
            ..bare(if line.closing {
                LeaseState::Closed
            } else {
                LeaseState::Stale
            })
        };
        match book.take_line(now, boot, line, watermark) {
            LeaseMatch::Stale => {
                self.serve(now, ledger, slot, &line.account, None);
                return Some(bare(LeaseState::Stale));
            }
            LeaseMatch::Ended(granted_total, surrendered_total) => {
                book.note_last_answer(line, granted_total);
                self.serve(now, ledger, slot, &line.account, None);
                return Some(ended(granted_total, surrendered_total));
            }
            LeaseMatch::Overstated => {
                self.counts.overstated = self.counts.overstated.saturating_add(1);
            }
            LeaseMatch::Row => {}
        }
        if line.closing {
            let (granted_total, surrendered_total) = book.close_row(boot, watermark);
            book.note_last_answer(line, granted_total);
            self.serve(now, ledger, slot, &line.account, None);
            return Some(ended(granted_total, surrendered_total));
        }
        self.serve(now, ledger, slot, &line.account, Some(boot));
        let answer = self.answer_line(ledger, slot, boot, &line.account)?;
        if serve::is_refusal(answer.state) {
            self.stop_waiting(slot, &line.account, boot);
        }
        Some(answer)
    }
}

/// The lease part of a `Resolve`.
#[derive(Clone, Copy, Debug)]
pub struct ResolveLease<'a> {
    /// The asking edge.
    pub boot: Boot,
    /// The lease number for rows that are not open yet.
    pub lease_no: LeaseNo,
    /// Units wanted of each account.
    pub want: Units,
    /// Units the waiting check needs of each account.
    pub need: Units,
    /// The accounts, all of one slot.
    pub accounts: &'a [AccountId],
}

fn answer(ledger: &Ledger, boot: Boot, slots: Vec<SlotAnswer>) -> LeaseAnswer {
    LeaseAnswer {
        boot,
        revision: ledger.catalog().revision(),
        slots,
    }
}
