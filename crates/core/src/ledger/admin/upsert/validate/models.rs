//! The rules for models, and for the routes that are metered by their tokens.

use super::Validator;
use crate::model::account::Name;
use crate::model::llm::{MODELS_MAX, Model};
use crate::model::problem::Problem;
use crate::model::routes::Route;
use crate::model::terms::METERS_PER_REQUEST_MAX;
use crate::protocol::admin::Item;
use crate::protocol::item::ItemView;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

impl<'a> Validator<'a> {
    /// Validates the models and the LLM routes that the catalog has after the change.
    pub(super) fn model_table(&mut self, items: &'a [Item]) {
        if self.models.is_empty() && !self.replaces_routes {
            return;
        }
        let catalog = self.catalog;
        let stated: Vec<&Model> = self.models.values().copied().flatten().collect();
        let kept = catalog
            .models()
            .filter(|it| !self.models.contains_key(it.id.as_str()));
        let all: Vec<&Model> = kept
            .map(Arc::as_ref)
            .chain(stated.iter().copied())
            .collect();
        self.at_most(
            "model",
            (all.len(), MODELS_MAX),
            "models",
            "give models of one price one entry with aliases",
        );
        self.model_references(&stated);
        self.model_names(&all);
        self.models_of_routes(items, &all);

        let stored = catalog
            .routes()
            .filter(|it| !self.replaces_routes && catalog.llm_route(&it.id).is_some());
        let routes = items.iter().filter_map(|item| match item.view() {
            ItemView::Route(route, Some(_)) => Some(route),
            _ => None,
        });
        let routes: Vec<&Route> = routes.chain(stored.map(Arc::as_ref)).collect();
        let of_routes: BTreeSet<_> = routes.iter().map(|it| it.meters()).collect();
        let charged: BTreeSet<_> = routes
            .iter()
            .flat_map(|it| it.cost.keys().chain(it.measure.keys()))
            .collect();
        for model in all {
            for meter in model.cost.keys().filter(|it| charged.contains(it)) {
                self.problems.add(Problem::new(
                    format!("model[{}].cost", model.id),
                    meter.to_string(),
                    "a meter that no route with llm has in its cost or measure",
                    "count a fee for each call on a meter of its own",
                ));
            }
            let together = |route: &BTreeSet<&Name>| {
                let further = model.cost.keys().filter(|it| !route.contains(it));
                further.count().saturating_add(route.len())
            };
            let count = of_routes
                .iter()
                .map(together)
                .fold(model.cost.len(), usize::max);
            let (field, what) = (
                format!("model[{}].cost", model.id),
                "meters together with those of a route",
            );
            self.at_most(
                &field,
                (count, METERS_PER_REQUEST_MAX),
                what,
                "count fewer things on one request",
            );
        }
    }

    /// A route must name its model by the id, so that a misspelling does not get the price of `*`.
    fn models_of_routes(&mut self, items: &'a [Item], models: &[&Model]) {
        let catalog = self.catalog;
        let kept = catalog.routes().filter(|_| !self.replaces_routes);
        let kept = kept.filter_map(|it| Some((&it.id, catalog.llm_route(&it.id)?)));
        let stated = items.iter().filter_map(|item| match item.view() {
            ItemView::Route(route, llm) => Some((&route.id, llm?)),
            _ => None,
        });
        let routes: Vec<_> = kept.chain(stated).collect();
        let ids: BTreeSet<_> = models.iter().map(|it| it.id.as_str()).collect();
        for (id, llm) in routes {
            if let Some(model) = llm.model.as_deref().filter(|it| !ids.contains(it)) {
                self.misspelled(
                    format!("route[{id}].model"),
                    (model, ids.iter().copied()),
                    "the id of a model",
                    "add a [[model]] with this id",
                );
            }
        }
    }

    fn model_references(&mut self, stated: &[&Model]) {
        let catalog = self.catalog;
        let stored = catalog.plans().map(|plan| catalog.plan_terms(plan));
        let plans = stored.chain(self.plans.values().map(|plan| plan.terms));
        let features: BTreeSet<_> = plans
            .flat_map(|terms| terms.features.keys())
            .map(Name::as_str)
            .collect();
        for model in stated {
            let field = format!("model[{}]", model.id);
            for meter in model.cost.keys() {
                self.meter(|| format!("{field}.cost"), meter);
            }
            if let Some(feature) = model
                .feature
                .as_ref()
                .filter(|it| !features.contains(it.as_str()))
            {
                self.misspelled(
                    format!("{field}.feature"),
                    (feature.as_str(), features.iter().copied()),
                    "a feature that some plan has",
                    "add it to the features of a plan",
                );
            }
        }
    }

    fn model_names(&mut self, models: &[&Model]) {
        let mut owners = BTreeMap::new();
        for model in models {
            for name in model.names() {
                if let Some(other) = owners
                    .insert(name.clone(), &model.id)
                    .filter(|it| **it != model.id)
                {
                    self.problems.add(Problem::new(
                        format!("model[{}]", model.id),
                        name,
                        format!("only names that model {other} does not have, in any letter case"),
                        "take the name from one of them, or give the other model remove = true",
                    ));
                }
            }
        }
    }
}
