//! Serves one edge's connection: accepts its three streams, enforces its limits and closes it.

use super::limiter::LimiterDecision;
use super::{
    BoundSession, EDGES_MAX, HELLO_DEADLINE, ProtocolViolation, REBIND_DEADLINE, Service,
    SessionConnection, WRITE_DEADLINE, WRITTEN_AT_ONCE, control, count, lease, report,
};
use crate::issuer::outgoing::{self, QueuedMessage};
use crate::issuer::{Input, Outlet};
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tollgate_core::base::ids::Boot;
use tollgate_core::model::account::Name;
use tollgate_core::protocol::message::{EdgeMessage, NodeMessage};
use tollgate_core::protocol::version::EDGE_PROTOCOL_FIRST;
use tollgate_wire::codec;
use tollgate_wire::frame::{Class, FrameReader, FrameWriter, PushError};
use tollgate_wire::quic::{Accepted, CloseCode, Connection, SendHalf};

/// Messages of the widest class fit this.
const MESSAGE_BUDGET: usize = codec::budget(Class::Lease.payload_max());

const _: () = assert!(Class::Control.payload_max() <= Class::Lease.payload_max());
const _: () = assert!(Class::Report.payload_max() <= Class::Lease.payload_max());

/// What the parts of one connection share.
pub(super) struct EdgeConnection {
    pub(super) service: Arc<Service>,
    pub(super) connection: Connection,
    pub(super) number: u64,
    /// The edge's name in its certificate.
    pub(super) identity: Name,
    pub(super) bound: watch::Sender<Option<BoundSession>>,
    pub(super) outlet: Outlet,
    /// The protocol version that the first `Hello` agreed on.
    pub(super) agreed: OnceLock<u16>,
}

impl EdgeConnection {
    /// The protocol version of this connection. It is agreed before the connection has a boot.
    pub(super) fn protocol(&self) -> u16 {
        self.agreed.get().copied().unwrap_or(EDGE_PROTOCOL_FIRST)
    }

    /// Fails if the connection's protocol is older than the one that a message `needs`.
    pub(super) fn require_protocol(
        &self,
        message: &str,
        needs: u16,
    ) -> Result<(), ProtocolViolation> {
        match self.protocol() {
            found if found < needs => Err(ProtocolViolation::Protocol(format!(
                "{message} on a connection of protocol {found}: it needs protocol {needs}"
            ))),
            _ => Ok(()),
        }
    }

    /// The boot this connection serves, once it is known.
    pub(super) async fn bound(&self) -> Result<BoundSession, ProtocolViolation> {
        let mut bound = self.bound.subscribe();
        match tokio::time::timeout(HELLO_DEADLINE, bound.wait_for(Option::is_some)).await {
            Ok(Ok(bound)) => match *bound {
                Some(bound) => Ok(bound),
                None => unreachable!("`wait_for` returned, so the value is set"),
            },
            _ => Err(ProtocolViolation::Hello(format!(
                "the edge named no boot within {HELLO_DEADLINE:?}: open a session or send Hello \
                 with a boot first"
            ))),
        }
    }

    /// Returns the connection's boot for a message that names `boot`. If that boot is newer, this
    /// waits briefly for its `Hello`, which travels on another stream. Returns `None` for a message
    /// of an older boot, which needs no reply.
    pub(super) async fn bound_for(
        &self,
        boot: Boot,
    ) -> Result<Option<BoundSession>, ProtocolViolation> {
        let known = self.bound().await?;
        if boot <= known.boot {
            return Ok((boot == known.boot).then_some(known));
        }
        let mut bound = self.bound.subscribe();
        let newer = bound.wait_for(|bound| bound.is_some_and(|bound| bound.boot >= boot));
        match tokio::time::timeout(REBIND_DEADLINE, newer).await {
            Ok(Ok(bound)) => Ok(bound.filter(|bound| bound.boot == boot)),
            _ => Err(ProtocolViolation::Protocol(format!(
                "a message of boot {boot} on the connection of boot {}: send Hello with the new \
                 boot first",
                known.boot
            ))),
        }
    }

    /// From now on the connection serves this boot.
    pub(super) async fn bind(&self, bound: BoundSession) {
        let before = self.bound.send_replace(Some(bound));
        if before == Some(bound) {
            return;
        }
        {
            let mut sessions = self.service.sessions();
            if let Some(before) = before {
                sessions.remove(&(before.session, self.number));
            }
            let connection = SessionConnection {
                boot: bound.boot,
                protocol: self.protocol(),
                lease: self.outlet.lease.clone(),
            };
            sessions.insert((bound.session, self.number), connection);
        }
        if let Some(before) = before {
            self.tell(Input::Disconnected(before.boot, self.number))
                .await;
        }
        self.tell(Input::Connected(
            bound.boot,
            self.outlet.clone(),
            self.protocol(),
        ))
        .await;
    }

    /// Sends an input to the issuer. While the issuer's queue is full, this edge's stream is not
    /// read.
    pub(super) async fn tell(&self, input: Input) {
        // The task is gone only when the node stops.
        drop(self.service.issuer.send(input).await);
    }
}

/// Serves one connection until it ends.
pub async fn serve(service: Arc<Service>, connection: Connection) {
    let number = service.counts.contacts.fetch_add(1, Ordering::Relaxed) + 1;
    let peer = connection.peer().clone();
    let full = format!(
        "this node has reached its limit of {EDGES_MAX} edge connections: use another node"
    );
    let entry = service
        .limiter()
        .enter(peer.name(), number, connection.clone());
    match entry {
        LimiterDecision::Free => {}
        // Whatever serves it ends by that.
        LimiterDecision::InPlaceOf(other) => {
            tracing::warn!(
                edge = %other.peer(),
                "closing one of this edge's connections to make room for an edge that has fewer"
            );
            other.close(CloseCode::Done, &full);
        }
        LimiterDecision::Refused => return connection.close(CloseCode::Done, &full),
    }
    service.counts.connections.fetch_add(1, Ordering::Relaxed);
    match serve_streams(&service, &connection, number).await {
        Ok(()) => tracing::debug!(edge = %peer, "an edge's connection ended"),
        Err(violation) => {
            count(&service.counts.violations);
            tracing::warn!(edge = %peer, %violation, "closing an edge's connection");
            let code = match violation {
                ProtocolViolation::Hello(_) => CloseCode::Hello,
                ProtocolViolation::Protocol(_) => CloseCode::Protocol,
            };
            connection.close(code, &violation.to_string());
        }
    }
    if connection.was_closed_with(CloseCode::UnrelatedCluster) {
        service.note_waiting_edge(peer.name());
    }
    service.limiter().leave(peer.name(), number);
    service.counts.connections.fetch_sub(1, Ordering::Relaxed);
}

async fn serve_streams(
    service: &Arc<Service>,
    connection: &Connection,
    number: u64,
) -> Result<(), ProtocolViolation> {
    let (lease_sender, lease_queue) = outgoing::queue();
    let (control_sender, control_queue) = outgoing::queue();
    let contact = Arc::new(EdgeConnection {
        service: service.clone(),
        connection: connection.clone(),
        number,
        identity: connection.peer().name().clone(),
        bound: watch::Sender::new(None),
        outlet: Outlet {
            contact: number,
            lease: lease_sender,
            control: control_sender,
        },
        agreed: OnceLock::new(),
    });
    let mut queues = Queues {
        lease: Some(lease_queue),
        control: Some(control_queue),
        report: true,
    };
    let mut parts = JoinSet::new();
    let hello = tokio::time::sleep(HELLO_DEADLINE);
    tokio::pin!(hello);
    let result = loop {
        tokio::select! {
            opening = connection.accept() => match opening {
                Ok(opening) => {
                    let contact = contact.clone();
                    // The stream's first frame is waited for beside the others.
                    parts.spawn(async move { ConnectionPart::Opened(opening.identify().await, contact) });
                }
                Err(_) => break Ok(()),
            },
            Some(part) = parts.join_next() => match part {
                Ok(ConnectionPart::Opened(Ok(accepted), contact)) => {
                    if let Err(violation) = begin(&mut parts, &mut queues, accepted, contact) {
                        break Err(violation);
                    }
                }
                Ok(ConnectionPart::Opened(Err(tollgate_wire::frame::FrameReadError::Io(_)), _) | ConnectionPart::Ended(Ok(()))) => {}
                Ok(ConnectionPart::Opened(Err(error), _)) => break Err(ProtocolViolation::Protocol(error.to_string())),
                Ok(ConnectionPart::Ended(Err(violation))) => break Err(violation),
                Err(error) => {
                    let why = format!("a task of the connection failed: {error}");
                    break Err(ProtocolViolation::Protocol(why));
                }
            },
            () = &mut hello, if queues.control.is_some() => {
                break Err(ProtocolViolation::Hello(format!("no Hello within {HELLO_DEADLINE:?}")));
            }
            () = service.fatal.stopping() => {
                connection.close(CloseCode::Done, "the node is shutting down: use another node");
                break Ok(());
            }
        }
    };
    parts.shutdown().await;
    let bound = *contact.bound.borrow();
    if let Some(bound) = bound {
        service.sessions().remove(&(bound.session, number));
        contact.tell(Input::Disconnected(bound.boot, number)).await;
    }
    result
}

/// The queues of streams that are not open yet: each class once.
struct Queues {
    lease: Option<mpsc::Receiver<QueuedMessage>>,
    control: Option<mpsc::Receiver<QueuedMessage>>,
    report: bool,
}

enum ConnectionPart {
    Opened(
        Result<Accepted, tollgate_wire::frame::FrameReadError>,
        Arc<EdgeConnection>,
    ),
    Ended(Result<(), ProtocolViolation>),
}

fn begin(
    parts: &mut JoinSet<ConnectionPart>,
    queues: &mut Queues,
    accepted: Accepted,
    contact: Arc<EdgeConnection>,
) -> Result<(), ProtocolViolation> {
    let Accepted::Framed(class, framed) = accepted else {
        return Err(ProtocolViolation::Protocol(
            "received a single request, but edges must use the Control, Lease and Report streams"
                .into(),
        ));
    };
    let again = || {
        ProtocolViolation::Protocol(format!(
            "a second {class:?} stream: expected one of each class"
        ))
    };
    match class {
        Class::Control => {
            let queue = queues.control.take().ok_or_else(again)?;
            parts.spawn(async move {
                ConnectionPart::Ended(control::serve(&contact, framed, queue).await)
            });
        }
        Class::Lease => {
            let queue = queues.lease.take().ok_or_else(again)?;
            parts.spawn(async move {
                ConnectionPart::Ended(lease::serve(&contact, framed, queue).await)
            });
        }
        Class::Report => {
            if !std::mem::take(&mut queues.report) {
                return Err(again());
            }
            parts
                .spawn(async move { ConnectionPart::Ended(report::serve(&contact, framed).await) });
        }
        other => {
            return Err(ProtocolViolation::Protocol(format!(
                "received a stream of class {other:?}, but edges must use the Control, Lease and \
                 Report streams"
            )));
        }
    }
    Ok(())
}

/// Returns the stream's next message, or `None` if the edge closed the stream or disconnected.
pub(super) async fn receive<R: tokio::io::AsyncRead + Unpin>(
    reader: &mut FrameReader<R>,
) -> Result<Option<EdgeMessage>, ProtocolViolation> {
    use tollgate_wire::frame::FrameReadError;
    match reader.next().await {
        Ok(Some(payload)) => match codec::decode::<EdgeMessage, MESSAGE_BUDGET>(payload) {
            Ok(message) => Ok(Some(message)),
            Err(error) => Err(ProtocolViolation::Protocol(error.to_string())),
        },
        Ok(None) | Err(FrameReadError::Io(_)) => Ok(None),
        Err(error) => Err(ProtocolViolation::Protocol(error.to_string())),
    }
}

/// Writes a queue to a stream until either ends.
pub(super) async fn write(
    mut writer: FrameWriter<SendHalf>,
    mut queue: mpsc::Receiver<QueuedMessage>,
) -> Result<(), ProtocolViolation> {
    let mut waiting = Vec::with_capacity(WRITTEN_AT_ONCE);
    while queue.recv_many(&mut waiting, WRITTEN_AT_ONCE).await > 0 {
        for waiting in waiting.drain(..) {
            push(&mut writer, &waiting.message).await?;
        }
        if !flush(&mut writer).await? {
            return Ok(());
        }
    }
    Ok(())
}

/// Appends a message; makes room first when much is waiting.
pub(super) async fn push(
    writer: &mut FrameWriter<SendHalf>,
    message: &NodeMessage,
) -> Result<(), ProtocolViolation> {
    match writer.push_value(message) {
        Err(PushError::Full { .. }) => {
            flush(writer).await?;
            push_fresh(writer, message);
        }
        Err(error) => tracing::error!(%error, "dropped a message to an edge"),
        Ok(()) => {}
    }
    Ok(())
}

fn push_fresh(writer: &mut FrameWriter<SendHalf>, message: &NodeMessage) {
    if let Err(error) = writer.push_value(message) {
        tracing::error!(%error, "dropped a message to an edge");
    }
}

/// Writes what waits; `false` when the edge is gone.
pub(super) async fn flush(writer: &mut FrameWriter<SendHalf>) -> Result<bool, ProtocolViolation> {
    match tokio::time::timeout(WRITE_DEADLINE, writer.flush()).await {
        Ok(written) => Ok(written.is_ok()),
        Err(_) => Err(ProtocolViolation::Protocol(format!(
            "the edge read nothing for {WRITE_DEADLINE:?}"
        ))),
    }
}
