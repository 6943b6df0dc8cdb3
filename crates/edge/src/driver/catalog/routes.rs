//! [`RouteTables`]: receives the catalog's routes and namespaces from the nodes, and puts them in force.
//!
//! Every node sends all routes after its `Hello` and again when they change. New routes come into
//! force only once the cached callers have reached the same revision. A change that adds a route
//! together with its scope or meter therefore never meets a caller that lacks them.

use crate::cache::namespaces::Namespaces;
use std::collections::BTreeMap;
use std::sync::Arc;
use tollgate_core::base::ids::{NodeId, Revision};
use tollgate_core::model::limiter::namespace::NamespacePart;
use tollgate_core::model::llm::LlmTable;
use tollgate_core::model::routes::{PathRules, ROUTES_MAX, Route, Router};
use tollgate_core::protocol::message::ApiRoutes;

/// The routes that one node has sent last.
#[derive(Default)]
struct NodeRoutes {
    revision: Revision,
    routes: Vec<Arc<Route>>,
    paths: PathRules,
    llm: LlmTable,
    namespaces: Vec<Arc<NamespacePart>>,
    is_complete: bool,
}

/// What each node has sent, and which revision is in force.
#[derive(Default)]
pub(super) struct RouteTables {
    received: BTreeMap<NodeId, NodeRoutes>,
    active: Option<Revision>,
}

/// The routes cannot be used. The edge must stop, because serving without them would admit what they
/// forbid.
pub(super) struct Unusable;

impl RouteTables {
    pub(super) fn handle_part(&mut self, node: NodeId, part: ApiRoutes) -> Result<(), Unusable> {
        let received = self.received.entry(node).or_default();
        if part.is_first {
            *received = NodeRoutes {
                revision: part.revision,
                paths: part.paths,
                ..NodeRoutes::default()
            };
        }
        received
            .routes
            .extend(part.routes.into_iter().map(Arc::new));
        received.llm.extend(part.models, part.llm);
        received.namespaces.extend(part.namespaces);
        received.is_complete = part.is_last && received.revision == part.revision;
        if received.routes.len() > ROUTES_MAX {
            tracing::error!(%node, "a node sent more than {ROUTES_MAX} routes");
            return Err(Unusable);
        }
        Ok(())
    }

    /// Returns the newest routes that callers of the revision `acted` are ready for, unless they are
    /// in force already.
    pub(super) fn take_due(
        &mut self,
        acted: Revision,
    ) -> Result<Option<(Router, Namespaces)>, Unusable> {
        let active = self.active;
        let is_due = |revision| active.is_none_or(|active| active < revision && revision <= acted);
        let received = self.received.values();
        let due = received.filter(|table| table.is_complete && is_due(table.revision));
        let Some(table) = due.max_by_key(|table| table.revision) else {
            return Ok(None);
        };
        self.active = Some(table.revision);
        let router = Router::new(table.routes.iter().cloned())
            .map(|it| it.with_rules(table.paths).with_llm(&table.llm));
        router
            .map(|it| Some((it, Namespaces::new(&table.namespaces))))
            .map_err(|conflict| {
                tracing::error!(%conflict, "this edge cannot use routes that the nodes accepted");
                Unusable
            })
    }

    /// Drops what the nodes have sent.
    pub(super) fn clear(&mut self) {
        self.received.clear();
    }
}
