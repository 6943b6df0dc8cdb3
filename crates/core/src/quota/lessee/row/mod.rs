//! The lease state of one account on an edge.
//!
//! This file does the arithmetic of grants and surrenders. An *opening* is the time during which a
//! row uses one lease number, and all totals count from its start. [`openings`] starts and ends them,
//! and [`demand`] decides how much to ask for. The parent module handles routes and messages.

mod demand;
mod openings;

use super::unanswered::UnansweredSurrender;
use super::{LesseeCell, Refusal};
use crate::base::ids::{Epoch, LeaseNo, Revision, Units};
use crate::base::time::Mono;
use crate::model::account::AccountId;
use crate::planted::planted;
use crate::protocol::message::{AnswerLine, LeaseLine, LeaseState};

/// A cell with fewer units than this is nearly empty. It asks and retries without the usual delays,
/// because a check that cannot wait is refused by an empty cell.
const NEARLY_EMPTY_UNITS: Units = 16;
/// The first pause before an unanswered request is repeated. It doubles with each repetition.
const REPEAT_MS: u64 = 20;
/// The longest pause before an unanswered request is repeated.
const REPEAT_MS_MAX: u64 = 1000;
/// The shortest delay before repeating a request that no check waits for. The issuer may have to
/// ask the ledger first.
const REPEAT_UNHURRIED_MS: u64 = 500;

/// An opening that was replaced by another, and the grants that were received under it.
struct ReplacedLease {
    epoch: Epoch,
    lease_no: LeaseNo,
    granted_seen: Units,
}

/// One account's cell, the totals of its current lease, and how much it wants next.
pub(super) struct LeasedAccount<C> {
    pub(super) cell: C,
    /// The lease number of a `Resolve` that may have opened this row at the issuer. It is cleared
    /// by the first accepted answer.
    resolved: Option<LeaseNo>,
    /// The need that the issuer may be deciding on. It can exceed `need_total`, because a `Resolve`
    /// may have asked for it. It is unlimited until the first answer, then the need that the issuer
    /// last named, and 0 after a grant or refusal.
    pending_need: Units,
    /// True if an answer was accepted under this opening. `taken` is the highest lease number under
    /// which one was ever accepted.
    answered: bool,
    taken: LeaseNo,
    /// The issuer's epoch that this opening belongs to, or `None` if there is no opening.
    epoch: Option<Epoch>,
    lease_no: LeaseNo,
    carried: Units,
    granted_seen: Units,
    want_total: Units,
    need_total: Units,
    surrendered_total: Units,
    surrender_taken: Units,
    /// The part of `surrendered_total` that has been sent to an issuer.
    surrender_sent: Units,
    closing: bool,
    /// The openings that were replaced, oldest first. Their grants may still be on their way.
    replaced_leases: Vec<ReplacedLease>,
    /// The highest lease number that was dropped from `replaced_leases` to make room.
    forgotten: LeaseNo,
    /// The unanswered surrender of a replaced opening.
    unanswered_surrender: Option<UnansweredSurrender>,
    /// The most that the issuer has said is left before overage, since the catalog last changed.
    remaining: Units,
    /// The smoothed usage in units per second.
    demand: Units,
    /// When the demand was last sampled, and the units that had been used by then.
    sampled_at: Mono,
    sampled_units: Units,
    used_at: Mono,
    /// The longest recent pause between two uses. It shrinks with each sample that finds usage.
    unused_ms: u64,
    /// True if the cell is low, and is refilled with the next periodic request.
    awaits_refill: bool,
    /// True for a user or address that has not come back for more units. Most never do, and a refill
    /// would cost one commit to lease it and another to return it.
    pub(super) may_be_one_off: bool,
    refusal: Option<(Refusal, Revision)>,
    sent_at: Option<Mono>,
    /// No request of this opening is sent before this time.
    quiet_until: Mono,
    pause_ms: u64,
}

impl<C: LesseeCell> LeasedAccount<C> {
    /// Creates a row without an opening. Grants under lease numbers up to `taken` may have been
    /// deposited already, and are not accepted again.
    pub(super) fn new(now: Mono, cell: C, taken: LeaseNo) -> Self {
        let used = cell.used();
        Self {
            cell,
            resolved: None,
            pending_need: Units::MAX,
            answered: false,
            taken,
            epoch: None,
            lease_no: LeaseNo(0),
            carried: 0,
            granted_seen: 0,
            want_total: 0,
            need_total: 0,
            surrendered_total: 0,
            surrender_taken: 0,
            surrender_sent: 0,
            closing: false,
            replaced_leases: Vec::new(),
            forgotten: LeaseNo(0),
            unanswered_surrender: None,
            remaining: 0,
            demand: 0,
            sampled_at: now,
            sampled_units: used,
            used_at: now,
            unused_ms: 0,
            awaits_refill: false,
            may_be_one_off: false,
            refusal: None,
            sent_at: None,
            quiet_until: Mono(0),
            pause_ms: REPEAT_MS,
        }
    }

    /// True if there is no opening, because nothing was requested yet or the last one was closed.
    pub(super) fn unbound(&self) -> bool {
        self.epoch.is_none()
    }

    pub(super) fn is_closing(&self) -> bool {
        self.closing
    }

    /// The highest lease number under which an answer was ever accepted.
    pub(super) fn taken(&self) -> LeaseNo {
        self.taken
    }

    pub(super) fn bound_to(&self) -> Option<Epoch> {
        self.epoch
    }

    /// The current lease number and the units received under it, or zeros if there is no opening.
    pub(super) fn seen(&self) -> (LeaseNo, Units) {
        match self.epoch {
            Some(_) => (self.lease_no, self.granted_seen),
            None => (LeaseNo(0), 0),
        }
    }

    /// Notes that a check found fewer than `need` units. Returns true if the issuer must be asked.
    pub(super) fn want(&mut self, now: Mono, need: Units) -> bool {
        let missing = need.saturating_sub(self.cell.free());
        if missing == 0 {
            return false;
        }
        self.closing = false;
        self.may_be_one_off &= self.cell.used() == 0;
        let need_total = self.granted_seen.saturating_add(missing);
        if need_total > self.need_total {
            self.need_total = need_total;
            self.sent_at = None;
            self.pause_ms = REPEAT_MS;
        }
        let more = self.target().max(need).saturating_sub(self.cell.free());
        self.want_total = self
            .want_total
            .max(self.granted_seen.saturating_add(more.max(missing)));
        self.unused_ms = self.unused_ms.max(now.since_ms(self.used_at));
        self.used_at = now;
        true
    }

    /// The units that waiting checks need beyond what was granted.
    pub(super) fn lacks(&self) -> Units {
        self.need_total.saturating_sub(self.granted_seen)
    }

    /// The amount that an accepted `none_now` refuses, beyond what was granted, plus what was
    /// surrendered since the issuer decided. Returns `None` if the answer is outdated because more
    /// was granted since, or no check waits for that much any more.
    pub(super) fn refused_need(&self, line: &AnswerLine) -> Option<Units> {
        planted!(refusal_answers_any_need, {
            return Some(self.lacks()).filter(|need| *need > 0);
        });
        let need = line.need_total.saturating_sub(self.granted_seen);
        let is_newest = line.granted_total == self.granted_seen;
        let waits = line.need_total <= self.need_total.max(self.pending_need);
        let surrendered = self
            .surrendered_total
            .saturating_sub(line.surrendered_total);
        (need > 0 && is_newest && waits).then_some(need.saturating_add(surrendered))
    }

    /// Notes that the issuer is still deciding on this need. If only a `Resolve` has stated it, the
    /// row requests it too. The grant may have arrived before the account was open here, and the
    /// issuer repeats it only when asked.
    pub(super) fn note_pending_need(&mut self, now: Mono, need_total: Units) {
        self.pending_need = need_total;
        if self.sent_at.is_none() {
            self.want_total = self.want_total.max(need_total);
            self.sent_at = Some(now);
        }
    }

    pub(super) fn stop_waiting(&mut self) {
        self.need_total = self.granted_seen;
        self.want_total = self.granted_seen;
    }

    /// The surrendered units that the issuer of `epoch` may not have counted yet.
    pub(super) fn surrendered_unconfirmed(&self, epoch: Epoch) -> Units {
        let surrendered = self.surrendered_total.saturating_sub(self.surrender_taken);
        surrendered.saturating_add(self.unanswered(epoch))
    }

    fn unanswered(&self, epoch: Epoch) -> Units {
        let surrender = self
            .unanswered_surrender
            .filter(|surrender| surrender.epoch == epoch);
        surrender.map_or(0, |surrender| surrender.unanswered)
    }

    /// The line that repeats the unanswered surrender of a replaced opening, if there is one.
    pub(super) fn unanswered_surrender(
        &self,
        epoch: Epoch,
        account: &AccountId,
    ) -> Option<LeaseLine> {
        let stands = |surrender: &UnansweredSurrender| {
            !self.unbound() && self.lease_no == surrender.lease_no
        };
        let surrender = self
            .unanswered_surrender
            .filter(|surrender| surrender.epoch == epoch && !stands(surrender));
        surrender.map(|surrender| surrender.line(account))
    }

    /// Forgets the surrender of a replaced opening, if this answer settles it.
    pub(super) fn note_last_answer(&mut self, epoch: Epoch, line: &AnswerLine) {
        self.unanswered_surrender
            .take_if(|surrender| surrender.is_settled_by(epoch, line));
    }

    /// Deposits the increase of the granted total into the cell, and returns it.
    pub(super) fn take_grant(&mut self, granted_total: Units) -> Units {
        let growth = granted_total.saturating_sub(self.granted_seen);
        if growth > 0 {
            self.granted_seen = granted_total;
            self.cell.deposit(growth);
            self.pause_ms = REPEAT_MS;
        }
        if self.granted_seen >= self.need_total && self.want_total > self.granted_seen {
            // No check waits for the rest, so it is requested again only if it is still needed.
            self.want_total = self.granted_seen;
        }
        growth
    }

    pub(super) fn note_surrender_taken(&mut self, surrendered_total: Units) {
        self.surrender_taken = self.surrender_taken.max(surrendered_total);
    }

    pub(super) fn set_refusal(&mut self, refusal: Option<Refusal>, revision: Revision) {
        self.pending_need = 0;
        self.refusal = refusal.map(|refusal| (refusal, revision));
        self.cell.set_refusal(refusal);
    }

    /// Raises a temporary refusal by the units that were just surrendered. The issuer can grant
    /// those again, so a check that needs only them is not refused.
    fn raise_refused_need(&mut self, units: Units) {
        if let Some((refusal, _)) = &mut self.refusal
            && refusal.state == LeaseState::NoneNow
        {
            refusal.need = refusal.need.saturating_add(units);
            self.cell.set_refusal(Some(*refusal));
        }
    }

    pub(super) fn forget_refusal_below(&mut self, revision: Revision) {
        planted!(none_for_good_remembered_across_a_raise, {
            return;
        });
        if let Some((_, at)) = self.refusal
            && at < revision
        {
            self.set_refusal(None, revision);
        }
    }

    /// Surrenders idle units for a recall, and returns how many. The cell keeps a quarter of a
    /// second of demand, up to `keep`. It keeps nothing if it is quiet, or if a check is waiting
    /// for more than it has.
    pub(super) fn surrender_idle(&mut self, now: Mono, keep: Units) -> Units {
        let free = self.cell.free();
        let waits = self.lacks() > 0;
        let keep = if waits || self.is_quiet(now) {
            0
        } else {
            keep.min(self.demand / 4)
        };
        self.surrender(free.saturating_sub(keep))
    }

    /// The most units that the issuer would still accept as surrendered under this opening.
    fn countable(&self) -> Units {
        self.carried
            .saturating_add(self.granted_seen)
            .saturating_sub(self.surrendered_total)
    }

    /// True if the cell holds more units than this opening can surrender, so that a new opening
    /// must carry them. That happens if they came with the closing answer of an earlier opening, or
    /// if a `Resolve` opened the row.
    pub(super) fn needs_new_opening(&self) -> bool {
        let countable = if self.unbound() { 0 } else { self.countable() };
        self.cell.free() > countable
    }

    fn surrender(&mut self, at_most: Units) -> Units {
        let countable = self.countable();
        let units = self.cell.withdraw(at_most.min(countable));
        self.surrendered_total = self.surrendered_total.saturating_add(units);
        if self.lacks() > 0 {
            // The waiting check now needs these units too. Otherwise the issuer would grant only
            // the rest, and soon recall that.
            self.need_total = self.need_total.saturating_add(units);
            self.want_total = self.want_total.max(self.need_total);
        }
        if units > 0 {
            self.sent_at = None;
            self.pause_ms = REPEAT_MS;
            self.raise_refused_need(units);
        }
        units
    }

    /// Surrenders all units of the cell, and asks to close the opening.
    pub(super) fn surrender_everything(&mut self) -> Units {
        if self.unbound() {
            return 0;
        }
        let units = self.surrender(Units::MAX);
        self.stop_waiting();
        self.closing = true;
        units
    }

    fn surrender_unused(&mut self) -> Units {
        planted!(idle_account_reopened_at_zero, {
            let units = self.surrender(Units::MAX);
            self.epoch = None;
            return units;
        });
        self.surrender_everything()
    }

    /// True if the issuer has yet to answer a request for units, a surrender or a closing request.
    pub(super) fn has_message(&self) -> bool {
        self.epoch.is_some()
            && (self.want_total > self.granted_seen
                || self.surrendered_total > self.surrender_taken
                || self.closing)
    }

    /// When the row's message is to be sent or repeated, or `None` if it has none.
    pub(super) fn due_at(&self) -> Option<Mono> {
        let at = |sent: Mono| sent.plus_ms(self.repeat_ms());
        self.has_message()
            .then(|| self.sent_at.map_or(self.quiet_until, at))
    }

    fn repeat_ms(&self) -> u64 {
        let surrenders = self.closing || self.surrendered_total > self.surrender_taken;
        if surrenders || self.lacks() > 0 || self.cell.free() < NEARLY_EMPTY_UNITS {
            self.pause_ms
        } else {
            self.pause_ms.max(REPEAT_UNHURRIED_MS)
        }
    }

    /// Notes that the line was sent as part of a batch of `messages`, and returns when to repeat
    /// it. A larger batch gets a longer pause, because the issuer needs longer to answer it.
    pub(super) fn wait_for_answer(&mut self, now: Mono, messages: u64) -> Mono {
        let enough = REPEAT_MS.saturating_mul(messages).min(REPEAT_MS_MAX);
        self.pause_ms = self.pause_ms.max(enough);
        now.plus_ms(self.repeat_ms())
    }

    /// Builds the line to send, and records that it was sent.
    pub(super) fn line(&mut self, now: Mono, account: &AccountId) -> LeaseLine {
        if self.sent_at.is_some() {
            self.pause_ms = self.pause_ms.saturating_mul(2).min(REPEAT_MS_MAX);
        }
        self.sent_at = Some(now);
        self.surrender_sent = self.surrendered_total;
        LeaseLine {
            account: account.clone(),
            lease_no: self.lease_no,
            carried: self.carried,
            want_total: self.want_total.max(self.granted_seen),
            need_total: self.need_total,
            surrendered_total: self.surrendered_total,
            demand: self.demand,
            closing: self.closing,
        }
    }
}
