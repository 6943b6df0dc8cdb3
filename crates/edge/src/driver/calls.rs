//! [`Calls`]: the questions that this edge repeats until it gets an answer.

use super::links::Links;
use super::{Output, ms};
use futures_channel::oneshot;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;
use tollgate_core::base::tagged::Tagged;
use tollgate_core::base::time::Mono;
use tollgate_core::protocol::direct_report::{DirectRefusal, DirectReport, Receipt};
use tollgate_core::protocol::message::EdgeMessage;
use tollgate_core::protocol::version::EDGE_PROTOCOL_4;

/// The most calls of one kind that wait for an answer. Further ones get none.
const CALLS_MAX: usize = 16_384;

/// A message that needs an answer, and that does no harm if it arrives several times.
pub(crate) trait Question {
    /// The type of the answer.
    type Answer: Send + 'static;
    /// The shortest time after which the question is sent again, in ms.
    const REPEAT_MS: u64;
    /// The longest such time.
    const REPEAT_MS_MAX: u64 = u64::MAX;
    /// The number that the answer repeats.
    fn number(&self) -> u64;
}

/// A question that any node can answer. It goes to one after another.
pub(super) trait ForAnyNode: Question {
    /// The message to send after the question has waited this long.
    fn message(&self, waited_ms: u64) -> EdgeMessage;
}

impl Question for DirectReport {
    type Answer = Result<Receipt, DirectRefusal>;
    /// A repeat can cost a log entry, so it waits for a slow commit.
    const REPEAT_MS: u64 = 750;

    fn number(&self) -> u64 {
        self.call
    }
}

impl ForAnyNode for DirectReport {
    fn message(&self, _: u64) -> EdgeMessage {
        EdgeMessage::DirectReport(Box::new(Tagged(self.clone())))
    }
}

/// A question from a handle.
pub(crate) struct ClusterCall<Q: Question> {
    pub(crate) question: Q,
    /// How long it is repeated.
    pub(crate) patience: Duration,
    /// Dropping this tells the handle that there is no answer.
    pub(crate) answer: oneshot::Sender<Q::Answer>,
}

struct Waiting<Q: Question> {
    call: ClusterCall<Q>,
    since: Mono,
    due_at: Mono,
    /// Selects the node that is asked next.
    turn: usize,
}

/// The calls of one kind that have no answer yet.
pub(super) struct Calls<Q: Question> {
    waiting: BTreeMap<u64, Waiting<Q>>,
    by_due: BTreeSet<(Mono, u64)>,
    /// The first turn of the last call. It spreads the calls over the nodes.
    turn: usize,
    outputs: VecDeque<Output>,
}

impl<Q: Question> Calls<Q> {
    pub(super) fn new() -> Self {
        Self {
            waiting: BTreeMap::new(),
            by_due: BTreeSet::new(),
            turn: 0,
            outputs: VecDeque::new(),
        }
    }

    /// Adds a call. It replaces one with the same number.
    pub(super) fn add(&mut self, now: Mono, call: ClusterCall<Q>) {
        let number = call.question.number();
        if let Some(earlier) = self.waiting.remove(&number) {
            self.by_due.remove(&(earlier.due_at, number));
        }
        if self.waiting.len() >= CALLS_MAX {
            return;
        }
        self.turn = self.turn.wrapping_add(1);
        let waiting = Waiting {
            call,
            since: now,
            due_at: now,
            turn: self.turn,
        };
        self.by_due.insert((now, number));
        self.waiting.insert(number, waiting);
    }

    /// Answers a call without asking a node.
    pub(super) fn answer_at_once(&mut self, call: ClusterCall<Q>, answer: Q::Answer) {
        let to = call.answer;
        let deliver = move || drop(to.send(answer));
        self.outputs.push_back(Output::Deliver(Box::new(deliver)));
    }

    /// Ends the call with this number, unless it has ended already.
    pub(super) fn handle_answer(&mut self, number: u64, answer: Q::Answer) {
        if let Some(waiting) = self.waiting.remove(&number) {
            self.by_due.remove(&(waiting.due_at, number));
            self.answer_at_once(waiting.call, answer);
        }
    }

    /// Sends the calls that are due, and drops those whose time is over. Nothing is sent unless the
    /// session `is_open`.
    pub(super) fn pump(&mut self, now: Mono, is_open: bool, links: &mut Links)
    where
        Q: ForAnyNode,
    {
        self.take_due(now, |question, waited_ms, turn| {
            let nodes = links.speaking(EDGE_PROTOCOL_4);
            if let Some(at) = turn.checked_rem(nodes.len()).filter(|_| is_open) {
                links.send(nodes[at], question.message(waited_ms));
            }
        });
    }

    /// Passes each call that is due to `send`, with how long it has waited and its turn among the nodes.
    pub(super) fn take_due(&mut self, now: Mono, mut send: impl FnMut(&Q, u64, usize)) {
        while let Some(&(due_at, number)) = self.by_due.first()
            && due_at <= now
        {
            self.by_due.pop_first();
            let Some(waiting) = self.waiting.get_mut(&number) else {
                continue;
            };
            let waited_ms = now.since_ms(waiting.since);
            if waited_ms >= ms(waiting.call.patience) {
                self.waiting.remove(&number);
                continue;
            }
            send(&waiting.call.question, waited_ms, waiting.turn);
            waiting.turn = waiting.turn.wrapping_add(1);
            // The pauses grow, so that the calls to an edge that is gone cause little traffic.
            waiting.due_at = now.plus_ms((waited_ms / 4).clamp(Q::REPEAT_MS, Q::REPEAT_MS_MAX));
            self.by_due.insert((waiting.due_at, number));
        }
    }

    /// When [`Calls::pump`] has something to do.
    pub(super) fn due_at(&self) -> Mono {
        self.by_due.first().map_or(Mono(u64::MAX), |(at, _)| *at)
    }

    pub(super) fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }
}
