//! The messages that simulated processes exchange.

use super::confirm::Proof;
use super::handover::GivenUp;
use super::network::Actor;
use tollgate_core::base::ids::{Boot, SessionId};
use tollgate_core::base::time::{LedgerTime, Mono};
use tollgate_core::protocol::command::{Command, Reply};
use tollgate_core::protocol::message::{EdgeMessage, NodeMessage};
use tollgate_edge::simulation::Arrival;

/// A message on its way between two processes; dropped when its receiver started anew meanwhile.
#[derive(Clone, Debug)]
pub(super) struct Envelope {
    pub(super) from: Actor,
    pub(super) to: Actor,
    /// Which start of the receiver it is for.
    pub(super) to_start: u32,
    pub(super) wire: Wire,
}

/// Who waits for a reply from the leader.
#[derive(Clone, Debug)]
pub(super) enum Asker {
    /// The node itself: its boot, its issuer's position, or an assignment.
    Node,
    /// The edge of a connection, about a boot of a session if it has one.
    Edge {
        connection: u64,
        number: u64,
        about: Option<(SessionId, Boot)>,
    },
    /// Nobody: the workload's changes are repeated until they are in the log.
    Nobody,
}

/// The streams of a connection, each of which keeps its order; they overtake each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stream {
    Control,
    Lease,
    Report,
}

impl Stream {
    pub(super) const COUNT: usize = 3;
}

impl Wire {
    /// The stream of a message, and its connection if it has one.
    pub(super) fn stream(&self) -> (Stream, Option<u64>) {
        use {EdgeMessage as E, NodeMessage as N};
        match self {
            Self::ToNode(id, E::Report(_) | E::DatedReport(..) | E::CloseSession { .. })
            | Self::ToEdge(id, N::Report(_) | N::Closed(_)) => (Stream::Report, Some(*id)),
            Self::ToNode(id, E::Resolve(_) | E::Lease(_) | E::Held(_) | E::Demand(_))
            | Self::ToNode(id, E::Seats(_) | E::Estimates(_) | E::ManyNetworks(_) | E::Relay(_))
            | Self::ToNode(id, E::DirectReport(_))
            | Self::ToEdge(id, N::DirectReport(_) | N::ResolveWithShares(..))
            | Self::ToEdge(id, N::Resolve(_) | N::Lease(_) | N::Shares(_))
            | Self::ToEdge(id, N::Seats(_) | N::Estimates(_) | N::Relay(_)) => {
                (Stream::Lease, Some(*id))
            }
            Self::ToNode(id, _) | Self::ToEdge(id, _) | Self::Welcome(id, _) => {
                (Stream::Control, Some(*id))
            }
            _ => (Stream::Control, None),
        }
    }
}

/// A message between two simulated processes.
#[derive(Clone, Debug)]
pub(super) enum Wire {
    /// The node's part of the handshake on the connection with this number.
    Welcome(u64, Arrival),
    ToNode(u64, EdgeMessage),
    ToEdge(u64, NodeMessage),
    // The others are between nodes.
    Beat {
        boot: Boot,
        sent: Mono,
        /// What the sender's wall clock shows.
        wall: LedgerTime,
        given_up: GivenUp,
    },
    Confirmed(Proof),
    Lead {
        term: u64,
        index: u64,
    },
    Forward {
        /// Which start of the sender asks.
        start: u32,
        asker: Asker,
        command: Box<Command>,
    },
    Reply {
        asker: Asker,
        reply: Box<Reply>,
    },
}
