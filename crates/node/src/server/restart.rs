//! Carries the levels of rate buckets across a graceful restart in which no other node could take
//! this node's slots. [`crate::storage::buckets`] stores them.

use crate::admin::AdminState;
use crate::storage::buckets;
use tollgate_core::protocol::command::Command;

/// Saves the commands that hand this node's buckets over, for its next start.
pub(super) async fn save_buckets(state: &AdminState, commands: Vec<Command>) {
    if commands.is_empty() {
        return;
    }
    let dir = state.data_dir.clone();
    let saved = tokio::task::spawn_blocking(move || buckets::save(&dir, &commands));
    if let Ok(Err(error)) = saved.await {
        tracing::warn!(%error, "cannot save the rate buckets, so they will start empty");
    }
}

/// Takes what the last shutdown saved. Propose it once the node has its new boot, because its slots
/// are then in their next epoch.
pub(super) async fn read_saved_buckets(state: &AdminState) -> Vec<Command> {
    let dir = state.data_dir.clone();
    match tokio::task::spawn_blocking(move || buckets::take(&dir)).await {
        Ok(Ok(commands)) => commands,
        Ok(Err(error)) => {
            tracing::warn!(%error, "cannot read the saved rate buckets, so they start empty");
            Vec::new()
        }
        Err(_) => Vec::new(),
    }
}
