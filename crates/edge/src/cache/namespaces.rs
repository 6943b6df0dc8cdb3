//! [`Namespaces`]: the catalog's namespaces, in the form that calls use.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use tollgate_core::model::limiter::Matcher;
use tollgate_core::model::limiter::namespace::NamespacePart;

/// One namespace of the catalog.
#[derive(Debug)]
pub struct Namespace {
    pub(crate) fails_open: bool,
    /// True if the answers to Envoy add no headers.
    pub omits_headers: bool,
    pub(crate) matcher: Matcher,
    /// The label of each rule in metrics.
    pub(crate) labels: Vec<String>,
    /// Until when the refused hits of each rule count, by the edge's clock. The last entry is for overrides.
    pub(crate) charged_afterwards: Vec<AtomicU64>,
}

/// All namespaces of the catalog.
#[derive(Debug, Default)]
pub(crate) struct Namespaces(BTreeMap<String, Arc<Namespace>>);

impl Namespaces {
    /// Joins the parts, which are in the catalog's order.
    pub(crate) fn new(parts: &[Arc<NamespacePart>]) -> Self {
        let namespaces = parts.chunk_by(|one, next| one.id == next.id).map(|parts| {
            let rules: Vec<_> = parts.iter().flat_map(|it| &it.rules).cloned().collect();
            let namespace = Namespace {
                fails_open: parts[0].fails_open,
                omits_headers: parts[0].omits_headers,
                labels: rules.iter().map(|it| it.label()).collect(),
                charged_afterwards: (0..=rules.len()).map(|_| AtomicU64::new(0)).collect(),
                matcher: Matcher::new(rules),
            };
            (parts[0].id.clone(), Arc::new(namespace))
        });
        Self(namespaces.collect())
    }

    pub(crate) fn get(&self, id: &str) -> Option<&Arc<Namespace>> {
        self.0.get(id)
    }

    pub(super) fn any_fails_open(&self) -> bool {
        self.0.values().any(|it| it.fails_open)
    }
}
