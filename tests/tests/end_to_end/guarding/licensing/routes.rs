//! Routes, scopes and features in every adapter, while the catalog changes, and during an outage.

use super::super::recipes::{Gateway, program};
use super::{Setup, ask, call, is_refused, licenses};
use crate::process::until;
use axum::Router;
use serde_json::json;
use std::net::SocketAddr;
use std::time::Instant;
use tollgate_gateway::{Attributes, HeaderRules, TollgateLayer};

const ROUTES: &str = r#"
[[route]]
id = "health"
match = "GET /healthz"
public = true
[[route]]
id = "assets"
match = "GET /assets/{*rest}"
public = true
[[route]]
id = "admin"
match = "* /v1/admin/{*rest}"
scopes = ["admin", "orders:read"]
[[route]]
id = "export"
match = "GET /v1/export"
feature = "export"
[[route]]
id = "search"
match = "GET /v1/search"
[[route]]
id = "other"
match = "* /{*rest}"
"#;

const PLANS: &str = r#"
[[plan]]
id = "basic"
scopes = ["orders:read", "orders:write"]
limit = [
  { name = "calls", quota = 1_000_000, window = "open", on_unavailable = "allow" },
  { name = "searches", routes = ["search"], per = "attribute:team", quota = 1, window = "open", on_unavailable = "allow" },
]
[[plan]]
id = "full"
scopes = ["admin", "orders:read"]
features = { export = true }
limit = [{ name = "calls", quota = 1_000_000, window = "open", on_unavailable = "allow" }]
[[plan]]
id = "beyond"
limit = [{ name = "calls", quota = 0, window = "open", overage = "bill" }]
"#;

const HEADERS: &str = "user_header = \"X-User\"\nattribute_headers = { team = \"X-Team\" }";

/// Spellings that some backend serves as `/v1/admin/users`.
const SPELLINGS: [&str; 16] = [
    "/v1/admin/users/",
    "/v1//admin/users",
    "//v1/admin/users",
    "/v1/./admin/users",
    "/v1/x/../admin/users",
    "/v1/x/%2e%2e/admin/users",
    "/v1/%61dmin/users",
    "/v1/%2561dmin/users",
    "/v1%2Fadmin/users",
    "/v1/admin;x=1/users",
    "/V1/Admin/users",
    "/v1\\admin/users",
    "/assets/../v1/admin/users",
    "/assets/..%2Fv1/admin/users",
    "/assets/..;/v1/admin/users",
    "http://api.example/v1/admin/users",
];

fn catalog() -> String {
    format!("{ROUTES}{PLANS}{}", licenses(&["basic", "full", "beyond"]))
}

/// What must hold for every adapter. `basic` and `full` are keys of those plans.
fn enforces_routes(name: &str, setup: &Setup, front: SocketAddr, basic: &str, full: &str) {
    println!("through {name}");
    // Traefik listens before it has loaded its routes, and Envoy before it has checked the edge.
    until("the first refusal", || {
        (call(front, "GET /", "", &[]).status == 401).then_some(())
    });

    for key in ["", "wrong", basic] {
        let public = call(
            front,
            "GET /healthz?a=b",
            key,
            &["X-Tollgate-Customer: forged", "X-User: anna"],
        );
        assert_eq!(
            (public.status, public.header("ratelimit")),
            (200, None),
            "{public:?}"
        );
        let arrived = public.body.to_lowercase();
        assert!(
            !arrived.contains("tollgate") && arrived.contains("bearer") == (key == "wrong"),
            "{arrived}"
        );
        assert_eq!(public.json()["caller"], json!(null));
    }

    let plain = call(front, "GET /v1/orders", basic, &["X-User: anna"]);
    let arrived = &plain.json()["headers"];
    assert_eq!(arrived["x-tollgate-scopes"], "orders:read orders:write");
    assert_eq!(arrived["x-tollgate-user"], "anna");
    assert_eq!(arrived.get("x-tollgate-overage"), None);
    assert_eq!(call(front, "GET /v1/admin/users", full, &[]).status, 200);
    if name != "traefik" {
        assert_eq!(
            plain.header("ratelimit-policy"),
            Some("\"calls\";q=1000000")
        );
    }

    let team = format!("X-Team: {name}");
    assert_eq!(call(front, "GET /v1/search", basic, &[&team]).status, 200);
    let arrived = setup.upstream.requests();
    is_refused(
        &call(front, "GET /v1/search", basic, &[&team]),
        429,
        "quota_exceeded",
        "searches",
    );

    let unscoped = call(front, "DELETE /v1/admin/users", basic, &[]);
    is_refused(&unscoped, 403, "insufficient_scope", "the scope admin");
    let challenge = r#"Bearer realm="api", error="insufficient_scope", scope="admin orders:read""#;
    assert_eq!(unscoped.header("www-authenticate"), Some(challenge));
    is_refused(
        &call(front, "GET /v1/export", basic, &[]),
        403,
        "feature_not_entitled",
        "export",
    );
    let overridden = call(
        front,
        "POST /v1/export",
        basic,
        &["X-HTTP-Method-Override: GET"],
    );
    is_refused(
        &overridden,
        403,
        "insufficient_scope",
        "overrides the method",
    );

    // A client cannot describe its request as a public one.
    let lies = ["X-Forwarded-Uri: /healthz", "X-Original-URI: /healthz"];
    assert_eq!(call(front, "GET /v1/admin/users", "", &lies).status, 401);
    let lies = ["X-Forwarded-Method: GET", "X-Original-Method: GET"];
    assert_eq!(call(front, "POST /healthz", "", &lies).status, 401);

    for (path, key) in SPELLINGS
        .iter()
        .flat_map(|path| [(path, ""), (path, basic)])
    {
        let response = call(front, &format!("GET {path}"), key, &[]);
        assert!(
            (400..500).contains(&response.status),
            "{path}: {response:?}"
        );
    }
    assert_eq!(
        setup.upstream.requests(),
        arrived,
        "no refused request arrives"
    );

    // A URL parser would take the first segment for a host, and serve the route behind it.
    let hosted = call(front, "GET //host/v1/admin/users", basic, &[]);
    is_refused(&hosted, 403, "insufficient_scope", "ambiguous");

    // The upstream gets the path that the edge checked, without any decoding.
    let odd = "GET /v1/files/a%20b%2Fc;d?e=%2F";
    let arrived = call(front, odd, basic, &[]).json();
    assert!(
        arrived["request"]
            .as_str()
            .unwrap()
            .starts_with("GET /v1/files/a%20b%2Fc;d?"),
        "{arrived}"
    );
}

#[test]
fn every_adapter_enforces_routes() {
    let mut setup = Setup::with_catalog(&catalog());
    setup.start_edge(HEADERS, "");
    let (basic, full) = (setup.key("basic").1, setup.key("full").1);
    let (beyond, mut overages) = (setup.key("beyond").1, Vec::new());
    let mut test = |name, front| {
        enforces_routes(name, &setup, front, &basic, &full);
        overages.push((name, call(front, "GET /", &beyond, &[])));
    };
    test("proxy", setup.proxy);
    for name in ["nginx", "envoy", "caddy", "traefik", "haproxy"] {
        let Some(program) = program(name) else {
            continue;
        };
        let gateway = Gateway::start(&program, &setup, &[]);
        test(name, setup.front);
        drop(gateway);
        std::fs::remove_dir_all(setup.dir().join("gateway")).unwrap();
    }

    // A gateway that does not describe the request must not get the catch-all route.
    for described in [
        &[][..],
        &["X-Forwarded-Uri: /v1/orders"],
        &["X-Forwarded-Method: GET"],
    ] {
        let response = call(setup.http, "GET /v1/auth", &basic, described);
        is_refused(
            &response,
            403,
            "insufficient_scope",
            "method and path of this request",
        );
    }
    call(setup.proxy, "GET /", &basic, &["X-Team: a", "X-Team: b"]).problem(400);

    let rules = HeaderRules::default().user_header("X-User").unwrap();
    let rules = rules.attribute_header("team", "X-Team").unwrap();
    let (edge, front) = setup.start_layer(rules.clone());
    test("layer", front);

    // In a nested router the layer still matches the whole path, and an extension replaces a header.
    let nested = Router::new()
        .route("/search", axum::routing::get(async || "found"))
        .layer(TollgateLayer::new(edge).with_rules(rules))
        .layer(axum::Extension(Attributes(vec![(
            "team".into(),
            "nested".into(),
        )])));
    let front = super::upstream::serve(&setup.upstream.runtime, Router::new().nest("/v1", nested));
    assert_eq!(
        call(front, "GET /v1/search", &basic, &["X-Team: one"]).status,
        200
    );
    assert_eq!(
        call(front, "GET /v1/search", &basic, &["X-Team: two"]).status,
        429
    );

    for (name, response) in overages {
        let arrived = &response.json()["headers"];
        assert_eq!(
            arrived["x-tollgate-overage"], "calls",
            "{name}: {response:?}"
        );
        if name != "traefik" {
            assert_eq!(
                response.header("x-tollgate-overage"),
                Some("calls"),
                "{name}"
            );
        }
    }
}

#[test]
fn changes_reach_every_edge_and_hold_during_an_outage() {
    let mut setup = Setup::with_catalog(&catalog());
    // Routes name the client's path, and not the one behind the upstream's prefix.
    setup.start_edge(
        "",
        &format!("upstream = \"http://{}/base\"", setup.upstream.address),
    );
    let (basic, full) = (setup.key("basic").1, setup.key("full").1);
    let edges = [setup.proxy, setup.second_proxy];
    let original = catalog();
    let with_route = "[[route]]\nid = \"new\"\nmatch = \"GET /v1/new\"\nscopes = [\"admin\"]\n";
    for (what, changed, start, before, after) in [
        (
            "route",
            format!("{with_route}{original}"),
            "GET /v1/new",
            200,
            403,
        ),
        (
            "scope",
            original.replace("\"orders:write\"", "\"admin\""),
            "GET /v1/admin/a",
            403,
            200,
        ),
        (
            "feature",
            original.replace(
                "id = \"basic\"\nscopes",
                "id = \"basic\"\nfeatures = { export = true }\nscopes",
            ),
            "GET /v1/export",
            403,
            200,
        ),
    ] {
        let all_answer = |status| {
            let is_done = || {
                edges
                    .iter()
                    .all(|edge| call(*edge, start, &basic, &[]).status == status)
            };
            until(&format!("{status} for the {what}"), || {
                is_done().then_some(())
            });
        };
        all_answer(before);
        setup.apply(&changed);
        let applied = Instant::now();
        all_answer(after);
        println!(
            "a changed {what} was in force at both edges after {:?}",
            applied.elapsed()
        );
        setup.apply(&original);
        all_answer(before);
    }

    assert_eq!(call(setup.proxy, "GET /v1/export", &full, &[]).status, 200);
    setup.cluster = None;
    until("the outage", || {
        let page = crate::process::get(&setup.http, "/readyz").unwrap().1;
        page.contains("[!]outage").then_some(())
    });
    let answer = ask(
        setup.http,
        "check",
        &json!({"credential": basic, "method": "GET", "path": "/v1/orders"}),
    );
    assert_eq!(answer["reason"], "emergency", "{answer}");
    let front = setup.proxy;
    is_refused(
        &call(front, "GET /v1/admin/a", &basic, &[]),
        403,
        "insufficient_scope",
        "admin",
    );
    is_refused(
        &call(front, "GET /v1/export", &basic, &[]),
        403,
        "feature_not_entitled",
        "export",
    );
    for (start, key) in [
        ("GET /v1/admin/a", &*full),
        ("GET /v1/export", &full),
        ("GET /healthz", ""),
    ] {
        assert_eq!(call(front, start, key, &[]).status, 200, "{start}");
    }
}
