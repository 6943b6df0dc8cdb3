//! Batches commands into log entries ([`crate::raft_types::EncodedBatch`]).
//!
//! One round of entries is committed at a time, and commands that arrive meanwhile form the next
//! round. A round starts as soon as any queued command is due, and most commands are due
//! immediately. It has up to [`ROUND_ENTRIES_MAX`] entries, which share one flush on every node. A
//! follower forwards its rounds to the leader, whose proposer queues them like its own commands.
//!
//! A command gets a reply, is *certainly not accepted*, or has an *unknown outcome*. The proposer
//! never resends a command that may have been accepted. It leaves that to the caller, whose
//! commands are safe to repeat. Every command is answered within [`PROPOSE_DEADLINE`]: a round is
//! limited by the deadline of its oldest command, and takes no command that has too little time
//! left.

use std::collections::VecDeque;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::StreamExt;
use openraft::errors::{ClientWriteError, Fatal};
use openraft::raft::WriteOption;
use serde_bytes::{ByteBuf, Bytes};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;
use tollgate_http::metrics::Histogram;
use tollgate_wire::frame::Class;

use super::Raft;
use super::message::{self, ForwardOutcome, RaftAnswer, RaftCall};
use super::node::RaftHooks;
use super::transport::{CallError, Peer, Transport};
use crate::raft::consensus::PROPOSE_DEADLINE;
use crate::raft_types::batch::{self, BATCH_BYTES_MAX};
use crate::raft_types::{EncodedBatch, EncodedReplies};
use crate::storage::{CommandCheck, RECORD_BYTES_MAX};

/// The maximum size of one log entry's encoded commands, so that its record fits the store's limit.
pub const ENTRY_BYTES_MAX: usize = RECORD_BYTES_MAX - 256;

/// Commands in one log entry.
pub const COMMANDS_PER_ENTRY_MAX: usize = 8192;

/// Log entries proposed together; they share one flush and one append call.
pub const ROUND_ENTRIES_MAX: usize = 12;

/// The maximum size of the commands forwarded in one call. Their replies are larger and must also
/// fit a frame.
const FORWARD_BYTES_MAX: usize = 128 * 1024;

/// Commands that may wait for their round; further ones are refused at once.
pub const QUEUE_MAX: usize = 32_768;

/// Bytes of commands that may wait for their round.
pub const QUEUE_BYTES_MAX: usize = 64 << 20;

/// How long a command may wait to be accepted, during elections or behind a full queue. The rest of
/// [`PROPOSE_DEADLINE`] is the minimum time left for its round.
const TAKE_DEADLINE: Duration = Duration::from_secs(2);

const _: () = assert!(TAKE_DEADLINE.as_millis() < PROPOSE_DEADLINE.as_millis());

/// How long a round may take to be committed and applied before its outcome counts as unknown.
const COMMIT_DEADLINE: Duration = Duration::from_millis(2500);

/// The upper bounds of the buckets of `tollgate_raft_commit_duration_seconds`. The last is
/// [`COMMIT_DEADLINE`].
pub(super) const COMMIT_BUCKETS: &[&str] = &[
    "0.0005", "0.001", "0.0025", "0.005", "0.01", "0.025", "0.05", "0.1", "0.25", "0.5", "1", "2.5",
];

/// The pause after a round that no leader accepted. A change of leader ends it early.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// Why a command has no reply.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RaftProposeError {
    /// The command was certainly not accepted, because it was only for the leader and this node is
    /// not the leader.
    #[error("this node is not the leader; the last known leader is {leader:?}")]
    NotLeader {
        /// The leader, as far as known.
        leader: Option<u64>,
    },
    /// The command was certainly not accepted, because no leader was known or reachable for 2 s.
    #[error("no leader accepted the command within {TAKE_DEADLINE:?}: {0}")]
    NotTaken(String),
    /// Certainly not taken: too many commands or bytes are waiting.
    #[error("too many commands are waiting")]
    Overloaded,
    /// It may have been applied, or may yet be.
    #[error("the outcome of the command is unknown: {0}")]
    UnknownFate(String),
    /// Certainly not taken: it fits no log entry.
    #[error("the command has {found} bytes, expected at most {limit}")]
    TooLarge {
        /// Its size.
        found: usize,
        /// The bound.
        limit: usize,
    },
    /// Certainly not taken: the node stops.
    #[error("the node is shutting down")]
    Stopped,
    /// The command was certainly not accepted, because nodes would stop at its log entry.
    #[error("a node does not propose a command that {0}")]
    Unreadable(String),
}

type ProposalResult = Result<Vec<u8>, RaftProposeError>;

struct Proposal {
    command: ByteBuf,
    /// Came from another node: goes no further.
    forwarded: bool,
    queued_at: Instant,
    /// So long it waits for a round to be begun by another.
    patience: Duration,
    answer: oneshot::Sender<ProposalResult>,
    _room: Room,
}

/// A command's share of [`QUEUE_BYTES_MAX`], given back when it is dropped.
struct Room {
    bytes: usize,
    queued: Arc<AtomicUsize>,
}

impl Drop for Room {
    fn drop(&mut self) {
        self.queued.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// The way into the proposer. Clones share the same state.
#[derive(Clone)]
pub(crate) struct ProposalQueue {
    jobs: mpsc::Sender<Proposal>,
    queued: Arc<AtomicUsize>,
    check: CommandCheck,
}

impl ProposalQueue {
    /// Creates a queue that accepts only commands which pass `check`, whether they come from this
    /// node or from another.
    pub(crate) fn new(check: CommandCheck) -> (Self, QueueReceiver) {
        let (jobs, incoming) = mpsc::channel(QUEUE_MAX);
        (
            Self {
                jobs,
                queued: Arc::default(),
                check,
            },
            QueueReceiver(incoming),
        )
    }

    /// Queues a command, in the order of calls; the future is its reply.
    pub(crate) fn submit(
        &self,
        command: Vec<u8>,
        patience: Duration,
    ) -> impl Future<Output = ProposalResult> + Send + use<> {
        let queued = self.enqueue(ByteBuf::from(command), false, patience);
        async move { queued?.await.unwrap_or_else(|_| Err(unanswered())) }
    }

    /// Queues what another node sent; the future is the outcome of each.
    pub(crate) fn take_forwarded(
        &self,
        commands: Vec<ByteBuf>,
    ) -> impl Future<Output = Vec<ForwardOutcome>> + Send + use<> {
        let queued: Vec<_> = commands
            .into_iter()
            .map(|command| self.enqueue(command, true, Duration::ZERO))
            .collect();
        async move {
            let mut fates = Vec::with_capacity(queued.len());
            for answer in queued {
                let reply = match answer {
                    Ok(answer) => answer.await.unwrap_or_else(|_| Err(unanswered())),
                    Err(error) => Err(error),
                };
                fates.push(match reply {
                    Ok(bytes) => ForwardOutcome::Applied(ByteBuf::from(bytes)),
                    Err(RaftProposeError::UnknownFate(words)) => ForwardOutcome::Unknown(words),
                    Err(error) => ForwardOutcome::NotTaken(error.to_string()),
                });
            }
            fates
        }
    }

    fn enqueue(
        &self,
        command: ByteBuf,
        forwarded: bool,
        patience: Duration,
    ) -> Result<oneshot::Receiver<ProposalResult>, RaftProposeError> {
        let bytes = command.len();
        if bytes > COMMAND_BYTES_MAX {
            return Err(RaftProposeError::TooLarge {
                found: bytes,
                limit: COMMAND_BYTES_MAX,
            });
        }
        (self.check)(&command).map_err(RaftProposeError::Unreadable)?;
        let before = self.queued.fetch_add(bytes, Ordering::Relaxed);
        let room = Room {
            bytes,
            queued: self.queued.clone(),
        };
        if before + bytes > QUEUE_BYTES_MAX {
            return Err(RaftProposeError::Overloaded);
        }
        let (answer, answered) = oneshot::channel();
        let job = Proposal {
            command,
            forwarded,
            queued_at: Instant::now(),
            patience,
            answer,
            _room: room,
        };
        match self.jobs.try_send(job) {
            Ok(()) => Ok(answered),
            Err(mpsc::error::TrySendError::Full(_)) => Err(RaftProposeError::Overloaded),
            Err(mpsc::error::TrySendError::Closed(_)) => Err(RaftProposeError::Stopped),
        }
    }
}

/// The other end of a [`ProposalQueue`].
pub(crate) struct QueueReceiver(mpsc::Receiver<Proposal>);

/// Bytes of an encoded length, at most.
const LENGTH_BYTES_MAX: usize = 9;

/// The bytes of an entry besides its commands: the batch header, the ledger time and the command
/// count.
const ENTRY_OVERHEAD: usize = batch::HEAD_BYTES + 2 * LENGTH_BYTES_MAX;

const _: () = assert!(ENTRY_BYTES_MAX <= BATCH_BYTES_MAX);

/// Bytes of the largest command: alone in an entry, it fits.
const COMMAND_BYTES_MAX: usize = ENTRY_BYTES_MAX - ENTRY_OVERHEAD - LENGTH_BYTES_MAX;

const _: () = assert!(batch::COMMAND_BYTES_MAX <= COMMAND_BYTES_MAX);

/// A command's bytes in an entry, never less than they are.
fn encoded_bytes(command: &ByteBuf) -> usize {
    let length = match command.len() {
        0..=250 => 1,
        251..=65_535 => 3,
        _ => LENGTH_BYTES_MAX,
    };
    command.len() + length
}

/// The leader, as far as this node knows.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub(crate) enum Leader {
    /// No leader is known.
    #[default]
    Unknown,
    /// This node.
    Here,
    /// Another node.
    There(Peer),
}

/// The proposer's task.
pub(crate) struct ProposerTask {
    pub(crate) raft: Raft,
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) hooks: RaftHooks,
    pub(crate) leader: watch::Receiver<Leader>,
    pub(crate) stopping: watch::Receiver<bool>,
    pub(crate) commit_duration: Histogram,
}

impl ProposerTask {
    /// Works until the node stops; what is queued then is answered with [`RaftProposeError::Stopped`].
    pub(crate) async fn run(mut self, QueueReceiver(mut queue): QueueReceiver) {
        let mut held: VecDeque<Proposal> = VecDeque::new();
        loop {
            if held.is_empty() {
                tokio::select! {
                    () = gather(&mut queue, &mut held) => if held.is_empty() { return },
                    _ = self.stopping.wait_for(|stopping| *stopping) => break,
                }
            }
            while held.len() < QUEUE_MAX
                && let Ok(job) = queue.try_recv()
            {
                held.push_back(job);
            }
            if *self.stopping.borrow() {
                break;
            }
            drop_late(&mut held);
            let leader = self.leader.borrow_and_update().clone();
            if leader != Leader::Here && held.iter().any(|job| job.forwarded) {
                // Not after the call below, whose end they need not wait for.
                give_back(&mut held, &leader, "this node is not the leader");
            }
            let untaken = match &leader {
                Leader::Here => self.propose(&mut held).await,
                Leader::There(peer) => self.forward(&mut held, peer).await,
                Leader::Unknown => Some("no leader is known".to_owned()),
            };
            if let Some(words) = untaken {
                give_back(&mut held, &leader, &words);
                if !held.is_empty() {
                    self.pause().await;
                }
            }
        }
        queue.close();
        while let Ok(job) = queue.try_recv() {
            held.push_back(job);
        }
        for job in held {
            drop(job.answer.send(Err(RaftProposeError::Stopped)));
        }
    }

    async fn pause(&mut self) {
        tokio::select! {
            () = tokio::time::sleep(RETRY_PAUSE) => {}
            // An error means that the node stops, which the loop looks at next.
            _ = self.leader.changed() => {}
            _ = self.stopping.wait_for(|stopping| *stopping) => {}
        }
    }

    /// Proposes one round from the front of `held`. If commands are not accepted, they are put back
    /// and the reason is returned.
    async fn propose(&self, held: &mut VecDeque<Proposal>) -> Option<String> {
        let mut rounds: VecDeque<Vec<Proposal>> = VecDeque::new();
        let mut entries = Vec::new();
        let time = (self.hooks.time)();
        while entries.len() < ROUND_ENTRIES_MAX {
            let jobs = take_entry(held, ENTRY_BYTES_MAX - ENTRY_OVERHEAD);
            if jobs.is_empty() {
                break;
            }
            let commands = jobs.iter().map(|job| Bytes::new(&job.command)).collect();
            match (batch::Batch { time, commands }).pack() {
                Ok(bytes) => {
                    entries.push(EncodedBatch::from(bytes));
                    rounds.push_back(jobs);
                }
                Err(error) => fail(jobs, &RaftProposeError::NotTaken(error.to_string())),
            }
        }
        if entries.is_empty() {
            return None;
        }
        let deadline = round_deadline(rounds.iter().flatten(), COMMIT_DEADLINE);
        let began = Instant::now();
        let mut untaken = None;
        let writing = self.raft.client_write_many(entries, WriteOption::default());
        match tokio::time::timeout_at(deadline, writing).await {
            Ok(Ok(mut results)) => {
                let mut rejected = Vec::new();
                while let Some(jobs) = rounds.pop_front() {
                    match tokio::time::timeout_at(deadline, results.next()).await {
                        Ok(Some(Ok(Ok(written)))) => answer(jobs, written.response),
                        Ok(Some(Ok(Err(ClientWriteError::ForwardToLeader(to))))) => {
                            // Rejected before it was appended: nothing of it is in any log.
                            untaken = Some(to.to_string());
                            rejected.push(jobs);
                        }
                        Ok(Some(Ok(Err(error)))) => fail(jobs, &unknown(&error)),
                        Ok(Some(Err(error))) => fail(jobs, &fatal(&error)),
                        Ok(None) => fail(jobs, &unknown(&"openraft gave no answer")),
                        Err(_) => fail(jobs, &unknown(&no_commit())),
                    }
                }
                hold_again(held, rejected.into_iter().flatten().collect());
            }
            Ok(Err(error)) => rounds
                .into_iter()
                .for_each(|jobs| fail(jobs, &fatal(&error))),
            Err(_) => rounds
                .into_iter()
                .for_each(|jobs| fail(jobs, &unknown(&no_commit()))),
        }
        // A round that timed out counts too. Otherwise a stalled disk would not show at all.
        if untaken.is_none() {
            self.commit_duration.observe(began.elapsed());
        }
        untaken
    }

    /// Sends one round from the front of `held` to the leader.
    async fn forward(&self, held: &mut VecDeque<Proposal>, leader: &Peer) -> Option<String> {
        let mut jobs = take_entry(held, FORWARD_BYTES_MAX);
        if jobs.is_empty() {
            return None;
        }
        let call = RaftCall::Forward(take_commands(&mut jobs));
        let encoded = message::encode(&call);
        if let RaftCall::Forward(commands) = call {
            put_back(&mut jobs, commands);
        }
        let payload = match encoded {
            Ok(payload) => payload,
            Err(words) => {
                fail(jobs, &RaftProposeError::NotTaken(words));
                return None;
            }
        };
        // The leader reports a rejection before this deadline, unless a command has already waited
        // here.
        let deadline = round_deadline(&jobs, PROPOSE_DEADLINE);
        let deadline = deadline.saturating_duration_since(Instant::now());
        let mut leads = self.leader.clone();
        let another = |now: &Leader| match now {
            Leader::Unknown => false,
            Leader::Here => true,
            Leader::There(peer) => peer != leader,
        };
        let called = tokio::select! {
            called = self.transport.call(leader, Class::Forward, payload, deadline) => called,
            // A dead leader never responds, and the commands behind this round must not wait for
            // it.
            _ = leads.wait_for(another) => {
                fail(jobs, &unknown(&"the leader changed before it answered"));
                return None;
            }
        };
        let fates = match called.map(|answer| message::decode(&answer)) {
            Ok(Ok(RaftAnswer::Forwarded(fates))) if fates.len() == jobs.len() => fates,
            Ok(Ok(RaftAnswer::Failed(words))) | Err(CallError::Unreachable(words)) => {
                hold_again(held, jobs);
                return Some(words);
            }
            Ok(Ok(other)) => {
                fail(
                    jobs,
                    &unknown(&format!(
                        "the response does not match the request: {other:?}"
                    )),
                );
                return None;
            }
            Ok(Err(words)) => {
                fail(jobs, &unknown(&words));
                return None;
            }
            Err(error) => {
                fail(jobs, &unknown(&error));
                return None;
            }
        };
        let mut untaken = None;
        for (job, fate) in jobs.into_iter().zip(fates).rev() {
            match fate {
                ForwardOutcome::Applied(reply) => drop(job.answer.send(Ok(reply.into_vec()))),
                ForwardOutcome::Unknown(words) => {
                    drop(job.answer.send(Err(RaftProposeError::UnknownFate(words))));
                }
                ForwardOutcome::NotTaken(words) => {
                    untaken = Some(words);
                    held.push_front(job);
                }
            }
        }
        untaken
    }
}

/// Collects jobs until one of them is due. It collects none only if the queue is closed. Canceling
/// loses no job.
async fn gather(queue: &mut mpsc::Receiver<Proposal>, held: &mut VecDeque<Proposal>) {
    let mut next = queue.recv().await;
    let mut due = Instant::now() + TAKE_DEADLINE;
    while let Some(job) = next {
        due = due.min(job.queued_at + job.patience);
        held.push_back(job);
        // A timer, even one that is due, would wait for the next millisecond.
        if due <= Instant::now() || held.len() == COMMANDS_PER_ENTRY_MAX {
            return;
        }
        next = tokio::time::timeout_at(due, queue.recv())
            .await
            .unwrap_or_default();
    }
}

/// The deadline of a round: `most` from now, or earlier if its oldest command must be answered by
/// then.
fn round_deadline<'j>(jobs: impl IntoIterator<Item = &'j Proposal>, most: Duration) -> Instant {
    let oldest = jobs.into_iter().map(|job| job.queued_at).min();
    let most = Instant::now() + most;
    oldest.map_or(most, |oldest| most.min(oldest + PROPOSE_DEADLINE))
}

fn no_commit() -> String {
    format!("no commit within {COMMIT_DEADLINE:?}, or within {PROPOSE_DEADLINE:?} of being queued")
}

/// The error for a job that was dropped without a reply. A graceful shutdown answers every job, so
/// this one may have been in progress.
fn unanswered() -> RaftProposeError {
    unknown(&"the proposer ended without an answer")
}

fn unknown(words: &dyn std::fmt::Display) -> RaftProposeError {
    RaftProposeError::UnknownFate(words.to_string())
}

fn fatal(error: &Fatal<crate::raft_types::TypeConfig>) -> RaftProposeError {
    // Even a stopping core may have written the entry, and another node may commit it.
    unknown(&format!("Raft has stopped: {error}"))
}

fn fail(jobs: Vec<Proposal>, error: &RaftProposeError) {
    for job in jobs {
        drop(job.answer.send(Err(error.clone())));
    }
}

/// Puts jobs that were not taken back before the others, in their order.
fn hold_again(held: &mut VecDeque<Proposal>, untaken: Vec<Proposal>) {
    for job in untaken.into_iter().rev() {
        held.push_front(job);
    }
}

/// Gives every job its reply.
fn answer(jobs: Vec<Proposal>, EncodedReplies(replies): EncodedReplies) {
    if replies.len() != jobs.len() {
        let words = format!("{} replies to {} commands", replies.len(), jobs.len());
        return fail(jobs, &unknown(&words));
    }
    for (job, reply) in jobs.into_iter().zip(replies) {
        // The caller may have timed out.
        drop(job.answer.send(Ok(reply)));
    }
}

/// Moves the commands out of their jobs so that they can be encoded without a copy. [`put_back`]
/// returns them.
fn take_commands(jobs: &mut [Proposal]) -> Vec<ByteBuf> {
    jobs.iter_mut()
        .map(|job| std::mem::take(&mut job.command))
        .collect()
}

/// Returns the commands to their jobs, which may have to be sent again.
fn put_back(jobs: &mut [Proposal], commands: Vec<ByteBuf>) {
    for (job, command) in jobs.iter_mut().zip(commands) {
        job.command = command;
    }
}

/// Takes jobs from the front, up to the limits. Jobs whose callers have stopped waiting are dropped
/// without being sent.
fn take_entry(held: &mut VecDeque<Proposal>, bytes_max: usize) -> Vec<Proposal> {
    let mut taken = Vec::new();
    let mut bytes = 0;
    while let Some(job) = held.pop_front() {
        if job.answer.is_closed() {
            continue;
        }
        bytes += encoded_bytes(&job.command);
        if bytes > bytes_max || taken.len() == COMMANDS_PER_ENTRY_MAX {
            held.push_front(job);
            break;
        }
        taken.push(job);
    }
    taken
}

/// Fails the jobs at the front that have waited too long to be accepted.
fn drop_late(held: &mut VecDeque<Proposal>) {
    let now = Instant::now();
    let late = |job: &Proposal| now >= job.queued_at + TAKE_DEADLINE;
    while held.front().is_some_and(late)
        && let Some(job) = held.pop_front()
    {
        let words = "it waited too long behind other commands".to_owned();
        drop(job.answer.send(Err(RaftProposeError::NotTaken(words))));
    }
}

/// Fails the jobs that have waited long enough. Forwarded jobs fail immediately, so that their node
/// can find the leader.
fn give_back(held: &mut VecDeque<Proposal>, leader: &Leader, words: &str) {
    let now = Instant::now();
    let waits = |job: &Proposal| now < job.queued_at + TAKE_DEADLINE;
    let keep = |job: &Proposal| waits(job) && (!job.forwarded || *leader == Leader::Here);
    for job in std::mem::take(held) {
        if keep(&job) {
            held.push_back(job);
            continue;
        }
        let error = match leader {
            Leader::There(peer) if job.forwarded => RaftProposeError::NotLeader {
                leader: Some(peer.node),
            },
            Leader::Unknown if job.forwarded => RaftProposeError::NotLeader { leader: None },
            _ => RaftProposeError::NotTaken(words.to_owned()),
        };
        drop(job.answer.send(Err(error)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn job(
        queue: &ProposalQueue,
        incoming: &mut QueueReceiver,
    ) -> (Proposal, oneshot::Receiver<ProposalResult>) {
        let answered = queue.enqueue(ByteBuf::from(b"command".to_vec()), false, Duration::ZERO);
        (incoming.0.try_recv().unwrap(), answered.unwrap())
    }

    #[tokio::test(start_paused = true)]
    async fn no_command_is_taken_late_and_no_round_outlasts_its_oldest() {
        let (queue, mut incoming) = ProposalQueue::new(Arc::new(|_| Ok(())));
        let (old, mut refused) = job(&queue, &mut incoming);
        tokio::time::advance(Duration::from_millis(1500)).await;
        let (young, mut waits) = job(&queue, &mut incoming);
        let left =
            |jobs: &VecDeque<Proposal>| round_deadline(jobs, COMMIT_DEADLINE) - Instant::now();
        let mut held = VecDeque::from([old, young]);
        assert_eq!(left(&held), Duration::from_millis(1500));
        drop_late(&mut held);
        assert_eq!(held.len(), 2);
        tokio::time::advance(Duration::from_millis(500)).await;
        drop_late(&mut held);
        assert!(matches!(
            refused.try_recv(),
            Ok(Err(RaftProposeError::NotTaken(_)))
        ));
        assert!(waits.try_recv().is_err(), "it is not answered yet");
        assert_eq!((held.len(), left(&held)), (1, COMMIT_DEADLINE));
    }

    /// When a round begins and with how many, of commands that come at these ms with this patience.
    async fn first_round(commands: &[(u64, u64)]) -> (u128, usize) {
        let (queue, QueueReceiver(mut incoming)) = ProposalQueue::new(Arc::new(|_| Ok(())));
        for &(at, patience) in commands {
            let queue = queue.clone();
            tokio::spawn(async move {
                tokio::time::sleep(Duration::from_millis(at)).await;
                queue.submit(vec![0], Duration::from_millis(patience)).await
            });
        }
        let (begun, mut held) = (Instant::now(), VecDeque::new());
        gather(&mut incoming, &mut held).await;
        (begun.elapsed().as_millis(), held.len())
    }

    #[tokio::test(start_paused = true)]
    async fn patient_commands_share_a_round_and_hold_up_no_other() {
        assert_eq!(first_round(&[(5, 0), (6, 0)]).await, (5, 1));
        assert_eq!(first_round(&[(5, 50), (40, 50), (56, 50)]).await, (55, 2));
        assert_eq!(first_round(&[(5, 50), (20, 0)]).await, (20, 2));
    }

    #[tokio::test]
    async fn what_is_held_again_keeps_its_order() {
        let (queue, mut incoming) = ProposalQueue::new(Arc::new(|_| Ok(())));
        let mut jobs = Vec::new();
        for number in 0..6_u8 {
            let answered = queue
                .enqueue(ByteBuf::from(vec![number]), false, Duration::ZERO)
                .unwrap();
            jobs.push((incoming.0.try_recv().unwrap(), answered));
        }
        let (jobs, _answers): (Vec<_>, Vec<_>) = jobs.into_iter().unzip();
        let mut held = VecDeque::from(jobs);
        let rounds = [take_entry(&mut held, 4), take_entry(&mut held, 4)];
        assert_eq!(rounds.each_ref().map(Vec::len), [2, 2]);
        hold_again(&mut held, rounds.into_iter().flatten().collect());
        let order: Vec<u8> = held.iter().map(|job| job.command[0]).collect();
        assert_eq!(order, [0, 1, 2, 3, 4, 5]);
    }

    #[tokio::test]
    async fn a_command_that_nodes_could_not_apply_is_not_queued() {
        let ledger = crate::machine::SharedLedger::new(tollgate_core::base::ids::Incarnation(1));
        let check = ledger.machine().read().unwrap().command_check();
        let (queue, mut incoming) = ProposalQueue::new(check);
        let unknown = vec![250, 1, 2];
        let own = queue.submit(unknown.clone(), Duration::ZERO).await;
        assert!(
            matches!(own, Err(RaftProposeError::Unreadable(_))),
            "{own:?}"
        );
        let fates = queue.take_forwarded(vec![ByteBuf::from(unknown)]).await;
        assert!(
            matches!(fates[..], [ForwardOutcome::NotTaken(_)]),
            "{fates:?}"
        );
        assert!(incoming.0.try_recv().is_err());

        let tick =
            tollgate_wire::codec::encode(&tollgate_core::protocol::command::Command::Tick).unwrap();
        let _reply = queue.submit(tick, Duration::ZERO);
        assert!(incoming.0.try_recv().is_ok());
    }

    #[tokio::test]
    async fn a_command_that_is_dropped_has_an_unknown_fate() {
        let (queue, mut incoming) = ProposalQueue::new(Arc::new(|_| Ok(())));
        let (reply, fates) = (
            queue.submit(b"own".to_vec(), Duration::ZERO),
            queue.take_forwarded(vec![ByteBuf::from(b"forwarded".to_vec())]),
        );
        while incoming.0.try_recv().is_ok() {}
        assert!(matches!(reply.await, Err(RaftProposeError::UnknownFate(_))));
        assert!(matches!(fates.await[..], [ForwardOutcome::Unknown(_)]));
    }
}
