//! Records which pepper the cluster uses for key secrets. The first node sets it permanently for
//! all nodes.
//!
//! A node with a different pepper would create keys that other nodes reject, and would reject
//! theirs. Comparing pepper ids lets such a node find out. The ledger never sees the pepper itself.
//! See [`crate::model::catalog::SecretMac`].

use super::TableLayer;
use crate::model::catalog::PepperId;
use crate::protocol::command::NamePepperReply;

impl TableLayer {
    /// The cluster's pepper; `None` before a node named its own.
    #[must_use]
    pub fn pepper(&self) -> Option<PepperId> {
        self.pepper.get(&()).copied()
    }

    pub(crate) fn name_pepper(&mut self, named: PepperId) -> NamePepperReply {
        if let Some(cluster) = self.pepper().or_else(|| self.pepper_of_keys(named))
            && cluster != named
        {
            return NamePepperReply::Other { cluster };
        }
        if self.pepper().is_none() {
            self.pepper.put((), named);
        }
        NamePepperReply::Same
    }

    /// Of a cluster that has keys and never named a pepper: `named`, if any key has it, else that
    /// of the first. A node that is the first with a wrong pepper does not make it the cluster's.
    /// Looks at every key, once in a cluster's life and with every start of such a node.
    fn pepper_of_keys(&self, named: PepperId) -> Option<PepperId> {
        let secrets = || self.catalog.keys().flat_map(|key| &key.secrets);
        let first = secrets().next()?.mac.pepper;
        let any = secrets().any(|secret| secret.mac.pepper == named);
        Some(if any { named } else { first })
    }
}
