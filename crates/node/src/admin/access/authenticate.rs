//! Finds out who sent a request, from its bearer token or its connection's client certificate.

use super::{api_use, cross_site};
use crate::admin::changes::catch_up;
use crate::admin::connection::Connection;
use crate::admin::problem::{self, Problem};
use crate::admin::roles::Caller;
use crate::admin::{AdminState, CONNECTIONS_PER_PEER_MAX};
use axum::Extension;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::middleware::Next;
use axum::response::Response;
use sha2::{Digest, Sha256};
use std::sync::Arc;
use tollgate_api::access::{TOKEN_PREFIX, TokenParts};
use tollgate_core::model::account::Name;

/// Attaches the [`Caller`] to a request, or refuses the request.
pub(in crate::admin) async fn authenticate(
    State(state): State<Arc<AdminState>>,
    Extension(connection): Extension<Arc<Connection>>,
    mut request: Request,
    next: Next,
) -> Result<Response, Problem> {
    cross_site::check(&request)?;
    let caller = match (bearer(request.headers()), &connection.certificate) {
        // A credential that is meant for something else, such as a proxy, is ignored.
        (Some(token), Some(peer)) if !token.starts_with(TOKEN_PREFIX) => {
            Caller::of_certificate(peer)
        }
        (Some(token), _) => verify(&state, token).await?,
        (None, Some(peer)) => Caller::of_certificate(peer),
        (None, None) => {
            return Err(unauthenticated(
                "present a client certificate, or an admin token as `Authorization: Bearer TOKEN`",
            ));
        }
    };
    if !connection.admit(&caller.peer).await {
        return Err(problem::unavailable(format!(
            "this token already has {CONNECTIONS_PER_PEER_MAX} connections to this node: close \
             some and repeat the request"
        )));
    }
    api_use::note(&state, &caller);
    request.extensions_mut().insert(caller);
    Ok(next.run(request).await)
}

pub(in crate::admin) fn bearer(headers: &HeaderMap) -> Option<&str> {
    let value = headers.get(header::AUTHORIZATION)?.to_str().ok()?;
    let (scheme, token) = value.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}

async fn verify(state: &AdminState, text: &str) -> Result<Caller, Problem> {
    let unknown = || unauthenticated("this is not an admin token of this cluster");
    let parts = TokenParts::parse(text).filter(|it| it.cluster == state.cluster.as_str());
    let id = parts.and_then(|parts| Name::new(parts.id).ok());
    let id = id.ok_or_else(unknown)?;
    let find = || state.ledger.read().token(&id).cloned();
    let mut token = find();
    if token.is_none() {
        // The token may have been created through another node a moment ago.
        catch_up(&*state.consensus).await?;
        token = find();
    }
    // The time that this comparison takes can only reveal the hash, which is useless without the
    // 256 random bits behind it.
    let sha256: [u8; 32] = Sha256::digest(text).into();
    let token = token.filter(|it| it.sha256 == sha256).ok_or_else(unknown)?;
    if token.revoked.is_some() {
        return Err(unauthenticated("this token was revoked"));
    }
    if !token.is_active(super::now(&state.ledger.read())) {
        let expires = token.expires;
        return Err(unauthenticated(&format!("this token expired at {expires}")));
    }
    Caller::of_token(&state.cluster, &token.principal, token.role)
}

fn unauthenticated(detail: &str) -> Problem {
    let (kind, title) = ("/problems/unauthenticated", "Authentication is required");
    let mut problem = Problem::new(StatusCode::UNAUTHORIZED, kind, title, detail);
    let challenge = HeaderValue::from_static("Bearer realm=\"tollgate-admin\"");
    (problem.headers_mut()).insert(header::WWW_AUTHENTICATE, challenge);
    problem
}
