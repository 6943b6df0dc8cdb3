//! Implements openraft's network traits on a [`Transport`]. Votes and heartbeats have priority over
//! log entries, and snapshots come last.
//!
//! The transport owns the connections. A client is cheap to create, which matters because openraft
//! creates one for every vote.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use openraft::errors::{
    NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable,
};
use openraft::network::{Backoff, RPCOption};
use openraft::{BasicNode, OptionalSend, RPCTypes, RaftNetworkFactory, RaftNetworkV2};
use tollgate_wire::frame::Class;

use super::message::{self, RaftAnswer, RaftCall, SnapshotAnswer, SnapshotStart};
use super::transport::{CallError, Peer, Transport};
use crate::raft_types::{
    AppendRequest, AppendResponse, SnapshotResponse, TransferRequest, TransferResponse, TypeConfig,
    Vote, VoteRequest, VoteResponse,
};
use crate::storage::{Snapshot, SnapshotFile};

/// The timeout for an append with entries, which waits for the peer's disk. openraft would allow
/// only one heartbeat interval, and would keep resending the same entries to a slow disk.
const APPEND_DEADLINE: Duration = Duration::from_secs(2);

/// How much earlier than openraft a call times out, so that the failure is seen and logged here.
const DEADLINE_MARGIN: Duration = Duration::from_millis(5);

/// The delays between attempts to reach a peer. The last one repeats.
const BACKOFF_MS: [u64; 4] = [20, 50, 100, 200];

/// Makes clients for one node.
#[derive(Clone)]
pub(crate) struct Factory {
    pub(crate) own: u64,
    pub(crate) transport: Arc<dyn Transport>,
}

/// A client for one peer.
pub(crate) struct PeerClient {
    own: u64,
    peer: Peer,
    class: Class,
    transport: Arc<dyn Transport>,
    /// Heartbeats that failed since the last that did not.
    missed: u64,
}

impl Factory {
    fn client(&self, target: u64, node: &BasicNode, class: Class) -> PeerClient {
        PeerClient {
            own: self.own,
            peer: Peer {
                node: target,
                address: node.addr.clone(),
            },
            class,
            transport: self.transport.clone(),
            missed: 0,
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for Factory {
    type Network = PeerClient;

    async fn new_client(&mut self, target: u64, node: &BasicNode) -> PeerClient {
        self.client(target, node, Class::Append)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &BasicNode) -> PeerClient {
        self.client(target, node, Class::Control)
    }
}

type CallResult<T> = Result<T, RPCError<TypeConfig>>;

impl PeerClient {
    /// Logs when a peer stops responding and when it returns. openraft would log every failed
    /// heartbeat.
    fn note_heartbeat(&mut self, called: &CallResult<RaftAnswer>) {
        let (node, missed) = (self.peer.node, self.missed);
        self.missed = if called.is_ok() { 0 } else { missed + 1 };
        match (called, missed) {
            (Err(error), 0) => tracing::warn!(
                node, %error,
                "a node is not responding to heartbeats"
            ),
            (Ok(_), 1..) => {
                tracing::info!(node, missed, "a node is responding to heartbeats again");
            }
            _ => {}
        }
    }

    async fn call(
        &self,
        class: Class,
        kind: RPCTypes,
        call: &RaftCall,
        deadline: Duration,
    ) -> CallResult<RaftAnswer> {
        let payload = message::encode(call).map_err(NetworkError::from_string)?;
        let called = self
            .transport
            .call(&self.peer, class, payload, deadline)
            .await;
        let answer = called.map_err(|error| match error {
            CallError::Unreachable(words) => RPCError::Unreachable(Unreachable::from_string(words)),
            CallError::Broken(words) => RPCError::Network(NetworkError::from_string(words)),
            CallError::Deadline(timeout) => RPCError::Timeout(Timeout {
                action: kind,
                id: self.own,
                target: self.peer.node,
                timeout,
            }),
        })?;
        match message::decode(&answer).map_err(NetworkError::from_string)? {
            RaftAnswer::Failed(words) => Err(Unreachable::from_string(words).into()),
            answer => Ok(answer),
        }
    }
}

/// Gives a call nearly all the time that openraft allows, because a late answer counts as none.
fn deadline_of(option: &RPCOption) -> Duration {
    option.hard_ttl().saturating_sub(DEADLINE_MARGIN)
}

fn unexpected(answer: &RaftAnswer) -> RPCError<TypeConfig> {
    let words = format!("the response does not match the request: {answer:?}");
    NetworkError::from_string(words).into()
}

impl RaftNetworkV2<TypeConfig> for PeerClient {
    type SnapshotData = SnapshotFile;

    async fn append_entries(
        &mut self,
        rpc: AppendRequest,
        option: RPCOption,
    ) -> CallResult<AppendResponse> {
        let deadline = if rpc.entries.is_empty() {
            deadline_of(&option)
        } else {
            APPEND_DEADLINE
        };
        let call = RaftCall::Append(rpc);
        let called = self
            .call(self.class, RPCTypes::AppendEntries, &call, deadline)
            .await;
        if self.class == Class::Control {
            self.note_heartbeat(&called);
        }
        match called? {
            RaftAnswer::Append(response) => Ok(response),
            other => Err(unexpected(&other)),
        }
    }

    async fn vote(&mut self, rpc: VoteRequest, option: RPCOption) -> CallResult<VoteResponse> {
        let call = RaftCall::Vote(rpc);
        match self
            .call(Class::Control, RPCTypes::Vote, &call, deadline_of(&option))
            .await?
        {
            RaftAnswer::Vote(response) => Ok(response),
            other => Err(unexpected(&other)),
        }
    }

    async fn pre_vote(&mut self, rpc: VoteRequest, option: RPCOption) -> CallResult<VoteResponse> {
        let call = RaftCall::PreVote(rpc);
        match self
            .call(Class::Control, RPCTypes::Vote, &call, deadline_of(&option))
            .await?
        {
            RaftAnswer::Vote(response) => Ok(response),
            other => Err(unexpected(&other)),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse, StreamingError<TypeConfig>> {
        let bytes = snapshot.snapshot.bytes();
        let start = SnapshotStart {
            vote,
            meta: snapshot.meta,
            bytes,
        };
        let start = message::encode(&start).map_err(NetworkError::from_string)?;
        let deadline = option.soft_ttl();
        let sending = self
            .transport
            .send_snapshot(&self.peer, start, snapshot.snapshot, deadline);
        let answer = tokio::select! {
            closed = cancel => return Err(closed.into()),
            sent = sending => sent.map_err(|error| match error {
                CallError::Unreachable(words) => {
                    StreamingError::Unreachable(Unreachable::from_string(words))
                }
                CallError::Broken(words) => NetworkError::from_string(words).into(),
                CallError::Deadline(timeout) => StreamingError::Timeout(Timeout {
                    action: RPCTypes::InstallSnapshot,
                    id: self.own,
                    target: self.peer.node,
                    timeout,
                }),
            })?,
        };
        match message::decode(&answer).map_err(NetworkError::from_string)? {
            SnapshotAnswer::Done(response) => Ok(response),
            SnapshotAnswer::Failed(words) => Err(Unreachable::from_string(words).into()),
        }
    }

    async fn transfer_leader(
        &mut self,
        req: TransferRequest,
        option: RPCOption,
    ) -> CallResult<TransferResponse> {
        let call = RaftCall::TransferLeader(req);
        match self
            .call(
                Class::Control,
                RPCTypes::TransferLeader,
                &call,
                deadline_of(&option),
            )
            .await?
        {
            RaftAnswer::TransferLeader(response) => Ok(response),
            other => Err(unexpected(&other)),
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        let last = BACKOFF_MS[BACKOFF_MS.len() - 1];
        let waits = BACKOFF_MS.into_iter().chain(std::iter::repeat(last));
        Some(Backoff::new(waits.map(Duration::from_millis)))
    }
}
