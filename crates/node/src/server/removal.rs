//! Finds out whether this node was removed from its cluster. A removed node receives no more log
//! entries, so it has to ask.
//!
//! It asks only while its replica is unconfirmed, since a member is confirmed four times a second.
//! It asks the members in its log and also those in its configuration, because the log may be
//! outdated. Removal is permanent, so one node that knows of it is enough.

use crate::admin::AdminState;
use crate::base::clock;
use crate::base::fatal::{Fatal, StopReason};
use crate::cluster::joining;
use crate::raft::member_addresses;
use std::sync::Arc;
use std::time::Duration;
use tollgate_wire::quic::Endpoint;

/// Between two looks whether the view is confirmed.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// Stops the node once another says that it was removed.
pub(crate) async fn watch(state: Arc<AdminState>, endpoint: Endpoint, fatal: Fatal) {
    loop {
        tokio::select! {
            () = tokio::time::sleep(LOOK_INTERVAL) => {}
            () = fatal.stopping() => return,
        }
        let service = state.serving.borrow().clone();
        let age = service.and_then(|service| service.confirmation.age_ms(clock::mono()));
        let mut members = member_addresses(&state.store, &state.configured);
        // A node that knows no members has never been a member.
        if age.is_some() || members.is_empty() {
            continue;
        }
        for (node, quic) in &state.configured {
            members.entry(*node).or_insert_with(|| quic.clone());
        }
        if joining::is_removed(&endpoint, state.node, &members).await {
            fatal.stop(StopReason::Removed);
            return;
        }
    }
}
