//! The messages that simulated processes exchange.

use super::network::Actor;
use super::raft::Proposal;
use tollgate_core::protocol::command::{Command, Reply};
use tollgate_core::protocol::message::{EdgeMessage, NodeMessage};
use tollgate_node_core::cluster::digest_check::{DigestAnswer, DigestQuestion};
use tollgate_node_core::output::Stream;

/// A message on its way between two processes; dropped when its receiver started anew meanwhile.
#[derive(Clone, Debug)]
pub(super) struct Envelope {
    pub(super) from: Actor,
    pub(super) to: Actor,
    /// Which start of the receiver it is for.
    pub(super) to_start: u32,
    pub(super) wire: Wire,
}

/// The stream on which an edge sends a message.
pub(super) fn stream_of(message: &EdgeMessage) -> Stream {
    use EdgeMessage as E;
    match message {
        E::Hello(_)
        | E::OpenSession { .. }
        | E::Keepalive { .. }
        | E::Changes { .. }
        | E::Traffic(_) => Stream::Control,
        E::Report(_) | E::DatedReport(..) | E::CloseSession { .. } => Stream::Report,
        _ => Stream::Lease,
    }
}

/// A message between two simulated processes.
#[derive(Clone, Debug)]
pub(super) enum Wire {
    /// A message on the connection with this number.
    ToNode(u64, EdgeMessage),
    ToEdge(u64, Stream, NodeMessage),
    /// A request for a confirmation, with its number. This and the following are between nodes.
    Question(u64, DigestQuestion),
    /// Its read index and its answer, or `None` from a node that cannot prove that it leads.
    Confirmed(u64, Option<(u64, Box<DigestAnswer>)>),
    Lead {
        term: u64,
        index: u64,
    },
    Forward(Vec<(Proposal, Command)>),
    /// The replies to the proposals with these numbers.
    Replies(Vec<(u64, Reply)>),
}
