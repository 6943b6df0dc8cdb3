//! `/v1/auth/finish` and `/v1/auth/recheck`, which a middleware calls for a request that it has admitted.

use super::body::{self, JsonBody};
use super::forward_auth::ForwardAuthEndpoint;
use super::{AppState, timed};
use crate::auth::signature;
use crate::problem::{self, Problem};
use axum::body::Body;
use axum::extract::State;
use http::request::Parts;
use http::{HeaderMap, StatusCode};
use serde::Deserialize;
use std::sync::Arc;
use tollgate_edge::Checks;

/// The body of `POST /v1/auth/finish`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct FinishBody {
    ticket: String,
    status: u16,
}

impl JsonBody for FinishBody {
    const FIELDS: &'static [(&'static str, &'static str)] = &[
        ("ticket", "the value of the header Tollgate-Ticket"),
        (
            "status",
            "the status of the response, or 0 if the client left before there was one",
        ),
    ];
}

/// Settles a request whose route is charged only on success.
pub(super) async fn finish<E: Checks>(
    State(state): State<Arc<AppState<E>>>,
    headers: HeaderMap,
    body: Body,
) -> Result<StatusCode, Problem> {
    let FinishBody { ticket, status } = body::parse(&body::read(&state, &headers, body).await?)?;
    let entries = [("ticket", ticket), ("status", status.to_string())];
    let entries = entries.map(|(name, value)| (name.to_owned(), value));
    state.settlements.settle_anywhere(entries.into()).await;
    Ok(StatusCode::NO_CONTENT)
}

/// Tells whether the caller of a running request is still accepted. It takes the headers of `/v1/auth`,
/// and charges nothing.
pub(super) async fn recheck<E: Checks>(
    State(state): State<Arc<AppState<E>>>,
    head: Parts,
) -> Result<StatusCode, Problem> {
    let edge = state
        .edge
        .edge()
        .ok_or_else(|| problem::unsupported("/v1/auth/recheck"))?;
    let (rules, headers, source) = (&state.rules, &head.headers, state.source(&head));
    let target = ForwardAuthEndpoint::Standard.validate(rules, headers)?;
    let target = target.as_ref().map(|(method, path)| (*method, &**path));
    let described = rules.describe(None, headers, target, source)?;
    let request = described.request();
    let identity = match request.credential {
        "" => signature::earlier_signer(edge, headers, source).await,
        credential => state.authenticator.token(edge, credential, source).await,
    };
    let request = identity
        .as_ref()
        .map_or(request, |it| request.authenticated(it));
    let decision = timed(&state, edge.on(&request).caller()).await?;
    rules
        .refusal(&decision, None)
        .map_or(Ok(StatusCode::NO_CONTENT), Err)
}
