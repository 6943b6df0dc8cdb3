//! The sharer is the edge's side of rates and permits. It decides which shares the cells may use
//! and until when, reports demand to issuers, and asks an issuer about single checks when a cell is
//! empty. See `docs/internals/rates.md`.
//!
//! It does no I/O, and runs beside [`crate::quota::lessee`]. The driver calls the `handle_*`
//! methods and [`Sharer::observe`], and collects the results from [`Sharer::poll`]. The driver also
//! owns the cells, which are atomics in an edge and plain numbers in the simulator.
//!
//! Three rules keep it safe:
//!
//! * A share's lifetime counts from the sending of the last keepalive that got a confirmed answer
//!   (`contact.rs`).
//! * A share is bound to the contact and the epoch that granted it, and ends permanently with that
//!   contact (`slot.rs`).
//! * The edge declares all its shares to a new issuer before that issuer grants anything
//!   ([`Sharer::handle_routes`]).
//!
//! The issuer's side is [`crate::shares::divider`].

mod answers;
mod asks;
mod burstiness;
mod contact;
mod demand_estimator;
mod demands;
mod farewell;
mod observe;
mod outbox;
mod refusals;
mod rerouting;
mod row;
mod slot;
mod subject;

pub use asks::{AskEnd, Refused};

use crate::base::digest::hash64;
use crate::base::frequent::Frequent;
use crate::base::ids::{AskNo, Boot, Epoch, NodeId, Rev, Slot, Units};
use crate::base::time::Mono;
use crate::model::account::AccountId;
use crate::model::share::Share;
use crate::planted::planted;
use crate::protocol::message::{Demand, Route, Standing};
use crate::shares::drift::Stood;
use asks::WaitingChecks;
use contact::{Heard, NodeContact};
use outbox::SharerOutbox;
use rerouting::Rerouting;
use row::SharedAccount;
use slot::SlotState;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// An expiry time that many shares have in common, so that one update extends them all.
pub trait Deadline: Clone {
    /// Creates a deadline that expires at `until`.
    fn new(until: Mono) -> Self;
    /// Moves the expiry to `until`, but never to an earlier time.
    fn extend(&self, until: Mono);
    /// The expiry time. A check at or after it finds no units.
    fn until(&self) -> Mono;
}

/// The operations that the sharer needs from a cell. Checks may use the cell concurrently.
pub trait SharerCell {
    /// The type of deadline that the cell's share is bound to.
    type Deadline: Deadline;
    /// Replaces the cell's share. The cell keeps its units up to the new cap and gains `brings`
    /// more. A higher cap alone adds no units. Permits in use stay in use and count against the new
    /// share. Returns the whole units of a rate that did not fit under the new cap, which no check
    /// has used or ever will.
    fn replace(&self, now: Mono, share: Share, brings: Units, deadline: &Self::Deadline) -> Units;
    /// Removes the share and all units permanently. Permits stay in use until their requests end.
    fn void(&self);
    /// The total units that checks have requested, whether or not they passed. It never decreases.
    fn wanted(&self) -> Units;
    /// Permits in use; `None` for a rate.
    fn in_use(&self) -> Option<Units>;
    /// True if the share of a rate has the units for a check of this cost.
    fn covers(&self, _cost: Units) -> bool {
        false
    }
}

/// An action that the driver must carry out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SharerOutput {
    /// Send a message to a node.
    Demand {
        /// The node that owns the slots.
        to: NodeId,
        /// The message.
        demand: Demand,
    },
    /// Complete a waiting check.
    Asked {
        /// The number that the check waits under.
        ask: AskNo,
        /// The result.
        end: AskEnd,
    },
    /// This boot is fenced. The driver must reopen its session, holding the journal's lock, or
    /// stop.
    Fenced,
}

/// What happens to a check that found too few units in its cell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Want {
    /// The check waits for [`SharerOutput::Asked`] with this number, for at most
    /// [`Sharer::ask_ttl_ms`].
    Waits(AskNo),
    /// The limit has too few units.
    Refused(Refused),
    /// The account is not open here, or its slot has no issuer.
    Unknown,
}

/// Counts for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SharerStats {
    /// Shares received.
    pub shares: u64,
    /// Asks sent to issuers.
    pub asks: u64,
    /// Permits that were still in use when their share ended.
    pub overrun: Units,
    /// Times that a node's clock or this edge's clock stopped, as on a paused machine. This should
    /// raise an alarm.
    pub clocks_differed: u64,
    /// The highest value that [`Sharer::round_trip_ms`] has had.
    pub longest_round_trip_ms: u64,
}

/// The state machine that holds one edge's shares of rates and permits. `C` is the driver's cell
/// type.
pub struct Sharer<C: SharerCell> {
    boot: Boot,
    contacts: BTreeMap<NodeId, NodeContact>,
    /// The log index up to which the slot table is complete.
    routes_index: u64,
    rerouting: Rerouting,
    slots: BTreeMap<Slot, SlotState<C>>,
    /// Accounts with a change to report to their issuer.
    unsent: BTreeSet<AccountId>,
    /// The number of the last tick, at which changes that are not urgent were reported.
    tick: u64,
    /// See [`Sharer::is_still`].
    is_still: bool,
    /// See [`Sharer::next_return`].
    next_return: Mono,
    /// The earliest time at which a rejoin may be due.
    rejoin_at: Option<Mono>,
    asks: WaitingChecks,
    /// Counts the checks of quiet subjects, whose accounts are open only while a check waits.
    frequent: Frequent,
    /// This is set once the edge shuts down.
    farewells: Option<farewell::Farewells>,
    outbox: SharerOutbox,
    outputs: VecDeque<SharerOutput>,
    counts: SharerStats,
}

impl<C: SharerCell> Sharer<C> {
    /// The sharer of one boot of an edge, with no accounts and no routes.
    #[must_use]
    pub fn new(boot: Boot) -> Self {
        Self {
            boot,
            contacts: BTreeMap::new(),
            routes_index: 0,
            rerouting: Rerouting::default(),
            slots: BTreeMap::new(),
            unsent: BTreeSet::new(),
            tick: 0,
            is_still: true,
            next_return: Mono(u64::MAX),
            rejoin_at: None,
            asks: WaitingChecks::default(),
            frequent: Frequent::default(),
            farewells: None,
            outbox: SharerOutbox::default(),
            outputs: VecDeque::new(),
            counts: SharerStats::default(),
        }
    }

    /// Counts since the start.
    #[must_use]
    pub fn counts(&self) -> SharerStats {
        self.counts
    }

    /// The round trip to the most distant node that this edge is in contact with.
    #[must_use]
    pub fn round_trip_ms(&self) -> u64 {
        self.asks.round_trip_ms
    }

    /// How long a check waits for the answer to an ask.
    #[must_use]
    pub fn ask_ttl_ms(&self) -> u64 {
        self.asks.ttl_ms()
    }

    /// The cell of an account, if it is open here.
    #[must_use]
    pub fn cell(&self, account: &AccountId) -> Option<&C> {
        let row = self.slots.get(&account.slot())?.rows.get(account)?;
        Some(&row.cell)
    }

    /// The revision of the newest share of an account, if it is open here.
    #[must_use]
    pub fn share_rev(&self, account: &AccountId) -> Option<Rev> {
        let row = self.slots.get(&account.slot())?.rows.get(account)?;
        Some(row.rev())
    }

    /// Every open account with its cell.
    pub fn cells(&self) -> impl Iterator<Item = (&AccountId, &C)> {
        let rows = self.slots.values().flat_map(|state| &state.rows);
        rows.map(|(account, row)| (account, &row.cell))
    }

    /// Like [`Sharer::cells`], without the rates of quiet subjects.
    pub fn shared_cells(&self) -> impl Iterator<Item = (&AccountId, &C)> {
        let rows = self.slots.values().flat_map(|state| &state.rows);
        let rows = rows.filter(|(_, row)| !row.is_quiet());
        rows.map(|(account, row)| (account, &row.cell))
    }

    /// True if this is the rate of a user or an address that is busy enough for a share.
    #[must_use]
    pub fn is_busy_subject(&self, account: &AccountId) -> bool {
        let state = self.slots.get(&account.slot());
        let row = state.and_then(|state| state.rows.get(account));
        row.is_some_and(SharedAccount::is_busy_subject)
    }

    /// Opens an account with the driver's cell. An account that is already open keeps its cell.
    pub fn open(&mut self, now: Mono, account: &AccountId, cell: C) {
        let slot = account.slot();
        let unowned = Route {
            slot,
            epoch: Epoch(0),
            owner: None,
        };
        let state = self
            .slots
            .entry(slot)
            .or_insert_with(|| SlotState::new(now, unowned));
        let rev = state.dropped(Rev(0));
        state
            .rows
            .entry(account.clone())
            .or_insert_with(|| SharedAccount::new(now, account, cell, rev));
    }

    /// Closes the accounts for which `unused` returns true, and returns how many there were. Its last
    /// argument says whether the account is that of a [busy subject](Self::is_busy_subject).
    pub fn let_go(
        &mut self,
        now: Mono,
        mut unused: impl FnMut(&AccountId, &C, bool) -> bool,
    ) -> usize {
        let mut dropped = Vec::new();
        for state in self.slots.values_mut() {
            let gone = state.rows.iter().filter(|(account, row)| {
                unused(account, &row.cell, row.is_busy_subject()) && !row.is_returning
            });
            let gone: Vec<AccountId> = gone.map(|(account, _)| account.clone()).collect();
            for account in gone {
                let Some(mut row) = state.rows.remove(&account) else {
                    continue;
                };
                state.dropped(row.rev());
                let held = row.holds(now);
                row.void();
                dropped.push((account, held));
            }
        }
        let count = dropped.len();
        for (account, held) in dropped {
            self.unsent.remove(&account);
            if held {
                self.send_void(&account);
            }
        }
        count
    }

    /// Records a check that found too few units in its cell and does not wait. The issuer is told
    /// of the demand, but is not asked to serve this check.
    pub fn handle_lack(&mut self, now: Mono, account: &AccountId, cost: Units) {
        let state = self.slots.get_mut(&account.slot());
        let row = state.and_then(|state| state.rows.get_mut(account));
        if row.is_some_and(|row| row.note_lack(now, cost, false)) {
            self.unsent.insert(account.clone());
        }
    }

    /// Handles a check that found too few units in its cell and is willing to wait.
    pub fn handle_want(&mut self, now: Mono, account: &AccountId, cost: Units) -> Want {
        let state = self.slots.get_mut(&account.slot());
        let has_owner = state.as_ref().is_some_and(|state| state.owner().is_some());
        let Some(row) = state.and_then(|state| state.rows.get_mut(account)) else {
            return Want::Unknown;
        };
        if let Some(subject) = row.subject.as_mut().filter(|it| it.is_quiet())
            && self.frequent.note(now, hash64(account))
        {
            subject.note_busy(now);
        }
        if row.note_lack(now, cost, true) {
            self.unsent.insert(account.clone());
        }
        if !has_owner {
            return Want::Unknown;
        }
        if let Some(refused) = row.refuses(now, cost) {
            row.refusals.note(now);
            return Want::Refused(refused);
        }
        let number = self.asks.draw(now, account, cost, row.rev());
        row.ask_queue.allow_for(now, self.asks.round_trip_ms);
        row.ask_queue.push(number, cost);
        self.ask_next(now, account);
        Want::Waits(number)
    }

    /// Ends the waiting checks of an account for which its issuer has no room. They look again.
    pub fn handle_no_room(&mut self, account: &AccountId) {
        let state = self.slots.get_mut(&account.slot());
        let row = state.and_then(|state| state.rows.get_mut(account));
        for ask in row.map(|row| row.ask_queue.take_all()).unwrap_or_default() {
            self.asks.end(ask);
            let end = AskEnd::LookAgain;
            self.outputs.push_back(SharerOutput::Asked { ask, end });
        }
    }

    /// Forgets the issuer's last refusal of an account, because its bucket was refilled.
    pub fn handle_refilled(&mut self, account: &AccountId) {
        let state = self.slots.get_mut(&account.slot());
        if let Some(row) = state.and_then(|state| state.rows.get_mut(account)) {
            row.ask_queue.forget_refusal();
        }
    }

    /// Handles a node's answer to a keepalive. `now` must be read after the answer was received.
    pub fn handle_standing(
        &mut self,
        now: Mono,
        (node, boot): (NodeId, Boot),
        standing: &Standing,
    ) {
        if standing.boot != self.boot {
            return;
        }
        let contact = self
            .contacts
            .entry(node)
            .or_insert_with(|| NodeContact::new(boot));
        if boot < contact.boot {
            return;
        }
        if boot > contact.boot {
            *contact = NodeContact::new(boot);
        }
        let heard = contact.hear(now, standing, self.routes_index);
        let number = contact.number;
        match heard {
            Heard::Nothing => {}
            Heard::Lives(until) => {
                planted!(keepalive_extends_a_lost_slot, {
                    for state in self.slots.values_mut() {
                        state.extend(now, number, until);
                    }
                    return;
                });
                let theirs = |state: &&mut SlotState<C>| state.route.owner == Some((node, boot));
                for state in self.slots.values_mut().filter(theirs) {
                    state.extend(now, number, until);
                }
            }
            Heard::Stood(stood) => {
                self.counts.clocks_differed = self.counts.clocks_differed.saturating_add(1);
                if stood == Stood::This {
                    // Every deadline measured by this clock is too late.
                    self.void_all();
                    self.contacts.clear();
                }
            }
        }
        let living = self
            .contacts
            .values()
            .filter(|it| it.lives_until(now).is_some());
        if let Some(round_trip_ms) = living.filter_map(NodeContact::round_trip_ms).max() {
            self.asks.round_trip_ms = round_trip_ms;
            self.counts.longest_round_trip_ms =
                self.counts.longest_round_trip_ms.max(round_trip_ms);
        }
    }

    /// Applies a route if its epoch is newer than the known one.
    fn handle_route(&mut self, now: Mono, route: Route) {
        let state = self
            .slots
            .entry(route.slot)
            .or_insert_with(|| SlotState::new(now, route));
        if route.epoch > state.route.epoch {
            for (ask, account) in self.asks.end_slot(route.slot) {
                // A check that never left the queue has not been failed by any issuer.
                let end = match state.rows.get(&account) {
                    Some(row) if row.cell.in_use().is_none() && !row.ask_queue.was_asked(ask) => {
                        AskEnd::LookAgain
                    }
                    _ => AskEnd::Unanswered,
                };
                self.outputs.push_back(SharerOutput::Asked { ask, end });
            }
            state.handle_route(now, route);
        }
        if state.rejoin_at == Some(now) {
            self.rejoin_at = Some(now);
        }
    }

    /// Returns the next action. Call this after every input, and every 10 to 50 ms while checks are
    /// waiting.
    pub fn poll(&mut self, now: Mono) -> Option<SharerOutput> {
        if self.outputs.is_empty() {
            self.expire_asks(now);
            self.apply_routes(now);
            self.rejoin(now);
            self.send_demands(now);
            self.send_farewells(now);
            let demands = self.outbox.take(self.boot);
            self.outputs
                .extend(demands.map(|(to, demand)| SharerOutput::Demand { to, demand }));
        }
        self.outputs.pop_front()
    }

    /// Whether checks wait for an answer.
    #[must_use]
    pub fn is_waiting(&self) -> bool {
        !self.asks.is_empty()
    }

    /// Drops all shares, because the ledger gave this process a new boot.
    pub fn handle_new_boot(&mut self, now: Mono, boot: Boot) {
        self.boot = boot;
        // This was about the previous boot, and would make the driver abandon the new one.
        self.outputs
            .retain(|output| *output != SharerOutput::Fenced);
        self.contacts.clear();
        self.void_all();
        for state in self.slots.values_mut() {
            state.handle_route(now, state.route);
        }
        for ask in self.asks.end_all() {
            let end = AskEnd::Unanswered;
            self.outputs.push_back(SharerOutput::Asked { ask, end });
        }
        self.rejoin_at = Some(now);
    }

    /// Drops every share.
    fn void_all(&mut self) {
        for row in self
            .slots
            .values_mut()
            .flat_map(|state| state.rows.values_mut())
        {
            let overrun = row.void();
            self.counts.overrun = self.counts.overrun.saturating_add(overrun);
        }
    }
}
