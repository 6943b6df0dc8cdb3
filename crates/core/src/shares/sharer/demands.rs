//! Builds the messages to issuers: shares held from earlier epochs, the demand for each account,
//! and asks for single checks.

use super::{Sharer, SharerCell};
use crate::base::ids::{AskNo, Rev};
use crate::base::time::Mono;
use crate::model::account::AccountId;
use crate::model::share::DIVIDE_MS;
use crate::planted::planted;
use crate::protocol::message::{Ask, DemandLine};

impl<C: SharerCell> Sharer<C> {
    /// Declares the shares held from earlier epochs to the new issuers of their slots.
    pub(super) fn rejoin(&mut self, now: Mono) {
        if self.rejoin_at.is_none_or(|at| at > now) {
            return;
        }
        self.rejoin_at = None;
        for (slot, state) in &mut self.slots {
            let Some(at) = state.rejoin_at else {
                continue;
            };
            let contact = state.owner().and_then(|owner| self.contacts.get(&owner));
            let until = contact.and_then(|contact| contact.lives_until(now));
            if let (Some(to), Some(until), Some(contact)) = (state.owner(), until, contact)
                && at <= now
            {
                let rejoin = state.next_rejoin(now);
                planted!(rejoin_bound_at_send, {
                    let deadline = state.deadline(now, contact.number, until);
                    for row in state
                        .rows
                        .values_mut()
                        .filter(|row| row.to_show(now).is_some())
                    {
                        row.bind(now, &deadline);
                    }
                });
                self.outbox.rejoin(to, (*slot, state.route.epoch), rejoin);
            }
            let next = state.rejoin_at.filter(|at| *at > now);
            let next = next.unwrap_or(now.plus_ms(DIVIDE_MS));
            self.rejoin_at = Some(self.rejoin_at.map_or(next, |known| known.min(next)));
        }
    }

    /// Reports the state of the accounts that have changed to their issuers.
    pub(super) fn send_demands(&mut self, now: Mono) {
        for account in std::mem::take(&mut self.unsent) {
            let Some(state) = self.slots.get_mut(&account.slot()) else {
                continue;
            };
            let (Some(to), epoch) = (state.owner(), state.route.epoch) else {
                continue;
            };
            if self.rerouting.is_ending(state.route) {
                // A share sent in response would arrive after the slot has moved.
                self.unsent.insert(account);
            } else if let Some(row) = state.rows.get_mut(&account) {
                let overrun = row.end_if_over(now);
                self.counts.overrun = self.counts.overrun.saturating_add(overrun);
                let line = row.line(now, &account);
                self.outbox.line(to, (account.slot(), epoch), line);
            }
        }
    }

    /// Tells the issuer that nothing is held of an account that is not open here.
    pub(super) fn send_void(&mut self, account: &AccountId) {
        let slot = account.slot();
        let Some(state) = self.slots.get_mut(&slot) else {
            return;
        };
        let rev = state.dropped(Rev(0));
        let line = DemandLine {
            account: account.clone(),
            rev,
            beyond: 0,
            void: true,
            demand: 0,
            cost: 1,
            batch: 1,
            urgent: false,
            pressed: false,
            needs_share: false,
            surrendered: 0,
        };
        if let Some(to) = state.owner() {
            self.outbox.line(to, (slot, state.route.epoch), line);
        }
    }

    /// Reports that a check that the issuer [let pass](super::AskEnd::Passes) was refused by
    /// another limit or abandoned. The caller **must never use that answer afterwards** (invariant
    /// I4). The report is sent once, and if it is lost, so are the units.
    pub fn handle_unused(&mut self, account: &AccountId, ask: AskNo) {
        let slot = account.slot();
        if let Some(state) = self.slots.get(&slot)
            && let Some(to) = state.owner()
        {
            let place = (slot, state.route.epoch);
            self.outbox.unused(to, place, (account.clone(), ask));
        }
    }

    /// Sends as many asks for an account as may be in flight. Permits are never asked for: their
    /// share grows instead.
    pub(super) fn ask_next(&mut self, now: Mono, account: &AccountId) {
        let slot = account.slot();
        let Some(state) = self.slots.get_mut(&slot) else {
            return;
        };
        let (Some(to), epoch) = (state.owner(), state.route.epoch) else {
            return;
        };
        if self.rerouting.is_ending(state.route) {
            return;
        }
        let Some(row) = state
            .rows
            .get_mut(account)
            .filter(|row| row.cell.in_use().is_none())
        else {
            return;
        };
        while let Some((number, cost)) = row.ask_queue.next() {
            let waited_ms = self.asks.waited_ms(now, number);
            if waited_ms >= self.asks.ttl_ms() {
                // The check is about to end, and could not use an answer.
                continue;
            }
            self.counts.asks = self.counts.asks.saturating_add(1);
            let ask = Ask {
                number,
                account: account.clone(),
                cost,
                waited_ms,
            };
            self.outbox.ask(to, (slot, epoch), ask);
        }
    }
}
