//! The connections of edges. They only move messages between QUIC and the task in [`crate::issuer`].
//!
//! A connection has three long-lived framed streams, and its certificate identifies the edge.

pub(crate) mod connection;
pub(crate) mod limiter;
mod waiting_edges;

use crate::base::fatal::Fatal;
use crate::issuer::confirmation::Confirmation;
use crate::issuer::{Directory, Input, Queues};
use crate::machine::SharedLedger;
use crate::raft::members::MEMBERS_MAX;
use limiter::ConnectionLimiter;
use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tollgate_core::base::ids::{Boot, NodeId};
use tollgate_core::base::time::Mono;
use tollgate_core::model::account::Name;
use tollgate_node_core::issuing::handover::{Handover, LEAVE_MS};
use tollgate_wire::quic::{CONNECTIONS_MAX, Connection};

/// Holds the service once this start of the node has its boot number, and `None` until then.
pub(crate) type Serving = watch::Receiver<Option<Arc<Service>>>;

/// How long writing a message may take. An edge that reads nothing for this long is disconnected.
pub const WRITE_DEADLINE: Duration = Duration::from_secs(10);

/// The maximum number of edge connections; `limiter.rs` decides which to close beyond it. Every edge
/// connects to every node, so this also limits the edges of a cluster. It allows for 5,000 edges,
/// plus some that reconnect before their old connection has timed out.
///
/// An idle connection takes 220 KiB, including the edge's side. An edge that keeps requesting units
/// for a thousand accounts and reads slowly, or not at all until [`WRITE_DEADLINE`], fills its
/// queues with 13 MB ([`crate::issuer::outgoing::OUTGOING_LINES_MAX`]).
pub const EDGES_MAX: usize = 5120;

// Dialled and accepted ones of each member count, too.
const _: () = assert!(EDGES_MAX + 2 * MEMBERS_MAX < CONNECTIONS_MAX);

/// What the connections of edges, and the other tasks, know of this boot of the node.
pub(crate) struct Service {
    pub(crate) node: NodeId,
    pub(crate) boot: Boot,
    pub(crate) ledger: SharedLedger,
    /// The queues of the issuer's task.
    pub(crate) inputs: Queues<mpsc::Sender<Input>>,
    pub(crate) confirmation: Arc<Confirmation>,
    pub(crate) handover: watch::Sender<Handover>,
    pub(crate) directory: Arc<Directory>,
    pub(crate) fatal: Fatal,
    /// The number of connections so far, which is also that of the newest.
    pub(crate) contacts: AtomicU64,
    pub(crate) limiter: Mutex<ConnectionLimiter<Connection>>,
    /// When each edge of a former cluster has last turned this node down.
    pub(crate) waiting: Mutex<BTreeMap<Name, Mono>>,
}

impl Service {
    fn limiter(&self) -> MutexGuard<'_, ConnectionLimiter<Connection>> {
        self.limiter.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Gives up all slots. Returns true if other nodes have taken them all, and their pools are back in
    /// the ledger, within [`LEAVE_MS`].
    pub(crate) async fn leave(&self) -> bool {
        let (mut handover, mut winding) = (self.handover.subscribe(), None);
        loop {
            let leaving = async {
                let is_heard = self.inputs.control.send(Input::Leave).await.is_ok();
                is_heard && handover.wait_for(|it| it.has_left).await.is_ok()
            };
            if let Ok(has_left) =
                tokio::time::timeout(Duration::from_millis(LEAVE_MS), leaving).await
            {
                return has_left;
            }
            let reached = handover.borrow().winding;
            if std::mem::replace(&mut winding, reached) == reached {
                return false;
            }
        }
    }
}
