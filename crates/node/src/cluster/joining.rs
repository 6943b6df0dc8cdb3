//! Decides whether a node with an empty log may take part in Raft, by asking the other members
//! first.
//!
//! A member that has lost its data must not take part, because it has voted and acknowledged
//! entries that it no longer remembers. An empty log is legitimate in only two cases:
//!
//! * Every member says that the cluster has not been initialized. The member with the lowest id
//!   then initializes it.
//! * The cluster has never recorded a start of this node, because it was only just initialized or
//!   because the node is about to be added.
//!
//! Until this is known, [`answer_only`] serves the connections of other nodes.

use crate::cluster::versions;
use crate::machine::SharedLedger;
use crate::raft::consensus::{OnConfirm, RaftStatus};
use crate::raft::old_release;
use crate::storage::{REBUILD, Store};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tollgate_core::base::ids::{Boot, NodeId};
use tollgate_wire::codec;
use tollgate_wire::quic::{Accepted, Connection, Dialer, Endpoint, Protocol};

/// Between two rounds of questions to members that have not answered.
const ASK_INTERVAL: Duration = Duration::from_millis(100);

/// For one answer.
const ANSWER_DEADLINE: Duration = Duration::from_secs(1);

/// Most bytes of an answer.
const ANSWER_BYTES_MAX: usize = 1024;

const BUDGET: usize = codec::budget(ANSWER_BYTES_MAX);

/// What a node asks another outside of Raft. Variants are append only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum NodeQuestion {
    /// What do you know of the cluster, and of me?
    Membership,
    /// Was I removed from the cluster? Answered with a `bool`.
    Removed,
    /// Which cluster versions do you support? Answered by [`versions::answer`].
    Versions,
}

/// Answer to [`NodeQuestion::Membership`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct MembershipAnswer {
    /// Whether the answering node has a log.
    begun: bool,
    /// The latest boot of the asking node that its ledger knows.
    boot: Option<Boot>,
}

/// What the configuration makes of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ConfiguredRole {
    /// Of the members that the cluster begins with it has the lowest id.
    First,
    /// Another of them.
    Member,
    /// None of them: it is to be added.
    Newcomer,
}

/// What an empty log means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Joining {
    /// No member has a log, so this node must initialize the cluster.
    Begin,
    /// A leader will send this node what it needs.
    Wait,
}

/// A member whose data was lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the data directory is empty, but node {teller} reports that the cluster is initialized and \
     that node {node} {}. Its data was lost or is in another directory. Correct `data_dir`, or \
     {REBUILD}",
    match boot { Some(boot) => format!("has run in it before (boot {boot})"), None => "initialized it".to_owned() }
)]
pub struct DataLost {
    node: NodeId,
    teller: NodeId,
    boot: Option<Boot>,
}

/// Judges the answers so far; `None` while more are needed.
fn judge(
    node: NodeId,
    others: usize,
    place: ConfiguredRole,
    answers: &BTreeMap<NodeId, MembershipAnswer>,
) -> Option<Result<Joining, DataLost>> {
    let lost = |(_, answer): &(&NodeId, &MembershipAnswer)| {
        answer.begun && (place == ConfiguredRole::First || answer.boot.is_some())
    };
    if let Some((teller, answer)) = answers.iter().find(lost) {
        return Some(Err(DataLost {
            node,
            teller: *teller,
            boot: answer.boot,
        }));
    }
    if answers.values().any(|answer| answer.begun) {
        return Some(Ok(Joining::Wait));
    }
    match place {
        _ if answers.len() < others => None,
        ConfiguredRole::First => Some(Ok(Joining::Begin)),
        ConfiguredRole::Member => Some(Ok(Joining::Wait)),
        // A new node waits until the cluster that it joins is initialized.
        ConfiguredRole::Newcomer => None,
    }
}

/// Answers other nodes from the replica and from where Raft stands.
#[must_use]
pub fn on_question(
    ledger: SharedLedger,
    store: Arc<Store>,
    standing: watch::Receiver<RaftStatus>,
) -> OnConfirm {
    Arc::new(move |from, question| {
        let begun = {
            let standing = standing.borrow();
            standing.last_index > 0 || !standing.voters.is_empty()
        };
        match codec::decode::<NodeQuestion, BUDGET>(question) {
            Ok(NodeQuestion::Membership) => {
                let answer = MembershipAnswer {
                    begun,
                    boot: ledger.read().node_boot(from),
                };
                codec::encode(&answer).unwrap_or_default()
            }
            Ok(NodeQuestion::Removed) => {
                // Hold the lock while reading the members, because a node gets a boot only after it
                // has become a member.
                let ledger = ledger.read();
                let was_started = ledger.node_boot(from).is_some();
                let is_removed = was_started && !store.members().contains_key(&from.0);
                codec::encode(&is_removed).unwrap_or_default()
            }
            Ok(NodeQuestion::Versions) => versions::answer(ledger.read().supported_version()),
            Err(error) => {
                tracing::warn!(%from, %error, "cannot decode a request from another node");
                Vec::new()
            }
        }
    })
}

/// Answers only join requests on another node's connection, while this node may not take part in
/// Raft. Returns once `admitted` becomes true.
pub async fn answer_only(
    connection: &Connection,
    on_question: &OnConfirm,
    mut admitted: watch::Receiver<bool>,
) {
    let Some(peer) = connection.peer().node_id() else {
        return;
    };
    loop {
        let opening = tokio::select! {
            opening = connection.accept() => opening,
            _ = admitted.wait_for(|admitted| *admitted) => return,
        };
        let Ok(opening) = opening else { return };
        // Anything else is dropped, which resets its stream: the caller tries again.
        if let Ok(Accepted::Request(question)) = opening.identify().await {
            let answer = on_question(peer, question.payload());
            drop(question.answer(&answer).await);
        }
    }
}

/// Asks the other members until it is clear what the empty log means.
///
/// # Errors
/// [`DataLost`]: this node must not take part.
pub async fn ask(
    endpoint: &Endpoint,
    node: NodeId,
    members: &BTreeMap<u64, String>,
) -> Result<Joining, DataLost> {
    let others = others(endpoint, node, members);
    let place = if !members.contains_key(&node.0) {
        tracing::info!(
            "this node is not among the members in its configuration, so it waits to be added \
             with `tollgate node add {node}=HOST:PORT`"
        );
        ConfiguredRole::Newcomer
    } else if members.keys().next() == Some(&node.0) {
        ConfiguredRole::First
    } else {
        ConfiguredRole::Member
    };
    let mut answers = BTreeMap::new();
    loop {
        if let Some(judged) = judge(node, others.len(), place, &answers) {
            return judged;
        }
        answers.extend(ask_all(&others, NodeQuestion::Membership).await);
        if judge(node, others.len(), place, &answers).is_none() {
            tokio::time::sleep(ASK_INTERVAL).await;
        }
    }
}

/// Asks each other member once whether this node was removed. Returns true as soon as one says so.
pub(crate) async fn is_removed(
    endpoint: &Endpoint,
    node: NodeId,
    members: &BTreeMap<u64, String>,
) -> bool {
    let others = others(endpoint, node, members);
    let answers: Vec<(NodeId, bool)> = ask_all(&others, NodeQuestion::Removed).await;
    answers.into_iter().any(|(_, is_removed)| is_removed)
}

pub(super) fn others(
    endpoint: &Endpoint,
    node: NodeId,
    members: &BTreeMap<u64, String>,
) -> Vec<(NodeId, Dialer)> {
    let dialer = |(id, address): (&u64, &String)| {
        let (to, address) = (NodeId(*id), address.clone());
        let dialer = || Dialer::new(endpoint.clone(), to, address, Protocol::Raft);
        (to != node).then(|| (to, dialer()))
    };
    members.iter().filter_map(dialer).collect()
}

/// Asks all the members and returns the responses that arrived, by node.
pub(super) async fn ask_all<T: DeserializeOwned>(
    others: &[(NodeId, Dialer)],
    question: NodeQuestion,
) -> Vec<(NodeId, T)> {
    let asked = others
        .iter()
        .map(|(to, dialer)| async move { Some((*to, ask_one(*to, dialer, question).await?)) });
    let round = futures::future::join_all(asked).await;
    round.into_iter().flatten().collect()
}

async fn ask_one<T: DeserializeOwned>(
    to: NodeId,
    dialer: &Dialer,
    question: NodeQuestion,
) -> Option<T> {
    let question = codec::encode(&question).ok()?;
    let dialed = dialer.connection().await;
    let connection = dialed
        .inspect_err(|error| old_release::note_dial_error(to, error))
        .ok()?;
    let answer = connection
        .request(&question, ANSWER_BYTES_MAX, ANSWER_DEADLINE)
        .await
        .ok()?;
    codec::decode::<T, BUDGET>(&answer).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const EMPTY: MembershipAnswer = MembershipAnswer {
        begun: false,
        boot: None,
    };
    const FRESH: MembershipAnswer = MembershipAnswer {
        begun: true,
        boot: None,
    };
    const KNOWN: MembershipAnswer = MembershipAnswer {
        begun: true,
        boot: Some(Boot(4)),
    };

    fn judged(node: u64, answers: &[(u64, MembershipAnswer)]) -> Option<Result<Joining, DataLost>> {
        let answers = answers
            .iter()
            .map(|(node, answer)| (NodeId(*node), *answer))
            .collect();
        let place = match node {
            1 => ConfiguredRole::First,
            2 | 3 => ConfiguredRole::Member,
            _ => ConfiguredRole::Newcomer,
        };
        judge(NodeId(node), 2, place, &answers)
    }

    #[test]
    fn the_lowest_begins_once_everyone_is_empty_and_never_where_something_was_begun() {
        assert_eq!(judged(1, &[(2, EMPTY)]), None);
        assert_eq!(
            judged(1, &[(2, EMPTY), (3, EMPTY)]),
            Some(Ok(Joining::Begin))
        );
        assert!(matches!(judged(1, &[(3, FRESH)]), Some(Err(_))));
        assert!(matches!(judged(1, &[(2, EMPTY), (3, KNOWN)]), Some(Err(_))));
    }

    #[test]
    fn another_waits_unless_a_start_of_it_is_known() {
        assert_eq!(judged(2, &[(1, EMPTY)]), None);
        assert_eq!(
            judged(2, &[(1, EMPTY), (3, EMPTY)]),
            Some(Ok(Joining::Wait))
        );
        assert_eq!(judged(2, &[(1, FRESH)]), Some(Ok(Joining::Wait)));
        let lost = judged(2, &[(1, FRESH), (3, KNOWN)]).unwrap().unwrap_err();
        assert!(lost.to_string().contains("new id"), "{lost}");
    }

    #[test]
    fn a_newcomer_waits_for_a_cluster_that_has_begun_and_never_begins_one() {
        assert_eq!(judged(4, &[(1, EMPTY), (2, EMPTY)]), None);
        assert_eq!(judged(4, &[(2, FRESH)]), Some(Ok(Joining::Wait)));
        assert!(matches!(judged(4, &[(2, KNOWN)]), Some(Err(_))));
    }
}
