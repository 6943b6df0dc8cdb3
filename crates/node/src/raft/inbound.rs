//! Handles calls from other nodes. Raft messages go to openraft, forwarded commands to the
//! proposer, and confirmation requests to a hook. The calling side is [`super::quic`].
//!
//! A node may speak only for itself, so an append or vote is rejected if it names a different node
//! than the peer's certificate. Appends on one stream are handled in order, and all other calls
//! concurrently.

use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use openraft::ReadPolicy;
use openraft::async_runtime::WatchReceiver;
use serde_bytes::ByteBuf;
use tokio::sync::{Notify, watch};
use tollgate_core::base::ids::NodeId;
use tollgate_wire::frame::{COALESCE_MAX, Class};
use tollgate_wire::quic::{Accepted, CloseCode, Connection, Framed};

use super::Raft;
use super::message::{
    self, AppendAnswer, AppendRange, RaftAnswer, RaftCall, SnapshotAnswer, SnapshotStart,
};
use super::network::SNAPSHOT_STALL_MAX;
use super::node::RaftHooks;
use super::progress::IncomingSnapshot;
use super::proposer::ProposalQueue;
use super::quic::{NUMBER_BYTES, SNAPSHOT_PIECE_BYTES, take_number};
use crate::raft::consensus::{OnConfirm, Transfer};
use crate::raft_types::{AppendRequest, Vote};
use crate::storage::{Snapshot, SnapshotFile, StoreError};

/// How many calls of one stream are handled at once. Further calls wait in the stream.
pub(crate) const ANSWERING_MAX: usize = 256;

/// How long a ReadIndex may take: several heartbeats.
pub(crate) const READ_INDEX_DEADLINE: Duration = Duration::from_secs(1);

/// Largest snapshot that is taken in, in bytes.
pub(crate) const SNAPSHOT_BYTES_MAX: u64 = 1 << 40;

/// Gives the names under which snapshots are received.
pub(crate) type IncomingPath = Arc<dyn Fn() -> PathBuf + Send + Sync>;

/// One node's answers. Clones share the same state.
#[derive(Clone)]
pub struct Inbound {
    pub(crate) raft: Raft,
    pub(crate) queue: ProposalQueue,
    pub(crate) hooks: RaftHooks,
    pub(crate) incoming: IncomingPath,
    pub(crate) transfer: watch::Sender<Transfer>,
    /// See [`super::heartbeat`].
    pub(crate) beats: Arc<Notify>,
}

impl Inbound {
    /// Serves an admitted connection of another node until it closes.
    pub async fn serve(&self, connection: Connection) {
        self.serve_answering(connection, None).await;
    }

    /// As [`Self::serve`]; `on_question` answers single requests, which are none of Raft's.
    pub async fn serve_answering(&self, connection: Connection, on_question: Option<OnConfirm>) {
        let Some(NodeId(peer)) = connection.peer().node_id() else {
            connection.close(CloseCode::Role, "only nodes may use this protocol");
            return;
        };
        // Every task below ends with its stream, and every stream with the connection.
        while let Ok(opening) = connection.accept().await {
            let (inbound, connection) = (self.clone(), connection.clone());
            let on_question = on_question.clone();
            tokio::spawn(async move {
                let result = match opening.identify().await {
                    Ok(Accepted::Framed(Class::Snapshot, framed)) => {
                        inbound.receive_snapshot(peer, framed).await
                    }
                    Ok(Accepted::Framed(class, framed)) => {
                        inbound.serve_lane(peer, class, framed).await
                    }
                    Ok(Accepted::Request(question)) => match on_question {
                        Some(answer) => {
                            let answer = answer(NodeId(peer), question.payload());
                            question.answer(&answer).await.map_err(|e| e.to_string())
                        }
                        None => Err("this protocol does not support single requests".to_owned()),
                    },
                    Err(error) => Err(error.to_string()),
                };
                if let Err(words) = result {
                    tracing::debug!(peer, words, "a stream from another node failed");
                    if connection.close_reason().is_none() && words.starts_with("protocol") {
                        connection.close(CloseCode::Protocol, &words);
                    }
                }
            });
        }
    }

    async fn serve_lane(&self, peer: u64, class: Class, framed: Framed) -> Result<(), String> {
        let Framed {
            mut writer,
            mut reader,
        } = framed;
        let limit = if class == Class::Append {
            1
        } else {
            ANSWERING_MAX
        };
        let mut answering: FuturesUnordered<BoxFuture<'static, (u64, Vec<u8>)>> =
            FuturesUnordered::new();
        loop {
            let pending = writer.pending();
            let room = answering.len() < limit && pending < COALESCE_MAX;
            tokio::select! {
                frame = reader.next(), if room => {
                    let Some(frame) = frame.map_err(|error| error.to_string())? else {
                        return Ok(());
                    };
                    let Some((number, body)) = take_number(frame) else {
                        return Err("protocol: a call without a number".into());
                    };
                    let answer = self.handle(peer, class, body);
                    answering.push(Box::pin(async move { (number, answer.await) }));
                }
                Some((number, answer)) = answering.next(), if pending < COALESCE_MAX => {
                    let mut payload = Vec::with_capacity(NUMBER_BYTES + answer.len());
                    payload.extend_from_slice(&number.to_le_bytes());
                    payload.extend_from_slice(&answer);
                    writer.push(&payload).map_err(|error| error.to_string())?;
                }
                flushed = writer.flush(), if pending > 0 => {
                    flushed.map_err(|error| error.to_string())?;
                }
            }
        }
    }

    /// Starts handling one call. Forwarded commands are queued before this returns, so they keep
    /// their order.
    pub fn handle(&self, peer: u64, class: Class, payload: &[u8]) -> BoxFuture<'static, Vec<u8>> {
        let answer: BoxFuture<'static, RaftAnswer> = match message::decode::<RaftCall>(payload) {
            Err(words) => Box::pin(std::future::ready(RaftAnswer::Failed(words))),
            Ok(call) => match refuse(&call, peer, class) {
                Some(words) => {
                    tracing::warn!(peer, words, "rejected a call from another node");
                    Box::pin(std::future::ready(RaftAnswer::Failed(words)))
                }
                None => self.begin(peer, call),
            },
        };
        Box::pin(async move {
            let failed = |words| message::encode(&RaftAnswer::Failed(words)).unwrap_or_default();
            message::encode(&answer.await).unwrap_or_else(failed)
        })
    }

    fn begin(&self, peer: u64, call: RaftCall) -> BoxFuture<'static, RaftAnswer> {
        let raft = self.raft.clone();
        fn answer<T, E: std::fmt::Display>(
            result: Result<T, E>,
            wrap: fn(T) -> RaftAnswer,
        ) -> RaftAnswer {
            result.map_or_else(|error| RaftAnswer::Failed(error.to_string()), wrap)
        }
        match call {
            RaftCall::Append(request) => {
                let range = AppendRange::of(&request);
                Box::pin(async move {
                    let appended = raft.append_entries(request).await;
                    let appended = appended.map(|result| AppendAnswer::new(&result, range));
                    answer(appended, RaftAnswer::Append)
                })
            }
            RaftCall::Vote(call) => {
                let request = call.to_request(self.own_vote());
                Box::pin(async move { answer(raft.vote(request).await, RaftAnswer::Vote) })
            }
            RaftCall::PreVote(call) => {
                let request = call.to_request(self.own_vote());
                Box::pin(async move { answer(raft.pre_vote(request).await, RaftAnswer::Vote) })
            }
            RaftCall::TransferLeader(request) => Box::pin(async move {
                answer(
                    raft.handle_transfer_leader(request).await,
                    RaftAnswer::TransferLeader,
                )
            }),
            RaftCall::Confirm(question) => {
                let inbound = self.clone();
                Box::pin(async move {
                    match inbound.confirm(NodeId(peer), &question).await {
                        Ok((index, said)) => RaftAnswer::Confirmed(index, ByteBuf::from(said)),
                        Err(words) => RaftAnswer::Failed(words),
                    }
                })
            }
            RaftCall::Forward(commands) => {
                let fates = self.queue.take_forwarded(commands);
                Box::pin(async move { RaftAnswer::Forwarded(fates.await) })
            }
        }
    }

    fn own_vote(&self) -> Vote {
        self.raft.metrics().borrow_watched().vote
    }

    /// Performs a ReadIndex and then calls the hook, so that only a node that is still the leader
    /// acts on the request.
    pub(crate) async fn confirm(
        &self,
        from: NodeId,
        question: &[u8],
    ) -> Result<(u64, Vec<u8>), String> {
        if self.raft.is_leader() {
            self.beats.notify_one();
        }
        let proved = self.raft.get_read_log_id(ReadPolicy::ReadIndex);
        let (read, _) = tokio::time::timeout(READ_INDEX_DEADLINE, proved)
            .await
            .map_err(|_| format!("no quorum within {READ_INDEX_DEADLINE:?}"))?
            .map_err(|error| error.to_string())?;
        Ok((read.log_id().index, (self.hooks.on_confirm)(from, question)))
    }

    async fn receive_snapshot(&self, peer: u64, framed: Framed) -> Result<(), String> {
        let Framed {
            mut writer,
            mut reader,
        } = framed;
        let first = reader.next().await.map_err(|error| error.to_string())?;
        let start: SnapshotStart = message::decode(first.ok_or("the snapshot did not arrive")?)
            .map_err(|w| format!("protocol: {w}"))?;
        if let Some(words) = refuse_vote(&start.vote, peer) {
            return Err(words);
        }
        if start.bytes > SNAPSHOT_BYTES_MAX {
            return Err(format!("protocol: a snapshot of {} bytes", start.bytes));
        }
        let mut progress = IncomingSnapshot::begin(Instant::now(), start.bytes, &self.transfer);
        tracing::info!(
            from = peer,
            bytes = start.bytes,
            "started receiving a snapshot"
        );
        let path = (self.incoming)();
        let mut part = PartialSnapshot::create(path).map_err(|error| error.to_string())?;
        loop {
            let piece = tokio::time::timeout(SNAPSHOT_STALL_MAX, reader.next())
                .await
                .map_err(|_| "the snapshot transfer stalled".to_owned())?
                .map_err(|error| error.to_string())?
                .ok_or("the snapshot transfer ended early")?;
            if piece.is_empty() {
                break;
            }
            if piece.len() > SNAPSHOT_PIECE_BYTES || part.bytes + piece.len() as u64 > start.bytes {
                return Err("protocol: a snapshot longer than announced".into());
            }
            part = part
                .write(piece.to_vec())
                .await
                .map_err(|error| error.to_string())?;
            if let Some(percent) = progress.at(Instant::now(), part.bytes) {
                tracing::info!(from = peer, percent, "receiving a snapshot");
            }
        }
        let installed = self.install(part, start).await;
        let took = progress.end(Instant::now());
        tracing::info!(
            from = peer,
            ?took,
            installed = installed.is_ok(),
            "finished receiving a snapshot"
        );
        let answer = match installed {
            Ok(response) => SnapshotAnswer::Done(response),
            Err(words) => SnapshotAnswer::Failed(words),
        };
        let answer = message::encode(&answer)?;
        writer.push(&answer).map_err(|error| error.to_string())?;
        writer.flush().await.map_err(|error| error.to_string())?;
        if writer.into_inner().finish() {
            Ok(())
        } else {
            Err("the peer disconnected".into())
        }
    }

    async fn install(
        &self,
        part: PartialSnapshot,
        start: SnapshotStart,
    ) -> Result<crate::raft_types::SnapshotResponse, String> {
        if part.bytes != start.bytes {
            return Err(format!("{} of {} bytes arrived", part.bytes, start.bytes));
        }
        let path = part.path.clone();
        let file = part.finish().map_err(|error| error.to_string())?;
        let snapshot = Snapshot {
            meta: start.meta,
            snapshot: file,
        };
        let answered = self.raft.install_full_snapshot(start.vote, snapshot).await;
        // If Raft has stopped, storage may still be using the file. The next start removes it.
        let response = answered.map_err(|error| error.to_string())?;
        // An installed snapshot has been renamed by now. If the file is still here, Raft did not
        // need it because it is up to date or knows a newer leader.
        drop(tokio::task::spawn_blocking(|| std::fs::remove_file(path)).await);
        Ok(response)
    }
}

/// A snapshot file that is being received; removed unless it was finished.
struct PartialSnapshot {
    path: PathBuf,
    file: Option<std::fs::File>,
    bytes: u64,
    finished: bool,
}

impl PartialSnapshot {
    fn create(path: PathBuf) -> std::io::Result<Self> {
        let file = Some(std::fs::File::create(&path)?);
        Ok(Self {
            path,
            file,
            bytes: 0,
            finished: false,
        })
    }

    async fn write(mut self, piece: Vec<u8>) -> std::io::Result<Self> {
        tokio::task::spawn_blocking(move || {
            if let Some(file) = &mut self.file {
                file.write_all(&piece)?;
            }
            self.bytes += piece.len() as u64;
            Ok(self)
        })
        .await
        .map_err(std::io::Error::other)?
    }

    /// Hands the file over; storage verifies and syncs it before it counts.
    fn finish(mut self) -> Result<SnapshotFile, StoreError> {
        self.file = None;
        let file = SnapshotFile::open(&self.path)?;
        self.finished = true;
        Ok(file)
    }
}

impl Drop for PartialSnapshot {
    fn drop(&mut self) {
        if !self.finished {
            // The next start removes what is left of it.
            drop(std::fs::remove_file(&self.path));
        }
    }
}

fn refuse_vote(vote: &Vote, peer: u64) -> Option<String> {
    let named = vote.leader_id.voted_for;
    (named != peer).then(|| format!("protocol: node {peer} sent a message as node {named}"))
}

/// Rejects an append whose commit is from a later term than its leader's.
///
/// A leader of release 0.2.0 or 0.3.0 can send one if its replication task stalls while it is deposed
/// and elected again. The follower would then apply entries of the old term that were never
/// committed. This check is needed for as long as those releases can be upgraded without stopping.
fn refuse_later_commit(request: &AppendRequest) -> Option<String> {
    let term = request.vote.leader_id.term;
    let committed = request.leader_commit?.committed_leader_id().term;
    (committed > term)
        .then(|| format!("the leader of term {term} sent a commit of the later term {committed}"))
}

/// Why a call may not come from this peer or on this stream.
fn refuse(call: &RaftCall, peer: u64, class: Class) -> Option<String> {
    let fits = match call {
        RaftCall::Append(_) => matches!(class, Class::Append | Class::Control),
        RaftCall::Forward(_) => class == Class::Forward,
        RaftCall::Vote(_)
        | RaftCall::PreVote(_)
        | RaftCall::TransferLeader(_)
        | RaftCall::Confirm(_) => class == Class::Control,
    };
    if !fits {
        return Some(format!(
            "protocol: a call of another class on a {class:?} stream"
        ));
    }
    match call {
        RaftCall::Append(request) => {
            refuse_vote(&request.vote, peer).or_else(|| refuse_later_commit(request))
        }
        RaftCall::Vote(request) | RaftCall::PreVote(request) => refuse_vote(&request.vote, peer),
        RaftCall::TransferLeader(request) => refuse_vote(request.from_leader(), peer),
        RaftCall::Confirm(_) | RaftCall::Forward(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft_types::LogId;

    #[test]
    fn an_append_with_a_commit_of_a_later_term_is_rejected() {
        let refusal = |committed_term: Option<u64>| {
            let request = AppendRequest {
                vote: Vote::new_committed(3, 1),
                prev_log_id: None,
                entries: Vec::new(),
                leader_commit: committed_term.map(|term| LogId::new_term_index(term, 9)),
            };
            refuse(&RaftCall::Append(request), 1, Class::Append)
        };
        assert_eq!([None, Some(2), Some(3)].map(refusal), [None, None, None]);
        assert!(refusal(Some(4)).unwrap().contains("later term 4"));
    }
}
