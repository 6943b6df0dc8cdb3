//! The queue of messages that wait to be written to one stream of an edge.
//!
//! The queue limits both messages and their lines, because a response about a thousand accounts
//! takes a thousand times the memory of a recall. This bounds the memory that a slow reader can tie
//! up. An answer that does not fit is dropped, and the edge asks again. News, which nothing repeats, has
//! room of its own.

use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tollgate_core::base::tagged::Tagged;
use tollgate_core::protocol::message::{
    LEASE_LINES_MAX, LeaseAnswer, NodeMessage, ResolveOutcome, SharesOutcome, SlotAnswer,
    SlotOutcome, SlotShares,
};

/// Messages that the issuer takes from its queue before it releases the replica's lock.
pub const TAKEN_AT_ONCE: usize = 32;

/// Messages waiting to be written to one stream.
pub const OUTGOING_MAX: usize = 1024;

/// The maximum number of lines queued for one stream. At about 200 bytes each, that is 13 MB. It
/// fits the responses to all requests that the issuer takes at once, even if one edge sent them
/// all.
pub const OUTGOING_LINES_MAX: usize = 2 * TAKEN_AT_ONCE * LEASE_LINES_MAX;

/// The size of a typical line. A message without lines counts as many as would take its bytes.
const LINE_BYTES: usize = 200;

/// The sending end of one stream's queue.
#[derive(Clone, Debug)]
pub struct Outgoing {
    queue: mpsc::UnboundedSender<QueuedMessage>,
    room: Arc<Semaphore>,
    room_for_news: Arc<Semaphore>,
}

/// A queued message. Its lines count against the queue's limit until it is dropped.
#[derive(Debug)]
pub struct QueuedMessage {
    /// The message.
    pub message: NodeMessage,
    _room: OwnedSemaphorePermit,
}

/// The queue of one stream.
#[must_use]
pub fn queue() -> (Outgoing, mpsc::UnboundedReceiver<QueuedMessage>) {
    let (queue, waiting) = mpsc::unbounded_channel();
    let [room, room_for_news] = [(); 2].map(|()| Arc::new(Semaphore::new(OUTGOING_LINES_MAX)));
    (
        Outgoing {
            queue,
            room,
            room_for_news,
        },
        waiting,
    )
}

impl Outgoing {
    /// Queues an answer if there is room. Returns false if it was dropped.
    #[must_use]
    pub fn try_send(&self, message: NodeMessage) -> bool {
        let lines = lines(&message).max(OUTGOING_LINES_MAX / OUTGOING_MAX);
        self.send(&self.room, lines, message)
    }

    /// Does the same for news.
    #[must_use]
    pub fn announce(&self, message: NodeMessage) -> bool {
        self.queue.is_closed() || self.send(&self.room_for_news, lines(&message), message)
    }

    fn send(&self, room: &Arc<Semaphore>, lines: usize, message: NodeMessage) -> bool {
        let lines = u32::try_from(lines.min(OUTGOING_LINES_MAX)).unwrap_or(u32::MAX);
        let room = room.clone().try_acquire_many_owned(lines);
        room.is_ok_and(|room| {
            self.queue
                .send(QueuedMessage {
                    message,
                    _room: room,
                })
                .is_ok()
        })
    }
}

/// The size of a message in the queue, which is its number of lines plus one.
fn lines(message: &NodeMessage) -> usize {
    let leased = |part: &SlotAnswer| match &part.outcome {
        SlotOutcome::Lines { lines, .. } => 1 + lines.len(),
        _ => 1,
    };
    let shared = |part: &SlotShares| match &part.outcome {
        SharesOutcome::Lines(lines) => {
            let rejoined = lines.rejoined.as_ref().map_or(0, |told| told.held.len());
            1 + lines.shares.len() + lines.answers.len() + rejoined
        }
        _ => 1,
    };
    let lines = match message {
        NodeMessage::Lease(LeaseAnswer { slots, .. }) => slots.iter().map(leased).sum(),
        NodeMessage::Shares(shares) => shares.slots.iter().map(shared).sum(),
        NodeMessage::Resolve(answer) | NodeMessage::ResolveWithShares(answer, _) => {
            let limits = match &answer.outcome {
                ResolveOutcome::Principal(principal) => principal.limits.len(),
                ResolveOutcome::Licensed(principal, terms) => {
                    principal.limits.len() + terms.plan.scopes.len() + terms.plan.features.len()
                }
                _ => 0,
            };
            limits + answer.lease.as_ref().map_or(0, leased)
        }
        NodeMessage::ApiRoutes(part) => {
            part.routes.len() + Tagged(&part.namespaces).size_bytes() / LINE_BYTES
        }
        NodeMessage::Buckets(buckets) => buckets.answers.len() + buckets.refilled.len(),
        NodeMessage::Credentials(kinds) => kinds.size_bytes() / LINE_BYTES,
        NodeMessage::Estimates(answer) => answer.estimates.len(),
        NodeMessage::NoRoom(no_room) => no_room.accounts.len(),
        NodeMessage::Seats(seats) => seats.answers.len(),
        NodeMessage::Relay(message) => message.size_bytes() / LINE_BYTES,
        NodeMessage::Routes { routes, .. } => routes.len(),
        NodeMessage::Changes { customers, .. } => customers.as_ref().map_or(0, Vec::len),
        _ => 0,
    };
    1 + lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use tollgate_core::base::ids::{Boot, Epoch, Revision, Slot};
    use tollgate_core::protocol::message::Route;

    fn answer(slots: u16) -> NodeMessage {
        let part = |slot| SlotAnswer {
            slot,
            outcome: SlotOutcome::WrongEpoch(Route {
                slot,
                epoch: Epoch(1),
                owner: None,
            }),
        };
        NodeMessage::Lease(LeaseAnswer {
            boot: Boot(1),
            revision: Revision::default(),
            slots: Slot::all().take(slots.into()).map(part).collect(),
        })
    }

    #[test]
    fn long_answers_that_nobody_reads_fill_the_queue_by_their_lines() {
        let (outgoing, mut waiting) = queue();
        let sent = (0..OUTGOING_MAX).take_while(|_| outgoing.try_send(answer(1023)));
        assert_eq!(sent.count(), OUTGOING_LINES_MAX / 1024);
        assert!(!outgoing.try_send(answer(0)));
        drop(waiting.try_recv().unwrap());
        assert!(outgoing.try_send(answer(1023)));
    }

    #[test]
    fn short_ones_fill_it_by_their_number() {
        let (outgoing, _waiting) = queue();
        let sent = (0..=OUTGOING_MAX).take_while(|_| outgoing.try_send(answer(1)));
        assert_eq!(sent.count(), OUTGOING_MAX);
    }
}
