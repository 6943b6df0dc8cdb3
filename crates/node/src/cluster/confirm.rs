//! Asks the leader, by a Raft ReadIndex, whether this node's replica is current.
//!
//! [`run`] is the task of the [`Confirmer`], which asks regularly. [`catch_up`] asks once.

use crate::base::clock;
use crate::base::fatal::Fatal;
use crate::issuer::Input;
use crate::machine::SharedLedger;
use crate::raft::consensus::{ConfirmError, Confirmed, Consensus, RaftStatus};
use crate::service::Service;
use crate::storage::REBUILD;
use futures::future::OptionFuture;
use std::sync::Arc;
use std::time::Duration;
use tollgate_node_core::cluster::Alarm;
use tollgate_node_core::cluster::confirmer::{ANSWER_MS, Circumstances, Confirmer};
use tollgate_node_core::cluster::digest_check::{self, DigestAnswer, DigestQuestion};
use tollgate_wire::codec;

/// A question without an answer is given up after this.
pub const CONFIRM_DEADLINE: Duration = Duration::from_millis(ANSWER_MS);
/// How long [`catch_up`] waits for a replica that is behind.
pub const CATCH_UP_DEADLINE: Duration = Duration::from_secs(3);
const ANSWER_BUDGET: usize = codec::budget(digest_check::BYTES_MAX);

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
    let question = DigestQuestion::of_clock(clock::wall());
    match tokio::time::timeout(CONFIRM_DEADLINE, ask(consensus, question)).await {
        Ok(answered) => answered.map(|confirmed| confirmed.read_index),
        Err(_) => Err(ConfirmError(format!(
            "no answer within {CONFIRM_DEADLINE:?}"
        ))),
    }
}

async fn ask(
    consensus: &dyn Consensus,
    question: DigestQuestion,
) -> Result<Confirmed, ConfirmError> {
    let bytes = codec::encode(&question).map_err(|error| ConfirmError(error.to_string()))?;
    consensus.confirm(bytes).await
}

/// Counts an alarm of a state machine, or stops the node for it.
pub(super) fn raise(alarm: Alarm, ledger: &SharedLedger, fatal: &Fatal) {
    match alarm {
        Alarm::Clock => ledger.alarms().note_clock(),
        Alarm::Diverged(diverged) => fatal.report_unfit(format!("{diverged}, and {REBUILD}")),
    }
}

/// Asks until the node stops. This is a task of its own, because a node that applies a large change
/// must still be heard.
pub(crate) async fn run(service: Arc<Service>, consensus: Arc<dyn Consensus>) {
    let Service {
        ledger,
        confirmation,
        fatal,
        ..
    } = &*service;
    let (mut standing, mut handover) = (consensus.standing(), service.handover.subscribe());
    let (mut confirmer, mut asking) = (Confirmer::new(service.node, service.boot), None);
    loop {
        let seen = standing.borrow_and_update().clone();
        let question = {
            let circumstances = Circumstances {
                wall: clock::wall(),
                standing: &seen,
                given_up: &handover.borrow_and_update().given_up.clone(),
                digest_at: &|index| ledger.try_read()?.digest_at(index),
            };
            confirmer.poll_question(clock::mono(), &mut confirmation.proofs(), &circumstances)
        };
        if let Some(question) = question {
            asking = Some(Box::pin(ask(&*consensus, question)));
        }
        let moved = |now: &RaftStatus| now.leader != seen.leader && now.leader.is_some();
        let answer = tokio::select! {
            Some(answer) = OptionFuture::from(asking.as_mut()) => answer,
            () = clock::sleep_until(confirmer.poll_timeout()) => continue,
            Ok(()) = handover.changed() => continue,
            changed = standing.wait_for(moved) => if changed.is_ok() { continue } else { return },
            () = fatal.stopping() => return,
        };
        asking = None;
        let answer = answer.and_then(|it| {
            let decoded = codec::decode::<DigestAnswer, ANSWER_BUDGET>(&it.answer);
            Ok((
                it.read_index,
                decoded.map_err(|error| ConfirmError(error.to_string()))?,
            ))
        });
        match answer {
            Ok((read_index, answer)) => {
                let told = confirmer.handle_answer(
                    clock::mono(),
                    read_index,
                    answer,
                    &mut confirmation.proofs(),
                );
                if let Some(alarm) = told.alarm {
                    raise(alarm, ledger, fatal);
                }
                if !told.release.is_empty() {
                    // If the queue is full, the leader asks again.
                    drop(
                        service
                            .inputs
                            .control
                            .try_send(Input::Release(told.release)),
                    );
                }
            }
            Err(error) => {
                tracing::debug!(%error, "the leader did not confirm this replica");
                confirmer.handle_failure();
            }
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::issuer::confirmation::find;
    use crate::raft::consensus::ProposeError;
    use futures::future::BoxFuture;
    use tokio::sync::watch;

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

    #[tokio::test]
    async fn who_waits_for_a_replica_that_lags_looks_once_for_each_time_it_moves_on() {
        let (applied, receiver) = watch::channel(Some(4));
        applied.send_replace(Some(5));
        let looked = std::cell::Cell::new(0);
        let mut found = std::pin::pin!(find(receiver, || {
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
