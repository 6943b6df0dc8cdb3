//! The customer portal, which has a listener of its own and shares no route with the admin API.
//!
//! The seller's application asks the admin API for a link ([`links`]). The page exchanges the link's token for
//! that of a session, which it sends as a bearer token ([`visitor`]). There are no cookies, so another site
//! cannot borrow a session. [`account`] and [`keys`] serve what belongs to that session's customer.

mod account;
mod keys;
mod links;
mod visitor;

use super::problem::{self, Problem};
use super::routes::Routes;
use super::{
    AdminListener, AdminState, access, console, speak_to_anybody, status, unknown_path,
    wrong_method,
};
use crate::base::fatal::Fatal;
use crate::config::{NodeConfigError, PortalSection};
use axum::body::{Body, Bytes};
use axum::extract::{Request, State};
use axum::http::{StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::sync::Arc;
use tollgate_http::AcceptedConnection;
use utoipa_axum::routes;

/// The largest body of a request to the portal.
const BODY_BYTES_MAX: usize = 4096;

/// The portal's settings, and what this node counts about its visitors.
pub(crate) struct Portal {
    settings: PortalSection,
    /// The origin in links, or `None` if there is no portal.
    origin: Option<String>,
    logo: Option<(&'static str, Bytes)>,
    requests: visitor::RequestCounts,
}

impl Portal {
    /// `address` is that of this node's listener for the portal.
    pub(crate) fn new(
        settings: &PortalSection,
        address: Option<SocketAddr>,
    ) -> Result<Self, NodeConfigError> {
        let own = address.map(|address| match address.ip().is_unspecified() {
            true => format!("http://localhost:{}", address.port()),
            false => format!("http://{address}"),
        });
        Ok(Self {
            origin: settings
                .url
                .as_ref()
                .map(|url| url.trim_end_matches('/').to_owned())
                .or(own),
            logo: settings
                .read_logo()?
                .map(|(kind, bytes)| (kind, bytes.into())),
            settings: settings.clone(),
            requests: visitor::RequestCounts::new(),
        })
    }
}

/// The routes of the admin API that create links and end sessions.
pub(super) fn admin_routes() -> Routes {
    Routes::new()
        .routes(routes!(links::create))
        .routes(routes!(links::revoke))
}

/// Serves the portal over plain HTTP until the node stops.
pub(crate) async fn serve(listener: AdminListener, state: Arc<AdminState>, fatal: Fatal) {
    let router = Router::new()
        .route("/portal/v1/brand", get(brand))
        .route("/portal/v1/open", post(links::open))
        .route("/portal/v1/close", post(links::close))
        .route("/portal/v1/me", get(account::me))
        .route(
            "/portal/v1/licenses/{id}/entitlements",
            get(account::of_license),
        )
        .route("/portal/v1/licenses/{id}/refusals", get(account::refusals))
        .route(
            "/portal/v1/licenses/{id}/statements",
            get(account::statements),
        )
        .route("/portal/v1/licenses/{id}/keys", post(keys::create))
        .route("/portal/v1/keys", get(keys::list))
        .route("/portal/v1/keys/{id}/entitlements", get(account::of_key))
        .route("/portal/v1/keys/{id}/rotate", post(keys::rotate))
        .route("/portal/v1/keys/{id}/revoke", post(keys::revoke))
        .method_not_allowed_fallback(wrong_method)
        .route_layer(middleware::from_fn_with_state(state.clone(), screen))
        .route("/", get(async || Redirect::temporary("/portal")))
        .route("/portal/logo", get(logo))
        .merge(console::portal_routes())
        .fallback(unknown_path)
        .layer(middleware::map_response(problem::of_rejection))
        .with_state(state);
    let handle = move |accepted: AcceptedConnection| speak_to_anybody(accepted, router.clone());
    listener.listener.run(handle, fatal.stopping()).await;
}

/// Refuses the pages of other sites, and keeps the cluster's troubles from the customer.
async fn screen(State(state): State<Arc<AdminState>>, request: Request, next: Next) -> Response {
    if !access::is_same_origin(&request) {
        let (title, detail) = (
            "Cross-site requests are refused",
            "a page of another origin has sent this request",
        );
        return Problem::new(StatusCode::FORBIDDEN, "/problems/cross-site", title, detail)
            .into_response();
    }
    let response = match status::check_certificate(&state) {
        Ok(()) => next.run(request).await,
        Err(problem) => problem.into_response(),
    };
    if !response.status().is_server_error() {
        return (console::HEADERS, response).into_response();
    }
    let (title, detail) = (
        "The portal is unavailable",
        "try again in a moment. A change may have been made already",
    );
    let plain = Problem::new(response.status(), "/problems/unavailable", title, detail);
    let problem = axum::body::to_bytes(response.into_body(), BODY_BYTES_MAX)
        .await
        .unwrap_or_default();
    tracing::debug!(problem = %String::from_utf8_lossy(&problem), "a request to the portal has failed");
    plain.into_response()
}

async fn brand(State(state): State<Arc<AdminState>>) -> Json<Value> {
    let Portal { settings, logo, .. } = &state.portal;
    Json(json!({ "name": settings.name, "color": settings.color, "has_logo": logo.is_some() }))
}

async fn logo(State(state): State<Arc<AdminState>>) -> Result<Response, Problem> {
    let (kind, bytes) = state
        .portal
        .logo
        .clone()
        .ok_or_else(|| problem::not_found("logo"))?;
    // An SVG file may have styles, and must run no script if it is opened by itself.
    let policy = "default-src 'none'; style-src 'unsafe-inline'; img-src data:; sandbox";
    let headers = [
        (header::CONTENT_TYPE, kind),
        (header::CONTENT_SECURITY_POLICY, policy),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    Ok((headers, bytes).into_response())
}

async fn read<T: DeserializeOwned>(body: Body) -> Result<T, Problem> {
    let bytes = axum::body::to_bytes(body, BODY_BYTES_MAX).await;
    super::changes::parse(&bytes.map_err(|_| {
        problem::malformed(format!("the body must have at most {BODY_BYTES_MAX} bytes"))
    })?)
}
