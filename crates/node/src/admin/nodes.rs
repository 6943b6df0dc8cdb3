//! Admin endpoints that add, remove, drain and resume nodes while the cluster is serving. A drained
//! node remains a member but issues no units.
//!
//! Only the leader knows which nodes are alive, so it handles these requests. Other nodes reply
//! with the leader's id. A change is written to the audit log before Raft makes it. If a request is
//! interrupted between the two steps, repeating it with the same idempotency key completes it. The
//! rules for membership changes are in [`crate::raft::members`].

use super::AdminState;
use super::changes::{About, catch_up, judged, read, submit};
use super::problem::{self, Problem};
use super::roles::Caller;
use super::version;
use crate::issuer::confirmation::find;
use crate::raft::ChangeError;
use crate::raft::members::{MemberRefusal, Members};
use axum::Json;
use axum::body::Body;
use axum::extract::{Extension, Path, State};
use axum::http::HeaderMap;
use std::sync::Arc;
use std::time::Duration;
use tollgate_api::cluster::{AddNode, NodeAdded, NodeDrained, NodeRemoved};
use tollgate_api::common::ReasonOnly;
use tollgate_core::base::ids::{NodeId, Slot};
use tollgate_core::protocol::admin::{AdminCommand, Change};
use tollgate_node_core::cluster::coordinator;
use tollgate_wire::address::{ADDRESS, is_address};

/// How long the response waits for the new node to become a voter. With a large state, that may
/// happen after the response.
const VOTE_DEADLINE: Duration = Duration::from_secs(5);

/// How long the response waits for other nodes to take over a drained node's slots. The remaining
/// slots move afterwards.
const DRAIN_DEADLINE: Duration = Duration::from_secs(6);

/// How long a live node may take to hand over its slots. It loses the rest as it would in a crash.
const HANDOVER_DEADLINE: Duration = Duration::from_millis(coordinator::RETIRE_MS);

/// Add a node
///
/// The request must go to the leader.
#[utoipa::path(post, path = "/admin/v1/nodes", tag = "cluster",
    request_body = AddNode,
    responses((status = 200, description = "The result.", body = NodeAdded)))]
pub(super) async fn add(
    State(state): State<Arc<AdminState>>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<NodeAdded>, Problem> {
    let AddNode { node, quic, reason } = read(body).await?;
    let node = NodeId(node);
    let about = About::new(&caller, &headers, reason)?;
    if node == NodeId(0) {
        return Err(problem::field("node", "0", "1 or more"));
    }
    if !is_address(&quic) {
        return Err(problem::field("quic", &quic, ADDRESS));
    }
    let command = about.command(Change::AddNode {
        node,
        quic: quic.as_str().into(),
    });
    let changing = state.changing_members.lock().await;
    let members = members(&state, Members::can_decide).await?;
    let is_done = is_repeated(&state, &command) && members.contains(node);
    if !is_done {
        let was_started = state.ledger.read().node_boot(node).is_some();
        members.may_add(node, was_started).map_err(refused)?;
        version::require_of_new_node(&state, node, &quic).await?;
    }
    judged(submit(&state, command).await?)?;
    if !is_done {
        let added = state.raft.add_member(node, &quic).await;
        added.map_err(|error| failed(&state, error))?;
    }
    drop(changing);
    let mut standing = state.consensus.standing();
    let voting = standing.wait_for(|standing| standing.voters.contains(&node));
    let votes = matches!(tokio::time::timeout(VOTE_DEADLINE, voting).await, Ok(Ok(_)));
    Ok(Json(NodeAdded {
        node: node.0,
        quic,
        votes,
    }))
}

/// Remove a node permanently
///
/// The request must go to the leader.
#[utoipa::path(post, path = "/admin/v1/nodes/{id}/remove", tag = "cluster",
    params(("id" = u64, Path, description = "The node's id.")),
    request_body = ReasonOnly,
    responses((status = 200, description = "The result.", body = NodeRemoved)))]
pub(super) async fn remove(
    State(state): State<Arc<AdminState>>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<u64>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<NodeRemoved>, Problem> {
    let ReasonOnly { reason } = read(body).await?;
    let about = About::new(&caller, &headers, reason)?;
    let node = NodeId(id);
    let command = about.command(Change::RemoveNode { node });
    let _changing = state.changing_members.lock().await;
    let members = members(&state, |members| members.can_lose(node)).await?;
    let is_done = is_repeated(&state, &command) && !members.contains(node);
    if !is_done {
        members.may_remove(node).map_err(refused)?;
        if members.live.contains(&node) {
            // Another node must be able to take its slots.
            let drained = state.ledger.read().drained().collect();
            members.may_drain(node, &drained).map_err(refused)?;
        }
    }
    judged(submit(&state, command).await?)?;
    if !is_done {
        hand_over(&state, node).await;
        let removed = state.raft.remove_member(node).await;
        removed.map_err(|error| failed(&state, error))?;
    }
    let left = members.voters.iter().filter(|voter| **voter != node);
    let members = left.map(|voter| voter.0).collect();
    Ok(Json(NodeRemoved { node: id, members }))
}

/// Drain a node
///
/// Moves the node's slots to other nodes until it is resumed. The node still votes and answers
/// requests. The request must go to the leader.
#[utoipa::path(post, path = "/admin/v1/nodes/{id}/drain", tag = "cluster",
    params(("id" = u64, Path, description = "The node's id.")),
    request_body = ReasonOnly,
    responses((status = 200, description = "The result.", body = NodeDrained)))]
pub(super) async fn drain(
    State(state): State<Arc<AdminState>>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<u64>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<NodeDrained>, Problem> {
    let node = NodeId(id);
    set_drained(&state, &caller, node, true, &headers, body).await?;
    let slots = slots_left(&state, node, DRAIN_DEADLINE).await;
    Ok(Json(NodeDrained {
        node: id,
        drained: true,
        slots: Some(slots),
    }))
}

/// Resume a drained node
///
/// The request must go to the leader.
#[utoipa::path(post, path = "/admin/v1/nodes/{id}/resume", tag = "cluster",
    params(("id" = u64, Path, description = "The node's id.")),
    request_body = ReasonOnly,
    responses((status = 200, description = "The result.", body = NodeDrained)))]
pub(super) async fn resume(
    State(state): State<Arc<AdminState>>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<u64>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<NodeDrained>, Problem> {
    let node = NodeId(id);
    set_drained(&state, &caller, node, false, &headers, body).await?;
    Ok(Json(NodeDrained {
        node: id,
        drained: false,
        slots: None,
    }))
}

async fn set_drained(
    state: &AdminState,
    caller: &Caller,
    node: NodeId,
    drained: bool,
    headers: &HeaderMap,
    body: Body,
) -> Result<(), Problem> {
    let ReasonOnly { reason } = read(body).await?;
    let about = About::new(caller, headers, reason)?;
    let command = about.command(Change::SetNodeDrained { node, drained });
    // Two concurrent drains could each rely on the other node to keep issuing.
    let _changing = state.changing_members.lock().await;
    let members = members(state, |_| true).await?;
    if !is_repeated(state, &command) {
        let others = state.ledger.read().drained().collect();
        let judged = if drained {
            members.may_drain(node, &others)
        } else if members.contains(node) {
            Ok(())
        } else {
            Err(MemberRefusal::NoMember(node))
        };
        judged.map_err(refused)?;
    }
    judged(submit(state, command).await?)?;
    Ok(())
}

/// Waits until other nodes have taken over this node's slots, whether it is alive or not.
async fn hand_over(state: &AdminState, node: NodeId) {
    state
        .coordinator
        .machine()
        .retire(crate::base::clock::mono(), node);
    if slots_left(state, node, HANDOVER_DEADLINE).await > 0 {
        tracing::warn!(
            %node,
            "not all slots were handed over; the rest will be reassigned when the node is removed"
        );
    }
}

/// Waits until the node has no slots or the wait times out, and returns how many it still has.
async fn slots_left(state: &AdminState, node: NodeId, deadline: Duration) -> usize {
    let owned = || {
        let ledger = state.ledger.read();
        let owns = |slot: &Slot| coordinator::owns(&ledger, node, *slot);
        Slot::all().filter(owns).count()
    };
    let owns_none = find(state.consensus.applied(), || (owned() == 0).then_some(()));
    drop(tokio::time::timeout(deadline, owns_none).await);
    owned()
}

/// Returns the current members, after this node's replica has caught up. Fails unless this node is
/// the leader and hears a majority.
pub(super) async fn members(
    state: &AdminState,
    suffice: impl Fn(&Members) -> bool,
) -> Result<Members, Problem> {
    let members = state
        .raft
        .members(|members| suffice(members) && members.can_decide())
        .await;
    let members = members.ok_or_else(|| elsewhere(state))?;
    // A leader that has lost its quorum, even for a moment, pauses its heartbeats. It cannot tell
    // who is alive, so it must not refuse a change because of that.
    if !members.can_decide() {
        let silent = members.voters.difference(&members.live);
        let silent: Vec<String> = silent.map(NodeId::to_string).collect();
        return Err(problem::unavailable(format!(
            "the leader does not hear a majority of the members: repeat the request, and restart \
             node {} if that does not help",
            silent.join(" or ")
        )));
    }
    // A new leader may not yet have applied the entries about former members and earlier requests.
    catch_up(&*state.consensus).await?;
    Ok(members)
}

fn elsewhere(state: &AdminState) -> Problem {
    match state.consensus.standing().borrow().leader {
        Some(leader) if leader != state.node => problem::misdirected(
            leader,
            "is the leader, and only the leader can change the membership or the cluster version",
        ),
        _ => problem::unavailable("no leader is currently known: repeat the request"),
    }
}

/// Whether this very request was made before: what it began may be finished.
fn is_repeated(state: &AdminState, command: &AdminCommand) -> bool {
    state.ledger.read().has_answered(command)
}

fn refused(refusal: MemberRefusal) -> Problem {
    match refusal {
        MemberRefusal::NoMember(node) => problem::not_found(format!("member {node}")),
        refusal => problem::members(&refusal),
    }
}

fn failed(state: &AdminState, error: ChangeError) -> Problem {
    match error {
        ChangeError::Refused(refusal) => refused(refusal),
        ChangeError::NotLeader => elsewhere(state),
        ChangeError::Unknown(_) => problem::unavailable(format!(
            "{error}; repeat the request with the same Idempotency-Key"
        )),
    }
}
