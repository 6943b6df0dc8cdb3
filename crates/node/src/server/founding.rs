//! Starts a new cluster at the newest cluster version that all of its founders support.
//!
//! Every founder does this before it names its pepper. The admin API needs the pepper before it
//! changes the catalog, and edges are served only afterwards, so no client sees the lower version.
//! A cluster that has been used is never raised here.

use crate::admin::AdminState;
use crate::cluster::confirm;
use crate::cluster::versions::Survey;
use std::collections::BTreeMap;
use std::time::Duration;
use tollgate_core::base::ids::NodeId;
use tollgate_core::model::account::Name;
use tollgate_core::protocol::admin::{AdminCommand, Change};
use tollgate_core::protocol::command::Command;

/// The pause before the leader or a silent founder is asked again.
const PAUSE: Duration = Duration::from_millis(100);

/// Waits until this replica is current, unless the node has run in this cluster before.
///
/// Only a current replica shows whether the cluster is new. A new node that is too old for the
/// cluster also stops here, before it gets the boot number without which it cannot become a voter.
pub(super) async fn catch_up_at_first_start(state: &AdminState) {
    while state.ledger.read().node_boot(state.node).is_none() {
        match confirm::catch_up(&*state.consensus).await {
            Ok(()) => return,
            Err(error) => tracing::debug!(%error, "waiting to catch up with a leader"),
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Waits until all `founders` have answered, and returns the newest version that they all support.
/// Returns `None` as soon as the cluster turns out to be in use.
pub(super) async fn common_version(
    state: &AdminState,
    survey: &mut Survey,
    founders: &BTreeMap<u64, String>,
) -> Option<u32> {
    let mut logged = Vec::new();
    while state.ledger.read().is_unused() {
        let silent = survey.ask(founders).await;
        if silent.is_empty() {
            let supported = |node: &u64| survey.supported_by(NodeId(*node));
            return founders.keys().filter_map(supported).min();
        }
        if silent != logged {
            tracing::info!(
                ?silent,
                "the new cluster waits for all of its nodes to say which versions they support"
            );
            logged = silent;
        }
        tokio::time::sleep(PAUSE).await;
    }
    None
}

/// The command that starts a new cluster at `version`. Repeating it changes nothing.
pub(super) fn command(version: u32) -> Result<Command, String> {
    Ok(Command::Admin(Box::new(AdminCommand {
        principal: Name::new("tollgate").map_err(|error| error.to_string())?,
        idempotency_key: None,
        base_revision: None,
        reason: "the cluster is new".into(),
        change: Change::RaiseClusterVersion { to: version },
    })))
}
