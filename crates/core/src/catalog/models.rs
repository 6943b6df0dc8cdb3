//! The catalog's models, and the routes that are metered by their tokens.

use super::Catalog;
use crate::base::tagged::Tagged;
use crate::model::account::Name;
use crate::model::llm::{LlmRoute, Model};
use crate::protocol::needs::{protocol_of_llm_route, protocol_of_model};
use std::sync::Arc;

impl Catalog {
    /// All models, by id.
    pub fn models(&self) -> impl Iterator<Item = &Arc<Model>> {
        self.licensing.models.iter().map(|(_, model)| &model.0)
    }

    pub(crate) fn model(&self, id: &str) -> Option<&Model> {
        self.licensing.models.get(id).map(|model| &*model.0)
    }

    /// How a route is metered by tokens, if it is.
    #[must_use]
    pub fn llm_route(&self, id: &Name) -> Option<&LlmRoute> {
        self.licensing.llm_routes.get(id).map(|llm| &llm.0)
    }

    /// The oldest edge protocol that can meter the routes by their tokens, or 0 if no route is metered so.
    #[must_use]
    pub fn llm_protocol(&self) -> u16 {
        let routes = self
            .licensing
            .llm_routes
            .iter()
            .map(|(_, it)| protocol_of_llm_route(&it.0));
        let models = self.models().map(|it| protocol_of_model(it));
        routes
            .max()
            .map_or(0, |protocol| models.fold(protocol, u16::max))
    }

    /// True if some route is metered by tokens.
    #[must_use]
    pub fn has_llm_routes(&self) -> bool {
        !self.licensing.llm_routes.is_empty()
    }

    pub(crate) fn set_model(&mut self, id: String, model: Option<Arc<Model>>) {
        match model {
            Some(model) => self.licensing.models.put(id, Tagged(model)),
            None => _ = self.licensing.models.remove(&id),
        }
    }

    pub(crate) fn set_llm_route(&mut self, id: Name, llm: Option<LlmRoute>) {
        match llm {
            Some(llm) => self.licensing.llm_routes.put(id, Tagged(llm)),
            None => _ = self.licensing.llm_routes.remove(&id),
        }
    }
}
