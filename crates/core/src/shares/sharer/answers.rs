//! Handles messages from issuers: puts new shares into cells and completes waiting checks.

use super::asks::{AskEnd, Refused};
use super::row::SharedAccount;
use super::slot::SlotState;
use super::{Sharer, SharerCell, SharerOutput};
use crate::base::ids::{AskNo, Boot, ContactNo, NodeId, Slot};
use crate::base::time::Mono;
use crate::model::account::AccountId;
use crate::protocol::message::{Rejoined, Route, ShareLines, Shares, SharesOutcome};

impl<C: SharerCell> Sharer<C> {
    /// Handles a message from an issuer. `from` is the node at the other end of the connection.
    pub fn handle_shares(&mut self, now: Mono, from: (NodeId, Boot), shares: &Shares) {
        if shares.boot != self.boot {
            return;
        }
        for part in &shares.slots {
            match &part.outcome {
                SharesOutcome::Fenced => self.outputs.push_back(SharerOutput::Fenced),
                SharesOutcome::WrongEpoch(route) => self.handle_route(now, *route),
                SharesOutcome::Lines(lines) => {
                    // A node that answers for an epoch owns it, so this may be the first news of a
                    // takeover.
                    let route = Route {
                        slot: part.slot,
                        epoch: lines.epoch,
                        owner: Some(from),
                    };
                    self.handle_route(now, route);
                    if self
                        .slots
                        .get(&part.slot)
                        .is_some_and(|state| state.route == route)
                    {
                        self.handle_lines(now, from.0, part.slot, lines);
                    }
                }
            }
        }
    }

    /// Handles the shares that came with the answer to a lookup. Their issuer expects no
    /// acknowledgement.
    pub fn handle_first_shares(&mut self, now: Mono, from: (NodeId, Boot), shares: &Shares) {
        if let Some(farewells) = &mut self.farewells {
            return farewells.decline(now, shares);
        }
        let unsent = std::mem::take(&mut self.unsent);
        self.handle_shares(now, from, shares);
        for account in std::mem::replace(&mut self.unsent, unsent) {
            let state = self.slots.get_mut(&account.slot());
            if let Some(row) = state.and_then(|state| state.rows.get_mut(&account)) {
                row.note_known(now);
            }
        }
    }

    /// Handles the lines from the owner of a slot.
    fn handle_lines(&mut self, now: Mono, node: NodeId, slot: Slot, lines: &ShareLines) {
        let contact = self.contacts.get(&node);
        let contact = contact.filter(|contact| contact.number == lines.contact);
        let until = contact.and_then(|contact| contact.lives_until(now));
        if let Some(rejoined) = &lines.rejoined {
            self.handle_rejoined(now, slot, (lines.contact, until), rejoined);
        }
        if let Some(farewells) = &mut self.farewells {
            farewells.acknowledge(&lines.shares);
        } else if let (Some(until), Some(state)) = (until, self.slots.get_mut(&slot)) {
            let mut unknown = Vec::new();
            for line in &lines.shares {
                let deadline = state.deadline(now, lines.contact, until);
                let Some(row) = state.rows.get_mut(&line.account) else {
                    state.dropped(line.rev);
                    unknown.push(&line.account);
                    continue;
                };
                if row.is_returning && line.rev == row.rev() && line.share.is_none() {
                    row.is_returning = false;
                    continue;
                }
                let overrun = row.end_if_over(now);
                self.counts.overrun = self.counts.overrun.saturating_add(overrun);
                if row.take(now, line, &deadline) {
                    self.counts.shares = self.counts.shares.saturating_add(1);
                    if !line.share.is_none() {
                        for ask in row.ask_queue.take_behind() {
                            self.asks.end(ask);
                            let end = AskEnd::LookAgain;
                            self.outputs.push_back(SharerOutput::Asked { ask, end });
                        }
                    }
                }
                // Acknowledge repeats too, because they mean that the last acknowledgement was
                // lost.
                self.unsent.insert(line.account.clone());
            }
            for account in unknown {
                self.send_void(account);
            }
        }
        for answer in &lines.answers {
            let rows = self.slots.get(&slot).map(|state| &state.rows);
            // A check can miss its cell just before a share arrives, and begin to wait just after. A
            // refusal of it would be cached, and would outlast a recall of the share's units.
            let has_news = |account: &AccountId, cost, rev| {
                let row = rows.and_then(|rows| rows.get(account));
                row.is_some_and(|it| it.rev() > rev || (it.holds(now) && it.cell.covers(cost)))
            };
            if let Some((account, end)) = self.asks.answer(now, answer, has_news) {
                let state = self.slots.get_mut(&slot);
                if let Some(row) = state.and_then(|state| state.rows.get_mut(&account)) {
                    row.ask_queue.note_answer(now, answer);
                    row.timeouts = 0;
                }
                self.end_ask(now, answer.number, &account, end);
            }
        }
    }

    /// Handles the issuer's answer about the shares held from earlier epochs.
    fn handle_rejoined(
        &mut self,
        now: Mono,
        slot: Slot,
        (contact, until): (ContactNo, Option<Mono>),
        rejoined: &Rejoined,
    ) {
        let Some(state) = self.slots.get_mut(&slot) else {
            return;
        };
        for (account, lives) in &rejoined.held {
            let deadline = until.map(|until| state.deadline(now, contact, until));
            let Some(row) = state.rows.get_mut(account).filter(|row| !row.shown) else {
                continue;
            };
            if !row.holds(now) {
                // The share has expired permanently, and the issuer must be told.
                row.shown = true;
                self.unsent.insert(account.clone());
            } else if !lives {
                row.shown = true;
            } else if let Some(deadline) = deadline {
                row.bind(now, &deadline);
            }
        }
        let is_done =
            rejoined.complete && !state.rows.values().any(|row| row.to_show(now).is_some());
        state.rejoin_at = if is_done { None } else { state.rejoin_at };
        if !rejoined.complete {
            state.rejoin_at = Some(now);
            self.rejoin_at = Some(now);
        }
    }

    /// Completes a waiting check, and asks for the next one in the account's queue.
    fn end_ask(&mut self, now: Mono, ask: AskNo, account: &AccountId, end: AskEnd) {
        self.outputs.push_back(SharerOutput::Asked { ask, end });
        let state = self.slots.get_mut(&account.slot());
        let Some(row) = state.and_then(|state| state.rows.get_mut(account)) else {
            return;
        };
        row.ask_queue.note_end(ask, end);
        if let AskEnd::Refused(refused) = end {
            row.refusals.note(now);
            for ask in row.ask_queue.take_refused(now, ask, refused) {
                self.asks.end(ask);
                self.outputs.push_back(SharerOutput::Asked { ask, end });
            }
        }
        self.ask_next(now, account);
    }

    /// Ends the checks that waited too long. A check that never left the queue is refused if its
    /// issuer is reachable. A contact outlives a crashed node, so for a rate only answers to
    /// earlier checks prove that, and they must show that the rate was short of units.
    pub(super) fn expire_asks(&mut self, now: Mono) {
        while let Some((ask, account)) = self.asks.expire(now) {
            let state = self.slots.get_mut(&account.slot());
            let owner = state.as_deref().and_then(SlotState::owner);
            let contact = owner.and_then(|owner| self.contacts.get(&owner));
            let is_there = contact.is_some_and(|contact| contact.lives_until(now).is_some());
            let row = state.and_then(|state| state.rows.get_mut(&account));
            let is_of_permits = row.as_ref().is_some_and(|row| row.cell.in_use().is_some());
            let answers = row.as_ref().is_some_and(|row| {
                row.ask_queue.were_answered(now, self.asks.ttl_ms())
                    && row.ask_queue.was_crowded_out(now, ask)
            });
            let was_asked = row.as_ref().is_some_and(|row| row.ask_queue.was_asked(ask));
            // If the edge has a share, or earlier checks were short of units, the cause is a
            // shortage and not a slow connection.
            let has_little =
                |row: &SharedAccount<C>| row.holds(now) || row.ask_queue.was_crowded_out(now, ask);
            if let Some(row) = row.filter(|row| !has_little(row)) {
                row.note_timeout(now);
            }
            // The issuer refuses a call of the plain rate limiter at once, and the queue with it. So one
            // that has only waited in the queue says nothing about its rate.
            let end = if is_there && !was_asked && account.is_of_limiter() {
                AskEnd::LookAgain
            } else if is_there && (is_of_permits || answers) && !was_asked {
                AskEnd::Refused(Refused::all(now))
            } else {
                AskEnd::Unanswered
            };
            if was_asked {
                // A slow issuer may still serve the ask, and the customer would lose those units.
                self.handle_unused(&account, ask);
            }
            self.end_ask(now, ask, &account, end);
        }
    }
}
