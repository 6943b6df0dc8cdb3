//! Decides what to do next for an account: grant, acquire, recall, refuse, return or drop.
//!
//! [`Issuer::serve`] runs after every event that touches an account, and is the only place that
//! makes this decision. [`Issuer::maintain`] does the periodic maintenance. The book maintains its
//! invariant whatever is decided here.

use super::book::{Book, EdgeLease};
use super::maintenance::POOL_IDLE_MS;
use super::reserve::{SLOT_RESERVES_MAX, ahead, refundable};
use super::{CONNECTING_MS, Issuer, IssuerOutput};
use crate::base::ids::{Boot, Slot, Units};
use crate::base::time::Mono;
use crate::ledger::Ledger;
use crate::model::account::AccountId;
use crate::planted::planted;
use crate::protocol::message::{AnswerLine, LeaseState, Recall};
use std::collections::BTreeSet;

/// After a recall, all edges together keep at most one part in this many of the limit. This is why
/// 99.9% of a quota is usable before the first refusal (promise P3).
const KEEP_PART: Units = 1000;
/// An unanswered position is proposed again after this long.
const POSITION_REPEAT_MS: u64 = 500;

/// True if this answer refuses the waiting checks.
pub(super) fn is_refusal(state: LeaseState) -> bool {
    match state {
        LeaseState::NoneNow | LeaseState::NoneForGood | LeaseState::NoLimit => true,
        LeaseState::Granted
        | LeaseState::Pending
        | LeaseState::Recalling
        | LeaseState::Closed
        | LeaseState::Stale => false,
    }
}

impl Issuer {
    /// Does whatever an account needs now: reads its totals from the replica, then grants, acquires
    /// and recalls. Every edge whose row has changed is told, except `asking`, which the caller
    /// answers.
    pub(super) fn serve(
        &mut self,
        now: Mono,
        ledger: &Ledger,
        slot: Slot,
        account: &AccountId,
        asking: Option<Boot>,
    ) {
        let Some(slot_book) = self.slots.get_mut(&slot) else {
            return;
        };
        let epoch = slot_book.epoch;
        let keeps_reserves = slot_book.accounts.reserves() < SLOT_RESERVES_MAX;
        let Some(book) = slot_book.accounts.get_mut(account) else {
            return;
        };
        self.rounds
            .visit_by(now.plus_ms(POOL_IDLE_MS), account, book);
        let stored = ledger.account(account).copied().unwrap_or_default();
        if stored.epoch == epoch {
            // The replica's total counts like a reply, because a late duplicate of a position may
            // have acquired more than the reply said.
            book.take_acquired(now, stored.acquired_total);
            book.returned_known = book.returned_known.max(stored.returned_total);
        }
        if self.releasing.contains_key(&slot) {
            book.asked = None;
            if book.available > 0 {
                book.return_pool(now);
                self.propose(slot, account);
            }
            self.repeat_position(now, slot, account);
            self.note_busy(slot, account);
            return;
        }
        let supply = ledger.supply(account);
        let room = supply.map_or(0, |supply| stored.room(supply.limit));
        // An overage cap can be huge, and what is leased is lost in a crash. Leases and pools are
        // therefore sized as if the limit were the account's scale.
        let scale = supply.map(|supply| supply.scale);
        let scaled_room = room.min(scale.unwrap_or(0));
        if room == 0 {
            // No units are available. A pending position may still bring some, but no check waits
            // for it.
            book.asked = None;
        }
        // After a limit was lowered, the units above it go back to the ledger and not to an edge.
        let surplus = supply.map_or(0, |supply| book.surplus(epoch, &stored, supply.limit));
        let has_returned = book.return_up_to(now, surplus) > 0;
        let (served, units) = book.grant(now, scaled_room);
        self.counts.granted = self.counts.granted.saturating_add(units);
        let wanted = book.shortfall(now, scaled_room);
        if let Some(scale) = scale
            && book.asked.is_none()
            && wanted > 0
            && room > 0
        {
            let mut ahead = ahead(scale, book.demand());
            if ahead > 0 && book.acquired == 0 {
                self.prefetch.note_first_lease(now, ledger);
            }
            if keeps_reserves {
                ahead = ahead.max(refundable(ledger, account, (0, wanted)));
            }
            let units = wanted.saturating_add(ahead).min(room);
            book.asked = Some((book.acquired.saturating_add(units), now));
            self.propose(slot, account);
        } else if book.rows.is_empty() && book.available > 0 {
            // No edge leases it any more, so a crash would strand the pool for nothing.
            if self.trim_pool(now, ledger, account) || has_returned {
                self.propose(slot, account);
            }
        } else if has_returned {
            self.propose(slot, account);
        }
        self.repeat_position(now, slot, account);
        self.stop_awaiting_edges(now, ledger);
        self.recall(now, slot, account, scale, (room, stored.out));
        self.tell(ledger, slot, account, &served, asking);
        if self
            .book_of(slot, account)
            .is_some_and(|book| book.is_unused())
        {
            self.visit_by(now, account);
        }
        self.note_busy(slot, account);
    }

    pub(super) fn book_of(&mut self, slot: Slot, account: &AccountId) -> Option<&mut Book> {
        self.slots.get_mut(&slot)?.accounts.get_mut(account)
    }

    pub(super) fn stop_waiting(&mut self, slot: Slot, account: &AccountId, boot: Boot) {
        if let Some(book) = self.book_of(slot, account) {
            book.stop_waiting(boot);
        }
        self.losses.note_refusal(account);
        self.note_busy(slot, account);
    }

    /// Updates the set of busy accounts, which are served after every applied entry and every
    /// timeout.
    pub(super) fn note_busy(&mut self, slot: Slot, account: &AccountId) {
        let book = self
            .slots
            .get(&slot)
            .and_then(|of| of.accounts.get(account));
        if book.is_some_and(Book::is_busy) {
            self.busy.insert(account.clone());
        } else {
            self.busy.remove(account);
        }
    }

    /// Puts the account's totals into the next position of its slot.
    pub(super) fn propose(&mut self, slot: Slot, account: &AccountId) {
        let Some(slot_book) = self.slots.get(&slot) else {
            return;
        };
        let Some(book) = slot_book.accounts.get(account) else {
            return;
        };
        self.positions
            .entry((slot, slot_book.epoch))
            .or_default()
            .insert(account.clone(), book.line(account));
    }

    fn repeat_position(&mut self, now: Mono, slot: Slot, account: &AccountId) {
        let Some(book) = self.book_of(slot, account) else {
            return;
        };
        let due = |at: Mono| now.since_ms(at) >= POSITION_REPEAT_MS;
        let mut repeat = false;
        if let Some((total, at)) = book.asked
            && due(at)
        {
            book.asked = Some((total, now));
            repeat = true;
        }
        if book.unreturned() > 0 && due(book.returned_at) {
            book.returned_at = now;
            repeat = true;
        }
        if repeat {
            self.propose(slot, account);
        }
    }

    /// Ends a new node's wait once every edge that is not gone has connected or had time to. This
    /// applies only once the node owns a slot, because its replica then knows every edge that may
    /// hold earlier units.
    fn stop_awaiting_edges(&mut self, now: Mono, ledger: &Ledger) {
        let connected = &self.connected;
        self.listens_since.take_if(|since| {
            let sizes = ledger.sizes();
            let present = sizes.sessions_open.saturating_sub(sizes.sessions_absent);
            let is_connected = |(boot, _)| connected.contains(&boot);
            now.since_ms(*since) >= CONNECTING_MS
                || (connected.len() >= present && ledger.edges_expected().all(is_connected))
        });
    }

    /// Ends a recall that has timed out, and starts one if a row is waiting, the ledger has no
    /// room, and units are outstanding beyond this pool.
    ///
    /// A recall goes to every connected edge, because units of earlier epochs are in no book. It
    /// skips only the edge that has waited longest, which can be refused once all others have
    /// answered. No other edge is refused until a later recall has also asked the skipped edge.
    fn recall(
        &mut self,
        now: Mono,
        slot: Slot,
        account: &AccountId,
        scale: Option<Units>,
        (room, out): (Units, Units),
    ) {
        let Some(slot_book) = self.slots.get_mut(&slot) else {
            return;
        };
        let epoch = slot_book.epoch;
        let Some(book) = slot_book.accounts.get_mut(account) else {
            return;
        };
        book.recall.soon = false;
        if book.recall.end(now, &self.connected, &self.round_trips_ms) {
            return;
        }
        // An account without a limit needs no recall, because it is answered with `no_limit`.
        let (Some(first), Some(scale)) = (book.first_waiting(room.saturating_add(out)), scale)
        else {
            return;
        };
        if book.asked.is_some() || out <= book.available {
            return;
        }
        let awaits_edges = self.listens_since.is_some();
        let due = book.recall.is_due(now, first);
        if !due && !book.recall.has_news(first) {
            return;
        }
        let others = self.connected.iter().filter(|boot| **boot != first);
        let mut targets: BTreeSet<Boot> = others.copied().collect();
        if !self.outdated.is_empty() && account.needs_protocol_2() {
            targets.retain(|boot| !self.outdated.contains(boot));
        }
        planted!(recall_only_to_rows_in_the_book, {
            targets.retain(|boot| book.rows.contains_key(boot));
        });
        let parts = KEEP_PART.saturating_mul(Units::try_from(targets.len()).unwrap_or(Units::MAX));
        let Some(keep) = scale.checked_div(parts) else {
            book.recall.soon = awaits_edges;
            return;
        };
        if !due {
            book.recall.soon = true;
            return;
        }
        self.recall_number = self.recall_number.saturating_add(1);
        self.counts.recalls = self.counts.recalls.saturating_add(1);
        let number = self.recall_number;
        for to in targets.iter().copied() {
            let recall = Recall {
                slot,
                epoch,
                account: account.clone(),
                number,
                keep,
            };
            self.outputs.push_back(IssuerOutput::Recall { to, recall });
        }
        book.recall.begin(now, (number, keep), first, targets);
        if awaits_edges {
            book.recall.note_unknown_units();
        }
    }

    /// Sends updates to the edges that were served, and refusals to those that cannot get their
    /// units.
    fn tell(
        &mut self,
        ledger: &Ledger,
        slot: Slot,
        account: &AccountId,
        served: &[Boot],
        asking: Option<Boot>,
    ) {
        let Some(book) = self.book_of(slot, account) else {
            return;
        };
        let most = most(ledger, account);
        let is_unserved = |boot, row: &EdgeLease| {
            book.asked.is_none() && (row.missing() > most || !book.recall.decides(boot))
        };
        let waiting = book
            .waiting()
            .filter(|(boot, row)| is_unserved(**boot, row));
        let told: BTreeSet<Boot> = waiting
            .map(|(boot, _)| *boot)
            .chain(served.iter().copied())
            .filter(|boot| Some(*boot) != asking)
            .collect();
        for boot in told {
            self.tell_row(ledger, slot, account, boot);
        }
    }

    /// Sends an edge the state of its row, if it has one.
    pub(super) fn tell_row(
        &mut self,
        ledger: &Ledger,
        slot: Slot,
        account: &AccountId,
        boot: Boot,
    ) {
        let Some(epoch) = self.slots.get(&slot).map(|slot_book| slot_book.epoch) else {
            return;
        };
        let Some(line) = self.answer_line(ledger, slot, boot, account) else {
            return;
        };
        let refused = is_refusal(line.state);
        let revision = ledger.catalog().revision();
        self.news.add((boot, revision), (slot, epoch), line);
        if refused {
            self.stop_waiting(slot, account, boot);
        }
    }

    /// The state of an edge's row, as a line of an answer.
    pub(super) fn answer_line(
        &self,
        ledger: &Ledger,
        slot: Slot,
        boot: Boot,
        account: &AccountId,
    ) -> Option<AnswerLine> {
        let book = self.slots.get(&slot)?.accounts.get(account)?;
        let row = book.rows.get(&boot)?;
        let supply = ledger.supply(account);
        let stored = ledger.account(account).copied().unwrap_or_default();
        let state = if !row.waits() {
            LeaseState::Granted
        } else if book.asked.is_some() || self.releasing.contains_key(&slot) {
            LeaseState::Pending
        } else if book.recall.decides(boot) && row.missing() <= most(ledger, account) {
            LeaseState::Recalling
        } else {
            match supply {
                None => LeaseState::NoLimit,
                // Credits come back from other accounts without a change of the catalog, which is
                // all that ends a permanent refusal.
                Some(supply) if supply.may_grow => LeaseState::NoneNow,
                Some(supply) if stored.unsettled(supply.limit) == 0 && stored.out == 0 => {
                    LeaseState::NoneForGood
                }
                Some(_) => LeaseState::NoneNow,
            }
        };
        Some(AnswerLine {
            account: account.clone(),
            lease_no: row.lease_no,
            granted_total: row.granted_total,
            surrendered_total: row.surrendered_total,
            need_total: if row.waits() { row.need_total } else { 0 },
            remaining: supply.map_or(0, |supply| supply.remaining),
            state,
        })
    }
}

/// The most units that any edge could get: the room in the ledger plus all outstanding units.
fn most(ledger: &Ledger, account: &AccountId) -> Units {
    let stored = ledger.account(account).copied().unwrap_or_default();
    let room = ledger.limit(account).map_or(0, |limit| stored.room(limit));
    room.saturating_add(stored.out)
}
