//! The lessee is the edge's side of quota leases. It decides what to request from which issuer,
//! deposits grants into cells, and surrenders units.
//!
//! It does no I/O. The driver calls the `handle_*` methods and [`Lessee::observe`], and collects
//! the results from [`Lessee::poll`]. The driver also owns the cells, which are atomics in an edge
//! and plain numbers in the simulator. A grant always goes into the cell, never directly to a
//! waiting check.
//!
//! Three rules keep it safe:
//!
//! * An answer counts only if it matches the row's epoch and `lease_no`, and only by how much its
//!   total has grown.
//! * Units leave the cell before the message that surrenders them is sent. They go back only if no
//!   message ever mentioned them.
//! * A new epoch or a `stale` answer starts a new lease number. All totals restart from zero, and
//!   the units in the cell are declared as `carried`.

mod bundle;
mod observe;
mod row;
mod rows;
mod unanswered;
mod unsent;

use crate::base::ids::{Boot, Epoch, LeaseNo, NodeId, Revision, Slot, Units};
use crate::base::time::Mono;
use crate::model::account::AccountId;
use crate::planted::planted;
use crate::protocol::message::{
    AnswerLine, Held, LEASE_LINES_MAX, Lease, LeaseAnswer, LeaseLine, LeaseState, Recall, Route,
    SlotAnswer, SlotLease, SlotOutcome,
};
use bundle::Bundles;
use row::LeasedAccount;
use rows::LeasedAccounts;
use std::collections::{BTreeMap, VecDeque};
use unsent::Unsent;

/// The operations that the lessee needs from a cell. Checks may use the cell at the same time.
pub trait LesseeCell {
    /// Adds granted units.
    fn deposit(&self, units: Units);
    /// Removes at most `at_most` unused units, and returns how many it removed.
    fn withdraw(&self, at_most: Units) -> Units;
    /// The units that checks can spend.
    fn free(&self) -> Units;
    /// The units that were spent since the cell was created. This never decreases.
    fn used(&self) -> Units;
    /// An upper bound on the units that are neither spent nor withdrawn: the free units, plus those
    /// that running requests hold.
    fn held(&self) -> Units {
        self.free()
    }
    /// The units that the plan includes in the account's quota, or 0 if that is not known. The
    /// issuer's estimates then tell the size of the quota.
    fn included(&self) -> Units {
        0
    }
    /// The overage that the plan allows beyond the quota.
    fn overage_cap(&self) -> Units {
        0
    }
    /// Sets the refusal that a check gets at once if the cell has too few units. With `None`, such
    /// a check asks the issuer.
    fn set_refusal(&self, refusal: Option<Refusal>);
}

/// A remembered refusal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// What the issuer said: `NoneNow`, `NoneForGood` or `NoLimit`.
    pub state: LeaseState,
    /// When the refusal expires. `None` means that it lasts until the catalog changes.
    pub until: Option<Mono>,
    /// The smallest shortfall that is refused. A check that lacks fewer units asks the issuer. It
    /// includes the units that were surrendered since the refusal, and is 1 if nothing is left.
    pub need: Units,
}

impl Refusal {
    /// True if this refuses a check that needs `lacking` more units than the cell holds.
    #[must_use]
    pub fn refuses(&self, now: Mono, lacking: Units) -> bool {
        lacking >= self.need && self.until.is_none_or(|until| now < until)
    }
}

/// An action that the lessee's driver must carry out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LesseeOutput {
    /// Send a lease request to a node.
    Lease {
        /// The node that owns the slots.
        to: NodeId,
        /// The request.
        lease: Lease,
    },
    /// Send the answer to a recall. It must follow the lease requests that were returned before it.
    Held {
        /// The node.
        to: NodeId,
        /// The answer.
        held: Held,
    },
    /// This boot is fenced. The driver must reopen its session while it holds the journal's lock,
    /// or stop.
    Fenced,
}

/// What [`Lessee::let_go`] should do with an account.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// Checks may still spend from it.
    Kept,
    /// No check can spend from it, so its units are surrendered and the account is forgotten.
    LetGo,
    /// No check can spend from it and its window is over, so its units lapse without a message.
    Lapsed,
}

/// How soon rows that have a message but no known issuer are retried, unless a route arrives first.
const LOOK_AGAIN_MS: u64 = 1000;
/// How long a `none_now` is remembered.
const REFUSAL_MS: u64 = 1000;

/// Counts for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LesseeStats {
    /// Lease requests sent.
    pub leases: u64,
    /// Units that were granted and deposited.
    pub granted: Units,
    /// Units surrendered.
    pub surrendered: Units,
    /// How often a row got a new lease number because of a new epoch or a `stale` answer.
    pub redrawn: u64,
}

/// The state machine that leases quota units from issuers, for one edge. `C` is the driver's cell
/// type.
pub struct Lessee<C> {
    boot: Boot,
    last_lease_no: LeaseNo,
    /// The highest lease number under which a dropped row received grants. A late duplicate of a
    /// `Resolve`'s answer with this or a lower number is not accepted again.
    let_go_no: LeaseNo,
    rows: LeasedAccounts<C>,
    routes: BTreeMap<Slot, Route>,
    /// How many of those routes name each node.
    slots_of: BTreeMap<NodeId, usize>,
    /// For each slot that had a census, its epoch and the last lease number at that time. Grants of
    /// earlier epochs, and of `Resolve`s up to that number, may have been written off.
    counted: BTreeMap<Slot, (Epoch, LeaseNo)>,
    /// The accounts that have a message to send.
    unsent: Unsent,
    revision: Revision,
    /// When units were last requested ahead of demand.
    ahead_at: Option<Mono>,
    /// See [`Lessee::next_observation`].
    observe_at: Option<Mono>,
    /// True after [`Lessee::surrender_all`]. Units that still arrive are then surrendered at once.
    leaving: bool,
    outputs: VecDeque<LesseeOutput>,
    counts: LesseeStats,
}

impl<C: LesseeCell> Lessee<C> {
    /// The lessee of one boot of an edge, with no accounts and no routes.
    #[must_use]
    pub fn new(boot: Boot) -> Self {
        Self {
            boot,
            last_lease_no: LeaseNo(0),
            let_go_no: LeaseNo(0),
            rows: LeasedAccounts::new(),
            routes: BTreeMap::new(),
            slots_of: BTreeMap::new(),
            counted: BTreeMap::new(),
            unsent: Unsent::new(),
            revision: Revision::default(),
            ahead_at: None,
            observe_at: None,
            leaving: false,
            outputs: VecDeque::new(),
            counts: LesseeStats::default(),
        }
    }

    /// This edge's boot.
    #[must_use]
    pub fn boot(&self) -> Boot {
        self.boot
    }

    /// Counts since the start.
    #[must_use]
    pub fn counts(&self) -> LesseeStats {
        self.counts
    }

    /// The cell of an account, if it is open here.
    #[must_use]
    pub fn cell(&self, account: &AccountId) -> Option<&C> {
        self.rows.get(account).map(|row| &row.cell)
    }

    /// Every account open here, with its cell.
    pub fn cells(&self) -> impl Iterator<Item = (&AccountId, &C)> {
        self.rows.iter().map(|(account, row)| (account, &row.cell))
    }

    /// The owner of a slot, as far as this edge knows.
    #[must_use]
    pub fn route(&self, slot: Slot) -> Option<Route> {
        self.routes.get(&slot).copied()
    }

    /// The nodes that own a slot, as far as this edge knows.
    pub fn issuers(&self) -> impl Iterator<Item = NodeId> {
        let owners = self.slots_of.iter().filter(|(_, slots)| **slots > 0);
        owners.map(|(node, _)| *node)
    }

    /// Returns a new lease number for a `Resolve`. The rows that the `Resolve` opens use this
    /// number.
    pub fn draw(&mut self) -> LeaseNo {
        self.last_lease_no = self.last_lease_no.next();
        self.last_lease_no
    }

    /// Opens an account with the driver's cell. An account that is already open keeps its cell.
    ///
    /// Call this for every account that a `Resolve` named, before passing on the lease part of its
    /// answer. `resolved` is that `Resolve`'s lease number, which a row adopts if it has had no
    /// answer yet.
    pub fn open(&mut self, now: Mono, account: &AccountId, cell: C, resolved: Option<LeaseNo>) {
        if let Some(row) = self.rows.get_mut(account) {
            row.begin(now);
            if let Some(resolved) = resolved {
                row.offer(resolved);
            }
            return;
        }
        let counted = self.counted.get(&account.slot());
        let counted_no = counted.map_or(LeaseNo(0), |(_, lease_no)| *lease_no);
        let mut row = LeasedAccount::new(now, cell, self.let_go_no.max(counted_no));
        row.may_be_one_off = account.names_a_caller();
        if let Some(resolved) = resolved {
            row.offer(resolved);
        }
        self.rows.insert(account.clone(), row);
    }

    /// Closes the accounts that no check can spend from any more, as `fate` reports, and returns
    /// how many were dropped.
    ///
    /// Their units are surrendered, and each row is dropped once the issuer has closed it. Accounts
    /// whose window is over are dropped at once. The lessee thus keeps only the accounts of callers
    /// that the driver keeps, and others for one more round trip. Call this as often as
    /// [`Lessee::observe`], after collecting usage.
    pub fn let_go(&mut self, mut fate: impl FnMut(&AccountId, &C) -> Fate) -> usize {
        let mut dropped: usize = 0;
        let mut idle = Vec::new();
        let (let_go_no, unsent) = (&mut self.let_go_no, &mut self.unsent);
        self.rows.retain(|account, row| {
            match fate(account, &row.cell) {
                Fate::Lapsed => unsent.remove(account),
                Fate::LetGo if !row.is_closing() && row.unbound() && row.cell.free() == 0 => {}
                Fate::LetGo if !row.is_closing() => {
                    idle.push(account.clone());
                    return true;
                }
                Fate::Kept | Fate::LetGo => return true,
            }
            *let_go_no = row.taken().max(*let_go_no);
            dropped = dropped.saturating_add(1);
            false
        });
        for account in idle {
            self.surrender_account(&account);
        }
        dropped
    }

    /// Opens the account `next`, which follows `before` in the window that begins at `start`. It
    /// requests units for the demand that `before` had, so that no check waits when the window
    /// begins.
    pub fn open_next(&mut self, before: &AccountId, next: &AccountId, cell: C, start: Mono) {
        let Some(demand_profile) = self.rows.get(before).map(LeasedAccount::demand_profile) else {
            return;
        };
        planted!(rest_carried_into_the_next_window, {
            if let Some(row) = self.rows.get(before) {
                cell.deposit(row.cell.withdraw(Units::MAX));
            }
        });
        // The account does not count as idle before its window begins.
        self.open(start, next, cell, None);
        planted!(next_window_opened_without_units, {
            self.bound_row(next);
            return;
        });
        if let Some(row) = self.bound_row(next)
            && row.request_ahead(demand_profile)
        {
            self.unsent.insert(next.clone(), Mono(0));
        }
    }

    /// The row of an account, with an opening started if it has none. Returns `None` while the
    /// issuer is unknown.
    fn bound_row(&mut self, account: &AccountId) -> Option<&mut LeasedAccount<C>> {
        let row = self.rows.get_mut(account)?;
        if row.unbound() {
            let epoch = self.routes.get(&account.slot())?.epoch;
            if !row.bind_resolved(epoch) {
                self.last_lease_no = self.last_lease_no.next();
                row.bind_new(self.last_lease_no, epoch);
            }
        }
        Some(row)
    }

    /// Asks for more units, because a check found fewer than `need` in the cell.
    pub fn handle_want(&mut self, now: Mono, account: &AccountId, need: Units) {
        if let Some(row) = self.bound_row(account)
            && row.want(now, need)
            && let Some(at) = row.due_at()
        {
            self.unsent.insert(account.clone(), at);
        }
    }

    /// Stops asking for units of an account for which its issuer has no room.
    pub fn handle_no_room(&mut self, account: &AccountId) {
        if let Some(row) = self.rows.get_mut(account) {
            row.stop_waiting();
            if row.due_at().is_none() {
                self.unsent.remove(account);
            }
        }
    }

    /// Handles the slot table or a part of it, and ignores epochs that are not newer than the known
    /// ones. The rows of a slot with a new epoch get new lease numbers, and carry the units in
    /// their cells.
    pub fn handle_routes(&mut self, now: Mono, routes: &[Route]) {
        for route in routes {
            let known = self
                .routes
                .get(&route.slot)
                .map_or(Epoch(0), |known| known.epoch);
            if route.epoch > known {
                let before = self.routes.insert(route.slot, *route);
                if let Some((node, _)) = before.and_then(|before| before.owner) {
                    let slots = self.slots_of.entry(node).or_default();
                    *slots = slots.saturating_sub(1);
                }
                if let Some((node, _)) = route.owner {
                    let slots = self.slots_of.entry(node).or_default();
                    *slots = slots.saturating_add(1);
                }
                self.renumber_slot(now, route);
            }
        }
    }

    fn renumber_slot(&mut self, now: Mono, route: &Route) {
        for (account, row) in self.rows.of_slot_mut(route.slot) {
            if row.unbound() {
                continue;
            }
            self.last_lease_no = self.last_lease_no.next();
            self.counts.redrawn = self.counts.redrawn.saturating_add(1);
            match row.follow(now, self.boot, (self.last_lease_no, route.epoch)) {
                Some(at) => self.unsent.insert(account.clone(), at),
                None => self.unsent.remove(account),
            }
        }
        if self.leaving {
            let accounts = self.rows.of_slot_mut(route.slot);
            let accounts: Vec<AccountId> = accounts.map(|(account, _)| account.clone()).collect();
            for account in accounts {
                self.surrender_if_leaving(&account);
            }
        }
    }

    /// Handles a new revision of the catalog, which ends all refusals that are based on an older
    /// one.
    pub fn handle_revision(&mut self, revision: Revision) {
        if revision > self.revision {
            self.revision = revision;
            for (_, row) in self.rows.iter_mut() {
                row.forget_refusal_below(revision);
                row.forget_remaining();
            }
        }
    }

    /// Handles an issuer's answer or update. `from` is the node at the other end of the connection.
    pub fn handle_answer(&mut self, now: Mono, from: (NodeId, Boot), answer: &LeaseAnswer) {
        if answer.boot != self.boot {
            return;
        }
        for part in &answer.slots {
            self.handle_slot_answer(now, from, answer.revision, part);
        }
    }

    /// Handles the part of a [`LeaseAnswer`] or of a `Resolve`'s answer that concerns one slot.
    pub fn handle_slot_answer(
        &mut self,
        now: Mono,
        from: (NodeId, Boot),
        revision: Revision,
        part: &SlotAnswer,
    ) {
        match &part.outcome {
            SlotOutcome::Fenced => self.outputs.push_back(LesseeOutput::Fenced),
            SlotOutcome::WrongEpoch(route) => self.handle_routes(now, &[*route]),
            SlotOutcome::Lines { epoch, lines } => {
                // A node that answers for an epoch owns it, so this may be the first news of a
                // takeover.
                let route = Route {
                    slot: part.slot,
                    epoch: *epoch,
                    owner: Some(from),
                };
                self.handle_routes(now, &[route]);
                if self
                    .route(part.slot)
                    .is_some_and(|known| known.epoch > *epoch)
                {
                    let counted = self.counted.get(&part.slot);
                    if counted.is_some_and(|(counted, _)| epoch < counted) {
                        return;
                    }
                    for line in lines {
                        if let Some(row) = self.rows.get_mut(&line.account) {
                            row.note_unadopted_resolve(*epoch, line.lease_no, true);
                        }
                        self.take_late_grant(*epoch, line);
                    }
                    return;
                }
                for line in lines {
                    self.handle_line(now, *epoch, revision, line);
                }
            }
        }
    }

    fn take_late_grant(&mut self, epoch: Epoch, line: &AnswerLine) {
        let row = self.rows.get_mut(&line.account);
        let granted = row.map_or(0, |row| row.take_late_grant(epoch, line));
        self.counts.granted = self.counts.granted.saturating_add(granted);
        self.surrender_if_leaving(&line.account);
    }

    /// Surrenders units that arrived after [`Self::surrender_all`].
    fn surrender_if_leaving(&mut self, account: &AccountId) {
        let cell_is_empty = self.cell(account).is_none_or(|cell| cell.free() == 0);
        if self.leaving && !cell_is_empty {
            self.surrender_account(account);
        }
    }

    fn handle_line(&mut self, now: Mono, epoch: Epoch, revision: Revision, line: &AnswerLine) {
        let Some(row) = self.rows.get_mut(&line.account) else {
            return;
        };
        row.note_last_answer(epoch, line);
        row.note_unadopted_resolve(epoch, line.lease_no, false);
        if !row.takes(epoch, line.lease_no) {
            return self.take_late_grant(epoch, line);
        }
        let granted = row.take_grant(line.granted_total);
        self.counts.granted = self.counts.granted.saturating_add(granted);
        row.note_surrender_taken(line.surrendered_total);
        if revision >= self.revision {
            row.note_remaining(line.remaining);
        }
        match line.state {
            LeaseState::Granted => row.set_refusal(None, revision),
            LeaseState::Pending | LeaseState::Recalling => {
                row.note_pending_need(now, line.need_total);
            }
            LeaseState::NoneNow => {
                if let Some(need) = row.refused_need(line) {
                    let refusal = Refusal {
                        state: line.state,
                        until: Some(now.plus_ms(REFUSAL_MS)),
                        need,
                    };
                    self.refuse(&line.account, refusal, revision);
                }
            }
            LeaseState::NoneForGood | LeaseState::NoLimit => {
                let refusal = Refusal {
                    state: line.state,
                    until: None,
                    need: 1,
                };
                self.refuse(&line.account, refusal, revision);
            }
            LeaseState::Closed => row.close(),
            LeaseState::Stale => self.renumber_row(now, &line.account, epoch),
        }
        self.surrender_if_leaving(&line.account);
        match self.rows.get(&line.account).and_then(LeasedAccount::due_at) {
            Some(at) => self.unsent.insert(line.account.clone(), at),
            None => self.unsent.remove(&line.account),
        }
    }

    fn renumber_row(&mut self, now: Mono, account: &AccountId, epoch: Epoch) {
        let Some(row) = self.rows.get_mut(account) else {
            return;
        };
        self.last_lease_no = self.last_lease_no.next();
        self.counts.redrawn = self.counts.redrawn.saturating_add(1);
        if row.renumber(self.last_lease_no, epoch) {
            self.unsent.insert(account.clone(), now);
        } else {
            self.unsent.remove(account);
        }
    }

    /// Remembers a refusal, unless it is based on an older catalog than this edge knows. In that
    /// case the row keeps waiting, and asks again with back-off until the issuer has caught up.
    fn refuse(&mut self, account: &AccountId, refusal: Refusal, revision: Revision) {
        let mut known = self.revision;
        planted!(none_for_good_remembered_across_a_raise, {
            known = revision;
        });
        let Some(row) = self.rows.get_mut(account) else {
            return;
        };
        if revision >= known {
            // A check that needs fewer units than were refused keeps waiting.
            if !(1..refusal.need).contains(&row.lacks()) {
                row.stop_waiting();
            }
            row.set_refusal(Some(refusal), revision);
        }
    }

    /// Handles a recall, which asks for idle units. A count or census only asks what the edge
    /// holds.
    pub fn handle_recall(&mut self, now: Mono, from: (NodeId, Boot), recall: &Recall) {
        self.handle_recall_with(now, from, recall, |_| 0);
    }

    /// Works like [`Self::handle_recall`], and adds `unsettled` to the answer to a census or a
    /// count. That is the account's usage which the ledger has not acknowledged, and which would
    /// otherwise look lost. It is read after the cell, so that no running check is missed.
    pub fn handle_recall_with(
        &mut self,
        now: Mono,
        from: (NodeId, Boot),
        recall: &Recall,
        unsettled: impl FnOnce(Option<&C>) -> Units,
    ) {
        let route = Route {
            slot: recall.slot,
            epoch: recall.epoch,
            owner: Some(from),
        };
        self.handle_routes(now, &[route]);
        let (mut held, mut surrenders, mut unanswered_surrender) = (0, false, None);
        let (mut lease_no, mut granted_seen) = (LeaseNo(0), 0);
        let current = self
            .routes
            .get(&recall.slot)
            .is_some_and(|r| r.epoch == recall.epoch);
        let is_census = recall.keep == Recall::CENSUS;
        let only_counts = is_census || recall.keep == Recall::COUNT;
        if is_census {
            // A row that is opened later must not accept the grants of an earlier `Resolve`.
            let counted = self.counted.entry(recall.slot).or_default();
            *counted = (recall.epoch.max(counted.0), self.last_lease_no);
        }
        if let Some(row) = self.rows.get_mut(&recall.account)
            && current
        {
            if is_census {
                row.prepare_census(self.last_lease_no);
            }
            if only_counts {
                held = row.surrendered_unconfirmed(recall.epoch);
                unanswered_surrender = row.unanswered_surrender(recall.epoch, &recall.account);
            } else {
                if row.needs_new_opening() {
                    self.last_lease_no = self.last_lease_no.next();
                    row.renumber(self.last_lease_no, recall.epoch);
                }
                let units = row.surrender_idle(now, recall.keep);
                self.counts.surrendered = self.counts.surrendered.saturating_add(units);
                surrenders = units > 0;
            }
            held = held.saturating_add(row.cell.held());
            (lease_no, granted_seen) = row.seen();
        }
        if only_counts {
            held = held.saturating_add(unsettled(self.cell(&recall.account)));
        }
        if surrenders {
            self.send_now(now, from.0, recall);
        }
        let held = Held {
            boot: self.boot,
            number: recall.number,
            account: recall.account.clone(),
            held,
            lease_no,
            granted_seen,
        };
        self.outputs
            .push_back(LesseeOutput::Held { to: from.0, held });
        if let Some(line) = unanswered_surrender {
            self.send_line(from.0, recall, line);
        }
    }

    fn send_now(&mut self, now: Mono, to: NodeId, recall: &Recall) {
        let Some(row) = self.rows.get_mut(&recall.account) else {
            return;
        };
        let line = row.line(now, &recall.account);
        if let Some(at) = row.due_at() {
            // The line is repeated until it is answered.
            self.unsent.insert(recall.account.clone(), at);
        }
        self.send_line(to, recall, line);
    }

    fn send_line(&mut self, to: NodeId, recall: &Recall, line: LeaseLine) {
        let lines = vec![line];
        let slots = vec![SlotLease {
            slot: recall.slot,
            epoch: recall.epoch,
            lines,
        }];
        self.outputs.push_back(LesseeOutput::Lease {
            to,
            lease: Lease {
                boot: self.boot,
                slots,
            },
        });
    }

    /// Returns the next action for the driver. Unanswered requests are repeated with back-off, so
    /// call this after every input, and every 10 to 50 ms while [`Self::is_waiting`] is true.
    pub fn poll(&mut self, now: Mono) -> Option<LesseeOutput> {
        if let Some(output) = self.outputs.pop_front() {
            return Some(output);
        }
        self.collect(now);
        self.outputs.pop_front()
    }

    /// True if any request is waiting for an answer.
    #[must_use]
    pub fn is_waiting(&self) -> bool {
        !self.unsent.is_empty()
    }

    /// Puts the lines that are due into as few `Lease` messages as their size limits allow.
    fn collect(&mut self, now: Mono) {
        if !self.unsent.is_due(now) {
            return;
        }
        let mut bundles = Bundles::new(self.boot);
        let mut due = Vec::new();
        // A row whose issuer is unknown is tried again when a route arrives, or at this time.
        let mut next = now.plus_ms(LOOK_AGAIN_MS);
        for account in self.unsent.iter() {
            match self.rows.get(account).and_then(LeasedAccount::due_at) {
                Some(at) if at <= now => due.push(account.clone()),
                Some(at) => next = next.min(at),
                None => {}
            }
        }
        let messages = u64::try_from(due.len().div_ceil(LEASE_LINES_MAX)).unwrap_or(u64::MAX);
        for account in due {
            let slot = account.slot();
            let Some(Route {
                epoch,
                owner: Some((node, _)),
                ..
            }) = self.route(slot)
            else {
                continue;
            };
            let Some(row) = self.rows.get_mut(&account) else {
                continue;
            };
            if row.bound_to() == Some(epoch) {
                bundles.add(node, (slot, epoch), row.line(now, &account));
                next = next.min(row.wait_for_answer(now, messages));
            }
        }
        self.unsent.be_quiet_until(next);
        for (to, lease) in bundles.close() {
            self.counts.leases = self.counts.leases.saturating_add(1);
            self.outputs.push_back(LesseeOutput::Lease { to, lease });
        }
    }

    /// Surrenders all units for a graceful shutdown, including those that arrive later. The driver
    /// must stop its checks first.
    pub fn surrender_all(&mut self) {
        self.leaving = true;
        let accounts: Vec<AccountId> = self
            .rows
            .iter()
            .map(|(account, _)| account.clone())
            .collect();
        for account in accounts {
            self.surrender_account(&account);
        }
    }

    fn surrender_account(&mut self, account: &AccountId) {
        let Some(row) = self.rows.get_mut(account) else {
            return;
        };
        let epoch = self.routes.get(&account.slot()).map(|route| route.epoch);
        if let Some(epoch) = epoch
            && row.needs_new_opening()
        {
            self.last_lease_no = self.last_lease_no.next();
            row.renumber(self.last_lease_no, epoch);
        }
        let units = row.surrender_everything();
        self.counts.surrendered = self.counts.surrendered.saturating_add(units);
        if let Some(at) = row.due_at() {
            self.unsent.insert(account.clone(), at);
        }
    }

    /// True if all cells are empty and every surrender has been confirmed.
    #[must_use]
    pub fn surrendered_everything(&self) -> bool {
        self.unsent.is_empty() && self.rows.iter().all(|(_, row)| row.cell.free() == 0)
    }

    /// Continues under a new boot that the ledger has given to this process. The cells are kept,
    /// and every row gets a new lease number. The process must still hold its journal's lock.
    pub fn handle_new_boot(&mut self, now: Mono, boot: Boot) {
        self.boot = boot;
        // A pending `Fenced` concerns the previous boot, and must not end this one.
        self.outputs
            .retain(|output| *output != LesseeOutput::Fenced);
        let accounts: Vec<AccountId> = self
            .rows
            .iter()
            .map(|(account, _)| account.clone())
            .collect();
        for account in accounts {
            if let Some(epoch) = self.rows.get(&account).and_then(LeasedAccount::bound_to) {
                self.renumber_row(now, &account, epoch);
            }
            self.surrender_if_leaving(&account);
        }
    }
}
