//! Records the random id by which edges recognize this cluster's data.
//!
//! The first proposed id wins. It holds for one incarnation, so data that is restored twice from
//! the same backup gets two different ids.

use super::TableLayer;
use crate::base::ids::{Incarnation, SessionId};
use crate::base::tagged::Tagged;
use crate::protocol::cluster_info::ClusterId;
use crate::protocol::version::CLUSTER_VERSION_2;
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
        self.cluster_version() >= CLUSTER_VERSION_2 && self.cluster_id().is_none()
    }

    pub(crate) fn set_cluster_id(&mut self, id: ClusterId) {
        if self.needs_cluster_id() {
            let entry = ClusterIdEntry {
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
        ledger.meta.cluster_version = CLUSTER_VERSION_2;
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
