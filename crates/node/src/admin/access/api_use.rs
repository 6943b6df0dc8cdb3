//! Tells the ledger who uses the admin API, at most once an hour for each caller.

use crate::admin::AdminState;
use crate::admin::roles::Caller;
use std::collections::HashSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tollgate_core::protocol::access::AccessChange;
use tollgate_core::protocol::admin::AdminCommand;
use tollgate_core::protocol::command::Command;
use tollgate_core::protocol::rules::Rule;
use tollgate_wire::identity::PeerIdentity;

/// How old the recorded use of a caller may be before it is recorded again.
const RESOLUTION_MS: u64 = 3_600_000;

/// How long a node waits after one attempt before it makes another for the same caller.
const PAUSE: Duration = Duration::from_secs(1);

/// The callers whose use this node is recording now.
#[derive(Default)]
pub(crate) struct Recording(Mutex<HashSet<PeerIdentity>>);

impl Recording {
    fn callers(&self) -> MutexGuard<'_, HashSet<PeerIdentity>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Records a caller's use in the background, so that reads work without a majority.
pub(super) fn note(state: &Arc<AdminState>, caller: &Caller) {
    let Ok(caller_role) = caller.admin_role() else {
        return;
    };
    let is_due = {
        let ledger = state.ledger.read();
        let known = ledger.api_use(caller.name(), caller_role);
        ledger.follows(Rule::ApiUse)
            && known.is_none_or(|known| ledger.time().since_ms(known.last) >= RESOLUTION_MS)
    };
    if !is_due || !state.recording.callers().insert(caller.peer.clone()) {
        return;
    }
    let command = Command::Admin(Box::new(AdminCommand {
        principal: caller.name().clone(),
        idempotency_key: None,
        base_revision: None,
        reason: "the admin API was used".into(),
        change: AccessChange::NoteUse { caller_role }.into(),
    }));
    // The task must not hold the node's state, which would keep the store open after a stop.
    let (proposer, recording) = (state.proposer.clone(), state.recording.clone());
    let peer = caller.peer.clone();
    tokio::spawn(async move {
        if let Err(error) = proposer.propose(&command).await {
            tracing::debug!(%error, %peer, "the caller's next request will record its use");
        }
        drop(proposer);
        tokio::time::sleep(PAUSE).await;
        recording.callers().remove(&peer);
    });
}
