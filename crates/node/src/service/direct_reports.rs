//! Checks the credential of a direct report, and has the ledger count it.
//!
//! A report that this node cannot take gets no answer. The edge repeats it at another node, and the
//! ledger counts it once.

use super::connection::EdgeConnection;
use super::{ProtocolViolation, count};
use crate::base::clock;
use std::sync::Arc;
use tokio::task::JoinSet;
use tollgate_core::base::ids::SessionId;
use tollgate_core::base::tagged::Tagged;
use tollgate_core::ledger::billing::direct::DirectStep;
use tollgate_core::model::identity::Lookup;
use tollgate_core::protocol::command::{Command, Reply};
use tollgate_core::protocol::direct_report::{DIRECT_REPORT_BYTES_MAX, DirectAnswer, DirectReport};
use tollgate_core::protocol::message::NodeMessage;
use tollgate_core::protocol::version::EDGE_PROTOCOL_4;

/// The most reports of one edge that wait for the ledger.
const PROPOSED_MAX: usize = 1024;

/// Answers a report from the replica, or adds its proposal to `proposed`.
pub(super) async fn take(
    contact: &Arc<EdgeConnection>,
    report: &Tagged<DirectReport>,
    proposed: &mut JoinSet<()>,
) -> Result<(), ProtocolViolation> {
    let session = contact.bound().await?.session;
    contact.require_protocol("DirectReport", EDGE_PROTOCOL_4)?;
    super::require_size("DirectReport", report.size_bytes(), DIRECT_REPORT_BYTES_MAX)?;
    while proposed.try_join_next().is_some() {}
    match prepare(contact, session, report) {
        Some(DirectStep::Answer(answer)) => send(contact, Box::new(Tagged(answer))),
        Some(DirectStep::Propose(posting)) if proposed.len() < PROPOSED_MAX => {
            let command = Command::DirectReport(Box::new(Tagged(posting)));
            proposed.spawn(propose(contact.clone(), command));
        }
        _ => count(&contact.service.counts.unavailable),
    }
    Ok(())
}

fn prepare(
    contact: &EdgeConnection,
    session: SessionId,
    report: &DirectReport,
) -> Option<DirectStep> {
    let service = &contact.service;
    let now = service.confirmation.confirmed_time(clock::mono())?;
    let lookup = Lookup::from_fields(&report.key, report.secret_sha256);
    let secret = service.pepper.mac(&report.secret_sha256);
    let ledger = service.ledger.read();
    // The edge has looked the credential up before, so a replica that does not know it is behind.
    let key = ledger.catalog().proven_key(&lookup, &secret)?;
    ledger.prepare_direct(session, report, &key, now.max(ledger.time()))
}

async fn propose(contact: Arc<EdgeConnection>, command: Command) {
    match contact.service.proposer.propose(&command).await {
        Ok(Reply::DirectReport(answer)) => send(&contact, answer),
        Ok(other) => tracing::error!(
            ?other,
            "unexpected reply from the ledger to a direct report"
        ),
        Err(error) => {
            count(&contact.service.counts.unavailable);
            tracing::debug!(%error, "a direct report got no reply");
        }
    }
}

fn send(contact: &EdgeConnection, answer: Box<Tagged<DirectAnswer>>) {
    if !(contact.outlet.lease).try_send(NodeMessage::DirectReport(answer)) {
        count(&contact.service.counts.unavailable);
    }
}
