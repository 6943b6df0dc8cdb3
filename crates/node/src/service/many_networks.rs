//! Passes an edge's reports of keys that are used from many networks on to the ledger.
//!
//! A report gets no answer. If it is lost, the edge repeats it as long as the key is used in that way.

use super::ProtocolViolation;
use super::connection::EdgeConnection;
use tokio::sync::mpsc;
use tollgate_core::base::tagged::Tagged;
use tollgate_core::protocol::command::{Command, ManyNetworks};
use tollgate_core::protocol::version::EDGE_PROTOCOL_2;

/// The most reports of one edge that wait to be proposed. Further ones are dropped.
pub(super) const REPORTS_MAX: usize = 256;

/// Queues a report for [`propose`], unless the ledger has no use for it.
pub(super) async fn take(
    contact: &EdgeConnection,
    report: ManyNetworks,
    reports: &mpsc::Sender<ManyNetworks>,
) -> Result<(), ProtocolViolation> {
    contact.bound().await?;
    contact.require_protocol("ManyNetworks", EDGE_PROTOCOL_2)?;
    // This also keeps the command out of the log below cluster version 2.
    if contact.service.ledger.read().needs_many_networks(&report) {
        let _ = reports.try_send(report);
    }
    Ok(())
}

/// Proposes the queued reports until the queue is closed.
pub(super) async fn propose(contact: &EdgeConnection, mut queue: mpsc::Receiver<ManyNetworks>) {
    while let Some(report) = queue.recv().await {
        let command = Command::ManyNetworks(Tagged(report));
        if let Err(error) = contact.service.proposer.propose(&command).await {
            tracing::debug!(%error, "the report of a key with many networks got no reply");
        }
    }
}
