//! Serves one edge's connection: accepts its three streams, reads and writes them, and closes it.

use super::limiter::LimiterDecision;
use super::{EDGES_MAX, Service, WRITE_DEADLINE};
use crate::issuer::outgoing::{self, QueuedMessage};
use crate::issuer::{Input, Outlet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tollgate_core::protocol::message::{EdgeMessage, NodeMessage};
use tollgate_node_core::output::{ConnectionId, Stream, Violation};
use tollgate_wire::codec;
use tollgate_wire::frame::{Class, FrameReadError, FrameWriter, PushError};
use tollgate_wire::quic::{Accepted, CloseCode, Connection, Framed, SendHalf};

/// The most messages that are written at once.
const WRITTEN_AT_ONCE: usize = 64;

/// Messages of the widest class fit this.
const MESSAGE_BUDGET: usize = codec::budget(Class::Lease.payload_max());

const _: () = assert!(Class::Control.payload_max() <= Class::Lease.payload_max());
const _: () = assert!(Class::Report.payload_max() <= Class::Lease.payload_max());

type Queue = mpsc::UnboundedReceiver<QueuedMessage>;

/// Serves one connection until it ends.
pub(crate) async fn serve(service: Arc<Service>, connection: Connection) {
    let number = service.contacts.fetch_add(1, Ordering::Relaxed) + 1;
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
    let id = ConnectionId(number);
    match serve_streams(&service, &connection, id).await {
        Ok(()) => tracing::debug!(edge = %peer, "an edge's connection ended"),
        Err(violation) => service.directory.close(&connection, &violation),
    }
    // This follows the edge's last requests, which may return units.
    drop(service.inputs.leases.send(Input::Disconnected(id)).await);
    if connection.was_closed_with(CloseCode::UnrelatedCluster) {
        service.note_waiting_edge(peer.name());
    }
    service.limiter().leave(peer.name(), number);
}

async fn serve_streams(
    service: &Arc<Service>,
    connection: &Connection,
    id: ConnectionId,
) -> Result<(), Violation> {
    let [control, lease, report] = Stream::ALL.map(|_| outgoing::queue());
    let streams = [control.0, lease.0, report.0];
    // The queues of the streams that are not open yet.
    let mut queues = [control.1, lease.1, report.1].map(Some);
    let (outlet, (known, is_known)) = (
        Outlet {
            connection: connection.clone(),
            streams,
        },
        oneshot::channel(),
    );
    drop(
        service
            .inputs
            .control
            .send(Input::Connected(id, Box::new(outlet), known))
            .await,
    );
    // A message in the other queue must not overtake that.
    drop(is_known.await);
    let (mut openings, mut streams) = (JoinSet::new(), JoinSet::new());
    let failed = |error| Violation::Protocol(format!("a task of the connection failed: {error}"));
    loop {
        tokio::select! {
            opening = connection.accept() => match opening {
                // The stream's first frame is waited for beside the others.
                Ok(opening) => drop(openings.spawn(opening.identify())),
                Err(_) => return Ok(()),
            },
            Some(opened) = openings.join_next() => match opened.map_err(failed)? {
                Ok(accepted) => {
                    let (stream, framed) = identify(accepted)?;
                    let again = || format!("a second {stream:?} stream: expected one of each class");
                    let queue = queues[stream as usize].take().ok_or_else(|| Violation::Protocol(again()))?;
                    streams.spawn(serve_stream(service.clone(), (id, stream), framed, queue));
                }
                Err(FrameReadError::Io(_)) => {}
                Err(error) => return Err(Violation::Protocol(error.to_string())),
            },
            Some(ended) = streams.join_next() => ended.map_err(failed)??,
            () = service.fatal.stopping() => {
                connection.close(CloseCode::Done, "the node is shutting down: use another node");
                return Ok(());
            }
        }
    }
}

fn identify(accepted: Accepted) -> Result<(Stream, Framed), Violation> {
    let found = match accepted {
        Accepted::Framed(Class::Control, framed) => return Ok((Stream::Control, framed)),
        Accepted::Framed(Class::Lease, framed) => return Ok((Stream::Lease, framed)),
        Accepted::Framed(Class::Report, framed) => return Ok((Stream::Report, framed)),
        Accepted::Framed(other, _) => format!("a stream of class {other:?}"),
        _ => "a single request".to_owned(),
    };
    Err(Violation::Protocol(format!(
        "received {found}, but edges must use the Control, Lease and Report streams"
    )))
}

/// Passes a stream's messages to the issuer's task, and writes its queue, until either ends.
async fn serve_stream(
    service: Arc<Service>,
    (id, stream): (ConnectionId, Stream),
    Framed { writer, mut reader }: Framed,
    queue: Queue,
) -> Result<(), Violation> {
    let inputs = match stream {
        Stream::Lease => &service.inputs.leases,
        Stream::Control | Stream::Report => &service.inputs.control,
    };
    let reading = async {
        loop {
            let message = match reader.next().await {
                Ok(Some(payload)) => codec::decode::<EdgeMessage, MESSAGE_BUDGET>(payload),
                Ok(None) | Err(FrameReadError::Io(_)) => return Ok(()),
                Err(error) => return Err(Violation::Protocol(error.to_string())),
            };
            let message = message.map_err(|error| Violation::Protocol(error.to_string()))?;
            // The task is gone only when the node stops.
            drop(inputs.send(Input::Message(id, stream, message)).await);
        }
    };
    tokio::select! {
        ended = reading => ended,
        ended = write(writer, queue) => ended,
    }
}

/// Writes a queue to a stream until either ends.
async fn write(mut writer: FrameWriter<SendHalf>, mut queue: Queue) -> Result<(), Violation> {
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
async fn push(writer: &mut FrameWriter<SendHalf>, message: &NodeMessage) -> Result<(), Violation> {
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
async fn flush(writer: &mut FrameWriter<SendHalf>) -> Result<bool, Violation> {
    match tokio::time::timeout(WRITE_DEADLINE, writer.flush()).await {
        Ok(written) => Ok(written.is_ok()),
        Err(_) => Err(Violation::Protocol(format!(
            "the edge read nothing for {WRITE_DEADLINE:?}"
        ))),
    }
}
