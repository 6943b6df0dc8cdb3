//! The routes for admin tokens, and `GET /me`.

use super::now;
use crate::admin::AdminState;
use crate::admin::changes::{self, About, catch_up, judged, random, read, submit};
use crate::admin::connection::Connection;
use crate::admin::listings::page_limit;
use crate::admin::problem::{self, Problem};
use crate::admin::roles::Caller;
use axum::Json;
use axum::body::Body;
use axum::extract::{Extension, Path, Query, State};
use axum::http::{HeaderMap, StatusCode};
use serde::Deserialize;
use sha2::{Digest, Sha256};
use std::sync::Arc;
use tollgate_api::access::{
    self as api, AccessReason, CreateToken, CreatedToken, Me, PendingChange, RevokedToken,
    TOKEN_PREFIX, TokenParts, Tokens,
};
use tollgate_core::base::hex;
use tollgate_core::base::tagged::Tagged;
use tollgate_core::ledger::Ledger;
use tollgate_core::ledger::admin::access::Token;
use tollgate_core::model::account::Name;
use tollgate_core::protocol::access::{AccessChange, AccessReply, AdminRole, NewToken};
use tollgate_core::protocol::admin::AdminReply;
use tollgate_core::protocol::rules::Rule;
use utoipa::IntoParams;

/// Show who the caller is
#[utoipa::path(get, path = "/admin/v1/me", tag = "access", operation_id = "get_me",
    responses((status = 200, description = "The caller.", body = Me)))]
pub(super) async fn me(
    State(state): State<Arc<AdminState>>,
    Extension(caller): Extension<Caller>,
) -> Json<Me> {
    let (ledger, principal) = (state.ledger.read(), caller.name());
    let token = ledger.token_of(principal);
    Json(Me {
        name: token.map_or(principal, |token| &token.name).to_string(),
        role: caller.role_name().to_owned(),
        person: ledger.person_of(principal).to_string(),
        holder: ledger.holder_of(principal).map(ToString::to_string),
        method: token.map_or("certificate", |_| "token").to_owned(),
        principal: principal.to_string(),
        expires_ms: token.map(|token| token.expires.0),
    })
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct TokenPage {
    /// The `next` of the previous page.
    after: Option<String>,
    /// The most tokens to return. The default is 100.
    #[param(minimum = 1, maximum = 1000)]
    limit: Option<usize>,
}

/// List admin tokens
#[utoipa::path(get, path = "/admin/v1/tokens", tag = "access", operation_id = "list_tokens",
    params(TokenPage),
    responses((status = 200, description = "A page of tokens.", body = Tokens)))]
pub(super) async fn list(
    State(state): State<Arc<AdminState>>,
    Query(query): Query<TokenPage>,
) -> Result<Json<Tokens>, Problem> {
    let limit = page_limit(query.limit)?;
    let after = query.after.map(|id| token_id("after", &id)).transpose()?;
    let ledger = state.ledger.read();
    let mut rest = ledger.tokens_after(after.as_ref());
    let page = rest.by_ref().take(limit);
    let tokens: Vec<_> = page.map(|token| describe(&ledger, token)).collect();
    let next = rest.next().and(tokens.last()).map(|last| last.id.clone());
    Ok(Json(Tokens { tokens, next }))
}

/// Create an admin token
///
/// The token belongs to the caller's person. Its secret appears only in this response.
#[utoipa::path(post, path = "/admin/v1/tokens", tag = "access", operation_id = "create_token",
    request_body = CreateToken,
    responses(
        (status = 201, description = "The new token.", body = CreatedToken),
        (status = 202, description = "The token waits for approval.", body = PendingChange),
    ))]
pub(super) async fn create(
    State(state): State<Arc<AdminState>>,
    Extension(caller): Extension<Caller>,
    Extension(connection): Extension<Arc<Connection>>,
    headers: HeaderMap,
    body: Body,
) -> Result<(StatusCode, Json<CreatedToken>), Problem> {
    let request: CreateToken = read(body).await?;
    let about = About::new(&caller, &headers, request.reason)?;
    let role = AdminRole::named(&request.role).ok_or_else(|| {
        problem::field(
            "role",
            &request.role,
            "admin, operator, billing, support or viewer",
        )
    })?;
    let (id, secret) = (hex::encode(&random::<6>()?), hex::encode(&random::<32>()?));
    let parts = TokenParts {
        cluster: state.cluster.as_str(),
        id: &id,
        secret: &secret,
    };
    let credential = parts.compose();
    let has_serials = state.ledger.read().follows(Rule::TokenSerials);
    let change = AccessChange::CreateToken(NewToken {
        certificate: connection.serial.clone().filter(|_| has_serials),
        holder: request
            .holder
            .map(|it| changes::name("holder", &it))
            .transpose()?,
        id: changes::name("id", &id)?,
        name: changes::name("name", &request.name)?,
        role,
        sha256: Sha256::digest(&credential).into(),
        lifetime_ms: request.lifetime_ms,
        caller_role: caller.admin_role()?,
    });
    let command = about.command(change.into());
    let created = match changes::submit_with_secret(&state, command, &credential).await? {
        AdminReply::Access(Tagged(AccessReply::TokenCreated(created))) => created,
        refusal => {
            judged(refusal)?;
            return Err(problem::internal("the ledger did not create the token"));
        }
    };
    let find = || {
        let ledger = state.ledger.read();
        ledger.token(&created).map(|it| describe(&ledger, it))
    };
    if find().is_none() {
        catch_up(&*state.consensus).await?;
    }
    let token = find().ok_or_else(|| problem::not_found(format!("token {created}")))?;
    let credential = (token.id == id).then_some(credential);
    Ok((
        StatusCode::CREATED,
        Json(CreatedToken { token, credential }),
    ))
}

/// Revoke an admin token
///
/// The tokens that were created with it are revoked too. This never waits for approval.
#[utoipa::path(post, path = "/admin/v1/tokens/{id}/revoke", tag = "access",
    operation_id = "revoke_token",
    params(("id" = String, Path, description = "The token's public id.")),
    request_body = AccessReason,
    responses((status = 200, description = "The token no longer works.", body = RevokedToken)))]
pub(super) async fn revoke(
    State(state): State<Arc<AdminState>>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<RevokedToken>, Problem> {
    let request: AccessReason = read(body).await?;
    let about = About::new(&caller, &headers, request.reason)?;
    let change = AccessChange::RevokeToken {
        id: token_id("id", &id)?,
        caller_role: caller.admin_role()?,
    };
    let (_, changed) = judged(submit(&state, about.command(change.into())).await?)?;
    Ok(Json(RevokedToken { id, changed }))
}

/// Refuses a whole token, so that it reaches neither the log nor an error message.
fn token_id(field: &str, text: &str) -> Result<Name, Problem> {
    if text.starts_with(TOKEN_PREFIX) {
        return Err(problem::malformed(format!(
            "`{field}`: found a whole token (not shown), expected the id that \
             `tollgate token list` shows"
        )));
    }
    changes::name(field, text)
}

pub(super) fn describe(ledger: &Ledger, token: &Token) -> api::Token {
    let status = match token.revoked {
        Some(_) => "revoked",
        None if token.is_active(now(ledger)) => "active",
        None => "expired",
    };
    let used = ledger.api_use(&token.principal, token.role);
    api::Token {
        id: token.id.to_string(),
        name: token.name.to_string(),
        role: token.role.as_str().to_owned(),
        person: token.person.to_string(),
        holder: token.holder.as_ref().map(ToString::to_string),
        parent: token.parent.as_ref().map(ToString::to_string),
        status: status.to_owned(),
        created_ms: token.created.0,
        expires_ms: token.expires.0,
        revoked_ms: token.revoked.map(|at| at.0),
        last_used_ms: used.map(|used| used.last.0),
    }
}
