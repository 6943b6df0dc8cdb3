//! OAuth access tokens, issued by npm's `oidc-provider` and signed by npm's `jose`.

mod introspection;
mod jwt;
mod provider;
mod reaching;
mod vendors;

use crate::guarding::client::{Response, bearer, request};
use crate::guarding::setup::Setup;
use crate::process::{get, until};
use crate::repeats::when_available;
use provider::{AUDIENCE, Provider};
use serde_json::Value;
use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use tollgate_edge::{Edge, EdgeConfig};
use tollgate_gateway::{OAuthConfig, TollgateLayer};

/// The TOML blocks of the guide.
fn guide_blocks() -> Vec<String> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/guides/oauth.md");
    let guide = fs::read_to_string(path).unwrap();
    let blocks = guide.split("```toml\n").skip(1);
    let blocks = blocks.filter_map(|rest| rest.split("```").next());
    blocks.map(str::to_owned).collect()
}

/// A plan with the scopes `orders:read` and `orders:write`, and the license `acme-shop` on it.
const LICENSE: &str = r#"
[[route]]
id = "read"
match = "GET /orders"
scopes = ["orders:read"]
[[route]]
id = "write"
match = "DELETE /orders"
scopes = ["orders:write"]
[[route]]
id = "rest"
match = "GET /"

[[plan]]
id = "shop"
scopes = ["orders:read", "orders:write"]
[[plan.limit]]
name = "calls"
meter = "requests"
per = "customer"
quota = 1_000_000
window = "open"
[[customer]]
id = "acme"
[[license]]
id = "acme-shop"
customer = "acme"
plan = "shop"
"#;

/// A catalog in which the provider's client `abc123` has the license. `more` continues the provider.
fn catalog(provider: &Provider, more: &str) -> String {
    format!(
        "{LICENSE}[[identity_provider]]\nid = \"main\"\nissuer = \"{}\"\naudience = \"{AUDIENCE}\"\n{more}\n\
         [[oauth_client]]\nprovider = \"main\"\nid = \"abc123\"\nlicense = \"acme-shop\"\n",
        provider.issuer
    )
}

/// Starts a cluster, and waits until the edge inside `dev` has learned of the catalog's providers.
fn start(catalog: &str) -> Setup {
    let setup = Setup::with_catalog(catalog);
    let too_long = "x".repeat(17 * 1024);
    until("the edge to expect access tokens", || {
        let response = try_once(setup.second_proxy, &too_long);
        response.body.contains("access token").then_some(())
    });
    setup
}

fn apply(setup: &Setup, catalog: &str) {
    fs::write(setup.dir().join("change.toml"), catalog).unwrap();
    setup.admin(&["apply", "-f", "change.toml", "--reason", "a test"]);
}

/// Serves the upstream behind the tower layer, with an edge inside this process.
fn start_layer(setup: &Setup, oauth: &OAuthConfig) -> SocketAddr {
    let runtime = &setup.upstream.runtime;
    let config = EdgeConfig::parse(&setup.edge_settings()).unwrap();
    let edge = runtime.block_on(Edge::connect(config)).unwrap();
    assert!(runtime.block_on(edge.ready(crate::process::DEADLINE)));
    let layer = TollgateLayer::new(edge).with_oauth(oauth).unwrap();
    crate::guarding::upstream::serve(runtime, setup.upstream.router.clone().layer(layer))
}

fn try_once(front: SocketAddr, token: &str) -> Response {
    request(front, "GET /", &[&bearer(token)])
}

/// Makes a request, and repeats it while a busy machine makes the answer `unavailable`.
fn call(front: SocketAddr, start: &str, token: &str) -> Response {
    when_available(start, || request(front, start, &[&bearer(token)]))
}

/// Asserts that a token is accepted, and returns the headers that the upstream got.
#[track_caller]
fn accepted(front: SocketAddr, token: &str) -> Value {
    let response = call(front, "GET /", token);
    assert_eq!(response.status, 200, "{response:?}");
    let headers = response.json()["headers"].take();
    assert_eq!(headers["x-tollgate-license"], "acme-shop");
    headers
}

/// Asserts that a token is refused as `credential_invalid`, with these words in the explanation.
#[track_caller]
fn is_invalid(front: SocketAddr, token: &str, words: &str) {
    let problem = call(front, "GET /", token).problem(401);
    assert_eq!(problem["reason"], "credential_invalid", "{problem}");
    let detail = problem["detail"].as_str().unwrap();
    assert!(detail.contains(words), "{problem}");
}

/// Repeats a request until it is answered with `status`.
fn await_status(front: SocketAddr, token: &str, status: u16) -> Response {
    until(&format!("the status {status}"), || {
        Some(try_once(front, token)).filter(|response| response.status == status)
    })
}

/// The value of one series of an edge's metrics.
fn metric(edge: SocketAddr, series: &str) -> u64 {
    let (_, page) = get(&edge, "/metrics").unwrap();
    let value = page.lines().find_map(|line| line.strip_prefix(series));
    let value = value.unwrap_or_else(|| panic!("no {series} in {page}"));
    value.trim().parse().unwrap()
}
