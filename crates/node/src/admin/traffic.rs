//! Admin endpoints that show the edges and the checks that they have answered lately.

use super::AdminState;
use super::listings::{SLICE_ROWS, page, page_limit, rows_and_cursor};
use super::problem::{self, Problem};
use super::routes::Routes;
use crate::base::clock;
use crate::issuer::traffic::TrafficHistory;
use axum::Json;
use axum::extract::{Query, State};
use serde::Deserialize;
use serde_json::{Value, json};
use std::sync::Arc;
use tollgate_api::traffic::{EdgeList, EdgeSession, Traffic};
use tollgate_core::base::ids::SessionId;
use tollgate_core::ledger::Ledger;
use tollgate_core::ledger::tables::sessions::Session;
use utoipa_axum::routes;

/// The routes of this module, all of which only read.
pub(super) fn routes() -> Routes {
    Routes::new()
        .routes(routes!(traffic))
        .routes(routes!(edges))
}

/// Show the allowed and refused checks of the last hour
#[utoipa::path(
    get,
    path = "/admin/v1/traffic",
    operation_id = "get_traffic",
    tag = "cluster",
    responses((status = 200, description = "The checks that this node has heard of.", body = Traffic))
)]
async fn traffic(State(state): State<Arc<AdminState>>) -> Json<Traffic> {
    let (service, now) = (state.serving.borrow().clone(), clock::wall());
    Json(match service {
        Some(service) => service.directory.traffic().last_hour(now),
        None => TrafficHistory::new(now).last_hour(now),
    })
}

/// The query of [`edges`].
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct EdgePage {
    after: Option<String>,
    limit: Option<usize>,
}

/// List the edges that have an open session
#[utoipa::path(
    get,
    path = "/admin/v1/edges",
    operation_id = "list_edges",
    tag = "cluster",
    params(
        ("after" = Option<String>, Query, pattern = "^[0-9]{1,19}$", description = "The value of `next` in the previous page."),
        ("limit" = Option<u32>, Query, minimum = 1, maximum = 1000, description = "The most edges in the page. The default is 100."),
    ),
    responses((status = 200, description = "One page of edges.", body = EdgeList))
)]
async fn edges(
    State(state): State<Arc<AdminState>>,
    Query(query): Query<EdgePage>,
) -> Result<Json<Value>, Problem> {
    let limit = page_limit(query.limit)?;
    let expected = "a session number, as returned in `next` of the previous page";
    let cursor = |text: &str| {
        text.parse()
            .map_err(|_| problem::field("after", text, expected))
    };
    let after: Option<u64> = query.after.as_deref().map(cursor).transpose()?;
    let service = state.serving.borrow().clone();
    let row = |id: SessionId, session: &Session| {
        let protocol = service
            .as_ref()
            .and_then(|service| service.directory.protocol_of(id));
        EdgeSession {
            name: session.identity.to_string(),
            session: id.0,
            connected: protocol.is_some(),
            protocol,
            reports: session.last_seq.0,
            last_report_ms: (session.last_seq.0 > 0).then_some(session.seen.0),
        }
    };
    let read = |ledger: &Ledger, after: Option<&u64>| {
        let sessions = ledger.sessions_after(SessionId(after.copied().unwrap_or(0)));
        sessions
            .take(SLICE_ROWS)
            .map(|(id, session)| (id.0, (!session.closed).then(|| row(id, session))))
            .collect()
    };
    let (edges, next) = rows_and_cursor(page(&state, limit, after, read).await);
    Ok(Json(json!(EdgeList { edges, next })))
}
