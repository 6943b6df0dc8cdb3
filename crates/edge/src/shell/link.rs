//! [`Link`]: the connection to one node, which is reopened whenever it fails.
//!
//! Each link is one task that connects, exchanges `Hello`, and serves three streams with bounded
//! queues. It passes every received message to the driver without interpreting it, and sends what
//! the driver queues. [`run_links`] starts and stops the links as the members change.

use crate::api::config::NodeConfig;
use crate::driver::{Arrival, LinkEvent, NodeAddresses, hello};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::{AbortHandle, JoinSet};
use tollgate_core::base::ids::NodeId;
use tollgate_core::base::tagged::Advisory;
use tollgate_core::model::account::Name;
use tollgate_core::protocol::message::{EdgeMessage, Hello, LEASE_BYTES_MAX, NodeMessage, Sender};
use tollgate_core::protocol::version::{EDGE_PROTOCOL_2, EDGE_PROTOCOLS, agree_edge_protocol};
use tollgate_core::quota::reporter::REPORT_BYTES_MAX;
use tollgate_wire::codec::{self, DecodeError};
use tollgate_wire::frame::{Class, FrameReadError, FrameReader, FrameWriter, PushError};
use tollgate_wire::quic::{CloseCode, Connection, DialError, Dialer, Endpoint, Framed, Protocol};

/// How long a node may take to say `Hello`.
const HELLO_DEADLINE: Duration = Duration::from_secs(3);
/// The capacity of the queue of each stream. A full queue drops messages, and important ones are
/// repeated.
const CONTROL_QUEUE: usize = 256;
const LEASE_QUEUE: usize = 4096;
const REPORT_QUEUE: usize = 64;
/// The most memory that decoding one message may allocate.
const BUDGET: usize = codec::budget(Class::Lease.payload_max());
// The largest messages that the core builds must fit their frames with room to spare.
const _: () = assert!(LEASE_BYTES_MAX * 2 <= Class::Lease.payload_max());
const _: () = assert!(REPORT_BYTES_MAX * 2 <= Class::Report.payload_max());

/// The queues to one node. They end with their connection, so that nothing old is sent on a new
/// one. Dropping them closes the connection.
pub(super) struct Outbox {
    /// Takes the driver's decision about the connection. An error is the reason for closing it.
    verdict: Option<oneshot::Sender<Result<(), (CloseCode, String)>>>,
    control: mpsc::Sender<EdgeMessage>,
    lease: mpsc::Sender<EdgeMessage>,
    report: mpsc::Sender<EdgeMessage>,
}

impl Outbox {
    /// Passes on the driver's decision about a new connection. Returns `false` if the link is gone.
    pub(super) fn decide(&mut self, verdict: Result<(), (CloseCode, String)>) -> bool {
        self.verdict
            .take()
            .is_none_or(|it| it.send(verdict).is_ok())
    }

    /// Queues a message on its stream. Returns `false` if that queue is full.
    pub(super) fn send(&self, message: EdgeMessage) -> bool {
        let queue = match message {
            EdgeMessage::Hello(_)
            | EdgeMessage::OpenSession { .. }
            | EdgeMessage::Keepalive { .. }
            | EdgeMessage::Changes { .. }
            | EdgeMessage::Traffic(_) => &self.control,
            EdgeMessage::Resolve(_)
            | EdgeMessage::Lease(_)
            | EdgeMessage::Held(_)
            | EdgeMessage::Demand(_)
            | EdgeMessage::Seats(_)
            | EdgeMessage::ManyNetworks(_)
            | EdgeMessage::Relay(_)
            | EdgeMessage::Buckets(_)
            | EdgeMessage::DirectReport(_)
            | EdgeMessage::Estimates(_) => &self.lease,
            EdgeMessage::Report(_)
            | EdgeMessage::DatedReport(..)
            | EdgeMessage::CloseSession { .. } => &self.report,
        };
        // If the queue is closed, the link will say that it is down.
        !matches!(
            queue.try_send(message),
            Err(mpsc::error::TrySendError::Full(_))
        )
    }
}

/// An event for the driver. A new connection brings its queues along.
pub(super) type TaskEvent = (LinkEvent, Option<Box<Outbox>>);

/// Why a connection ended.
#[derive(Debug, thiserror::Error)]
enum LinkError {
    #[error("{0}")]
    Hello(String),
    #[error("{1}")]
    Refused(CloseCode, String),
    #[error("the node sent a message that this release cannot decode: {0}")]
    Message(#[from] DecodeError),
    #[error(transparent)]
    Read(#[from] FrameReadError),
    #[error("the edge's Hello cannot be sent: {0}")]
    Push(#[from] PushError),
    #[error("connection lost: {0}")]
    Lost(String),
}

/// Keeps one [`Link`] running for each of the `wanted` nodes, until the driver has stopped.
pub(super) async fn run_links(
    cluster: Name,
    endpoint: Endpoint,
    mut wanted: watch::Receiver<NodeAddresses>,
    events: mpsc::Sender<TaskEvent>,
) {
    let mut tasks = JoinSet::new();
    let mut running: BTreeMap<NodeId, (String, AbortHandle)> = BTreeMap::new();
    loop {
        let addresses = wanted.borrow_and_update().clone();
        running.retain(|id, (address, task)| {
            let stays = addresses.get(id) == Some(address);
            if !stays {
                task.abort();
            }
            stays
        });
        while tasks.try_join_next().is_some() {}
        for (id, address) in addresses {
            running.entry(id).or_insert_with(|| {
                let link = Link {
                    cluster: cluster.clone(),
                    dialer: Dialer::new(endpoint.clone(), id, address.clone(), Protocol::Edge),
                    config: NodeConfig {
                        id,
                        address: address.clone(),
                    },
                    events: events.clone(),
                };
                (address, tasks.spawn(link.run()))
            });
        }
        if wanted.changed().await.is_err() {
            return;
        }
    }
}

/// The task that keeps one node connected.
struct Link {
    cluster: Name,
    config: NodeConfig,
    dialer: Dialer,
    events: mpsc::Sender<TaskEvent>,
}

impl Link {
    /// Keeps reconnecting until the driver has stopped.
    async fn run(self) {
        let mut told = String::new();
        loop {
            let reason = match self.dialer.connection().await {
                Ok(connection) => {
                    let error = self.serve(&connection).await;
                    let code = match error {
                        LinkError::Hello(_) => CloseCode::Hello,
                        LinkError::Refused(code, _) => code,
                        LinkError::Lost(_) => CloseCode::Done,
                        _ => CloseCode::Protocol,
                    };
                    connection.close(code, &error.to_string());
                    if !matches!(error, LinkError::Hello(_) | LinkError::Refused(..)) {
                        // The connection was up, so report its end even if the reason is the same
                        // as last time.
                        told.clear();
                    }
                    error.to_string()
                }
                Err(DialError::BackingOff { retry_in, .. }) => {
                    tokio::time::sleep(retry_in).await;
                    continue;
                }
                Err(error) => error.to_string(),
            };
            if reason != told {
                told.clone_from(&reason);
                let event = (LinkEvent::Down(self.config.id, reason), None);
                if self.events.send(event).await.is_err() {
                    return;
                }
            }
        }
    }

    /// One connection from `Hello` to its end.
    async fn serve(&self, connection: &Connection) -> LinkError {
        let lost = |error: &dyn std::fmt::Display| LinkError::Lost(error.to_string());
        let opened = async {
            let control = connection.open_framed(Class::Control).await?;
            let lease = connection.open_framed(Class::Lease).await?;
            let report = connection.open_framed(Class::Report).await?;
            Ok::<_, tollgate_wire::quic::StreamError>((control, lease, report))
        };
        let (mut control, lease, report) = match opened.await {
            Ok(streams) => streams,
            Err(error) => return lost(&error),
        };
        let greeted = tokio::time::timeout(HELLO_DEADLINE, self.greet(&mut control)).await;
        let arrival = match greeted {
            Ok(Ok(arrival)) => arrival,
            Ok(Err(error)) => return or_close_reason(error, connection),
            Err(_) => {
                return LinkError::Hello(format!(
                    "the node sent no Hello within {HELLO_DEADLINE:?}"
                ));
            }
        };
        let (control_in, control_out) = mpsc::channel(CONTROL_QUEUE);
        let (lease_in, lease_out) = mpsc::channel(LEASE_QUEUE);
        let (report_in, report_out) = mpsc::channel(REPORT_QUEUE);
        let (verdict, decided) = oneshot::channel();
        let outbox = Outbox {
            verdict: Some(verdict),
            control: control_in,
            lease: lease_in,
            report: report_in,
        };
        let up = (LinkEvent::Up(arrival), Some(Box::new(outbox)));
        // If the driver has stopped, the verdict's sender is dropped with the event.
        drop(self.events.send(up).await);
        match decided.await {
            Ok(Ok(())) => {}
            Ok(Err((code, reason))) => return LinkError::Refused(code, reason),
            Err(_) => return LinkError::Lost("this edge stops".to_owned()),
        }
        let error = tokio::select! {
            error = write(control.writer, control_out) => error,
            error = write(lease.writer, lease_out) => error,
            error = write(report.writer, report_out) => error,
            error = self.read(control.reader) => error,
            error = self.read(lease.reader) => error,
            error = self.read(report.reader) => error,
            closed = connection.closed() => lost(&closed),
        };
        or_close_reason(error, connection)
    }

    /// Exchanges `Hello`, and returns what the node said.
    async fn greet(&self, control: &mut Framed) -> Result<Arrival, LinkError> {
        control.writer.push_value(&hello(&self.cluster, None))?;
        control
            .writer
            .flush()
            .await
            .map_err(|error| LinkError::Lost(error.to_string()))?;
        let NodeMessage::Hello(theirs) = next_of_handshake(control).await? else {
            return Err(LinkError::Hello(
                "the node's first message is not a Hello".to_owned(),
            ));
        };
        let mut arrival = self.judge(&theirs).map_err(LinkError::Hello)?;
        if arrival.protocol >= EDGE_PROTOCOL_2 {
            let NodeMessage::Cluster(Advisory(info)) = next_of_handshake(control).await? else {
                return Err(LinkError::Hello(
                    "the node did not describe its cluster after its Hello".to_owned(),
                ));
            };
            arrival.info = Some(info);
        }
        Ok(arrival)
    }

    /// Verifies that the peer is the expected node, with the same cluster name and protocol.
    fn judge(&self, theirs: &Hello) -> Result<Arrival, String> {
        if theirs.cluster != self.cluster {
            return Err(format!(
                "the node belongs to cluster `{}`, but this edge to `{}`; check the address",
                theirs.cluster, self.cluster
            ));
        }
        let (lowest, highest) = theirs.versions;
        let Some(protocol) = agree_edge_protocol(theirs.versions) else {
            return Err(format!(
                "the node speaks versions {lowest} to {highest} of the edge protocol, but this \
                 edge speaks {} to {}; upgrade the older side",
                EDGE_PROTOCOLS.0, EDGE_PROTOCOLS.1
            ));
        };
        let Some(incarnation) = theirs.incarnation else {
            return Err("the node's Hello names no incarnation".to_owned());
        };
        match theirs.sender {
            Sender::Node { node, boot } if node == self.config.id => Ok(Arrival {
                node,
                boot,
                incarnation,
                info: None,
                protocol,
            }),
            Sender::Node { node, .. } => Err(format!(
                "the peer is node {node}, but is configured as {}; check `nodes`",
                self.config.id
            )),
            Sender::Edge { .. } => Err("the peer is an edge, not a node".to_owned()),
        }
    }

    async fn read<R>(&self, mut reader: FrameReader<R>) -> LinkError
    where
        R: tokio::io::AsyncRead + Unpin,
    {
        let node = self.config.id;
        loop {
            let message = match reader.next().await {
                Ok(Some(frame)) => match codec::decode::<NodeMessage, BUDGET>(frame) {
                    Ok(message) => message,
                    Err(error) => return error.into(),
                },
                Ok(None) => return LinkError::Lost("the node closed a stream".to_owned()),
                Err(error) => return error.into(),
            };
            if self
                .events
                .send((LinkEvent::Message(node, message), None))
                .await
                .is_err()
            {
                return LinkError::Lost("this edge stops".to_owned());
            }
        }
    }
}

async fn next_of_handshake(control: &mut Framed) -> Result<NodeMessage, LinkError> {
    let Some(frame) = control.reader.next().await? else {
        return Err(LinkError::Lost(
            "the node closed the stream during the handshake".to_owned(),
        ));
    };
    Ok(codec::decode::<NodeMessage, BUDGET>(frame)?)
}

/// A broken stream usually means that the connection was closed, and the close reason says more.
fn or_close_reason(error: LinkError, connection: &Connection) -> LinkError {
    match (&error, connection.close_reason()) {
        (LinkError::Read(_) | LinkError::Lost(_), Some(reason)) => {
            LinkError::Lost(reason.to_string())
        }
        _ => error,
    }
}

/// Sends queued messages in batches. A message that cannot be encoded is dropped, because it would
/// fail on the next connection too.
async fn write<W>(mut writer: FrameWriter<W>, mut queue: mpsc::Receiver<EdgeMessage>) -> LinkError
where
    W: tokio::io::AsyncWrite + Unpin,
{
    let mut next = None;
    loop {
        let first = match next.take() {
            Some(message) => message,
            None => match queue.recv().await {
                Some(message) => message,
                None => return LinkError::Lost("this edge closed it".to_owned()),
            },
        };
        let mut message = Some(first);
        while let Some(some) = message {
            match writer.push_value(&some) {
                Ok(()) => {}
                Err(PushError::Full { .. }) => {
                    next = Some(some);
                    break;
                }
                Err(error @ (PushError::TooLong { .. } | PushError::Encode(_))) => {
                    tracing::error!(%error, "a message for a node could not be encoded and was dropped");
                }
            }
            message = queue.try_recv().ok();
        }
        if let Err(error) = writer.flush().await {
            return LinkError::Lost(error.to_string());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tollgate_core::base::ids::{Boot, Epoch, LeaseNo, Slot};
    use tollgate_core::model::account::AccountId;
    use tollgate_core::protocol::message::{Lease, LeaseLine, SlotLease};

    fn lease(lines: usize) -> EdgeMessage {
        let account = AccountId::parse("live/acme/-/customer/daily/open").unwrap();
        let line = LeaseLine {
            account,
            lease_no: LeaseNo(1),
            carried: 0,
            want_total: 1,
            need_total: 1,
            surrendered_total: 0,
            demand: 0,
            closing: false,
        };
        EdgeMessage::Lease(Lease {
            boot: Boot(1),
            slots: vec![SlotLease {
                slot: Slot::of("acme"),
                epoch: Epoch(1),
                lines: vec![line; lines],
            }],
        })
    }

    #[tokio::test]
    async fn a_message_that_is_too_long_is_dropped_and_the_next_one_arrives() {
        let (near, far) = tokio::io::duplex(64 * 1024);
        let (queue, queued) = mpsc::channel(4);
        for message in [lease(1), lease(20_000), lease(2)] {
            queue.try_send(message).unwrap();
        }
        drop(queue);
        let writing = write(FrameWriter::new(near, Class::Lease), queued);
        let reading = async {
            let mut reader = FrameReader::new(far, Class::Lease);
            let mut arrived = Vec::new();
            while let Some(frame) = reader.next().await.unwrap() {
                arrived.push(codec::decode::<EdgeMessage, BUDGET>(frame).unwrap());
            }
            arrived
        };
        let (ended, arrived) = tokio::join!(writing, reading);
        assert_eq!(arrived, [lease(1), lease(2)]);
        assert_eq!(ended.to_string(), "connection lost: this edge closed it");
    }
}
