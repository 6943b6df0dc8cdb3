//! The task's end of the edges' connections, and the [`Directory`] in which the admin API finds them.

use super::inquiries::Inquiries;
use super::metrics::Publisher;
use super::outgoing::Outgoing;
use super::traffic::TrafficHistory;
use crate::base::clock;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tollgate_core::base::ids::{Boot, SessionId};
use tollgate_core::protocol::message::NodeMessage;
use tollgate_node_core::output::{ConnectionId, Stream, Violation};
use tollgate_wire::quic::{CloseCode, Connection};

/// An edge's connection and the queues of its streams.
pub(crate) struct Outlet {
    pub(crate) connection: Connection,
    /// In the order of [`Stream::ALL`].
    pub(crate) streams: [Outgoing; 3],
}

/// What the admin API needs to know about a connection that serves a session.
#[derive(Clone)]
pub(super) struct SessionConnection {
    pub(super) protocol: u16,
    /// The queue of its Lease stream.
    pub(super) lease: Outgoing,
}

/// What other tasks can learn about the connected edges.
pub(crate) struct Directory {
    /// Each connection that serves a session.
    sessions: Mutex<BTreeMap<(SessionId, ConnectionId), SessionConnection>>,
    /// The questions to edges that wait for answers.
    pub(super) inquiries: Inquiries,
    /// The checks that edges have answered lately.
    traffic: Mutex<TrafficHistory>,
    /// The connections that were closed because of what their edge sent.
    pub(crate) violations: AtomicU64,
}

impl Directory {
    pub(crate) fn new(boot: Boot) -> Self {
        Self {
            sessions: Mutex::default(),
            inquiries: Inquiries::new(boot),
            traffic: Mutex::new(TrafficHistory::new(clock::wall())),
            violations: AtomicU64::new(0),
        }
    }

    /// The protocol version of a session's newest connection, or `None` if it has none.
    pub(crate) fn protocol_of(&self, session: SessionId) -> Option<u16> {
        let all = (session, ConnectionId(0))..=(session, ConnectionId(u64::MAX));
        Some(self.sessions().range(all).next_back()?.1.protocol)
    }

    pub(crate) fn traffic(&self) -> MutexGuard<'_, TrafficHistory> {
        self.traffic.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn sessions(
        &self,
    ) -> MutexGuard<'_, BTreeMap<(SessionId, ConnectionId), SessionConnection>> {
        self.sessions.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Closes a connection, and tells the edge why.
    pub(crate) fn close(&self, connection: &Connection, violation: &Violation) {
        self.violations.fetch_add(1, Ordering::Relaxed);
        tracing::warn!(edge = %connection.peer(), %violation, "closing an edge's connection");
        let code = match violation {
            Violation::Hello(_) | Violation::Timeout(_) => CloseCode::Hello,
            Violation::Protocol(_) => CloseCode::Protocol,
        };
        connection.close(code, &violation.to_string());
    }
}

/// The open connections, each with the session that it serves.
pub(super) struct Connections {
    open: BTreeMap<ConnectionId, (Outlet, SessionId)>,
    directory: Arc<Directory>,
}

impl Connections {
    pub(super) fn new(directory: Arc<Directory>) -> Self {
        Self {
            open: BTreeMap::new(),
            directory,
        }
    }

    pub(super) fn insert(&mut self, id: ConnectionId, outlet: Outlet) {
        self.open.insert(id, (outlet, SessionId(0)));
    }

    pub(super) fn remove(&mut self, id: ConnectionId) -> Option<Outlet> {
        let (outlet, session) = self.open.remove(&id)?;
        self.directory.sessions().remove(&(session, id));
        Some(outlet)
    }

    pub(super) fn bind(&mut self, id: ConnectionId, session: SessionId, protocol: u16) {
        if let Some((outlet, before)) = self.open.get_mut(&id) {
            let lease = outlet.streams[Stream::Lease as usize].clone();
            let mut sessions = self.directory.sessions();
            sessions.remove(&(std::mem::replace(before, session), id));
            sessions.insert((session, id), SessionConnection { protocol, lease });
        }
    }

    pub(super) fn round_trip_ms(&self, id: ConnectionId) -> u64 {
        let round_trip = self.open.get(&id).map(|(it, _)| it.connection.round_trip());
        u64::try_from(round_trip.unwrap_or_default().as_millis()).unwrap_or(u64::MAX)
    }

    pub(super) fn send(
        &self,
        id: ConnectionId,
        stream: Stream,
        message: NodeMessage,
        counts: &mut Publisher,
    ) {
        use NodeMessage as M;
        let count = match message {
            M::Lease(_) | M::Recall(_) | M::Resolve(_) | M::ResolveWithShares(..) => {
                &mut counts.dropped
            }
            M::Standing(_) | M::Shares(_) | M::Estimates(_) | M::NoRoom(_) | M::Buckets(_) => {
                &mut counts.dropped
            }
            _ => &mut counts.unavailable,
        };
        let queue = self
            .open
            .get(&id)
            .map(|(it, _)| &it.streams[stream as usize]);
        *count += u64::from(!queue.is_some_and(|queue| queue.try_send(message)));
    }

    pub(super) fn announce(&mut self, id: ConnectionId, message: NodeMessage) {
        let queue = self
            .open
            .get(&id)
            .map(|(it, _)| &it.streams[Stream::Control as usize]);
        if queue.is_some_and(|queue| !queue.announce(message)) {
            let why = "the edge reads its Control stream too slowly".to_owned();
            self.close(id, &Violation::Protocol(why));
        }
    }

    pub(super) fn close(&mut self, id: ConnectionId, violation: &Violation) {
        if let Some(outlet) = self.remove(id) {
            self.directory.close(&outlet.connection, violation);
        }
    }
}
