//! One Raft node: openraft together with its store, transport and proposer.
//!
//! [`RaftNode`] implements [`Consensus`] for the rest of the node. A fatal error in Raft or storage
//! is published through [`RaftNode::fatal`]. Raft does not recover from one, so the owner must then
//! end the process.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use openraft::async_runtime::WatchReceiver;
use openraft::{BasicNode, ServerState};
use tokio::sync::{Mutex, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tollgate_core::base::ids::NodeId;
use tollgate_core::base::time::LedgerTime;
use tollgate_http::metrics::Histogram;
use tollgate_wire::frame::Class;

use super::compaction::{Compaction, SentSnapshots};
use super::inbound::{Inbound, READ_INDEX_DEADLINE};
use super::message::{self, RaftAnswer, RaftCall};
use super::network::Factory;
use super::proposer::{self, Leader, ProposalQueue, ProposerTask};
use super::{Raft, heartbeat};

use super::settings::{RaftSettings, SettingsError};
use super::transport::{Peer, Transport};
use crate::base::fatal;
use crate::raft::consensus::{
    ConfirmError, Confirmed, Consensus, OnConfirm, ProposeError, RaftStatus, Transfer,
};
use crate::raft_types::TypeConfig;
use crate::storage::Store;

pub(super) type RaftMetrics = openraft::RaftMetrics<TypeConfig>;

/// How often the log's size is looked at, and storage for a failure.
const LOOK_INTERVAL: Duration = Duration::from_millis(250);
/// A sync that takes this long is logged.
const DISK_WAIT_MS_MAX: u64 = 3000;

/// What Raft is given by the rest of the node.
#[derive(Clone)]
pub struct RaftHooks {
    /// The guarded clock that stamps entries; asked on the leader only.
    pub time: Arc<dyn Fn() -> LedgerTime + Send + Sync>,
    /// What the leader says to a confirmation, once it has proved its leadership.
    pub on_confirm: OnConfirm,
}

/// Why a Raft node did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A setting cannot work.
    #[error(transparent)]
    Settings(#[from] SettingsError),
    /// openraft refused what it found in the store, or could not read it.
    #[error("Raft cannot start from this data: {0}")]
    Raft(String),
}

/// A running Raft node. Clones share the same state.
#[derive(Clone)]
pub struct RaftNode {
    shared: Arc<RaftShared>,
}

struct RaftShared {
    own: u64,
    raft: Raft,
    inbound: Inbound,
    queue: ProposalQueue,
    commit_duration: Histogram,
    transport: Arc<dyn Transport>,
    leader: watch::Receiver<Leader>,
    standing: watch::Receiver<RaftStatus>,
    applied: watch::Receiver<Option<u64>>,
    fatal: watch::Receiver<Option<String>>,
    stop: watch::Sender<bool>,
    tasks: Mutex<JoinSet<()>>,
}

impl RaftNode {
    /// Starts Raft on an open store. The node serves once [`Self::initialize`] or a leader has made
    /// it a member.
    ///
    /// # Errors
    /// [`StartError`].
    pub fn start<'a>(
        cluster: &'a str,
        own: u64,
        store: Arc<Store>,
        transport: Arc<dyn Transport>,
        settings: &'a RaftSettings,
        hooks: RaftHooks,
    ) -> BoxFuture<'a, Result<Self, StartError>> {
        Box::pin(async move {
            let config = settings.config(cluster)?;
            let (log, state) = store.halves();
            let applied = state.applied_index();
            let sent = SentSnapshots::default();
            let factory = Factory::new(own, settings, transport.clone(), sent.clone());
            let raft = Raft::new(own, config, factory, log, state)
                .await
                .map_err(|error| StartError::Raft(error.to_string()))?;
            let (queue, incoming) = ProposalQueue::new(store.command_check());
            let (stop, stopping) = watch::channel(false);
            let (standing_sender, standing) = watch::channel(RaftStatus::default());
            let (leader_sender, leader) = watch::channel(Leader::Unknown);
            let (fatal_sender, fatal) = watch::channel(None);
            let mut tasks = JoinSet::new();
            // Each ends by itself only where the node stops anyway.
            let guard = |what, part: BoxFuture<'static, ()>| {
                let fatal = fatal_sender.clone();
                async move {
                    let report = |words| drop(fatal.send_replace(Some(words)));
                    fatal::or_report(what, part, report).await;
                }
            };
            let following = follow(raft.clone(), standing_sender, leader_sender);
            tasks.spawn(guard("the leadership watcher", Box::pin(following)));
            let looking = look_after(
                raft.clone(),
                store.clone(),
                Compaction::new(settings.clone(), store.clone(), sent),
                fatal_sender.clone(),
                stopping.clone(),
            );
            tasks.spawn(guard("the storage watcher", Box::pin(looking)));
            let beats = Arc::new(tokio::sync::Notify::new());
            let beating = heartbeat::run(
                raft.clone(),
                transport.clone(),
                settings.clone(),
                beats.clone(),
                standing.clone(),
                stopping.clone(),
            );
            tasks.spawn(guard("the heartbeat timer", Box::pin(beating)));
            let commit_duration = Histogram::new(proposer::COMMIT_BUCKETS);
            let proposer = ProposerTask {
                raft: raft.clone(),
                transport: transport.clone(),
                hooks: hooks.clone(),
                leader: leader.clone(),
                stopping,
                commit_duration: commit_duration.clone(),
            };
            tasks.spawn(guard("the proposer", Box::pin(proposer.run(incoming))));
            let inbound = Inbound {
                raft: raft.clone(),
                queue: queue.clone(),
                hooks,
                incoming: Arc::new(move || store.incoming_path()),
                transfer: watch::Sender::default(),
                beats,
            };
            let shared = RaftShared {
                own,
                raft,
                inbound,
                queue,
                commit_duration,
                transport,
                leader,
                standing,
                applied,
                fatal,
                stop,
                tasks: Mutex::new(tasks),
            };
            Ok(Self {
                shared: Arc::new(shared),
            })
        })
    }

    /// Answers other nodes' calls.
    #[must_use]
    pub fn inbound(&self) -> &Inbound {
        &self.shared.inbound
    }

    /// openraft's handle, for membership, metrics and leadership transfer.
    #[must_use]
    pub fn raft(&self) -> &Raft {
        &self.shared.raft
    }

    /// How long this node's rounds of log entries took while it was the leader.
    pub(crate) fn commit_duration(&self) -> &Histogram {
        &self.shared.commit_duration
    }

    /// Receives the reason if this node has to stop. The process must then end.
    #[must_use]
    pub fn fatal(&self) -> watch::Receiver<Option<String>> {
        self.shared.fatal.clone()
    }

    /// Whether Raft stopped because storage refused a write.
    #[must_use]
    pub fn stopped_by_storage(&self) -> bool {
        let metrics = self.shared.raft.metrics();
        let state = metrics.borrow_watched().running_state.clone();
        matches!(state, Err(openraft::errors::Fatal::StorageError(_)))
    }

    /// Initializes a new cluster with these members, and does nothing if a log already exists.
    /// Every node may call it with the same members.
    ///
    /// # Errors
    /// [`StartError::Raft`] when this node is not among them, or has stopped.
    pub fn initialize<'a>(
        &'a self,
        members: &'a BTreeMap<u64, String>,
    ) -> BoxFuture<'a, Result<(), StartError>> {
        Box::pin(async move {
            let failed = |error: &dyn std::fmt::Display| StartError::Raft(error.to_string());
            if self
                .shared
                .raft
                .is_initialized()
                .await
                .map_err(|error| failed(&error))?
            {
                return Ok(());
            }
            let nodes: BTreeMap<u64, BasicNode> = members
                .iter()
                .map(|(node, address)| {
                    (
                        *node,
                        BasicNode {
                            addr: address.clone(),
                        },
                    )
                })
                .collect();
            match self.shared.raft.initialize(nodes).await {
                Ok(()) => Ok(()),
                // A leader among the others was faster.
                Err(_) if matches!(self.shared.raft.is_initialized().await, Ok(true)) => Ok(()),
                Err(error) => Err(failed(&error)),
            }
        })
    }

    /// Has a command agreed on and applied; its encoded reply.
    ///
    /// # Errors
    /// [`proposer::RaftProposeError`]: what was certainly not taken, and what has an unknown outcome.
    pub async fn propose(&self, command: Vec<u8>) -> Result<Vec<u8>, proposer::RaftProposeError> {
        self.shared.queue.submit(command, Duration::ZERO).await
    }

    /// Stops the proposer and Raft. The store closes when its last handle is dropped.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.shared.stop.send_replace(true);
            if let Err(error) = self.shared.raft.try_shutdown().await {
                tracing::warn!(%error, "the Raft task ended with an error");
            }
            let mut tasks = self.shared.tasks.lock().await;
            while tasks.join_next().await.is_some() {}
        })
    }

    async fn confirm_anywhere(&self, question: Vec<u8>) -> Result<Confirmed, ConfirmError> {
        let leader = self.shared.leader.borrow().clone();
        match leader {
            Leader::Unknown => Err(ConfirmError("no leader is known".into())),
            Leader::Here => {
                let confirmed = self
                    .shared
                    .inbound
                    .confirm(NodeId(self.shared.own), &question)
                    .await;
                confirmed
                    .map(|(read_index, answer)| Confirmed { read_index, answer })
                    .map_err(ConfirmError)
            }
            Leader::There(peer) => {
                let call = RaftCall::Confirm(serde_bytes::ByteBuf::from(question));
                let payload = message::encode(&call).map_err(ConfirmError)?;
                let deadline = READ_INDEX_DEADLINE + LOOK_INTERVAL;
                let called = self
                    .shared
                    .transport
                    .call(&peer, Class::Control, payload, deadline)
                    .await;
                let answer = called.map_err(|error| ConfirmError(error.to_string()))?;
                match message::decode(&answer).map_err(ConfirmError)? {
                    RaftAnswer::Confirmed(read_index, answer) => Ok(Confirmed {
                        read_index,
                        answer: answer.into_vec(),
                    }),
                    RaftAnswer::Failed(words) => Err(ConfirmError(words)),
                    other => Err(ConfirmError(format!(
                        "the response does not match the request: {other:?}"
                    ))),
                }
            }
        }
    }
}

impl Consensus for RaftNode {
    fn propose(
        &self,
        command: Vec<u8>,
        patience: Duration,
    ) -> BoxFuture<'_, Result<Vec<u8>, ProposeError>> {
        let reply = self.shared.queue.submit(command, patience);
        Box::pin(async move {
            reply.await.map_err(|error| match error {
                proposer::RaftProposeError::UnknownFate(words) => ProposeError::UnknownFate(words),
                proposer::RaftProposeError::TooLarge { found, limit } => {
                    ProposeError::TooLarge { found, limit }
                }
                proposer::RaftProposeError::Stopped => ProposeError::Stopped,
                error @ (proposer::RaftProposeError::NotLeader { .. }
                | proposer::RaftProposeError::NotTaken(_)
                | proposer::RaftProposeError::Unreadable(_)
                | proposer::RaftProposeError::Overloaded) => {
                    ProposeError::NotTaken(error.to_string())
                }
            })
        })
    }

    fn confirm(&self, question: Vec<u8>) -> BoxFuture<'_, Result<Confirmed, ConfirmError>> {
        Box::pin(self.confirm_anywhere(question))
    }

    fn standing(&self) -> watch::Receiver<RaftStatus> {
        self.shared.standing.clone()
    }

    fn applied(&self) -> watch::Receiver<Option<u64>> {
        self.shared.applied.clone()
    }

    fn transfer(&self) -> Transfer {
        *self.shared.inbound.transfer.borrow()
    }
}

fn standing_of(metrics: &RaftMetrics) -> RaftStatus {
    let stored = metrics.replication.iter().flatten();
    let stored = stored.map(|(node, last)| (NodeId(*node), last.map_or(0, |id| id.index)));
    RaftStatus {
        term: metrics.current_term,
        leader: metrics.current_leader.map(NodeId),
        is_leader: metrics.state == ServerState::Leader,
        voters: metrics.membership_config.voter_ids().map(NodeId).collect(),
        last_index: metrics.last_log_index.unwrap_or(0),
        first_index: metrics.purged.map_or(0, |id| id.index + 1),
        committed_index: metrics.local_committed.map_or(0, |id| id.index),
        stored: stored.collect(),
    }
}

fn leader_of(metrics: &RaftMetrics) -> Leader {
    match metrics.current_leader {
        Some(node) if node == metrics.id => Leader::Here,
        Some(node) => match metrics.membership_config.membership().get_node(&node) {
            Some(known) => Leader::There(Peer {
                node,
                address: known.addr.clone(),
            }),
            None => Leader::Unknown,
        },
        None => Leader::Unknown,
    }
}

/// Passes on where Raft stands, until Raft has stopped.
async fn follow(raft: Raft, standing: watch::Sender<RaftStatus>, leader: watch::Sender<Leader>) {
    let mut metrics = raft.metrics();
    loop {
        let (now, leads) = {
            let metrics = metrics.borrow_watched();
            (standing_of(&metrics), leader_of(&metrics))
        };
        standing.send_if_modified(|old| std::mem::replace(old, now.clone()) != now);
        leader.send_if_modified(|old| std::mem::replace(old, leads.clone()) != leads);
        if metrics.changed().await.is_err() {
            return;
        }
    }
}

/// Watches for fatal errors, and triggers the snapshots and purges that are due.
async fn look_after(
    raft: Raft,
    store: Arc<Store>,
    mut compaction: Compaction,
    fatal: watch::Sender<Option<String>>,
    mut stopping: watch::Receiver<bool>,
) {
    let mut failure = store.failure();
    let mut metrics = raft.metrics();
    let (mut newest, mut next_request, mut next_purge) = (None, Instant::now(), Instant::now());
    let mut is_waiting_for_disk = false;

    loop {
        tokio::select! {
            () = tokio::time::sleep(LOOK_INTERVAL) => {}
            // The sender is dropped when Raft's core ends, and the metrics then hold its final
            // error.
            _ = metrics.changed() => {}
            _ = failure.changed() => {}
            _ = stopping.wait_for(|stopping| *stopping) => return,
        }
        let (ended, snapshot, is_due) = {
            let metrics = metrics.borrow_watched();
            let ended = metrics.running_state.clone().err();
            (
                ended,
                metrics.snapshot,
                compaction.is_snapshot_due(&metrics),
            )
        };
        let waited_ms = store.flush_counts().waited_ms();
        if waited_ms >= DISK_WAIT_MS_MAX && !is_waiting_for_disk {
            tracing::error!(
                waited_ms,
                "the disk has not finished a sync, so this node can store nothing: check the disk"
            );
        }
        is_waiting_for_disk = waited_ms >= DISK_WAIT_MS_MAX;
        let failed = failure.borrow().clone();
        // Asked after the metrics were read: Raft that ended in order is no failure.
        if *stopping.borrow() {
            return;
        }
        if let Some(words) = failed.or_else(|| ended.map(|error| format!("Raft stopped: {error}")))
        {
            tracing::error!(words, "the node must stop");
            fatal.send_replace(Some(words));
            return;
        }
        if snapshot != newest {
            (newest, next_request, next_purge) = (snapshot, Instant::now(), Instant::now());
        }
        if Instant::now() >= next_purge {
            next_purge = Instant::now() + LOOK_INTERVAL;
            let now = metrics.borrow_watched().clone();
            if let Some(index) = compaction.purgeable(&now)
                && let Err(error) = raft.trigger().purge_log(index).await
            {
                tracing::warn!(%error, "cannot request a purge of the log");
            }
        }
        // A request is dropped silently while a checkpoint, a backup or another snapshot uses the
        // store. The snapshot therefore stays due until it exists.
        if is_due && Instant::now() >= next_request {
            next_request = Instant::now() + LOOK_INTERVAL;
            if let Err(error) = raft.trigger().snapshot().await {
                tracing::warn!(%error, "cannot request a snapshot");
            }
        }
    }
}
