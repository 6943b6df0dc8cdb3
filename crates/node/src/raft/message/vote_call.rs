//! A candidate's request for a vote.
//!
//! openraft's request names the leader that has transferred its leadership to the candidate, and the
//! message has only a flag. A term has one leader, so a voter can tell who is meant.

use serde::{Deserialize, Serialize};

use crate::raft_types::{LogId, Vote, VoteRequest, form};

/// Asks for a vote, or in a pre-vote whether it would be granted.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct VoteCall {
    #[serde(with = "form")]
    pub(crate) vote: Vote,
    /// The last entry in the candidate's log.
    #[serde(with = "form")]
    pub(super) last: Option<LogId>,
    /// True if the leader of the term before `vote` asked the candidate to take over.
    pub(super) is_transfer: bool,
}

impl VoteCall {
    pub(crate) fn new(request: &VoteRequest) -> Self {
        Self {
            vote: request.vote,
            last: request.last_log_id,
            is_transfer: request.leadership_transfer_from.is_some(),
        }
    }

    /// Returns the request for a voter whose current vote is `own`. A transfer lifts only the lease of
    /// the leader that made it, so it counts only if the voter follows that leader.
    pub(crate) fn to_request(self, own: Vote) -> VoteRequest {
        let next_term = own.leader_id.term.checked_add(1);
        let is_from_own_leader = own.committed && next_term == Some(self.vote.leader_id.term);
        VoteRequest {
            vote: self.vote,
            last_log_id: self.last,
            leadership_transfer_from: (self.is_transfer && is_from_own_leader).then_some(own),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transfer_counts_only_for_a_voter_that_follows_the_leader_of_the_term_before() {
        let leader = Vote::new_committed(3, 2);
        let mut request = VoteRequest::new(Vote::new(4, 1), None);
        assert_eq!(VoteCall::new(&request).to_request(leader), request);

        request.leadership_transfer_from = Some(leader);
        let call = VoteCall::new(&request);
        assert_eq!(call.to_request(leader), request);
        let (older, newer) = (Vote::new_committed(2, 2), Vote::new_committed(4, 3));
        for own in [older, newer, Vote::new(3, 2)] {
            assert_eq!(call.to_request(own).leadership_transfer_from, None, "{own}");
        }
    }
}
