//! Answers an edge's questions about seats.
//!
//! The replica answers every question that would change nothing, so repeats and refusals never reach
//! the log. The others are proposed, one command at a time for each edge. A question that cannot be
//! answered is dropped, and the edge repeats it at another node.

use super::connection::EdgeConnection;
use super::{ProtocolViolation, count};
use crate::base::clock;
use tokio::sync::mpsc;
use tollgate_core::base::tagged::Tagged;
use tollgate_core::protocol::command::{Command, Reply};
use tollgate_core::protocol::message::NodeMessage;
use tollgate_core::protocol::seats::{SEAT_ASKS_MAX, SeatAnswers, SeatAsk, SeatAsks};
use tollgate_core::protocol::version::EDGE_PROTOCOL_2;

/// The most claims and renewals of one edge that wait to be proposed.
pub(super) const CLAIMS_MAX: usize = 32 * SEAT_ASKS_MAX;

/// Answers a message as far as the replica can, and queues the rest for [`propose`].
pub(super) async fn take(
    contact: &EdgeConnection,
    SeatAsks { asks }: SeatAsks,
    claims: &mpsc::Sender<SeatAsk>,
) -> Result<(), ProtocolViolation> {
    contact.bound().await?;
    contact.require_protocol("Seats", EDGE_PROTOCOL_2)?;
    if asks.len() > SEAT_ASKS_MAX {
        return Err(ProtocolViolation::Protocol(format!(
            "Seats with {} questions: expected at most {SEAT_ASKS_MAX}",
            asks.len()
        )));
    }
    for claim in answer_from_replica(contact, asks) {
        if claims.try_send(claim).is_err() {
            count(&contact.service.counts.unavailable);
            break;
        }
    }
    Ok(())
}

/// Proposes the queued claims and renewals until the queue is closed.
pub(super) async fn propose(contact: &EdgeConnection, mut queue: mpsc::Receiver<SeatAsk>) {
    let service = &contact.service;
    let mut queued = Vec::new();
    while queue.recv_many(&mut queued, SEAT_ASKS_MAX).await > 0 {
        // The last seat may have been taken while these were waiting.
        let asks = answer_from_replica(contact, std::mem::take(&mut queued));
        if asks.is_empty() {
            continue;
        }
        // Only a plan with seats leads here, and such a plan implies cluster version 2.
        let command = Command::Seats(Tagged(SeatAsks { asks }));
        match service.proposer.propose(&command).await {
            Ok(Reply::Seats(answers)) => send(contact, answers.0),
            Ok(other) => tracing::error!(?other, "unexpected reply from the ledger to seats"),
            Err(error) => {
                count(&service.counts.unavailable);
                tracing::debug!(%error, "claims of seats got no reply");
            }
        }
    }
}

/// Sends the answers that the replica has, and returns the questions that need the log. A replica
/// that is not confirmed as current handles none of them.
fn answer_from_replica(contact: &EdgeConnection, asks: Vec<SeatAsk>) -> Vec<SeatAsk> {
    let service = &contact.service;
    let Some(now) = service.confirmation.confirmed_time(clock::mono()) else {
        count(&service.counts.unavailable);
        return Vec::new();
    };
    let (answers, writes) = service.ledger.read().look_up_seats(asks, now);
    send(contact, answers);
    writes
}

fn send(contact: &EdgeConnection, answers: SeatAnswers) {
    let is_empty = answers.answers.is_empty();
    let message = NodeMessage::Seats(Tagged(answers));
    if !is_empty && !contact.outlet.lease.try_send(message) {
        count(&contact.service.counts.unavailable);
    }
}
