//! The Control stream, which carries the hello, the opening of a session, keepalives, catalog changes
//! and the edge's counts of checks.

use super::Context;
use super::connection::{BoundSession, Connection, WAITING_LINES_MAX, name, unavailable};
use crate::output::{Awaiting, EdgeRequest, Output, Retry, Stream, Violation};
use crate::raft::ProposeError;
use tollgate_core::base::ids::{Boot, Nonce, Revision, SessionId};
use tollgate_core::base::time::Received;
use tollgate_core::ledger::{EdgeBoot, Ledger};
use tollgate_core::protocol::command::{Command, OpenSession, OpenSessionReply, Reply};
use tollgate_core::protocol::message::{EdgeMessage, Hello, NodeMessage, Sender};
use tollgate_core::protocol::traffic::REASONS_MAX;
use tollgate_core::protocol::version::{EDGE_PROTOCOLS, agree_edge_protocol};
use tollgate_wire::codec;
use tollgate_wire::frame::Class;

/// How often an `OpenSession` with an unknown outcome is tried before the edge is told to use
/// another node.
const OPEN_ATTEMPTS: usize = 3;

/// The space for names in one `Changes` message. If they do not fit, the edge is told that
/// everything changed.
const CHANGES_BYTES_MAX: usize = Class::Control.payload_max() - 256;

/// The most messages that wait on the stream.
const WAITING_MAX: usize = 256;

impl Connection {
    /// Checks a message as it arrives, and returns how many lines it counts as while it waits.
    pub(super) fn admit_control(
        &mut self,
        cx: &Context<'_>,
        message: &EdgeMessage,
    ) -> Result<usize, Violation> {
        match message {
            EdgeMessage::Hello(hello) => self.agree(cx, hello).map_err(Violation::Hello)?,
            _ if self.agreed.is_none() => {
                let why = format!("the first frame is {}: expected Hello", name(message));
                return Err(Violation::Hello(why));
            }
            EdgeMessage::Traffic(totals) if totals.0.refused.len() > REASONS_MAX => {
                return Err(Violation::Protocol(format!(
                    "Traffic with {} reasons: expected at most {REASONS_MAX}",
                    totals.0.refused.len()
                )));
            }
            EdgeMessage::OpenSession { .. }
            | EdgeMessage::Keepalive { .. }
            | EdgeMessage::Changes { .. }
            | EdgeMessage::Traffic(_) => {}
            _ => {
                return Err(Violation::Protocol(format!(
                    "{} on the Control stream: expected Hello, OpenSession, Keepalive or Changes",
                    name(message)
                )));
            }
        }
        Ok(WAITING_LINES_MAX / WAITING_MAX)
    }

    /// Checks that a `Hello` comes from an edge of this cluster, and agrees on a protocol version.
    fn agree(&mut self, cx: &Context<'_>, hello: &Hello) -> Result<(), String> {
        let (cluster, incarnation) = (&cx.settings.cluster, cx.view.ledger.incarnation());
        if hello.cluster != *cluster {
            return Err(format!(
                "the edge belongs to cluster `{}`, this is `{cluster}`",
                hello.cluster
            ));
        }
        if let Some(theirs) = hello.incarnation.filter(|theirs| *theirs != incarnation) {
            return Err(format!(
                "the edge knows incarnation {theirs}, this cluster is in incarnation {incarnation}: open a new session"
            ));
        }
        let ((low, high), (own_low, own_high)) = (hello.versions, EDGE_PROTOCOLS);
        let protocol = agree_edge_protocol(hello.versions).ok_or_else(|| {
            format!("the edge speaks versions {low} to {high}, this node {own_low} to {own_high}: upgrade the older side")
        })?;
        let agreed = *self.agreed.get_or_insert(protocol);
        if protocol != agreed {
            return Err(format!(
                "this Hello agrees on version {protocol}, but the connection uses version {agreed}"
            ));
        }
        match hello.sender {
            Sender::Edge { .. } => Ok(()),
            Sender::Node { node, .. } => {
                Err(format!("received Hello from node {node}, expected an edge"))
            }
        }
    }

    pub(super) fn handle_control(
        &mut self,
        cx: &mut Context<'_>,
        message: EdgeMessage,
    ) -> Result<(), Violation> {
        match message {
            EdgeMessage::Hello(hello) => {
                if let Sender::Edge { boot: Some(boot) } = hello.sender {
                    let session = self.session_of(cx.view.ledger, boot)?;
                    self.bind(cx, BoundSession { boot, session });
                }
                self.greet(cx);
            }
            EdgeMessage::OpenSession { session, nonce } => self.open_session(cx, session, nonce),
            EdgeMessage::Keepalive {
                boot, sent_mark, ..
            } => self.keep_alive(cx, boot, sent_mark),
            EdgeMessage::Changes { since } => {
                self.send(cx, Stream::Control, changes(cx.view.ledger, since));
            }
            EdgeMessage::Traffic(totals) => {
                let before = std::mem::replace(&mut self.checks, totals.0.clone());
                cx.outbox.push(Output::Checks {
                    before,
                    totals: totals.0,
                });
            }
            _ => unreachable!("the message was checked when it arrived"),
        }
        Ok(())
    }

    /// The session of a boot, which must be one of this edge's. That of a fenced boot is 0. Whatever it
    /// asks is answered accordingly, and it opens its session again.
    fn session_of(&self, ledger: &Ledger, boot: Boot) -> Result<SessionId, Violation> {
        let EdgeBoot::Live(id) = ledger.edge_boot(boot) else {
            return Ok(SessionId(0));
        };
        match ledger.session(id) {
            Some(session) if session.identity != self.identity => Err(Violation::Hello(format!(
                "boot {boot} belongs to a session of another edge than `{}`",
                self.identity
            ))),
            session => Ok(session.map_or(SessionId(0), |_| id)),
        }
    }

    /// Answers a `Hello`. The first answer is followed by all that the edge must know before it is ready.
    fn greet(&mut self, cx: &mut Context<'_>) {
        let hello = NodeMessage::Hello(Hello {
            cluster: cx.settings.cluster.clone(),
            incarnation: Some(cx.view.ledger.incarnation()),
            sender: Sender::Node {
                node: cx.settings.node,
                boot: cx.settings.boot,
            },
            versions: EDGE_PROTOCOLS,
        });
        cx.outbox.push(Output::Announce(self.id, hello));
        if !std::mem::replace(&mut self.is_greeted, true) {
            for message in cx.news.welcome(cx.now, cx.view, self.protocol()) {
                cx.outbox.push(Output::Announce(self.id, message));
            }
        }
    }

    fn keep_alive(&mut self, cx: &mut Context<'_>, boot: Boot, sent_mark: u64) {
        let (view, mut received) = (cx.view, cx.now);
        planted!(clock_read_before_the_frame, {
            received = self.heard_at;
        });
        self.heard_at = cx.now;
        let answer = NodeMessage::Keepalive {
            sent_mark,
            contact: self.id.0,
            received_mark: cx.now.0,
            confirmed_age_ms: view.confirmed.age_ms(cx.now),
            time: view.time(cx.now),
            revision: view.ledger.catalog().revision(),
            routes_index: view.ledger.routes_index(),
        };
        self.send(cx, Stream::Control, answer);
        if self.bound.is_none_or(|bound| bound.boot != boot) {
            return;
        }
        cx.issuing
            .issuer
            .handle_round_trip(boot, self.round_trip_ms);
        let divider = &mut cx.issuing.divider;
        let standing =
            view.divide(|view| divider.handle_keepalive(Received(received), view, boot, sent_mark));
        if let Some(standing) = standing {
            (cx.outbox).send_to_boot(boot, Stream::Control, NodeMessage::Standing(standing));
        }
    }

    /// Gets a boot number for the edge. The same nonce always gets the same boot, so an unknown outcome
    /// can be retried.
    fn open_session(&mut self, cx: &mut Context<'_>, session: Option<SessionId>, nonce: Nonce) {
        let ledger = cx.view.ledger;
        if let Some(reply) = session.and_then(|id| ledger.earlier_session(id, &self.identity)) {
            return self.send(cx, Stream::Control, NodeMessage::Session(reply));
        }
        let command = Box::new(Command::OpenSession(OpenSession {
            session,
            nonce,
            identity: self.identity.clone(),
            incarnation: ledger.incarnation(),
        }));
        self.propose_session(
            cx,
            Retry {
                command,
                attempts_left: OPEN_ATTEMPTS,
            },
        );
    }

    fn propose_session(&mut self, cx: &mut Context<'_>, mut retry: Retry) {
        self.set_proposing(Stream::Control, true);
        retry.attempts_left -= 1;
        let command = (*retry.command).clone();
        (cx.outbox).propose(
            command,
            Awaiting::Edge(self.id, EdgeRequest::OpenSession(retry)),
        );
    }

    pub(super) fn end_opening(
        &mut self,
        cx: &mut Context<'_>,
        retry: Retry,
        reply: Result<Reply, ProposeError>,
    ) -> Result<(), Violation> {
        self.set_proposing(Stream::Control, false);
        let answer = match reply {
            Err(ProposeError::NotTaken(_) | ProposeError::UnknownFate(_))
                if retry.attempts_left > 0 =>
            {
                self.propose_session(cx, retry);
                return Ok(());
            }
            Ok(Reply::OpenSession(reply)) => {
                if let OpenSessionReply::Opened { session, boot, .. } = reply {
                    self.bind(cx, BoundSession { boot, session });
                }
                NodeMessage::Session(reply)
            }
            other => unavailable(cx, other)?,
        };
        self.send(cx, Stream::Control, answer);
        Ok(())
    }
}

fn changes(ledger: &Ledger, since: Revision) -> NodeMessage {
    let catalog = ledger.catalog();
    let fits = |names: &Vec<_>| codec::encode(names).is_ok_and(|it| it.len() <= CHANGES_BYTES_MAX);
    NodeMessage::Changes {
        revision: catalog.revision(),
        customers: catalog.customers_changed_since(since).filter(fits),
    }
}
