//! The queue of messages that wait to be written to one stream of an edge.
//!
//! The queue limits both messages and their lines, because a response about a thousand accounts
//! takes a thousand times the memory of a recall. This bounds the memory that a slow reader can tie
//! up. A message that does not fit may be dropped, and the edge asks again.

use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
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
    queue: mpsc::Sender<QueuedMessage>,
    room: Arc<Semaphore>,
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
pub fn queue() -> (Outgoing, mpsc::Receiver<QueuedMessage>) {
    let (queue, waiting) = mpsc::channel(OUTGOING_MAX);
    let room = Arc::new(Semaphore::new(OUTGOING_LINES_MAX));
    (Outgoing { queue, room }, waiting)
}

impl Outgoing {
    /// Queues a message if there is room. Returns false if it was dropped.
    #[must_use]
    pub fn try_send(&self, message: NodeMessage) -> bool {
        let room = self.room.clone().try_acquire_many_owned(lines(&message));
        room.is_ok_and(|room| {
            self.queue
                .try_send(QueuedMessage::new(message, room))
                .is_ok()
        })
    }

    /// Waits for room and queues the message. A message to a closed stream is dropped.
    pub async fn send(&self, message: NodeMessage) {
        let room = self.room.clone().acquire_many_owned(lines(&message));
        if let Ok(room) = room.await {
            drop(self.queue.send(QueuedMessage::new(message, room)).await);
        }
    }
}

impl QueuedMessage {
    fn new(message: NodeMessage, room: OwnedSemaphorePermit) -> Self {
        Self {
            message,
            _room: room,
        }
    }
}

/// The size of a message in the queue, which is its number of lines plus one.
fn lines(message: &NodeMessage) -> u32 {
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
        NodeMessage::ApiRoutes(part) => part.routes.len(),
        NodeMessage::Estimates(answer) => answer.estimates.len(),
        NodeMessage::NoRoom(no_room) => no_room.accounts.len(),
        NodeMessage::Seats(seats) => seats.answers.len(),
        NodeMessage::Relay(message) => message.size_bytes() / LINE_BYTES,
        NodeMessage::Routes { routes, .. } => routes.len(),
        NodeMessage::Changes { customers, .. } => customers.as_ref().map_or(0, Vec::len),
        _ => 0,
    };
    // The size is capped, because a message larger than the whole queue would wait for ever.
    u32::try_from((1 + lines).min(OUTGOING_LINES_MAX)).unwrap_or(u32::MAX)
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
