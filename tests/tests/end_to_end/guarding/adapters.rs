//! The same requests through each of the five gateways, the proxy and the tower layer.

use super::client::{Connection, Response, bearer, request};
use super::recipes::{Gateway, program};
use super::setup::Setup;
use super::upstream;
use crate::process::{Process, get, until};
use serde_json::json;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::process::Command;
use tollgate_edge::{Edge, EdgeConfig};
use tollgate_gateway::TollgateLayer;

/// The requests that [`behaves`] gets through with keys of the license `large`, apart from those that
/// race with the revocation.
const ALLOWED: u64 = 6;

/// What must hold for every adapter. Returns a working key, and how many requests to bill to it.
fn behaves(name: &str, setup: &Setup, front: SocketAddr) -> (String, u64) {
    // Traefik listens before it has loaded its routes, and Envoy before it has checked the edge.
    until("the first refusal", || {
        (request(front, "GET /", &[]).status == 401).then_some(())
    });
    let (id, key) = setup.key("large");
    passes_the_identity(name, front, &id, &key);
    removes_forged_headers(name, front, &key);
    upgrades_only_to_websockets(name, front, &key);
    assert_eq!(setup.upstream.requests(), ALLOWED);
    refuses(name, setup, front, &key);
    assert_eq!(
        setup.upstream.requests(),
        ALLOWED,
        "no refused request arrives"
    );

    let (id, doomed) = setup.key("large");
    assert_eq!(request(front, "GET /", &[&bearer(&doomed)]).status, 200);
    setup.admin(&["key", "revoke", &id, "--reason", "a test"]);
    let refusal = until("the revocation", || {
        Some(request(front, "GET /", &[&bearer(&doomed)])).filter(|response| response.status != 200)
    });
    is_refused(&refusal, 401, "credential_revoked");
    (key, setup.upstream.requests())
}

fn passes_the_identity(name: &str, front: SocketAddr, id: &str, key: &str) {
    let mut connection = Connection::open(front);
    let authorization = format!("authorization: bEaReR {key}");
    connection.send(
        "POST /v1/orders?cost=9&peek=true",
        &[&authorization, "content-length: 5"],
    );
    connection.write("hello");
    let response = connection.response();
    assert_eq!(response.status, 200, "{response:?}");
    let arrived = response.json();
    assert_eq!(arrived["request"], "POST /v1/orders?cost=9&peek=true");
    assert_eq!(arrived["body"], "hello");
    assert_eq!(
        arrived["caller"].as_str(),
        (name == "layer").then_some("large-inc")
    );
    let headers = &arrived["headers"];
    let identity =
        ["customer", "license", "plan", "key"].map(|part| &headers[format!("x-tollgate-{part}")]);
    assert_eq!(
        json!(identity),
        json!(["large-inc", "large", "large-plan", id])
    );
    assert!(
        !response.body.contains(key),
        "the upstream got the key: {arrived}"
    );
    if name != "traefik" {
        assert_eq!(response.header("ratelimit"), Some("\"calls\";r=999999"));
        assert_eq!(
            response.header("ratelimit-policy"),
            Some("\"calls\";q=1000000")
        );
    }

    let joined = format!("Authorization: Basic eA, Bearer {key}");
    let response = request(front, "GET /", &[&format!("X-API-Key: {key}"), &joined]);
    assert_eq!(
        response.json()["headers"]["x-tollgate-customer"],
        "large-inc"
    );
    assert!(!response.body.contains(key), "{response:?}");
}

fn removes_forged_headers(name: &str, front: SocketAddr, key: &str) {
    let authorization = bearer(key);
    let mut forged = vec![
        &*authorization,
        "X-Tollgate-Customer: forged",
        "x-tollgate-customer: forged",
        "X-Tollgate-User: forged",
        "X-Tollgate-Scopes: forged",
        "X-Tollgate-Overage: forged",
        "X_Tollgate_Plan: forged",
        "X.Tollgate.Plan: forged",
        "X-Tollgate-Anything: forged",
    ];
    if name == "nginx" {
        // It cannot remove a header that its recipe does not name, so the request is refused.
        for name in ["X-Tollgate-Anything", "X_Tollgate_Plan", "X_Forwarded_For"] {
            request(
                front,
                "GET /",
                &[&authorization, &format!("{name}: forged")],
            )
            .problem(400);
        }
        forged.retain(|it| !it.starts_with("X_") && !it.contains("Anything"));
    }
    let response = request(front, "GET /", &forged);
    assert_eq!(
        response.json()["headers"]["x-tollgate-customer"],
        "large-inc"
    );
    assert!(!response.body.contains("forged"), "{response:?}");

    let describing = [
        &*authorization,
        "X-Forwarded-Uri: forged",
        "X-Original-URI: forged",
        "X-Forwarded-Method: ???",
        "X-Original-Method: ???",
        "X-Forwarded-For: not an address",
        "Connection: X-Tollgate-Customer",
    ];
    let response = request(front, "GET /", &describing);
    assert_eq!(response.status, 200, "{response:?}");
    let arrived = &response.json()["headers"];
    assert_eq!(arrived["x-tollgate-customer"], "large-inc");
    // A further proxy would drop the header that Connection names.
    let is_named = arrived["connection"]
        .to_string()
        .to_lowercase()
        .contains("tollgate");
    assert!(!is_named || name == "layer", "{arrived}");
}

/// An upgrade to h2c would turn the connection into a tunnel for requests that are never checked.
fn upgrades_only_to_websockets(name: &str, front: SocketAddr, key: &str) {
    let authorization = bearer(key);
    let h2c = [
        &*authorization,
        "Connection: Upgrade, HTTP2-Settings",
        "Upgrade: h2c",
        "HTTP2-Settings: ",
    ];
    let arrived = request(front, "GET /", &h2c).json();
    // The layer does not own the connection. Upgrades are up to the handlers behind it.
    if name != "layer" {
        assert_eq!(arrived["headers"].get("upgrade"), None);
    }
    let websocket = [
        &*authorization,
        "Connection: Upgrade",
        "Upgrade: websocket",
        "Sec-WebSocket-Version: 13",
        "Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==",
    ];
    let mut socket = Connection::open(front);
    assert_eq!(socket.send("GET /socket", &websocket).head().status, 101);
    socket.write("ping\n");
    assert_eq!(socket.line(), "ping");
}

fn refuses(name: &str, setup: &Setup, front: SocketAddr, key: &str) {
    let missing = request(
        front,
        "GET /index.html",
        &["X-Tollgate-Customer: large-inc"],
    );
    is_refused(&missing, 401, "credential_missing");
    assert_eq!(
        missing.header("www-authenticate"),
        Some("Bearer realm=\"api\"")
    );
    let invalid = request(front, "DELETE /", &[&bearer("wrong")]);
    is_refused(&invalid, 401, "credential_invalid");
    assert!(
        invalid
            .header("www-authenticate")
            .unwrap()
            .contains("error=\"invalid_token\"")
    );

    let (_, suspended) = setup.key("suspended");
    is_refused(
        &request(front, "GET /", &[&bearer(&suspended)]),
        402,
        "license_suspended",
    );

    let (_, spent) = setup.key("spent");
    assert_eq!(
        request(setup.second_http, "GET /v1/auth", &[&bearer(&spent)]).status,
        200
    );
    let over = request(front, "POST /", &[&bearer(&spent), "content-length: 0"]);
    is_refused(&over, 429, "quota_exceeded");
    assert_eq!(over.json()["refused_by"], "calls");
    let wait: u64 = over.header("retry-after").unwrap().parse().unwrap();
    assert!((1..=31 * 86_400).contains(&wait), "{over:?}");
    assert_eq!(
        over.header("ratelimit"),
        Some(&*format!("\"calls\";r=0;t={wait}"))
    );
    assert!(
        over.header("ratelimit-policy")
            .unwrap()
            .starts_with("\"calls\";q=1;w=")
    );

    let two = request(
        front,
        "GET /",
        &[&bearer(key), &format!("X-API-Key: {spent}")],
    );
    assert!(
        two.problem(400)["detail"]
            .as_str()
            .unwrap()
            .contains("two different")
    );
    assert_eq!(
        request(front, "GET /", &[&bearer(key), &bearer(&spent)]).status,
        400
    );
    // The layer leaves this limit to the server that it runs in.
    if name != "layer" {
        let mut connection = Connection::open(front);
        let cookie = format!("Cookie: {}", "a".repeat(140_000));
        connection.write_until_closed(&format!(
            "GET / HTTP/1.1\r\nhost: a\r\n{}\r\n{cookie}\r\n\r\n",
            bearer(key)
        ));
        let status = connection.head().status;
        assert!(status >= 400, "{status}");
    }
}

fn is_refused(response: &Response, status: u16, reason: &str) {
    assert_eq!(response.problem(status)["reason"], reason);
    assert_eq!(response.header("x-tollgate-reason"), Some(reason));
}

/// Runs a recipe. `without_edge` are the statuses that the recipe states for an edge that is down.
fn gateway(name: &str, without_edge: &[u16]) {
    let Some(program) = program(name) else { return };
    let mut setup = Setup::start();
    let _gateway = Gateway::start(&program, &setup, &[]);
    let (key, allowed) = behaves(name, &setup, setup.front);

    setup.edge.take().unwrap().stop();
    assert_eq!(
        setup.billed("large"),
        allowed,
        "each request is counted once"
    );
    let response = request(setup.front, "GET /", &[&bearer(&key)]);
    assert!(without_edge.contains(&response.status), "{response:?}");
    assert_eq!(setup.upstream.requests(), allowed, "it fails closed");
}

#[test]
fn nginx() {
    gateway("nginx", &[503]);
}

#[test]
fn envoy() {
    gateway("envoy", &[503]);
}

#[test]
fn caddy() {
    gateway("caddy", &[502, 503]);
}

#[test]
fn traefik() {
    gateway("traefik", &[500]);
}

#[test]
fn haproxy() {
    gateway("haproxy", &[503]);
}

/// The proxy and the layer contain their edge, so what can be down for them is the cluster.
fn in_process(name: &str, setup: &mut Setup, front: SocketAddr) {
    let (key, allowed) = behaves(name, setup, front);
    until("the usage", || {
        (setup.billed("large") >= allowed).then_some(())
    });
    assert_eq!(
        setup.billed("large"),
        allowed,
        "each request is counted once"
    );
    let (_, open) = setup.key("fail-open");
    assert_eq!(request(front, "GET /", &[&bearer(&open)]).status, 200);

    setup.cluster = None;
    let refusal = until("the outage", || {
        Some(request(front, "GET /", &[&bearer(&key)])).filter(|response| response.status != 200)
    });
    is_refused(&refusal, 503, "unavailable");
    assert_eq!(refusal.header("retry-after"), Some("1"));
    assert_eq!(request(front, "GET /", &[&bearer(&open)]).status, 200);
}

#[test]
fn proxy() {
    let mut setup = Setup::start();
    let front = setup.proxy;
    in_process("proxy", &mut setup, front);
    // The refusal may have come from a lack of units, before the edge's view was stale.
    until("the outage in /readyz", || {
        let (status, page) = get(&setup.http, "/readyz").unwrap();
        assert_eq!(status, 200, "{page}");
        page.contains("[!]outage").then_some(())
    });
}

#[test]
fn layer() {
    let mut setup = Setup::without_edge();
    let config = EdgeConfig::parse(&setup.edge_settings()).unwrap();
    let edge = setup
        .upstream
        .runtime
        .block_on(Edge::connect(config))
        .unwrap();
    let guarded = setup
        .upstream
        .router
        .clone()
        .layer(TollgateLayer::new(edge));
    let front = upstream::serve(&setup.upstream.runtime, guarded);
    in_process("layer", &mut setup, front);
}

#[test]
fn the_example_of_the_layer_runs_beside_dev() {
    let setup = Setup::without_edge();
    let mut command = Command::new(env!("CARGO_BIN_EXE_layer-example-under-test"));
    command.args([".tollgate/edge.toml", &setup.front.to_string()]);
    let mut example = Process::spawn(setup.dir(), "example", &mut command);
    let health = until("the example", || {
        example.must_run();
        get(&setup.front, "/healthz")
    });
    assert_eq!(health.0, 200);
    assert_eq!(request(setup.front, "GET /hello", &[]).status, 401);
    let response = request(setup.front, "GET /hello", &[&bearer(&setup.key("large").1)]);
    assert_eq!(
        response.body,
        "Hello, large-inc. You are on the plan large-plan.\n"
    );
}

#[test]
fn a_thousand_concurrent_requests_through_nginx_and_two_edges_use_a_quota_of_300_exactly() {
    let Some(nginx) = program("nginx") else {
        return;
    };
    tollgate_gateway::raise_open_file_limit();
    let setup = Setup::without_edge();
    // The deadlines are long, so that the count does not depend on how busy the machine is.
    let edges = [setup.http, setup.grpc];
    let _processes = edges.map(|address| {
        let (file, settings) = (
            format!("edge-{}.toml", address.port()),
            setup.edge_section(),
        );
        let config =
            format!("[http]\nlisten = \"{address}\"\n[edge]\ncold_deadline = \"1m\"\n{settings}");
        std::fs::write(setup.dir().join(&file), config).unwrap();
        let mut edge = Process::start(setup.dir(), "edge", &file, &[]);
        edge.await_ready(address);
        edge
    });
    let servers = format!("server {}; server {};", edges[0], edges[1]);
    let edits = [
        ("server 127.0.0.1:8081;", &*servers),
        ("_timeout 5s", "_timeout 90s"),
    ];
    let _gateway = Gateway::start(&nginx, &setup, &edits);
    let authorization = bearer(&setup.key("three-hundred").1);
    let mut connections: Vec<_> = (0..1000).map(|_| Connection::open(setup.front)).collect();
    for connection in &mut connections {
        connection.send("GET /", &[&authorization]);
    }
    let mut outcomes = BTreeMap::new();
    for connection in &mut connections {
        let response = connection.response();
        let reason = response.header("x-tollgate-reason").unwrap_or_default();
        *outcomes
            .entry(format!("{} {reason}", response.status))
            .or_insert(0) += 1;
    }
    assert_eq!(
        json!(outcomes),
        json!({"200 ": 300, "429 quota_exceeded": 700})
    );
    assert_eq!(setup.upstream.requests(), 300);
    for edge in edges {
        let (_, metrics) = get(&edge, "/metrics").unwrap();
        assert!(
            !metrics.contains("tollgate_check_duration_seconds_count 0\n"),
            "{edge} was not asked"
        );
    }
    until("the usage", || {
        (setup.billed("three-hundred") == 300).then_some(())
    });
}

#[test]
fn a_quota_that_refuses_a_large_request_shows_what_remains() {
    let mut setup = Setup::with_catalog(
        "route = [{ id = 'all', match = '* /{*rest}', cost = { requests = 3 } }]
         plan = [{ id = 'p', limit = [{ name = 'calls', quota = 5, window = 'open' }] }]
         customer = [{ id = 'c' }]
         license = [{ id = 'l', customer = 'c', plan = 'p' }]",
    );
    setup.start_edge("", "");
    let key = bearer(&setup.key("l").1);
    let refused = until("a refusal", || {
        Some(request(setup.proxy, "GET /hello", &[&key])).filter(|it| it.status == 429)
    });
    assert_eq!(refused.header("ratelimit"), Some("\"calls\";r=2;t=60"));
}
