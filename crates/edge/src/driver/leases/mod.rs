//! [`Leases`]: gets the units of quotas from their issuers into the cells.
//!
//! A lease takes these steps, in the order of the methods below:
//!
//! 1. A check finds too few units in a cell and waits (`handle/slow_path.rs`). [`Leases::want`] tells
//!    the lessee what it needs.
//! 2. [`Leases::pump`] sends the lessee's request to the issuer. The lessee also asks by itself, when
//!    [`Leases::observe`] finds that a cell is running low.
//! 3. [`Leases::handle_answer`] has the lessee put the granted units into the cell, and wakes the
//!    checks that they cover. Those try again and take the units.
//! 4. A pass gives the used units to the reporter, and calls [`Leases::note_reported`].
//! 5. Unused units go back after a recall, when no caller refers to their account any more, or at a
//!    graceful shutdown.
//!
//! The core's [`Lessee`] decides how many units to ask for, and repeats its requests.

mod waiters;

pub(super) use waiters::WAITERS_MAX;

use super::links::Links;
use super::reports::Reports;
use super::{ANSWERS_MS, DriverReply, Fenced, Output, Wake};
use crate::api::status::TrafficCounts;
use crate::base::planted;
use crate::cache::PrincipalCache;
use crate::cells::quota::EdgeCell;
use crate::principal::Wants;
use std::collections::BTreeSet;
use std::sync::Arc;
use tollgate_core::base::ids::{Boot, LeaseNo, NodeId, Revision, Seq, Slot, Units};
use tollgate_core::base::time::{LedgerTime, Mono};
use tollgate_core::model::account::AccountId;
use tollgate_core::protocol::command::SpentLine;
use tollgate_core::protocol::message::{
    EdgeMessage, LeaseAnswer, LeaseState, Recall, Route, SlotAnswer, SlotOutcome,
};
use tollgate_core::quota::lessee::{self, Fate, Lessee, LesseeCell};
use waiters::Waiters;

/// While checks wait, their need is repeated to the lessee at this interval.
const WANT_AGAIN_MS: u64 = 50;

/// The lessee, and the checks that wait for its units.
pub(super) struct Leases {
    cache: Arc<PrincipalCache>,
    lessee: Lessee<EdgeCell>,
    waiters: Waiters,
    wanted_at: Mono,
    /// The accounts whose issuers should be asked how much is left.
    doubtful: BTreeSet<AccountId>,
    /// True once the edge is returning all units for a graceful shutdown.
    is_leaving: bool,
    counts: TrafficCounts,
}

impl Leases {
    pub(super) fn new(cache: Arc<PrincipalCache>) -> Self {
        Self {
            cache,
            // 0 is a placeholder. Nothing is requested before a session is open.
            lessee: Lessee::new(Boot(0)),
            waiters: Waiters::default(),
            wanted_at: Mono(0),
            doubtful: BTreeSet::new(),
            is_leaving: false,
            counts: TrafficCounts::default(),
        }
    }

    /// Handles a check that found too few units. They may have arrived in the meantime.
    pub(super) fn want(&mut self, now: Mono, wants: Wants, wake: Option<Wake>, links: &Links) {
        let short = self.only_short(wants);
        for (account, cost) in &short {
            self.request(now, account, *cost, links);
        }
        if let Some(wake) = wake {
            self.wait_or_wake(now, wake, short);
        }
    }

    /// Works like [`Leases::want`] for a check whose lookup has just been answered. The lookup has
    /// already asked for the accounts in its `answer`.
    pub(super) fn want_after_lookup(
        &mut self,
        now: Mono,
        wants: Wants,
        wake: Wake,
        answer: Option<&SlotAnswer>,
    ) {
        let answered = match answer.map(|part| &part.outcome) {
            Some(SlotOutcome::Lines { lines, .. }) => &lines[..],
            _ => &[],
        };
        let short = self.only_short(wants);
        for (account, cost) in &short {
            if answered.iter().all(|line| line.account != *account) {
                self.lessee.handle_want(now, account, *cost);
            }
        }
        self.wait_or_wake(now, wake, short);
    }

    /// Removes the accounts whose cells have enough.
    fn only_short(&self, mut wants: Wants) -> Wants {
        wants.retain(|(account, cost)| {
            let cell = self.lessee.cell(account);
            cell.is_some_and(|cell| cell.free() < *cost)
        });
        wants
    }

    /// Requests units, except for the account of a user or address whose issuer is not connected.
    /// No issuer would close such a lease, so it would outlive its caller, and clients can invent
    /// any number of users. Waiting checks repeat their request later.
    fn request(&mut self, now: Mono, account: &AccountId, need: Units, links: &Links) {
        let issuer = self.issuer(account.slot());
        if issuer.is_some_and(|node| links.boot(node).is_some()) || !account.names_a_caller() {
            self.lessee.handle_want(now, account, need);
        }
    }

    /// Lets a check wait for these accounts, unless there is none or one of them is refused. If too
    /// many checks are waiting it is told `Busy`, except during an outage.
    fn wait_or_wake(&mut self, now: Mono, wake: Wake, short: Wants) {
        let refused = |(account, cost): &(AccountId, Units)| {
            let cell = self.lessee.cell(account);
            cell.is_some_and(|cell| cell.refused(now, *cost).is_some())
        };
        if self.waiters.is_empty() {
            self.wanted_at = now;
        }
        if short.is_empty() || short.iter().any(refused) {
            self.waiters.reply(wake, DriverReply::LookAgain);
        } else if let Some(wake) = self.waiters.add(wake, short)
            && self.cache.stale_ms(now).is_some_and(|ms| ms < ANSWERS_MS)
        {
            self.waiters.reply(wake, DriverReply::Busy);
        }
    }

    /// Repeats the need of the checks that are still waiting.
    pub(super) fn repeat_wants(&mut self, now: Mono, links: &Links) {
        if now.since_ms(self.wanted_at) >= WANT_AGAIN_MS && !self.waiters.is_empty() {
            self.wanted_at = now;
            self.waiters.prune();
            for account in self.waiters.accounts() {
                self.wake_covered(now, &account, Some(links));
            }
            self.waiters.note_repeated();
        }
    }

    /// Measures the demand on every account. `since` is the time of the last pass, if passes have
    /// left some accounts out.
    pub(super) fn observe(&mut self, now: Mono, since: Option<Mono>) {
        if let Some(since) = since {
            self.lessee.skip_until(since);
        }
        self.lessee.observe(now);
    }

    /// Measures the demand on some accounts, and removes those from the set that have none.
    pub(super) fn observe_active(
        &mut self,
        now: Mono,
        since: Mono,
        active: &mut BTreeSet<AccountId>,
    ) {
        // The issuer is told of reserved units once a second, so their accounts stay active.
        let reserved = active.iter().filter(|account| self.is_reserved(account));
        let reserved: Vec<_> = reserved.cloned().collect();
        self.lessee.observe_active(now, since, active);
        active.extend(reserved);
    }

    /// Sends the lessee's messages. It repeats those that get lost.
    pub(super) fn pump(&mut self, now: Mono, links: &mut Links) -> Option<Fenced> {
        loop {
            match self.lessee.poll(now)? {
                lessee::LesseeOutput::Lease { to, lease } => {
                    self.counts.leases += u64::from(links.send(to, EdgeMessage::Lease(lease)));
                }
                lessee::LesseeOutput::Held { to, held } => {
                    self.counts.recalls += u64::from(links.send(to, EdgeMessage::Held(held)));
                }
                lessee::LesseeOutput::Fenced => return Some(Fenced),
            }
        }
    }

    /// Handles an issuer's answer to a request for units.
    pub(super) fn handle_answer(
        &mut self,
        now: Mono,
        from: (NodeId, Boot),
        answer: &LeaseAnswer,
        others: (&Links, &Reports),
    ) {
        self.counts.lease_answers += 1;
        self.lessee.handle_answer(now, from, answer);
        for part in &answer.slots {
            self.after_answer(now, answer.revision, part, others);
        }
    }

    /// Handles the units that came with the answer to a lookup.
    pub(super) fn handle_first_units(
        &mut self,
        now: Mono,
        (from, revision): ((NodeId, Boot), Revision),
        part: &SlotAnswer,
        others: (&Links, &Reports),
    ) {
        self.lessee.handle_slot_answer(now, from, revision, part);
        self.after_answer(now, revision, part, others);
    }

    /// Updates the estimates and wakes checks after the lessee has processed a slot's answer.
    fn after_answer(
        &mut self,
        now: Mono,
        revision: Revision,
        part: &SlotAnswer,
        (links, reports): (&Links, &Reports),
    ) {
        let SlotOutcome::Lines { lines, .. } = &part.outcome else {
            return;
        };
        for line in lines {
            // An issuer leaves the figure at 0 for a lease that has ended or a window that has not
            // begun.
            let has_figure = line.remaining > 0
                || !matches!(
                    line.state,
                    LeaseState::Closed | LeaseState::Stale | LeaseState::Pending
                );
            if has_figure {
                self.tell_remaining(&line.account, line.remaining, revision, None, reports);
            }
            self.waiters.note_answer(&line.account);
            let is_under_way = matches!(line.state, LeaseState::Pending | LeaseState::Recalling);
            self.wake_covered(now, &line.account, (!is_under_way).then_some(links));
        }
    }

    /// Wakes the checks that can continue on an account. With `links`, it also requests units for
    /// the rest.
    fn wake_covered(&mut self, now: Mono, account: &AccountId, links: Option<&Links>) {
        let need = self.waiters.look(now, account, |it| self.lessee.cell(it));
        if let Some((need, links)) = need.zip(links) {
            self.request(now, account, need, links);
        }
    }

    /// Handles an issuer's word that it has no room for the subject of an account.
    pub(super) fn handle_no_room(&mut self, now: Mono, account: &AccountId) {
        if let Some(cell) = self.lessee.cell(account) {
            cell.no_room().set(now);
            self.lessee.handle_no_room(account);
            self.waiters.wake(account);
        }
    }

    /// True if this usage passed without units because the issuer had no room for its subject. It is not
    /// reported on that quota, because the ledger would make the row that it had no room for.
    pub(super) fn had_no_room(&self, line: &SpentLine) -> bool {
        line.leased == 0
            && (self.lessee.cell(&line.account)).is_some_and(|it| it.no_room().is_set())
    }

    /// Wakes all checks that wait for an account whose window has ended.
    pub(super) fn wake_all(&mut self, account: &AccountId) {
        self.waiters.wake(account);
    }

    pub(super) fn poll_reply(&mut self) -> Option<Output> {
        self.waiters.poll_reply()
    }

    /// Updates the estimate of a quota from what its issuer's replica says is `remaining`.
    ///
    /// That figure lacks this edge's latest usage. If it is known to include the reports up to
    /// `last_report`, the result is exact. The answer to a lease does not say which reports it
    /// includes, so it raises the estimate only after a change to the catalog.
    pub(super) fn tell_remaining(
        &mut self,
        account: &AccountId,
        remaining: Units,
        revision: Revision,
        last_report: Option<Seq>,
        reports: &Reports,
    ) {
        let (Some(cell), Some(reporter)) = (self.lessee.cell(account), reports.reporter()) else {
            return;
        };
        // The cell counts all its usage, so what it has passed to the reporter is added back.
        let total = remaining.saturating_add(cell.reported());
        let after = |seq| Some(total.saturating_sub(reporter.leased_after(account, seq)?));
        let lowest = total.saturating_sub(reporter.unsettled(account));
        let highest = after(reporter.last_seq()).unwrap_or(total);
        let spent_at = match (last_report.and_then(after), cell.spent_at()) {
            (_, Some((_, known))) if revision.index < known => return,
            (Some(exact), _) => exact,
            (None, None) => lowest,
            (None, Some((units, known))) if revision.index > known => {
                units.max(lowest).min(highest)
            }
            (None, Some((units, _))) => {
                if lowest > units && last_report.is_none() {
                    // Either the replica is behind, or another account has returned credits.
                    self.doubtful.insert(account.clone());
                }
                units.min(highest)
            }
        };
        cell.set_spent_at(spent_at, revision.index);
    }

    /// Notes that the reporter has got these used units.
    pub(super) fn note_reported(&self, line: &SpentLine) {
        if let Some(cell) = self.lessee.cell(&line.account) {
            cell.add_reported(line.leased);
        }
    }

    /// Handles an issuer's request to return units, or to say how many this edge holds.
    pub(super) fn handle_recall(
        &mut self,
        now: Mono,
        from: (NodeId, Boot),
        recall: &Recall,
        reports: &Reports,
    ) {
        let unsettled = |cell: Option<&_>| reports.unsettled(&recall.account, cell);
        self.lessee.handle_recall_with(now, from, recall, unsettled);
    }

    /// Closes the accounts that no principal and no running check refers to, once their usage is
    /// collected. This bounds the open accounts by the limits of
    /// [`PRINCIPALS_MAX`](crate::cache::PRINCIPALS_MAX) principals, plus those whose issuers have not
    /// confirmed the close yet.
    pub(super) fn let_go(&mut self, time: LedgerTime) {
        self.lessee.let_go(|account, cell| {
            planted!(window_forgotten_before_its_use_is_reported, {
                if time.plus_ms(250) >= cell.ends_at() {
                    return Fate::Lapsed;
                }
            });
            // The order matters. Usage is read only after no check can add to it.
            let unused = cell.is_unshared() && !self.waiters.has(account);
            let is_reported = cell.reported() == cell.used();
            match (unused && is_reported, time >= cell.ends_at()) {
                (false, _) => Fate::Kept,
                (true, false) => Fate::LetGo,
                (true, true) => Fate::Lapsed,
            }
        });
    }

    /// Starts to return all units, for a graceful shutdown.
    pub(super) fn return_all(&mut self) {
        self.is_leaving = true;
        self.lessee.surrender_all();
    }

    /// True once the issuers have confirmed that they have all units back.
    pub(super) fn is_returned(&self) -> bool {
        self.lessee.surrendered_everything()
    }

    /// Opens an account, unless it is open. `lease_no` is the number under which a lookup has already
    /// asked for units.
    pub(super) fn open(
        &mut self,
        now: Mono,
        (account, cell): &(AccountId, EdgeCell),
        lease_no: Option<LeaseNo>,
    ) {
        self.lessee.open(now, account, cell.clone(), lease_no);
    }

    /// Opens the account of a window that begins at `start`, and requests units for the demand that
    /// the account `before` it has. An edge that is shutting down will not see that window.
    pub(super) fn open_next(
        &mut self,
        before: &AccountId,
        (account, cell): &(AccountId, EdgeCell),
        start: Mono,
    ) {
        if !self.is_leaving {
            self.lessee.open_next(before, account, cell.clone(), start);
        }
    }

    /// A new lease number, for a lookup.
    pub(super) fn next_lease_no(&mut self) -> LeaseNo {
        self.lessee.draw()
    }

    pub(super) fn handle_routes(&mut self, now: Mono, routes: &[Route]) {
        self.lessee.handle_routes(now, routes);
    }

    /// Forgets the refusals that a change to the catalog may have ended.
    pub(super) fn handle_revision(&mut self, revision: Revision) {
        self.lessee.handle_revision(revision);
    }

    pub(super) fn handle_new_boot(&mut self, now: Mono, boot: Boot) {
        self.lessee.handle_new_boot(now, boot);
    }

    /// Returns the accounts whose estimates the answers to leases have put in doubt.
    pub(super) fn take_doubtful(&mut self) -> BTreeSet<AccountId> {
        std::mem::take(&mut self.doubtful)
    }

    pub(super) fn lessee(&self) -> &Lessee<EdgeCell> {
        &self.lessee
    }

    /// True if running requests hold units of this account.
    pub(super) fn is_reserved(&self, account: &AccountId) -> bool {
        (self.lessee.cell(account)).is_some_and(|cell| cell.reserved() > 0)
    }

    /// The free units in all cells.
    pub(super) fn held(&self) -> Units {
        let free = self.lessee.cells().map(|(_, cell)| cell.free());
        free.fold(0, Units::saturating_add)
    }

    /// The node that owns a slot.
    pub(super) fn issuer(&self, slot: Slot) -> Option<NodeId> {
        Some(self.lessee.route(slot)?.owner?.0)
    }

    /// The issuer of each slot that has one.
    pub(super) fn issuers_of_slots(&self) -> impl Iterator<Item = NodeId> {
        Slot::all().filter_map(|slot| self.issuer(slot))
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.lessee.is_waiting() || !self.waiters.is_empty()
    }

    pub(super) fn add_counts(&self, counts: &mut TrafficCounts) {
        let units = self.lessee.counts();
        counts.leases += self.counts.leases;
        counts.lease_answers += self.counts.lease_answers;
        counts.recalls += self.counts.recalls;
        counts.granted = counts.granted.saturating_add(units.granted);
        counts.surrendered = counts.surrendered.saturating_add(units.surrendered);
    }
}
