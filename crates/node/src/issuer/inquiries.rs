//! Asks the connected edges what only they know, on behalf of the admin API.
//!
//! Every edge is connected to every node, so any node can ask them all. Nothing is repeated or stored.

use super::connections::{Directory, SessionConnection};
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};
use tollgate_core::base::ids::{Boot, SessionId};
use tollgate_core::base::tagged::Tagged;
use tollgate_core::protocol::inquiry::{Finding, Inquiry, NODE};
use tollgate_core::protocol::message::NodeMessage;
use tollgate_core::protocol::relay::{RelayBody, Relayed};

/// How long an edge may take to answer.
const ANSWER_WAIT: Duration = Duration::from_secs(2);
/// How many edges are tried for a question that any of them can answer.
const TRIED_MAX: usize = 3;

/// The inquiries that wait for answers. There is at most one for each running HTTP request.
pub(super) struct Inquiries(Mutex<OpenInquiries>);

struct OpenInquiries {
    last: u64,
    /// By the number of the inquiry, the edges that have yet to answer it and where their answers go.
    awaited: BTreeMap<u64, BTreeMap<SessionId, mpsc::Sender<Finding>>>,
}

impl Inquiries {
    pub(super) fn new(boot: Boot) -> Self {
        // The boot keeps a late answer to an earlier start of this node from matching.
        let (last, awaited) = (boot.0 << 32, BTreeMap::new());
        Self(Mutex::new(OpenInquiries { last, awaited }))
    }

    fn open(&self) -> MutexGuard<'_, OpenInquiries> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Passes an answer on, unless it is late or was not asked for.
    pub(super) fn take(&self, from: SessionId, call: u64, finding: Finding) {
        if let Some(asker) = self
            .open()
            .awaited
            .get_mut(&call)
            .and_then(|edges| edges.remove(&from))
        {
            drop(asker.try_send(finding));
        }
    }
}

/// Closes an inquiry when it is dropped.
struct Asking<'a>(&'a Inquiries, u64);

impl Drop for Asking<'_> {
    fn drop(&mut self) {
        self.0.open().awaited.remove(&self.1);
    }
}

impl Directory {
    /// Asks every edge, and passes each answer to `take`. Returns the number of connected edges.
    pub(crate) async fn ask_all_edges(
        &self,
        inquiry: &Inquiry,
        take: impl FnMut(Finding),
    ) -> usize {
        let (connected, edges) = self.edges_to_ask(inquiry);
        self.ask_edges(&edges, inquiry, take).await;
        connected
    }

    /// Asks one edge after another until one answers.
    pub(crate) async fn ask_any_edge(&self, inquiry: &Inquiry) -> Option<Finding> {
        let ((_, edges), mut found) = (self.edges_to_ask(inquiry), None);
        for edge in edges.chunks(1).take(TRIED_MAX) {
            self.ask_edges(edge, inquiry, |finding| found = Some(finding))
                .await;
            if found.is_some() {
                break;
            }
        }
        found
    }

    /// The number of connected edges, and the newest connection of each that understands the inquiry.
    fn edges_to_ask(&self, inquiry: &Inquiry) -> (usize, Vec<(SessionId, SessionConnection)>) {
        let sessions = self.sessions();
        // A fenced edge is bound to session 0.
        let open = sessions
            .iter()
            .filter(|((session, _), _)| *session != SessionId(0));
        let newest = BTreeMap::from_iter(open.map(|((session, _), it)| (*session, it.clone())));
        (
            newest.len(),
            newest
                .into_iter()
                .filter(|(_, it)| it.protocol >= inquiry.edge_protocol())
                .collect(),
        )
    }

    async fn ask_edges(
        &self,
        edges: &[(SessionId, SessionConnection)],
        inquiry: &Inquiry,
        mut take: impl FnMut(Finding),
    ) {
        let (asker, mut answers) = mpsc::channel(edges.len().max(1));
        let asking = {
            let mut open = self.inquiries.open();
            open.last = open.last.wrapping_add(1);
            let call = open.last;
            open.awaited.insert(
                call,
                edges
                    .iter()
                    .map(move |(session, _)| (*session, asker.clone()))
                    .collect(),
            );
            Asking(&self.inquiries, call)
        };
        for (_, edge) in edges {
            let (peer, call, body) = (NODE, asking.1, RelayBody::Inquiry(inquiry.clone()));
            // An edge whose queue is full counts as one that has not answered.
            let _ = edge
                .lease
                .try_send(NodeMessage::Relay(Tagged(Relayed { peer, call, body })));
        }
        let deadline = Instant::now() + ANSWER_WAIT;
        while let Ok(Some(finding)) = timeout_at(deadline, answers.recv()).await {
            take(finding);
        }
    }
}
