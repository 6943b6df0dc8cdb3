//! Decides what a waiting request does after the driver's reply. [`next_step`] is a pure function, and
//! `slow_path.rs` does the waiting.

use crate::api::Reason;
use crate::driver::DriverReply;
use tollgate_core::base::ids::AskNo;

/// What a request was waiting for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lack {
    /// Units of a rate.
    Rate,
    Permit,
    /// Units of a quota, a caller, a window or a seat.
    Other,
}

/// How one round of waiting has ended.
#[derive(Clone, Copy, Debug)]
pub(super) struct Waited {
    pub(super) lack: Lack,
    /// `None` if the time was up, or the driver had no answer.
    pub(super) reply: Option<DriverReply>,
    /// The answer that the edge would give by itself.
    pub(super) reason: Reason,
    /// True if the rest of the rate has the units, as far as the edge knows.
    pub(super) is_within_rate: bool,
}

/// What a request does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Make another attempt, and wait again if it fails.
    Retry,
    /// The same, with the units that the issuer has granted.
    RetryWith(AskNo),
    /// Make one more attempt, because the units may have arrived anyway.
    TryLast,
    /// The same, but if it fails, the issuer's refusal stands for so many ms.
    TryLastOrTooFast(u64),
    /// Give the edge's own answer.
    Answer,
    /// Refuse a source of wrong credentials for so many ms.
    Throttle(u64),
    /// Refuse even if the limits fail open, because too many requests are waiting.
    Shed {
        /// True if the edge's own answer would blame the caller for that.
        as_unavailable: bool,
    },
}

pub(super) fn next_step(waited: Waited) -> Step {
    let is_undecided = waited.reason == Reason::Unavailable;
    match waited.reply {
        Some(DriverReply::Busy) => Step::Shed {
            as_unavailable: waited.lack == Lack::Rate,
        },
        Some(DriverReply::Throttled(retry_ms)) => Step::Throttle(retry_ms),
        Some(DriverReply::Granted(ask)) => Step::RetryWith(ask),
        Some(DriverReply::TooFast(retry_ms)) => Step::TryLastOrTooFast(retry_ms),
        Some(DriverReply::LookAgain) => Step::Retry,
        // The refusal by the local share stands, unless the rest of the rate has units.
        Some(DriverReply::Unanswered) if is_undecided || waited.is_within_rate => Step::Retry,
        None if waited.lack == Lack::Other && !is_undecided => Step::Answer,
        Some(DriverReply::Unanswered) | None => Step::TryLast,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use DriverReply::{Busy, Granted, LookAgain, Throttled, TooFast, Unanswered};
    use Lack::{Other, Permit, Rate};
    use Reason::{ConcurrencyExceeded, QuotaExceeded, RateLimited, Unavailable};

    #[test]
    fn each_reply_has_its_step() {
        let shed = |as_unavailable| Step::Shed { as_unavailable };
        for (lack, reply, reason, is_within_rate, step) in [
            (
                Rate,
                Some(Granted(AskNo(7))),
                RateLimited,
                false,
                Step::RetryWith(AskNo(7)),
            ),
            (Rate, Some(LookAgain), RateLimited, false, Step::Retry),
            (
                Rate,
                Some(TooFast(40)),
                Unavailable,
                true,
                Step::TryLastOrTooFast(40),
            ),
            (Rate, Some(Unanswered), RateLimited, false, Step::TryLast),
            (Rate, Some(Unanswered), RateLimited, true, Step::Retry),
            (Rate, Some(Unanswered), Unavailable, false, Step::Retry),
            (Rate, None, RateLimited, true, Step::TryLast),
            (Rate, Some(Busy), RateLimited, false, shed(true)),
            (Permit, Some(Busy), ConcurrencyExceeded, false, shed(false)),
            (Permit, None, ConcurrencyExceeded, false, Step::TryLast),
            (Other, Some(Busy), Unavailable, false, shed(false)),
            (
                Other,
                Some(Throttled(900)),
                Unavailable,
                false,
                Step::Throttle(900),
            ),
            (Other, None, QuotaExceeded, false, Step::Answer),
            (Other, None, Unavailable, false, Step::TryLast),
        ] {
            let waited = Waited {
                lack,
                reply,
                reason,
                is_within_rate,
            };
            assert_eq!(next_step(waited), step, "{waited:?}");
        }
    }
}
