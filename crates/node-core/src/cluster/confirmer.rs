//! [`Confirmer`] asks the leader to confirm, by a Raft ReadIndex, that this node's replica is current.
//!
//! It asks every 250 ms, and immediately when the leader changes. A proof's age counts from just
//! *before* the request was sent, and the proof is valid only once its read index has been applied here.
//! A node in a minority partition therefore cannot appear current. Ages are measured by this node's
//! clock, so all proofs are discarded if the leader's clock shows that this one stood still.
//!
//! Each request also tells the leader that this boot is alive, and carries the digest that the
//! previous response asked for ([`super::digest_check`]).

use super::Alarm;
use super::digest_check::{DigestAnswer, DigestQuestion, DigestVerdict, ProcessId};
use crate::issuing::handover::GivenUp;
use crate::raft::RaftStatus;
use crate::view::Proofs;
use tollgate_core::base::ids::{Boot, NodeId, Slot};
use tollgate_core::base::time::{LedgerTime, Mono, Received, Sent};
use tollgate_core::shares::drift::{DriftCheck, Marks, Stood};

/// The time between two questions.
pub const CONFIRM_MS: u64 = 250;
/// A question without an answer is given up after this time.
pub const ANSWER_MS: u64 = 1000;

/// What a node knows when it considers asking.
pub struct Circumstances<'a> {
    /// Its wall clock.
    pub wall: LedgerTime,
    /// Where Raft stands.
    pub standing: &'a RaftStatus,
    /// The slots that it gives up.
    pub given_up: &'a GivenUp,
    /// Looks up the digest of its replica at an index.
    pub digest_at: &'a dyn Fn(u64) -> Option<u128>,
}

/// What the node must do after an answer.
#[derive(Debug, Default)]
pub struct Instructions {
    /// The slots to release.
    pub release: Vec<Slot>,
    /// An alarm to raise.
    pub alarm: Option<Alarm>,
}

/// The state machine that keeps one boot of a node confirmed.
pub struct Confirmer {
    node: NodeId,
    boot: Boot,
    /// When the question was sent that has no answer yet.
    asked: Option<Sent>,
    next_at: Mono,
    /// The leader and the slots that the last question was about.
    leader: Option<NodeId>,
    given_up: GivenUp,
    /// The index whose digest the leader wants.
    point: Option<u64>,
    /// The process that answered last, and its monotonic clock beside this node's.
    answerer: Option<ProcessId>,
    drift: DriftCheck,
    stood: Option<Stood>,
}

impl Confirmer {
    /// Creates a confirmer that asks at once.
    #[must_use]
    pub fn new(node: NodeId, boot: Boot) -> Self {
        Self {
            node,
            boot,
            asked: None,
            next_at: Mono(0),
            leader: None,
            given_up: GivenUp::default(),
            point: None,
            answerer: None,
            drift: DriftCheck::default(),
            stood: None,
        }
    }

    /// When [`Self::poll_question`] is due, unless the leader or the released slots change before.
    #[must_use]
    pub fn poll_timeout(&self) -> Mono {
        self.asked
            .map_or(self.next_at, |Sent(at)| at.plus_ms(ANSWER_MS))
    }

    /// Returns a question to send at once. The answer to an earlier one must no longer be passed in.
    pub fn poll_question(
        &mut self,
        now: Mono,
        proofs: &mut Proofs,
        at: &Circumstances<'_>,
    ) -> Option<DigestQuestion> {
        // A new leader must hear from every node before it decides which ones have failed.
        let has_moved = at.standing.leader.is_some() && at.standing.leader != self.leader;
        let has_news = self.asked.is_none() && self.given_up != *at.given_up;
        if !has_moved && !has_news && now < self.poll_timeout() {
            return None;
        }
        planted!(confirmation_from_a_cached_quorum, {
            if at.standing.is_leader {
                proofs.note(Sent(now), 0);
            }
        });
        // The interval includes the wait for the answer. Otherwise a distant node would ask so
        // rarely that the leader took it for dead.
        let voters = &at.standing.voters;
        let place = voters.iter().position(|node| *node == self.node);
        let turn_ms = place.map(|place| until_turn(proofs.time(now), place, voters.len()));
        (self.asked, self.next_at) = (Some(Sent(now)), now.plus_ms(turn_ms.unwrap_or(CONFIRM_MS)));
        (self.leader, self.given_up) = (at.standing.leader, at.given_up.clone());
        Some(DigestQuestion {
            boot: self.boot,
            wall: at.wall,
            digest: self
                .point
                .and_then(|index| Some((index, (at.digest_at)(index)?))),
            leaves: at.given_up.leaves,
            released: at.given_up.released.clone(),
        })
    }

    /// Handles the news that the last question will get no answer.
    pub fn handle_failure(&mut self) {
        self.asked = None;
    }

    /// Handles the answer to the last question, and records its proof.
    pub fn handle_answer(
        &mut self,
        now: Mono,
        read_index: u64,
        answer: DigestAnswer,
        proofs: &mut Proofs,
    ) -> Instructions {
        let Some(sent) = self.asked.take() else {
            return Instructions::default();
        };
        if let DigestVerdict::Diverged(diverged) = answer.verdict {
            let alarm = Some(Alarm::Diverged(diverged));
            return Instructions {
                alarm,
                ..Instructions::default()
            };
        }
        proofs.note(sent, read_index);
        proofs.hear_time(Received(now), answer.time);
        self.point = answer.point.or(self.point);
        let marks = Marks {
            sent: sent.0,
            received: Mono(answer.received_mark),
            answered: now,
        };
        let alarm = self.compare_clocks(answer.leader, marks);
        if self.stood == Some(Stood::This) {
            proofs.void();
        }
        Instructions {
            release: answer.release,
            alarm,
        }
    }

    /// Finds out which clock stood still since the previous answer, if any. Consecutive answers with
    /// the same result raise only one alarm.
    fn compare_clocks(&mut self, leader: ProcessId, marks: Marks) -> Option<Alarm> {
        if self.answerer.replace(leader) != Some(leader) {
            self.drift = DriftCheck::default();
        }
        let before = std::mem::replace(&mut self.stood, self.drift.compare(marks));
        let whose = match self.stood.filter(|stood| Some(*stood) != before)? {
            Stood::This => "this node's",
            Stood::Other => "the leader's",
        };
        tracing::error!(
            leader = %leader.0,
            "{whose} monotonic clock fell more than 1 % behind the other node's: do not pause \
             machines or slew their clocks this fast"
        );
        Some(Alarm::Clock)
    }
}

/// The ms until the next question of the voter at `place`. The voters take turns, so that the
/// heartbeats of their confirmations are evenly spaced and the leader needs no others.
fn until_turn(time: LedgerTime, place: usize, voters: usize) -> u64 {
    // A timer that fires a little early by ledger time must not cause a second question.
    const EARLY_MS: u64 = 10;
    let offset_ms = CONFIRM_MS * place as u64 / voters as u64;
    CONFIRM_MS + EARLY_MS - (time.0 % CONFIRM_MS + offset_ms) % CONFIRM_MS
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether a node has a proof after these leaders have answered, each with a clock that is so many
    /// ms ahead, and how many alarms it has raised.
    fn after(answers: &[(u64, u64)]) -> (bool, usize) {
        let (mut confirmer, mut proofs) = (Confirmer::new(NodeId(1), Boot(1)), Proofs::default());
        let circumstances = Circumstances {
            wall: LedgerTime(0),
            standing: &RaftStatus::default(),
            given_up: &GivenUp::default(),
            digest_at: &|_| None,
        };
        let raises_alarm = |(leader, ahead_ms): &&(u64, u64)| {
            let now = confirmer.poll_timeout();
            confirmer
                .poll_question(now, &mut proofs, &circumstances)
                .unwrap();
            let answer = DigestAnswer {
                point: None,
                verdict: DigestVerdict::Same,
                time: LedgerTime(0),
                release: Vec::new(),
                leader: (NodeId(*leader), LedgerTime(0)),
                received_mark: now.0 + ahead_ms,
            };
            confirmer
                .handle_answer(now.plus_ms(1), 1, answer, &mut proofs)
                .alarm
                .is_some()
        };
        let alarms = answers.iter().filter(raises_alarm).count();
        (proofs.of_replica(Some(1)).sent.is_some(), alarms)
    }

    #[test]
    fn a_node_whose_clock_stood_still_has_no_proof_until_it_runs_again() {
        const HOUR: u64 = 3_600_000;
        assert_eq!(after(&[(2, 0), (2, 0)]), (true, 0));
        assert_eq!(after(&[(2, 0), (2, HOUR)]), (false, 1));
        assert_eq!(after(&[(2, 0), (2, HOUR), (2, 2 * HOUR)]), (false, 1));
        assert_eq!(after(&[(2, 0), (2, HOUR), (2, HOUR)]), (true, 1));
        let another_leader = [(2, 0), (3, HOUR)];
        assert_eq!(after(&another_leader), (true, 0));
    }
}
