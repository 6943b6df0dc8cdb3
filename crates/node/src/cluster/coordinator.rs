//! The task that runs the [coordinator's state machine](tollgate_node_core::cluster::coordinator), and
//! the lock through which Raft and the admin API reach it.

use crate::base::clock;
use crate::base::fatal::Fatal;
use crate::cluster::confirm::raise;
use crate::machine::SharedLedger;
use crate::raft::consensus::{Consensus, ProposeError, Proposer};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::Notify;
use tollgate_core::base::ids::NodeId;
use tollgate_core::base::time::LedgerTime;
use tollgate_core::protocol::command::{AssignReply, Command, Reply};
use tollgate_node_core::cluster::coordinator::{self, Surroundings};
use tollgate_node_core::cluster::digest_check::{self, DigestQuestion};
use tollgate_wire::codec;

const QUESTION_BUDGET: usize = codec::budget(digest_check::BYTES_MAX);

/// Performs the leader's duties: failure detection, slot assignment, time and digest checks.
pub struct Coordinator {
    ledger: SharedLedger,
    fatal: Fatal,
    machine: Mutex<coordinator::Coordinator>,
    /// Notified by each confirmation.
    asked: Notify,
}

impl Coordinator {
    /// The coordinator of one node.
    #[must_use]
    pub fn new(node: NodeId, ledger: SharedLedger, fatal: Fatal) -> Self {
        let time = ledger.read().time();
        let machine = coordinator::Coordinator::new(clock::mono(), clock::wall(), node, time);
        Self {
            ledger,
            fatal,
            machine: Mutex::new(machine),
            asked: Notify::new(),
        }
    }

    /// Locks the state machine. Read the clocks afterwards, so that it never sees them go back.
    pub(crate) fn machine(&self) -> MutexGuard<'_, coordinator::Coordinator> {
        // Each change under the lock is complete in itself.
        self.machine.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The leader's side of a confirmation: see [`crate::raft::consensus::OnConfirm`].
    pub fn handle_question(&self, from: NodeId, question: &[u8]) -> Vec<u8> {
        let question = codec::decode::<DigestQuestion, QUESTION_BUDGET>(question);
        let question = question.unwrap_or_else(|error| {
            tracing::warn!(%from, %error, "cannot decode a confirmation request");
            DigestQuestion::of_clock(clock::wall())
        });
        let answer = (self.machine()).handle_question(clock::mono(), clock::wall(), from, question);
        self.asked.notify_one();
        codec::encode(&answer).unwrap_or_default()
    }

    /// The time with which this node, as leader, stamps the entries that it proposes.
    #[must_use]
    pub fn ledger_time(&self) -> LedgerTime {
        self.machine().read_clock(clock::mono(), clock::wall()).time
    }

    /// Looks after the cluster while this node leads it, until the node stops.
    pub async fn run(self: Arc<Self>, consensus: Arc<dyn Consensus>, proposer: Proposer) {
        let (mut standing, mut applied) = (consensus.standing(), consensus.applied());
        let (proposer, mut proposals) = (&proposer, FuturesUnordered::new());
        loop {
            let seen = standing.borrow_and_update().clone();
            let timeout = {
                let ledger = self.ledger.read();
                let mut machine = self.machine();
                let surroundings = Surroundings {
                    wall: clock::wall(),
                    standing: &seen,
                    ledger: &ledger,
                    digest: ledger.newest_digest(),
                };
                for command in machine.look(clock::mono(), surroundings) {
                    proposals.push(propose(proposer, command));
                }
                while let Some(alarm) = machine.poll_alarm() {
                    raise(alarm, &self.ledger, &self.fatal);
                }
                machine.poll_timeout()
            };
            tokio::select! {
                () = clock::sleep_until(timeout.unwrap_or_default()), if timeout.is_some() => {}
                () = self.asked.notified() => {}
                Ok(()) = applied.changed(), if timeout.is_none() => {}
                changed = standing.changed() => if changed.is_err() { return },
                Some(reply) = proposals.next() => self.machine().handle_reply(&reply),
                () = self.fatal.stopping() => return,
            }
        }
    }
}

async fn propose(proposer: &Proposer, command: Command) -> Result<Reply, ProposeError> {
    let reply = proposer.propose(&command).await;
    if let (Command::Assign(assign), Ok(Reply::Assign(AssignReply::Assigned(slots)))) =
        (&command, &reply)
    {
        tracing::info!(node = %assign.node, slots = slots.len(), "slots assigned");
    }
    reply
}
