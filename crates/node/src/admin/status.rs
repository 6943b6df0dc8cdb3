//! The status endpoint for operators, and the liveness and readiness probes.

use super::AdminState;
use super::problem::{self, Problem};
use crate::base::clock;
use axum::Json;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::Response;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tollgate_api::cluster::{
    Disk, IF_READY, IssuerCounts, Member, NOT_READY, NodeStatus, SessionCounts, SlotOwner,
    SnapshotProgress,
};
use tollgate_core::base::ids::{Epoch, NodeId, Slot};
use tollgate_core::protocol::message::Route;

/// Get the node's status
#[utoipa::path(get, path = "/admin/v1/status", tag = "cluster",
    responses((status = 200, description = "The cluster as this node sees it.", body = NodeStatus)))]
pub(super) async fn status(State(state): State<Arc<AdminState>>) -> Json<NodeStatus> {
    let standing = state.consensus.standing().borrow().clone();
    let applied = *state.consensus.applied().borrow();
    let transfer = state.consensus.transfer();
    let service = state.serving.borrow().clone();
    let (free, total) = disk(&state);
    let waiting_edges = service.iter().flat_map(|it| it.waiting_edges()).collect();
    let load = |counter: &std::sync::atomic::AtomicU64| counter.load(Ordering::Relaxed);
    let issuer = &state.issuer_counts;
    let (stalled, ledger_ahead_ms) = {
        let coordinator = state.coordinator.machine();
        (
            coordinator.stalled().to_vec(),
            coordinator.ledger_ahead_ms(),
        )
    };
    let ledger = state.ledger.read();
    let routes: Vec<Route> = Slot::all().map(|slot| ledger.route(slot)).collect();
    let sizes = ledger.sizes();
    // That a removed node was drained is kept.
    let known = state.store.members();
    let is_member = |node: &NodeId| known.contains_key(&node.0);
    let drained = ledger
        .drained()
        .filter(is_member)
        .map(|node| node.0)
        .collect();
    let alarms = state.ledger.alarms().all();
    Json(NodeStatus {
        cluster: state.cluster.to_string(),
        cluster_id: ledger.cluster_id().map(|it| it.id.to_string()),
        waiting_edges,
        disk_wait_ms: state.store.flush_counts().waited_ms(),
        stalled_nodes: stalled.iter().map(|node| node.0).collect(),
        ledger_ahead_ms,
        incarnation: ledger.incarnation().0,
        cluster_version: ledger.cluster_version(),
        supported_cluster_version: ledger.supported_version(),
        node: state.node.0,
        boot: service.as_ref().map(|service| service.boot.0),
        role: role(&standing, state.node).to_owned(),
        term: standing.term,
        leader: standing.leader.map(|leader| leader.0),
        voters: standing.voters.iter().map(|voter| voter.0).collect(),
        members: members(&state),
        last_index: standing.last_index,
        committed: standing.committed_index,
        applied: applied.unwrap_or(0),
        snapshot: SnapshotProgress {
            received_bytes: transfer.received,
            bytes: transfer.bytes,
            under_way: transfer.is_under_way,
        },
        ledger_index: ledger.index(),
        ledger_time_ms: ledger.time().0,
        revision: ledger.catalog().revision().to_string(),
        digest: format!("{:032x}", ledger.digest()),
        confirmed_age_ms: service
            .as_ref()
            .and_then(|s| s.confirmation.age_ms(clock::mono())),
        slots: slots(&routes),
        drained,
        owners: owners(&routes),
        unowned: routes.iter().filter(|route| route.owner.is_none()).count(),
        routes_index: ledger.routes_index(),
        sessions: SessionCounts {
            open: sizes.sessions_open,
            absent: sizes.sessions_absent,
            known: sizes.sessions_known,
        },
        edges_connected: load(&issuer.connected),
        accounts: sizes.accounts,
        issuer: IssuerCounts {
            granted_units: load(&issuer.granted),
            pooled_units: load(&issuer.pooled),
            stranded_units: load(&issuer.stranded),
            recalls: load(&issuer.recalls),
        },
        suspense_units: ledger.suspense_units(),
        alarms: alarms
            .map(|(name, count)| (name.to_owned(), count))
            .collect(),
        disk: Disk {
            path: state.data_dir.display().to_string(),
            free_bytes: free,
            total_bytes: total,
        },
    })
}

fn role(standing: &crate::raft::consensus::RaftStatus, node: NodeId) -> &'static str {
    if standing.is_leader {
        "leader"
    } else if standing.voters.contains(&node) {
        "follower"
    } else {
        "learner"
    }
}

fn members(state: &AdminState) -> Vec<Member> {
    crate::raft::member_addresses(&state.store, &state.configured)
        .iter()
        .map(|(node, quic)| Member {
            node: *node,
            quic: quic.clone(),
        })
        .collect()
}

/// Per node: how many slots it is issuer of.
fn slots(routes: &[Route]) -> BTreeMap<String, usize> {
    let mut counts = BTreeMap::new();
    for (node, _) in routes.iter().filter_map(|route| route.owner) {
        *counts.entry(node.0.to_string()).or_default() += 1;
    }
    counts
}

/// Per owner: how many slots, and the range of their epochs.
fn owners(routes: &[Route]) -> Vec<SlotOwner> {
    let mut owners: BTreeMap<_, (usize, Epoch, Epoch)> = BTreeMap::new();
    for route in routes {
        let Some((node, boot)) = route.owner else {
            continue;
        };
        let owner = owners
            .entry((node, boot))
            .or_insert((0, route.epoch, route.epoch));
        owner.0 += 1;
        owner.1 = owner.1.min(route.epoch);
        owner.2 = owner.2.max(route.epoch);
    }
    owners
        .into_iter()
        .map(|((node, boot), (slots, low, high))| SlotOwner {
            node: node.0,
            boot: boot.0,
            slots,
            epoch_min: low.0,
            epoch_max: high.0,
        })
        .collect()
}

/// Free and whole size of the disk under the data directory, in bytes.
pub(super) fn disk(state: &AdminState) -> (Option<u64>, Option<u64>) {
    match rustix::fs::statvfs(&state.data_dir) {
        Ok(found) => (
            Some(found.f_bavail.saturating_mul(found.f_frsize)),
            Some(found.f_blocks.saturating_mul(found.f_frsize)),
        ),
        Err(_) => (None, None),
    }
}

/// `GET /livez`: the process runs and its state is whole.
pub(super) async fn livez(State(state): State<Arc<AdminState>>) -> &'static str {
    // Takes the lock: a poisoned one ends the request, and the probe sees it.
    drop(state.ledger.read());
    "ok\n"
}

/// `GET /readyz`: edges are served, and the view is confirmed.
pub(super) async fn readyz(State(state): State<Arc<AdminState>>) -> Result<&'static str, Problem> {
    check_certificate(&state)?;
    let service = state.serving.borrow().clone();
    let service = service.ok_or_else(|| {
        problem::unavailable("the node is still starting and has no boot number yet")
    })?;
    match service.confirmation.age_ms(clock::mono()) {
        Some(_) => Ok("ready\n"),
        None => Err(problem::unavailable(
            "the node's replica is not confirmed as current, because it cannot reach a leader",
        )),
    }
}

/// Turns a request away at once if this node is not ready and the client has other nodes to try.
pub(super) async fn step_aside(
    state: State<Arc<AdminState>>,
    request: Request,
    next: Next,
) -> Result<Response, Problem> {
    if request.headers().contains_key(IF_READY) && readyz(state.clone()).await.is_err() {
        let (title, detail) = (
            "The node is not ready",
            "this node is starting or is cut off from the majority",
        );
        return Err(Problem::new(
            StatusCode::MISDIRECTED_REQUEST,
            NOT_READY,
            title,
            detail,
        ));
    }
    if request.uri().path() != "/admin/v1/status" {
        check_certificate(&state)?;
    }
    Ok(next.run(request).await)
}

/// A revoked node learns of no further revocations, so it cannot tell whom to refuse.
pub(super) fn check_certificate(state: &AdminState) -> Result<(), Problem> {
    match state.tls.is_revoked() {
        true => Err(problem::unavailable(
            "this node's certificate was revoked: renew it, or stop the node",
        )),
        false => Ok(()),
    }
}
