//! Writes the records that edges get together: routes, models, namespaces and the rules for paths.

use super::CatalogWriter;
use crate::catalog::Catalog;
use crate::model::account::Name;
use crate::model::limiter::namespace::NamespacePart;
use crate::model::llm::{LlmRoute, Model};
use crate::model::routes::{PathRules, Route};
use crate::protocol::needs::protocol_of_model;
use crate::protocol::version::EDGE_PROTOCOL_5;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

type StatedRoute<'a> = (&'a Route, Option<&'a LlmRoute>);
pub(super) type StatedRoutes<'a> = BTreeMap<&'a Name, StatedRoute<'a>>;

fn stored<'a>(catalog: &'a Catalog, id: &Name) -> Option<StatedRoute<'a>> {
    Some((catalog.route(id.as_str())?, catalog.llm_route(id)))
}

/// A route for the audit log.
fn view((route, llm): StatedRoute<'_>) -> Value {
    let mut shown = json!(route);
    if let (Some(fields), Value::Object(more)) = (shown.as_object_mut(), json!(llm)) {
        fields.extend(more);
    }
    shown
}

impl CatalogWriter<'_> {
    pub(super) fn paths(&mut self, rules: PathRules) {
        let before = self.ledger.catalog.path_rules();
        if before != rules {
            let shown = |rules: PathRules| (rules != PathRules::default()).then(|| json!(rules));
            self.append_audit_entry(shown(before), shown(rules), "paths".to_owned());
            self.ledger
                .catalog
                .routes_changed(self.revision.index, rules);
        }
    }

    pub(super) fn model(&mut self, id: &str, model: Option<&Model>) {
        let before = self.ledger.catalog.model(id);
        if before != model {
            // An older edge must stop serving every caller, or may serve them again.
            let is_new =
                |it: Option<&Model>| it.is_some_and(|it| protocol_of_model(it) >= EDGE_PROTOCOL_5);
            self.affects_all |= is_new(before) != is_new(model);
            let [before, after] = [before, model].map(|it| it.map(|it| json!(it)));
            self.append_audit_entry(before, after, format!("model/{id}"));
            let catalog = &mut self.ledger.catalog;
            catalog.set_model(id.to_owned(), model.cloned().map(Arc::new));
            catalog.routes_changed(self.revision.index, catalog.path_rules());
        }
    }

    /// Writes a part of a namespace, or removes all of them. The last part removes those after it.
    pub(super) fn namespace(&mut self, id: &str, stated: Option<&NamespacePart>) {
        let first = stated.map_or(0, |it| it.part);
        let known = self.ledger.catalog.namespace(id).map(|it| it.part);
        let ended = known.filter(|part| *part > first && stated.is_none_or(|it| !it.continues));
        let ended: Vec<_> = ended.map(|part| (part, None)).collect();
        for (number, after) in std::iter::once((first, stated)).chain(ended) {
            let before = self
                .ledger
                .catalog
                .namespace(id)
                .find(|it| it.part == number);
            if before == after {
                continue;
            }
            let resource = match number {
                0 => format!("namespace/{id}"),
                _ => format!("namespace/{id}#{number}"),
            };
            let [shown_before, shown_after] = [before, after].map(|it| it.map(|it| json!(it)));
            self.append_audit_entry(shown_before, shown_after, resource);
            let catalog = &mut self.ledger.catalog;
            catalog.set_namespace_part((id.to_owned(), number), after.cloned().map(Arc::new));
            catalog.routes_changed(self.revision.index, catalog.path_rules());
        }
    }

    pub(super) fn replace_routes(&mut self, routes: &StatedRoutes<'_>) {
        let kinds = |catalog: &Catalog| (catalog.has_routes(), catalog.llm_protocol());
        let (changed, had) = (self.changed, kinds(&self.ledger.catalog));
        let known = self.ledger.catalog.routes().map(|it| it.id.clone());
        for id in known
            .filter(|id| !routes.contains_key(id))
            .collect::<Vec<_>>()
        {
            let before = stored(&self.ledger.catalog, &id).map(view);
            self.append_audit_entry(before, None, format!("route/{id}"));
            self.ledger.catalog.remove_route(&id);
        }
        for (&id, &(route, llm)) in routes {
            let before = stored(&self.ledger.catalog, id);
            if before != Some((route, llm)) {
                let (before, after) = (before.map(view), view((route, llm)));
                self.append_audit_entry(before, Some(after), format!("route/{id}"));
                self.ledger.catalog.put_route(Arc::new(route.clone()));
                self.ledger.catalog.set_llm_route(id.clone(), llm.cloned());
            }
        }
        if self.changed != changed {
            let catalog = &mut self.ledger.catalog;
            catalog.routes_changed(self.revision.index, catalog.path_rules());
        }
        // An edge that cannot enforce the routes must stop serving every caller, or may serve them again.
        self.affects_all |= had != kinds(&self.ledger.catalog);
    }
}
