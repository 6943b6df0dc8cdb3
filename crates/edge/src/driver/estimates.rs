//! [`EstimateQuestions`]: keeps the estimates of what is left of each limit current, for `remaining` and
//! for peeks.
//!
//! The edge asks an account's issuer with a check that waits for a rate or a permit, and before a
//! peek. Once a second it asks about the limits of its busy callers, and about those of which it holds
//! something that the issuer cannot see, because each question tells the issuer what the other edges
//! need to know. The other limits whose estimate was shown take turns.

use super::callers::Registry;
use super::interface::Replies;
use super::leases::Leases;
use super::links::Links;
use super::rates::Rates;
use super::reports::Reports;
use super::{DriverReply, Output, Wake};
use crate::cache::touched::Group;
use crate::cells::share::ShareCell;
use crate::principal::Caller;
use std::collections::{BTreeMap, BTreeSet};
use tollgate_core::base::ids::{Boot, NodeId, Rev, Slot};
use tollgate_core::base::tagged::Tagged;
use tollgate_core::base::time::Mono;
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
    replies: Replies,
}

impl EstimateQuestions {
    /// Asks about an account with the driver's next output.
    fn want(&mut self, account: &AccountId) {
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

    /// Asks about all accounts of a caller, and replies once the answers are in the cells.
    pub(super) fn refresh(&mut self, caller: &Caller, wake: Wake) {
        if self.unsent.len() + self.waiting.len() < WAITING_MAX {
            for account in &caller.accounts {
                self.want(&account.id);
            }
            self.unsent.push((caller.slot(), wake));
        }
    }

    /// Asks about a rate or permits for which a check is about to wait. An application that never
    /// reads the estimate causes only the first question.
    pub(super) fn want_for_check(&mut self, account: &AccountId, rates: &Rates) {
        let cell = rates.sharer().cell(account);
        if cell.is_some_and(|cell| cell.is_shown() || !cell.has_estimate()) {
            self.want(account);
        }
    }

    /// Asks about the accounts that are due. This continues at an edge without checks, because its
    /// callers may be using their limits at other edges.
    ///
    /// `held` gives the accounts of which running requests hold units or permits. Its argument is
    /// true if every shown account has its turn each second anyway.
    pub(super) fn want_due(
        &mut self,
        now: Mono,
        cells: (&Leases, &Rates),
        registry: &Registry,
        held: impl FnOnce(bool) -> Vec<AccountId>,
    ) {
        self.waiting.retain(|(.., wake)| !wake.is_canceled());
        self.unsent.retain(|(_, wake)| !wake.is_canceled());
        if now < self.refreshed_at.next_multiple(ESTIMATE_INTERVAL_MS) {
            return;
        }
        self.refreshed_at = now;
        let turn = self.next_turn(cells);
        let mut held = held(self.shown.len() <= TURNS_MAX);
        held.truncate(REFRESHED_MAX);
        for account in [turn, held, self.busy_accounts(cells, registry)]
            .iter()
            .flatten()
        {
            self.want(account);
        }
    }

    /// The accounts whose turn it is.
    fn next_turn(&mut self, (leases, rates): (&Leases, &Rates)) -> Vec<AccountId> {
        if self.refreshed >= self.shown.len() {
            self.refreshed = 0;
            if std::mem::take(&mut self.is_outdated) {
                let quotas = leases.lessee().cells();
                let quotas = quotas.filter(|(_, cell)| cell.is_shown() || cell.reserved() > 0);
                let shares = rates.sharer().shared_cells();
                let shares = shares.filter(|(_, cell)| cell.is_shown() || cell.is_in_use());
                self.shown = (quotas.map(|(account, _)| account.clone()))
                    .chain(shares.map(|(account, _)| account.clone()))
                    .collect();
            }
        }
        let turn = self.shown.iter().skip(self.refreshed);
        let turn: Vec<_> = turn.take(TURNS_MAX).cloned().collect();
        self.refreshed += turn.len();
        turn
    }

    /// The accounts of the callers that have called in each of the last two seconds, if their estimate
    /// is shown or the issuer must be told about their cell.
    fn busy_accounts(
        &mut self,
        (leases, rates): (&Leases, &Rates),
        registry: &Registry,
    ) -> Vec<AccountId> {
        let touched = &mut self.touched;
        let busy: Vec<Group> = touched[0].intersection(&touched[1]).copied().collect();
        *touched = [BTreeSet::new(), std::mem::take(&mut touched[0])];
        let callers = busy.iter().flat_map(|group| registry.callers_of(*group));
        let accounts = callers
            .flat_map(|caller| &caller.accounts)
            .map(|account| &account.id);
        let refreshed = accounts.filter(|account| match leases.lessee().cell(account) {
            Some(cell) => cell.is_shown(),
            None => {
                (rates.sharer().cell(account)).is_some_and(|it| it.is_shown() || it.is_in_use())
            }
        });
        refreshed.take(REFRESHED_MAX).cloned().collect()
    }

    /// Sends the questions.
    pub(super) fn pump(
        &mut self,
        now: Mono,
        boot: Boot,
        (leases, rates): (&mut Leases, &Rates),
        links: &mut Links,
    ) {
        if now.since_ms(self.permits_asked_at) >= PERMITS_INTERVAL_MS {
            self.permits_asked_at = now;
            rates.awaited_permits().for_each(|it| self.want(it));
        }
        leases.take_doubtful().iter().for_each(|it| self.want(it));
        let mut by_node = BTreeMap::<NodeId, Vec<EstimateAsk>>::new();
        for account in std::mem::take(&mut self.wanted) {
            let issuer = leases.issuer(account.slot());
            let issuer = issuer.filter(|node| links.protocol(*node) >= Some(EDGE_PROTOCOL_2));
            if let Some((node, ask)) = issuer.zip(question(account, leases, rates)) {
                by_node.entry(node).or_default().push(ask);
            }
        }
        let mut sent = BTreeMap::new();
        for (node, asks) in by_node {
            for asks in asks.chunks(ESTIMATE_ASKS_MAX) {
                self.last_number += 1;
                let (number, asks) = (self.last_number, asks.to_vec());
                links.send(
                    node,
                    EdgeMessage::Estimates(Tagged(EstimateAsks { boot, number, asks })),
                );
                sent.insert(node, number);
            }
        }
        // A peek whose question was not sent is dropped, which tells it that no answer will come.
        for (slot, wake) in std::mem::take(&mut self.unsent) {
            if let Some((node, number)) = leases.issuer(slot).and_then(|to| sent.get_key_value(&to))
            {
                self.waiting.push((*node, *number, wake));
            }
        }
    }

    /// Stores an issuer's estimates, and wakes the peeks that asked for them.
    pub(super) fn handle_answer(
        &mut self,
        now: Mono,
        from: NodeId,
        answer: &Estimates,
        (leases, rates): (&mut Leases, &Rates),
        reports: &Reports,
    ) {
        for (account, estimate) in &answer.estimates {
            match (*estimate, rates.sharer().cell(account)) {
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
                    leases.tell_remaining(
                        account,
                        remaining,
                        answer.revision,
                        last_report,
                        reports,
                    );
                    if let Some(cell) = leases.lessee().cell(account) {
                        cell.tell_elsewhere(unleased, reserved);
                    }
                }
                (_, None) => {}
            }
        }
        let is_answered =
            |(node, number, _): &mut (NodeId, u64, Wake)| *node == from && *number <= answer.number;
        for (.., wake) in self.waiting.extract_if(.., is_answered) {
            self.replies.push(wake, DriverReply::LookAgain);
        }
    }

    pub(super) fn poll_reply(&mut self) -> Option<Output> {
        self.replies.poll()
    }
}

/// The question about an account, which also tells the issuer what this edge has of it.
fn question(account: AccountId, leases: &Leases, rates: &Rates) -> Option<EstimateAsk> {
    let (units, share) = match rates.sharer().cell(&account) {
        Some(cell) => (cell.own_units(), rates.sharer().share_rev(&account)?),
        None => (leases.lessee().cell(&account)?.reserved(), Rev(0)),
    };
    Some(EstimateAsk {
        account,
        units,
        share,
    })
}
