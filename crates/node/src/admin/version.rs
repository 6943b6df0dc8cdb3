//! Raises the cluster version, and rejects changes and new nodes that do not fit the version in
//! force.

use super::AdminState;
use super::changes::{About, catch_up, judged, pepper, read, submit};
use super::nodes;
use super::problem::{self, Problem};
use super::roles::Caller;
use axum::Json;
use axum::body::Body;
use axum::extract::{Extension, State};
use axum::http::HeaderMap;
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;
use tollgate_api::cluster::Upgraded;
use tollgate_api::common::ReasonOnly;
use tollgate_core::base::ids::NodeId;
use tollgate_core::protocol::admin::Change;

/// Raise the cluster version
///
/// Raises it to the newest version that any member supports, provided that all members support it.
/// The request must go to the leader.
#[utoipa::path(post, path = "/admin/v1/cluster/upgrade", tag = "cluster",
    request_body = ReasonOnly,
    responses((status = 200, description = "The result.", body = Upgraded)))]
pub(super) async fn upgrade(
    State(state): State<Arc<AdminState>>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<Upgraded>, Problem> {
    let ReasonOnly { reason } = read(body).await?;
    let about = About::new(&caller, &headers, reason)?;
    // Until the cluster has a pepper, its founders are still choosing the version.
    pepper(&state)?;
    // No node may be added between the survey and the raise.
    let _changing = state.changing_members.lock().await;
    let members = nodes::members(&state, |_| true).await?;
    let mut survey = state.survey();
    survey
        .ask(&crate::raft::member_addresses(
            &state.store,
            &state.configured,
        ))
        .await;
    let supported = members.voters.union(&members.learners);
    let supported = supported.map(|node| (*node, survey.supported_by(*node)));
    let in_force = state.ledger.read().cluster_version();
    let to = choose(in_force, &supported.collect())?;
    let command = about.command(Change::RaiseClusterVersion { to });
    let (_, changed) = judged(submit(&state, command).await?)?;
    Ok(Json(Upgraded {
        cluster_version: to,
        changed,
    }))
}

/// Chooses the version to raise to. `supported` has every member, with `None` if it did not answer.
fn choose(in_force: u32, supported: &BTreeMap<NodeId, Option<u32>>) -> Result<u32, Problem> {
    let newest = supported.values().flatten().copied().max();
    let Some(to) = newest.filter(|newest| *newest > in_force) else {
        return Ok(in_force);
    };
    let (mut too_old, mut unreachable, mut causes) = (Vec::new(), Vec::new(), Vec::new());
    for (node, version) in supported {
        match version {
            Some(version) if *version >= to => {}
            Some(version) => {
                too_old.push(node);
                causes.push(format!("node {node} supports only version {version}"));
            }
            None => {
                unreachable.push(node);
                causes.push(format!("node {node} cannot be reached"));
            }
        }
    }
    if causes.is_empty() {
        return Ok(to);
    }
    let detail = format!(
        "the cluster version stays at {in_force}, because every member must support version {to}: \
         {}. Upgrade, start or remove each of these nodes, then try again",
        causes.join(", ")
    );
    Err(problem::cluster_version(detail)
        .with("too_old", json!(too_old))
        .with("unreachable", json!(unreachable)))
}

/// Fails if `change` needs a higher cluster version than the one in force. Such a change must not
/// enter the log, because an older node would stop at it.
pub(super) async fn require(state: &AdminState, change: &Change) -> Result<(), Problem> {
    let find_problem = || state.ledger.read().version_problem(change);
    if find_problem().is_none() {
        return Ok(());
    }
    // The version may have been raised a moment ago, or the cluster may still be starting.
    catch_up(&*state.consensus).await?;
    pepper(state)?;
    find_problem().map_or(Ok(()), |found| Err(problem::invalid(&[found])))
}

/// Fails if a node that is about to be added says that it does not support the version in force.
///
/// A node may be added before it is started. If it then turns out to be too old, it stops while it
/// catches up and never becomes a voter.
pub(super) async fn require_of_new_node(
    state: &AdminState,
    node: NodeId,
    quic: &str,
) -> Result<(), Problem> {
    let mut survey = state.survey();
    survey
        .ask(&BTreeMap::from([(node.0, quic.to_owned())]))
        .await;
    let in_force = state.ledger.read().cluster_version();
    match survey.supported_by(node) {
        Some(version) if version < in_force => Err(problem::cluster_version(format!(
            "node {node} supports only cluster version {version}, but the cluster is at version \
             {in_force}. Upgrade the node, then add it"
        ))
        .with("too_old", json!([node]))
        .with("unreachable", json!([]))),
        _ => Ok(()),
    }
}
