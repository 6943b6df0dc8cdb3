//! The routes that answer questions about customers: who they are, what they have left, and why they were refused.

pub(super) mod entitlements;
mod explain;
pub(super) mod refusals;
mod scan;
mod search;
mod summaries;

use super::AdminState;
use super::changes::find;
use super::problem::Problem;
use super::routes::Routes;
use tollgate_core::catalog::Catalog;
use tollgate_core::model::catalog::License;
use tollgate_core::protocol::inquiry::{Finding, Inquiry, NamedCaller};
use tollgate_core::protocol::rules::Rule;
use utoipa_axum::routes;

/// The routes of this module, all of which only read.
pub(super) fn routes() -> Routes {
    Routes::new()
        .routes(routes!(entitlements::of_license))
        .routes(routes!(entitlements::of_key))
        .routes(routes!(refusals::list))
        .routes(routes!(explain::explain))
        .routes(routes!(search::by_query, search::by_body))
        .routes(routes!(summaries::list))
}

/// The license of a caller. Fails if there is no such caller.
async fn license_of(state: &AdminState, caller: &NamedCaller) -> Result<License, Problem> {
    // The text is not repeated, because it may be a whole key.
    let what = match caller {
        NamedCaller::License(_) => "license with this id",
        NamedCaller::Key(_) => "key with this id",
    };
    let look = |catalog: &Catalog| {
        let id = match caller {
            NamedCaller::License(id) => id,
            NamedCaller::Key(id) => &catalog.key(id.as_str())?.license,
        };
        catalog.license(id.as_str()).cloned()
    };
    find(&state.ledger, &*state.consensus, what, look).await
}

/// Asks an edge about a caller. Below cluster version 4, that edge might look the caller up at a node
/// that cannot find a key by its id.
async fn ask_an_edge(state: &AdminState, inquiry: &Inquiry) -> Option<Finding> {
    let service = state.serving.borrow().clone()?;
    if !state.ledger.read().follows(Rule::Inquiries) {
        return None;
    }
    service.directory.ask_any_edge(inquiry).await
}
