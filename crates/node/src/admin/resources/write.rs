//! Applies a request for single resources as a catalog file.
//!
//! The node reads the resources from its replica, builds the file, and sends it with a [`Guard`].
//! If another change to those resources came first, the ledger refuses the file, and the node starts
//! again from the newer records. An update therefore never undoes a concurrent one, and of two
//! requests that create the same resource, one gets a 409.

use super::resource::Resource;
use super::rows::{self, Row};
use crate::admin::AdminState;
use crate::admin::changes::{
    About, CHANGE_DEADLINE_MS, Changed, catch_up, judged, pepper, submit, submit_with_secret,
};
use crate::admin::problem::{self, Problem};
use crate::admin::roles::Caller;
use crate::admin::version;
use crate::base::clock;
use axum::Json;
use axum::extract::{Extension, FromRequestParts};
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode};
use serde::Serialize;
use serde_json::{Map, Value, json};
use sha2::{Digest, Sha256};
use std::sync::Arc;
use tollgate_core::base::ids::Revision;
use tollgate_core::catalog::Catalog;
use tollgate_core::catalog::file::CatalogFile;
use tollgate_core::model;
use tollgate_core::protocol::admin::{AdminCommand, AdminReply, Change};
use tollgate_core::protocol::resources::{Guard, ResourceItem};

/// The response to a request that created a resource.
pub(super) type Created<T> = Result<(StatusCode, Changed<T>), Problem>;
/// The response to a request that updated a resource.
pub(super) type Updated<T> = Result<Changed<T>, Problem>;

/// Makes a catalog file from the current catalog. It is a trait object so that [`apply`] is compiled once,
/// and not again for every handler.
type BuildFile<'a> = dyn Fn(&Catalog) -> Result<Value, Problem> + Sync + 'a;

/// What every handler that writes resources needs from the node and the request.
pub(super) struct Writer {
    pub(super) state: Arc<AdminState>,
    caller: Caller,
    headers: HeaderMap,
}

impl FromRequestParts<Arc<AdminState>> for Writer {
    type Rejection = Problem;

    async fn from_request_parts(
        parts: &mut Parts,
        state: &Arc<AdminState>,
    ) -> Result<Self, Problem> {
        let caller = parts.extensions.get::<Caller>().cloned();
        Ok(Self {
            state: Arc::clone(state),
            caller: caller
                .ok_or_else(|| problem::internal("the request has no client identity"))?,
            headers: parts.headers.clone(),
        })
    }
}

impl Writer {
    /// Splits a request into the description of the change and the fields of its resource.
    pub(super) fn split(&self, request: &impl Serialize) -> Result<(About, Value), Problem> {
        let mut fields = json!(request);
        let reason = fields.as_object_mut().and_then(|it| it.remove("reason"));
        let reason = reason.as_ref().and_then(Value::as_str).map(str::to_owned);
        Ok((About::new(&self.caller, &self.headers, reason)?, fields))
    }

    /// Creates a resource from a request that has the fields of its entry.
    pub(super) async fn create<T: Row>(
        &self,
        resource: Resource,
        request: &(impl Serialize + Sync),
    ) -> Created<T> {
        let (about, entry) = self.split(request)?;
        let hash = request_hash("create", &resource, &entry);
        let file = |catalog: &Catalog| new_entries(catalog, &[(&resource, &entry)]);
        let (revision, warnings) = apply(&self.state, &about, hash, None, &file).await?;
        let mut row: T = rows::read(&self.state, &resource).await?;
        row.set_warnings(warnings);
        Ok((StatusCode::CREATED, (Extension(revision), Json(row))))
    }

    /// Changes those fields of a resource that the request has.
    pub(super) async fn update<T: Row>(
        &self,
        resource: Resource,
        request: &(impl Serialize + Sync),
    ) -> Updated<T> {
        let (about, patch) = self.split(request)?;
        let hash = request_hash("update", &resource, &patch);
        let file = |catalog: &Catalog| {
            let entry = resource
                .entry(catalog)
                .ok_or_else(|| problem::not_found(&resource))?;
            let entry = patched(&resource, entry, &patch);
            Ok(json!({ resource.table(): resource.table_with(entry) }))
        };
        let (revision, warnings) = apply(&self.state, &about, hash, None, &file).await?;
        let mut row: T = rows::read(&self.state, &resource).await?;
        row.set_warnings(warnings);
        Ok((Extension(revision), Json(row)))
    }
}

/// A hash that is the same for a repeat of a request, and differs for any other request.
pub(super) fn request_hash(verb: &str, resource: &Resource, fields: &Value) -> [u8; 32] {
    Sha256::digest(json!([verb, resource.to_string(), fields]).to_string()).into()
}

/// The file that creates these resources, which must be of different kinds and must not exist.
pub(super) fn new_entries(
    catalog: &Catalog,
    entries: &[(&Resource, &Value)],
) -> Result<Value, Problem> {
    let mut file = Map::new();
    for (resource, entry) in entries {
        if resource.entry(catalog).is_some() {
            return Err(problem::exists(resource));
        }
        file.insert(
            resource.table().to_owned(),
            resource.table_with(Value::clone(entry)),
        );
    }
    Ok(file.into())
}

/// Replaces the fields of an entry that a patch has. Only the metadata is merged by key.
fn patched(resource: &Resource, mut entry: Value, patch: &Value) -> Value {
    // A version of the former plan says nothing about the new one.
    if patch.get("plan").is_some_and(|plan| *plan != entry["plan"]) {
        entry["plan_version"] = Value::Null;
    }
    // A new period has a new anchor, and an anchor would leave a new billing day without effect.
    if patch["new_period"] == true || !patch["billing_day"].is_null() {
        entry["billing_anchor"] = Value::Null;
    }
    // The expiry of a trial would cut its first paid period short.
    if patch["new_period"] == true && patch["status"] == "active" && entry["status"] == "trialing" {
        entry["expires"] = Value::Null;
    }
    for (field, value) in patch.as_object().into_iter().flatten() {
        // In a file, these fields stay as they are if they are left out, so their defaults are stated.
        entry[field] = match (field.as_str(), value) {
            ("name", Value::Null) => json!(""),
            ("status", Value::Null) => json!("active"),
            ("metadata" | "scheduled", Value::Null) => json!({}),
            ("metadata", Value::Object(changes)) => {
                let mut metadata = entry[field].as_object().cloned().unwrap_or_default();
                metadata.extend(changes.clone());
                metadata.retain(|_, value| !value.is_null());
                metadata.into()
            }
            _ => value.clone(),
        };
    }
    // The restrictions of a key also stay unless its entry states one of them.
    if matches!(resource, Resource::Key(_)) && entry["allow_ip"].is_null() {
        entry["allow_ip"] = json!([]);
    }
    if let Some(fields) = entry.as_object_mut() {
        fields.retain(|_, value| !value.is_null());
    }
    entry
}

/// Applies the file that `build` makes from the catalog, and returns once this node's replica has
/// the change. `request` is the [`request_hash`], and `secret` is that of a key in the file.
/// The result is the new revision and the warnings about the change.
pub(super) async fn apply(
    state: &AdminState,
    about: &About,
    request: [u8; 32],
    secret: Option<&str>,
    build: &BuildFile<'_>,
) -> Result<(Revision, Vec<String>), Problem> {
    // The ledger knows a repeated request by its guard, so this is enough to fetch the first reply.
    let guard = Guard {
        request,
        revision: Revision::default(),
        replaced: 0,
    };
    let repeat = about.command(Change::Apply {
        items: vec![ResourceItem::Guard(guard).into()],
    });
    version::require(state, &repeat.change).await?;
    let until = clock::mono().plus_ms(CHANGE_DEADLINE_MS);
    loop {
        catch_up(&*state.consensus).await?;
        let (command, warnings) = next_attempt(state, &repeat, request, build)?;
        let is_conditional = command.base_revision.is_some();
        let reply = match secret {
            Some(secret) => submit_with_secret(state, command, secret).await?,
            None => submit(state, command).await?,
        };
        match reply {
            AdminReply::Conflict { .. } if !is_conditional => {}
            reply => {
                let (revision, _) = judged(reply)?;
                catch_up(&*state.consensus).await?;
                return Ok((revision, warnings));
            }
        }
        if clock::mono() >= until {
            return Err(problem::unavailable(
                "other requests keep changing the same resource: repeat the request",
            ));
        }
    }
}

/// Builds the command and its warnings from one consistent view of the replica.
fn next_attempt(
    state: &AdminState,
    repeat: &AdminCommand,
    request: [u8; 32],
    build: &BuildFile<'_>,
) -> Result<(AdminCommand, Vec<String>), Problem> {
    let pepper = pepper(state)?;
    let ledger = state.ledger.read();
    if ledger.has_answered(repeat) {
        return Ok((repeat.clone(), Vec::new()));
    }
    let catalog = ledger.catalog();
    let file: CatalogFile = serde_json::from_value(build(catalog)?)
        .map_err(|error| problem::internal(format!("the request is no catalog file: {error}")))?;
    let checked = file.validate().map_err(invalid)?;
    let mut items = checked.into_items(|sha256| pepper.mac(sha256));
    ledger.choose_zone_rules(&mut items);
    catalog.drop_repeated_new_periods(&mut items, ledger.time());
    let guard = Guard {
        request,
        revision: catalog.revision(),
        replaced: catalog.hash_of_replaced(&items),
    };
    items.push(ResourceItem::Guard(guard).into());
    let mut warnings = catalog.switch_warnings(&[], &items, ledger.time());
    warnings.extend(catalog.calendar_warnings(&items, ledger.time()));
    let command = AdminCommand {
        change: Change::Apply { items },
        ..repeat.clone()
    };
    Ok((command, warnings))
}

/// Reports the problems of a file with one entry of each kind, whose position needs no mention.
fn invalid(mut problems: Vec<model::problem::Problem>) -> Problem {
    for problem in &mut problems {
        problem.field = problem.field.replacen("[0]", "", 1);
    }
    problem::invalid(&problems)
}
