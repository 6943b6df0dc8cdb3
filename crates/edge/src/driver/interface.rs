//! The inputs and outputs of the [`Driver`](super::Driver).

use super::callers::Asker;
use super::calls::ClusterCall;
use super::journal::WriteStep;
use super::seats::Seating;
use crate::api::status::{Left, Status};
use crate::principal::credential::{Hash, PresentedCredential};
use crate::principal::subject::VisitorSlot;
use crate::principal::{Caller, Wants};
use futures_channel::oneshot;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tollgate_core::base::ids::{AskNo, Boot, Incarnation, NodeId, Units};
use tollgate_core::model::account::{AccountId, Name};
use tollgate_core::model::limiter::Counter;
use tollgate_core::model::subject::Named;
use tollgate_core::protocol::buckets::BucketCall;
use tollgate_core::protocol::cluster_info::ClusterInfo;
use tollgate_core::protocol::command::ManyNetworks;
use tollgate_core::protocol::direct_report::DirectReport;
use tollgate_core::protocol::message::{EdgeMessage, NodeMessage};
use tollgate_core::protocol::relay::Relayed;
use tollgate_core::protocol::seats::SeatIntent;

/// A request from a check or a handle to the driver.
pub(crate) enum DriverRequest {
    /// Find the caller of this credential.
    Resolve(Asker),
    /// Reactivate this caller if it is idle. No node is asked, and otherwise there is no reply.
    Reactivate {
        hash: Hash,
        presented: PresentedCredential,
        wake: Option<Wake>,
    },
    /// Give a waiting check the principal of its user or address, in `slot` or through the cache.
    Visit {
        /// The hash of the subject.
        hash: Hash,
        /// The hash of the credential, and the user and address.
        within: (Hash, Named),
        slot: VisitorSlot,
        wake: Wake,
    },
    /// The same for a counter of the plain rate limiter, which has no credential.
    VisitCounter {
        hash: Hash,
        counter: Counter,
        slot: VisitorSlot,
        wake: Wake,
    },
    /// Add a principal to the cache, for the user or address of a check that cannot wait for its issuer.
    Subject {
        /// The hash to store it under.
        hash: Hash,
        /// The hash of the credential, and the user and address.
        within: (Hash, Named),
        cost: Units,
        wake: Option<Wake>,
    },
    /// Claim a seat for a check, or find out its state.
    Seat {
        seating: Seating,
        intent: SeatIntent,
        wake: Option<Wake>,
    },
    /// Lease units for these accounts, whose cells had too few.
    Want { wants: Wants, wake: Option<Wake> },
    /// Get more of this rate or concurrency limit, whose share had too little.
    Share {
        account: AccountId,
        cost: Units,
        wake: Option<Wake>,
    },
    /// Permits of this account were released, and a request is waiting for one.
    Released { account: AccountId },
    /// A check did not use the units that this rate's issuer granted to it.
    Unused { account: AccountId, ask: AskNo },
    /// Ask the issuer what is left of this caller's limits.
    Estimates { caller: Arc<Caller>, wake: Wake },
    /// Move this caller to its next window.
    Window { hash: Hash, wake: Option<Wake> },
    /// Tell the cluster that a key is used from many networks.
    ManyNetworks(ManyNetworks),
    /// Pass a call on to another edge.
    Relay(Box<ClusterCall<Relayed>>),
    /// Send a node the answer to its inquiry.
    Finding(NodeId, Box<Relayed>),
    /// Have the ledger count a report.
    DirectReport(Box<ClusterCall<DirectReport>>),
    /// Wait at a bucket of the plain rate limiter, or refill it.
    Bucket(Box<ClusterCall<BucketCall>>),
    /// Shut down gracefully.
    Close {
        deadline: Duration,
        done: oneshot::Sender<Left>,
    },
}

impl DriverRequest {
    /// Takes the reply channel out of a request that did not fit into the queue.
    pub(crate) fn into_wake(self) -> Option<Wake> {
        match self {
            Self::Resolve(Asker { wake, .. })
            | Self::Reactivate { wake, .. }
            | Self::Subject { wake, .. }
            | Self::Seat { wake, .. }
            | Self::Want { wake, .. }
            | Self::Share { wake, .. }
            | Self::Window { wake, .. } => wake,
            Self::Estimates { wake, .. }
            | Self::Visit { wake, .. }
            | Self::VisitCounter { wake, .. } => Some(wake),
            Self::Released { .. }
            | Self::Unused { .. }
            | Self::ManyNetworks(_)
            | Self::Relay(_)
            | Self::Finding(..)
            | Self::DirectReport(_)
            | Self::Bucket(_)
            | Self::Close { .. } => None,
        }
    }
}

/// If the cache was confirmed within this time, the cluster is reachable. A check that gets no
/// answer is then a sign of overload, not of an outage.
pub(crate) const ANSWERS_MS: u64 = 3000;

/// The driver's reply to a waiting check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DriverReply {
    /// Try again.
    LookAgain,
    /// The rate's issuer has granted the units for this one check.
    Granted(AskNo),
    /// The rate's issuer has refused, and the check may be retried after this many ms. It must not
    /// ask again, because a check that waits beyond `cold_deadline` could fail open.
    TooFast(u64),
    /// The check's source has presented too many wrong credentials, and may retry after this many ms.
    Throttled(u64),
    /// No issuer answered the request for a rate or a permit. The slot may be moving.
    Unanswered,
    /// Too many checks are waiting. The check must be refused, even if its limits fail open.
    Busy,
}

/// The channel for the driver's reply. Dropping it tells the check that there is no answer.
pub(crate) type Wake = oneshot::Sender<DriverReply>;

/// The replies that one part of the driver has for waiting checks, in order.
#[derive(Default)]
pub(super) struct Replies(VecDeque<(Wake, DriverReply)>);

impl Replies {
    /// Queues a reply, unless `wake` is `None` because the check does not wait.
    pub(super) fn push(&mut self, wake: impl Into<Option<Wake>>, reply: DriverReply) {
        self.0.extend(wake.into().map(|wake| (wake, reply)));
    }

    pub(super) fn poll(&mut self) -> Option<Output> {
        let (wake, reply) = self.0.pop_front()?;
        Some(Output::Reply(wake, reply))
    }
}

/// An event on the connection to one node.
#[derive(Debug)]
pub enum LinkEvent {
    /// Both sides have said `Hello`. The connection carries no messages until the driver accepts it.
    Up(Arrival),
    /// The node has sent a message.
    Message(NodeId, NodeMessage),
    /// The connection has failed or ended, for this reason.
    Down(NodeId, String),
}

/// What a node has said in the handshake of a new connection.
#[derive(Clone, Debug)]
pub struct Arrival {
    /// The node.
    pub node: NodeId,
    /// Its boot.
    pub boot: Boot,
    /// The incarnation of its cluster's data.
    pub incarnation: Incarnation,
    /// Its description of the cluster. A node of protocol 1 gives none.
    pub info: Option<ClusterInfo>,
    /// The newest protocol version that both sides speak.
    pub protocol: u16,
}

/// The address of each node that the edge should be connected to.
pub(crate) type NodeAddresses = BTreeMap<NodeId, String>;

/// What the driver wants done with its connections.
#[derive(Debug)]
pub enum LinkOutput {
    /// Keep a connection open to each of these nodes, and to no other.
    Dial(NodeAddresses),
    /// Start to pass messages on the new connection to this node.
    Accept(NodeId),
    /// Close the connection to this node for this reason, and connect again.
    Disconnect(NodeId, String),
    /// Like `Disconnect`, but also tell the node that this edge waits for another cluster.
    Unrelated(NodeId, String),
    /// Refuse the nodes whose certificates have these serial numbers, also on open connections.
    Distrust(BTreeSet<Name>),
    /// Send a message. It may be dropped, because the driver repeats what must arrive.
    Send(NodeId, EdgeMessage),
}

/// What the driver wants done.
pub(crate) enum Output {
    Link(LinkOutput),
    /// Wake a waiting check with this reply.
    Reply(Wake, DriverReply),
    /// Call this, to hand a message from the cluster to the handle or adapter that waits for it.
    Deliver(Box<dyn FnOnce() + Send>),
    /// Write to the journal, and call `handle_written` when that is on disk. There is one write at a
    /// time.
    Write(Vec<WriteStep>),
    /// Publish this status.
    Status(Box<Status>),
    /// The graceful shutdown has ended. Close the connections and the journal, and then send the
    /// result.
    Stopped(oneshot::Sender<Left>, Left),
}
