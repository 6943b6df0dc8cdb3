//! A follower's answer to an append.
//!
//! The answer does not repeat the ids that the request has, and openraft's result does. Each
//! conversion therefore takes the request's [`AppendRange`].

use openraft::raft::AppendError;
use serde::{Deserialize, Serialize};

use crate::raft_types::{AppendRequest, AppendResult, LogId, Vote, form};

/// The part of the log that an append is about.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AppendRange {
    /// The entry that must precede the appended ones.
    previous: Option<LogId>,
    /// The last appended entry, or `previous` if there is none.
    last: Option<LogId>,
}

impl AppendRange {
    pub(crate) fn of(request: &AppendRequest) -> Self {
        let previous = request.prev_log_id;
        let last = request.entries.last().map(|entry| entry.log_id);
        Self {
            previous,
            last: last.or(previous),
        }
    }
}

/// What a follower did with an append.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum AppendAnswer {
    /// The follower has all the entries.
    Appended,
    /// The follower has the entries up to this one.
    AppendedUpTo(#[serde(with = "form")] Option<LogId>),
    /// The follower does not have the previous entry.
    Conflict,
    /// The follower has this vote, which is higher than the leader's.
    HigherVote(#[serde(with = "form")] Vote),
}

impl AppendAnswer {
    pub(crate) fn new(result: &AppendResult, range: AppendRange) -> Self {
        match result {
            Ok(last) if *last == range.last => Self::Appended,
            Ok(last) => Self::AppendedUpTo(*last),
            // The leader finds the matching entry by binary search, so it needs no hint.
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(*vote),
        }
    }

    /// Returns `None` if this cannot be the answer to an append of `range`.
    pub(crate) fn to_result(&self, range: AppendRange) -> Option<AppendResult> {
        match *self {
            Self::Appended => Some(Ok(range.last)),
            Self::AppendedUpTo(last) => (range.previous..=range.last)
                .contains(&last)
                .then_some(Ok(last)),
            Self::Conflict => {
                let conflict = |log_id| Err(AppendError::Conflict { log_id, hint: None });
                range.previous.map(conflict)
            }
            Self::HigherVote(vote) => Some(Err(AppendError::HigherVote(vote))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(index: u64) -> LogId {
        LogId::new_term_index(3, index)
    }

    #[test]
    fn the_leader_gets_the_result_that_the_follower_had() {
        let range = AppendRange {
            previous: Some(id(4)),
            last: Some(id(6)),
        };
        let conflict = AppendError::Conflict {
            log_id: id(4),
            hint: None,
        };
        let higher = Vote::new(4, 1);
        for (result, answer) in [
            (Ok(Some(id(6))), AppendAnswer::Appended),
            (Ok(Some(id(5))), AppendAnswer::AppendedUpTo(Some(id(5)))),
            (Err(conflict), AppendAnswer::Conflict),
            (
                Err(AppendError::HigherVote(higher)),
                AppendAnswer::HigherVote(higher),
            ),
        ] {
            assert_eq!(AppendAnswer::new(&result, range), answer);
            assert_eq!(answer.to_result(range), Some(result));
        }
    }

    #[test]
    fn an_answer_that_does_not_fit_its_request_has_no_result() {
        let from_the_start = AppendRange {
            previous: None,
            last: Some(id(6)),
        };
        for answer in [
            AppendAnswer::Conflict,
            AppendAnswer::AppendedUpTo(Some(id(7))),
        ] {
            assert_eq!(answer.to_result(from_the_start), None);
        }
    }
}
