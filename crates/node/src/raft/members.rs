//! The rules for adding and removing members. Membership changes one node at a time, and the
//! remaining members must be able to form a quorum.
//!
//! The module does no I/O. [`crate::admin`] receives the requests, and [`crate::raft`] supplies the
//! leader's knowledge and makes the change.

use std::collections::BTreeSet;
use tollgate_core::base::ids::NodeId;

/// The maximum number of members. It takes two more members to tolerate one more failure, and every
/// commit waits for more disks.
pub const MEMBERS_MAX: usize = 5;

/// The minimum number of voters after a removal. Two keep running until a third is added.
pub const MEMBERS_MIN: usize = 2;

/// The members of a cluster, as its leader sees them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Members {
    /// The members that vote.
    pub voters: BTreeSet<NodeId>,
    /// The members that were added and do not vote yet.
    pub learners: BTreeSet<NodeId>,
    /// The members that respond to the leader, including the leader itself.
    pub live: BTreeSet<NodeId>,
}

/// Why a node is not added or removed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MemberRefusal {
    /// It is there already.
    #[error("node {0} is already a member")]
    IsMember(NodeId),
    /// It was started in this cluster before.
    #[error(
        "node {0} was a member before. An id cannot be reused, because the old node may have \
         acknowledged entries that the new one does not have. Choose a new id"
    )]
    WasMember(NodeId),
    /// There is no such member.
    #[error("node {0} is not a member")]
    NoMember(NodeId),
    /// Another node is on its way in.
    #[error("node {0} was added and is not a voter yet: wait until it is, or remove it first")]
    UnderWay(NodeId),
    /// There are as many as there may be.
    #[error("the cluster already has the maximum of {MEMBERS_MAX} members: remove one first")]
    TooMany,
    /// No other node would be left to issue units.
    #[error(
        "every other voter is drained, and at least one node must issue units. Resume another \
         node first with `tollgate node resume`"
    )]
    LastIssuer,
    /// Too few would be left.
    #[error("fewer than {MEMBERS_MIN} members would be left: add another first")]
    TooFew,
    /// Those left could not agree on anything.
    #[error(
        "only {} of the {left} remaining members would be reachable, which is not a majority, so \
         the cluster could not commit anything. First restart node {}, or replace it by removing \
         it and adding another",
        left - silent.len(),
        list(silent)
    )]
    NoMajority {
        /// Voters that would be left.
        left: usize,
        /// Those of them that do not answer.
        silent: Vec<NodeId>,
    },
}

fn list(nodes: &[NodeId]) -> String {
    let nodes: Vec<String> = nodes.iter().map(NodeId::to_string).collect();
    nodes.join(" or ")
}

impl Members {
    /// Whether a node is one, with or without a vote.
    #[must_use]
    pub fn contains(&self, node: NodeId) -> bool {
        self.voters.contains(&node) || self.learners.contains(&node)
    }

    /// True if the live voters form a quorum.
    #[must_use]
    pub fn can_decide(&self) -> bool {
        self.voters.intersection(&self.live).count() > self.voters.len() / 2
    }

    /// True if the live voters form a quorum without `node`.
    #[must_use]
    pub fn can_lose(&self, node: NodeId) -> bool {
        !matches!(self.may_remove(node), Err(MemberRefusal::NoMajority { .. }))
    }

    /// Chooses a successor for `leader`: the live voter that ranks first by `fitness`.
    #[must_use]
    pub fn heir<F: Ord>(&self, leader: NodeId, fitness: impl Fn(NodeId) -> F) -> Option<NodeId> {
        let answering = self.voters.intersection(&self.live).copied();
        answering
            .filter(|node| *node != leader)
            .max_by_key(|node| fitness(*node))
    }

    /// Checks whether `node` may be added. `was_started` is true if the ledger has ever given it a
    /// boot.
    ///
    /// # Errors
    /// [`MemberRefusal`]: nothing may change.
    pub fn may_add(&self, node: NodeId, was_started: bool) -> Result<(), MemberRefusal> {
        if self.contains(node) {
            return Err(MemberRefusal::IsMember(node));
        }
        if was_started {
            return Err(MemberRefusal::WasMember(node));
        }
        if let Some(other) = self.learners.first() {
            return Err(MemberRefusal::UnderWay(*other));
        }
        if self.voters.len() >= MEMBERS_MAX {
            return Err(MemberRefusal::TooMany);
        }
        Ok(())
    }

    /// Checks whether `node` may be drained in addition to `drained`. At least one voter must keep
    /// issuing units.
    ///
    /// # Errors
    /// [`MemberRefusal`]: it goes on issuing.
    pub fn may_drain(&self, node: NodeId, drained: &BTreeSet<NodeId>) -> Result<(), MemberRefusal> {
        if !self.contains(node) {
            return Err(MemberRefusal::NoMember(node));
        }
        let issues = |other: &NodeId| *other != node && !drained.contains(other);
        if self.voters.iter().any(issues) {
            Ok(())
        } else {
            Err(MemberRefusal::LastIssuer)
        }
    }

    /// Judges a removal. One that has no vote yet may always go.
    ///
    /// # Errors
    /// [`MemberRefusal`]: nothing may change.
    pub fn may_remove(&self, node: NodeId) -> Result<(), MemberRefusal> {
        if self.learners.contains(&node) {
            return Ok(());
        }
        if !self.voters.contains(&node) {
            return Err(MemberRefusal::NoMember(node));
        }
        if let Some(other) = self.learners.first() {
            return Err(MemberRefusal::UnderWay(*other));
        }
        let left = self.voters.len() - 1;
        if left < MEMBERS_MIN {
            return Err(MemberRefusal::TooFew);
        }
        let is_silent = |other: &&NodeId| **other != node && !self.live.contains(other);
        let silent: Vec<NodeId> = self.voters.iter().filter(is_silent).copied().collect();
        if left - silent.len() <= left / 2 {
            return Err(MemberRefusal::NoMajority { left, silent });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members(voters: &[u64], learners: &[u64], live: &[u64]) -> Members {
        let set = |nodes: &[u64]| nodes.iter().copied().map(NodeId).collect();
        Members {
            voters: set(voters),
            learners: set(learners),
            live: set(live),
        }
    }

    #[test]
    fn an_id_that_ever_was_and_a_sixth_member_are_refused() {
        let three = members(&[1, 2, 4], &[], &[1, 2, 4]);
        let may = |node, was_started| three.may_add(NodeId(node), was_started);
        assert_eq!(may(5, false), Ok(()));
        assert_eq!(may(4, true), Err(MemberRefusal::IsMember(NodeId(4))));
        assert_eq!(may(3, true), Err(MemberRefusal::WasMember(NodeId(3))));
        let five = members(&[1, 2, 3, 4, 5], &[], &[1, 2, 3]);
        assert_eq!(five.may_add(NodeId(6), false), Err(MemberRefusal::TooMany));
    }

    #[test]
    fn the_heir_answers_and_of_those_has_the_most_of_the_log() {
        let heir = |live: &[u64]| {
            let matched = |node: NodeId| match node.0 {
                2 => Some(7),
                3 => Some(8),
                _ => Some(9),
            };
            let members = members(&[1, 2, 3], &[4], live);
            members.heir(NodeId(1), matched)
        };
        assert_eq!(heir(&[1, 2, 3, 4]), Some(NodeId(3)));
        assert_eq!(heir(&[1, 2, 4]), Some(NodeId(2)));
        assert_eq!(heir(&[1, 4]), None, "nobody without a vote");
    }

    #[test]
    fn one_voter_is_not_drained() {
        let may = |node, drained: &[u64]| {
            let drained = drained.iter().copied().map(NodeId).collect();
            members(&[1, 2, 3], &[4], &[1]).may_drain(NodeId(node), &drained)
        };
        assert_eq!(may(1, &[]), Ok(()));
        assert_eq!(may(1, &[3]), Ok(()));
        assert_eq!(may(1, &[2, 3]), Err(MemberRefusal::LastIssuer));
        assert_eq!(may(1, &[1, 2]), Ok(()), "it is already");
        assert_eq!(may(4, &[1, 2]), Ok(()), "it issues nothing yet");
        assert_eq!(may(5, &[]), Err(MemberRefusal::NoMember(NodeId(5))));
    }

    #[test]
    fn one_change_comes_after_another_and_what_has_no_vote_may_go() {
        let joining = members(&[1, 2], &[4], &[1, 2]);
        let under_way = Err(MemberRefusal::UnderWay(NodeId(4)));
        assert_eq!(joining.may_add(NodeId(5), false), under_way);
        assert_eq!(joining.may_remove(NodeId(2)), under_way);
        assert_eq!(joining.may_remove(NodeId(4)), Ok(()));
    }

    #[test]
    fn who_is_left_must_be_enough_and_able_to_decide() {
        let may = |voters: &[u64], live: &[u64], node| {
            members(voters, &[], live).may_remove(NodeId(node))
        };
        assert_eq!(may(&[1, 2, 3], &[1, 2], 3), Ok(()));
        let stuck = |left, silent: &[u64]| {
            let silent = silent.iter().copied().map(NodeId).collect();
            Err(MemberRefusal::NoMajority { left, silent })
        };
        assert_eq!(may(&[1, 2, 3], &[1, 2], 2), stuck(2, &[3]));
        assert_eq!(may(&[1, 2, 3, 4, 5], &[1, 2, 3], 4), Ok(()));
        assert_eq!(may(&[1, 2, 3, 4, 5], &[1, 2, 3], 3), stuck(4, &[4, 5]));
        assert_eq!(may(&[1, 2], &[1, 2], 2), Err(MemberRefusal::TooFew));
        assert_eq!(
            may(&[1, 2, 3], &[1, 2, 3], 7),
            Err(MemberRefusal::NoMember(NodeId(7)))
        );
    }
}
