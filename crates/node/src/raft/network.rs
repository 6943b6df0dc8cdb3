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

use super::compaction::SentSnapshots;
use super::message::{
    self, AppendRange, RaftAnswer, RaftCall, SnapshotAnswer, SnapshotStart, VoteCall,
};
use super::reachability::{CallPurpose, Reachability};
use super::settings::RaftSettings;
use super::transport::{CallError, Peer, Transport};
use crate::raft_types::{
    AppendRequest, AppendResult, SnapshotResponse, TransferRequest, TransferResponse, TypeConfig,
    Vote, VoteRequest, VoteResponse,
};
use crate::storage::{Snapshot, SnapshotFile};

/// The timeout for an append with entries, which waits for the peer's disk. openraft would allow
/// only one heartbeat interval, and would keep resending the same entries to a slow disk.
const APPEND_DEADLINE: Duration = Duration::from_secs(2);

/// The transfer of a snapshot fails if the peer takes none of it for this long.
pub(super) const SNAPSHOT_STALL_MAX: Duration = Duration::from_secs(30);

/// The delays between attempts to reach a peer. The last one repeats.
const BACKOFF_MS: [u64; 4] = [20, 50, 100, 200];

/// Makes clients for one node.
#[derive(Clone)]
pub(crate) struct Factory {
    own: u64,
    /// The timeout for heartbeats and votes. It is as long as a leader's lease, because a later answer
    /// could not extend that.
    control_deadline: Duration,
    transport: Arc<dyn Transport>,
    sent: SentSnapshots,
    reachability: Reachability,
}

/// A client for one peer.
pub(crate) struct PeerClient {
    own: u64,
    peer: Peer,
    class: Class,
    control_deadline: Duration,
    transport: Arc<dyn Transport>,
    sent: SentSnapshots,
    reachability: Reachability,
}

impl Factory {
    pub(super) fn new(
        own: u64,
        settings: &RaftSettings,
        transport: Arc<dyn Transport>,
        sent: SentSnapshots,
    ) -> Self {
        Self {
            own,
            control_deadline: Duration::from_millis(settings.election_max_ms),
            transport,
            sent,
            reachability: Reachability::default(),
        }
    }

    fn client(&self, target: u64, node: &BasicNode, class: Class) -> PeerClient {
        PeerClient {
            own: self.own,
            peer: Peer {
                node: target,
                address: node.addr.clone(),
            },
            class,
            control_deadline: self.control_deadline,
            transport: self.transport.clone(),
            sent: self.sent.clone(),
            reachability: self.reachability.clone(),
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
    async fn call(
        &self,
        class: Class,
        kind: RPCTypes,
        call: &RaftCall,
        deadline: Duration,
    ) -> CallResult<RaftAnswer> {
        let payload = message::encode(call).map_err(NetworkError::from_string)?;
        let called = self.transport.call(&self.peer, class, payload, deadline);
        let result = self
            .decode(kind, called.await)
            .and_then(|answer| match answer {
                RaftAnswer::Failed(words) => Err(Unreachable::from_string(words).into()),
                answer => Ok(answer),
            });
        let purpose = match (call, class) {
            (RaftCall::Append(_), Class::Control) => CallPurpose::Heartbeat,
            (RaftCall::Append(_), _) => CallPurpose::Replication,
            _ => CallPurpose::Election,
        };
        self.reachability.note(self.peer.node, purpose, &result);
        result
    }

    async fn ask_for_vote(&self, call: RaftCall) -> CallResult<VoteResponse> {
        let called = self.call(Class::Control, RPCTypes::Vote, &call, self.control_deadline);
        match called.await? {
            RaftAnswer::Vote(response) => Ok(response),
            other => Err(unexpected(&other)),
        }
    }

    fn decode<T: serde::de::DeserializeOwned>(
        &self,
        kind: RPCTypes,
        called: Result<Vec<u8>, CallError>,
    ) -> CallResult<T> {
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
        Ok(message::decode(&answer).map_err(NetworkError::from_string)?)
    }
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
        _: RPCOption,
    ) -> CallResult<AppendResult> {
        let deadline = if rpc.entries.is_empty() {
            self.control_deadline
        } else {
            APPEND_DEADLINE
        };
        let range = AppendRange::of(&rpc);
        let call = RaftCall::Append(rpc);
        let answer = self
            .call(self.class, RPCTypes::AppendEntries, &call, deadline)
            .await?;
        let result = match &answer {
            RaftAnswer::Append(appended) => appended.to_result(range),
            _ => None,
        };
        result.ok_or_else(|| unexpected(&answer))
    }

    async fn vote(&mut self, rpc: VoteRequest, _: RPCOption) -> CallResult<VoteResponse> {
        self.ask_for_vote(RaftCall::Vote(VoteCall::new(&rpc))).await
    }

    async fn pre_vote(&mut self, rpc: VoteRequest, _: RPCOption) -> CallResult<VoteResponse> {
        self.ask_for_vote(RaftCall::PreVote(VoteCall::new(&rpc)))
            .await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse, StreamingError<TypeConfig>> {
        let index = snapshot.meta.last_log_id.map_or(0, |id| id.index);
        let note_installed = self.sent.begin(self.peer.node, index);
        let bytes = snapshot.snapshot.bytes();
        let start = SnapshotStart {
            vote,
            meta: snapshot.meta,
            bytes,
        };
        let start = message::encode(&start).map_err(NetworkError::from_string)?;
        let sending =
            self.transport
                .send_snapshot(&self.peer, start, snapshot.snapshot, SNAPSHOT_STALL_MAX);
        let answer = tokio::select! {
            closed = cancel => return Err(closed.into()),
            sent = sending => self.decode(RPCTypes::InstallSnapshot, sent),
        };
        let result = answer.and_then(|answer| match answer {
            SnapshotAnswer::Done(response) => Ok(response),
            SnapshotAnswer::Failed(words) => Err(Unreachable::from_string(words).into()),
        });
        self.reachability
            .note(self.peer.node, CallPurpose::Replication, &result);
        Ok(result.inspect(|_| note_installed())?)
    }

    async fn transfer_leader(
        &mut self,
        req: TransferRequest,
        _: RPCOption,
    ) -> CallResult<TransferResponse> {
        let call = RaftCall::TransferLeader(req);
        match self
            .call(
                Class::Control,
                RPCTypes::TransferLeader,
                &call,
                self.control_deadline,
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
