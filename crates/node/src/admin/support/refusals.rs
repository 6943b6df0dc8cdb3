//! Gathers the recent refusals of a license from the edges.

use super::license_of;
use crate::admin::AdminState;
use crate::admin::changes::external_id;
use crate::admin::problem::{self, Problem};
use axum::Json;
use axum::extract::{Path, State};
use std::cmp::Reverse;
use std::sync::Arc;
use tollgate_api::stored::Show;
use tollgate_api::support::{Refusal, Refusals};
use tollgate_core::model::account::Name;
use tollgate_core::protocol::inquiry::{Finding, Inquiry, NamedCaller, RecentRefusal};

/// The most entries of an answer.
const LISTED_MAX: usize = 100;

/// List the recent refusals of a license
///
/// Each edge keeps the last 20 entries of a license in its memory, until it restarts.
#[utoipa::path(get, path = "/admin/v1/licenses/{id}/refusals", tag = "licenses",
    params(("id" = String, Path, description = "The license's id.")),
    responses((status = 200, description = "The newest refusals of all edges.", body = Refusals)))]
pub(super) async fn list(
    State(state): State<Arc<AdminState>>,
    Path(id): Path<String>,
) -> Result<Json<Refusals>, Problem> {
    let license = license_of(&state, &NamedCaller::License(external_id("id", &id)?)).await?;
    gather(&state, license.id).await.map(Json)
}

pub(in crate::admin) async fn gather(
    state: &AdminState,
    license: Name,
) -> Result<Refusals, Problem> {
    let service = state.serving.borrow().clone();
    let service = service
        .ok_or_else(|| problem::unavailable("the node is still starting, and has no edges yet"))?;
    let (mut newest, mut edges_answered) = (Vec::new(), 0);
    let take = |finding| {
        if let Finding::Refusals(refusals) = finding {
            edges_answered += 1;
            newest.extend(refusals.into_iter().rev());
            newest.sort_by_key(|it| Reverse(it.last));
            newest.truncate(LISTED_MAX);
        }
    };
    let edges = service
        .directory
        .ask_all_edges(&Inquiry::Refusals(license), take)
        .await;
    Ok(Refusals {
        refusals: newest.into_iter().map(row).collect(),
        edges,
        edges_answered,
    })
}

fn row(run: RecentRefusal) -> Refusal {
    Refusal {
        time: run.last.to_string(),
        time_ms: run.last.0,
        first_ms: run.first.0,
        count: run.count,
        key: run.key.show(),
        route: run.route.show(),
        reason: run.reason,
        limit: run.limit.show(),
        address: run.address.map(|address| address.to_string()),
    }
}
