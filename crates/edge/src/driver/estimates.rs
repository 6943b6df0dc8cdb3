//! Keeps the estimates of what is left of each limit current, for `remaining` and for peeks.
//!
//! The edge asks an account's issuer with a check that waits for a rate or a permit, and before a
//! peek. Once a second it asks about the limits of its busy callers, and about those of which it holds
//! something that the issuer cannot see, because each question tells the issuer what the other edges
//! need to know. The other limits whose estimate was shown take turns.

use super::nodes::Stream;
use super::wait::{DriverReply, Wake, reply};
use super::{Driver, Mono};
use crate::cache::touched::Group;
use crate::cells::share::ShareCell;
use crate::principal::Caller;
use std::collections::{BTreeMap, BTreeSet};
use tollgate_core::base::ids::{Boot, NodeId, Rev, Revision, Seq, Slot, Units};
use tollgate_core::base::tagged::Tagged;
use tollgate_core::model::account::AccountId;
use tollgate_core::protocol::estimates::{
    ESTIMATE_ASKS_MAX, ESTIMATE_INTERVAL_MS, Estimate, EstimateAsk, EstimateAsks, Estimates,
};
use tollgate_core::protocol::message::EdgeMessage;
use tollgate_core::protocol::version::EDGE_PROTOCOL_2;

/// The most accounts of busy callers that are refreshed in one second.
const REFRESHED_MAX: usize = 2048;
/// How many accounts have their turn in one second.
const TURNS_MAX: usize = 256;
/// The most accounts that wait to be asked about. Further ones are left to the regular refresh.
const WANTED_MAX: usize = 3 * REFRESHED_MAX;
/// The most peeks that wait for estimates. Further ones use what the edge knows.
const WAITING_MAX: usize = 4096;
/// How often the edge asks about permits for which a request is waiting.
const PERMITS_INTERVAL_MS: u64 = 50;

/// The questions that are due, and the peeks that wait for their answers.
#[derive(Default)]
pub(super) struct EstimateQuestions {
    wanted: BTreeSet<AccountId>,
    /// The peeks whose questions have not been sent yet.
    unsent: Vec<(Slot, Wake)>,
    /// The other peeks, each with the node that was asked and the number of the last message to it.
    waiting: Vec<(NodeId, u64, Wake)>,
    last_number: u64,
    /// The accounts that are refreshed in turns, and how many of them have had their turn.
    shown: Vec<AccountId>,
    refreshed: usize,
    /// True if the cells may have changed since `shown` was collected.
    is_outdated: bool,
    /// The groups of principals that checks touched since the last refresh, and in the second before.
    touched: [BTreeSet<Group>; 2],
    refreshed_at: Mono,
    permits_asked_at: Mono,
}

impl EstimateQuestions {
    /// Asks about an account with the driver's next output.
    pub(super) fn want(&mut self, account: &AccountId) {
        if self.wanted.len() < WANTED_MAX {
            self.wanted.insert(account.clone());
        }
    }

    pub(super) fn note_touched(&mut self, groups: &BTreeSet<Group>) {
        self.touched[0].extend(groups);
    }

    pub(super) fn note_full_pass(&mut self) {
        self.is_outdated = true;
    }

    /// Asks about the permits whose use has changed. Requests at other edges may be waiting for them.
    pub(super) fn observe_permits<'a>(
        &mut self,
        cells: impl Iterator<Item = (&'a AccountId, &'a ShareCell)>,
    ) {
        let changed = cells.filter(|(_, cell)| cell.take_permits_changed());
        for (account, _) in changed.take(REFRESHED_MAX / 4) {
            self.want(account);
        }
    }
}

impl Driver {
    /// Asks about all accounts of a caller, and replies once the answers are in the cells.
    pub(super) fn refresh_estimates(&mut self, caller: &Caller, wake: Wake) {
        let questions = &mut self.estimates;
        if questions.unsent.len() + questions.waiting.len() < WAITING_MAX {
            for account in &caller.accounts {
                questions.want(&account.id);
            }
            questions.unsent.push((caller.slot(), wake));
        }
    }

    /// Asks about a rate or permits for which a check is about to wait. An application that never
    /// reads the estimate causes only the first question.
    pub(super) fn estimate_for_check(&mut self, account: &AccountId) {
        let cell = self.rates.sharer.cell(account);
        if cell.is_some_and(|cell| cell.is_shown() || !cell.has_estimate()) {
            self.estimates.want(account);
        }
    }

    /// Asks about the accounts that are due. This continues at an edge without checks, because its
    /// callers may be using their limits at other edges.
    pub(super) fn ask_for_estimates(&mut self, now: Mono) {
        let questions = &mut self.estimates;
        questions.waiting.retain(|(.., wake)| !wake.is_closed());
        questions.unsent.retain(|(_, wake)| !wake.is_closed());
        if now.since_ms(questions.refreshed_at) < ESTIMATE_INTERVAL_MS {
            return;
        }
        questions.refreshed_at = now;
        let due = [self.next_turn(), self.held_accounts(), self.busy_accounts()];
        for account in due.iter().flatten() {
            self.estimates.want(account);
        }
    }

    /// True if the estimate of an account is shown, or the issuer must be told about its cell.
    fn is_refreshed(&self, account: &AccountId) -> bool {
        match self.lessee.cell(account) {
            Some(cell) => cell.is_shown(),
            None => (self.rates.sharer.cell(account))
                .is_some_and(|cell| cell.is_shown() || cell.is_in_use()),
        }
    }

    /// The accounts whose turn it is.
    fn next_turn(&mut self) -> Vec<AccountId> {
        let questions = &mut self.estimates;
        if questions.refreshed >= questions.shown.len() {
            questions.refreshed = 0;
            if std::mem::take(&mut questions.is_outdated) {
                let quotas = self.lessee.cells();
                let quotas = quotas.filter(|(_, cell)| cell.is_shown() || cell.reserved() > 0);
                let shares = self.rates.sharer.cells();
                let shares = shares.filter(|(_, cell)| cell.is_shown() || cell.is_in_use());
                questions.shown = (quotas.map(|(account, _)| account.clone()))
                    .chain(shares.map(|(account, _)| account.clone()))
                    .collect();
            }
        }
        let turn = questions.shown.iter().skip(questions.refreshed);
        let turn: Vec<_> = turn.take(TURNS_MAX).cloned().collect();
        questions.refreshed += turn.len();
        turn
    }

    /// The accounts of which running requests hold units or permits, unless every account has its turn
    /// each second anyway.
    fn held_accounts(&self) -> Vec<AccountId> {
        let found;
        let active = match self.passes.active() {
            Some(active) => active,
            None if self.estimates.shown.len() <= TURNS_MAX => return Vec::new(),
            None if self.cache.reservations.count() == 0 && self.rates.is_still() => {
                return Vec::new();
            }
            None => {
                found = self.find_active();
                &found
            }
        };
        let quotas = active.quotas.iter().filter(|account| {
            let cell = self.lessee.cell(account);
            cell.is_some_and(|cell| cell.reserved() > 0)
        });
        let permits = active.shares.iter().filter(|account| {
            let cell = self.rates.sharer.cell(account);
            cell.is_some_and(|cell| cell.is_of_permits() && cell.is_in_use())
        });
        quotas.chain(permits).take(REFRESHED_MAX).cloned().collect()
    }

    /// The accounts of the callers that have called in each of the last two seconds.
    fn busy_accounts(&mut self) -> Vec<AccountId> {
        let touched = &mut self.estimates.touched;
        let busy: Vec<Group> = touched[0].intersection(&touched[1]).copied().collect();
        *touched = [BTreeSet::new(), std::mem::take(&mut touched[0])];
        let callers = busy
            .iter()
            .flat_map(|group| self.registry.callers_of(*group));
        let accounts = callers
            .flat_map(|caller| &caller.accounts)
            .map(|account| &account.id);
        let refreshed = accounts.filter(|account| self.is_refreshed(account));
        refreshed.take(REFRESHED_MAX).cloned().collect()
    }

    /// Sends the questions. Call this before the sharer's output is sent, so that a check that waits
    /// for the issuer gets its estimate before its answer.
    pub(super) fn pump_estimates(&mut self, now: Mono, boot: Boot) {
        if now.since_ms(self.estimates.permits_asked_at) >= PERMITS_INTERVAL_MS {
            self.estimates.permits_asked_at = now;
            for account in self.rates.awaited_permits() {
                self.estimates.want(account);
            }
        }
        let mut by_node = BTreeMap::<NodeId, Vec<EstimateAsk>>::new();
        for account in std::mem::take(&mut self.estimates.wanted) {
            let issuer = self.issuer(account.slot());
            let issuer = issuer.filter(|node| self.nodes.protocol(*node) >= Some(EDGE_PROTOCOL_2));
            if let Some((node, ask)) = issuer.zip(self.estimate_ask(account)) {
                by_node.entry(node).or_default().push(ask);
            }
        }
        let mut sent = BTreeMap::new();
        for (node, asks) in by_node {
            for asks in asks.chunks(ESTIMATE_ASKS_MAX) {
                self.estimates.last_number += 1;
                let (number, asks) = (self.estimates.last_number, asks.to_vec());
                let message = EdgeMessage::Estimates(Tagged(EstimateAsks { boot, number, asks }));
                if self.nodes.send(node, Stream::Lease, message) {
                    sent.insert(node, number);
                }
            }
        }
        // A peek whose question was not sent is dropped, which tells it that no answer will come.
        for (slot, wake) in std::mem::take(&mut self.estimates.unsent) {
            if let Some((node, number)) = self.issuer(slot).and_then(|to| sent.get_key_value(&to)) {
                self.estimates.waiting.push((*node, *number, wake));
            }
        }
    }

    fn estimate_ask(&self, account: AccountId) -> Option<EstimateAsk> {
        let sharer = &self.rates.sharer;
        let (units, share) = match sharer.cell(&account) {
            Some(cell) => (cell.own_units(), sharer.share_rev(&account)?),
            None => (self.lessee.cell(&account)?.reserved(), Rev(0)),
        };
        Some(EstimateAsk {
            account,
            units,
            share,
        })
    }

    /// Stores an issuer's estimates, and wakes the peeks that asked for them.
    pub(super) fn handle_estimates(&mut self, now: Mono, from: NodeId, answer: &Estimates) {
        if self.session.boot() != Some(answer.boot) {
            return;
        }
        // The estimates include the grants that arrived before them, so those are counted first.
        self.pump_estimates(now, answer.boot);
        self.pump_rates(now);
        for (account, estimate) in &answer.estimates {
            match (*estimate, self.rates.sharer.cell(account)) {
                (Estimate::Rate { parts }, Some(cell)) => cell.tell_rest(now, parts),
                (Estimate::Permits { in_use }, Some(cell)) => cell.tell_in_use(now, in_use),
                (
                    Estimate::Quota {
                        remaining,
                        unleased,
                        reserved,
                    },
                    _,
                ) => {
                    let last_report = Some(answer.last_report);
                    self.tell_remaining(account, remaining, answer.revision, last_report);
                    if let Some(cell) = self.lessee.cell(account) {
                        cell.tell_elsewhere(unleased, reserved);
                    }
                }
                (_, None) => {}
            }
        }
        let is_answered =
            |(node, number, _): &mut (NodeId, u64, Wake)| *node == from && *number <= answer.number;
        for (.., wake) in self.estimates.waiting.extract_if(.., is_answered) {
            reply(wake, DriverReply::LookAgain);
        }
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
    ) {
        let (Some(cell), Some(reporter)) = (self.lessee.cell(account), &self.reports.reporter)
        else {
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
                    self.estimates.want(account);
                }
                units.min(highest)
            }
        };
        cell.set_spent_at(spent_at, revision.index);
    }
}
