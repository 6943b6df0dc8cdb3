//! Lists the operations of an OpenAPI 3 or Swagger 2.0 document, each with its full path and its security.

use super::Notes;
use serde_json::Value;
use std::collections::BTreeSet;
use tollgate_core::model::routes::{PATTERN_BYTES_MAX, ROUTES_MAX};

const METHODS: [&str; 9] = [
    "get", "head", "post", "put", "patch", "delete", "options", "trace", "query",
];

/// The longest chain of path items that refer to each other.
const REFERENCES_MAX: usize = 16;

/// The longest path, URL or reference, in bytes. Many operations may inherit one, so these bounds keep
/// a small document from taking much memory or time.
const TEXT_BYTES_MAX: usize = 4 * PATTERN_BYTES_MAX;

/// How many parameters of a list are looked at.
const PARAMETERS_MAX: usize = 256;

/// How many servers are compared with the first.
const SERVERS_MAX: usize = 32;

/// The most bytes of the security requirements of all operations, and what each name adds to its own.
const SECURITY_BYTES_MAX: usize = 32 << 20;
const NAME_OVERHEAD_BYTES: usize = 32;

/// One method on one path.
pub(super) struct ApiOperation {
    /// The method, in upper case.
    pub(super) method: String,
    /// The path template, including the base path.
    pub(super) path: String,
    /// The names of the parameters whose values may contain slashes.
    pub(super) multi_segment: BTreeSet<String>,
    /// The `operationId`.
    pub(super) id: Option<String>,
    /// The scopes that a caller needs, or `None` if the operation needs no credential.
    pub(super) scopes: Option<BTreeSet<String>>,
}

pub(super) fn operations(
    document: &Value,
    base_path: Option<&str>,
    notes: &mut Notes,
) -> Result<Vec<ApiOperation>, String> {
    let swagger_base = swagger_base_path(document)?;
    let base_path = base_path.or(swagger_base);
    let (mut operations, mut security_bytes) = (Vec::new(), 0);
    let paths = document["paths"].as_object().into_iter().flatten();
    for (path, item) in paths.filter(|(path, _)| !path.starts_with("x-")) {
        if path.len() > TEXT_BYTES_MAX {
            return Err(format!(
                "paths: a path has more than {TEXT_BYTES_MAX} bytes"
            ));
        }
        if !path.starts_with('/') {
            return Err(format!("paths: `{path}` must start with /"));
        }
        let items = referred(document, item).map_err(|why| format!("paths.{path}: {why}"))?;
        let field = |name: &str| items.iter().copied().find_map(|item| item.get(name));
        for (method, operation) in METHODS.into_iter().filter_map(|it| Some((it, field(it)?))) {
            let wrong = |why: String| format!("paths.{path}.{method}: {why}");
            if !operation.is_object() {
                return Err(wrong(
                    "expected a mapping with the operation's fields".to_owned(),
                ));
            }
            if operation.get("$ref").is_some() {
                return Err(wrong(
                    "expected an operation without $ref. Bundle the document into one file first"
                        .to_owned(),
                ));
            }
            let servers = [
                operation.get("servers"),
                field("servers"),
                document.get("servers"),
            ];
            let servers = servers
                .into_iter()
                .flatten()
                .filter_map(Value::as_array)
                .find(|list| !list.is_empty());
            let base = match (base_path, servers) {
                (None, Some(servers)) => base_of(servers, notes)?,
                (given, _) => trimmed(given.unwrap_or_default()),
            };
            let (method, path) = (method.to_ascii_uppercase(), format!("{base}{path}"));
            let security = operation.get("security").or(document.get("security"));
            security_bytes += security.map_or(0, bytes_of);
            if security_bytes > SECURITY_BYTES_MAX {
                return Err(wrong(format!(
                    "the operations have too many scopes: together more than {SECURITY_BYTES_MAX} bytes"
                )));
            }
            let id = operation["operationId"].as_str();
            let parameters = [operation.get("parameters"), field("parameters")];
            operations.push(ApiOperation {
                multi_segment: multi_segment(document, &parameters, &path),
                scopes: scopes(security, &format!("{method} {path}"), notes).map_err(wrong)?,
                id: id.map(|id| id.chars().take(TEXT_BYTES_MAX).collect()),
                method,
                path,
            });
            if operations.len() > ROUTES_MAX {
                return Err(format!(
                    "the document has more than {ROUTES_MAX} operations, which is the most routes in a catalog"
                ));
            }
        }
    }
    if operations.is_empty() {
        return Err("`paths` has no operations".to_owned());
    }
    Ok(operations)
}

/// The parameters of a path that are marked with `x-multi-segment`, as in GitHub's document.
fn multi_segment(document: &Value, lists: &[Option<&Value>], path: &str) -> BTreeSet<String> {
    let lists = lists.iter().flatten().filter_map(|list| list.as_array());
    let all = lists.flat_map(|list| list.iter().take(PARAMETERS_MAX));
    let all = all.filter_map(|it| referred(document, it).ok()?.pop());
    // Every scalar of a YAML document is a string.
    let is_true = |it: &Value| *it == true || it == "true";
    let marked = all.filter(|it| it["in"] == "path" && is_true(&it["x-multi-segment"]));
    let names = marked.filter_map(|it| it["name"].as_str());
    let names =
        names.filter(|name| name.len() < path.len() && path.contains(&format!("{{{name}}}")));
    names.map(str::to_owned).collect()
}

/// Checks the version, and returns the base path if it is Swagger 2.0. That has `basePath` in place
/// of `servers`, and otherwise states paths and security as OpenAPI 3 does.
fn swagger_base_path(document: &Value) -> Result<Option<&str>, String> {
    let is_major = |field: &str, major: &str| match &document[field] {
        Value::String(version) => version.split('.').next() == Some(major),
        Value::Number(version) => version.to_string().split('.').next() == Some(major),
        _ => false,
    };
    if is_major("openapi", "3") {
        return Ok(None);
    }
    if !is_major("swagger", "2") {
        return Err(
            "this is not an OpenAPI 3 or Swagger 2.0 document: it needs a field such as \
                    `openapi: 3.1.0` or `swagger: '2.0'`"
                .to_owned(),
        );
    }
    match &document["basePath"] {
        Value::Null => Ok(Some("/")),
        Value::String(path) if path.len() <= TEXT_BYTES_MAX => Ok(Some(path)),
        _ => Err("basePath: expected a path such as /v1".to_owned()),
    }
}

/// About how much memory the names in a value take when they are copied.
fn bytes_of(value: &Value) -> usize {
    let inside = match value {
        Value::String(text) => text.len(),
        Value::Array(list) => list.iter().map(bytes_of).sum(),
        Value::Object(entries) => entries.values().map(bytes_of).sum(),
        _ => 0,
    };
    NAME_OVERHEAD_BYTES + inside
}

/// A path item, followed by the items that it refers to.
fn referred<'a>(document: &'a Value, mut item: &'a Value) -> Result<Vec<&'a Value>, String> {
    let mut items = vec![item];
    while let Some(target) = item["$ref"].as_str() {
        if target.len() > TEXT_BYTES_MAX {
            return Err(format!("$ref has more than {TEXT_BYTES_MAX} bytes"));
        }
        let Some(pointer) = target.strip_prefix('#') else {
            return Err(format!(
                "$ref points to another file, {target}. Bundle the document into one file first"
            ));
        };
        // Braces are the only characters of path templates that a URL fragment must escape.
        let escapes = [("%7B", "{"), ("%7b", "{"), ("%7D", "}"), ("%7d", "}")];
        let pointer = escapes.iter().fold(pointer.to_owned(), |text, (from, to)| {
            text.replace(from, to)
        });
        item = document
            .pointer(&pointer)
            .ok_or_else(|| format!("$ref points to {target}, which does not exist"))?;
        items.push(item);
        if items.len() > REFERENCES_MAX {
            return Err(format!(
                "$ref leads in a circle, or through more than {REFERENCES_MAX} items"
            ));
        }
    }
    Ok(items)
}

/// The base path of the first server.
fn base_of(servers: &[Value], notes: &mut Notes) -> Result<String, String> {
    let mut paths = servers.iter().take(SERVERS_MAX).map(server_path);
    let first = paths.next().transpose()?.unwrap_or_default();
    if let Some(other) = paths.flatten().find(|other| *other != first) {
        notes.insert(format!(
            "The servers have different base paths, such as {first}/ and {other}/. The routes use the first, and --base-path chooses another."
        ));
    }
    Ok(first)
}

/// The path of a server's URL, with the default of each variable.
fn server_path(server: &Value) -> Result<String, String> {
    let wrong = |why: &str| format!("servers: {why}. Correct it, or give --base-path");
    let template = server["url"]
        .as_str()
        .ok_or_else(|| wrong("an entry has no `url`"))?;
    let too_long = || wrong("a `url` is too long");
    if template.len() > TEXT_BYTES_MAX {
        return Err(too_long());
    }
    let mut parts = template.split('{');
    let mut url = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (name, after) = part.split_once('}').unwrap_or((part, ""));
        match &server["variables"][name]["default"] {
            Value::String(value) if value.len() > TEXT_BYTES_MAX => return Err(too_long()),
            Value::String(value) => url.push_str(value),
            Value::Number(value) => url.push_str(&value.to_string()),
            // This matters only if it turns out to be in the path.
            _ => url.push_str(&format!("{{{name}}}")),
        }
        url.push_str(after);
        if url.len() > TEXT_BYTES_MAX {
            return Err(too_long());
        }
    }
    let url = url.split(['?', '#']).next().unwrap_or_default().trim();
    // People also leave out the scheme, as in `api.example.com/v1`.
    let start = url.split('/').next().unwrap_or_default().trim_matches('.');
    let path = match url
        .split_once("://")
        .map(|(_, rest)| rest)
        .or(url.strip_prefix("//"))
    {
        Some(rest) => rest.split_once('/').map_or("", |(_, path)| path),
        None if start.contains(['.', ':']) => url.split_once('/').map_or("", |(_, path)| path),
        None => url,
    };
    if path.contains('{') {
        return Err(wrong(&format!("a variable in {template} has no default")));
    }
    Ok(trimmed(path))
}

/// A base path with a slash before each segment and none after the last.
fn trimmed(path: &str) -> String {
    let segments = path.split('/').filter(|it| !matches!(*it, "" | "."));
    segments.map(|segment| format!("/{segment}")).collect()
}

/// The scopes that a list of security requirements asks for, or `None` if it needs no credential.
///
/// The list holds alternatives, but a route has one set of scopes. The route gets the smallest
/// alternative that names any, so it is never more open than the document.
fn scopes(
    security: Option<&Value>,
    operation: &str,
    notes: &mut Notes,
) -> Result<Option<BTreeSet<String>>, String> {
    let Some(security) = security.filter(|security| !security.is_null()) else {
        notes.insert(
            "Operations that state no security need a key here. Add public = true to open one."
                .to_owned(),
        );
        return Ok(Some(BTreeSet::new()));
    };
    let malformed =
        || "`security` must be a list of mappings from schemes to lists of scopes".to_owned();
    let requirements = security.as_array().ok_or_else(malformed)?;
    let mut alternatives = Vec::new();
    for requirement in requirements {
        let schemes = requirement.as_object().ok_or_else(malformed)?;
        if schemes.is_empty() {
            if requirements.len() > 1 {
                notes.insert(format!("{operation} is public, because its credential is optional. Its calls are not counted."));
            }
            return Ok(None);
        }
        let mut scopes = BTreeSet::new();
        for list in schemes.values().filter(|list| !list.is_null()) {
            for scope in list.as_array().ok_or_else(malformed)? {
                scopes.insert(scope.as_str().ok_or_else(malformed)?.to_owned());
            }
        }
        alternatives.push(scopes);
    }
    let chosen = alternatives
        .iter()
        .min_by_key(|scopes| (scopes.is_empty(), scopes.len()));
    if let Some(chosen) =
        chosen.filter(|chosen| alternatives.iter().any(|it| !it.is_superset(chosen)))
    {
        let scopes = Vec::from_iter(chosen.iter().map(String::as_str)).join(", ");
        notes.insert(format!(
            "{operation} has alternatives in `security`. Its route requires {scopes}."
        ));
    }
    Ok(chosen.cloned())
}
