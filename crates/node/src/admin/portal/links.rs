//! Creates links to the portal, and opens and closes their sessions.

use super::visitor::{PortalCounter, Visitor, new_token, not_signed_in};
use crate::admin::AdminState;
use crate::admin::access;
use crate::admin::changes::{About, external_id, judged, name, random, read, submit};
use crate::admin::connection::Connection;
use crate::admin::problem::{self, Problem};
use crate::admin::roles::Caller;
use axum::Json;
use axum::body::Body;
use axum::extract::{Extension, State};
use axum::http::{HeaderMap, StatusCode};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;
use tollgate_api::support::{
    NewPortalSession, PortalLink, RevokePortalSessions, RevokedPortalSessions,
};
use tollgate_core::base::hex;
use tollgate_core::protocol::access::AccessChange;
use tollgate_core::protocol::portal::{PortalArea, PortalChange, PortalGrant};
use tollgate_core::protocol::rules::Rule;

/// Create a link to the customer portal
///
/// The link works once and expires within minutes, so create it when the customer asks for the portal.
/// Every request gets a new link.
#[utoipa::path(post, path = "/admin/v1/portal-sessions", tag = "customers", request_body = NewPortalSession,
    responses((status = 201, description = "The link.", body = PortalLink),
        (status = 429, description = "This customer has had too many links in this minute.",
            body = tollgate_api::common::Problem, content_type = "application/problem+json")))]
pub(super) async fn create(
    State(state): State<Arc<AdminState>>,
    Extension(caller): Extension<Caller>,
    Extension(connection): Extension<Arc<Connection>>,
    headers: HeaderMap,
    body: Body,
) -> Result<(StatusCode, Json<PortalLink>), Problem> {
    let request: NewPortalSession = read(body).await?;
    let settings = &state.portal.settings;
    let Some(origin) = &state.portal.origin else {
        let detail = "set `listen.portal` and `portal.url` in the configuration of the nodes";
        return Err(Problem::new(
            StatusCode::CONFLICT,
            "/problems/no-portal",
            "The portal is off",
            detail,
        ));
    };
    if request
        .return_url
        .as_ref()
        .is_some_and(|url| !settings.allows_return(origin, url))
    {
        return Err(problem::malformed(format!(
            "`return_url` must be a URL of at most 2048 bytes at one of the origins in the node's \
             `portal.return_origins`, which are [{}]",
            settings.return_origins.join(", ")
        )));
    }
    let everything = || vec![PortalArea::Usage, PortalArea::Keys, PortalArea::Statements];
    let grant = PortalGrant {
        customer: external_id("customer", &request.customer)?,
        allow: BTreeSet::from_iter(request.allow.unwrap_or_else(everything)),
        max_keys: settings.max_keys,
        return_url: request.return_url,
    };
    if grant.allow.is_empty() {
        return Err(problem::field(
            "allow",
            "[]",
            "at least one of usage, keys and statements",
        ));
    }
    let usual =
        (!headers.contains_key("x-tollgate-reason")).then(|| "a link to the portal".to_owned());
    let about = About::new(&caller, &headers, request.reason.or(usual))?;
    state
        .portal
        .requests
        .count_now(PortalCounter::Links(grant.customer.clone()))?;

    let now = access::now(&state.ledger.read());
    let id = name(
        "id",
        &format!("{:012x}{}", now.0, hex::encode(&random::<6>()?)),
    )?;
    let (token, link) = new_token(&id)?;
    let lifetime_ms = settings.link_lifetime.as_secs() * 1000;
    let has_serials = state.ledger.read().follows(Rule::PortalCreators);
    let mut command = about.command(
        AccessChange::Portal(
            id,
            PortalChange::Create {
                grant,
                link,
                lifetime_ms,
                certificate: connection.serial.clone().filter(|_| has_serials),
            },
        )
        .into(),
    );
    command.idempotency_key = None;
    judged(submit(&state, command).await?)?;
    // A browser sends the fragment to no server, so neither a log nor a link preview gets the token.
    let link = PortalLink {
        url: format!("{origin}/portal#link={token}"),
        expires_ms: now.plus_ms(lifetime_ms).0,
    };
    Ok((StatusCode::CREATED, Json(link)))
}

/// End a customer's portal sessions
///
/// The links that it has not used yet end too. Call this when a customer signs out of your application,
/// changes its password or removes a user.
#[utoipa::path(post, path = "/admin/v1/portal-sessions/revoke", tag = "customers",
    operation_id = "revoke_portal_sessions", request_body = RevokePortalSessions,
    responses((status = 200, description = "The customer has no session any more.", body = RevokedPortalSessions)))]
pub(super) async fn revoke(
    State(state): State<Arc<AdminState>>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<RevokedPortalSessions>, Problem> {
    let request: RevokePortalSessions = read(body).await?;
    let usual =
        (!headers.contains_key("x-tollgate-reason")).then(|| "signed out of the portal".to_owned());
    let about = About::new(&caller, &headers, request.reason.or(usual))?;
    let change = AccessChange::EndPortalSessions(external_id("customer", &request.customer)?);
    let mut command = about.command(change.into());
    command.idempotency_key = None;
    let (_, changed) = judged(submit(&state, command).await?)?;
    Ok(Json(RevokedPortalSessions { changed }))
}

/// Exchanges the token of a link for that of its session.
pub(super) async fn open(
    State(state): State<Arc<AdminState>>,
    headers: HeaderMap,
) -> Result<Json<Value>, Problem> {
    let visitor = Visitor::authenticate(state, &headers, false).await?;
    let (token, secret) = new_token(&visitor.session)?;
    match visitor.change(PortalChange::Open(secret)).await {
        Err(problem) if problem.status().is_client_error() => Err(not_signed_in()),
        opened => opened.map(|()| Json(json!({ "token": token }))),
    }
}

pub(super) async fn close(visitor: Visitor) -> Result<Json<Value>, Problem> {
    visitor
        .change(PortalChange::Close)
        .await
        .map(|()| Json(json!({})))
}
