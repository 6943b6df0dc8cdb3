//! Gives the cluster its random id as soon as the cluster version allows one.
//!
//! Every node proposes an id, and the ledger keeps the first.

use crate::base::fatal::Fatal;
use crate::issuer::confirmation::Confirmation;
use crate::machine::SharedLedger;
use crate::raft::consensus::Proposer;
use std::time::Duration;
use tollgate_core::base::tagged::Tagged;
use tollgate_core::protocol::cluster_info::ClusterId;
use tollgate_core::protocol::command::{Command, SetClusterId};

/// The pause before a proposal that failed is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Runs until the node stops.
pub(crate) async fn run(
    ledger: SharedLedger,
    confirmation: Confirmation,
    proposer: Proposer,
    fatal: Fatal,
) {
    let setting = async {
        let needs_id = || ledger.read().needs_cluster_id();
        let has_id = || ledger.read().cluster_id().is_some();
        let is_allowed = || (needs_id() || has_id()).then_some(());
        confirmation.find(is_allowed).await;
        while needs_id() {
            let id = match getrandom::u64() {
                Ok(random) => ClusterId(random),
                Err(error) => {
                    return fatal.report(format!(
                        "the system's random number generator failed: {error}"
                    ));
                }
            };
            let command = Command::SetClusterId(Tagged(SetClusterId { id }));
            match proposer.propose(&command).await {
                Ok(_) => break,
                Err(error) => tracing::debug!(%error, "the cluster has no id yet"),
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        std::future::pending::<()>().await;
    };
    tokio::select! {
        () = setting => {}
        () = fatal.stopping() => {}
    }
}
