//! [`UnansweredSurrender`]: a surrender that was still unanswered when its opening was replaced.
//!
//! The message may have been lost, or may still be on its way. Until the issuer has answered it, the
//! edge must count those units as held, because the issuer could still put them into its pool. The
//! edge therefore repeats the message whenever the issuer counts the account's units.

use crate::base::ids::{Epoch, LeaseNo, Units};
use crate::model::account::AccountId;
use crate::protocol::message::{AnswerLine, LeaseLine, LeaseState};

/// The totals of the newest replaced opening that had an unanswered surrender.
#[derive(Clone, Copy)]
pub(super) struct UnansweredSurrender {
    pub(super) epoch: Epoch,
    pub(super) lease_no: LeaseNo,
    pub(super) granted_seen: Units,
    pub(super) surrendered_total: Units,
    /// The unanswered units of this opening and of earlier ones in the same epoch. Once the issuer
    /// has ended this opening, it takes nothing more from earlier ones.
    pub(super) unanswered: Units,
}

impl UnansweredSurrender {
    /// The line that repeats the surrender and ends the opening.
    ///
    /// It states no carried units. An issuer that remembers the opening knows them, and counts each
    /// unit once. One that has forgotten it may have counted the surrender already, and takes nothing.
    pub(super) fn line(&self, account: &AccountId) -> LeaseLine {
        LeaseLine {
            account: account.clone(),
            lease_no: self.lease_no,
            carried: 0,
            want_total: self.granted_seen,
            need_total: 0,
            surrendered_total: self.surrendered_total,
            demand: 0,
            closing: true,
        }
    }

    /// True if the answer shows that the issuer has taken the whole surrender, or never will.
    pub(super) fn is_settled_by(&self, epoch: Epoch, line: &AnswerLine) -> bool {
        // `Stale` repeats the total of the line that it rejects.
        let is_taken = line.surrendered_total >= self.surrendered_total;
        let is_forgotten = line.state == LeaseState::Closed
            && (line.granted_total, line.surrendered_total) == (0, 0);
        matches!(line.state, LeaseState::Closed | LeaseState::Stale)
            && (is_taken || is_forgotten)
            && (epoch, line.lease_no) == (self.epoch, self.lease_no)
    }
}
