//! Admin endpoints that change the catalog: applying a file, and creating, rotating and revoking
//! keys.
//!
//! Each request becomes ledger commands under one idempotency key, which is the caller's or is
//! generated here. A command with an unknown outcome can therefore be retried without taking effect
//! twice. A file gives the SHA-256 of each key's secret, and this module computes the HMAC under
//! the pepper that is stored. A generated secret appears in one response and nowhere else.

use super::problem::{self, Problem};
use super::roles::Caller;
use super::{AdminState, BODY_BYTES_MAX, credentials, version};
use crate::base::clock;
use crate::base::pepper::Pepper;
use crate::cluster::confirm;
use crate::machine::SharedLedger;
use crate::raft::consensus::{Consensus, ProposeError};
use axum::Json;
use axum::body::Body;
use axum::extract::{Extension, Path, Query, State};
use axum::http::{HeaderMap, StatusCode, header};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;
use tollgate_core::account::{Environment, Name};
use tollgate_core::admin::{
    self, AdminCommand, AdminReply, Change, Item, ItemView, RestrictedKey, Trial,
};
use tollgate_core::audit::AuditEntry;
use tollgate_core::catalog::{Catalog, OVERLAP_MS_MAX};
use tollgate_core::command::{Command, Reply};
use tollgate_core::credential;
use tollgate_core::file::field::Field;
use tollgate_core::file::{CatalogFile, Expiry, KeyEntry};
use tollgate_core::hex;
use tollgate_core::identity::SignatureAlgorithm;
use tollgate_core::ids::{Revision, Slot};
use tollgate_core::key_details::SHARED_SECRET_PREFIX;
use tollgate_core::protocol::access::AccessReply;
use tollgate_core::tagged::{Tagged, is_default};
use tollgate_core::version::CLUSTER_VERSION_2;

/// How long a change is proposed again while its outcome is unknown, in ms.
const CHANGE_DEADLINE_MS: u64 = 12_000;

/// Pause before it is proposed again.
const CHANGE_PAUSE: Duration = Duration::from_millis(100);

/// Records looked up for a dry run while the replica's lock is held.
const COPIED_AT_ONCE: usize = 256;

/// How often a dry run begins anew because the catalog changed meanwhile.
const TRIALS_MAX: usize = 5;

/// How many public ids are tried for one key. Two random ids collide with a chance of 1 in 2^59.
const DRAWS_MAX: usize = 3;

/// A body of JSON, with its path in what is said about it.
pub(super) async fn read<T: DeserializeOwned>(body: Body) -> Result<T, Problem> {
    let bytes = axum::body::to_bytes(body, BODY_BYTES_MAX)
        .await
        .map_err(|_| problem::too_large(BODY_BYTES_MAX))?;
    // serde would also fill a struct from an array, in the order of its fields.
    if !bytes.trim_ascii_start().starts_with(b"{") {
        return Err(problem::malformed("the body must be a JSON object"));
    }
    serde_json::from_slice(&bytes)
        .map_err(|error| problem::malformed(format!("the body is invalid: {error}")))
}

/// What every change says of itself.
pub(super) struct About {
    principal: Name,
    reason: Arc<str>,
    idempotency_key: Name,
    base_revision: Option<Revision>,
}

impl About {
    /// From headers, with the reason from wherever the caller put it.
    pub(super) fn new(
        caller: &Caller,
        headers: &HeaderMap,
        reason: Option<String>,
    ) -> Result<Self, Problem> {
        let text = |name: &str| match headers.get(name).map(|value| value.to_str()) {
            None => Ok(None),
            Some(Ok(text)) => Ok(Some(text.trim().to_owned())),
            Some(Err(_)) => Err(problem::field(name, "non-ASCII bytes", "an ASCII string")),
        };
        let reason = reason.or(text("x-tollgate-reason")?).ok_or_else(|| {
            problem::malformed(
                "a reason is required for the audit log: give it in `reason` or in the \
                 X-Tollgate-Reason header",
            )
        })?;
        if let Some(why) = admin::malformed_reason(&reason) {
            return Err(problem::malformed(why));
        }
        let idempotency_key = match text("idempotency-key")? {
            Some(key) => Name::new(&key)
                .map_err(|error| problem::malformed(format!("the Idempotency-Key {error}")))?,
            None => random_name()?,
        };
        let base_revision = match text(header::IF_MATCH.as_str())? {
            None => None,
            Some(any) if any == "*" => None,
            Some(tag) => {
                let expected = "a revision as returned in the ETag header, such as \"1-812\"";
                let parsed = tag.trim_matches('"').parse();
                Some(parsed.map_err(|_| problem::field("If-Match", &tag, expected))?)
            }
        };
        let principal = caller.name().clone();
        Ok(Self {
            principal,
            reason: reason.into(),
            idempotency_key,
            base_revision,
        })
    }

    pub(super) fn command(&self, change: Change) -> AdminCommand {
        AdminCommand {
            principal: self.principal.clone(),
            idempotency_key: Some(self.idempotency_key.clone()),
            base_revision: self.base_revision,
            reason: self.reason.clone(),
            change,
        }
    }
}

fn random_name() -> Result<Name, Problem> {
    let bytes = random::<16>()?;
    Name::new(&hex::encode(&bytes)).map_err(|error| problem::internal(error.to_string()))
}

pub(super) fn random<const N: usize>() -> Result<[u8; N], Problem> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes)
        .map_err(|error| problem::internal(format!("cannot generate random bytes: {error}")))?;
    Ok(bytes)
}

/// Returns the pepper once it is known to be the cluster's. A key created under another one would
/// not work.
pub(super) fn pepper(state: &AdminState) -> Result<&Pepper, Problem> {
    let cluster = state.ledger.read().pepper().ok_or_else(|| {
        problem::unavailable(
            "the node is still starting and has not yet checked its pepper against the cluster's",
        )
    })?;
    state
        .pepper
        .is_the_clusters(cluster)
        .map_err(|error| problem::unavailable(error.to_string()))?;
    Ok(&state.pepper)
}

/// Makes a change. If it needs approval, the request ends early with the 202 that says so.
pub(super) async fn submit(
    state: &AdminState,
    command: AdminCommand,
) -> Result<AdminReply, Problem> {
    match propose(state, command).await? {
        AdminReply::Access(Tagged(pending @ AccessReply::Pending { .. })) => {
            Err(super::access::response_to(pending))
        }
        reply => Ok(reply),
    }
}

/// Like [`submit`], for a change that carries a newly generated secret. The 202 shows the secret as
/// `credential`, because it cannot be shown when the change is approved.
pub(super) async fn submit_with_secret(
    state: &AdminState,
    command: AdminCommand,
    secret: &str,
) -> Result<AdminReply, Problem> {
    let sent = command.change.fingerprint();
    match propose(state, command).await? {
        AdminReply::Access(Tagged(pending @ AccessReply::Pending { fingerprint, .. })) => {
            let response = super::access::response_to(pending);
            // A retry gets the change request of the first attempt, which has another secret.
            Err(if fingerprint == sent {
                response.with("credential", secret)
            } else {
                response
            })
        }
        reply => Ok(reply),
    }
}

/// Proposes a command until the ledger replies. If any attempt had an unknown outcome, the command
/// may have been applied, so the caller is told that however the later attempts fail.
async fn propose(state: &AdminState, command: AdminCommand) -> Result<AdminReply, Problem> {
    version::require(state, &command.change).await?;
    let command = Command::Admin(Box::new(command));
    let until = clock::mono().plus_ms(CHANGE_DEADLINE_MS);
    let mut unknown = None;
    loop {
        let error = match state.proposer.propose(&command).await {
            Ok(Reply::Admin(reply)) => return Ok(*reply),
            Ok(Reply::Malformed(why)) => return Err(problem::malformed(why.to_string())),
            Ok(other) => {
                return Err(problem::internal(format!(
                    "unexpected reply from the ledger: {other:?}"
                )));
            }
            Err(error @ ProposeError::TooLarge { .. }) => {
                return Err(problem::malformed(error.to_string()));
            }
            Err(error) => error,
        };
        let ends = error == ProposeError::Stopped || clock::mono() >= until;
        if matches!(error, ProposeError::UnknownFate(_)) {
            unknown = Some(error.clone());
        }
        if ends {
            let error = unknown.unwrap_or(error);
            return Err(problem::unavailable(format!(
                "{error}; repeat the request with the same Idempotency-Key"
            )));
        }
        tokio::time::sleep(CHANGE_PAUSE).await;
    }
}

/// Waits until this node's replica is current, so that an answer read from it is definite.
pub(super) async fn catch_up(consensus: &dyn Consensus) -> Result<(), Problem> {
    let caught_up = confirm::catch_up(consensus).await;
    caught_up.map_err(|error| problem::unavailable(format!("{error}; repeat the request")))
}

/// Looks something up in the replica. If it is missing, it may have been created a moment ago, so
/// the lookup is repeated once the replica is current.
pub(super) async fn find<T>(
    ledger: &SharedLedger,
    consensus: &dyn Consensus,
    what: impl Display,
    look: impl Fn(&Catalog) -> Option<T>,
) -> Result<T, Problem> {
    let found = look(ledger.read().catalog());
    if let Some(found) = found {
        return Ok(found);
    }
    catch_up(consensus).await?;
    let found = look(ledger.read().catalog());
    found.ok_or_else(|| problem::not_found(what))
}

/// The answer to a change, under the revision it made ([`super::with_revision`]).
pub(super) type Changed = (Extension<Revision>, Json<Value>);

/// What an answer of the ledger means to the caller.
pub(super) fn judged(reply: AdminReply) -> Result<(Revision, u32), Problem> {
    match reply {
        AdminReply::Done { revision, changed } => Ok((revision, changed)),
        AdminReply::Unchanged { revision } => Ok((revision, 0)),
        AdminReply::Conflict { expected, current } => Err(problem::conflict(expected, current)),
        AdminReply::Invalid(problems) => Err(problem::invalid(&problems)),
        AdminReply::NotFound(what) => Err(problem::not_found(what)),
        AdminReply::Access(reply) => Err(super::access::response_to(reply.0)),
        AdminReply::IdempotencyMismatch => Err(problem::idempotency()),
        AdminReply::Malformed(why) => Err(problem::malformed(why.to_string())),
        AdminReply::Held { out, stranded } => Err(problem::counted_again(out, stranded)),
        other @ (AdminReply::KeyCreated { .. }
        | AdminReply::KeyRotated { .. }
        | AdminReply::WrittenOff { .. }
        | AdminReply::CreditAdded { .. }
        | AdminReply::Staged { .. }) => Err(problem::internal(format!(
            "the ledger's reply belongs to a different command: {other:?}"
        ))),
    }
}

/// Query of [`apply`].
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct ApplyQuery {
    dry_run: bool,
}

/// Body of [`apply`].
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Apply {
    file: CatalogFile,
    #[serde(default)]
    reason: Option<String>,
}

/// `POST /apply`: makes and changes what a file names.
pub(super) async fn apply(
    State(state): State<Arc<AdminState>>,
    Extension(caller): Extension<Caller>,
    Query(query): Query<ApplyQuery>,
    headers: HeaderMap,
    body: Body,
) -> Result<Changed, Problem> {
    let request: Apply = read(body).await?;
    // A dry run leaves no audit entry, so it needs no reason.
    let unneeded = query.dry_run.then(|| "a dry run".to_owned());
    let about = About::new(&caller, &headers, request.reason.or(unneeded))?;
    let checked = request
        .file
        .validate()
        .map_err(|problems| problem::invalid(&problems))?;
    let pepper = pepper(&state)?;
    let mut items = checked.into_items(|sha256| pepper.mac(sha256));
    choose_zone_rules(&state, &mut items).await?;
    // Check the whole file, so that a dry run fails too and no part of a rejected file is staged.
    let whole = Change::Apply {
        items: items.clone(),
    };
    version::require(&state, &whole).await?;
    if query.dry_run {
        return dry_run(&state, about, items).await;
    }
    let mut last = None;
    for command in commands(&about, items)? {
        let staging = matches!(command.change, Change::Stage { .. });
        match submit(&state, command).await? {
            AdminReply::Staged { .. } if staging => {}
            reply => last = Some(judged(reply)?),
        }
    }
    let (revision, changed) =
        last.ok_or_else(|| problem::internal("the upload was not committed"))?;
    let body = json!({ "revision": revision.to_string(), "changed": changed });
    Ok((Extension(revision), Json(body)))
}

/// Chooses the rules of the items' time zones, which depend on the stored rules and on the cluster
/// version.
async fn choose_zone_rules(state: &AdminState, items: &mut [Item]) -> Result<(), Problem> {
    if items.iter().all(|item| item.time_zone().is_none()) {
        return Ok(());
    }
    // The version never falls, and from version 2 on the stored rules play no part.
    if state.ledger.read().cluster_version() < CLUSTER_VERSION_2 {
        catch_up(&*state.consensus).await?;
    }
    for items in items.chunks_mut(COPIED_AT_ONCE) {
        state.ledger.read().choose_zone_rules(items);
        tokio::task::yield_now().await;
    }
    Ok(())
}

/// The commands that apply some records: one, or the parts and their commit.
fn commands(about: &About, items: Vec<Item>) -> Result<Vec<AdminCommand>, Problem> {
    let hash = admin::items_hash(&items);
    let mut parts = admin::parts(items);
    if parts.len() == 1 {
        let items = parts.pop().unwrap_or_default();
        return Ok(vec![about.command(Change::Apply { items })]);
    }
    let upload = about.idempotency_key.clone();
    let count = u32::try_from(parts.len()).map_err(|_| {
        problem::malformed(
            "the file needs more parts than one upload may have: split it into several files",
        )
    })?;
    let staged = parts
        .into_iter()
        .zip(0..)
        .map(|(items, part)| AdminCommand {
            // A part is not judged against the catalog; the commit is.
            base_revision: None,
            ..about.command(Change::Stage {
                upload: upload.clone(),
                part,
                items,
            })
        });
    let commit = Change::Commit {
        upload: upload.clone(),
        parts: count,
        hash,
    };
    Ok(staged.chain([about.command(commit)]).collect())
}

/// What some records would change, tried beside the replica.
async fn dry_run(state: &AdminState, about: About, items: Vec<Item>) -> Result<Changed, Problem> {
    // Otherwise this replica might not yet know the caller's revision or what the file refers to.
    catch_up(&*state.consensus).await?;
    for _ in 0..TRIALS_MAX {
        let Some(trial) = gather(state, &items).await else {
            continue;
        };
        let is_record = |item: &&Item| match item.view() {
            ItemView::NoRoutes => false,
            ItemView::Credential(item) => !item.is_removal(),
            _ => true,
        };
        let warnings = state.ledger.read().catalog().warnings(&items);
        let (revision, records) = (trial.revision(), items.iter().filter(is_record).count());
        let judging =
            move || trial.judge(about.principal, about.reason, about.base_revision, &items);
        let (reply, audit) = tokio::task::spawn_blocking(judging)
            .await
            .map_err(|error| problem::internal(error.to_string()))?;
        let (_, changed) = judged(reply)?;
        let written = audit.iter().filter(|entry| entry.after.is_some()).count();
        let diff: Vec<Value> = audit.iter().map(difference).collect();
        let mut body = json!({
            "dry_run": true, "revision": revision.to_string(), "changed": changed,
            "unchanged": records.saturating_sub(written), "diff": diff,
        });
        if !warnings.is_empty() {
            body["warnings"] = json!(warnings);
        }
        return Ok((Extension(revision), Json(body)));
    }
    Err(problem::unavailable(
        "the catalog changed while the file was being compared with it: repeat the request",
    ))
}

/// Copies the catalog entries that the items refer to, a few at a time so that the replica is never
/// locked for long. Returns `None` if the catalog changed meanwhile.
async fn gather(state: &AdminState, items: &[Item]) -> Option<Trial> {
    let mut trial = Trial::new(&state.ledger.read()).with_whole_records();
    for some in items.chunks(COPIED_AT_ONCE) {
        if !trial.copy_named(&state.ledger.read(), some) {
            return None;
        }
        tokio::task::yield_now().await;
    }
    Some(trial)
}

fn difference(entry: &AuditEntry) -> Value {
    let value = |text: &Option<Arc<str>>| {
        text.as_deref()
            .map(|text| serde_json::from_str(text).unwrap_or_else(|_| json!(text)))
    };
    json!({
        "action": entry.action.as_str(),
        "resource": entry.resource,
        "before": value(&entry.before),
        "after": value(&entry.after),
    })
}

/// Body of [`create_key`].
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct CreateKey {
    #[serde(alias = "licence")]
    license: String,
    #[serde(default)]
    scopes: Option<Field>,
    #[serde(default)]
    expires: Option<Field>,
    #[serde(default)]
    allow_ip: Option<Field>,
    #[serde(default)]
    environment: Option<Environment>,
    #[serde(default)]
    signing: Option<String>,
    #[serde(default)]
    reason: Option<String>,
}

/// `POST /keys`: makes a key; its credential is in this answer only.
pub(super) async fn create_key(
    State(state): State<Arc<AdminState>>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
    body: Body,
) -> Result<(StatusCode, Changed), Problem> {
    let request: CreateKey = read(body).await?;
    let about = About::new(&caller, &headers, request.reason)?;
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
        scopes: request.scopes,
        expires: request.expires,
        allow_ip: request.allow_ip,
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
                let body = json!({
                    "revision": revision.to_string(), "key": key, "credential": credential,
                });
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

/// Body of [`rotate_key`].
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RotateKey {
    #[serde(default)]
    overlap_ms: Option<u64>,
    #[serde(default)]
    reason: Option<String>,
}

/// `POST /keys/{id}/rotate` gives a key a new secret, which appears only in this response. The
/// previous secrets expire after an overlap.
pub(super) async fn rotate_key(
    State(state): State<Arc<AdminState>>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    headers: HeaderMap,
    body: Body,
) -> Result<Changed, Problem> {
    let request: RotateKey = read(body).await?;
    let overlap_ms = request.overlap_ms.unwrap_or(OVERLAP_MS);
    if overlap_ms > OVERLAP_MS_MAX {
        let expected = format!("at most {OVERLAP_MS_MAX}, which is a year");
        return Err(problem::field(
            "overlap_ms",
            &overlap_ms.to_string(),
            &expected,
        ));
    }
    let about = About::new(&caller, &headers, request.reason)?;
    let key = key_id(&id)?;
    let environment = |catalog: &Catalog| catalog.key(key.as_str()).map(|known| known.environment);
    let what = format!("key {key}");
    let environment = find(&state.ledger, &*state.consensus, what, environment).await?;
    let random = random::<{ credential::RANDOM_BYTES }>()?;
    let composed = credential::recompose(environment, &key, &random).ok_or_else(|| {
        let expected =
            "a key that this cluster generated; to replace any other key, create a new one";
        problem::field("key", key.as_str(), expected)
    })?;
    let presented = credential::parse(&composed.text)
        .map_err(|error| problem::internal(format!("a generated key is invalid: {error}")))?;
    let drawn = pepper(&state)?.mac(&presented.secret_sha256());
    let change = Change::RotateKey {
        key: key.clone(),
        mac: drawn.clone(),
        overlap_ms,
    };
    match submit_with_secret(&state, about.command(change), &composed.text).await? {
        AdminReply::KeyRotated { revision, mac } => {
            // A retry does not get the first request's secret, which is not stored.
            let credential = (mac == drawn).then_some(composed.text);
            let body = json!({
                "revision": revision.to_string(), "key": key, "credential": credential,
                "overlap_ms": overlap_ms,
            });
            Ok((Extension(revision), Json(body)))
        }
        reply => Err(judged(reply)
            .err()
            .unwrap_or_else(|| problem::internal("the ledger did not rotate the key"))),
    }
}

/// Body of [`change_key`]; may be empty.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct ChangeKey {
    reason: Option<String>,
}

/// `POST /keys/{id}/revoke`: permanently.
pub(super) async fn revoke_key(
    State(state): State<Arc<AdminState>>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    headers: HeaderMap,
    body: Body,
) -> Result<Changed, Problem> {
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
) -> Result<Changed, Problem> {
    let bytes = axum::body::to_bytes(body, BODY_BYTES_MAX)
        .await
        .map_err(|_| problem::too_large(BODY_BYTES_MAX))?;
    let request: ChangeKey = if bytes.is_empty() {
        ChangeKey::default()
    } else {
        read(Body::from(bytes)).await?
    };
    let about = About::new(caller, headers, request.reason)?;
    let key = key_id(id)?;
    let reply = submit(state, about.command(change(key.clone()))).await?;
    let (revision, changed) = judged(reply)?;
    let body = json!({ "revision": revision.to_string(), "key": key, "changed": changed });
    Ok((Extension(revision), Json(body)))
}

/// The public id in a path. A whole key is refused here, so that it reaches neither the log nor an
/// error message.
fn key_id(text: &str) -> Result<Name, Problem> {
    if credential::has_own_prefix(text) || text.starts_with(SHARED_SECRET_PREFIX) {
        return Err(problem::malformed(
            "`key`: found a whole key (not shown), expected its public id, which is the 12 \
             characters after its prefix",
        ));
    }
    name("key", text)
}

pub(super) fn name(field: &str, text: &str) -> Result<Name, Problem> {
    Name::new(text).map_err(|error| problem::malformed(format!("`{field}` {error}")))
}

/// The id of a customer or license, escaped as in a catalog file.
pub(super) fn external_id(field: &str, text: &str) -> Result<Name, Problem> {
    Name::of_external_id(text).map_err(|error| problem::malformed(format!("`{field}` {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::confirm::tests::Agreed;
    use crate::machine::tests::new_customers;
    use axum::response::IntoResponse;
    use tokio::sync::watch;
    use tollgate_core::ids::Incarnation;

    #[tokio::test(start_paused = true)]
    async fn a_node_that_is_behind_denies_nothing() {
        let ledger = SharedLedger::new(Incarnation(1));
        let (applied, receiver) = watch::channel(Some(0));
        let find = async |read_index, id: &str| {
            let agreed = Agreed(read_index, receiver.clone());
            let look = |catalog: &Catalog| catalog.customer(id).map(|known| known.id.clone());
            let found = find(&ledger, &agreed, format!("customer {id}"), look).await;
            found.map_err(|refused| refused.into_response().status())
        };
        // Agreed on, and not applied here.
        assert_eq!(
            find(Some(1), "c0").await,
            Err(StatusCode::SERVICE_UNAVAILABLE)
        );
        assert_eq!(find(None, "c0").await, Err(StatusCode::SERVICE_UNAVAILABLE));
        let apply = async {
            tokio::task::yield_now().await;
            let machine = ledger.machine();
            machine.write().unwrap().apply(1, &new_customers(0..2));
            applied.send_replace(Some(1));
        };
        let (found, ()) = tokio::join!(find(Some(1), "c0"), apply);
        assert_eq!(found.unwrap().as_str(), "c0");
        assert!(
            find(None, "c1").await.is_ok(),
            "what is there needs no proof"
        );
        assert_eq!(find(Some(1), "c2").await, Err(StatusCode::NOT_FOUND));
    }
}
