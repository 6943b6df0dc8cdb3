//! The rules that concern the plain rate limiter.

use super::Validator;
use crate::model::limiter::namespace::{NAMESPACES_MAX, RULES_MAX};
use crate::protocol::admin::Item;
use crate::protocol::item::ItemView;
use std::collections::BTreeSet;

impl Validator<'_> {
    /// Bounds the namespaces and the rules that the catalog has after the change.
    pub(super) fn limiter(&mut self, items: &[Item]) {
        let (mut named, mut parts) = (BTreeSet::new(), Vec::new());
        for item in items {
            if let ItemView::Namespace(id, part) = item.view() {
                named.insert(id);
                parts.extend(part);
            }
        }
        if named.is_empty() {
            return;
        }
        let stored = self.catalog.namespaces().map(|it| &**it);
        parts.extend(stored.filter(|it| !named.contains(it.id.as_str())));
        let namespaces = parts.iter().filter(|it| it.part == 0).count();
        let help = "a namespace without rules needs no entry";
        self.at_most(
            "namespace",
            (namespaces, NAMESPACES_MAX),
            "namespaces",
            help,
        );
        let rules = parts.iter().map(|it| it.rules.len()).sum();
        let help = "join rules with a wildcard, or state the limit in the call";
        self.at_most(
            "namespace",
            (rules, RULES_MAX),
            "rules in all namespaces",
            help,
        );
    }
}
