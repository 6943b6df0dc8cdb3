//! Who may administer the cluster: authentication, tokens, approvals and the evidence for auditors.

mod api_use;
mod authenticate;
mod cross_site;
mod tokens;

pub(crate) use api_use::Recording;
pub(super) use authenticate::authenticate;

use super::problem::{self, Problem};
use super::roles;
use super::routes::Routes;
use crate::base::clock;
use axum::http::StatusCode;
use axum::middleware;
use tollgate_core::ledger::Ledger;
use tollgate_core::protocol::access::{AccessReply, ResourceKinds};
use tollgate_core::time::LedgerTime;
use utoipa_axum::routes;

/// The routes of access control. The ledger decides who may change which token or request.
pub(super) fn routes() -> Routes {
    let only = |roles| middleware::from_fn_with_state(roles, roles::only);
    Routes::new()
        .routes(routes!(tokens::me))
        .routes(routes!(tokens::list, tokens::create))
        .routes(routes!(tokens::revoke))
        .route_layer(only(roles::READING))
}

/// The time by which tokens expire. Ledger time stands still without a majority, so the node's own
/// clock counts as well.
fn now(ledger: &Ledger) -> LedgerTime {
    ledger.time().max(clock::wall())
}

fn kind_names(kinds: &ResourceKinds) -> Vec<String> {
    kinds.iter().map(|kind| kind.as_str().to_owned()).collect()
}

/// The response to a change that the ledger refused, or that waits for approval.
pub(super) fn response_to(reply: AccessReply) -> Problem {
    match reply {
        AccessReply::Pending {
            request,
            kinds,
            expires_ms,
            ..
        } => Problem::accepted()
            .with("change", request)
            .with("status", "pending")
            .with("kinds", kind_names(&kinds))
            .with("expires_ms", expires_ms),
        AccessReply::Forbidden(why) => {
            let title = "The caller may not do this";
            Problem::new(StatusCode::FORBIDDEN, "/problems/forbidden", title, why)
        }
        AccessReply::Undecidable(why) => {
            let title = "The change request cannot be decided";
            Problem::new(StatusCode::CONFLICT, "/problems/change-request", title, why)
        }
        AccessReply::TokenCreated(_) => {
            problem::internal("the ledger's reply belongs to a different command")
        }
    }
}
