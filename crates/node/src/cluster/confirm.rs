//! Asks the leader to confirm, by a Raft ReadIndex, that this node's replica is current.
//!
//! [`run`] asks every 250 ms, and immediately when the leader changes. It records each proof in a
//! [`Confirmation`]. A proof's age counts from just *before* the request was sent, and the proof is
//! valid only once its read index has been applied here. A node in a minority partition therefore
//! cannot appear current. Ages are measured by this node's clock, so all proofs are discarded if
//! the leader's clock shows that this one stood still.
//!
//! Each request also tells the leader that this boot is alive, and carries the digest that the
//! previous response asked for ([`crate::cluster::digest_check`]).

use crate::base::clock;
use crate::base::fatal::Fatal;
use crate::cluster::digest_check::{self, DigestAnswer, DigestQuestion, DigestVerdict, ProcessId};
use crate::issuer::Input;
use crate::issuer::confirmation::Confirmation;
use crate::issuer::handover::Handover;
use crate::machine::{AlarmCounts, SharedLedger};
use crate::raft::consensus::{ConfirmError, Consensus, RaftStatus};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tollgate_core::base::ids::Boot;
use tollgate_core::base::time::{LedgerTime, Mono, Received, Sent};
use tollgate_core::shares::drift::{DriftCheck, Marks, Stood};
use tollgate_wire::codec;

/// Between two questions.
pub const CONFIRM_INTERVAL: Duration = Duration::from_millis(250);
/// A question without an answer is given up after this.
pub const CONFIRM_DEADLINE: Duration = Duration::from_secs(1);
/// How long [`catch_up`] waits for a replica that is behind.
pub const CATCH_UP_DEADLINE: Duration = Duration::from_secs(3);
const ANSWER_BUDGET: usize = codec::budget(digest_check::BYTES_MAX);

/// This node's monotonic clock beside that of the leader which answered last.
#[derive(Default)]
struct Clocks {
    leader: Option<ProcessId>,
    drift: DriftCheck,
    stood: Option<Stood>,
}

impl Clocks {
    /// Returns which clock stood still since the previous response, if any. Consecutive responses
    /// with the same result raise only one alarm.
    fn compare(&mut self, leader: ProcessId, marks: Marks, alarms: &AlarmCounts) -> Option<Stood> {
        if self.leader.replace(leader) != Some(leader) {
            self.drift = DriftCheck::default();
        }
        let before = std::mem::replace(&mut self.stood, self.drift.compare(marks));
        if let Some(stood) = self.stood.filter(|stood| Some(*stood) != before) {
            alarms.note_clock();
            let whose = match stood {
                Stood::This => "this node's",
                Stood::Other => "the leader's",
            };
            tracing::error!(
                leader = %leader.0,
                "{whose} monotonic clock fell more than 1 % behind the other node's: do not pause \
                 machines or slew their clocks this fast"
            );
        }
        self.stood
    }
}

/// Sends this node's wall clock to the leader once, before the node has a boot. The proof in the
/// response is discarded.
///
/// # Errors
/// [`ConfirmError`] when no leader answers within [`CONFIRM_DEADLINE`].
pub async fn tell_clock(consensus: &dyn Consensus) -> Result<(), ConfirmError> {
    read_index(consensus).await.map(drop)
}

/// Waits until the replica has applied everything that was committed before this call.
///
/// # Errors
/// [`ConfirmError`] when no leader answers within [`CONFIRM_DEADLINE`], or the replica takes longer
/// than [`CATCH_UP_DEADLINE`].
pub async fn catch_up(consensus: &dyn Consensus) -> Result<(), ConfirmError> {
    let read_index = read_index(consensus).await?;
    let mut applied = consensus.applied();
    let caught_up = applied.wait_for(|applied| *applied >= Some(read_index));
    match tokio::time::timeout(CATCH_UP_DEADLINE, caught_up).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(_)) => Err(ConfirmError("the node is shutting down".to_owned())),
        Err(_) => Err(ConfirmError(format!(
            "this node's replica did not catch up within {CATCH_UP_DEADLINE:?}"
        ))),
    }
}

/// The index up to which a replica is current, proved after this was called.
async fn read_index(consensus: &dyn Consensus) -> Result<u64, ConfirmError> {
    // Boot 0 keeps the request from counting as a sign of life.
    let question = DigestQuestion {
        boot: Boot(0),
        wall: clock::wall(),
        digest: None,
        leaves: false,
        released: Vec::new(),
    };
    let bytes = codec::encode(&question).map_err(|error| ConfirmError(error.to_string()))?;
    match tokio::time::timeout(CONFIRM_DEADLINE, consensus.confirm(bytes)).await {
        Ok(answered) => answered.map(|confirmed| confirmed.read_index),
        Err(_) => Err(ConfirmError(format!(
            "no answer within {CONFIRM_DEADLINE:?}"
        ))),
    }
}

/// The time until the next question of the voter at `place`. The voters take turns, so that the
/// heartbeats of their confirmations are evenly spaced and the leader needs no others.
fn until_turn(time: LedgerTime, place: usize, voters: usize) -> Duration {
    // A timer that fires a little early by ledger time must not cause a second question.
    const EARLY_MS: u64 = 10;
    let interval_ms = u64::from(CONFIRM_INTERVAL.subsec_millis());
    let offset_ms = interval_ms * place as u64 / voters as u64;
    Duration::from_millis(interval_ms + EARLY_MS - (time.0 % interval_ms + offset_ms) % interval_ms)
}

/// Asks until the node stops.
pub async fn run(
    confirmation: Confirmation,
    consensus: Arc<dyn Consensus>,
    ledger: SharedLedger,
    boot: Boot,
    (handover, issuer): (Handover, mpsc::Sender<Input>),
    fatal: Fatal,
) {
    let mut standing = consensus.standing();
    let mut given_up = handover.standing();
    let mut point: Option<u64> = None;
    let mut clocks = Clocks::default();
    loop {
        let voters = standing.borrow().voters.clone();
        // A node that applies a large change must still be heard, so it does not wait for its ledger.
        let (place, digest) = ledger.try_read().map_or((None, None), |ledger| {
            let place = voters
                .iter()
                .position(|node| ledger.node_boot(*node) == Some(boot));
            (
                place,
                point.and_then(|index| Some((index, ledger.digest_at(index)?))),
            )
        });
        let time = confirmation.ledger_time(clock::mono());
        let turn = place.map_or(CONFIRM_INTERVAL, |place| {
            until_turn(time, place, voters.len())
        });
        // The interval includes the wait for the answer. Otherwise a distant node would ask so
        // rarely that the leader took it for dead.
        let next_question = tokio::time::Instant::now() + turn;
        let question = {
            let given_up = given_up.borrow_and_update();
            DigestQuestion {
                boot,
                wall: clock::wall(),
                digest,
                leaves: given_up.may_leave(),
                released: given_up.released.clone(),
            }
        };
        let leader = standing.borrow_and_update().leader;
        let moved = |standing: &RaftStatus| standing.leader != leader && standing.leader.is_some();
        if let Ok(bytes) = codec::encode(&question) {
            let sent = Sent(clock::mono());
            let asked = tokio::time::timeout(CONFIRM_DEADLINE, consensus.confirm(bytes));
            let answer = tokio::select! {
                answer = asked => answer,
                // Stop waiting when the leader changes. The new leader must hear from every node
                // before it decides which ones have failed.
                changed = standing.wait_for(moved) => match changed {
                    Ok(_) => continue,
                    Err(_) => return,
                },
            };
            match answer {
                Ok(Ok(confirmed)) => {
                    let received = Received(clock::mono());
                    confirmation.note(sent, confirmed.read_index);
                    match codec::decode::<DigestAnswer, ANSWER_BUDGET>(&confirmed.answer) {
                        Ok(DigestAnswer {
                            verdict: DigestVerdict::Diverged(diverged),
                            ..
                        }) => {
                            fatal.report_unfit(diverged.to_string());
                            return;
                        }
                        Ok(answer) => {
                            let marks = Marks {
                                sent: sent.0,
                                received: Mono(answer.received_mark),
                                answered: received.0,
                            };
                            if clocks.compare(answer.leader, marks, ledger.alarms())
                                == Some(Stood::This)
                            {
                                confirmation.void();
                            }
                            confirmation.hear_time(received, answer.time);
                            point = answer.point.or(point);
                            if !answer.release.is_empty() {
                                // Full: it is asked again.
                                let _ = issuer.try_send(Input::Release(answer.release));
                            }
                        }
                        Err(error) => {
                            tracing::warn!(%error, "cannot decode the leader's confirmation");
                        }
                    }
                }
                Ok(Err(error)) => tracing::debug!(
                    %error,
                    "the leader did not confirm this replica"
                ),
                Err(_) => tracing::debug!(
                    "the leader did not confirm this replica within {CONFIRM_DEADLINE:?}"
                ),
            }
        }
        tokio::select! {
            () = tokio::time::sleep_until(next_question) => {}
            // What is free is not kept waiting.
            changed = given_up.changed() => if changed.is_err() { return },
            changed = standing.wait_for(moved) => if changed.is_err() { return },
            () = fatal.stopping() => return,
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::issuer::confirmation::find;
    use crate::raft::consensus::{Confirmed, ProposeError};
    use futures::future::BoxFuture;
    use std::collections::VecDeque;
    use std::sync::Mutex;
    use tokio::sync::watch;
    use tollgate_core::base::ids::{Incarnation, NodeId};

    #[test]
    fn a_proof_counts_once_its_index_is_applied_and_until_it_is_too_old() {
        let (applied, receiver) = watch::channel(Some(4));
        let confirmation = Confirmation::new(receiver);
        assert_eq!(confirmation.age_ms(Mono(100)), None);
        confirmation.note(Sent(Mono(100)), 4);
        confirmation.note(Sent(Mono(300)), 5);
        assert_eq!(
            confirmation.age_ms(Mono(400)),
            Some(300),
            "the newer one's index is not applied"
        );
        applied.send_replace(Some(5));
        assert_eq!(confirmation.age_ms(Mono(400)), Some(100));
        assert_eq!(confirmation.age_ms(Mono(2300)), Some(2000));
        assert_eq!(confirmation.age_ms(Mono(2301)), None);
    }

    /// A leader that has agreed on entries up to an index, or none; and what is applied here.
    pub(crate) struct Agreed(
        pub(crate) Option<u64>,
        pub(crate) watch::Receiver<Option<u64>>,
    );

    impl Consensus for Agreed {
        fn propose(&self, _: Vec<u8>, _: Duration) -> BoxFuture<'_, Result<Vec<u8>, ProposeError>> {
            Box::pin(std::future::pending())
        }
        fn confirm(&self, _: Vec<u8>) -> BoxFuture<'_, Result<Confirmed, ConfirmError>> {
            let confirmed = self.0.map(|read_index| Confirmed {
                read_index,
                answer: Vec::new(),
            });
            let none = || ConfirmError("no leader is known".to_owned());
            Box::pin(std::future::ready(confirmed.ok_or_else(none)))
        }
        fn standing(&self) -> watch::Receiver<RaftStatus> {
            watch::channel(RaftStatus::default()).1
        }
        fn applied(&self) -> watch::Receiver<Option<u64>> {
            self.1.clone()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_replica_has_caught_up_once_it_holds_what_was_agreed_on() {
        let (applied, receiver) = watch::channel(Some(4));
        let agreed = Agreed(Some(6), receiver.clone());
        {
            let mut caught_up = std::pin::pin!(catch_up(&agreed));
            assert!(futures::poll!(&mut caught_up).is_pending());
            applied.send_replace(Some(5));
            assert!(futures::poll!(&mut caught_up).is_pending());
            applied.send_replace(Some(6));
            assert_eq!(caught_up.await, Ok(()));
        }
        let ahead = Agreed(Some(7), receiver.clone());
        let error = catch_up(&ahead).await.unwrap_err();
        assert!(error.to_string().contains("did not catch up"), "{error}");
        let error = catch_up(&Agreed(None, receiver)).await.unwrap_err();
        assert!(error.to_string().contains("no leader is known"), "{error}");
    }

    /// Leaders that answer in turn: which, and how many ms its clock is ahead of this machine's.
    /// Then none does.
    struct Scripted(Mutex<VecDeque<(u64, u64)>>, watch::Sender<RaftStatus>);

    impl Consensus for Scripted {
        fn propose(&self, _: Vec<u8>, _: Duration) -> BoxFuture<'_, Result<Vec<u8>, ProposeError>> {
            Box::pin(std::future::pending())
        }
        fn confirm(&self, _: Vec<u8>) -> BoxFuture<'_, Result<Confirmed, ConfirmError>> {
            let Some((leader, ahead_ms)) = self.0.lock().unwrap().pop_front() else {
                return Box::pin(std::future::pending());
            };
            // Paused time does not move the node's clock, and questions of one millisecond are not
            // compared.
            std::thread::sleep(Duration::from_millis(1));
            let answer = DigestAnswer {
                point: None,
                verdict: DigestVerdict::Same,
                time: LedgerTime(0),
                release: Vec::new(),
                leader: (NodeId(leader), LedgerTime(0)),
                received_mark: clock::mono().0 + ahead_ms,
            };
            let (read_index, answer) = (1, codec::encode(&answer).unwrap());
            Box::pin(std::future::ready(Ok(Confirmed { read_index, answer })))
        }
        fn standing(&self) -> watch::Receiver<RaftStatus> {
            self.1.subscribe()
        }
        fn applied(&self) -> watch::Receiver<Option<u64>> {
            watch::channel(Some(1)).1
        }
    }

    /// Whether a node has a proof after these answers, and how many alarms it raised.
    async fn after(answers: &[(u64, u64)]) -> (bool, u64) {
        let answers = Mutex::new(answers.iter().copied().collect());
        let leaders = Arc::new(Scripted(answers, watch::Sender::default()));
        let confirmation = Confirmation::new(leaders.applied());
        let ledger = SharedLedger::new(Incarnation(1));
        let issuer = (Handover::default(), mpsc::channel(1).0);
        let asks = run(
            confirmation.clone(),
            leaders,
            ledger.clone(),
            Boot(1),
            issuer,
            Fatal::default(),
        );
        tokio::time::timeout(10 * CONFIRM_INTERVAL, asks)
            .await
            .unwrap_err();
        let alarms = ledger.alarms().all().map(|(_, count)| count).sum();
        (confirmation.newest().is_some(), alarms)
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_whose_clock_stood_still_has_no_proof_until_it_runs_again() {
        const HOUR: u64 = 3_600_000;
        assert_eq!(after(&[(2, 0), (2, 0)]).await, (true, 0));
        assert_eq!(after(&[(2, 0), (2, HOUR)]).await, (false, 1));
        assert_eq!(after(&[(2, 0), (2, HOUR), (2, 2 * HOUR)]).await, (false, 1));
        assert_eq!(after(&[(2, 0), (2, HOUR), (2, HOUR)]).await, (true, 1));
        let another_leader = [(2, 0), (3, HOUR)];
        assert_eq!(after(&another_leader).await, (true, 0));
    }

    #[tokio::test]
    async fn who_waits_for_a_replica_that_lags_looks_once_for_each_time_it_moves_on() {
        let (applied, receiver) = watch::channel(Some(4));
        let confirmation = Confirmation::new(receiver);
        applied.send_replace(Some(5));
        let looked = std::cell::Cell::new(0);
        let mut found = std::pin::pin!(confirmation.find(|| {
            looked.set(looked.get() + 1);
            (*applied.borrow() == Some(7)).then_some("it")
        }));
        assert!(futures::poll!(&mut found).is_pending());
        assert!(futures::poll!(&mut found).is_pending());
        assert_eq!(looked.get(), 1, "nothing was applied");
        applied.send_replace(Some(6));
        assert!(futures::poll!(&mut found).is_pending());
        assert_eq!(looked.get(), 2);
        applied.send_replace(Some(7));
        assert_eq!(found.await, "it");
    }

    #[tokio::test]
    async fn the_replica_moves_on_while_somebody_looks() {
        let (applied, receiver) = watch::channel(Some(4));
        let applied = Arc::new(applied);
        let moved_on = find(receiver, || {
            let (applied, (tell, told)) = (applied.clone(), std::sync::mpsc::channel());
            std::thread::spawn(move || {
                applied.send_replace(Some(5));
                tell.send(())
            });
            Some(told.recv_timeout(Duration::from_secs(10)))
        });
        assert_eq!(moved_on.await, Ok(()), "who applies waits for who looks");
    }
}
