//! What the catalog says about the plain rate limiter: its namespaces, and the limits of its accounts.

use super::Catalog;
use crate::base::tagged::Tagged;
use crate::model::account::AccountParts;
use crate::model::catalog::Allowance;
use crate::model::limiter::{self, namespace::NamespacePart};
use crate::protocol::rules::Rule;
use std::sync::Arc;

impl Catalog {
    /// The parts of all namespaces, by id and number.
    pub fn namespaces(&self) -> impl Iterator<Item = &Arc<NamespacePart>> {
        self.licensing.namespaces.iter().map(|(_, part)| &part.0)
    }

    /// The parts of one namespace, in order.
    pub(crate) fn namespace(&self, id: &str) -> impl Iterator<Item = &NamespacePart> {
        let parts = (id.to_owned(), 0)..=(id.to_owned(), u16::MAX);
        self.licensing
            .namespaces
            .range(parts)
            .map(|(_, part)| &*part.0)
    }

    pub(crate) fn set_namespace_part(
        &mut self,
        key: (String, u16),
        part: Option<Arc<NamespacePart>>,
    ) {
        match part {
            Some(part) => self.licensing.namespaces.put(key, Tagged(part)),
            None => _ = self.licensing.namespaces.remove(&key),
        }
    }

    /// What an account of the limiter allows, or `None` for any other account.
    pub(super) fn limiter_allowance(&self, parts: &AccountParts<'_>) -> Option<Allowance> {
        limiter::allowance_of(parts).filter(|_| Rule::Limiter.applies_at(self.cluster_version))
    }
}
