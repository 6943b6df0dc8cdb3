//! What edges ask about seats, and what the ledger answers. [`crate::ledger::tables::seats`] has the rules.

use crate::base::ids::Revision;
use crate::model::account::{Environment, Name};
use crate::model::subject;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The most questions in one [`SeatAsks`]. With the longest names, they fill half a log entry.
pub const SEAT_ASKS_MAX: usize = 128;

/// Identifies the seat of one user. Live and test keys have separate seats.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SeatId {
    /// The license whose seats are counted.
    pub license: Name,
    /// Live or test.
    pub environment: Environment,
    /// The user, as [`seat_user`] names it.
    pub user: Name,
}

impl fmt::Display for SeatId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.license, self.environment, self.user)
    }
}

/// The name of the seat that a request takes. It is the name that accounts give its user, or
/// `key:ID` if the request names no user.
#[must_use]
pub fn seat_user(user: Option<&str>, key: &Name) -> Name {
    user.and_then(subject::user)
        .or_else(|| subject::user(&format!("key:{key}")))
        .unwrap_or_else(|| key.clone())
}

/// What an edge wants done with a seat. Each intent includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SeatIntent {
    /// Only tell its state.
    Look,
    /// Extend it, if the user holds it and it floats.
    Renew,
    /// Give it to the user, if one is free.
    Claim,
}

/// One question about a seat.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeatAsk {
    /// The edge's number for this question, which the answer repeats.
    pub number: u64,
    /// The seat.
    pub seat: SeatId,
    /// What to do with it.
    pub intent: SeatIntent,
}

/// Questions about seats, as a message to a node and as a command in the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeatAsks {
    /// At most [`SEAT_ASKS_MAX`] questions.
    pub asks: Vec<SeatAsk>,
}

/// Whether a user has a seat.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SeatState {
    /// The user holds a seat until it is released.
    Held,
    /// The user holds a floating seat. Both times count from when the edge first sent its question.
    Floating {
        /// How long the edge may honour the seat, in ms.
        valid_ms: u64,
        /// After this many ms, a request of the user must make the edge renew the seat.
        renew_ms: u64,
    },
    /// The user has no seat, and one is free.
    Available,
    /// The user has no seat, and none is free.
    Full,
    /// The license is unknown, or its plan has no seats.
    NoSeats,
}

/// The answer to one [`SeatAsk`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeatAnswer {
    /// The number of the question.
    pub number: u64,
    /// The state of the seat.
    pub state: SeatState,
    /// How many seats of the license are taken in this environment.
    pub in_use: u32,
}

/// Answers to some questions about seats. The others are answered separately, or must be repeated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeatAnswers {
    /// The catalog revision that the answers are from. Releasing a seat moves the revision.
    pub revision: Revision,
    /// The log index that the answers are from. It orders the answers of different nodes.
    pub index: u64,
    /// The answers.
    pub answers: Vec<SeatAnswer>,
}
