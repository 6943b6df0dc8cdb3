//! [`Connection`] decides when the messages of one edge are handled.
//!
//! A connection serves one boot of its edge at a time, which is set by the reply to `OpenSession` or by
//! a `Hello` that names a boot. The streams overtake each other and the replica may lag, so a message
//! can arrive too early. It then waits, and so do those behind it on its stream.

use super::lease::LeaseQueues;
use super::{Context, lease, report};
use crate::issuing::Issuing;
use crate::output::{ConnectionId, EdgeRequest, Outbox, Output, Stream, Violation};
use crate::raft::ProposeError;
use std::collections::VecDeque;
use tollgate_core::base::ids::{Boot, SessionId};
use tollgate_core::base::time::Mono;
use tollgate_core::ledger::EdgeBoot;
use tollgate_core::model::account::Name;
use tollgate_core::protocol::command::Reply;
use tollgate_core::protocol::message::{EdgeMessage, Hello, LEASE_LINES_MAX, NodeMessage, Sender};
use tollgate_core::protocol::traffic::CheckTotals;
use tollgate_core::protocol::version::{EDGE_PROTOCOL_2, EDGE_PROTOCOL_FIRST};

/// A connection is closed if it has not sent `Hello` and named its boot within this time.
const HELLO_MS: u64 = 10_000;
/// How long a message of a new boot waits for the `Hello` that names the boot on another stream.
const REBIND_MS: u64 = 2000;
/// The most lines that wait on one stream. Further messages are dropped, and the edge repeats them.
pub(super) const WAITING_LINES_MAX: usize = 8 * LEASE_LINES_MAX;

/// The boot that a connection serves, and the session that it belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BoundSession {
    pub(super) boot: Boot,
    pub(super) session: SessionId,
}

/// What a stream is waiting for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Obstacle {
    NoHello,
    /// The node cannot describe its cluster yet. Even an old edge waits for that. If it opened a session
    /// before a new cluster had its id, that cluster would pass for one that is older than ids.
    NotCaughtUp,
    /// The replica does not know the boot that a `Hello` names.
    UnknownBoot(Boot),
    NoBoot,
    /// The message is of this boot, which is newer than that of the connection.
    NewerBoot(Boot),
}

impl Obstacle {
    fn patience_ms(self) -> u64 {
        match self {
            Self::NewerBoot(_) => REBIND_MS,
            _ => HELLO_MS,
        }
    }

    fn violation(self) -> Violation {
        let seconds = self.patience_ms() / 1000;
        Violation::Timeout(match self {
            Self::NoHello => format!("no Hello within {seconds}s"),
            Self::NotCaughtUp => "this node has not caught up with its cluster: use another".into(),
            Self::UnknownBoot(boot) => {
                format!("boot {boot} did not become known to this node within {seconds}s")
            }
            Self::NoBoot => format!(
                "the edge named no boot within {seconds}s: open a session or send Hello with a boot first"
            ),
            Self::NewerBoot(boot) => format!(
                "a message of boot {boot} on the connection of an earlier one: send Hello with the new \
                 boot first"
            ),
        })
    }
}

/// The messages of one stream that have not been handled yet.
#[derive(Default)]
struct Inbox {
    /// Each message with its number of lines.
    messages: VecDeque<(EdgeMessage, usize)>,
    lines: usize,
    /// What the first message waits for, and until when.
    wait: Option<(Obstacle, Mono)>,
    /// True while the previous message waits for the ledger.
    is_proposing: bool,
}

/// The state of one edge's connection.
pub(super) struct Connection {
    pub(super) id: ConnectionId,
    /// The edge's name in its certificate.
    pub(super) identity: Name,
    /// The protocol version that the first `Hello` agreed on.
    pub(super) agreed: Option<u16>,
    /// True once that `Hello` has been answered.
    pub(super) is_greeted: bool,
    pub(super) bound: Option<BoundSession>,
    pub(super) round_trip_ms: u64,
    pub(super) checks: CheckTotals,
    pub(super) queues: LeaseQueues,
    /// When the last report was answered.
    pub(super) answered_at: Option<Mono>,
    /// When the last keepalive was handled.
    pub(super) heard_at: Mono,
    inboxes: [Inbox; 3],
}

impl Connection {
    pub(super) fn new(id: ConnectionId, identity: Name) -> Self {
        Self {
            id,
            identity,
            agreed: None,
            is_greeted: false,
            bound: None,
            round_trip_ms: 0,
            checks: CheckTotals::default(),
            queues: LeaseQueues::default(),
            answered_at: None,
            heard_at: Mono(0),
            inboxes: Default::default(),
        }
    }

    pub(super) fn protocol(&self) -> u16 {
        self.agreed.unwrap_or(EDGE_PROTOCOL_FIRST)
    }

    /// When the connection is closed if it still waits.
    pub(super) fn deadline(&self) -> Option<Mono> {
        self.inboxes
            .iter()
            .filter_map(|inbox| Some(inbox.wait?.1))
            .min()
    }

    /// Checks that a message is allowed on its stream, and queues it.
    pub(super) fn receive(
        &mut self,
        cx: &mut Context<'_>,
        stream: Stream,
        message: EdgeMessage,
    ) -> Result<(), Violation> {
        let lines = match stream {
            Stream::Control => self.admit_control(cx, &message)?,
            Stream::Lease => lease::admit(&message)?,
            Stream::Report => report::admit(&message)?,
        };
        let inbox = &mut self.inboxes[stream as usize];
        if inbox.lines + lines <= WAITING_LINES_MAX {
            inbox.lines += lines;
            inbox.messages.push_back((message, lines));
        } else if let EdgeMessage::Hello(_) = message {
            // Nothing repeats a `Hello`, so the edge must connect again.
            return Err(Obstacle::NotCaughtUp.violation());
        } else {
            cx.outbox.counts.unavailable += 1;
        }
        Ok(())
    }

    /// Handles every message that need not wait.
    pub(super) fn advance(&mut self, cx: &mut Context<'_>) -> Result<(), Violation> {
        for stream in Stream::ALL {
            while let Some(message) = self.next_ready(cx, stream)? {
                match (stream, self.bound) {
                    (Stream::Control, _) => self.handle_control(cx, message)?,
                    (Stream::Lease, Some(bound)) => self.handle_lease(cx, bound, message)?,
                    (Stream::Report, Some(bound)) => self.handle_report(cx, bound, message)?,
                    (_, None) => unreachable!("these messages wait for a boot"),
                }
            }
        }
        Ok(())
    }

    fn next_ready(
        &mut self,
        cx: &Context<'_>,
        stream: Stream,
    ) -> Result<Option<EdgeMessage>, Violation> {
        let inbox = &self.inboxes[stream as usize];
        let obstacle = match inbox.messages.front() {
            _ if inbox.is_proposing => return Ok(None),
            Some((message, _)) => self.obstacle(cx, stream, message),
            None => (stream == Stream::Control && !self.is_greeted).then_some(Obstacle::NoHello),
        };
        let inbox = &mut self.inboxes[stream as usize];
        let before = inbox
            .wait
            .take()
            .filter(|(before, _)| Some(*before) == obstacle);
        if let Some(obstacle) = obstacle {
            let deadline = before.map_or(cx.now.plus_ms(obstacle.patience_ms()), |(_, at)| at);
            inbox.wait = Some((obstacle, deadline));
            return if cx.now < deadline {
                Ok(None)
            } else {
                Err(obstacle.violation())
            };
        }
        Ok(inbox.messages.pop_front().map(|(message, lines)| {
            inbox.lines -= lines;
            message
        }))
    }

    fn obstacle(
        &self,
        cx: &Context<'_>,
        stream: Stream,
        message: &EdgeMessage,
    ) -> Option<Obstacle> {
        match (message, boot_of(message), self.bound) {
            (EdgeMessage::Hello(_), ..) if !cx.news.is_ready() => Some(Obstacle::NotCaughtUp),
            (
                EdgeMessage::Hello(Hello {
                    sender: Sender::Edge { boot: Some(boot) },
                    ..
                }),
                ..,
            ) => {
                let is_unknown = cx.view.ledger.edge_boot(*boot) == EdgeBoot::NotYet;
                is_unknown.then_some(Obstacle::UnknownBoot(*boot))
            }
            (_, None, _) if stream == Stream::Control => None,
            (.., None) => Some(Obstacle::NoBoot),
            (_, boot, Some(bound)) => boot.filter(|it| *it > bound.boot).map(Obstacle::NewerBoot),
        }
    }

    /// Stops or resumes a stream, whose last message is waiting for the ledger.
    pub(super) fn set_proposing(&mut self, stream: Stream, is_proposing: bool) {
        self.inboxes[stream as usize].is_proposing = is_proposing;
    }

    /// From now on the connection serves this boot.
    pub(super) fn bind(&mut self, cx: &mut Context<'_>, bound: BoundSession) {
        if self.bound == Some(bound) {
            return;
        }
        self.unbind(cx.issuing, cx.outbox);
        self.bound = Some(bound);
        let (connection, session, protocol) = (self.id, bound.session, self.protocol());
        cx.outbox.bind(bound.boot, connection, protocol);
        cx.outbox.push(Output::Bound {
            connection,
            session,
            protocol,
        });
        cx.issuing.issuer.handle_connected(bound.boot);
        if protocol < EDGE_PROTOCOL_2 {
            cx.issuing.issuer.handle_outdated(bound.boot);
        }
    }

    pub(super) fn unbind(&mut self, issuing: &mut Issuing, outbox: &mut Outbox) {
        if let Some(BoundSession { boot, .. }) = self.bound.take()
            && outbox.unbind(boot, self.id)
        {
            issuing.issuer.handle_disconnected(boot);
        }
    }

    pub(super) fn send(&self, cx: &mut Context<'_>, stream: Stream, message: NodeMessage) {
        cx.outbox.push(Output::Send(self.id, stream, message));
    }

    /// Passes the ledger's reply on to the edge.
    pub(super) fn handle_reply(
        &mut self,
        cx: &mut Context<'_>,
        request: EdgeRequest,
        reply: Result<Reply, ProposeError>,
    ) -> Result<(), Violation> {
        match request {
            EdgeRequest::OpenSession(retry) => return self.end_opening(cx, retry, reply),
            EdgeRequest::Report(session, boot) | EdgeRequest::CloseSession(session, boot) => {
                return self.end_report(cx, BoundSession { boot, session }, reply);
            }
            EdgeRequest::Seats => self.end_seats(cx, reply),
            EdgeRequest::ManyNetworks => self.end_many_networks(cx),
            EdgeRequest::DirectReport => self.end_direct_report(cx, reply),
        }
        Ok(())
    }
}

/// Handles a missing or mismatched reply by asking the edge to retry. A request that can never
/// succeed closes the connection instead.
pub(super) fn unavailable(
    cx: &mut Context<'_>,
    reply: Result<Reply, ProposeError>,
) -> Result<NodeMessage, Violation> {
    cx.outbox.counts.unavailable += 1;
    Ok(NodeMessage::Unavailable(match reply {
        Err(ProposeError::TooLarge { found, limit }) => {
            let why = format!("a message of {found} bytes, expected at most {limit}");
            return Err(Violation::Protocol(why));
        }
        Err(error) => error.to_string().into(),
        Ok(Reply::Malformed(why)) => why,
        Ok(other) => {
            tracing::error!(?other, "unexpected reply from the ledger");
            "the ledger's reply does not match the request".into()
        }
    }))
}

/// The boot that a message says it is of.
pub(super) fn boot_of(message: &EdgeMessage) -> Option<Boot> {
    match message {
        EdgeMessage::Keepalive { boot, .. } => Some(*boot),
        EdgeMessage::Resolve(resolve) => Some(resolve.boot),
        EdgeMessage::Lease(lease) => Some(lease.boot),
        EdgeMessage::Held(held) => Some(held.boot),
        EdgeMessage::Demand(demand) => Some(demand.boot),
        EdgeMessage::Estimates(asks) => Some(asks.boot),
        EdgeMessage::Buckets(calls) => Some(calls.boot),
        EdgeMessage::Report(report) | EdgeMessage::DatedReport(report, _) => Some(report.boot),
        _ => None,
    }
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
        EdgeMessage::Buckets(_) => "Buckets",
    }
}
