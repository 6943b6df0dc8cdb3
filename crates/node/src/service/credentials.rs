//! Tells an edge which kinds of credential the catalog has.

use super::connection::EdgeConnection;
use tokio::sync::Mutex;
use tollgate_core::base::tagged::Tagged;
use tollgate_core::model::identity::AcceptedCredentials;
use tollgate_core::protocol::credentials::PROVIDERS_BYTES_MAX;
use tollgate_core::protocol::message::NodeMessage;
use tollgate_core::protocol::version::EDGE_PROTOCOL_2;
use tollgate_wire::frame::Class;

const _: () = assert!(PROVIDERS_BYTES_MAX + 256 <= Class::Control.payload_max());

/// What one edge has been told.
#[derive(Default)]
pub(super) struct SentCredentials(Mutex<Option<AcceptedCredentials>>);

impl SentCredentials {
    /// The message that brings the edge up to date, if it needs one. The caller must send it.
    pub(super) async fn news(&self, contact: &EdgeConnection) -> Option<NodeMessage> {
        news(contact, &mut *self.0.lock().await)
    }

    /// Brings the edge up to date. Call it before sending a message that names a revision, so that
    /// the edge never considers a revision applied while it accepts the credentials of an older one.
    pub(super) async fn send_news(&self, contact: &EdgeConnection) {
        // The lock is held until the message is queued, so that no other caller can overtake it.
        let mut told = self.0.lock().await;
        if let Some(message) = news(contact, &mut told) {
            contact.outlet.control.send(message).await;
        }
    }
}

fn news(contact: &EdgeConnection, told: &mut Option<AcceptedCredentials>) -> Option<NodeMessage> {
    if contact.protocol() < EDGE_PROTOCOL_2 {
        return None;
    }
    let ledger = contact.service.ledger.read();
    let revision = ledger.catalog().revision();
    if let Some(told) = told
        && std::mem::replace(&mut told.revision, revision) == revision
    {
        return None;
    }
    let current = ledger.catalog().accepted_credentials();
    (told.as_ref() != Some(&current))
        .then(|| NodeMessage::Credentials(Tagged(told.insert(current).clone())))
}
