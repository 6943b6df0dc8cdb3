//! What only the reverse proxy does: streaming, WebSockets, TLS to the upstream, and its own errors.

use super::client::{Connection, bearer, request};
use super::setup::Setup;
use crate::process::{Exit, run, until};
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::sync::Arc;
use tokio::net::TcpListener;

const WEBSOCKET: [&str; 2] = ["Connection: keep-alive, Upgrade", "Upgrade: websocket"];

/// Starts a chunked request to the upstream's echo, and reads the first chunk back.
pub(super) fn open_stream(setup: &Setup, key: &str) -> Connection {
    let mut stream = Connection::open(setup.proxy);
    stream.send("POST /echo", &[&bearer(key), "transfer-encoding: chunked"]);
    stream.write("3\r\none\r\n");
    assert_eq!(stream.head().status, 200);
    assert_eq!(stream.chunk().as_deref(), Some("one"));
    stream
}

pub(super) fn finish_stream(mut stream: Connection) {
    stream.write("3\r\ntwo\r\n");
    assert_eq!(stream.chunk().as_deref(), Some("two"));
    stream.write("0\r\n\r\n");
    assert_eq!(stream.chunk(), None);
}

#[test]
fn bodies_stream_both_ways_and_a_permit_is_held_until_the_response_ends() {
    let setup = Setup::start();
    let (_, key) = setup.key("one-at-a-time");
    let another = || request(setup.proxy, "GET /", &[&bearer(&key)]);
    let is_free_again = || until("the permit", || (another().status == 200).then_some(()));
    is_free_again();

    let stream = open_stream(&setup, &key);
    assert_eq!(another().problem(429)["reason"], "concurrency_exceeded");
    finish_stream(stream);
    assert_eq!(another().status, 200);

    // A client that goes away gives its permit back, too.
    drop(open_stream(&setup, &key));
    is_free_again();

    let mut socket = Connection::open(setup.proxy);
    let head = socket
        .send("GET /socket", &[&bearer(&key), WEBSOCKET[0], WEBSOCKET[1]])
        .head();
    assert_eq!(
        (head.status, head.header("upgrade")),
        (101, Some("websocket"))
    );
    socket.write("ping\n");
    assert_eq!(socket.line(), "ping");
    another().problem(429);
    drop(socket);
    is_free_again();
    request(setup.proxy, "GET /socket", &WEBSOCKET).problem(401);
}

#[test]
fn hop_by_hop_headers_and_claims_of_an_untrusted_peer_are_dropped() {
    let mut setup = Setup::without_edge();
    setup.start_edge("trusted_proxies = []\nlegacy_headers = true", "");
    let authorization = bearer(&setup.key("large").1);
    let sent = [
        &*authorization,
        "Connection: Upgrade, X-Private",
        "Upgrade: h2c",
        "X-Private: 1",
        "Proxy-Authorization: Basic dTpw",
        "X-Forwarded-For: 203.0.113.9",
        "X-Forwarded-Proto: https",
        "X.Forwarded_For: 203.0.113.9",
        "Forwarded: for=203.0.113.9",
        "Accept: text/plain",
    ];
    let response = request(setup.proxy, "GET /a%2Fb//c?d=e", &sent);
    let mut arrived = response.json();
    assert_eq!(arrived["request"], "GET /a%2Fb//c?d=e");
    let headers = arrived["headers"].as_object_mut().unwrap();
    headers.retain(|name, _| !name.starts_with("x-tollgate-"));
    let expected = serde_json::json!({
        "accept": "text/plain",
        "host": setup.upstream.address.to_string(),
        "x-forwarded-for": "127.0.0.1",
        "x-forwarded-host": "api.example",
        "x-forwarded-proto": "http",
    });
    assert_eq!(arrived["headers"], expected);
    assert_eq!(response.header("x-hop"), None);
    assert_eq!(response.header("x-ratelimit-remaining"), Some("999999"));

    request(setup.proxy, "POST /", &["content-type: application/grpc"]).problem(401);

    // These cannot be forwarded, and are not counted.
    request(setup.proxy, "CONNECT api.example:443", &[&authorization]).problem(400);
    request(setup.proxy, "OPTIONS *", &[&authorization]).problem(400);
    request(
        setup.proxy,
        "GET /",
        &[&authorization, "Host: second.example"],
    )
    .problem(400);
    setup.edge.take().unwrap().stop();
    assert_eq!(setup.billed("large"), 1);
}

#[test]
fn whoever_stalls_or_fails_a_request_is_named_by_its_status() {
    let mut setup = Setup::without_edge();
    setup.start_edge("", "upstream_timeout = \"1s\"\nidle_timeout = \"1s\"");
    let authorization = bearer(&setup.key("large").1);
    request(setup.proxy, "GET /never", &[&authorization]).problem(504);
    request(setup.proxy, "GET /socket", &[&authorization]).problem(502);

    let mut slow = Connection::open(setup.proxy);
    slow.send("POST /", &[&authorization, "content-length: 10"])
        .write("half");
    slow.response().problem(408);
    let mut broken = Connection::open(setup.proxy);
    broken
        .send("POST /", &[&authorization, "transfer-encoding: chunked"])
        .write("no length\r\n");
    broken.response().problem(400);
    let mut silent = Connection::open(setup.proxy);
    silent.write("GET / HTTP/1.1\r\nhost: ");
    assert!(silent.is_closed());

    // The port for a gateway is reserved for this test, and nothing listens on it.
    setup.edge.take().unwrap().stop();
    setup.start_edge("", &format!("upstream = \"http://{}\"", setup.front));
    let dead = request(setup.proxy, "GET /", &[&authorization]);
    assert_eq!(dead.problem(502)["type"], "/problems/bad-gateway");
    assert!(!dead.body.contains("127.0.0.1"), "{dead:?}");
    assert!(
        setup
            .edge
            .as_ref()
            .unwrap()
            .said()
            .contains("Connection refused")
    );
}

#[test]
fn an_https_upstream_must_have_a_certificate_of_the_configured_ca() {
    let mut setup = Setup::without_edge();
    let made = run(
        setup.dir(),
        &["certs", "--dir", "api", "--cluster", "api", "--node", "1"],
        &[],
    );
    assert_eq!(made.exit(), Exit::Ok, "{made}");
    let certificate = CertificateDer::from_pem_file(setup.dir().join("api/node-1.pem")).unwrap();
    let key = PrivateKeyDer::from_pem_file(setup.dir().join("api/node-1.key")).unwrap();
    let tls = rustls::ServerConfig::builder()
        .with_no_client_auth()
        .with_single_cert(vec![certificate], key);
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(tls.unwrap()));
    let listener = setup
        .upstream
        .runtime
        .block_on(TcpListener::bind(setup.front))
        .unwrap();
    let service = TowerToHyperService::new(setup.upstream.router.clone());
    setup.upstream.runtime.spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            if let Ok(stream) = acceptor.accept(stream).await {
                let http = hyper::server::conn::http1::Builder::new();
                tokio::spawn(http.serve_connection(TokioIo::new(stream), service.clone()));
            }
        }
    });
    let authorization = bearer(&setup.key("large").1);
    let upstream = format!(
        "upstream = \"https://{}/v2/\"\npreserve_host = true",
        setup.front
    );

    setup.start_edge("", &format!("{upstream}\nupstream_ca = \"api/ca.pem\""));
    let arrived = request(setup.proxy, "GET /orders", &[&authorization]).json();
    assert_eq!(arrived["request"], "GET /v2/orders");
    assert_eq!(arrived["headers"]["host"], "api.example");

    setup.edge.take().unwrap().stop();
    setup.start_edge(
        "",
        &format!("{upstream}\nupstream_ca = \".tollgate/tls/ca.pem\""),
    );
    request(setup.proxy, "GET /orders", &[&authorization]).problem(502);

    setup.edge.take().unwrap().stop();
    setup.configure_edge("", &format!("{upstream}\nupstream_ca = \"catalog.toml\""));
    let said = run(setup.dir(), &["edge", "--config", "edge.toml"], &[]);
    said.fails(Exit::Usage, &["proxy.upstream_ca", "no PEM certificate"]);
}
