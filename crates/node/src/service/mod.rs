//! The node's side of the edge protocol, which `docs/internals/protocol.md` specifies.
//!
//! A connection has three long-lived framed streams: Control ([`control`]), Lease ([`lease`]) and
//! Report ([`report`]). The certificate identifies the edge. A connection serves one boot of that
//! edge at a time, which is set by the reply to `OpenSession` or by a `Hello` that names a boot of
//! the edge's session. A protocol violation closes the connection with an explanation. Requests for
//! units go to the issuer, and usage reports go to the ledger.

mod api_routes;
pub(crate) mod cluster_info;
pub mod connection;
mod control;
mod credentials;
mod direct_reports;
mod inquiries;
mod lease;
pub(crate) mod limiter;
mod many_networks;
pub mod notices;
mod relay;
mod report;
mod seats;
pub(crate) mod traffic;
mod waiting_edges;

use crate::base::fatal::Fatal;
use crate::base::pepper::Pepper;
use crate::issuer::Input;
use crate::issuer::confirmation::Confirmation;
use crate::issuer::outgoing::Outgoing;
use crate::machine::SharedLedger;
use crate::raft::consensus::Proposer;
use crate::raft::members::MEMBERS_MAX;
use limiter::ConnectionLimiter;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tollgate_core::base::ids::{Boot, NodeId, SessionId};
use tollgate_core::base::time::Mono;
use tollgate_core::model::account::Name;
use tollgate_core::protocol::cluster_info::ClusterInfo;
use tollgate_wire::quic::{CONNECTIONS_MAX, Connection};
use traffic::TrafficHistory;

/// Holds the service once this start of the node has its boot number, and `None` until then.
pub(crate) type Serving = watch::Receiver<Option<Arc<Service>>>;

/// Lowest and highest version of the edge protocol spoken here.
pub const PROTOCOL_VERSIONS: (u16, u16) = tollgate_core::protocol::version::EDGE_PROTOCOLS;

/// A connection is closed if it has not sent `Hello` and named its boot within this time.
pub const HELLO_DEADLINE: Duration = Duration::from_secs(10);

/// How long a message of a new boot waits for the `Hello` that names the boot on another stream.
pub const REBIND_DEADLINE: Duration = Duration::from_secs(2);

/// Messages written at once.
const WRITTEN_AT_ONCE: usize = 64;

/// How long writing a message may take. An edge that reads nothing for this long is disconnected.
pub const WRITE_DEADLINE: Duration = Duration::from_secs(10);

/// The maximum number of edge connections; [`limiter`] decides which to close beyond it. Every edge
/// connects to every node, so this also limits the edges of a cluster. It allows for 5,000 edges,
/// plus some that reconnect before their old connection has timed out.
///
/// An idle connection takes 220 KiB, including the edge's side. An edge that keeps requesting units
/// for a thousand accounts and reads slowly, or not at all until [`WRITE_DEADLINE`], fills its
/// queues with 13 MB ([`crate::issuer::outgoing::OUTGOING_LINES_MAX`]).
pub const EDGES_MAX: usize = 5120;

// Dialled and accepted ones of each member count, too.
const _: () = assert!(EDGES_MAX + 2 * MEMBERS_MAX < CONNECTIONS_MAX);

/// What every connection of edges shares.
pub struct Service {
    /// The cluster's name.
    pub cluster: Name,
    /// This node, under its boot.
    pub node: (NodeId, Boot),
    /// The replica.
    pub ledger: SharedLedger,
    /// The way to the log.
    pub proposer: Proposer,
    /// The way to the issuer's task.
    pub issuer: mpsc::Sender<Input>,
    /// What can be proved of the replica.
    pub confirmation: Confirmation,
    /// The secret behind stored secrets.
    pub pepper: Pepper,
    /// News for every edge.
    pub notices: watch::Receiver<notices::Notice>,
    /// The cluster's id and members, once the replica knows them.
    pub(crate) cluster_info: watch::Receiver<Option<ClusterInfo>>,
    /// The end of the node.
    pub fatal: Fatal,
    /// Counts for metrics.
    pub counts: ServiceCounts,
    /// The connected edges.
    pub(crate) limiter: Mutex<ConnectionLimiter<Connection>>,
    /// Each connection that serves a session, by that session and the connection's number.
    pub(crate) sessions: Mutex<BTreeMap<(SessionId, u64), SessionConnection>>,
    /// The questions to edges that wait for answers.
    pub(crate) inquiries: inquiries::Inquiries,
    /// The checks that edges have answered lately.
    pub(crate) traffic: Mutex<TrafficHistory>,
    /// When each edge of a former cluster has last turned this node down.
    pub(crate) waiting: Mutex<BTreeMap<Name, Mono>>,
}

impl Service {
    /// The protocol version of a session's newest connection, or `None` if it has none.
    pub(crate) fn protocol_of(&self, session: SessionId) -> Option<u16> {
        self.newest_connection(session).map(|it| it.protocol)
    }

    fn newest_connection(&self, session: SessionId) -> Option<SessionConnection> {
        let sessions = self.sessions();
        let newest = sessions
            .range((session, 0)..=(session, u64::MAX))
            .next_back();
        newest.map(|(_, connection)| connection.clone())
    }

    pub(crate) fn traffic(&self) -> MutexGuard<'_, TrafficHistory> {
        self.traffic.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn sessions(&self) -> MutexGuard<'_, BTreeMap<(SessionId, u64), SessionConnection>> {
        self.sessions.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn limiter(&self) -> MutexGuard<'_, ConnectionLimiter<Connection>> {
        self.limiter.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// What the service counts.
#[derive(Debug, Default)]
pub struct ServiceCounts {
    /// Connections of edges now.
    pub connections: AtomicU64,
    /// Connections so far: the number of the newest contact.
    pub contacts: AtomicU64,
    /// Connections closed because of what the edge sent.
    pub violations: AtomicU64,
    /// Reports answered with `Settled`.
    pub reports_settled: AtomicU64,
    /// Reports answered otherwise.
    pub reports_refused: AtomicU64,
    /// Reports and sessions whose outcome was unknown.
    pub unavailable: AtomicU64,
}

/// The boot a connection serves, and the session it belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BoundSession {
    pub(crate) boot: Boot,
    pub(crate) session: SessionId,
}

/// What other connections need to know about one that serves a session.
#[derive(Clone)]
pub(crate) struct SessionConnection {
    boot: Boot,
    protocol: u16,
    /// The queue of its Lease stream.
    lease: Outgoing,
}

/// What an edge did that ends its connection.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ProtocolViolation {
    /// A `Hello` that does not fit.
    #[error("{0}")]
    Hello(String),
    /// Anything else.
    #[error("{0}")]
    Protocol(String),
}

/// Fails if a message has more than `most` bytes.
fn require_size(message: &str, found: usize, most: usize) -> Result<(), ProtocolViolation> {
    if found > most {
        return Err(ProtocolViolation::Protocol(format!(
            "{message} of {found} bytes: expected at most {most}"
        )));
    }
    Ok(())
}

pub(crate) fn count(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}
