//! Records the random id by which edges recognize this cluster's data.
//!
//! The first proposed id wins. It holds for one incarnation, so data that is restored twice from
//! the same backup gets two different ids.

use super::TableLayer;
use crate::base::ids::{Incarnation, SessionId};
use crate::base::tagged::{Tagged, is_default};
use crate::protocol::cluster_info::ClusterId;
use crate::protocol::rules::Rule;
use serde::{Deserialize, Serialize};

/// The cluster's id, and the circumstances in which it was set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterIdEntry {
    /// The id.
    pub id: ClusterId,
    /// The incarnation that the id belongs to.
    pub incarnation: Incarnation,
    /// True if the cluster had opened sessions before it got this id.
    pub older_than_id: bool,
    /// The clusters that this one was restored from, oldest first. It lacks those that were restored
    /// below cluster version 4.
    #[serde(default, skip_serializing_if = "is_default")]
    pub ancestors: Vec<(Incarnation, ClusterId)>,
    /// True if the edges of unrelated clusters may follow this one.
    #[serde(default, skip_serializing_if = "is_default")]
    pub adopts_edges: bool,
}

impl TableLayer {
    /// The id of the present incarnation, once it is set.
    #[must_use]
    pub fn cluster_id(&self) -> Option<&ClusterIdEntry> {
        let Tagged(entry) = self.cluster_id.get(&())?;
        (entry.incarnation == self.meta.incarnation).then_some(entry)
    }

    /// True if the cluster version allows an id, but none is set yet.
    #[must_use]
    pub fn needs_cluster_id(&self) -> bool {
        self.follows(Rule::ClusterId) && self.cluster_id().is_none()
    }

    /// True if it is certain that this cluster is not the given one, and was not restored from it.
    pub(crate) fn is_unrelated_to(&self, (incarnation, id): (Incarnation, ClusterId)) -> bool {
        self.cluster_id().is_some_and(|own| {
            let mut line = own
                .ancestors
                .iter()
                .copied()
                .chain([(own.incarnation, own.id)]);
            incarnation > own.incarnation || line.any(|it| it.0 == incarnation && it.1 != id)
        })
    }

    pub(crate) fn adopt_edges(&mut self) {
        self.cluster_id
            .update(&(), |entry| entry.0.adopts_edges = true);
    }

    pub(crate) fn set_cluster_id(&mut self, id: ClusterId) {
        if self.needs_cluster_id() {
            let mut ancestors = Vec::new();
            if let Some(Tagged(parent)) = self.cluster_id.get(&())
                && self.follows(Rule::Lineage)
            {
                ancestors.extend(&parent.ancestors);
                ancestors.push((parent.incarnation, parent.id));
            }
            let entry = ClusterIdEntry {
                ancestors,
                adopts_edges: false,
                id,
                incarnation: self.meta.incarnation,
                older_than_id: self.meta.last_session > SessionId(0),
            };
            self.cluster_id.put((), Tagged(entry));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ledger::Ledger;

    #[test]
    fn the_first_id_of_an_incarnation_stays_and_is_stored() {
        let mut ledger = Ledger::new(Incarnation(1));
        let set = |ledger: &mut Ledger, id| {
            ledger.set_cluster_id(ClusterId(id));
            let entry = ledger.cluster_id();
            entry.map(|entry| (entry.id.0, entry.older_than_id))
        };
        assert_eq!(set(&mut ledger, 6), None, "version 1 has no id");
        ledger.meta.cluster_version = crate::protocol::version::CLUSTER_VERSION_2;
        let before = ledger.digest();
        assert_eq!(set(&mut ledger, 7), Some((7, false)));
        assert_eq!(set(&mut ledger, 8), Some((7, false)));
        assert_ne!(ledger.digest(), before);

        let mut restored = Ledger::restore(ledger.records()).unwrap();
        assert_eq!(restored.digest(), ledger.digest());
        assert_eq!(restored.cluster_id(), ledger.cluster_id());
        restored.meta.incarnation = Incarnation(2);
        restored.meta.last_session = SessionId(1);
        assert_eq!(set(&mut restored, 9), Some((9, true)));
    }
}
