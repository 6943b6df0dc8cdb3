//! Gives the members of a restored cluster their common [`Lineage`], before they take part in Raft.
//!
//! A restore is deterministic, so two restores of one backup begin with the same data. To tell them
//! apart, the member with the lowest id waits until all the others are restored and unused, and then
//! generates a random id. The others adopt that id, and so does a node that is added later.

use super::joining::{self, Joining};
use crate::storage::{REBUILD, lineage};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;
use tollgate_core::base::ids::NodeId;
use tollgate_wire::quic::{DialError, Dialer, Endpoint, Lineage};

/// The pause between two looks at the other members.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);

/// A starting node and the members in its configuration.
pub(crate) struct ConfiguredMembers<'a> {
    pub(crate) endpoint: &'a Endpoint,
    pub(crate) data_dir: &'a Path,
    pub(crate) node: NodeId,
    pub(crate) addresses: &'a BTreeMap<u64, String>,
}

impl ConfiguredMembers<'_> {
    /// Agrees on the lineage with the other members, if this is the first start after a restore.
    pub(crate) async fn meet_after_restore(&self) -> Result<(), String> {
        let Lineage::Restored { state } = self.endpoint.lineage() else {
            return Ok(());
        };
        let others = joining::others(self.endpoint, self.node, self.addresses);
        let is_first = self.addresses.keys().next() == Some(&self.node.0);
        let mut logged = None;
        loop {
            let found = other_lineages(&others).await;
            let founded = found.iter().find(
                |(_, it)| matches!(it, Lineage::Founded { state: theirs, .. } if *theirs == state),
            );
            if let Some((teller, founded)) = founded {
                let endpoint = self.endpoint.with_lineage(*founded);
                let joining = joining::ask(&endpoint, self.node, self.addresses).await;
                joining.map_err(|_| self.has_run_before(*teller))?;
                return self.adopt(*founded);
            }
            let is_ready = |node: &NodeId| found.get(node) == Some(&Lineage::Restored { state });
            let missing = others.iter().map(|(node, _)| *node);
            let missing: Vec<NodeId> = missing.filter(|node| !is_ready(node)).collect();
            if is_first && missing.is_empty() {
                let id = getrandom::u64().map_err(|error| {
                    format!("the system's random number generator failed: {error}")
                })?;
                return self.adopt(Lineage::Founded { state, id });
            }
            let waiting = missing.iter().map(|node| match found.get(node) {
                Some(other) => format!("node {node} has {other}"),
                None => format!("node {node} does not answer"),
            });
            let waiting = waiting.collect::<Vec<_>>().join(", ");
            if !waiting.is_empty() && logged.as_ref() != Some(&waiting) {
                tracing::warn!(
                    "the restored cluster starts once all members run with the same backup and the \
                     same list of members, which gives the state {state:016x}: {waiting}"
                );
                logged = Some(waiting);
            }
            tokio::time::sleep(LOOK_INTERVAL).await;
        }
    }

    /// Decides what an empty log means, like [`joining::ask`]. If the other members turn out to
    /// belong to a restored cluster, this node adopts their lineage.
    pub(crate) async fn join(&self) -> Result<Joining, String> {
        let ask = async |endpoint: &Endpoint| {
            let joining = joining::ask(endpoint, self.node, self.addresses).await;
            joining.map_err(|error| error.to_string())
        };
        let founded = tokio::select! {
            joining = ask(self.endpoint) => return joining,
            founded = self.find_restored_cluster() => founded,
        };
        let joining = ask(&self.endpoint.with_lineage(founded)).await?;
        self.adopt(founded)?;
        Ok(joining)
    }

    async fn find_restored_cluster(&self) -> Lineage {
        let others = joining::others(self.endpoint, self.node, self.addresses);
        loop {
            tokio::time::sleep(LOOK_INTERVAL).await;
            let mut found = other_lineages(&others).await.into_values();
            if let Some(founded) = found.find(|it| matches!(it, Lineage::Founded { .. })) {
                return founded;
            }
        }
    }

    /// Stores the lineage before any other node can see it.
    fn adopt(&self, founded: Lineage) -> Result<(), String> {
        lineage::write(self.data_dir, founded).map_err(|error| error.to_string())?;
        self.endpoint.set_lineage(founded);
        tracing::info!(lineage = %founded, "this node belongs to a restored cluster");
        Ok(())
    }

    fn has_run_before(&self, teller: NodeId) -> String {
        format!(
            "this data directory was just restored, but node {teller} belongs to an earlier restore \
             of the same backup, in which node {} has already run. To restore the whole cluster \
             again, stop all nodes and restore each of them. To keep the running cluster, {REBUILD}",
            self.node
        )
    }
}

/// Dials each node once, and returns the lineages that were a reason to hang up.
async fn other_lineages(others: &[(NodeId, Dialer)]) -> BTreeMap<NodeId, Lineage> {
    let dials = others.iter().map(|(node, dialer)| async move {
        let error = match dialer.connection().await.err()? {
            DialError::BackingOff { last, .. } => *last,
            error => error,
        };
        match error {
            DialError::Lineage { found, .. } => Some((*node, found)),
            _ => None,
        }
    });
    let found = futures::future::join_all(dials).await;
    found.into_iter().flatten().collect()
}
