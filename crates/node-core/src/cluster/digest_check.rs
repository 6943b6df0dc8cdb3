//! Detects a replica that has diverged from the others. This module also defines the confirmation
//! messages, which carry the digests along with each node's boot and clock.
//!
//! The leader names a log index that it has applied and keeps it for about a second. Every voter
//! replies with the digest of its own state at that index. Once a majority agrees on one digest,
//! any node with a different one is told to stop, including the leader. The module does no I/O and
//! is driven by [`crate::cluster::coordinator`].

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use tollgate_core::base::ids::{Boot, NodeId, SLOTS, Slot};
use tollgate_core::base::time::LedgerTime;

/// The maximum size of a request or response. Each slot takes up to three bytes.
pub const BYTES_MAX: usize = 1024 + 3 * SLOTS as usize;

/// What a node sends with each confirmation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DigestQuestion {
    /// Its boot; 0 before the ledger numbered it.
    pub boot: Boot,
    /// Its wall clock.
    pub wall: LedgerTime,
    /// The digest of the node's state at the index that was last requested, if it still has it.
    pub digest: Option<(u64, u128)>,
    /// Whether it is about to stop and has nothing left in its pools.
    pub leaves: bool,
    /// Slots of its own that it leases nothing more of: another may have them.
    pub released: Vec<Slot>,
}

impl DigestQuestion {
    /// A question that only tells the node's clock. Boot 0 keeps it from counting as a sign of life.
    #[must_use]
    pub fn of_clock(wall: LedgerTime) -> Self {
        Self {
            boot: Boot(0),
            wall,
            digest: None,
            leaves: false,
            released: Vec::new(),
        }
    }
}

/// Identifies a process by its node and the wall clock at its start. A boot number would not do,
/// because a node can lead before it has one.
pub type ProcessId = (NodeId, LedgerTime);

/// What the leader answers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DigestAnswer {
    /// The index whose digest the next question is to carry.
    pub point: Option<u64>,
    /// What became of the digest.
    pub verdict: DigestVerdict,
    /// The leader's guarded clock: what an entry would be stamped with.
    pub time: LedgerTime,
    /// Slots that the node is to release, for one that has too few.
    pub release: Vec<Slot>,
    /// Whose monotonic clock `received_mark` is of.
    pub leader: ProcessId,
    /// When the leader received the request, in ms. Only the difference between two marks is
    /// meaningful.
    pub received_mark: u64,
}

/// Whether a node's state is that of the majority.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DigestVerdict {
    /// As far as is known.
    Same,
    /// It is another one.
    Diverged(Diverged),
}

/// A node whose state is not that of the majority.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error(
    "the state of node {node} differs from the majority's: at index {index} its digest is \
     {found:032x} and theirs is {majority:032x}, so it must not serve. Keep its data directory \
     for investigation"
)]
pub struct Diverged {
    /// The node.
    pub node: NodeId,
    /// The index compared at.
    pub index: u64,
    /// Its digest.
    pub found: u128,
    /// The digest of the majority.
    pub majority: u128,
}

/// The digests of one point.
#[derive(Clone, Debug, Default)]
pub struct DigestCheck {
    point: Option<u64>,
    digests: BTreeMap<NodeId, u128>,
}

/// The name under which [`DigestCheck`] was released.
pub type Agreement = DigestCheck;

impl DigestCheck {
    /// Begins a new point with the leader's own digest.
    pub fn begin(&mut self, leader: NodeId, (index, digest): (u64, u128)) {
        self.point = Some(index);
        self.digests = BTreeMap::from([(leader, digest)]);
    }

    /// The index whose digests are gathered.
    #[must_use]
    pub fn point(&self) -> Option<u64> {
        self.point
    }

    /// Takes a node's digest in.
    pub fn take(&mut self, node: NodeId, (index, digest): (u64, u128)) {
        if self.point == Some(index) {
            self.digests.insert(node, digest);
        }
    }

    /// What is known of a node's state.
    #[must_use]
    pub fn verdict(&self, node: NodeId, voters: &BTreeSet<NodeId>) -> DigestVerdict {
        let (Some(index), Some(found)) = (self.point, self.digests.get(&node).copied()) else {
            return DigestVerdict::Same;
        };
        let mut votes: BTreeMap<u128, usize> = BTreeMap::new();
        for (_, digest) in self
            .digests
            .iter()
            .filter(|(node, _)| voters.contains(node))
        {
            *votes.entry(*digest).or_default() += 1;
        }
        let majority = votes
            .into_iter()
            .find(|(_, count)| *count > voters.len() / 2);
        match majority {
            Some((majority, _)) if majority != found => DigestVerdict::Diverged(Diverged {
                node,
                index,
                found,
                majority,
            }),
            _ => DigestVerdict::Same,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_majority_condemns_and_it_may_condemn_the_leader() {
        let voters: BTreeSet<NodeId> = [1, 2, 3].map(NodeId).into();
        let [one, two, three] = [1, 2, 3].map(NodeId);
        let mut digests = DigestCheck::default();
        digests.begin(one, (7, 0xA));
        digests.take(two, (7, 0xB));
        assert_eq!(
            digests.verdict(two, &voters),
            DigestVerdict::Same,
            "one against one decides nothing"
        );
        digests.take(three, (6, 0xA));
        assert_eq!(
            digests.verdict(two, &voters),
            DigestVerdict::Same,
            "another point does not count"
        );
        digests.take(three, (7, 0xA));
        let diverged = Diverged {
            node: two,
            index: 7,
            found: 0xB,
            majority: 0xA,
        };
        assert_eq!(
            digests.verdict(two, &voters),
            DigestVerdict::Diverged(diverged)
        );
        assert_eq!(digests.verdict(one, &voters), DigestVerdict::Same);
        digests.take(three, (7, 0xB));
        assert!(matches!(
            digests.verdict(one, &voters),
            DigestVerdict::Diverged(_)
        ));
        digests.begin(one, (9, 0xC));
        assert_eq!(digests.verdict(two, &voters), DigestVerdict::Same);
    }
}
