//! The lease state of one account on an edge.
//!
//! This file does the arithmetic of grants and surrenders. An *opening* is the time during which a
//! row uses one lease number, and all totals count from its start. The parent module handles lease
//! numbers, routes and messages.

use super::last_word::LastWord;
use super::{Cell, Refusal};
use crate::base::ids::{Boot, Epoch, LeaseNo, Revision, Units};
use crate::base::time::Mono;
use crate::model::account::AccountId;
use crate::planted::planted;
use crate::protocol::message::{AnswerLine, HELD_PART, LeaseLine, LeaseState};

/// Asking ahead starts when the cell holds less than this many seconds of demand …
const LOW_SECONDS: Units = 4;
/// … or at once when it holds less than this many: it would be empty before the next look at all
/// accounts …
const SHORT_SECONDS: Units = 1;
/// … or so few units: a check that does not wait is refused where there is none.
const FEW: Units = 16;
/// … and asks for this many seconds.
const FULL_SECONDS: Units = 8;
/// Accounts of little demand ask for as much as they used so far, up to this: 1, 2, 4 … 64.
const GROWTH_MAX: Units = 64;
/// A cell unused for this long keeps nothing from a recall and asks for nothing ahead, whatever its
/// smoothed demand still says: that takes half a minute to fall from a million.
const QUIET_MS: u64 = 1000;
/// A cell with more than [`GROWTH_MAX`] units that is unused for this long is handed in …
const IDLE_MS: u64 = 30_000;
/// … but not before so many times the longest pause between its last uses, where that is more: an
/// account that is used every few minutes would else cost two messages each time …
const IDLE_PAUSES: u64 = 4;
/// … and at the latest after this. Before that a recall brings home what others need.
const IDLE_MS_MAX: u64 = 600_000;
/// First pause before a request without an answer is repeated; doubles.
const REPEAT_MS: u64 = 20;
/// The pause doubles up to this.
const REPEAT_MS_MAX: u64 = 1000;
/// The shortest delay before repeating a request that no check waits for. The issuer may have to
/// ask the ledger first.
const REPEAT_WISH_MS: u64 = 500;
/// Who asked a lost issuer in vain until the pause was that long asks the next one at a moment of
/// its own within so much time: all edges hear of it at once, and by then all may have run out. A
/// takeover in order is over before.
const SPREAD_MS: u64 = 500;
/// Has no divisor in common with [`SPREAD_MS`], so that edges that started one after the other are
/// far apart.
const SPREAD_STEP: u64 = 193;
/// So many replaced openings are remembered.
const LEFT_MAX: usize = 4;
/// Weight of a new sample of demand when it rises (1/2) and when it falls (1/8).
const RISE: u64 = 2;
const FALL: u64 = 8;

/// An opening that another replaced, and how much was taken in under it.
struct Left {
    epoch: Epoch,
    lease_no: LeaseNo,
    granted_seen: Units,
}

/// One account's cell, the totals of its current lease, and how much it wants next.
pub(super) struct Row<C> {
    pub(super) cell: C,
    /// The number of a `Resolve` that may have opened this row at the issuer, until an answer is
    /// taken.
    resolved: Option<LeaseNo>,
    /// The need that the issuer may be judging beyond `need_total`, for a `Resolve` may have asked:
    /// any until the first answer, then the one it named last, until it was granted or refused.
    judging: Units,
    /// Whether an answer was taken under this opening, and the highest number one was ever taken
    /// under.
    answered: bool,
    taken: LeaseNo,
    /// The issuer's epoch this opening belongs to; `None` while no opening stands.
    epoch: Option<Epoch>,
    lease_no: LeaseNo,
    carried: Units,
    granted_seen: Units,
    want_total: Units,
    need_total: Units,
    surrendered_total: Units,
    surrender_taken: Units,
    /// The part of `surrendered_total` that an issuer may have heard of.
    surrender_said: Units,
    closing: bool,
    /// Openings that this one replaced: grants of them may still be on their way. The oldest makes
    /// room.
    left: Vec<Left>,
    /// What was surrendered under those and has no answer yet.
    last_word: Option<LastWord>,
    /// The most that the issuer has said is left before overage, since the catalog last changed.
    remaining: Units,
    /// Smoothed use in units per second, and the last sample's time and count.
    demand: Units,
    sampled: (Mono, Units),
    used_at: Mono,
    /// The longest pause between two uses of late: fades with each look that finds use.
    unused_ms: u64,
    refusal: Option<(Refusal, Revision)>,
    sent_at: Option<Mono>,
    /// An opening says nothing before this moment.
    quiet_until: Mono,
    pause_ms: u64,
}

impl<C: Cell> Row<C> {
    /// A row without an opening; `taken`: grants under this number and below may have been taken
    /// already.
    pub(super) fn new(now: Mono, cell: C, taken: LeaseNo) -> Self {
        let used = cell.used();
        Self {
            cell,
            resolved: None,
            judging: Units::MAX,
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
            surrender_said: 0,
            closing: false,
            left: Vec::new(),
            last_word: None,
            remaining: 0,
            demand: 0,
            sampled: (now, used),
            used_at: now,
            unused_ms: 0,
            refusal: None,
            sent_at: None,
            quiet_until: Mono(0),
            pause_ms: REPEAT_MS,
        }
    }

    /// Whether no opening stands: nothing was asked, or the last one was closed.
    pub(super) fn unbound(&self) -> bool {
        self.epoch.is_none()
    }

    pub(super) fn is_closing(&self) -> bool {
        self.closing
    }

    /// The highest number that an answer was ever taken under.
    pub(super) fn taken(&self) -> LeaseNo {
        self.taken
    }

    pub(super) fn bound_to(&self) -> Option<Epoch> {
        self.epoch
    }

    /// The opening that stands and what was granted under it so far; zeros where none does.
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
        self.judging = Units::MAX;
        self.granted_seen = 0;
        self.want_total = 0;
        self.need_total = 0;
        self.surrendered_total = 0;
        self.surrender_taken = 0;
        self.surrender_said = 0;
        self.closing = false;
        self.sent_at = None;
        self.pause_ms = REPEAT_MS;
    }

    /// Begins an opening in place of another; a check that waited still waits. Answers whether the
    /// issuer must hear of it at once.
    pub(super) fn redraw(&mut self, lease_no: LeaseNo, epoch: Epoch) -> bool {
        let waited = self.lacks();
        if let Some(replaced) = self.epoch.filter(|_| self.lease_no != lease_no) {
            self.leave(replaced, self.lease_no, self.granted_seen);
        }
        let unanswered = self.surrender_said.saturating_sub(self.surrender_taken);
        if unanswered > 0 && self.epoch == Some(epoch) {
            self.last_word = Some(LastWord {
                epoch,
                lease_no: self.lease_no,
                granted_seen: self.granted_seen,
                surrendered_total: self.surrender_said,
                unanswered: unanswered.saturating_add(self.unanswered(epoch)),
            });
        }
        let (surrendered, lost) = (
            self.surrendered_total,
            self.surrendered_total.saturating_sub(self.surrender_taken),
        );
        // Units whose surrender was never sent are surrendered under the next number.
        let unsaid = self.surrendered_total.saturating_sub(self.surrender_said);
        self.cell.deposit(unsaid);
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
        self.has_something_to_say()
    }

    /// As [`Row::redraw`], for a new issuer that every edge hears of now. Answers when it must hear
    /// of this row.
    pub(super) fn follow(
        &mut self,
        now: Mono,
        boot: Boot,
        (lease_no, epoch): (LeaseNo, Epoch),
    ) -> Option<Mono> {
        let in_vain = self.lacks() > 0 && self.pause_ms >= REPEAT_MS_MAX;
        let speaks = self.redraw(lease_no, epoch);
        planted!(new_issuer_asked_by_all_at_once, {
            self.quiet_until = now;
            return speaks.then_some(now);
        });
        self.quiet_until = if in_vain {
            now.plus_ms(boot.0.wrapping_mul(SPREAD_STEP) % SPREAD_MS)
        } else {
            now
        };
        speaks.then_some(self.quiet_until)
    }

    /// A check lacks units: it found less than `need`. Answers whether to ask.
    pub(super) fn want(&mut self, now: Mono, need: Units) -> bool {
        let missing = need.saturating_sub(self.cell.free());
        if missing == 0 {
            return false;
        }
        self.closing = false;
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

    /// Its demand, smoothed and in units per second, and how much it should hold.
    pub(super) fn habit(&self) -> (Units, Units) {
        (self.demand, self.target())
    }

    /// Takes over the habit of a window before and asks for as much as it calls for: who began with
    /// less would have to ask again soon, and so would all others whose window began then. Answers
    /// whether there is something to ask.
    pub(super) fn wish(&mut self, (demand, target): (Units, Units)) -> bool {
        self.demand = self.demand.max(demand);
        let target = target.max(self.target()).min(self.held_max());
        let more = target.saturating_sub(self.cell.free());
        self.want_total = self.want_total.max(self.granted_seen.saturating_add(more));
        self.has_something_to_say()
    }

    /// How much the cell should hold for what was seen of its use.
    fn target(&self) -> Units {
        let by_demand = self.demand.saturating_mul(FULL_SECONDS);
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

    /// What checks wait for beyond what was granted.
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
        let waits = line.need_total <= self.need_total.max(self.judging);
        let handed_in = self
            .surrendered_total
            .saturating_sub(line.surrendered_total);
        (need > 0 && is_newest && waits).then_some(need.saturating_add(handed_in))
    }

    /// The issuer is judging this need. Where a `Resolve` stated it and no line did, it is asked
    /// for again: units may have come before the account was open here, and are not said twice
    /// unasked.
    pub(super) fn note_judging(&mut self, now: Mono, need_total: Units) {
        self.judging = need_total;
        if self.sent_at.is_none() {
            self.want_total = self.want_total.max(need_total);
            self.sent_at = Some(now);
        }
    }

    pub(super) fn stop_waiting(&mut self) {
        self.need_total = self.granted_seen;
        self.want_total = self.granted_seen;
    }

    /// A `Resolve` that named this account was answered: its number may be the one that the issuer
    /// opened. Never one at or below a number whose grants were taken already: they would count
    /// twice.
    pub(super) fn offer(&mut self, resolved: LeaseNo) {
        if resolved > self.taken {
            self.resolved = Some(resolved);
        }
    }

    /// Begins the opening that a `Resolve` may have begun at the issuer, whose answer did not come
    /// or came from another node: under another number, what it granted would be lost. Answers
    /// whether there is one.
    pub(super) fn bind_resolved(&mut self, epoch: Epoch) -> bool {
        let Some(resolved) = self.resolved else {
            return false;
        };
        self.bind_new(resolved, epoch);
        self.carried = 0;
        true
    }

    /// Whether an answer belongs to this opening. A row without any answer yet binds to the number
    /// of the `Resolve` that opened it at the issuer, whether or not it drew one of its own
    /// meanwhile.
    pub(super) fn takes(&mut self, epoch: Epoch, lease_no: LeaseNo) -> bool {
        let fits = self.epoch.is_none_or(|bound| bound == epoch);
        if self.resolved == Some(lease_no) && !self.answered && fits {
            self.redraw(lease_no, epoch);
            // A `Resolve` does not say what is carried: the issuer fixed it at 0.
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

    /// Remembers an opening that is not this row's any more, once.
    fn leave(&mut self, epoch: Epoch, lease_no: LeaseNo, granted_seen: Units) {
        if self.left(epoch, lease_no).is_some() {
            return;
        }
        if self.left.len() == LEFT_MAX {
            self.left.remove(0);
        }
        self.left.push(Left {
            epoch,
            lease_no,
            granted_seen,
        });
    }

    /// The opening of that number, if it was left.
    fn left(&mut self, epoch: Epoch, lease_no: LeaseNo) -> Option<&mut Left> {
        let mut left = self.left.iter_mut();
        left.find(|left| (left.epoch, left.lease_no) == (epoch, lease_no))
    }

    /// An answer may be that of a `Resolve` whose opening this row does not take for its own: it
    /// was a former issuer's, or the row has told the issuer of a later one, or handed units in
    /// under its own; or a later issuer was asked under the same number. What was granted there is
    /// taken in all the same.
    pub(super) fn note_crossed(&mut self, epoch: Epoch, lease_no: LeaseNo, is_former: bool) {
        let is_before = |left: &Left| left.lease_no == lease_no && left.epoch < epoch;
        let stands = self.epoch == Some(epoch) && self.lease_no == lease_no;
        if lease_no <= self.taken && !stands && self.left.iter().any(is_before) {
            return self.leave(epoch, lease_no, 0);
        }
        let is_past = !self.answered
            && self.epoch == Some(epoch)
            && self.lease_no != lease_no
            && (lease_no < self.lease_no || self.surrendered_total > 0);
        if self.resolved != Some(lease_no) || !(is_former || is_past) {
            return;
        }
        self.resolved = None;
        self.leave(epoch, lease_no, 0);
    }

    /// Prepares for a census, after which units not reported as held may be given to others. Of the
    /// lease numbers used so far, only the current opening can still deliver grants.
    pub(super) fn stand_for_a_census(&mut self, last_drawn: LeaseNo) {
        self.left.clear();
        self.resolved = None;
        self.taken = self.taken.max(last_drawn);
    }

    /// The surrendered units that the issuer of `epoch` may not have counted yet.
    pub(super) fn surrendered_unconfirmed(&self, epoch: Epoch) -> Units {
        let handed_in = self.surrendered_total.saturating_sub(self.surrender_taken);
        handed_in.saturating_add(self.unanswered(epoch))
    }

    fn unanswered(&self, epoch: Epoch) -> Units {
        let word = self.last_word.filter(|word| word.epoch == epoch);
        word.map_or(0, |word| word.unanswered)
    }

    /// The line that repeats the unanswered surrender of a replaced opening, if there is one.
    pub(super) fn last_word(&self, epoch: Epoch, account: &AccountId) -> Option<LeaseLine> {
        let stands = |word: &LastWord| !self.unbound() && self.lease_no == word.lease_no;
        let word = self
            .last_word
            .filter(|word| word.epoch == epoch && !stands(word));
        word.map(|word| word.line(account))
    }

    /// Forgets the surrender of a replaced opening, if this answer settles it.
    pub(super) fn note_last_answer(&mut self, epoch: Epoch, line: &AnswerLine) {
        self.last_word
            .take_if(|word| word.is_settled_by(epoch, line));
    }

    /// Takes in what was granted under an opening that another replaced, and came late; answers how
    /// much that was. The units were out all the time, and a new opening carries them, if they are
    /// not spent before.
    pub(super) fn take_late_grant(&mut self, epoch: Epoch, line: &AnswerLine) -> Units {
        let Some(left) = self.left(epoch, line.lease_no) else {
            return 0;
        };
        let growth = line.granted_total.saturating_sub(left.granted_seen);
        left.granted_seen = left.granted_seen.saturating_add(growth);
        planted!(late_grant_taken_twice, {
            left.granted_seen = left.granted_seen.saturating_sub(growth);
        });
        self.cell.deposit(growth);
        // It is not taken a second time for that of a `Resolve`.
        self.taken = self.taken.max(line.lease_no);
        self.resolved = self.resolved.filter(|resolved| *resolved != line.lease_no);
        growth
    }

    /// Takes the growth of what was granted into the cell; answers it.
    pub(super) fn take_grant(&mut self, granted_total: Units) -> Units {
        let growth = granted_total.saturating_sub(self.granted_seen);
        if growth > 0 {
            self.granted_seen = granted_total;
            self.cell.deposit(growth);
            self.pause_ms = REPEAT_MS;
        }
        if self.granted_seen >= self.need_total && self.want_total > self.granted_seen {
            // The rest was a wish: it is asked for again when it is still needed.
            self.want_total = self.granted_seen;
        }
        growth
    }

    pub(super) fn note_surrender_taken(&mut self, surrendered_total: Units) {
        self.surrender_taken = self.surrender_taken.max(surrendered_total);
    }

    pub(super) fn set_refusal(&mut self, refusal: Option<Refusal>, revision: Revision) {
        self.judging = 0;
        self.refusal = refusal.map(|refusal| (refusal, revision));
        self.cell.set_refusal(refusal);
    }

    /// Units were handed in, and can be had again: a refusal that was about what the cell lacks
    /// besides them is about so much more.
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

    /// The issuer dropped the row on our word. Units that came with the answer stay in the cell and
    /// are carried into the next opening. What was handed in since that word goes on being stated
    /// under the same number until the issuer has taken it: no other opening can.
    pub(super) fn close(&mut self) {
        if !self.closing || self.surrendered_total > self.surrender_taken {
            return;
        }
        self.epoch = None;
        self.answered = false;
        self.closing = false;
        self.want_total = 0;
        self.need_total = 0;
        self.granted_seen = 0;
        self.surrendered_total = 0;
        self.surrender_taken = 0;
        self.surrender_said = 0;
    }

    /// Takes idle units out of the cell for the issuer: all while a check waits in vain for more
    /// than there is or nothing was used lately, else what exceeds a quarter second of demand, of
    /// which at most `keep` stays. Answers how many.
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

    /// What the issuer can still count as surrendered under this opening.
    fn countable(&self) -> Units {
        self.carried
            .saturating_add(self.granted_seen)
            .saturating_sub(self.surrendered_total)
    }

    /// Whether the cell holds units that this opening cannot hand in: they came with the last word
    /// of a closed one, or a `Resolve` opened the row. A new opening carries them.
    pub(super) fn cannot_state_its_cell(&self) -> bool {
        let countable = if self.unbound() { 0 } else { self.countable() };
        self.cell.free() > countable
    }

    fn surrender(&mut self, at_most: Units) -> Units {
        let countable = self.countable();
        let units = self.cell.withdraw(at_most.min(countable));
        self.surrendered_total = self.surrendered_total.saturating_add(units);
        if self.lacks() > 0 {
            // A check that waits needs these as well. Unsaid, its issuer would grant the rest
            // alone, and soon recall that.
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

    /// Hands in the whole cell and ends the opening.
    pub(super) fn surrender_everything(&mut self) -> Units {
        if self.unbound() {
            return 0;
        }
        let units = self.surrender(Units::MAX);
        self.stop_waiting();
        self.closing = true;
        units
    }

    /// Samples the cell; asks ahead, if it is time for that or the cell is short, or hands an idle
    /// cell in. Answers what was surrendered.
    pub(super) fn observe(&mut self, now: Mono, ahead: bool) -> Units {
        let used = self.cell.used();
        let (at, before) = self.sampled;
        let elapsed = now.since_ms(at);
        if now < at && used > before {
            // Its window began sooner than was thought: it is measured from here.
            self.sampled = (now, used);
            self.used_at = now;
        }
        if elapsed == 0 {
            return 0;
        }
        let spent = used.saturating_sub(before);
        self.sampled = (now, used);
        if spent > 0 {
            let faded_ms = self.unused_ms.saturating_mul(3) / 4;
            self.unused_ms = faded_ms.max(now.since_ms(self.used_at));
            self.used_at = now;
        }
        let sample = spent.saturating_mul(1000).checked_div(elapsed).unwrap_or(0);
        let weight = if sample > self.demand { RISE } else { FALL };
        let kept = self.demand.saturating_mul(weight.saturating_sub(1));
        self.demand = kept.saturating_add(sample).checked_div(weight).unwrap_or(0);
        if self.unbound() {
            return 0;
        }
        if now.since_ms(self.used_at) >= self.idle_ms() && !self.closing {
            return self.hand_in();
        }
        if self.demand == 0 {
            return 0;
        }
        let free = self.cell.free();
        let seconds = if ahead || free < FEW {
            LOW_SECONDS
        } else {
            SHORT_SECONDS
        };
        // A cell that its bound keeps small is refilled when it is half empty, not after each check.
        let most = self.held_max();
        let low = self.demand.saturating_mul(seconds).min(most.div_ceil(2));
        if self.refusal.is_none() && free < low && !self.closing && !self.is_quiet(now) {
            let full = self.demand.saturating_mul(FULL_SECONDS).min(most);
            let more = full.saturating_sub(free);
            self.want_total = self.want_total.max(self.granted_seen.saturating_add(more));
        }
        0
    }

    /// True if the cell was used so recently that its demand must still be measured.
    pub(super) fn has_demand(&self) -> bool {
        self.demand > 0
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

    /// How long the cell is kept unused.
    fn idle_ms(&self) -> u64 {
        // Returning a few units gains nothing, and the next check would wait for a new lease.
        if self.cell.free() <= GROWTH_MAX {
            return IDLE_MS_MAX;
        }
        let usual_ms = self.unused_ms.saturating_mul(IDLE_PAUSES);
        usual_ms.clamp(IDLE_MS, IDLE_MS_MAX)
    }

    fn hand_in(&mut self) -> Units {
        planted!(idle_account_reopened_at_zero, {
            let units = self.surrender(Units::MAX);
            self.epoch = None;
            return units;
        });
        self.surrender_everything()
    }

    /// Whether the issuer has to hear something: a want, a surrender not taken yet, the end.
    pub(super) fn has_something_to_say(&self) -> bool {
        self.epoch.is_some()
            && (self.want_total > self.granted_seen
                || self.surrendered_total > self.surrender_taken
                || self.closing)
    }

    /// When it is time to say it (again); `None` where there is nothing to say.
    pub(super) fn due_at(&self) -> Option<Mono> {
        let at = |sent: Mono| sent.plus_ms(self.repeat_ms());
        self.has_something_to_say()
            .then(|| self.sent_at.map_or(self.quiet_until, at))
    }

    fn repeat_ms(&self) -> u64 {
        let hands_in = self.closing || self.surrendered_total > self.surrender_taken;
        if hands_in || self.lacks() > 0 || self.cell.free() < FEW {
            self.pause_ms
        } else {
            self.pause_ms.max(REPEAT_WISH_MS)
        }
    }

    /// The line went out at `now`, with so many messages at the same time: an issuer answers the
    /// last of them later, and saying all of it again meanwhile would only make that worse. Answers
    /// when it is due again.
    pub(super) fn wait_for_answer(&mut self, now: Mono, messages: u64) -> Mono {
        let enough = REPEAT_MS.saturating_mul(messages).min(REPEAT_MS_MAX);
        self.pause_ms = self.pause_ms.max(enough);
        now.plus_ms(self.repeat_ms())
    }

    /// The line to send.
    pub(super) fn line(&mut self, now: Mono, account: &AccountId) -> LeaseLine {
        if self.sent_at.is_some() {
            self.pause_ms = self.pause_ms.saturating_mul(2).min(REPEAT_MS_MAX);
        }
        self.sent_at = Some(now);
        self.surrender_said = self.surrendered_total;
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
