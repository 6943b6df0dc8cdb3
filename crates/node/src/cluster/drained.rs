//! Makes a drained node transfer its leadership once other nodes have taken over its slots.
//!
//! A drained node still votes, so it can be elected again. It then leads just long enough to
//! reassign the previous leader's slots, and transfers leadership once more. The target must be a
//! voter that is ready and not drained, so that leadership does not bounce back and forth. If there
//! is no such voter, the node keeps leading.

use crate::base::fatal::Fatal;
use crate::machine::SharedLedger;
use crate::raft::RaftNode;
use crate::raft::consensus::Consensus;
use std::collections::BTreeSet;
use std::time::Duration;
use tollgate_core::base::ids::{NodeId, Slot};
use tollgate_node_core::cluster::coordinator;
use tollgate_node_core::cluster::failure_detector::SILENCE_MS;

/// The time between checks, of which two in a row must find this node leading. It is longer than
/// the timeout after which a failed node's slots move.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

const _: () = assert!(LOOK_INTERVAL.as_millis() > SILENCE_MS as u128);

/// The pause after an attempt to transfer leadership.
const PAUSE: Duration = Duration::from_secs(5);

/// Sees to it until the node stops.
pub(crate) async fn run(raft: RaftNode, node: NodeId, ledger: SharedLedger, fatal: Fatal) {
    let standing = raft.standing();
    let mut look = tokio::time::interval(LOOK_INTERVAL);
    let mut led = None;
    loop {
        tokio::select! {
            _ = look.tick() => {}
            () = fatal.stopping() => return,
        }
        let leads = {
            let standing = standing.borrow();
            standing.is_leader.then_some(standing.term)
        };
        if leads.is_none() || std::mem::replace(&mut led, leads) != leads {
            continue;
        }
        let Some(drained) = to_relieve(&ledger, node) else {
            continue;
        };
        match raft.heir(&drained).await {
            Some(heir) if heir.is_ready => {
                tracing::info!(
                    to = %heir.node,
                    "this node is drained and has transferred its leadership"
                );
                raft.hand_over_leadership(heir.node).await;
            }
            _ => tracing::debug!(
                "this node is drained but remains the leader, because no other voter is ready"
            ),
        }
        look.reset_after(PAUSE);
    }
}

/// Returns the drained nodes if this is one of them and it has no slots left. A leader hands over
/// its slots first, while it can still assign them.
fn to_relieve(ledger: &SharedLedger, node: NodeId) -> Option<BTreeSet<NodeId>> {
    let ledger = ledger.read();
    let is_idle = || !Slot::all().any(|slot| coordinator::owns(&ledger, node, slot));
    (ledger.is_drained(node) && is_idle()).then(|| ledger.drained().collect())
}
