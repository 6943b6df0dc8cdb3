//! [`RouteTables`]: receives the catalog's routes from the nodes, and puts them in force.
//!
//! Every node sends all routes after its `Hello` and again when they change. New routes come into
//! force only once the cached callers have reached the same revision. A change that adds a route
//! together with its scope or meter therefore never meets a caller that lacks them.

use super::Driver;
use std::collections::BTreeMap;
use std::sync::Arc;
use tollgate_core::base::ids::{NodeId, Revision};
use tollgate_core::model::routes::{ROUTES_MAX, Route, Router};
use tollgate_core::protocol::message::ApiRoutes;

/// The routes that one node has sent last.
#[derive(Default)]
struct Received {
    revision: Revision,
    routes: Vec<Arc<Route>>,
    is_complete: bool,
}

/// What each node has sent, and which revision is in force.
#[derive(Default)]
pub(super) struct RouteTables {
    received: BTreeMap<NodeId, Received>,
    active: Option<Revision>,
}

impl Driver {
    pub(super) fn handle_api_routes(&mut self, node: NodeId, part: ApiRoutes) {
        let received = self.routes.received.entry(node).or_default();
        if part.is_first {
            *received = Received {
                revision: part.revision,
                ..Received::default()
            };
        }
        received
            .routes
            .extend(part.routes.into_iter().map(Arc::new));
        received.is_complete = part.is_last && received.revision == part.revision;
        if received.routes.len() > ROUTES_MAX {
            tracing::error!(%node, "a node sent more than {ROUTES_MAX} routes");
            return self.refuse_routes();
        }
        self.hear(node, part.revision);
        self.activate_routes();
    }

    /// Puts the newest routes in force that the cached callers are ready for.
    pub(super) fn activate_routes(&mut self) {
        let (active, acted) = (self.routes.active, self.freshness.acted());
        let is_due = |revision| active.is_none_or(|active| active < revision && revision <= acted);
        let received = self.routes.received.values();
        let due = received.filter(|table| table.is_complete && is_due(table.revision));
        let Some(table) = due.max_by_key(|table| table.revision) else {
            return;
        };
        self.routes.active = Some(table.revision);
        match Router::new(table.routes.iter().cloned()) {
            Ok(router) => self.cache.set_routes(router),
            Err(conflict) => {
                tracing::error!(%conflict, "this edge cannot use routes that the nodes accepted");
                self.refuse_routes();
            }
        }
    }

    /// Stops the edge, because serving without the routes would admit what they forbid.
    fn refuse_routes(&mut self) {
        self.routes.received.clear();
        self.fail(
            "this edge cannot use the catalog's routes: run the same release as the nodes"
                .to_owned(),
        );
    }
}
