//! Starts, replaces and ends the openings of a leased account, so that each grant is deposited once.

use super::{LeasedAccount, REPEAT_MS, REPEAT_MS_MAX, ReplacedLease};
use crate::base::ids::{Boot, Epoch, LeaseNo, Units};
use crate::base::time::Mono;
use crate::planted::planted;
use crate::protocol::message::AnswerLine;
use crate::quota::lessee::LesseeCell;
use crate::quota::lessee::unanswered::UnansweredSurrender;

/// After an issuer has failed, edges spread their first requests to the new one over this time.
/// They all learn of it at once, and may all have run out of units. This applies only to a row
/// whose retries have reached [`REPEAT_MS_MAX`], which a planned move does not cause.
const SPREAD_MS: u64 = 500;
/// The distance between the delays of consecutive boots. It has no common divisor with
/// [`SPREAD_MS`], so edges that started one after another get very different delays.
const SPREAD_STEP: u64 = 193;
/// The most replaced openings that a row remembers.
const REPLACED_MAX: usize = 4;

impl<C: LesseeCell> LeasedAccount<C> {
    /// Starts an opening. The units in the cell are carried, including those held by requests in
    /// flight. Otherwise the issuer would consider them stranded if this edge is cut off.
    pub(in crate::quota::lessee) fn bind_new(&mut self, mut lease_no: LeaseNo, epoch: Epoch) {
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
    pub(in crate::quota::lessee) fn renumber(&mut self, lease_no: LeaseNo, epoch: Epoch) -> bool {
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
    pub(in crate::quota::lessee) fn follow(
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

    /// Notes the lease number of an answered `Resolve`, which the issuer may have opened a row
    /// under. A number under which grants may have been deposited is ignored, because they would
    /// count twice.
    pub(in crate::quota::lessee) fn offer(&mut self, resolved: LeaseNo) {
        if resolved > self.taken {
            self.resolved = Some(resolved);
        }
    }

    /// Starts the opening that a `Resolve` may have started at the issuer, although its answer was
    /// lost or came from another node. Its grants would be lost under any other number. Returns
    /// false if there is no such `Resolve`.
    pub(in crate::quota::lessee) fn bind_resolved(&mut self, epoch: Epoch) -> bool {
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
    pub(in crate::quota::lessee) fn takes(&mut self, epoch: Epoch, lease_no: LeaseNo) -> bool {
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
    pub(in crate::quota::lessee) fn note_unadopted_resolve(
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
    pub(in crate::quota::lessee) fn prepare_census(&mut self, last_drawn: LeaseNo) {
        self.replaced_leases.clear();
        self.resolved = None;
        self.taken = self.taken.max(last_drawn);
    }

    /// Deposits a late grant of a replaced opening, and returns its size. The ledger has counted
    /// these units as outstanding all along. The next opening carries them unless they are spent
    /// first.
    pub(in crate::quota::lessee) fn take_late_grant(
        &mut self,
        epoch: Epoch,
        line: &AnswerLine,
    ) -> Units {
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

    /// Ends the opening, because the issuer has confirmed the closing request. Units that came with
    /// the answer stay in the cell, and the next opening carries them. If units were surrendered
    /// since that request, the opening stays until they are confirmed, because no other opening can
    /// surrender them.
    pub(in crate::quota::lessee) fn close(&mut self) {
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
}
