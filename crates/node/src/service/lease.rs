//! The Lease stream. It passes credential lookups, lease requests and replies to recalls to the
//! issuer's task, in the order they arrive. Questions about seats go to [`seats`], messages for
//! other edges to [`relay`], and direct reports to [`direct_reports`].

use super::connection::{EdgeConnection, receive, write};
use super::{ProtocolViolation, direct_reports, many_networks, relay, seats};
use crate::base::clock;
use crate::issuer::Input;
use crate::issuer::outgoing::QueuedMessage;
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tollgate_core::base::ids::SLOTS;
use tollgate_core::model::share::SHARE_LINES_MAX;
use tollgate_core::protocol::message::{EdgeMessage, LEASE_LINES_MAX, SlotDemand, SlotLease};
use tollgate_wire::quic::Framed;

/// The maximum number of lines in one message, where each slot's part counts as one more. The
/// issuer holds the replica's lock for a whole message. A part without lines takes 3 bytes on the
/// wire but many times that in memory.
const MESSAGE_LINES_MAX: usize = 2 * LEASE_LINES_MAX;

// A `Lease` names a slot only with at least one line, but a `Demand` may name a slot without any.
const _: () = assert!(SLOTS as usize + SHARE_LINES_MAX <= MESSAGE_LINES_MAX);

pub(super) async fn serve(
    contact: &Arc<EdgeConnection>,
    framed: Framed,
    queue: mpsc::Receiver<QueuedMessage>,
) -> Result<(), ProtocolViolation> {
    let Framed { writer, mut reader } = framed;
    let writing = write(writer, queue);
    let (claims, queued_claims) = mpsc::channel(seats::CLAIMS_MAX);
    let (reports, queued_reports) = mpsc::channel(many_networks::REPORTS_MAX);
    let reading = async {
        let mut proposed = JoinSet::new();
        while let Some(message) = receive(&mut reader).await? {
            match message {
                EdgeMessage::Seats(asks) => seats::take(contact, asks.0, &claims).await?,
                EdgeMessage::ManyNetworks(report) => {
                    many_networks::take(contact, report.0, &reports).await?;
                }
                EdgeMessage::Relay(message) => relay::take(contact, message).await?,
                EdgeMessage::DirectReport(report) => {
                    direct_reports::take(contact, &report, &mut proposed).await?;
                }
                message => take(contact, message).await?,
            }
        }
        Ok(())
    };
    tokio::select! {
        ended = reading => ended,
        ended = writing => ended,
        () = seats::propose(contact, queued_claims) => Ok(()),
        () = many_networks::propose(contact, queued_reports) => Ok(()),
    }
}

/// Lines of a message, with one for each slot's part.
fn lines(message: &EdgeMessage) -> usize {
    let leased = |part: &SlotLease| 1 + part.lines.len();
    let demanded = |part: &SlotDemand| {
        let shown = part.rejoin.as_ref().map_or(0, |rejoin| rejoin.held.len());
        1 + part.lines.len() + part.asks.len() + part.unused.len() + shown
    };
    match message {
        EdgeMessage::Lease(lease) => lease.slots.iter().map(leased).sum(),
        EdgeMessage::Demand(demand) => demand.slots.iter().map(demanded).sum(),
        EdgeMessage::Estimates(estimates) => estimates.asks.len(),
        _ => 0,
    }
}

async fn take(contact: &EdgeConnection, message: EdgeMessage) -> Result<(), ProtocolViolation> {
    let service = &contact.service;
    let found = lines(&message);
    if found > MESSAGE_LINES_MAX {
        return Err(ProtocolViolation::Protocol(format!(
            "{} of {found} lines: expected {MESSAGE_LINES_MAX} at most, with one for each slot",
            super::control::name(&message)
        )));
    }
    let boot = match &message {
        EdgeMessage::Lease(lease) => lease.boot,
        EdgeMessage::Held(held) => held.boot,
        EdgeMessage::Resolve(resolve) => resolve.boot,
        EdgeMessage::Demand(demand) => demand.boot,
        EdgeMessage::Estimates(asks) => asks.boot,
        other => {
            let found = super::control::name(other);
            return Err(ProtocolViolation::Protocol(format!(
                "{found} on the Lease stream: expected Resolve, Lease, Held or Demand"
            )));
        }
    };
    if contact.bound_for(boot).await?.is_none() {
        return Ok(());
    }
    let input = match message {
        EdgeMessage::Lease(lease) => Input::Lease(lease),
        EdgeMessage::Held(held) => Input::Held(held),
        EdgeMessage::Demand(demand) => Input::Demand(demand),
        EdgeMessage::Estimates(asks) => Input::Estimates(asks.0),
        EdgeMessage::Resolve(resolve) => Input::Resolve {
            mac: service.pepper.mac(&resolve.secret_sha256),
            sealing: service.pepper.sealing_key(),
            confirmed: service.confirmation.confirmed_time(clock::mono()),
            outlet: contact.outlet.lease.clone(),
            protocol: contact.protocol(),
            resolve,
        },
        _ => return Ok(()),
    };
    contact.tell(input).await;
    Ok(())
}
