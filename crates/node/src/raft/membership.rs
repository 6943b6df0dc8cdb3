//! Changes the cluster's membership with a single log entry that the leader appends.
//!
//! Only one member changes at a time ([`crate::raft::members`]). Every majority before a change
//! therefore overlaps every majority after it, and a leader that dies leaves no change half done. A
//! new node joins without a vote. Once it has caught up, the current leader makes it a voter
//! ([`give_votes`]).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::BoxFuture;
use openraft::async_runtime::WatchReceiver;
use openraft::{BasicNode, EntryPayload, Instant, Precondition};
use tollgate_core::base::ids::NodeId;

use super::node::RaftMetrics;
use super::{Raft, RaftNode};
use crate::base::fatal::Fatal;
use crate::machine::SharedLedger;
use crate::raft::consensus::Consensus;
use crate::raft::members::{MemberRefusal, Members};
use crate::raft_types::Membership;

/// A member that does not respond to the leader within this time counts as dead. It spans several
/// heartbeats.
const LIVE_WITHIN: Duration = Duration::from_secs(1);

/// How long a change may take to commit before its outcome counts as unknown.
const COMMIT_DEADLINE: Duration = Duration::from_secs(3);

/// How long a leader waits until another leads in its place.
const TRANSFER_DEADLINE: Duration = Duration::from_secs(1);

/// How many entries a new node may be behind when it becomes a voter. It catches up on these
/// quickly.
const BEHIND_MAX: u64 = 1000;

/// How often the leader checks whether a new node can become a voter.
const LOOK_INTERVAL: Duration = Duration::from_millis(250);

/// The node to transfer leadership to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Heir {
    /// The node.
    pub node: NodeId,
    /// True if it has all committed entries and is not drained. Otherwise it may not become or
    /// remain the leader.
    pub is_ready: bool,
}

/// Why the members did not change.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// They may not change so.
    #[error(transparent)]
    Refused(#[from] MemberRefusal),
    /// This node is not the leader, or has lost its quorum.
    #[error("this node is not the leader")]
    NotLeader,
    /// It may have been done or may yet be.
    #[error("the outcome of the change is unknown: {0}")]
    Unknown(String),
}

impl RaftNode {
    /// Returns the members and which of them are live, or `None` if this node is not the leader.
    /// Waits up to a second until the live members `suffice`.
    pub async fn members(&self, suffice: impl Fn(&Members) -> bool) -> Option<Members> {
        let (members, _) = hear(self.raft(), |members, _| suffice(members)).await?;
        Some(members)
    }

    /// Chooses this node's successor ([`Members::heir`]): a voter that is ready, or else the one
    /// with the longest log. Waits up to a second for a ready one. Returns `None` if this node is
    /// not the leader or no other voter responds.
    pub async fn heir(&self, drained: &BTreeSet<NodeId>) -> Option<Heir> {
        let heir = |members: &Members, now: &RaftMetrics| {
            let agreed = now.local_committed.map(|id| id.index);
            let is_ready = |node| matched(now, node) >= agreed && !drained.contains(&node);
            let fitness = |node| (is_ready(node), matched(now, node));
            let node = members.heir(NodeId(now.id), fitness)?;
            let is_ready = is_ready(node);
            Some(Heir { node, is_ready })
        };
        let found = |members: &Members, now: &RaftMetrics| {
            heir(members, now).is_some_and(|heir| heir.is_ready)
        };
        let (members, now) = hear(self.raft(), found).await?;
        heir(&members, &now)
    }

    /// Transfers leadership to another voter, so that the cluster need not wait for an election.
    /// Returns once that voter leads, or after a second.
    pub async fn hand_over_leadership(&self, to: NodeId) {
        let mut standing = self.standing();
        match self.raft().trigger().transfer_leader(to.0).await {
            Ok(()) => {
                let moved = standing.wait_for(|standing| !standing.is_leader);
                drop(tokio::time::timeout(TRANSFER_DEADLINE, moved).await);
            }
            Err(error) => tracing::warn!(%error, "cannot transfer leadership"),
        }
    }

    /// Adds a node, which gets its vote once it has the log.
    ///
    /// # Errors
    /// [`ChangeError`].
    pub fn add_member<'a>(
        &'a self,
        node: NodeId,
        quic: &'a str,
    ) -> BoxFuture<'a, Result<(), ChangeError>> {
        Box::pin(async move {
            let addr = quic.to_owned();
            let judge = |members: &Members| members.may_add(node, false);
            let add = |_: &mut BTreeSet<u64>, nodes: &mut BTreeMap<u64, BasicNode>| {
                nodes.insert(node.0, BasicNode { addr });
            };
            change(self.raft(), judge, add).await
        })
    }

    /// Removes a member, which then receives no more messages. A leader that removes itself leads
    /// until the others have the change.
    ///
    /// # Errors
    /// [`ChangeError`].
    pub fn remove_member(&self, node: NodeId) -> BoxFuture<'_, Result<(), ChangeError>> {
        Box::pin(async move {
            let judge = |members: &Members| members.may_remove(node);
            let remove = |voters: &mut BTreeSet<u64>, nodes: &mut BTreeMap<u64, BasicNode>| {
                voters.remove(&node.0);
                nodes.remove(&node.0);
            };
            change(self.raft(), judge, remove).await
        })
    }
}

/// Determines the live members only from responses that arrive after this call, because a node that
/// responded earlier may have died since.
async fn hear(
    raft: &Raft,
    suffice: impl Fn(&Members, &RaftMetrics) -> bool,
) -> Option<(Members, RaftMetrics)> {
    let asked = tokio::time::Instant::now();
    let mut metrics = raft.metrics();
    let answers = async {
        loop {
            let suffices = {
                let now = metrics.borrow_watched();
                let members = members(&now, asked.elapsed());
                members.is_none_or(|members| suffice(&members, &now))
            };
            if suffices || metrics.changed().await.is_err() {
                return;
            }
        }
    };
    drop(tokio::time::timeout(LIVE_WITHIN, answers).await);
    let metrics = raft.metrics().borrow_watched().clone();
    Some((members(&metrics, asked.elapsed())?, metrics))
}

/// Returns the members. Those that responded in the last `within` count as live.
fn members(metrics: &RaftMetrics, within: Duration) -> Option<Members> {
    let heard = metrics.heartbeat.as_ref()?;
    let membership = metrics.membership_config.membership();
    let is_live = |node: &u64| {
        let at = heard.get(node).copied().flatten();
        *node == metrics.id || at.is_some_and(|at| at.elapsed() < within)
    };
    Some(Members {
        voters: membership.voter_ids().map(NodeId).collect(),
        learners: membership.non_write_voter_ids().map(NodeId).collect(),
        live: membership
            .nodes()
            .map(|(node, _)| *node)
            .filter(is_live)
            .map(NodeId)
            .collect(),
    })
}

/// Up to where a node has the leader's log, by its last answer.
pub(super) fn matched(metrics: &RaftMetrics, node: NodeId) -> Option<u64> {
    let replicated = metrics.replication.as_ref()?;
    let last = replicated.get(&node.0).copied().flatten();
    last.map(|id| id.index)
}

/// Appends the membership that `edit` produces, unless `judge` rejects the change or the membership
/// changes meanwhile.
async fn change(
    raft: &Raft,
    judge: impl Fn(&Members) -> Result<(), MemberRefusal>,
    edit: impl FnOnce(&mut BTreeSet<u64>, &mut BTreeMap<u64, BasicNode>),
) -> Result<(), ChangeError> {
    let lacks_answers =
        |members: &Members| matches!(judge(members), Err(MemberRefusal::NoMajority { .. }));
    let heard = hear(raft, |members, _| !lacks_answers(members)).await;
    let (members, metrics) = heard.ok_or(ChangeError::NotLeader)?;
    // Without a quorum the leader pauses its heartbeats, so the silence of others means nothing.
    if lacks_answers(&members) && !members.can_decide() {
        return Err(ChangeError::NotLeader);
    }
    judge(&members)?;
    let seen = &metrics.membership_config;
    let mut voters = seen.voter_ids().collect();
    let mut nodes = seen
        .nodes()
        .map(|(node, known)| (*node, known.clone()))
        .collect();
    edit(&mut voters, &mut nodes);
    let unknown = |error: &dyn std::fmt::Display| ChangeError::Unknown(error.to_string());
    let proposed = Membership::new(vec![voters], nodes).map_err(|error| unknown(&error))?;
    let unchanged = Precondition::LastMembershipLogId {
        last_membership_log_id: *seen.log_id(),
    };
    let appended = raft.append_membership(proposed, EntryPayload::Blank, [unchanged]);
    match tokio::time::timeout(COMMIT_DEADLINE, appended).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(error)) => Err(unknown(&error)),
        Err(_) => Err(unknown(&format!("no majority within {COMMIT_DEADLINE:?}"))),
    }
}

/// Makes new nodes voters while this node is the leader, until it stops. A new node must have a
/// boot first. Until then it may still fail to start, for example with a wrong pepper, and would be
/// a voter that is down.
pub async fn give_votes(node: RaftNode, ledger: SharedLedger, fatal: Fatal) {
    let mut metrics = node.raft().server_metrics();
    loop {
        let members = metrics.borrow_watched().membership_config.clone();
        let has_learners = members.membership().non_write_voter_ids().next().is_some();
        tokio::select! {
            () = tokio::time::sleep(LOOK_INTERVAL), if has_learners => {}
            Ok(()) = metrics.changed(), if !has_learners => {}
            () = fatal.stopping() => return,
        }
        let Some(ready) = with_the_log(&node.raft().metrics().borrow_watched()) else {
            continue;
        };
        if ledger.read().node_boot(ready).is_none() {
            continue;
        }
        let vote = |voters: &mut BTreeSet<u64>, _: &mut BTreeMap<u64, BasicNode>| {
            voters.insert(ready.0);
        };
        match change(node.raft(), |_| Ok(()), vote).await {
            Ok(()) => tracing::info!(
                node = %ready,
                "the new node has caught up and is now a voter"
            ),
            // It is looked at again in a moment.
            Err(error) => tracing::debug!(
                node = %ready, %error,
                "the new node is not a voter yet"
            ),
        }
    }
}

/// Finds a live non-voter that has nearly caught up with this node, which must be the leader.
fn with_the_log(metrics: &RaftMetrics) -> Option<NodeId> {
    let members = members(metrics, LIVE_WITHIN)?;
    let last = metrics.last_log_index?;
    let has_it = |node: &&NodeId| {
        matched(metrics, **node).is_some_and(|index| last.saturating_sub(index) <= BEHIND_MAX)
            && members.live.contains(node)
    };
    members.learners.iter().find(has_it).copied()
}
