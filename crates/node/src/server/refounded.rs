//! Stops a server that has founded a cluster of one, although it was the first node of a larger one.
//!
//! Its file names no other member, so it had nobody to ask when it started without its data. The other
//! members still call it, and that gives it away before it takes anything from them.

use crate::admin::AdminState;
use crate::raft::consensus::OnConfirm;
use crate::storage::REBUILD;
use openraft::async_runtime::WatchReceiver;
use std::time::Duration;
use tollgate_core::base::ids::NodeId;
use tollgate_wire::quic::{Accepted, Connection};

/// How long it may take this node to see its own change of the members.
const NOTICE: Duration = Duration::from_millis(500);

/// Answers only the questions of a node that this cluster of one has never had. Returns once the caller may
/// take part in Raft, or the connection has closed.
///
/// # Errors
/// Says why this node must stop, if the caller takes it for a member of its own cluster.
pub(super) async fn answer_stranger(
    state: &AdminState,
    connection: &Connection,
    on_question: &OnConfirm,
) -> Result<(), String> {
    let Some(peer) = connection.peer().node_id() else {
        return Ok(());
    };
    while is_stranger(state, peer)
        && let Ok(opening) = connection.accept().await
    {
        match opening.identify().await {
            Ok(Accepted::Request(question)) => {
                let answer = on_question(peer, question.payload());
                drop(question.answer(&answer).await);
            }
            // The stream is dropped, and a caller that has been added meanwhile opens another.
            Ok(_) if is_stranger(state, peer) => {
                tokio::time::sleep(NOTICE).await;
                if is_stranger(state, peer) {
                    return Err(format!(
                        "node {peer} takes this node for a member of its cluster, but this node has founded \
                         a cluster of its own. Its data was lost or is in another directory. Correct \
                         `data_dir`, or {REBUILD}"
                    ));
                }
            }
            _ => {}
        }
    }
    Ok(())
}

fn is_stranger(state: &AdminState, peer: NodeId) -> bool {
    let members = state
        .raft
        .raft()
        .metrics()
        .borrow_watched()
        .membership_config
        .nodes()
        .count();
    let is_alone = state.configured.keys().eq([&state.node.0]) && members <= 1;
    is_alone && state.ledger.read().node_boot(peer).is_none()
}
