//! Who may administer the cluster: authentication, tokens, approvals and the evidence for auditors.

mod api_use;
mod approvals;
mod authenticate;
mod certificates;
mod cross_site;
mod evidence;
mod tokens;

pub(crate) use api_use::Recording;
pub(super) use authenticate::{authenticate, bearer};
pub(super) use cross_site::is_same_origin;

use super::problem::{self, Problem};
use super::roles;
use super::routes::Routes;
use crate::base::clock;
use axum::http::StatusCode;
use axum::middleware;
use tollgate_core::base::time::LedgerTime;
use tollgate_core::ledger::Ledger;
use tollgate_core::protocol::access::{AccessReply, ResourceKinds};
use utoipa_axum::routes;

/// The routes of access control. The ledger decides who may change which token or request.
pub(super) fn routes() -> Routes {
    let only = |roles| middleware::from_fn_with_state(roles, roles::only);
    Routes::new()
        .routes(routes!(tokens::me))
        .routes(routes!(tokens::list, tokens::create))
        .routes(routes!(tokens::revoke))
        .routes(routes!(approvals::list))
        .routes(routes!(approvals::show))
        .routes(routes!(approvals::approve))
        .routes(routes!(approvals::reject))
        .routes(routes!(approvals::policy))
        .routes(routes!(evidence::access_review))
        .routes(routes!(evidence::checkpoint))
        .routes(routes!(evidence::public_key))
        .route_layer(only(roles::READING))
        .merge(
            Routes::new()
                .routes(routes!(approvals::set_policy))
                .routes(routes!(certificates::revoke))
                .route_layer(only(roles::CATALOG)),
        )
}

/// The time by which tokens expire. Ledger time stands still without a majority, so the node's own
/// clock counts as well.
pub(super) fn now(ledger: &Ledger) -> LedgerTime {
    ledger.time().max(clock::wall())
}

fn kind_names(kinds: &ResourceKinds) -> Vec<String> {
    kinds.iter().map(|kind| kind.as_str().to_owned()).collect()
}

/// Combines the results of a request that makes several changes. If some wait for approval, the
/// response is one 202 that lists them all.
pub(super) fn all_or_pending<T>(results: Vec<Result<T, Problem>>) -> Result<Vec<T>, Problem> {
    let (mut done, mut ids, mut first) = (Vec::new(), Vec::new(), None);
    for result in results {
        match result {
            Ok(value) => done.push(value),
            Err(pending) if pending.is_accepted() => {
                ids.extend(pending.member("change").cloned());
                first.get_or_insert(pending);
            }
            Err(problem) => return Err(problem),
        }
    }
    first.map_or(Ok(done), |first| Err(first.with("changes", ids)))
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
