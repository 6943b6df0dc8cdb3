//! Serves the OpenAPI document, which is generated from the routes and their types.
//!
//! A handler describes only what is its own: its parameters, its body and its successful response.
//! This module adds what all routes share, namely errors, headers and authentication.

use super::changes::IDEMPOTENCY_KEY_BYTES_MAX;
use super::problem::{self, Problem};
use super::routes::{self, Routes};
use axum::Json;
use serde_json::{Map, Value, json};
use std::sync::LazyLock;
use tollgate_api::{access, common};
use utoipa::OpenApi;
use utoipa_axum::routes;

/// The paths whose `POST` takes none of the headers of a change, and never needs approval.
const PLAIN_POSTS: [&str; 5] = [
    "/admin/v1/keys/find",
    "/admin/v1/search",
    "/admin/v1/explain",
    "/admin/v1/portal-sessions",
    "/admin/v1/portal-sessions/revoke",
];

/// The start of the paths of backups, which change nothing in the ledger either.
const BACKUPS: &str = "/admin/v1/backups";

/// The errors that any request can get.
const ERRORS: &[(&str, &str)] = &[
    ("400", "The body, a header or a parameter is malformed."),
    (
        "401",
        "The request has no valid token or client certificate.",
    ),
    ("403", "The caller's role does not allow this."),
    ("404", "Something that the request names does not exist."),
    ("500", "The node has a fault. See its log."),
    (
        "503",
        "The cluster cannot answer now. A change may have been made, so repeat it with the same `Idempotency-Key`.",
    ),
    (
        "504",
        "The request took too long. A change may have been made, so repeat it with the same `Idempotency-Key`.",
    ),
];

/// The further errors that a request with a body can get.
const CHANGE_ERRORS: &[(&str, &str)] = &[
    (
        "409",
        "The resource exists already, the idempotency key or the order was used for another request, or the present state does not allow the change.",
    ),
    (
        "412",
        "The catalog has changed since the revision in `If-Match`.",
    ),
    (
        "413",
        "The body is larger than 1 MiB, or than 32 MiB for a step of a catalog file.",
    ),
    ("421", "Another node must handle this request."),
    (
        "422",
        "The contents are invalid. `problems` lists the mistakes.",
    ),
];

/// The schemas that no handler names.
#[derive(OpenApi)]
#[openapi(components(schemas(common::Problem, access::PendingChange)))]
struct Shared;

static DOCUMENT: LazyLock<Result<Value, serde_json::Error>> = LazyLock::new(document);

pub(super) fn routes() -> Routes {
    Routes::new().routes(routes!(describe))
}

/// Get this document
#[utoipa::path(get, path = "/admin/v1/openapi.json", tag = "cluster",
    responses((status = 200, description = "The OpenAPI 3.1 document.", body = Object)))]
async fn describe() -> Result<Json<&'static Value>, Problem> {
    let document = DOCUMENT.as_ref().map(Json);
    document.map_err(|error| problem::internal(format!("cannot generate the document: {error}")))
}

fn document() -> Result<Value, serde_json::Error> {
    let mut document =
        serde_json::to_value(Shared::openapi().merge_from(routes::all().into_openapi()))?;
    document["info"] = json!({
        "title": "Tollgate admin API",
        "version": env!("CARGO_PKG_VERSION"),
        "description": "Manages a Tollgate cluster. Every node serves this API. Each change needs \
            a reason for the audit log, in the field `reason` or the header `X-Tollgate-Reason`.",
        "license": { "name": env!("CARGO_PKG_LICENSE"), "identifier": env!("CARGO_PKG_LICENSE") },
    });
    document["security"] = json!([{ "token": [] }, { "certificate": [] }]);
    let components = &mut document["components"];
    components["securitySchemes"] = json!({
        "token": {
            "type": "http", "scheme": "bearer",
            "description": "A token from `tollgate token create`.",
        },
        "certificate": {
            "type": "mutualTLS",
            "description": "A client certificate with an administrative role.",
        },
    });
    components["parameters"] = change_headers();
    for (status, description) in ERRORS.iter().chain(CHANGE_ERRORS) {
        components["responses"][format!("Error{status}")] = json!({
            "description": description,
            "content": { "application/problem+json": { "schema": schema("Problem") } },
        });
    }
    for (path, item) in members(&mut document["paths"]) {
        for (method, operation) in members(item).filter(|(_, it)| it["responses"].is_object()) {
            complete(operation, method, path);
        }
    }
    Ok(document)
}

fn members(object: &mut Value) -> impl Iterator<Item = (&String, &mut Value)> {
    object.as_object_mut().into_iter().flat_map(Map::iter_mut)
}

fn schema(name: &str) -> Value {
    json!({ "$ref": format!("#/components/schemas/{name}") })
}

fn change_headers() -> Value {
    let header = |name: &str, description: &str, schema: Value| json!({ "name": name, "in": "header", "description": description, "schema": schema });
    json!({
        "Reason": header(
            "X-Tollgate-Reason",
            "The reason for the audit log, in ASCII, unless the body has a `reason`.",
            json!({ "type": "string" }),
        ),
        "IdempotencyKey": header(
            "Idempotency-Key",
            "A request that is repeated with the same key is applied only once.",
            json!({ "type": "string", "pattern": "^[!-~]+$", "maxLength": IDEMPOTENCY_KEY_BYTES_MAX }),
        ),
        "IfMatch": header(
            "If-Match",
            "The `ETag` of an earlier response. The change fails if the catalog has changed since.",
            json!({ "type": "string", "pattern": "^(\\*|\"?[0-9]+-[0-9]+\"?)$" }),
        ),
    })
}

/// Adds to an operation what it shares with the others.
fn complete(operation: &mut Value, method: &str, path: &str) {
    operation["operationId"] = operation_id(method, path).into();
    let is_change = method != "get" && !PLAIN_POSTS.contains(&path) && !path.starts_with(BACKUPS);
    let responses = &mut operation["responses"];
    if is_change && responses.get("202").is_none() {
        responses["202"] = json!({
            "description": "The change needs approval, and has not been made yet.",
            "content": { "application/json": { "schema": schema("PendingChange") } },
        });
    }
    for (_, response) in members(responses).filter(|(status, _)| status.starts_with('2')) {
        response["headers"]["ETag"] = json!({
            "description": "The catalog's revision, to send as `If-Match`.",
            "schema": { "type": "string" },
        });
    }
    let further = if method == "get" { &[] } else { CHANGE_ERRORS };
    for (status, _) in ERRORS.iter().chain(further) {
        if responses.get(status).is_none() {
            responses[status] = json!({ "$ref": format!("#/components/responses/Error{status}") });
        }
    }
    if is_change {
        let own = operation["parameters"]
            .as_array()
            .cloned()
            .unwrap_or_default();
        let shared = ["Reason", "IdempotencyKey", "IfMatch"]
            .map(|name| json!({ "$ref": format!("#/components/parameters/{name}") }));
        operation["parameters"] = own.into_iter().chain(shared).collect();
    }
}

/// A unique name such as `post_keys_by_id_rotate`, which does not change when a handler is renamed.
fn operation_id(method: &str, path: &str) -> String {
    let path = path
        .trim_start_matches("/admin/v1")
        .replace('{', "by_")
        .replace('}', "");
    format!("{method}{}", path.replace(['/', '-', '.'], "_"))
}
