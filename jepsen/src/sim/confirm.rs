//! Simulates how a node confirms that its view is current and learns the ledger time.
//!
//! Like a real node, it asks the leader several times a second. Only a leader that can reach a
//! majority at that moment answers, with its commit index and its clock.

use super::network::Actor;
use super::wire::Wire;
use super::world::World;
use std::collections::VecDeque;
use tollgate_core::base::time::{LedgerClock, LedgerTime, Mono, Received, Sent};
use tollgate_core::planted;

/// How long a proof holds, from the sending of its question.
pub(super) const TTL_MS: u64 = 2000;
/// Proofs kept whose index may not be applied yet.
const PROOFS_MAX: usize = 16;

/// What the leader answers.
#[derive(Clone, Copy, Debug)]
pub(super) struct Proof {
    /// When the node asked, by its own clock.
    pub(super) sent: Mono,
    index: u64,
    time: LedgerTime,
}

/// A node's recent proofs that its view is current, and its estimate of ledger time.
#[derive(Clone, Debug, Default)]
pub(super) struct Confirmation {
    proofs: VecDeque<Proof>,
    clock: LedgerClock,
}

impl Confirmation {
    pub(super) fn take(&mut self, now: Mono, proof: Proof) {
        self.clock.hear(Received(now), proof.time);
        if self.proofs.len() == PROOFS_MAX {
            self.proofs.pop_front();
        }
        self.proofs.push_back(proof);
    }

    /// How old the proved view of a replica at an index is; `None` where nothing is proved.
    pub(super) fn age_ms(&self, now: Mono, applied: u64) -> Option<u64> {
        let Sent(sent) = self.newest(applied)?;
        let age = now.since_ms(sent);
        (age <= TTL_MS).then_some(age)
    }

    /// When the newest question left that proved the view of a replica at an index.
    pub(super) fn newest(&self, applied: u64) -> Option<Sent> {
        let mut newest = self.proofs.iter().rev();
        let is_early = planted::confirmation_before_its_index_is_applied();
        let proof = newest.find(|proof| proof.index <= applied || is_early)?;
        Some(Sent(proof.sent))
    }

    /// The least that ledger time can be.
    pub(super) fn ledger_time(&self, now: Mono) -> LedgerTime {
        self.clock.read(now)
    }
}

impl World {
    /// The leader's answer to a question that was sent at `sent`; `None` from whoever cannot prove that it leads.
    pub(super) fn prove(&mut self, number: usize, sent: Mono) -> Option<Proof> {
        let leads = self.raft.leader == Some(number)
            && self.nodes[number].raft.leads == Some(self.raft.term)
            && self.has_majority(number);
        if !leads {
            let node = &self.nodes[number];
            let is_cached =
                planted::confirmation_from_a_cached_quorum() && node.raft.leads.is_some();
            let (index, time) = (node.ledger.index(), node.ledger.time());
            return is_cached.then_some(Proof { sent, index, time });
        }
        let (index, time) = (self.raft.index(), self.leader_time(number));
        self.truth.hear_time(self.now, time, self.raft.term);
        Some(Proof { sent, index, time })
    }

    /// A node asks for a proof, and says by that that it lives.
    pub(super) fn answer_beat(&mut self, number: usize, other: usize, sent: Mono) {
        if let Some(proof) = self.prove(number, sent) {
            let answer = Wire::Confirmed(proof);
            self.send(Actor::Node(number), Actor::Node(other), answer);
        }
    }
}
