//! The Control stream, which carries the hello, the opening of a session, keepalives, catalog
//! changes, notices from the node and the edge's counts of checks.

use super::cluster_info::Updates;
use super::connection::{EdgeConnection, flush, push, receive, write};
use super::credentials::SentCredentials;
use super::notices::Notice;
use super::{
    BoundSession, HELLO_DEADLINE, PROTOCOL_VERSIONS, ProtocolViolation, api_routes, count,
};
use crate::base::clock;
use crate::issuer::Input;
use crate::issuer::outgoing::QueuedMessage;
use crate::raft::consensus::ProposeError;
use std::sync::Arc;
use tokio::sync::mpsc;
use tollgate_core::base::ids::{Boot, Nonce, Revision, SessionId};
use tollgate_core::base::time::Received;
use tollgate_core::ledger::EdgeBoot;
use tollgate_core::protocol::command::{Command, OpenSession, OpenSessionReply, Reply};
use tollgate_core::protocol::message::{EdgeMessage, Hello, NodeMessage, Sender};
use tollgate_core::protocol::traffic::{CheckTotals, REASONS_MAX};
use tollgate_core::protocol::version::agree_edge_protocol;
use tollgate_wire::codec;
use tollgate_wire::frame::Class;
use tollgate_wire::quic::Framed;

/// How often an `OpenSession` with an unknown outcome is tried before the edge is told to use
/// another node.
const OPEN_ATTEMPTS: usize = 3;

/// The space for names in one `Changes` message. If they do not fit, the edge is told that
/// everything changed.
const CHANGES_BYTES_MAX: usize = Class::Control.payload_max() - 256;

pub(super) async fn serve(
    contact: &Arc<EdgeConnection>,
    framed: Framed,
    queue: mpsc::Receiver<QueuedMessage>,
) -> Result<(), ProtocolViolation> {
    let Framed {
        mut writer,
        mut reader,
    } = framed;
    let first = receive(&mut reader).await?;
    let Some(EdgeMessage::Hello(hello)) = first else {
        let found = first.as_ref().map_or("nothing", name);
        return Err(ProtocolViolation::Hello(format!(
            "the first frame is {found}: expected Hello"
        )));
    };
    let notice = contact.service.notices.borrow().clone();
    greet(contact, &hello).await?;
    push(&mut writer, &NodeMessage::Hello(own_hello(contact))).await?;
    let (updates, description) = Updates::begin(contact).await?.unzip();
    if let Some(description) = description {
        push(&mut writer, &description).await?;
    }
    push(&mut writer, &whole_table(&notice)).await?;
    // The credentials and routes come before any keepalive's answer, so an edge is never ready
    // without them.
    let credentials = SentCredentials::default();
    if let Some(accepted) = credentials.news(contact).await {
        push(&mut writer, &accepted).await?;
    }
    let mut told_routes = None;
    for part in api_routes::news(contact, &mut told_routes) {
        push(&mut writer, &part).await?;
        if !flush(&mut writer).await? {
            return Ok(());
        }
    }
    if !flush(&mut writer).await? {
        return Ok(());
    }
    let reading = async {
        let mut checks = CheckTotals::default();
        while let Some(message) = receive(&mut reader).await? {
            match message {
                EdgeMessage::Traffic(totals) => count_checks(contact, &mut checks, totals.0)?,
                message => take(contact, &credentials, message).await?,
            }
        }
        Ok(())
    };
    let updating = async {
        match updates {
            Some(updates) => updates.send_changes().await,
            None => std::future::pending().await,
        }
    };
    tokio::select! {
        ended = reading => ended,
        () = updating => Ok(()),
        ended = write(writer, queue) => ended,
        () = tell_news(contact, &credentials, notice, told_routes) => Ok(()),
    }
}

/// Adds the checks that the edge has answered since its `last` message to the node's history.
fn count_checks(
    contact: &EdgeConnection,
    last: &mut CheckTotals,
    totals: CheckTotals,
) -> Result<(), ProtocolViolation> {
    let found = totals.refused.len();
    if found > REASONS_MAX {
        return Err(ProtocolViolation::Protocol(format!(
            "Traffic with {found} reasons: expected at most {REASONS_MAX}"
        )));
    }
    contact.service.traffic().add(clock::wall(), last, &totals);
    *last = totals;
    Ok(())
}

/// The word for a message in errors.
pub(super) fn name(message: &EdgeMessage) -> &'static str {
    match message {
        EdgeMessage::Hello(_) => "Hello",
        EdgeMessage::OpenSession { .. } => "OpenSession",
        EdgeMessage::Keepalive { .. } => "Keepalive",
        EdgeMessage::Resolve(_) => "Resolve",
        EdgeMessage::Lease(_) => "Lease",
        EdgeMessage::Held(_) => "Held",
        EdgeMessage::Report(_) => "Report",
        EdgeMessage::CloseSession { .. } => "CloseSession",
        EdgeMessage::Changes { .. } => "Changes",
        EdgeMessage::Demand(_) => "Demand",
        EdgeMessage::Seats(_) => "Seats",
        EdgeMessage::ManyNetworks(_) => "ManyNetworks",
        EdgeMessage::Estimates(_) => "Estimates",
        EdgeMessage::DatedReport(..) => "DatedReport",
        EdgeMessage::Traffic(_) => "Traffic",
        EdgeMessage::Relay(_) => "Relay",
        EdgeMessage::DirectReport(_) => "DirectReport",
    }
}

fn own_hello(contact: &EdgeConnection) -> Hello {
    let service = &contact.service;
    let (node, boot) = service.node;
    Hello {
        cluster: service.cluster.clone(),
        incarnation: Some(service.ledger.read().incarnation()),
        sender: Sender::Node { node, boot },
        versions: PROTOCOL_VERSIONS,
    }
}

fn whole_table(notice: &Notice) -> NodeMessage {
    NodeMessage::Routes {
        index: notice.routes_index,
        routes: notice.routes.to_vec(),
    }
}

/// Takes a `Hello` in; one that names a boot binds the connection to it.
async fn greet(contact: &EdgeConnection, hello: &Hello) -> Result<(), ProtocolViolation> {
    let service = &contact.service;
    if hello.cluster != service.cluster {
        return Err(ProtocolViolation::Hello(format!(
            "the edge belongs to cluster `{}`, this is `{}`",
            hello.cluster, service.cluster
        )));
    }
    let incarnation = service.ledger.read().incarnation();
    if let Some(theirs) = hello.incarnation.filter(|theirs| *theirs != incarnation) {
        return Err(ProtocolViolation::Hello(format!(
            "the edge knows incarnation {theirs}, this cluster is in incarnation {incarnation}: open a new session"
        )));
    }
    let (low, high) = hello.versions;
    let Some(protocol) = agree_edge_protocol(hello.versions) else {
        return Err(ProtocolViolation::Hello(format!(
            "the edge speaks versions {low} to {high}, this node {} to {}: upgrade the older side",
            PROTOCOL_VERSIONS.0, PROTOCOL_VERSIONS.1
        )));
    };
    contact.agreed.get_or_init(|| protocol);
    if protocol != contact.protocol() {
        return Err(ProtocolViolation::Hello(format!(
            "this Hello agrees on version {protocol}, but the connection uses version {}",
            contact.protocol()
        )));
    }
    match hello.sender {
        Sender::Edge { boot: None } => Ok(()),
        Sender::Edge { boot: Some(boot) } => bind_to(contact, boot).await,
        Sender::Node { node, .. } => Err(ProtocolViolation::Hello(format!(
            "received Hello from node {node}, expected an edge"
        ))),
    }
}

/// Binds the connection to a boot of one of this edge's sessions. Waits if the replica lags.
async fn bind_to(contact: &EdgeConnection, boot: Boot) -> Result<(), ProtocolViolation> {
    let session = tokio::time::timeout(HELLO_DEADLINE, known_session(contact, boot)).await;
    let Ok(session) = session else {
        return Err(ProtocolViolation::Hello(format!(
            "boot {boot} did not become known to this node within {HELLO_DEADLINE:?}"
        )));
    };
    match session {
        Some((session, identity)) if identity == contact.identity => {
            contact.bind(BoundSession { boot, session }).await;
            Ok(())
        }
        Some(_) => Err(ProtocolViolation::Hello(format!(
            "boot {boot} belongs to a session of another edge than `{}`",
            contact.identity
        ))),
        // Fenced: whatever it asks is answered so, and it opens its session again.
        None => {
            contact
                .bind(BoundSession {
                    boot,
                    session: SessionId(0),
                })
                .await;
            Ok(())
        }
    }
}

async fn known_session(
    contact: &EdgeConnection,
    boot: Boot,
) -> Option<(SessionId, tollgate_core::model::account::Name)> {
    let service = &contact.service;
    let known = || {
        let ledger = service.ledger.read();
        match ledger.edge_boot(boot) {
            EdgeBoot::Live(id) => Some(
                ledger
                    .session(id)
                    .map(|session| (id, session.identity.clone())),
            ),
            EdgeBoot::Fenced => Some(None),
            EdgeBoot::NotYet => None,
        }
    };
    service.confirmation.find(known).await
}

async fn take(
    contact: &Arc<EdgeConnection>,
    credentials: &SentCredentials,
    message: EdgeMessage,
) -> Result<(), ProtocolViolation> {
    let service = &contact.service;
    let answer = match message {
        EdgeMessage::Hello(hello) => {
            greet(contact, &hello).await?;
            NodeMessage::Hello(own_hello(contact))
        }
        EdgeMessage::OpenSession { session, nonce } => {
            open_session(contact, session, nonce).await?
        }
        EdgeMessage::Keepalive {
            boot, sent_mark, ..
        } => {
            // Read after the frame was taken in.
            let received = Received(clock::mono());
            if contact.bound_for(boot).await?.is_some() {
                contact
                    .tell(Input::Keepalive(
                        received,
                        boot,
                        sent_mark,
                        contact.connection.round_trip(),
                    ))
                    .await;
            }
            keepalive(contact, received, sent_mark)
        }
        EdgeMessage::Changes { since } => changes(contact, since),
        other => {
            return Err(ProtocolViolation::Protocol(format!(
                "{} on the Control stream: expected Hello, OpenSession, Keepalive or Changes",
                name(&other)
            )));
        }
    };
    credentials.send_news(contact).await;
    if !contact.outlet.control.try_send(answer) {
        count(&service.counts.unavailable);
    }
    Ok(())
}

fn keepalive(
    contact: &EdgeConnection,
    Received(received): Received,
    sent_mark: u64,
) -> NodeMessage {
    let service = &contact.service;
    let now = clock::mono();
    let confirmed_age_ms = service.confirmation.age_ms(now);
    let ledger = service.ledger.read();
    NodeMessage::Keepalive {
        sent_mark,
        contact: contact.number,
        received_mark: received.0,
        confirmed_age_ms,
        time: ledger.time().max(service.confirmation.ledger_time(now)),
        revision: ledger.catalog().revision(),
        routes_index: ledger.routes_index(),
    }
}

fn changes(contact: &EdgeConnection, since: Revision) -> NodeMessage {
    let ledger = contact.service.ledger.read();
    let catalog = ledger.catalog();
    let customers = catalog.customers_changed_since(since);
    let fits = customers.as_ref().is_none_or(|names| {
        codec::encode(names).is_ok_and(|bytes| bytes.len() <= CHANGES_BYTES_MAX)
    });
    NodeMessage::Changes {
        revision: catalog.revision(),
        customers: if fits { customers } else { None },
    }
}

/// Gets a boot number for the edge. The same nonce always gets the same boot, so an unknown outcome
/// can be retried.
async fn open_session(
    contact: &EdgeConnection,
    session: Option<SessionId>,
    nonce: Nonce,
) -> Result<NodeMessage, ProtocolViolation> {
    let service = &contact.service;
    let earlier = |id| service.ledger.read().earlier_session(id, &contact.identity);
    if let Some(reply) = session.and_then(earlier) {
        return Ok(NodeMessage::Session(reply));
    }
    let command = Command::OpenSession(OpenSession {
        session,
        nonce,
        identity: contact.identity.clone(),
        incarnation: service.ledger.read().incarnation(),
    });
    let mut answered = Err(ProposeError::Stopped);
    for _ in 0..OPEN_ATTEMPTS {
        answered = service.proposer.propose(&command).await;
        if !matches!(
            answered,
            Err(ProposeError::NotTaken(_) | ProposeError::UnknownFate(_))
        ) {
            break;
        }
    }
    match answered {
        Ok(Reply::OpenSession(reply)) => {
            if let OpenSessionReply::Opened { session, boot, .. } = reply {
                contact.bind(BoundSession { boot, session }).await;
            }
            Ok(NodeMessage::Session(reply))
        }
        other => super::report::unavailable(contact, other),
    }
}

/// Notifies the edge of changes to the slot table and the catalog until the connection ends.
async fn tell_news(
    contact: &EdgeConnection,
    credentials: &SentCredentials,
    mut told: Notice,
    mut told_routes: Option<Revision>,
) {
    let mut notices = contact.service.notices.clone();
    loop {
        let notice = notices.borrow_and_update().clone();
        let routes = notice.changed_since(&told);
        if !routes.is_empty() {
            let news = NodeMessage::Routes {
                index: notice.routes_index,
                routes,
            };
            // Wait for room. Notices are rare, and an edge that missed one would keep asking the
            // wrong node.
            contact.outlet.control.send(news).await;
        }
        if notice.revision > told.revision {
            credentials.send_news(contact).await;
            for part in api_routes::news(contact, &mut told_routes) {
                contact.outlet.control.send(part).await;
            }
            let push = NodeMessage::Push {
                revision: notice.revision,
            };
            contact.outlet.control.send(push).await;
        }
        told = notice;
        if notices.changed().await.is_err() {
            return;
        }
    }
}
