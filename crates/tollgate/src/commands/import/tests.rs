use super::*;
use serde_json::json;

/// The routes of a document, one on each line, and its notes.
fn imported(text: &str) -> (Vec<String>, String) {
    let (file, notes) = convert(text, None).unwrap();
    let reread: CatalogFile = toml::from_str(&written(&file, &notes).unwrap()).unwrap();
    assert_eq!(reread, file);
    let line = |route: &Value| {
        let needs = route.get("scopes").or(route.get("public"));
        let [id, pattern] = ["id", "match"].map(|field| route[field].as_str().unwrap());
        format!("{id}: {pattern} {}", needs.unwrap_or(&json!([])))
    };
    let routes = json!(file.routes)
        .as_array()
        .unwrap()
        .iter()
        .map(line)
        .collect();
    (routes, Vec::from_iter(notes).join("\n"))
}

fn assert_routes(mut routes: Vec<String>, expected: &[&str]) {
    routes.sort();
    assert_eq!(routes, expected);
}

#[test]
fn operations_become_routes_with_their_base_path_and_scopes() {
    let (routes, notes) = imported(
        "openapi: 3.1.0
servers:
  - url: 'https://{region}.example.com:{port}/{version}/'
    variables: { version: { default: v1 }, port: { default: 443 } }
  - url: /sandbox
security: [ { oauth: [read] } ]
x-writing: &writing
  security: [ { key: [] }, { oauth: [read, write] }, { oauth: [write] } ]
paths:
  x-internal: true
  /orders:
    parameters: []
    get: { operationId: orders/list }
    post: { <<: *writing, operationId: create order }
  /orders/{id}: { $ref: '#/components/pathItems/order' }
  /old/{id}: { $ref: '#/paths/~1orders~1%7Bid%7D' }
  /health:
    servers: [ { url: / } ]
    get: { security: [] }
  /news:
    get: { security: [ { oauth: [read] }, {} ] }
components:
  pathItems:
    order:
      delete: { security: [ { oauth: [admin], other: [write all] } ] }
",
    );
    assert_routes(
        routes,
        &[
            r#"create-order: POST /v1/orders ["write"]"#,
            r#"delete-v1-old-id: DELETE /v1/old/{id} ["admin","write_all"]"#,
            r#"delete-v1-orders-id: DELETE /v1/orders/{id} ["admin","write_all"]"#,
            "get-health: GET /health true",
            "get-v1-news: GET /v1/news true",
            r#"orders-list: GET /v1/orders ["read"]"#,
        ],
    );
    for note in [
        "different base paths",
        "POST /v1/orders has alternatives",
        "credential is optional",
        "written as write_all",
    ] {
        assert!(notes.contains(note), "{note} in {notes}");
    }
}

#[test]
fn paths_that_a_router_cannot_tell_apart_share_the_stricter_route() {
    let get =
        |id: &str, security: Value| json!({ "get": { "operationId": id, "security": security } });
    let document = json!({ "openapi": "3.0.3", "paths": {
        "/a/{id}": get("one", json!([])),
        "/a/{name}/": get("two", json!([{ "oauth": ["read"] }])),
        "/b/{base}...{head}": get("one", Value::Null),
        "/c/{proxy+}": get("rest", Value::Null),
        "/d/{name}.json": get("x", json!([{ "oauth": ["x"] }])),
        "/d/v{number}": get("x", json!([{ "oauth": ["x"] }])),
    } });
    let (routes, notes) = imported(&document.to_string());
    for route in [
        r#"one: GET /a/{id} ["read"]"#,
        "one-2: GET /b/{segment} []",
        "rest: GET /c/{*proxy} []",
    ] {
        assert!(routes.iter().any(|it| it == route), "{route} in {routes:?}");
    }
    assert!(notes.contains("state no security need a key"), "{notes}");
}

#[test]
fn a_document_that_cannot_be_imported_says_why() {
    let paths = |paths: &str| format!("openapi: 3.0.0\npaths:\n  {paths}\n");
    let level = |n: usize| format!("a{n}: &a{n} [{}]\n", format!("*a{},", n - 1).repeat(10));
    let bomb = format!("a0: &a0 lol\n{}", (1..20).map(level).collect::<String>());
    for (text, why) in [
        (String::new(), "not an OpenAPI 3 or Swagger 2.0 document"),
        ("swagger: '1.2'".to_owned(), "not an OpenAPI 3"),
        (
            "swagger: 2.0\nbasePath: []".to_owned(),
            "basePath: expected",
        ),
        ("? [a]\n: b".to_owned(), "a key must be a string"),
        (
            paths(&format!("? /{}\n  : {{}}", "a".repeat(3000))),
            "a path has more than",
        ),
        ("{\"openapi\": \"3.0.0\"".to_owned(), "invalid JSON"),
        ("// An API\n{}".to_owned(), "begins with a comment"),
        ("a: [".to_owned(), "invalid YAML"),
        (paths("{}"), "no operations"),
        (
            paths("/a: { $ref: other.yaml }"),
            "paths./a: $ref points to another file",
        ),
        (paths("/a: { $ref: '#/paths/~1a' }"), "circle"),
        (paths("/a: { $ref: '#/nothing' }"), "does not exist"),
        (paths("/a: { get: {} }\n  /a: { put: {} }"), "appears twice"),
        (
            paths("/a: { get: { security: { oauth: [] } } }"),
            "paths./a.get: `security` must be a list",
        ),
        (
            paths("/a: { get: { servers: [ { url: '/{v}' } ] } }"),
            "has no default",
        ),
        (bomb, "aliases expand"),
        ("a: &a [*a]".to_owned(), "contains it"),
        ("- ".repeat(100_000), "nested more than"),
    ] {
        let error = convert(&text, None).unwrap_err();
        assert!(error.contains(why), "{why} in {error}");
    }
}

#[test]
fn a_parameter_of_several_segments_may_contain_slashes() {
    let (routes, _) = imported(
        "openapi: 3.0.3
paths:
  /contents/{path}:
    get: { operationId: file, parameters: [ { $ref: '#/components/parameters/path' } ] }
  /branches/{path}:
    parameters: [ { $ref: '#/components/parameters/path' } ]
    get: { operationId: branch }
  /branches/{path}/protection:
    get: { operationId: protection }
components:
  parameters:
    path: { name: path, in: path, x-multi-segment: true }
",
    );
    assert_routes(
        routes,
        &[
            "branch-2: GET /branches/{path}/{*deeper} []",
            "branch: GET /branches/{path} []",
            "file: GET /contents/{*path} []",
            "protection: GET /branches/{path}/protection []",
        ],
    );
}
