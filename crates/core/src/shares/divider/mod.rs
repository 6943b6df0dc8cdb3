//! The divider is the issuer's side of rates and permits. It splits each limit into shares for the
//! edges. See `docs/internals/rates.md`.
//!
//! It does no I/O, and runs in the same task as [`crate::quota::issuer`]. The driver calls the
//! `handle_*` methods, and collects the results from [`Divider::poll`] and
//! [`Divider::poll_command`]. Unlike quota leases, shares expire, so this is the only part of an
//! issuer whose safety depends on clocks.
//!
//! These rules keep it safe:
//!
//! * Nothing is granted unless the leader has recently confirmed this node's view.
//! * A share counts until its edge acknowledges a smaller one, or its contact has provably ended
//!   (`contacts.rs`).
//! * A new epoch grants nothing until all shares of earlier epochs are known or have expired
//!   (`epoch.rs`).
//! * A new epoch does not wait for an edge that has been absent for longer than any share lives
//!   (`liveness.rs`).
//! * The buckets of a new epoch start empty, except for what the previous issuer hands over
//!   (`handover.rs`). Only an owner that is younger than the epoch, or a limit with
//!   `after_crash = "refund"`, starts with a full one.
//!
//! `allocation.rs` keeps the sum of all shares within the limit. An account is visited only when
//! something changes (`tick.rs`). It is forgotten once no edge holds a share, none has mentioned it
//! for a minute, and its bucket is full. A quiet user or address is only a bare bucket meanwhile
//! (`subjects.rs`).

mod allocation;
mod asks;
mod bare;
mod bucket_calls;
mod contacts;
mod epoch;
mod estimates;
mod first_shares;
mod follow;
mod future_epoch;
mod handover;
mod line;
mod liveness;
mod mode;
mod outbox;
mod refunds;
mod row;
mod subjects;
mod targets;
mod tick;
mod timers;
mod turn;

pub use asks::{ACCOUNT_ASKS_MAX, ASK_WAIT_MS};
pub use bare::BARE_BUCKET_BYTES;
pub use line::LINE_MAX;
pub use subjects::ALLOCATION_BYTES;

use crate::base::ids::{Boot, ContactNo, Epoch, NodeId, Revision, SessionId, Slot};
use crate::base::time::{Mono, Received, Sent};
use crate::ledger::{EdgeBoot, Ledger};
use crate::model::account::AccountId;
use crate::model::share::{Bound, CONFIRMATION_TTL_MS, SHARE_LINES_MAX, SUBJECT_IDLE_MS, Share};
use crate::planted::planted;
use crate::protocol::command::Command;
use crate::protocol::message::{
    AskAnswer, Demand, DemandLine, NoRoom, Rejoin, Rejoined, ShareLine, Shares, SharesOutcome,
    SlotDemand, Standing,
};
use crate::protocol::no_room::TurnedAway;
use allocation::{Allocation, VisitInputs};
use bucket_calls::BucketReplies;
use contacts::EdgeContacts;
use epoch::EpochState;
use estimates::InUse;
use future_epoch::FutureEpochBuffer;
use handover::ToHandOver;
use liveness::EdgeLiveness;
use mode::Mode;
use outbox::DividerOutbox;
use std::collections::{BTreeMap, BTreeSet};
use subjects::{Subjects, Untracked};
use timers::Timers;

/// The most accounts visited in one call of [`Divider::handle_timeout`].
const VISITS_MAX: usize = 4096;

/// The node's view of the cluster, which the driver passes in with every input.
#[derive(Clone, Copy)]
pub struct View<'a> {
    /// The node's replica, which says who owns each slot and which edges exist.
    pub ledger: &'a Ledger,
    /// Looks up the current rate or permit limit of an account in that replica's catalog.
    pub bounds: &'a dyn Fn(&AccountId) -> Option<Bound>,
    /// When the node sent the latest read-index request whose index this replica has applied. The
    /// confirmation is valid for [`CONFIRMATION_TTL_MS`] from then.
    pub confirmed: Option<Sent>,
}

impl View<'_> {
    fn holds(&self, now: Mono) -> bool {
        self.confirmed
            .is_some_and(|Sent(sent)| now.since_ms(sent) < CONFIRMATION_TTL_MS)
    }
}

/// Counts for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DividerStats {
    /// Shares sent, including repeats.
    pub shares: u64,
    /// Shares of former epochs that were adopted.
    pub adopted: u64,
    /// Checks served from central buckets.
    pub served: u64,
    /// Checks refused by central buckets.
    pub refused: u64,
    /// Checks that a central bucket served but that did not pass.
    pub unused: u64,
    /// Contacts that ended.
    pub contacts_ended: u64,
    /// Times that a rate became saturated.
    pub used_up: u64,
    /// Times that the shares of a rate were recalled.
    pub recalled: u64,
    /// Epochs that inherited the previous epoch's buckets, or were the first epoch of their slot.
    pub inherited: u64,
}

impl DividerStats {
    /// Counts a rate entering a mode.
    fn note(&mut self, mode: Mode) {
        match mode {
            Mode::Saturated => self.used_up = self.used_up.saturating_add(1),
            Mode::Recalled(_) => self.recalled = self.recalled.saturating_add(1),
            Mode::Shared | Mode::Remote => {}
        }
    }
}

/// The state machine that divides rates and permits between edges, for one boot of a node.
pub struct Divider {
    me: (NodeId, Boot),
    contacts: EdgeContacts,
    liveness: EdgeLiveness,
    future_epoch: FutureEpochBuffer,
    to_hand_over: ToHandOver,
    slots: BTreeMap<Slot, EpochState>,
    /// The slots whose epoch has not opened, or may still receive the previous epoch's buckets.
    beginning: BTreeSet<Slot>,
    /// The log index at which all of those were last found open.
    opened_at: Option<u64>,
    subjects: Subjects,
    turned_away: TurnedAway,
    in_use: InUse,
    timers: Timers,
    outbox: DividerOutbox,
    replies: BucketReplies,
    routes_seen: Option<u64>,
    revision_seen: Revision,
    counts: DividerStats,
}

impl Divider {
    /// Creates the divider for one boot of a node. It learns its slots from the ledger.
    #[must_use]
    pub fn new(node: NodeId, boot: Boot) -> Self {
        Self {
            me: (node, boot),
            contacts: EdgeContacts::default(),
            liveness: EdgeLiveness::default(),
            future_epoch: FutureEpochBuffer::default(),
            to_hand_over: ToHandOver::default(),
            slots: BTreeMap::new(),
            beginning: BTreeSet::new(),
            opened_at: None,
            subjects: Subjects::default(),
            turned_away: TurnedAway::default(),
            in_use: InUse::default(),
            timers: Timers::default(),
            outbox: DividerOutbox::default(),
            replies: BucketReplies::new(),
            routes_seen: None,
            revision_seen: Revision::default(),
            counts: DividerStats::default(),
        }
    }

    /// Counts since the start.
    #[must_use]
    pub fn counts(&self) -> DividerStats {
        self.counts
    }

    /// The number of accounts that have an allocation.
    #[must_use]
    pub fn accounts(&self) -> usize {
        self.slots.values().map(|state| state.accounts.len()).sum()
    }

    /// The number of edges with a live contact.
    #[must_use]
    pub fn contacts(&self) -> usize {
        self.contacts.count()
    }

    /// Handles a keepalive. `received` must be read after the frame was received. Returns `None`
    /// for a fenced edge, whose shares then expire.
    pub fn handle_keepalive(
        &mut self,
        received: Received,
        view: &View<'_>,
        boot: Boot,
        sent_mark: u64,
    ) -> Option<Standing> {
        if view.ledger.edge_boot(boot) == EdgeBoot::Fenced {
            return None;
        }
        let mut is_present = self.liveness.hear(view.ledger, boot);
        planted!(absent_edge_stays_in_contact, {
            is_present = true;
        });
        Some(Standing {
            boot,
            sent_mark,
            contact: self.contacts.hear(received, boot),
            received_mark: received.0.0,
            confirmed: view.holds(received.0) && is_present,
            routes_index: view.ledger.routes_index(),
        })
    }

    /// Handles an edge's message about its demand, its asks and the shares it holds.
    pub fn handle_demand(&mut self, now: Mono, view: &View<'_>, demand: &Demand) {
        self.follow_routes(now, view);
        self.handle_parts(now, view, demand.boot, &demand.slots);
    }

    fn handle_parts(&mut self, now: Mono, view: &View<'_>, boot: Boot, parts: &[SlotDemand]) {
        let session = match view.ledger.edge_boot(boot) {
            EdgeBoot::Live(session) => Some(session),
            EdgeBoot::Fenced => None,
            // This replica does not know the boot yet. The edge will repeat the message.
            EdgeBoot::NotYet => return,
        };
        let mut lines = SHARE_LINES_MAX;
        for part in parts {
            let slot = part.slot;
            let route = view.ledger.route(slot);
            let Some(session) = session else {
                self.outbox.refuse(boot, slot, SharesOutcome::Fenced);
                continue;
            };
            if part.epoch > route.epoch {
                self.future_epoch.keep(now, boot, part);
                continue;
            }
            if part.epoch < route.epoch || route.owner != Some(self.me) {
                let outcome = SharesOutcome::WrongEpoch(route);
                self.outbox.refuse(boot, slot, outcome);
                continue;
            }
            self.handle_part(now, view, (boot, session), part, &mut lines);
        }
    }

    /// Call this after the replica has advanced, because slots, sessions, limits or the
    /// confirmation may have changed.
    pub fn handle_applied(&mut self, now: Mono, view: &View<'_>) {
        self.follow_routes(now, view);
        self.follow_limits(now, view);
        self.open_epochs(now, view);
    }

    /// Does the work that is due. Call this at [`Divider::next_due`] and [`Divider::next_upkeep`].
    pub fn handle_timeout(&mut self, now: Mono, view: &View<'_>) {
        self.handle_applied(now, view);
        self.future_epoch.forget(now);
        self.in_use.sweep(now);
        self.sweep(now);
        self.end_contacts(now, view);
        let misses = !self.slots.is_empty() && view.holds(now);
        self.liveness.call(now, view.ledger, &self.contacts, misses);
        for _ in 0..VISITS_MAX {
            let Some(account) = self.timers.due(now) else {
                break;
            };
            self.visit(now, view, &account);
        }
    }

    /// When the contacts and epochs next need a timeout, which may come 50 to 100 ms after the last one.
    #[must_use]
    pub fn next_upkeep(&self) -> Mono {
        match self.opened_at {
            Some(_) => self.contacts.due_at().min(self.liveness.due_at()),
            None => Mono(0),
        }
    }

    /// When the next account is due for a visit, or bare buckets are to be swept.
    #[must_use]
    pub fn next_due(&self) -> Option<Mono> {
        let due = [self.timers.next(), self.subjects.next_sweep()];
        due.into_iter().flatten().min()
    }

    /// Returns the next list of subjects for which there was no room. Send these before the messages
    /// of [`Divider::poll`], which tell the same checks to ask again.
    pub fn poll_no_room(&mut self) -> Option<NoRoom> {
        self.turned_away.pop()
    }

    /// Returns the next message to send to an edge.
    pub fn poll(&mut self) -> Option<Shares> {
        self.outbox.pop()
    }

    /// Returns the next command to propose to the ledger. It is safe if the proposal fails, and the
    /// reply can be ignored.
    pub fn poll_command(&mut self) -> Option<Command> {
        let attendance = || self.liveness.pop().map(Command::Attendance);
        self.to_hand_over.pop().or_else(attendance)
    }

    fn handle_part(
        &mut self,
        now: Mono,
        view: &View<'_>,
        (boot, session): (Boot, SessionId),
        part: &SlotDemand,
        lines: &mut usize,
    ) {
        let mut takes = |account: &AccountId| {
            let taken = *lines > 0 && account.slot() == part.slot;
            *lines = lines.saturating_sub(1);
            taken
        };
        let mut touched = BTreeSet::new();
        for line in part.lines.iter().filter(|line| takes(&line.account)) {
            if line.is_farewell() || line.is_return() {
                self.acknowledge_farewell(now, boot, (part.slot, part.epoch), line);
            }
            if self.hear(now, view, boot, line) {
                touched.insert(&line.account);
            }
        }
        for (account, ask) in part.unused.iter().filter(|(account, _)| takes(account)) {
            if self.take_back(now, view, account, (boot, *ask)) {
                self.counts.unused = self.counts.unused.saturating_add(1);
                touched.insert(account);
            }
        }
        // The next epoch may have opened without waiting for an absent edge, while this node's
        // confirmation is still valid. The asks of such an edge are ignored, and it will ask again.
        let mut is_present = self.liveness.hear(view.ledger, boot);
        planted!(absent_edge_served_when_it_asks, {
            is_present = true;
        });
        for ask in part
            .asks
            .iter()
            .filter(|ask| is_present && takes(&ask.account))
        {
            let answer = match self.allocation(now, view, &ask.account) {
                Ok(allocation) => {
                    touched.insert(&ask.account);
                    allocation.ask(now, boot, ask)
                }
                Err(Untracked::NoRoom) => {
                    self.turned_away.push(boot, &ask.account);
                    Some(AskAnswer {
                        number: ask.number,
                        retry_ms: Some(AskAnswer::ASK_AGAIN),
                        lacked: false,
                    })
                }
                Err(Untracked::NoLimit) => None,
            };
            if let Some(answer) = answer {
                self.answer(now, boot, (part.slot, part.epoch), answer);
            }
        }
        if let Some(rejoin) = &part.rejoin
            && let Some(contact) = self.contacts.live(now, boot)
            && rejoin.held.iter().all(|(account, _)| takes(account))
        {
            self.adopt(now, view, (boot, contact), (part.slot, part.epoch), rejoin);
            if rejoin.complete
                && let Some(state) = self.slots.get_mut(&part.slot)
            {
                state.note_rejoined(session);
                follow::open(&mut self.timers, now, view.ledger, state);
                self.inherit(now, view, part.slot);
            }
        }
        for account in touched {
            self.visit(now, view, account);
        }
    }

    /// Passes a line about an edge's demand to its account. Returns false if it was ignored.
    fn hear(&mut self, now: Mono, view: &View<'_>, boot: Boot, line: &DemandLine) -> bool {
        let account = &line.account;
        let known = self.find(account);
        if line.void && line.demand == 0 && known.is_none() {
            // The edge holds and wants nothing, and the account has no allocation.
            return false;
        }
        if account.names_a_caller()
            && !known.is_some_and(Allocation::has_shared)
            && !self.subjects.has_room_for_shares(account)
            && matches!((view.bounds)(account), Some(Bound::Rate { .. }))
        {
            // The subject's checks keep asking.
            return false;
        }
        match self.allocation(now, view, account) {
            Ok(allocation) => allocation.hear(now, boot, line),
            Err(Untracked::NoRoom) => {
                self.turned_away.push(boot, account);
                return false;
            }
            Err(Untracked::NoLimit) => return false,
        }
        true
    }

    /// Tells an edge that its share is back, so that it stops repeating its farewell or its return.
    fn acknowledge_farewell(
        &mut self,
        now: Mono,
        boot: Boot,
        place: (Slot, Epoch),
        line: &DemandLine,
    ) {
        let contact = self.contacts.live(now, boot).unwrap_or_default();
        let lines = self.outbox.lines(boot, place, contact);
        lines.shares.push(ShareLine {
            account: line.account.clone(),
            rev: line.rev,
            share: Share::NONE,
            brings: 0,
            used_up: false,
        });
    }

    /// Answers a rejoin. The shares that are adopted are bound to `contact` from now on.
    fn adopt(
        &mut self,
        now: Mono,
        view: &View<'_>,
        (boot, contact): (Boot, ContactNo),
        (slot, epoch): (Slot, Epoch),
        rejoin: &Rejoin,
    ) {
        let is_open = self
            .slots
            .get(&slot)
            .is_some_and(|state| state.opened.is_some());
        let mut held = Vec::with_capacity(rejoin.held.len());
        for (account, share) in &rejoin.held {
            let lives = if let Ok(allocation) = self.allocation(now, view, account) {
                allocation.adopt(now, (boot, contact), *share, is_open)
            } else {
                // This share is not tracked, and its limit may come back before it expires.
                if let Some(state) = self.slots.get_mut(&slot) {
                    state.open_by_time();
                }
                false
            };
            self.counts.adopted = self.counts.adopted.saturating_add(u64::from(lives));
            held.push((account.clone(), lives));
        }
        let rejoined = Rejoined {
            held,
            complete: rejoin.complete,
        };
        self.outbox.lines(boot, (slot, epoch), contact).rejoined = Some(rejoined);
    }

    fn find(&self, account: &AccountId) -> Option<&Allocation> {
        self.slots.get(&account.slot())?.accounts.get(account)
    }

    /// Does what is due for an account, and schedules its next visit.
    fn visit(&mut self, now: Mono, view: &View<'_>, account: &AccountId) {
        let slot = account.slot();
        let Some(state) = self.slots.get_mut(&slot) else {
            return;
        };
        let (gives, frees) = (state.opened.is_some() && view.holds(now), state.frees(now));
        let place = (slot, state.epoch);
        let is_early = state.is_beginning(now) || state.is_receiving(now, view.ledger, slot);
        let slow_rates_wait = state.is_beginning_for_slow_rates(now);
        let Some(allocation) = state.accounts.get_mut(account) else {
            return;
        };
        allocation.set_bound(now, (view.bounds)(account));
        if gives && !is_early {
            allocation.refund_lost_burst(now, view.ledger, account);
        }
        let is_beginning = is_early || (slow_rates_wait && allocation.starts_slowly());
        let mode = allocation.mode;
        let seen = allocation.visit(VisitInputs {
            now,
            contacts: &self.contacts,
            gives,
            is_beginning,
            frees,
            last_rev: &mut state.last_rev,
        });
        if allocation.mode != mode {
            self.counts.note(allocation.mode);
        }
        if let Some(results) = seen.line {
            let state = (allocation.lacking(now), allocation.edges().collect());
            self.replies.add(now, account, results, state);
        }
        let is_subject = account.names_a_caller();
        if !(is_subject && allocation.is_quiet(now) && self.make_bare(now, view, account)) {
            // An edge that stops wanting a subject's share may not say so.
            let look = is_subject.then(|| now.plus_ms(SUBJECT_IDLE_MS));
            self.schedule(
                account,
                seen.due.map(|due| look.into_iter().fold(due, Mono::min)),
            );
        }
        for (boot, contact, told) in seen.told {
            self.counts.shares = self.counts.shares.saturating_add(1);
            let line = told.line(account);
            self.outbox.lines(boot, place, contact).shares.push(line);
        }
        for (boot, answer) in seen.answers {
            if answer.retry_ms.is_some() && account.is_of_limiter() {
                self.replies.note_refusal(now, account, boot);
            }
            self.answer(now, boot, place, answer);
        }
    }

    /// Schedules the next visit to an allocation, or forgets it if there is none.
    fn schedule(&mut self, account: &AccountId, due: Option<Mono>) {
        let Some(state) = self.slots.get_mut(&account.slot()) else {
            return;
        };
        if let Some(allocation) = state.accounts.get_mut(account) {
            self.timers.put(account, allocation, due);
        }
        if due.is_none() && state.accounts.remove(account).is_some() {
            self.subjects.leave(account);
        }
    }

    fn answer(&mut self, now: Mono, boot: Boot, place: (Slot, Epoch), answer: AskAnswer) {
        match answer.retry_ms {
            None => self.counts.served = self.counts.served.saturating_add(1),
            Some(AskAnswer::ASK_AGAIN) => {}
            Some(_) => self.counts.refused = self.counts.refused.saturating_add(1),
        }
        let contact = self.contacts.live(now, boot).unwrap_or_default();
        self.outbox.lines(boot, place, contact).answers.push(answer);
    }
}
