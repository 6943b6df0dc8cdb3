//! What the [`Service`](crate::service::Service) asks its shell to do, and the queue in which its parts
//! collect that.

use std::collections::{BTreeMap, VecDeque};
use tollgate_core::base::ids::{Boot, SessionId};
use tollgate_core::protocol::command::{Command, Position};
use tollgate_core::protocol::inquiry::Finding;
use tollgate_core::protocol::message::NodeMessage;
use tollgate_core::protocol::traffic::CheckTotals;
use tollgate_core::quota::issuer::Holdings;

/// The number of a connection. A later connection has a higher one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ConnectionId(pub u64);

/// Ties the reply of the ledger to its command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ProposalId(u64);

/// The streams of a connection. Each keeps its order, but they overtake each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stream {
    /// Carries the hello, the session, keepalives, news and recalls.
    Control,
    /// Carries lookups, leases, shares, seats and calls between edges.
    Lease,
    /// Carries usage reports.
    Report,
}

impl Stream {
    /// Every stream. The Control stream is first, because the others wait for what it says.
    pub const ALL: [Self; 3] = [Self::Control, Self::Lease, Self::Report];
}

/// Why a connection is closed.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    /// A `Hello` does not fit.
    #[error("{0}")]
    Hello(String),
    /// Any other message is not allowed.
    #[error("{0}")]
    Protocol(String),
    /// A message has waited too long for another one, or for the replica.
    #[error("{0}")]
    Timeout(String),
}

/// Something for the shell to do.
#[derive(Debug)]
pub enum Output {
    /// Send a message, or drop it if the stream's queue is full. The edge then asks again.
    Send(ConnectionId, Stream, NodeMessage),
    /// Send a message on the Control stream that nothing repeats, or else close the connection.
    Announce(ConnectionId, NodeMessage),
    /// Close a connection, which the service has forgotten already.
    Close(ConnectionId, Violation),
    /// Commit a command, and call [`Service::handle_reply`](crate::service::Service::handle_reply) exactly once.
    Propose {
        /// The id to pass back.
        id: ProposalId,
        /// The command.
        command: Command,
        /// How long it may wait for others to share its log entry.
        patience_ms: u64,
    },
    /// A connection serves a session from now on.
    Bound {
        /// The connection.
        connection: ConnectionId,
        /// The session, which is 0 for an edge that has been fenced.
        session: SessionId,
        /// The protocol version of the connection.
        protocol: u16,
    },
    /// Every edge has answered the census with this number.
    Counted(u64, Holdings),
    /// The edge of a session has answered the inquiry with this number.
    Finding(SessionId, u64, Finding),
    /// An edge has told how many checks it has answered.
    Checks {
        /// Its previous totals.
        before: CheckTotals,
        /// Its new totals.
        totals: CheckTotals,
    },
}

/// What the service counts for metrics, since its start.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    /// Lease requests received.
    pub leases: u64,
    /// Lookups received.
    pub resolves: u64,
    /// Valid keys that were refused to an edge too old for their plan.
    pub withheld: u64,
    /// Positions proposed.
    pub positions: u64,
    /// Positions of unknown outcome.
    pub positions_unknown: u64,
    /// Answers and recalls for edges that were no longer connected.
    pub dropped: u64,
    /// Subjects of rates and permits that found no room.
    pub rates_turned_away: u64,
    /// Subjects of quotas that found no room.
    pub quotas_turned_away: u64,
    /// Reports answered with `Settled`.
    pub reports_settled: u64,
    /// Reports answered otherwise.
    pub reports_refused: u64,
    /// Requests that could not be served, or whose outcome is unknown.
    pub unavailable: u64,
}

/// Who waits for the reply to a proposal.
#[derive(Debug)]
pub(crate) enum Awaiting {
    /// The issuer or the divider. Only a position has a reply that matters.
    Issuer(Option<Position>),
    /// The handover of buckets.
    Buckets(Retry),
    ClusterId,
    Edge(ConnectionId, EdgeRequest),
}

/// A command that is proposed again if it gets no reply.
#[derive(Debug)]
pub(crate) struct Retry {
    pub(crate) command: Box<Command>,
    pub(crate) attempts_left: usize,
}

/// What an edge has asked of the ledger.
#[derive(Debug)]
pub(crate) enum EdgeRequest {
    OpenSession(Retry),
    Report(SessionId, Boot),
    CloseSession(SessionId, Boot),
    Seats,
    ManyNetworks,
    DirectReport,
}

/// The outputs that the shell has not taken yet, and what is needed to address them.
#[derive(Default)]
pub(crate) struct Outbox {
    outputs: VecDeque<Output>,
    /// The connections of each boot, with their protocol versions. An edge that has reconnected has
    /// two until the old one times out.
    boots: BTreeMap<Boot, BTreeMap<ConnectionId, u16>>,
    proposals: BTreeMap<ProposalId, Awaiting>,
    proposed: u64,
    pub(crate) counts: Counts,
}

impl Outbox {
    pub(crate) fn push(&mut self, output: Output) {
        self.outputs.push_back(output);
    }

    pub(crate) fn pop(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    pub(crate) fn bind(&mut self, boot: Boot, connection: ConnectionId, protocol: u16) {
        self.boots
            .entry(boot)
            .or_default()
            .insert(connection, protocol);
    }

    /// Returns true if that was the boot's last connection.
    pub(crate) fn unbind(&mut self, boot: Boot, connection: ConnectionId) -> bool {
        let connections = self.boots.entry(boot).or_default();
        connections.remove(&connection);
        connections.is_empty() && self.boots.remove(&boot).is_some()
    }

    /// The boots that have a connection.
    pub(crate) fn boots(&self) -> impl ExactSizeIterator<Item = Boot> {
        self.boots.keys().copied()
    }

    /// The newest connection of a boot, and its protocol version.
    pub(crate) fn connection_of(&self, boot: Boot) -> Option<(ConnectionId, u16)> {
        let (connection, protocol) = self.boots.get(&boot)?.last_key_value()?;
        Some((*connection, *protocol))
    }

    pub(crate) fn send_to_boot(&mut self, boot: Boot, stream: Stream, message: NodeMessage) {
        match self.connection_of(boot) {
            Some((connection, _)) => self.push(Output::Send(connection, stream, message)),
            None => self.counts.dropped += 1,
        }
    }

    pub(crate) fn propose(&mut self, command: Command, awaiting: Awaiting) {
        self.propose_within(command, 0, awaiting);
    }

    pub(crate) fn propose_within(
        &mut self,
        command: Command,
        patience_ms: u64,
        awaiting: Awaiting,
    ) {
        self.proposed += 1;
        let id = ProposalId(self.proposed);
        self.proposals.insert(id, awaiting);
        self.push(Output::Propose {
            id,
            command,
            patience_ms,
        });
    }

    pub(crate) fn end_proposal(&mut self, id: ProposalId) -> Option<Awaiting> {
        self.proposals.remove(&id)
    }
}
