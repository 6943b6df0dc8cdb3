//! Carries the levels of rate buckets across a graceful restart in which no other node could take
//! this node's slots. [`crate::storage::buckets`] stores them.

use crate::admin::AdminState;
use crate::storage::buckets;
use std::sync::Arc;
use tollgate_core::protocol::command::Command;

/// How often a command is proposed. The leader of a cluster that has just started may change.
const ATTEMPTS: usize = 3;

/// Saves the commands that hand this node's buckets over, for its next start.
pub(super) async fn save_buckets(state: &AdminState, commands: Vec<Command>) {
    let dir = state.data_dir.clone();
    let saved = tokio::task::spawn_blocking(move || buckets::save(&dir, &commands));
    if let Ok(Err(error)) = saved.await {
        tracing::warn!(%error, "cannot save the rate buckets, so they will start empty");
    }
}

/// Proposes what the last shutdown saved. Call this once the node has its new boot, because its
/// slots are then in their next epoch.
pub(super) async fn hand_over_saved_buckets(state: Arc<AdminState>) {
    let dir = state.data_dir.clone();
    let commands = match tokio::task::spawn_blocking(move || buckets::take(&dir)).await {
        Ok(Ok(commands)) => commands,
        Ok(Err(error)) => {
            tracing::warn!(%error, "cannot read the saved rate buckets, so they start empty");
            return;
        }
        Err(_) => return,
    };
    let proposals = commands.iter().map(|command| propose(&state, command));
    if futures::future::join_all(proposals).await.contains(&false) {
        tracing::warn!("the saved rate buckets may not have been handed over, and may start empty");
    }
}

async fn propose(state: &AdminState, command: &Command) -> bool {
    for _ in 0..ATTEMPTS {
        if state.proposer.propose(command).await.is_ok() {
            return true;
        }
    }
    false
}
