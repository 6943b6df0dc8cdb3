//! The calls with which an edge waits for its turn at a bucket of the plain rate limiter, or refills it.
//!
//! They travel on the Lease stream to the bucket's issuer, and need edge protocol 5. The edge repeats a call
//! until it is answered. The issuer remembers its recent answers, so a repeat changes nothing.

use crate::base::ids::{Boot, Units};
use crate::model::account::AccountId;
use serde::{Deserialize, Serialize};

/// The most calls or answers in one message.
pub const BUCKET_CALLS_MAX: usize = 512;
/// An edge repeats a call at least this often.
pub const BUCKET_REPEAT_MS_MAX: u64 = 1000;

/// Some calls of one edge.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketCalls {
    /// The edge's boot.
    pub boot: Boot,
    /// The calls, in the order in which they were made.
    pub calls: Vec<BucketCall>,
}

/// One call about a bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketCall {
    /// A number that rises with each call of an edge. The answer repeats it.
    pub number: u64,
    /// The bucket.
    pub account: AccountId,
    /// What to do.
    pub action: BucketAction,
    /// How long ago the call was made.
    pub waited_ms: u64,
}

/// What a [`BucketCall`] asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BucketAction {
    /// Takes units once all earlier calls have had theirs.
    Wait {
        /// The units.
        cost: Units,
        /// The call is refused if its turn comes later than this after it was made.
        within_ms: u64,
    },
    /// Withdraws the waiting call with the same number.
    Leave,
    /// Gives so many units back, as far as they fit.
    Refund(Units),
    /// Fills the bucket.
    Reset,
}

/// What an issuer tells one edge.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketAnswers {
    /// The buckets that have got units back, so that the edge's cached refusals are wrong. The flag is true
    /// after a reset, which also ends a debt.
    pub refilled: Vec<(AccountId, bool)>,
    /// The numbers of calls, each with its result.
    pub answers: Vec<(u64, BucketOutcome)>,
}

/// The result of a [`BucketCall`]. `lacking` is what the bucket lacks to be full once all waiting calls are
/// served, in [parts](crate::model::rate::Bucket::parts) of a unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BucketOutcome {
    /// It is the call's turn, and its units are taken.
    Passed {
        /// See [`BucketOutcome`].
        lacking: u64,
    },
    /// The call's turn would come too late, or too many calls are waiting.
    Refused {
        /// See [`BucketOutcome`].
        lacking: u64,
        /// The time until its turn would have come.
        retry_ms: u64,
    },
    /// The call has left, or the bucket is refilled.
    Done,
    /// The issuer has no room for another identifier.
    NoRoom,
}
