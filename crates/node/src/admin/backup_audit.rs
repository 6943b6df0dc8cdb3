//! Records in the audit log who began a backup.
//!
//! The entry normally comes first, so that the backup contains it. A backup must also work without a
//! majority. The node then makes the entry when the majority is back, unless it stops before that.

use super::AdminState;
use super::changes::catch_up;
use super::roles::Caller;
use crate::base::clock;
use crate::raft::consensus::ProposeError;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tollgate_core::model::account::Name;
use tollgate_core::protocol::access::AccessChange;
use tollgate_core::protocol::admin::AdminCommand;
use tollgate_core::protocol::command::Command;
use tollgate_core::protocol::rules::Rule;

/// The pause between two attempts to make an entry.
const PAUSE: Duration = Duration::from_secs(1);

/// For how long a node tries to make an entry: seven days.
const GIVE_UP_AFTER_MS: u64 = 7 * 24 * 3_600_000;

/// The command that records a backup. Its idempotency key makes it safe to repeat.
pub(super) fn entry(state: &AdminState, caller: &Caller, id: Name) -> Command {
    let (node, began) = (state.node, clock::wall());
    Command::Admin(Box::new(AdminCommand {
        principal: caller.name().clone(),
        idempotency_key: Some(id.clone()),
        base_revision: None,
        reason: "a backup was requested".into(),
        change: AccessChange::NoteBackup { id, node, began }.into(),
    }))
}

/// Commits the entry, or goes on trying in the background. Below cluster version 4 it does nothing,
/// because older nodes could not decode the command.
pub(super) async fn record(state: Arc<AdminState>, entry: Command, has_majority: bool) {
    if !state.ledger.read().follows(Rule::BackupAudit) {
        return;
    }
    if has_majority && state.proposer.propose(&entry).await.is_ok() {
        // If this fails, the entry is in the cluster's log but may be missing from the backup.
        drop(catch_up(&*state.consensus).await);
        return;
    }
    tracing::warn!("the backup gets its audit entry when this node reaches a majority again");
    tokio::spawn(record_later(Arc::downgrade(&state), entry));
}

/// This must not hold the node's state, which would keep the store open after a stop.
async fn record_later(state: Weak<AdminState>, entry: Command) {
    let until = clock::mono().plus_ms(GIVE_UP_AFTER_MS);
    while clock::mono() < until
        && let Some(proposer) = state.upgrade().map(|state| state.proposer.clone())
    {
        match proposer.propose(&entry).await {
            Ok(_) => return,
            Err(ProposeError::Stopped) => break,
            Err(_) => drop(proposer),
        }
        tokio::time::sleep(PAUSE).await;
    }
    tracing::error!("a backup has got no audit entry, because no majority was reached");
}
