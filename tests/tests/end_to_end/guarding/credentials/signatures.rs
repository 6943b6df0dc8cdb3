//! Requests that an independent library has signed, through every adapter.

use super::super::client::{Connection, Response, bearer};
use super::super::recipes::{Gateway, program};
use super::super::setup::Setup;
use super::super::upstream;
use super::signer::Signer;
use crate::process::{DEADLINE, post, until};
use crate::repeats::when_available;
use crate::tools;
use axum::Router;
use axum::body::Body;
use http_body_util::BodyExt;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::sync::mpsc;
use tollgate_edge::{Edge, EdgeConfig};
use tollgate_gateway::{HeaderRules, TollgateLayer};

const PUBLIC_KEY_ALGORITHMS: [&str; 3] = ["ed25519", "ecdsa-p256-sha256", "rsa-pss-sha512"];
const URL: &str = "http://api.example:8443/v1/a%20b?page=2&q=x%2Fy";

/// A license for the signing keys, and another one to tell callers apart.
const CATALOG: &str = r#"
plan = [{ id = "open", limit = [{ name = "calls", quota = 1_000_000, window = "open" }] }]
customer = [{ id = "acme" }, { id = "globex" }]
license = [
    { id = "acme", customer = "acme", plan = "open" },
    { id = "globex", customer = "globex", plan = "open" },
]
"#;

/// A request as it is sent. A test may change it after it was signed.
#[derive(Clone)]
struct Signed {
    method: String,
    url: String,
    headers: Value,
    body: String,
}

impl Signed {
    /// Sends the head. The body is chunked if there is a header that says so.
    fn open(&self, front: SocketAddr) -> Connection {
        let (_, rest) = self.url.split_once("://").unwrap();
        let (host, target) = rest.split_at(rest.find('/').unwrap());
        let mut head = format!("{} {target} HTTP/1.1\r\nhost: {host}\r\n", self.method);
        for (name, value) in self.headers.as_object().unwrap() {
            head += &format!("{name}: {}\r\n", value.as_str().unwrap());
        }
        let is_framed = ["content-length", "transfer-encoding"].map(|name| self.headers.get(name));
        if is_framed == [None, None] {
            head += &format!("content-length: {}\r\n", self.body.len());
        }
        let mut connection = Connection::open(front);
        connection.write(&(head + "\r\n"));
        connection
    }

    fn send(&self, front: SocketAddr) -> Response {
        let mut connection = self.open(front);
        connection.write_until_closed(&self.body);
        connection.response()
    }

    /// The body of a check that passes this request on.
    fn as_check(&self) -> Value {
        json!({"method": self.method, "url": self.url, "headers": self.headers})
    }
}

/// A cluster and an edge with a signing key of each algorithm, and a client that has those keys.
struct World {
    setup: Setup,
    signer: Signer,
    /// The fields of a request to the signer that select each key. The shared secret is the last.
    keys: Vec<Value>,
}

impl World {
    fn start() -> Self {
        let signer = Signer::start();
        let (mut catalog, mut keys) = (CATALOG.to_owned(), Vec::new());
        for algorithm in PUBLIC_KEY_ALGORITHMS {
            let (id, pem) = (format!("acme-{algorithm}"), &signer.public_keys[algorithm]);
            catalog += &format!(
                "[[signing_key]]\nid = \"{id}\"\nlicense = \"acme\"\nalgorithm = \"{algorithm}\"\npublic_key = {pem}\n"
            );
            keys.push(json!({"key_id": id, "algorithm": algorithm}));
        }
        let mut setup = Setup::with_catalog(&catalog);
        let create = "key create --license acme --signing hmac-sha256 --reason test";
        let shared = setup.admin(&create.split(' ').collect::<Vec<_>>());
        keys.push(
            json!({"key_id": shared["key"], "algorithm": "hmac-sha256", "secret": shared["secret"]}),
        );
        setup.start_edge("", "");
        Self {
            setup,
            signer,
            keys,
        }
    }

    /// Signs `GET` of [`URL`] with the first key, after these objects have replaced fields of that.
    fn sign(&mut self, changes: &[&Value]) -> Signed {
        let mut request = json!({"method": "GET", "url": URL});
        let changes = std::iter::once(&self.keys[0]).chain(changes.iter().copied());
        for (field, value) in changes.flat_map(|change| change.as_object().unwrap()) {
            request[field] = value.clone();
        }
        let text = |field: &str| request[field].as_str().unwrap_or_default().to_owned();
        Signed {
            method: text("method"),
            url: text("url"),
            body: text("body"),
            headers: self.signer.sign(&request),
        }
    }

    /// Signs a request, lets `tamper` change it and sends it. It starts over while there is no decision.
    fn call_tampered(
        &mut self,
        front: SocketAddr,
        changes: &[&Value],
        tamper: impl Fn(&mut Signed),
    ) -> (Signed, Response) {
        let mut sent = None;
        let response = when_available("a decision", || {
            let request = sent.insert(self.sign(changes));
            tamper(request);
            request.send(front)
        });
        (sent.unwrap(), response)
    }

    fn call(&mut self, front: SocketAddr, changes: &[&Value]) -> (Signed, Response) {
        self.call_tampered(front, changes, |_| {})
    }

    /// What must hold for every adapter.
    fn behaves(&mut self, name: &str, front: SocketAddr) {
        // Traefik listens before it has loaded its routes.
        until("the first answer", || {
            (self.call(front, &[]).1.status != 404).then_some(())
        });
        let mut covered = vec!["@method", "@authority", "@path", "@query", "@scheme"];
        covered.extend(["content-type", "host"]);
        covered.extend((name != "traefik").then_some("content-length"));
        // The signer needs `host` among the headers, but `Signed::open` writes that header itself.
        let posted = json!({
            "method": "POST", "body": "{\"a\": 1}", "covered": covered,
            "headers": {"content-type": "application/json", "content-length": "8", "host": "api.example:8443"},
        });
        for key in self.keys.clone() {
            let (request, response) = self.call(front, &[&key]);
            is_served(&response, "acme");
            is_refused(&resend(&request, front), "used before");

            let without_host = |request: &mut Signed| {
                request.headers.as_object_mut().unwrap().remove("host");
            };
            let (_, response) = self.call_tampered(front, &[&key, &posted], without_host);
            is_served(&response, "acme");
            assert_eq!(response.json()["body"], "{\"a\": 1}");

            let other_query = |request: &mut Signed| request.url += "z";
            let (_, response) = self.call_tampered(front, &[&key], other_query);
            is_refused(&response, "does not match");
        }

        let tampers: [fn(&mut Signed); 3] = [
            |request| request.method = "DELETE".to_owned(),
            |request| request.url = URL.replace("v1", "v2"),
            // A client cannot claim that it asked for the host that was signed.
            |request| {
                request.url = URL.replace("api.example", "other.example");
                for header in ["x-forwarded-host", "x-original-host"] {
                    request.headers[header] = "api.example:8443".into();
                }
            },
        ];
        for tamper in tampers {
            is_refused(&self.call_tampered(front, &[], tamper).1, "does not match");
        }
        let with_id = json!({"headers": {"x-original-request-id": "always the same"}});
        let (request, response) = self.call(front, &[&with_id]);
        is_served(&response, "acme");
        is_refused(&resend(&request, front), "used before");
        is_refused(&self.call(front, &[&json!({"age": 600})]).1, " s old");
        let unknown = json!({"key_id": "nobody"});
        is_refused(&self.call(front, &[&unknown]).1, "not a signing key");
    }

    /// What must hold for the adapters that see the body.
    fn verifies_bodies(&mut self, front: SocketAddr) {
        let body = "x".repeat(300_000);
        let large = json!({"method": "POST", "body": body});
        let chunked = |request: &mut Signed| {
            request.headers["transfer-encoding"] = "chunked".into();
            let (first, second) = request.body.split_at(1000);
            let chunk = |chunk: &str| format!("{:x}\r\n{chunk}\r\n", chunk.len());
            request.body = [first, second, ""].map(chunk).concat();
        };
        for is_chunked in [false, true] {
            let frame = |request: &mut Signed| {
                if is_chunked {
                    chunked(request);
                }
            };
            let (_, response) = self.call_tampered(front, &[&large], frame);
            assert_eq!(response.json()["body"], body);
            let (_, response) = self.call_tampered(front, &[&large], |request| {
                request.body.replace_range(299_999.., "y");
                frame(request);
            });
            assert_eq!(response.problem(400)["type"], "/problems/content-digest");
        }
        let (_, response) = self.call_tampered(front, &[&large], |request| request.body.clear());
        is_refused(&response, "does not match the header content-digest");
        let added = |request: &mut Signed| request.body = "unsigned".to_owned();
        let (_, response) = self.call_tampered(front, &[&json!({"method": "POST"})], added);
        is_refused(&response, "does not cover `content-digest`");
    }
}

fn resend(request: &Signed, front: SocketAddr) -> Response {
    when_available("a decision", || request.send(front))
}

#[track_caller]
fn is_served(response: &Response, customer: &str) {
    assert_eq!(response.status, 200, "{response:?}");
    assert_eq!(response.json()["headers"]["x-tollgate-customer"], customer);
}

#[track_caller]
fn is_refused(response: &Response, words: &str) {
    let problem = response.problem(401);
    let detail = problem["detail"].as_str().unwrap();
    assert!(detail.contains(words), "{problem}");
}

#[test]
fn every_gateway_passes_signed_requests_on() {
    if tools::is_missing("gateways") || tools::is_missing("signer") {
        return;
    }
    let mut world = World::start();
    let front = world.setup.front;
    let redirecting = "location = /old { auth_request /_tollgate; try_files /missing /new; }\n\
                       location / {";
    for name in ["nginx", "envoy", "caddy", "traefik", "haproxy"] {
        eprintln!("behind {name}");
        let edits = [("location / {", redirecting)];
        let _gateway = Gateway::start(&program(name).unwrap(), &world.setup, &edits);
        world.behaves(name, front);
        if name == "nginx" {
            // nginx asks twice about this request, which is not a replay.
            let (request, response) =
                world.call(front, &[&json!({"url": "http://api.example/old"})]);
            is_served(&response, "acme");
            // This location has no `error_page`, so nginx answers with its own body.
            assert_eq!(resend(&request, front).status, 401);
        }
    }
}

#[test]
fn the_proxy() {
    if tools::is_missing("signer") {
        return;
    }
    let mut world = World::start();
    let front = world.setup.proxy;
    world.behaves("proxy", front);
    world.verifies_bodies(front);

    // ECDSA gives other bytes each time, but without a nonce the signed request is the same.
    let same = [&world.keys[1].clone(), &json!({"nonce": false})];
    until("two signatures that were made in one second", || {
        let (first, second) = (world.sign(&same), world.sign(&same));
        let is_pair = first.headers["Signature-Input"] == second.headers["Signature-Input"];
        (is_pair && first.send(front).status == 200).then(|| {
            assert_ne!(first.headers["Signature"], second.headers["Signature"]);
            is_refused(&resend(&second, front), "used before");
        })
    });

    // A public key must not work as a shared secret.
    let public_key = &world.signer.public_keys["ed25519"];
    let confused = json!({"algorithm": "hmac-sha256", "secret": public_key});
    is_refused(
        &world.call(front, &[&confused]).1,
        "`alg` must be `ed25519`",
    );

    let beside = |world: &mut World, other: &Value| {
        when_available("a decision", || {
            let first = json!({"label": "second", "headers": world.sign(&[other]).headers});
            world.sign(&[&first]).send(front)
        })
    };
    is_served(&beside(&mut world, &json!({"key_id": "a-cdn"})), "acme");
    let own = world.keys[1].clone();
    is_refused(&beside(&mut world, &own), "more than one signature");

    let key = world.setup.key("globex").1;
    let with_key = json!({"headers": {"x-api-key": key}});
    is_served(&world.call(front, &[&with_key]).1, "globex");

    let shared = world.keys[3].clone();
    let id = shared["key_id"].as_str().unwrap();
    until("the usage of the shared secret", || {
        let rows = world.setup.admin(&["usage"]);
        let own = rows
            .as_array()
            .unwrap()
            .iter()
            .filter(|row| row["key"] == id);
        let units: u64 = own.map(|row| row["units"].as_u64().unwrap()).sum();
        (units == 2).then_some(())
    });
    let revoke = ["key", "revoke", id, "--reason", "a test"];
    world.setup.admin(&revoke);
    let refusal = until("the revocation", || {
        Some(world.call(front, &[&shared]).1).filter(|response| response.status != 200)
    });
    assert_eq!(refusal.problem(401)["reason"], "credential_revoked");
    let log = world.setup.edge.as_ref().unwrap().said();
    assert!(!log.contains(shared["secret"].as_str().unwrap()));

    an_upstream_never_gets_the_whole_of_a_wrong_body(&mut world);
}

fn an_upstream_never_gets_the_whole_of_a_wrong_body(world: &mut World) {
    let (arrivals, arrived) = mpsc::channel();
    let router = Router::new().fallback(async move |mut body: Body| {
        let mut bytes = 0;
        while let Some(Ok(frame)) = body.frame().await {
            bytes += frame.data_ref().map_or(0, |data| data.len());
            let _ = arrivals.send(bytes);
        }
    });
    let address = upstream::serve(&world.setup.upstream.runtime, router);
    world.setup.edge.take().unwrap().stop();
    let settings = format!("upstream = \"http://{address}\"");
    world.setup.start_edge("", &settings);

    let body = json!({"method": "POST", "body": "x".repeat(1_000_000)});
    let wrong = |request: &mut Signed| request.body.replace_range(..1, "y");
    let (_, response) = world.call_tampered(world.setup.proxy, &[&body], wrong);
    response.problem(400);
    let first = arrived.recv_timeout(DEADLINE).unwrap();
    let most = arrived.try_iter().fold(first, usize::max);
    assert!(most < 1_000_000, "{most} bytes arrived");
}

#[test]
fn the_layer_and_the_http_api() {
    if tools::is_missing("signer") {
        return;
    }
    let mut world = World::start();
    the_layer(&mut world);
    the_http_api(&mut world);
}

fn the_layer(world: &mut World) {
    let (runtime, router) = (&world.setup.upstream.runtime, &world.setup.upstream.router);
    let config = EdgeConfig::parse(&world.setup.edge_settings()).unwrap();
    let edge = runtime.block_on(Edge::connect(config)).unwrap();
    let layer = TollgateLayer::new(edge);
    let front = upstream::serve(runtime, router.clone().layer(layer.clone()));
    let rules = HeaderRules::default().signature_origins(&["https://api.example"]);
    let nested = router.clone().layer(layer.with_rules(rules.unwrap()));
    let behind_tls = upstream::serve(runtime, Router::new().nest("/v1", nested));
    world.behaves("layer", front);
    world.verifies_bodies(front);

    let public = json!({"url": "https://api.example/v1/orders?page=2"});
    is_served(&world.call(behind_tls, &[&public]).1, "acme");
    is_refused(&world.call(behind_tls, &[]).1, "for the host");
}

fn the_http_api(world: &mut World) {
    let api = world.setup.http;
    let ask = |endpoint: &str, body: &Value| {
        let (_, answer) = post(&api, &format!("/v1/{endpoint}"), &body.to_string()).unwrap();
        serde_json::from_str::<Value>(&answer).unwrap()
    };
    let decided = |endpoint: &str, body: &Value| when_available(endpoint, || ask(endpoint, body));
    for endpoint in ["check", "reserve"] {
        let mut check = Value::Null;
        let answer = when_available(endpoint, || {
            check = world.sign(&[]).as_check();
            let mut peek = check.clone();
            peek["peek"] = true.into();
            assert_eq!(decided("check", &peek)["reason"], "ok");
            ask(endpoint, &check)
        });
        assert_eq!([&answer["reason"], &answer["customer"]], ["ok", "acme"]);
        assert_eq!(decided(endpoint, &check)["reason"], "credential_invalid");
        assert_eq!(decided("report", &check)["reason"], "ok");
    }

    let mut check = world.sign(&[]).as_check();
    check["path"] = "/".into();
    assert_eq!(ask("check", &check)["field"], "url");
    check["url"] = Value::Null;
    let detail = decided("check", &check)["detail"].to_string();
    assert!(detail.contains("`method` and `url`"), "{detail}");
    assert_eq!(ask("check", &json!({"url": "/orders"}))["field"], "url");
    let broken = json!({"headers": {"a b": "c"}});
    assert_eq!(ask("check", &broken)["field"], "headers");
    let authorization = bearer(&world.setup.key("globex").1);
    let (name, value) = authorization.split_once(": ").unwrap();
    let with_key = json!({"headers": {name: value}});
    assert_eq!(decided("check", &with_key)["customer"], "globex");

    let own = json!({"url": "http://api.example/v1/entitlements"});
    let (request, response) = world.call(api, &[&own]);
    assert_eq!(response.json()["license"], "acme", "{response:?}");
    is_refused(&resend(&request, api), "used before");
}

#[test]
fn signatures_are_left_to_the_upstream_while_the_catalog_has_no_signing_keys() {
    let setup = Setup::with_catalog(CATALOG);
    let request = Signed {
        method: "GET".to_owned(),
        url: URL.to_owned(),
        headers: json!({"signature-input": "not even well-formed"}),
        body: String::new(),
    };
    let problem = resend(&request, setup.second_proxy).problem(401);
    assert_eq!(problem["reason"], "credential_missing");
}
