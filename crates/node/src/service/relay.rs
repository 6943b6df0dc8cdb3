//! Passes messages on from one edge to another, so that a reservation can be settled at any edge.
//!
//! The node keeps nothing. It drops a message whose recipient is not connected or reads too slowly,
//! and the asking edge repeats its call at another node.

use super::connection::EdgeConnection;
use super::{ProtocolViolation, count};
use tollgate_core::base::tagged::Tagged;
use tollgate_core::protocol::message::NodeMessage;
use tollgate_core::protocol::relay::{RELAYED_BYTES_MAX, RelayBody, Relayed};
use tollgate_core::protocol::version::EDGE_PROTOCOL_4;

pub(super) async fn take(
    contact: &EdgeConnection,
    message: Tagged<Relayed>,
) -> Result<(), ProtocolViolation> {
    let from = contact.bound().await?.session;
    contact.require_protocol("Relay", EDGE_PROTOCOL_4)?;
    super::require_size("Relay", message.size_bytes(), RELAYED_BYTES_MAX)?;
    let service = &contact.service;
    if let RelayBody::Finding(finding) = message.0.body {
        service.inquiries.take(from, message.0.call, finding);
        return Ok(());
    }
    let Some((session, boot, message)) = service.ledger.read().route_relayed(from, message.0)
    else {
        return Ok(());
    };
    let recipient = service.newest_connection(session);
    if let Some(to) = recipient.filter(|to| to.boot == boot && to.protocol >= EDGE_PROTOCOL_4)
        && !to.lease.try_send(NodeMessage::Relay(Tagged(message)))
    {
        count(&service.counts.unavailable);
    }
    Ok(())
}
