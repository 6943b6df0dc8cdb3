//! The lease state of one account on an edge.
//!
//! This file does the arithmetic of grants and surrenders. An *opening* is the time during which a
//! row uses one lease number, and all totals count from its start. The parent module handles lease
//! numbers, routes and messages.

use super::unanswered::UnansweredSurrender;
use super::{LesseeCell, Refusal};
use crate::base::ids::{Boot, Epoch, LeaseNo, Revision, Units};
use crate::base::time::Mono;
use crate::model::account::AccountId;
use crate::planted::planted;
use crate::protocol::message::{AnswerLine, HELD_PART, LeaseLine, LeaseState};

/// The periodic request for more units includes a cell that holds less than this many seconds of
/// demand.
const REFILL_BELOW_SECONDS: Units = 4;
/// A cell that holds less than this many seconds of demand asks at once, because it would be empty
/// before the next periodic request.
const URGENT_BELOW_SECONDS: Units = 1;
/// A cell with fewer units than this is nearly empty. It asks and retries without the usual delays,
/// because a check that cannot wait is refused by an empty cell.
const NEARLY_EMPTY_UNITS: Units = 16;
/// A cell that asks ahead of demand is filled for this many seconds.
const REFILL_TO_SECONDS: Units = 8;
/// An account with little demand asks for as many units as it has used so far, up to this number.
/// Its leases thus grow as 1, 2, 4 and so on.
const GROWTH_MAX: Units = 64;
/// A cell that was unused for this long surrenders everything to a recall, and asks for nothing
/// ahead of demand. Its smoothed demand is ignored, because that can take half a minute to decay.
const QUIET_MS: u64 = 1000;
/// The shortest idle time after which a cell with more than [`GROWTH_MAX`] units is surrendered.
const IDLE_MS: u64 = 30_000;
/// A cell is kept for this many times the longest recent pause between its uses. Otherwise an
/// account that is used every few minutes would cost two messages each time.
const IDLE_PAUSES: u64 = 4;
/// The longest time for which an idle cell is kept. Until then, a recall fetches the units that
/// other edges need.
const IDLE_MS_MAX: u64 = 600_000;
/// The first pause before an unanswered request is repeated. It doubles with each repetition.
const REPEAT_MS: u64 = 20;
/// The longest pause before an unanswered request is repeated.
const REPEAT_MS_MAX: u64 = 1000;
/// The shortest delay before repeating a request that no check waits for. The issuer may have to
/// ask the ledger first.
const REPEAT_UNHURRIED_MS: u64 = 500;
/// After an issuer has failed, edges spread their first requests to the new one over this time.
/// They all learn of it at once, and may all have run out of units. This applies only to a row
/// whose retries have reached [`REPEAT_MS_MAX`], which a planned move does not cause.
const SPREAD_MS: u64 = 500;
/// The distance between the delays of consecutive boots. It has no common divisor with
/// [`SPREAD_MS`], so edges that started one after another get very different delays.
const SPREAD_STEP: u64 = 193;
/// The most replaced openings that a row remembers.
const REPLACED_MAX: usize = 4;
/// The usual time between two observations.
const SAMPLE_MS: u64 = 250;
/// A new sample of demand has the weight 1/2 if it is above the smoothed demand, and otherwise 1/8.
const RISE_DIVISOR: u64 = 2;
const FALL_DIVISOR: u64 = 8;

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
    /// The smoothed usage in units per second. `sampled` is the time and the count of the last
    /// sample.
    demand: Units,
    sampled: (Mono, Units),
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
            sampled: (now, used),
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

    /// Starts an opening. The units in the cell are carried, including those held by requests in
    /// flight. Otherwise the issuer would consider them stranded if this edge is cut off.
    pub(super) fn bind_new(&mut self, mut lease_no: LeaseNo, epoch: Epoch) {
        self.answered = false;
        self.epoch = Some(epoch);
        planted!(idle_account_reopened_at_zero, {
            if self.lease_no > LeaseNo(0) {
                lease_no = self.lease_no;
            }
        });
        self.lease_no = lease_no;
        self.carried = self.cell.held();
        self.pending_need = Units::MAX;
        self.granted_seen = 0;
        self.want_total = 0;
        self.need_total = 0;
        self.surrendered_total = 0;
        self.surrender_taken = 0;
        self.surrender_sent = 0;
        self.closing = false;
        self.sent_at = None;
        self.pause_ms = REPEAT_MS;
    }

    /// Replaces the opening with a new one, in which waiting checks keep waiting. Returns true if
    /// the row has a message to send.
    pub(super) fn renumber(&mut self, lease_no: LeaseNo, epoch: Epoch) -> bool {
        let waited = self.lacks();
        if let Some(replaced) = self.epoch.filter(|_| self.lease_no != lease_no) {
            self.remember_replaced(replaced, self.lease_no, self.granted_seen);
        }
        let unanswered = self.surrender_sent.saturating_sub(self.surrender_taken);
        if unanswered > 0 && self.epoch == Some(epoch) {
            self.unanswered_surrender = Some(UnansweredSurrender {
                epoch,
                lease_no: self.lease_no,
                granted_seen: self.granted_seen,
                surrendered_total: self.surrender_sent,
                unanswered: unanswered.saturating_add(self.unanswered(epoch)),
            });
        }
        let (surrendered, lost) = (
            self.surrendered_total,
            self.surrendered_total.saturating_sub(self.surrender_taken),
        );
        // Units whose surrender was never sent are surrendered under the next number.
        let unsent = self.surrendered_total.saturating_sub(self.surrender_sent);
        self.cell.deposit(unsent);
        self.bind_new(lease_no, epoch);
        planted!(surrendered_total_kept_into_the_next_epoch, {
            self.surrendered_total = surrendered;
        });
        planted!(surrender_resent_to_the_next_issuer, {
            self.carried = self.carried.saturating_add(lost);
            self.surrendered_total = lost;
        });
        if waited > 0 {
            self.want_total = waited;
            self.need_total = waited;
        }
        self.has_message()
    }

    /// Like [`Self::renumber`], for a new issuer that all edges learn of at the same time. Returns
    /// when the row's message is due, if it has one.
    pub(super) fn follow(
        &mut self,
        now: Mono,
        boot: Boot,
        (lease_no, epoch): (LeaseNo, Epoch),
    ) -> Option<Mono> {
        let has_waited_long = self.lacks() > 0 && self.pause_ms >= REPEAT_MS_MAX;
        let has_message = self.renumber(lease_no, epoch);
        planted!(new_issuer_asked_by_all_at_once, {
            self.quiet_until = now;
            return has_message.then_some(now);
        });
        self.quiet_until = if has_waited_long {
            now.plus_ms(boot.0.wrapping_mul(SPREAD_STEP) % SPREAD_MS)
        } else {
            now
        };
        has_message.then_some(self.quiet_until)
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

    /// The smoothed demand in units per second, and the number of units that the cell should hold.
    pub(super) fn demand_profile(&self) -> (Units, Units) {
        (self.demand, self.target())
    }

    /// Takes over the demand of the previous window, and requests the units for it. With fewer
    /// units, all accounts whose window has just begun would soon ask again together. Returns true
    /// if the row has a message to send.
    pub(super) fn request_ahead(&mut self, (demand, target): (Units, Units)) -> bool {
        self.demand = self.demand.max(demand);
        let target = target.max(self.target()).min(self.held_max());
        let more = target.saturating_sub(self.cell.free());
        self.want_total = self.want_total.max(self.granted_seen.saturating_add(more));
        self.has_message()
    }

    /// The number of units that the cell should hold, given its usage so far.
    fn target(&self) -> Units {
        let by_demand = self.demand.saturating_mul(REFILL_TO_SECONDS);
        let target = by_demand.max(self.cell.used().clamp(1, GROWTH_MAX));
        target.min(self.held_max())
    }

    /// The most free units that the cell may hold while no check needs more: 5 % of the quota with
    /// its credits. With overage it is 5 % of this edge's usage if that is more, and never a part of
    /// the cap. While the size is unknown, only the issuer limits a grant.
    fn held_max(&self) -> Units {
        let has_overage = self.cell.overage_cap() > 0;
        let used = if has_overage { self.cell.used() } else { 0 };
        match self.cell.included().max(self.remaining).max(used) {
            0 => Units::MAX,
            size => (size / HELD_PART).max(1),
        }
    }

    /// Takes the issuer's estimate of what is left, which includes credits and the overage cap.
    pub(super) fn note_remaining(&mut self, remaining: Units) {
        let before_overage = remaining.saturating_sub(self.cell.overage_cap());
        self.remaining = self.remaining.max(before_overage);
    }

    /// Forgets the estimate, because the quota may have been lowered.
    pub(super) fn forget_remaining(&mut self) {
        self.remaining = 0;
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

    /// Notes the lease number of an answered `Resolve`, which the issuer may have opened a row
    /// under. A number under which grants may have been deposited is ignored, because they would
    /// count twice.
    pub(super) fn offer(&mut self, resolved: LeaseNo) {
        if resolved > self.taken {
            self.resolved = Some(resolved);
        }
    }

    /// Starts the opening that a `Resolve` may have started at the issuer, although its answer was
    /// lost or came from another node. Its grants would be lost under any other number. Returns
    /// false if there is no such `Resolve`.
    pub(super) fn bind_resolved(&mut self, epoch: Epoch) -> bool {
        let Some(resolved) = self.resolved else {
            return false;
        };
        self.bind_new(resolved, epoch);
        self.carried = 0;
        true
    }

    /// True if an answer belongs to the current opening. A row that has had no answer yet first
    /// adopts the number of the `Resolve` that opened it at the issuer, even if it has chosen its
    /// own since.
    pub(super) fn takes(&mut self, epoch: Epoch, lease_no: LeaseNo) -> bool {
        let fits = self.epoch.is_none_or(|bound| bound == epoch);
        if self.resolved == Some(lease_no) && !self.answered && fits {
            self.renumber(lease_no, epoch);
            // A `Resolve` states no carried units, so the issuer has recorded 0.
            self.carried = 0;
        }
        planted!(answers_to_an_old_lease_no_accepted, {
            return self.epoch.is_some();
        });
        let takes = self.epoch == Some(epoch) && self.lease_no == lease_no;
        if takes {
            self.answered = true;
            self.taken = self.taken.max(lease_no);
            self.resolved = None;
        }
        takes
    }

    /// Remembers a replaced opening, unless it is already known.
    fn remember_replaced(&mut self, epoch: Epoch, lease_no: LeaseNo, granted_seen: Units) {
        if self.find_replaced(epoch, lease_no).is_some() {
            return;
        }
        if self.replaced_leases.len() == REPLACED_MAX {
            // A number is forgotten for all issuers at once. If one of its openings stayed, the grants
            // of a forgotten one would be taken for new.
            let oldest = self.replaced_leases[0].lease_no;
            self.replaced_leases
                .retain(|lease| lease.lease_no != oldest);
            self.forgotten = self.forgotten.max(oldest);
        }
        self.replaced_leases.push(ReplacedLease {
            epoch,
            lease_no,
            granted_seen,
        });
    }

    /// Finds a replaced opening by its epoch and number.
    fn find_replaced(&mut self, epoch: Epoch, lease_no: LeaseNo) -> Option<&mut ReplacedLease> {
        let mut leases = self.replaced_leases.iter_mut();
        leases.find(|lease| (lease.epoch, lease.lease_no) == (epoch, lease_no))
    }

    /// Records the opening of a `Resolve` as replaced if this row will not adopt it, so that its
    /// grants are still deposited. That is so if the answer is from a former issuer, if the row has
    /// already used a later number or surrendered units under its own, or if a later issuer was
    /// asked under the same number.
    pub(super) fn note_unadopted_resolve(
        &mut self,
        epoch: Epoch,
        lease_no: LeaseNo,
        is_former: bool,
    ) {
        let is_before = |lease: &ReplacedLease| lease.lease_no == lease_no && lease.epoch < epoch;
        let stands = self.epoch == Some(epoch) && self.lease_no == lease_no;
        // Under a forgotten number, a grant that was deposited cannot be told from a new one.
        let is_known = self.forgotten < lease_no && lease_no <= self.taken;
        if is_known && !stands && self.replaced_leases.iter().any(is_before) {
            return self.remember_replaced(epoch, lease_no, 0);
        }
        let is_past = !self.answered
            && self.epoch == Some(epoch)
            && self.lease_no != lease_no
            && (lease_no < self.lease_no || self.surrendered_total > 0);
        if self.resolved != Some(lease_no) || !(is_former || is_past) {
            return;
        }
        self.resolved = None;
        self.remember_replaced(epoch, lease_no, 0);
    }

    /// Prepares for a census, after which units not reported as held may be given to others. Of the
    /// lease numbers used so far, only the current opening can still deliver grants.
    pub(super) fn prepare_census(&mut self, last_drawn: LeaseNo) {
        self.replaced_leases.clear();
        self.resolved = None;
        self.taken = self.taken.max(last_drawn);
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

    /// Deposits a late grant of a replaced opening, and returns its size. The ledger has counted
    /// these units as outstanding all along. The next opening carries them unless they are spent
    /// first.
    pub(super) fn take_late_grant(&mut self, epoch: Epoch, line: &AnswerLine) -> Units {
        let Some(lease) = self.find_replaced(epoch, line.lease_no) else {
            return 0;
        };
        let growth = line.granted_total.saturating_sub(lease.granted_seen);
        lease.granted_seen = lease.granted_seen.saturating_add(growth);
        planted!(late_grant_taken_twice, {
            lease.granted_seen = lease.granted_seen.saturating_sub(growth);
        });
        self.cell.deposit(growth);
        // The same grant must not be deposited again as the answer to a `Resolve`.
        self.taken = self.taken.max(line.lease_no);
        self.resolved = self.resolved.filter(|resolved| *resolved != line.lease_no);
        growth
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

    /// Ends the opening, because the issuer has confirmed the closing request. Units that came with
    /// the answer stay in the cell, and the next opening carries them. If units were surrendered
    /// since that request, the opening stays until they are confirmed, because no other opening can
    /// surrender them.
    pub(super) fn close(&mut self) {
        if !self.closing || self.surrendered_total > self.surrender_taken {
            return;
        }
        // If another issuer was asked under this number too, a repeated answer would otherwise look
        // like the grant of an opening that this row has never had.
        let has_number = |lease: &ReplacedLease| lease.lease_no == self.lease_no;
        if let Some(epoch) = self
            .epoch
            .filter(|_| self.replaced_leases.iter().any(has_number))
        {
            self.remember_replaced(epoch, self.lease_no, self.granted_seen);
        }
        self.epoch = None;
        self.answered = false;
        self.closing = false;
        self.want_total = 0;
        self.need_total = 0;
        self.granted_seen = 0;
        self.surrendered_total = 0;
        self.surrender_taken = 0;
        self.surrender_sent = 0;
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

    /// Moves the start of the window forward to `now`. Unused units count as idle from then on.
    pub(super) fn begin(&mut self, now: Mono) {
        self.used_at = self.used_at.min(now);
        self.sampled.0 = self.sampled.0.min(now);
    }

    fn is_quiet(&self, now: Mono) -> bool {
        self.cell.used() == self.sampled.1 && now.since_ms(self.used_at) >= QUIET_MS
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

    /// Measures the cell's demand. It requests more units if the cell is low, or surrenders them if
    /// it is idle. `ahead` is true if the periodic request is due. Returns the surrendered units.
    pub(super) fn observe(&mut self, now: Mono, ahead: bool) -> Units {
        let used = self.cell.used();
        let (at, before) = self.sampled;
        let elapsed = now.since_ms(at);
        if now < at && used > before {
            // The window began sooner than expected, so measuring starts now.
            self.sampled = (now, used);
            self.used_at = now;
        }
        if elapsed == 0 {
            return 0;
        }
        let spent = used.saturating_sub(before);
        self.sampled = (now, used);
        // A quiet customer's refill can wait, as long as the cell covers another such use.
        let can_wait = match spent {
            0 => self.awaits_refill,
            _ => !self.has_demand() && self.cell.free() >= spent,
        };
        let is_refill_due = std::mem::take(&mut self.awaits_refill);
        if spent > 0 {
            let faded_ms = self.unused_ms.saturating_mul(3) / 4;
            self.unused_ms = faded_ms.max(now.since_ms(self.used_at));
            self.used_at = now;
        }
        // A first check just before an observation must not look like hundreds a second.
        let elapsed = if can_wait {
            elapsed.max(SAMPLE_MS)
        } else {
            elapsed
        };
        let sample = spent.saturating_mul(1000).checked_div(elapsed).unwrap_or(0);
        let weight = if sample > self.demand {
            RISE_DIVISOR
        } else {
            FALL_DIVISOR
        };
        let kept = self.demand.saturating_mul(weight.saturating_sub(1));
        self.demand = kept.saturating_add(sample).checked_div(weight).unwrap_or(0);
        if self.unbound() {
            return 0;
        }
        if ahead && now.since_ms(self.used_at) >= self.idle_ms() && !self.closing {
            return self.surrender_unused();
        }
        if self.may_be_one_off || (self.demand == 0 && !is_refill_due) {
            return 0;
        }
        let free = self.cell.free();
        let seconds = if ahead || free < NEARLY_EMPTY_UNITS {
            REFILL_BELOW_SECONDS
        } else {
            URGENT_BELOW_SECONDS
        };
        // A cell that its bound keeps small is refilled when it is half empty, not after each check.
        let most = self.held_max();
        let low = self.demand.saturating_mul(seconds).min(most.div_ceil(2));
        let is_low = is_refill_due || (free < low && !self.is_quiet(now));
        if self.refusal.is_some() || !is_low || self.closing {
            return 0;
        }
        self.awaits_refill = can_wait && !ahead;
        if !self.awaits_refill {
            let full = self.target().max(NEARLY_EMPTY_UNITS).min(most);
            let more = full.saturating_sub(free);
            self.want_total = self.want_total.max(self.granted_seen.saturating_add(more));
        }
        0
    }

    /// True if the cell was used so recently that its demand must still be measured.
    pub(super) fn has_demand(&self) -> bool {
        self.demand > 0 || self.awaits_refill
    }

    /// When [`Self::observe`] next has something to do if no check uses the cell.
    pub(super) fn observed_next(&self, now: Mono) -> Option<Mono> {
        if self.has_demand() {
            return Some(now);
        }
        (!self.unbound() && !self.closing).then(|| self.used_at.plus_ms(self.idle_ms()))
    }

    /// Starts the next sample at `at`, because the cell was not used before then.
    pub(super) fn skip_until(&mut self, at: Mono) {
        self.sampled.0 = self.sampled.0.max(at);
    }

    /// How long the cell may be unused before it is surrendered.
    fn idle_ms(&self) -> u64 {
        // Returning a few units gains nothing, and the next check would wait for a new lease.
        if self.cell.free() <= GROWTH_MAX {
            return IDLE_MS_MAX;
        }
        let usual_ms = self.unused_ms.saturating_mul(IDLE_PAUSES);
        usual_ms.clamp(IDLE_MS, IDLE_MS_MAX)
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
