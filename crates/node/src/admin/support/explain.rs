//! Has an edge explain how it would decide a request of a license or key, without its secret.

use super::{ask_an_edge, license_of};
use crate::admin::AdminState;
use crate::admin::changes::{external_id, read};
use crate::admin::keys::key_id;
use crate::admin::problem::{self, Problem};
use axum::Json;
use axum::body::Body;
use axum::extract::State;
use std::sync::Arc;
use tollgate_api::stored::Show;
use tollgate_api::support::{ExplainRequest, Explanation};
use tollgate_core::base::tagged::Tagged;
use tollgate_core::protocol::inquiry::{Finding, Inquiry, NamedCaller, TrialRequest};
use tollgate_core::protocol::relay::RELAYED_BYTES_MAX;

/// The largest request, which is also the largest that an edge's HTTP API takes.
const TRIAL_BYTES_MAX: usize = RELAYED_BYTES_MAX / 2;

/// Explain how a request would be decided
///
/// An edge decides the request as if it came now, and charges nothing.
#[utoipa::path(post, path = "/admin/v1/explain", tag = "licenses", request_body = ExplainRequest,
    responses((status = 200, description = "The decision and its steps.", body = Explanation)))]
pub(super) async fn explain(
    State(state): State<Arc<AdminState>>,
    body: Body,
) -> Result<Json<Explanation>, Problem> {
    let request: ExplainRequest = read(body).await?;
    let caller = match (&request.license, &request.key) {
        (Some(id), None) => NamedCaller::License(external_id("license", id)?),
        (None, Some(id)) => NamedCaller::Key(key_id(id)?),
        _ => {
            return Err(problem::malformed(
                "the body must have either `license` or `key`",
            ));
        }
    };
    let trial = TrialRequest {
        method: request
            .method
            .as_deref()
            .unwrap_or("GET")
            .to_ascii_uppercase(),
        path: request.path.unwrap_or_else(|| "/".to_owned()),
        address: request.client_ip,
        user: request.user,
        attributes: Vec::from_iter(request.attributes),
        costs: Vec::from_iter(request.costs),
        scopes: request.scopes,
        feature: request.feature,
    };
    if !trial.path.starts_with('/') {
        return Err(problem::malformed(
            "`path` must start with a slash, as in /v1/orders",
        ));
    }
    if Tagged(&trial).size_bytes() > TRIAL_BYTES_MAX {
        return Err(problem::malformed(format!(
            "the request to explain must have at most {TRIAL_BYTES_MAX} bytes"
        )));
    }
    let license = license_of(&state, &caller).await?;
    let finding = ask_an_edge(&state, &Inquiry::Explain(caller, Box::new(trial))).await;
    let Some(Finding::Explain {
        allowed,
        reason,
        refused_by,
        route,
        steps,
    }) = finding
    else {
        return Err(problem::unavailable(
            "no edge has answered. This needs a running edge of release 0.3.0 or later, and after an \
             upgrade, `tollgate cluster upgrade`",
        ));
    };
    Ok(Json(Explanation {
        allowed,
        reason,
        refused_by: refused_by.show(),
        customer: license.customer.show(),
        license: license.id.show(),
        route: route.show(),
        explain: steps,
    }))
}
