//! Admin endpoints that import, find, suspend and resume keys, and the creation of signing secrets.

use super::changes::{About, Changed, catch_up, find, judged, pepper, random, read, submit};
use super::keys::change_key;
use super::problem::{self, Problem};
use super::roles::Caller;
use super::{AdminState, version};
use axum::Json;
use axum::body::Body;
use axum::extract::{Extension, Path, Query, State};
use axum::http::{HeaderMap, StatusCode};
use std::sync::Arc;
use tollgate_api::catalog::{CreatedKey, FindKey, FoundKey, ImportKeys, KeyChanged, KeysImported};
use tollgate_api::common::{DryRun, ReasonOnly};
use tollgate_core::base::ids::Slot;
use tollgate_core::base::tagged::Tagged;
use tollgate_core::catalog::Catalog;
use tollgate_core::catalog::file::{IMPORT_REQUEST_KEYS_MAX, ImportedKeyEntry};
use tollgate_core::model::account::{Environment, Name};
use tollgate_core::model::identity::SignatureAlgorithm;
use tollgate_core::model::key_details::SHARED_SECRET_PREFIX;
use tollgate_core::model::problem::PROBLEMS_MAX;
use tollgate_core::model::terms::KeyTerms;
use tollgate_core::protocol::admin::{AdminReply, Change, PART_BYTES_MAX};
use tollgate_core::protocol::credentials::{ImportedKey, KeyChange, SharedSecretKey};
use tollgate_core::{base::hex, model::credential};

/// Suspend a key
///
/// Edges refuse the key until it is resumed.
#[utoipa::path(post, path = "/admin/v1/keys/{id}/suspend", tag = "keys",
    params(("id" = String, Path, description = "The key's public id.")),
    request_body = Option<ReasonOnly>,
    responses((status = 200, description = "The result.", body = KeyChanged)))]
pub(super) async fn suspend(
    State(state): State<Arc<AdminState>>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    headers: HeaderMap,
    body: Body,
) -> Result<Changed<KeyChanged>, Problem> {
    change_key(&state, (&caller, &headers), &id, body, set_suspended(true)).await
}

/// Resume a suspended key
#[utoipa::path(post, path = "/admin/v1/keys/{id}/resume", tag = "keys",
    params(("id" = String, Path, description = "The key's public id.")),
    request_body = Option<ReasonOnly>,
    responses((status = 200, description = "The result.", body = KeyChanged)))]
pub(super) async fn resume(
    State(state): State<Arc<AdminState>>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    headers: HeaderMap,
    body: Body,
) -> Result<Changed<KeyChanged>, Problem> {
    change_key(&state, (&caller, &headers), &id, body, set_suspended(false)).await
}

fn set_suspended(suspended: bool) -> impl FnOnce(Name) -> Change {
    move |key| KeyChange::SetSuspended { key, suspended }.into()
}

/// Find an imported key by its hash
///
/// This changes nothing, and is a `POST` only to keep the hash out of the URL.
#[utoipa::path(post, path = "/admin/v1/keys/find", tag = "keys",
    request_body = FindKey,
    responses((status = 200, description = "The key.", body = FoundKey)))]
pub(super) async fn find_imported(
    State(state): State<Arc<AdminState>>,
    body: Body,
) -> Result<Json<FoundKey>, Problem> {
    let request: FindKey = read(body).await?;
    let sha256 = hex::decode32(&request.sha256)
        .ok_or_else(|| problem::malformed("`sha256` must be 64 hexadecimal digits"))?;
    let mac = pepper(&state)?.mac(&sha256);
    let look = |catalog: &Catalog| catalog.imported_key(&mac).map(|key| key.id.clone());
    let what = "imported key with this hash";
    let key = find(&state.ledger, &*state.consensus, what, look).await?;
    Ok(Json(FoundKey {
        key: key.to_string(),
    }))
}

/// Import keys of another system
///
/// Validates all keys of the request, and then stores those that are new. A failure may leave some
/// of them imported, and repeating the request imports the rest.
#[utoipa::path(post, path = "/admin/v1/keys/import", tag = "keys",
    params(DryRun),
    request_body = ImportKeys,
    responses((status = 200, description = "The result.", body = KeysImported)))]
pub(super) async fn import(
    State(state): State<Arc<AdminState>>,
    Extension(caller): Extension<Caller>,
    Query(query): Query<DryRun>,
    headers: HeaderMap,
    body: Body,
) -> Result<Changed<KeysImported>, Problem> {
    let request: ImportKeys = read(body).await?;
    let unneeded = query.dry_run.then(|| "a dry run".to_owned());
    let about = About::new(&caller, &headers, request.reason.or(unneeded))?;
    let keys = stored_form(&state, &request.keys)?;
    let empty = about.command(KeyChange::Import(Vec::new()).into());
    version::require(&state, &empty.change).await?;
    catch_up(&*state.consensus).await?;
    let (plan, mut revision) = {
        let ledger = state.ledger.read();
        (
            ledger.catalog().plan_import(&keys),
            ledger.catalog().revision(),
        )
    };
    let mut base_revision = empty.base_revision;
    if let Some(expected) = base_revision.filter(|base| *base != revision) {
        return Err(problem::conflict(expected, revision));
    }
    let plan = plan.map_err(|problems| problem::invalid(&problems))?;
    if !query.dry_run {
        let mut pending = Vec::new();
        for batch in batches(&plan.new) {
            let mut command = about.command(KeyChange::Import(batch).into());
            command.base_revision = base_revision.take();
            // An import may be applied twice. Remembering the replies of a large one would push out
            // those of every other administrator.
            if command.base_revision.is_none() {
                command.idempotency_key = None;
            }
            match submit(&state, command).await {
                Err(response) if response.is_accepted() => pending.push(Err(response)),
                reply => (revision, _) = judged(reply?)?,
            }
        }
        super::access::all_or_pending::<()>(pending)?;
    }
    let body = KeysImported {
        dry_run: query.dry_run,
        revision: revision.to_string(),
        imported: plan.new.len(),
        unchanged: keys.len() - plan.new.len(),
        differing: plan.differing,
    };
    Ok((Extension(revision), Json(body)))
}

/// Validates the entries of a request, and puts their hashes under the pepper.
fn stored_form(
    state: &AdminState,
    entries: &[ImportedKeyEntry],
) -> Result<Vec<ImportedKey>, Problem> {
    if entries.len() > IMPORT_REQUEST_KEYS_MAX {
        let expected = format!("at most {IMPORT_REQUEST_KEYS_MAX} in one request");
        return Err(problem::field(
            "keys",
            &entries.len().to_string(),
            &expected,
        ));
    }
    let pepper = pepper(state)?;
    let (mut keys, mut problems) = (Vec::new(), Vec::new());
    for (at, entry) in entries.iter().enumerate() {
        match entry.to_key(|sha256| pepper.mac(sha256)) {
            Ok(key) => keys.push(key),
            Err(mut problem) => {
                problem.field = format!("keys[{at}].{}", problem.field);
                problems.push(problem);
            }
        }
    }
    problems.truncate(PROBLEMS_MAX);
    match problems.is_empty() {
        true => Ok(keys),
        false => Err(problem::invalid(&problems)),
    }
}

/// Divides keys into batches that each fit one log entry.
fn batches(keys: &[&ImportedKey]) -> Vec<Vec<ImportedKey>> {
    let (mut batches, mut bytes) = (Vec::<Vec<_>>::new(), 0);
    for key in keys {
        let size = Tagged(key).size_bytes();
        bytes += size;
        match batches.last_mut() {
            Some(batch) if bytes <= PART_BYTES_MAX => batch.push(ImportedKey::clone(key)),
            _ => {
                batches.push(vec![ImportedKey::clone(key)]);
                bytes = size;
            }
        }
    }
    batches
}

/// Creates a key for HMAC signatures. The HMAC key is the ASCII bytes of the returned string.
pub(super) async fn create_shared_secret(
    state: &AdminState,
    about: &About,
    (customer, license, environment): (&Name, Name, Environment),
    (terms, lifetime_ms): (KeyTerms, Option<u64>),
) -> Result<(StatusCode, Changed<CreatedKey>), Problem> {
    let id = credential::key_id(Slot::of(customer.as_str()), &random::<16>()?);
    let secret = format!(
        "{SHARED_SECRET_PREFIX}{id}{}",
        hex::encode(&random::<32>()?)
    );
    let sealed = pepper(state)?
        .sealing_key()
        .seal(&id, secret.as_bytes(), random()?);
    let change = KeyChange::CreateSharedSecret(SharedSecretKey {
        id: id.clone(),
        license,
        environment,
        secret: sealed.ok_or_else(|| problem::internal("cannot encrypt the secret"))?,
        terms,
        lifetime_ms,
    });
    match super::changes::submit_with_secret(state, about.command(change.into()), &secret).await? {
        AdminReply::KeyCreated { revision, key } => {
            // A retry gets the key of the first request. Its secret could be decrypted, but then
            // replaying a request would be a way to read it.
            let secret = (key == id).then_some(secret);
            let body = CreatedKey::Signing {
                revision: revision.to_string(),
                key: key.to_string(),
                keyid: key.to_string(),
                secret,
                algorithm: SignatureAlgorithm::HmacSha256.as_str().to_owned(),
            };
            Ok((StatusCode::CREATED, (Extension(revision), Json(body))))
        }
        reply => Err(judged(reply)
            .err()
            .unwrap_or_else(|| problem::internal("the ledger did not create the key"))),
    }
}
