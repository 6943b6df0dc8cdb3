//! Admin endpoints that create, rotate and revoke keys. A generated secret appears in one response
//! and nowhere else.

use super::changes::{
    About, Changed, external_id, find, judged, name, pepper, random, read, submit,
    submit_with_secret,
};
use super::problem::{self, Problem};
use super::roles::Caller;
use super::{AdminState, BODY_BYTES_MAX, credentials, resources};
use axum::Json;
use axum::body::Body;
use axum::extract::{Extension, Path, State};
use axum::http::{HeaderMap, StatusCode};
use std::sync::Arc;
use tollgate_api::catalog::{CreatedKey, KeyChanged, NewKey, RotateKey, RotatedKey};
use tollgate_api::common::ReasonOnly;
use tollgate_core::base::ids::Slot;
use tollgate_core::base::tagged::{Tagged, is_default};
use tollgate_core::catalog::Catalog;
use tollgate_core::catalog::file::{Expiry, KeyEntry};
use tollgate_core::model::account::{Environment, Name};
use tollgate_core::model::catalog::{OVERLAP_MS_MAX, SecretMac};
use tollgate_core::model::credential;
use tollgate_core::model::identity::SignatureAlgorithm;
use tollgate_core::model::key_details::SHARED_SECRET_PREFIX;
use tollgate_core::protocol::admin::{AdminReply, Change};
use tollgate_core::protocol::item::RestrictedKey;

/// How many public ids are tried for one key. Two random ids collide with a chance of 1 in 2^59.
const DRAWS_MAX: usize = 3;

/// Create a key
///
/// Its secret is shown only in this response.
#[utoipa::path(post, path = "/admin/v1/keys", tag = "keys",
    request_body = NewKey,
    responses((status = 201, description = "The new key.", body = CreatedKey)))]
pub(super) async fn create_key(
    State(state): State<Arc<AdminState>>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
    body: Body,
) -> Result<(StatusCode, Changed<CreatedKey>), Problem> {
    let request: NewKey = read(body).await?;
    let about = About::new(&caller, &headers, request.reason.clone())?;
    let license = external_id("license", &request.license)?;
    let hmac = SignatureAlgorithm::HmacSha256.as_str();
    if let Some(other) = request
        .signing
        .as_ref()
        .filter(|it| !it.eq_ignore_ascii_case(hmac))
    {
        let expected =
            format!("{hmac}; a public key belongs in a [[signing_key]] of the catalog file");
        return Err(problem::field("signing", other, &expected));
    }
    let entry = KeyEntry {
        scopes: request.scopes.clone(),
        expires: request.expires.clone(),
        allow_ip: request.allow_ip.clone(),
        ..KeyEntry::default()
    };
    let (mut terms, expiry) = entry
        .restrictions_of_new_key()
        .map_err(|problems| problem::invalid(&problems))?;
    let mut lifetime_ms = None;
    match expiry {
        Some(Expiry::At(time)) => terms.expires = Some(time),
        Some(Expiry::AfterMs(ms)) => lifetime_ms = Some(ms),
        None => {}
    }
    let environment = request.environment.unwrap_or(Environment::Live);
    let customer = |catalog: &Catalog| {
        let known = catalog.license(license.as_str());
        known.map(|license| license.customer.clone())
    };
    let what = format!("license {license}");
    let customer = find(&state.ledger, &*state.consensus, what, customer).await?;
    let pepper = pepper(&state)?;
    if request.name.is_some() || request.metadata.is_some() {
        if request.signing.is_some() {
            return Err(problem::malformed(
                "`name` and `metadata` cannot be combined with `signing`: create the key first, and \
                 then set them with PATCH /admin/v1/keys/{id}",
            ));
        }
        let (revision, body) =
            resources::create_labeled_key(&state, &about, (&customer, &license), request).await?;
        return Ok((StatusCode::CREATED, (Extension(revision), Json(body))));
    }
    if request.signing.is_some() {
        let owner = (&customer, license, environment);
        return credentials::create_shared_secret(&state, &about, owner, (terms, lifetime_ms))
            .await;
    }
    for _ in 0..DRAWS_MAX {
        let composed = credential::compose(
            environment,
            Slot::of(customer.as_str()),
            &random::<{ credential::RANDOM_BYTES }>()?,
        );
        let presented = credential::parse(&composed.text)
            .map_err(|error| problem::internal(format!("a generated key is invalid: {error}")))?;
        let (license, id) = (license.clone(), composed.key.clone());
        let mac = pepper.mac(&presented.secret_sha256());
        let change = if is_default(&terms) && lifetime_ms.is_none() {
            Change::CreateKey {
                license,
                environment,
                id,
                mac,
                valid_until: None,
            }
        } else {
            let terms = terms.clone();
            let key = RestrictedKey {
                id,
                license,
                environment,
                mac,
                terms,
                lifetime_ms,
            };
            Change::CreateRestrictedKey(Box::new(Tagged(key)))
        };
        let taken = |reply: &AdminReply| {
            matches!(reply, AdminReply::Invalid(_))
                && state
                    .ledger
                    .read()
                    .catalog()
                    .key(composed.key.as_str())
                    .is_some()
        };
        match submit_with_secret(&state, about.command(change), &composed.text).await? {
            AdminReply::KeyCreated { revision, key } => {
                // A retry gets the key of the first request, but not its secret, which is not
                // stored.
                let credential = (key == composed.key).then_some(composed.text);
                let body = CreatedKey::Bearer {
                    revision: revision.to_string(),
                    key: key.to_string(),
                    credential,
                };
                return Ok((StatusCode::CREATED, (Extension(revision), Json(body))));
            }
            reply if taken(&reply) => {}
            reply => {
                return Err(judged(reply)
                    .err()
                    .unwrap_or_else(|| problem::internal("the ledger did not create the key")));
            }
        }
    }
    Err(problem::unavailable(
        "every generated key id was already in use: repeat the request with a new Idempotency-Key",
    ))
}

/// How long the previous secrets stay valid if the request does not say: one day.
const OVERLAP_MS: u64 = 24 * 3_600_000;

pub(super) fn overlap_of(request: &RotateKey) -> Result<u64, Problem> {
    let overlap_ms = request.overlap_ms.unwrap_or(OVERLAP_MS);
    if overlap_ms > OVERLAP_MS_MAX {
        let expected = format!("at most {OVERLAP_MS_MAX}, which is a year");
        return Err(problem::field(
            "overlap_ms",
            &overlap_ms.to_string(),
            &expected,
        ));
    }
    Ok(overlap_ms)
}

/// Generates a secret for the key with this id. Returns the whole key, and what is stored of it.
pub(super) fn new_secret(
    state: &AdminState,
    environment: Environment,
    key: &Name,
) -> Result<(credential::Composed, SecretMac), Problem> {
    let random = random::<{ credential::RANDOM_BYTES }>()?;
    let composed = credential::recompose(environment, key, &random).ok_or_else(|| {
        let expected =
            "a key that this cluster generated; to replace any other key, create a new one";
        problem::field("key", key.as_str(), expected)
    })?;
    let presented = credential::parse(&composed.text)
        .map_err(|error| problem::internal(format!("a generated key is invalid: {error}")))?;
    let drawn = pepper(state)?.mac(&presented.secret_sha256());
    Ok((composed, drawn))
}

/// Rotate a key
///
/// Gives a key a new secret, which is shown only in this response. The previous secrets expire after
/// an overlap.
#[utoipa::path(post, path = "/admin/v1/keys/{id}/rotate", tag = "keys",
    params(("id" = String, Path, description = "The key's public id.")),
    request_body = RotateKey,
    responses((status = 200, description = "The new secret.", body = RotatedKey)))]
pub(super) async fn rotate_key(
    State(state): State<Arc<AdminState>>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    headers: HeaderMap,
    body: Body,
) -> Result<Changed<RotatedKey>, Problem> {
    let request: RotateKey = read(body).await?;
    let overlap_ms = overlap_of(&request)?;
    let about = About::new(&caller, &headers, request.reason)?;
    let key = key_id(&id)?;
    let environment = |catalog: &Catalog| catalog.key(key.as_str()).map(|known| known.environment);
    let what = format!("key {key}");
    let environment = find(&state.ledger, &*state.consensus, what, environment).await?;
    let (composed, drawn) = new_secret(&state, environment, &key)?;
    let change = Change::RotateKey {
        key: key.clone(),
        mac: drawn.clone(),
        overlap_ms,
    };
    match submit_with_secret(&state, about.command(change), &composed.text).await? {
        AdminReply::KeyRotated { revision, mac } => {
            // A retry does not get the first request's secret, which is not stored.
            let credential = (mac == drawn).then_some(composed.text);
            let body = RotatedKey {
                revision: revision.to_string(),
                key: key.to_string(),
                credential,
                overlap_ms,
            };
            Ok((Extension(revision), Json(body)))
        }
        reply => Err(judged(reply)
            .err()
            .unwrap_or_else(|| problem::internal("the ledger did not rotate the key"))),
    }
}

/// Revoke a key permanently
#[utoipa::path(post, path = "/admin/v1/keys/{id}/revoke", tag = "keys",
    params(("id" = String, Path, description = "The key's public id.")),
    request_body = Option<ReasonOnly>,
    responses((status = 200, description = "The result.", body = KeyChanged)))]
pub(super) async fn revoke_key(
    State(state): State<Arc<AdminState>>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    headers: HeaderMap,
    body: Body,
) -> Result<Changed<KeyChanged>, Problem> {
    let revoke = |key| Change::RevokeKey { key };
    change_key(&state, (&caller, &headers), &id, body, revoke).await
}

/// Makes a change to one key, for a request that carries nothing but a reason.
pub(super) async fn change_key(
    state: &AdminState,
    (caller, headers): (&Caller, &HeaderMap),
    id: &str,
    body: Body,
    change: impl FnOnce(Name) -> Change,
) -> Result<Changed<KeyChanged>, Problem> {
    let bytes = axum::body::to_bytes(body, BODY_BYTES_MAX)
        .await
        .map_err(|_| problem::too_large(BODY_BYTES_MAX))?;
    let request: ReasonOnly = if bytes.is_empty() {
        ReasonOnly::default()
    } else {
        read(Body::from(bytes)).await?
    };
    let about = About::new(caller, headers, request.reason)?;
    let key = key_id(id)?;
    let reply = submit(state, about.command(change(key.clone()))).await?;
    let (revision, changed) = judged(reply)?;
    let body = KeyChanged {
        revision: revision.to_string(),
        key: key.to_string(),
        changed,
    };
    Ok((Extension(revision), Json(body)))
}

/// The public id in a path. A whole key is refused here, so that it reaches neither the log nor an
/// error message.
pub(super) fn key_id(text: &str) -> Result<Name, Problem> {
    if credential::has_own_prefix(text) || text.starts_with(SHARED_SECRET_PREFIX) {
        return Err(problem::malformed(
            "`key`: found a whole key (not shown), expected its public id, which is the 12 \
             characters after its prefix",
        ));
    }
    name("key", text)
}
