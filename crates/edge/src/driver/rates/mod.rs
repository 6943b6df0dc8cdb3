//! [`Rates`]: this edge's shares of rates and concurrency limits, and the checks that are waiting
//! for a grant from an issuer.
//!
//! The core's sharer and the issuers decide the size of shares.

mod repayments;

use super::interface::Replies;
use super::links::Links;
use super::{DriverReply, Fenced, Output, Wake};
use crate::api::status::TrafficCounts;
use crate::base::planted;
use crate::cells::quota::EdgeCell;
use crate::cells::share::{ShareCell, SlotContacts};
use crate::principal::{Caller, OpenCells, PERMITS};
use repayments::Repayments;
use tollgate_core::base::time::Mono;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tollgate_core::base::ids::{AskNo, Boot, NodeId, Slot, Units};
use tollgate_core::model::account::AccountId;
use tollgate_core::model::share::DIVIDE_MS;
use tollgate_core::protocol::message::{EdgeMessage, Route, Shares, Standing};
use tollgate_core::quota::lessee::Lessee;
use tollgate_core::shares::sharer::{self, AskEnd, Refused, Sharer, Want};

/// An unused permit at another edge arrives within this time, because an edge keeps a scarce permit
/// for a turn of one second. After this time and the way to that edge and back, checks are refused without waiting. They are refused
/// sooner if no permit is unused (`handle/slow_path.rs`).
const PERMITS_COME_MS: u64 = 1000 + DIVIDE_MS;

/// The most rates that are kept open only to repay their debts.
const DEBTORS_MAX: usize = 100_000;

/// The most rates that are kept open only because they have units, are busy or were refused.
const HOLDERS_MAX: usize = 100_000;

/// The sharer, the deadlines of its shares, and the checks that wait for it.
pub(super) struct Rates {
    sharer: Sharer<ShareCell>,
    contacts: BTreeMap<Slot, Arc<SlotContacts>>,
    /// The checks that wait for an issuer's answer, each with its account and the units asked for.
    asked: BTreeMap<AskNo, (Wake, AccountId, Units)>,
    /// The credit that pays for a part of a waiting check, and when it was set aside.
    credited: BTreeMap<AskNo, (ShareCell, Units, Mono)>,
    repayments: Repayments,
    replies: Replies,
    /// True if the last pass found a rate with a debt.
    has_debts: bool,
}

impl Default for Rates {
    fn default() -> Self {
        Self {
            // 0 is a placeholder. Nothing is requested before a session is open.
            sharer: Sharer::new(Boot(0)),
            contacts: BTreeMap::new(),
            asked: BTreeMap::new(),
            credited: BTreeMap::new(),
            repayments: Repayments::default(),
            replies: Replies::default(),
            has_debts: false,
        }
    }
}

impl Rates {
    /// The open cells that a caller may share.
    pub(super) fn open_cells<'a>(
        &'a mut self,
        lessee: &'a Lessee<EdgeCell>,
        caller: &Caller,
    ) -> OpenAccounts<'a> {
        let slot = caller.slot();
        let contacts = self.contacts.entry(slot).or_insert_with(SlotContacts::new);
        OpenAccounts {
            lessee,
            contacts: contacts.clone(),
            sharer: &self.sharer,
        }
    }

    /// Opens the rates and permits of a caller.
    pub(super) fn open(&mut self, now: Mono, shares: &[(AccountId, ShareCell)]) {
        for (account, cell) in shares {
            self.sharer.open(now, account, cell.clone());
        }
    }

    /// Handles a check that found too little in the share of a rate or a concurrency limit.
    pub(super) fn ask(&mut self, now: Mono, account: &AccountId, cost: Units, wake: Option<Wake>) {
        match self.sharer.cell(account).filter(|cell| cell.debt() > 0) {
            Some(_) => self.repay(
                now,
                account,
                wake.map(|wake| (cost, wake)).into_iter().collect(),
            ),
            None => self.ask_issuer(now, account, cost, wake),
        }
    }

    /// Asks for the units of a check, whether or not its rate has a debt.
    fn ask_issuer(&mut self, now: Mono, account: &AccountId, cost: Units, wake: Option<Wake>) {
        let cell = self.sharer.cell(account).cloned();
        let of_permits = cell.as_ref().filter(|cell| cell.is_of_permits());
        // A request takes one permit, whatever its cost.
        let cost = if of_permits.is_some() { PERMITS } else { cost };
        let Some(wake) = wake else {
            return self.sharer.handle_lack(now, account, cost);
        };
        // The issuer is asked only for what the credit does not cover.
        let credit = cell.as_ref().and_then(|cell| {
            cell.if_uneven(|at, balance| {
                (cell.clone(), balance.spend(at, cost.saturating_sub(1)), at)
            })
        });
        let covered = credit.as_ref().map_or(0, |(_, units, _)| *units);
        let want = self.sharer.handle_want(now, account, cost - covered);
        match (want, credit) {
            (Want::Waits(ask), Some(credit)) => drop(self.credited.insert(ask, credit)),
            (_, credit) => restore(credit),
        }
        match want {
            Want::Waits(ask) => {
                if let Some(cell) = of_permits {
                    cell.set_awaited(true);
                }
                self.asked
                    .insert(ask, (wake, account.clone(), cost - covered));
            }
            // Too many checks are waiting although the rate has units, so its issuer is slow.
            Want::Refused(Refused { cost: 0, .. })
                if cell.as_ref().is_some_and(|it| it.claim_rest(cost)) =>
            {
                self.replies.push(wake, DriverReply::Busy);
            }
            Want::Refused(refused) => {
                if let Some(cell) = cell {
                    // If too many checks wait, the refusal has already expired. Extend it, or they
                    // would retry in a tight loop.
                    let soon = now.plus_ms(DIVIDE_MS);
                    cell.refuse(Refused {
                        until: refused.until.max(soon),
                        comes_at: refused.comes_at.max(soon),
                        ..refused
                    });
                }
                self.replies.push(wake, DriverReply::LookAgain);
            }
            // Dropping `wake` tells the check that there is no answer.
            Want::Unknown => {}
        }
    }

    /// Handles an issuer's word that it has no room for the subject of an account.
    pub(super) fn handle_no_room(&mut self, now: Mono, account: &AccountId) {
        if let Some(cell) = self.sharer.cell(account) {
            cell.no_room().set(now);
            // There is no bucket that could take the debt.
            cell.if_uneven(|now, balance| balance.repay(balance.debt(now)));
            self.sharer.handle_no_room(account);
        }
    }

    /// Handles an issuer's word that it has refilled a bucket.
    pub(super) fn handle_refilled(&mut self, account: &AccountId, is_reset: bool) {
        self.sharer
            .cell(account)
            .inspect(|cell| cell.note_refill(is_reset));
        self.sharer.handle_refilled(account);
    }

    /// Wakes the check that has waited longest for a permit that was just released.
    pub(super) fn handle_released(&mut self, account: &AccountId) {
        let mut waiting = self
            .asked
            .iter()
            .filter(|(_, (wake, ..))| !wake.is_canceled());
        let first = waiting.find(|(_, (_, other, _))| other == account);
        let first = first.map(|(ask, _)| *ask);
        if let Some(cell) = self.sharer.cell(account) {
            cell.note_change();
            cell.set_awaited(first.is_some());
        }
        if let Some((wake, ..)) = first.and_then(|ask| self.asked.remove(&ask)) {
            self.replies.push(wake, DriverReply::LookAgain);
        }
    }

    /// The concurrency limits for which requests are waiting, once for each request.
    pub(super) fn awaited_permits(&self) -> impl Iterator<Item = &AccountId> {
        let accounts = self.asked.values().map(|(_, account, _)| account);
        accounts.filter(|account| {
            self.sharer
                .cell(account)
                .is_some_and(ShareCell::is_of_permits)
        })
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.sharer.is_waiting()
    }

    /// True if [`Rates::observe`] has nothing to do until a check or a message comes.
    pub(super) fn is_still(&self) -> bool {
        self.sharer.is_still() && !self.has_debts
    }

    /// The accounts that need a look even if no check uses them.
    pub(super) fn active(&self) -> impl Iterator<Item = &AccountId> {
        let cells = self.sharer.cells().take_while(|_| self.has_debts);
        let debtors = cells.filter(|(_, cell)| cell.debt() > 0);
        self.sharer
            .active()
            .chain(debtors.map(|(account, _)| account))
    }

    /// Measures the demand on some accounts, and removes those from the set that have none. Returns
    /// the concurrency limits among them.
    pub(super) fn observe_active(
        &mut self,
        now: Mono,
        since: Mono,
        active: &mut BTreeSet<AccountId>,
    ) -> Vec<(AccountId, ShareCell)> {
        // Debts and permits are rare, so the cells of plain rates are not looked up a second time.
        let (mut permits, mut debtors) = (Vec::new(), Vec::new());
        self.sharer
            .observe_active(now, since, active, |account, cell| {
                if cell.is_of_permits() {
                    permits.push((account.clone(), cell.clone()));
                } else if cell.debt() > 0 {
                    debtors.push(account.clone());
                }
            });
        for account in debtors {
            self.repay(now, &account, Vec::new());
            active.insert(account);
        }
        permits
    }

    /// Measures the demand on every account, and closes those that no caller refers to. `since` is the
    /// time of the last pass, if passes have left some accounts out.
    ///
    /// Closing a rate would discard the units of its share, and a slow rate takes long to refill them.
    /// It therefore stays open until the unused share has gone back to its issuer. The rate of a quiet
    /// subject has no share, and stays only if it was refused.
    pub(super) fn observe(&mut self, now: Mono, since: Option<Mono>) {
        if let Some(since) = since {
            self.sharer.skip_until(since);
        }
        self.sharer.observe(now);
        let (mut debtors, mut holders) = (Vec::new(), 0);
        self.sharer.let_go(now, |account, cell, is_busy| {
            let owes = debtors.len() < DEBTORS_MAX && cell.debt() > 0;
            debtors.extend(owes.then(|| account.clone()));
            if owes || !cell.is_unshared() {
                return false;
            }
            let is_refused = account.names_a_caller() && cell.is_exhausted(now);
            let is_kept = holders < HOLDERS_MAX
                && !cell.is_of_permits()
                && (is_busy || is_refused || cell.level() > 0);
            holders += usize::from(is_kept);
            !is_kept
        });
        self.has_debts = !debtors.is_empty();
        for account in debtors {
            self.repay(now, &account, Vec::new());
        }
    }

    /// Gives the shares back to their issuers, for a graceful shutdown.
    pub(super) fn leave(&mut self, now: Mono) {
        // Reading a debt repays it from the share, and those units must not go back as well.
        self.sharer.let_go(now, |_, cell, _| {
            cell.debt();
            false
        });
        self.sharer.leave(now);
    }

    /// True once the issuers have confirmed that they have all shares back.
    pub(super) fn has_left(&self) -> bool {
        self.sharer.has_left()
    }

    pub(super) fn sharer(&self) -> &Sharer<ShareCell> {
        &self.sharer
    }

    pub(super) fn add_counts(&self, counts: &mut TrafficCounts) {
        let own = self.sharer.counts();
        counts.shares += own.shares;
        counts.asks += own.asks;
        counts.clocks_differed += own.clocks_differed;
        counts.overrun += own.overrun;
    }

    /// Returns a grant that its check did not use to the issuer.
    pub(super) fn handle_unused(&mut self, account: &AccountId, ask: AskNo) {
        self.sharer.handle_unused(account, ask);
    }

    pub(super) fn handle_routes(&mut self, now: Mono, index: u64, routes: &[Route]) {
        self.sharer.handle_routes(now, index, routes);
    }

    pub(super) fn handle_new_boot(&mut self, now: Mono, boot: Boot) {
        self.sharer.handle_new_boot(now, boot);
    }

    pub(super) fn handle_shares(&mut self, now: Mono, from: (NodeId, Boot), shares: &Shares) {
        self.sharer.handle_shares(now, from, shares);
    }

    pub(super) fn handle_first_shares(&mut self, now: Mono, from: (NodeId, Boot), shares: &Shares) {
        self.sharer.handle_first_shares(now, from, shares);
    }

    pub(super) fn handle_standing(&mut self, now: Mono, from: (NodeId, Boot), standing: &Standing) {
        let before = self.sharer.counts().clocks_differed;
        self.sharer.handle_standing(now, from, standing);
        if self.sharer.counts().clocks_differed > before {
            tracing::warn!(
                node = %from.0,
                "this node's clock drifted from the edge's, so all its shares of rates were ended"
            );
        }
    }

    /// Sends demand to the issuers, and wakes the checks whose answers have arrived. The sharer
    /// repeats the messages that get lost.
    pub(super) fn pump(&mut self, now: Mono, links: &mut Links) -> Option<Fenced> {
        loop {
            match self.sharer.poll(now)? {
                sharer::SharerOutput::Demand { to, demand } => {
                    links.send(to, EdgeMessage::Demand(demand));
                }
                sharer::SharerOutput::Asked { ask, end } => self.end_ask(now, ask, end),
                sharer::SharerOutput::Fenced => return Some(Fenced),
            }
        }
    }

    pub(super) fn poll_reply(&mut self) -> Option<Output> {
        self.replies.poll()
    }

    fn end_ask(&mut self, now: Mono, ask: AskNo, end: AskEnd) {
        restore(self.credited.remove(&ask).filter(|_| end != AskEnd::Passes));
        planted!(ask_answer_used_twice, {
            if !self.asked.contains_key(&ask)
                && let Some((_, other)) = self.asked.pop_first()
            {
                self.asked.insert(ask, other);
            }
        });
        let Some((wake, account, units)) = self.asked.remove(&ask) else {
            return self.end_repayment(now, ask, end);
        };
        match end {
            AskEnd::Passes => {
                let cell = self.sharer.cell(&account);
                cell.inspect(|cell| cell.note_granted(units));
                if wake.is_canceled() {
                    cell.inspect(|cell| cell.note_unused(units));
                    self.sharer.handle_unused(&account, ask);
                } else {
                    self.replies.push(wake, DriverReply::Granted(ask));
                }
            }
            AskEnd::LookAgain => {
                if let Some(cell) = self.sharer.cell(&account) {
                    cell.note_change();
                }
                self.replies.push(wake, DriverReply::LookAgain);
            }
            AskEnd::Refused(refused) => {
                let Some(cell) = self.sharer.cell(&account) else {
                    return self.replies.push(wake, DriverReply::LookAgain);
                };
                let soon = now.plus_ms(DIVIDE_MS);
                if !cell.is_of_permits() {
                    cell.refuse(refused);
                    // If too many checks wait, the refusal names no time.
                    let comes_at = Some(refused.comes_at).filter(|at| *at > now);
                    self.replies.push(
                        wake,
                        DriverReply::TooFast(comes_at.unwrap_or(soon).since_ms(now)),
                    );
                    return;
                }
                if cell.note_vain(now) >= PERMITS_COME_MS + 2 * self.sharer.round_trip_ms() {
                    cell.refuse(Refused {
                        until: soon,
                        comes_at: soon,
                        ..refused
                    });
                }
                self.replies.push(wake, DriverReply::LookAgain);
            }
            AskEnd::Unanswered => {
                self.replies.push(wake, DriverReply::Unanswered);
            }
        }
    }
}

/// Puts back a credit that was set aside for a check that did not pass.
fn restore(credit: Option<(ShareCell, Units, Mono)>) {
    if let Some((cell, units, at)) = credit {
        cell.with_balance(|now, balance| balance.give_back(now, units, at));
    }
}

/// The cells that the lessee and the sharer have open.
pub(super) struct OpenAccounts<'a> {
    lessee: &'a Lessee<EdgeCell>,
    sharer: &'a Sharer<ShareCell>,
    contacts: Arc<SlotContacts>,
}

impl OpenCells for OpenAccounts<'_> {
    fn quota(&self, account: &AccountId) -> Option<EdgeCell> {
        self.lessee.cell(account).cloned()
    }

    fn share(&self, account: &AccountId) -> Option<ShareCell> {
        self.sharer.cell(account).cloned()
    }

    fn contacts(&self) -> Arc<SlotContacts> {
        self.contacts.clone()
    }
}
