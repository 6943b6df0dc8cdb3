//! The mapping from decisions to HTTP, through the forward auth endpoints and the tower layer.

use axum::body::Body;
use expect_test::expect;
use http::{Request, Response};
use http_body_util::BodyExt;
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use std::convert::Infallible;
use std::fmt::Write;
use std::sync::Arc;
use tollgate_core::base::ids::Slot;
use tollgate_core::model::account::Environment;
use tollgate_core::model::catalog::{Allowance, Pace};
use tollgate_core::model::credential::{RANDOM_BYTES, compose};
use tollgate_core::model::rate::Rate;
use tollgate_edge::{FakeEdge, Reason};
use tollgate_gateway::{Caller, Door, EndUser, HeaderRules, HttpConfig, TestKeys, TollgateLayer};
use tonic::Code;
use tonic::transport::server::TcpIncoming;
use tonic::transport::{Endpoint, Server};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;
use tower::{Layer, ServiceExt};

/// Serves the HTTP API of a fake edge, and sends it one request.
async fn ask(
    edge: &Arc<FakeEdge>,
    start: &str,
    headers: &[(&str, &str)],
    body: &str,
) -> Response<String> {
    let listen = "127.0.0.1:0".parse().unwrap();
    let door = Door::open(edge.clone(), &HttpConfig { listen })
        .await
        .unwrap();
    let (method, path) = start.split_once(' ').unwrap();
    let mut request = Request::builder()
        .method(method)
        .uri(format!("http://{}{path}", door.local_addr()));
    tokio::spawn(door.serve(std::future::pending()));
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let client = Client::builder(TokioExecutor::new()).build_http();
    let (head, body) = client
        .request(request.body(body.to_owned()).unwrap())
        .await
        .unwrap()
        .into_parts();
    let body = body.collect().await.unwrap().to_bytes();
    Response::from_parts(head, String::from_utf8(body.to_vec()).unwrap())
}

fn header<'r, B>(response: &'r Response<B>, name: &str) -> &'r str {
    response
        .headers()
        .get(name)
        .map_or("-", |value| value.to_str().unwrap())
}

/// A key with a balance of 5, a rate of 1 an hour with a burst of 2, and one permit.
fn key_with_three_limits(edge: &FakeEdge) -> String {
    let key = compose(Environment::Live, Slot::of("acme"), &[7; RANDOM_BYTES]);
    let rate = Allowance::Rate(Pace {
        rate: Rate::per_hour(1).unwrap(),
        burst: 2,
    });
    let limits = [
        ("balance", Allowance::balance(5)),
        ("rate", rate),
        ("running", Allowance::Permits(1)),
    ];
    edge.admit_limits(&key, "acme", &limits).unwrap();
    key.text
}

#[tokio::test]
async fn each_refusal_has_its_status_and_nginx_gets_the_same_in_headers() {
    let edge = Arc::new(FakeEdge::new());
    let mut table = String::new();
    for reason in Reason::ALL
        .iter()
        .filter(|reason| !reason.verdict().is_allowed())
    {
        let key = edge.add_key("acme", &[("calls", 1)]).unwrap();
        edge.deny(&key, *reason);
        let standard = ask(
            &edge,
            "PATCH /v1/auth?peek=true",
            &[("x-api-key", &key)],
            "",
        )
        .await;
        let nginx = ask(&edge, "GET /v1/auth/nginx", &[("x-api-key", &key)], "").await;
        assert_eq!(header(&standard, "x-tollgate-reason"), reason.as_str());
        assert_eq!(
            header(&nginx, "x-tollgate-status"),
            standard.status().as_str()
        );
        assert_eq!(header(&nginx, "x-tollgate-problem"), standard.body());
        assert!(nginx.body().is_empty() && !standard.body().contains(&key));
        let [retry, challenge] =
            ["retry-after", "www-authenticate"].map(|name| header(&standard, name));
        let statuses = [&standard, &nginx].map(|response| response.status().as_u16());
        writeln!(table, "{reason} {statuses:?} {retry} {challenge}").unwrap();
    }
    expect![[r#"
        credential_missing [401, 401] - Bearer realm="api"
        credential_invalid [401, 401] - Bearer realm="api", error="invalid_token"
        credential_expired [401, 401] - Bearer realm="api", error="invalid_token"
        credential_revoked [401, 401] - Bearer realm="api", error="invalid_token"
        license_suspended [402, 403] - -
        license_expired [402, 403] - -
        insufficient_scope [403, 403] - Bearer realm="api", error="insufficient_scope"
        feature_not_entitled [403, 403] - -
        seat_limit [403, 403] - -
        quota_exceeded [429, 403] 60 -
        rate_limited [429, 403] 60 -
        concurrency_exceeded [429, 403] 60 -
        unavailable [503, 403] 1 -
    "#]]
    .assert_eq(&table);
}

#[tokio::test]
async fn a_cost_above_the_burst_is_told_that_waiting_does_not_help() {
    let edge = Arc::new(FakeEdge::new());
    let key = key_with_three_limits(&edge);
    let headers = [("x-api-key", &*key), ("content-type", "application/json")];
    for body in [r#"{"cost":3}"#, r#"{"cost":3,"peek":true}"#] {
        let answer = ask(&edge, "POST /v1/check", &headers, body)
            .await
            .into_body();
        for part in [
            r#""retry_after_ms":null"#,
            "This request costs 3, but the limit `rate` allows a burst of only 2. Waiting does not help.",
        ] {
            assert!(answer.contains(part), "{answer}");
        }
    }
}

#[tokio::test]
async fn rate_limit_headers_describe_every_limit_and_agree_with_retry_after() {
    let edge = Arc::new(FakeEdge::new());
    let key = key_with_three_limits(&edge);
    let check = async || ask(&edge, "GET /v1/auth", &[("x-api-key", &key)], "").await;
    let first = check().await;
    assert_eq!(
        header(&first, "ratelimit"),
        r#""balance";r=4, "rate";r=1, "running";r=1"#
    );
    assert_eq!(
        header(&first, "ratelimit-policy"),
        r#""balance";q=5, "rate";q=1;w=3600, "running";q=1;qu="concurrent-requests""#
    );
    assert_eq!(header(&first, "x-ratelimit-limit"), "-");
    check().await;
    let refused = check().await;
    let wait = header(&refused, "retry-after");
    assert!(
        header(&refused, "ratelimit").contains(&format!(r#""rate";r=0;t={wait},"#)),
        "{refused:?}"
    );
    assert!(
        refused.body().contains(r#""refused_by":"rate""#),
        "{refused:?}"
    );
}

#[tokio::test]
async fn each_endpoint_reads_only_its_own_description_of_the_request() {
    let edge = Arc::new(FakeEdge::new());
    let key = edge.add_key("acme", &[("calls", 100)]).unwrap();
    for (path, own, other) in [
        ("/v1/auth", "x-forwarded", "x-original"),
        ("/v1/auth/nginx", "x-original", "x-forwarded"),
    ] {
        let is_allowed = async |name: String, values: &[&str]| {
            let mut headers: Vec<_> = values.iter().map(|value| (&*name, *value)).collect();
            headers.push(("x-api-key", &key));
            ask(&edge, &format!("GET {path}"), &headers, "")
                .await
                .status()
                == 200
        };
        assert!(is_allowed(format!("{own}-uri"), &["/a?b"]).await);
        assert!(is_allowed(format!("{other}-uri"), &["a", "b"]).await);
        assert!(!is_allowed(format!("{own}-uri"), &["/a", "/b"]).await);
        assert!(!is_allowed(format!("{own}-uri"), &["a"]).await);
        assert!(!is_allowed(format!("{own}-method"), &["GET /"]).await);
    }
    assert_eq!(edge.status().held, 96, "a bad request costs nothing");
}

#[tokio::test]
async fn a_check_takes_its_credential_from_the_body_or_else_from_the_headers() {
    let edge = Arc::new(FakeEdge::new());
    let [acme, other] =
        ["acme", "other"].map(|customer| edge.add_key(customer, &[("calls", 100)]).unwrap());
    let (json, bearer) = (
        ("content-type", "application/json"),
        format!("Bearer {acme}"),
    );
    let bearer = ("authorization", &*bearer);
    for (headers, body, expected) in [
        (vec![bearer], String::new(), r#""customer":"acme""#),
        (
            vec![bearer, json],
            r#"{"cost":2}"#.to_owned(),
            r#""customer":"acme""#,
        ),
        (
            vec![json],
            format!(r#"{{"credential":" bearer {acme}\n"}}"#),
            r#""customer":"acme""#,
        ),
        (
            vec![bearer, json],
            format!(r#"{{"credential":"{other}"}}"#),
            r#""customer":"other""#,
        ),
        (
            vec![bearer, json],
            r#"{"credential":""}"#.to_owned(),
            "credential_missing",
        ),
        (
            vec![bearer, json, ("x-api-key", &other)],
            "{}".to_owned(),
            "two different credentials",
        ),
    ] {
        let response = ask(&edge, "POST /v1/check", &headers, &body).await;
        assert!(response.body().contains(expected), "{response:?}");
    }
}

#[tokio::test]
async fn the_layer_holds_a_permit_until_the_body_ends_and_refuses_grpc_calls_in_grpc() {
    let fake = FakeEdge::new();
    let key = key_with_three_limits(&fake);
    let rules = HeaderRules::default().legacy_headers(true);
    let service = TollgateLayer::new(fake.into_edge())
        .with_rules(rules)
        .layer(tower::service_fn(async |request: Request<()>| {
            let user = request.headers().get("x-tollgate-user").cloned();
            Ok::<_, Infallible>(Response::new(Body::from(format!("{user:?}"))))
        }));
    let call = async |content_type: &str, user: &str| {
        let request = Request::builder()
            .header("x-api-key", &key)
            .header("content-type", content_type);
        let request = request
            .extension(EndUser(user.to_owned()))
            .body(())
            .unwrap();
        service.clone().oneshot(request).await.unwrap()
    };
    let mut running = call("text/plain", "anna").await;
    assert_eq!(header(&running, "x-ratelimit-remaining"), "1");

    // The only permit is in use, and this edge has no cluster to ask for another.
    assert_eq!(call("text/plain", "anna").await.status(), 503);

    assert_eq!(
        running.body_mut().collect().await.unwrap().to_bytes(),
        r#"Some("anna")"#
    );
    let next = call("text/plain", "anna\r\nx-admin: 1").await;
    assert_eq!(next.into_body().collect().await.unwrap().to_bytes(), "None");

    let refused = call("application/grpc-web", "anna").await;
    assert_eq!(
        (refused.status().as_u16(), header(&refused, "grpc-status")),
        (200, "8")
    );
    assert_eq!(header(&refused, "content-type"), "application/grpc-web");
    assert_eq!(header(&refused, "x-tollgate-reason"), "rate_limited");
}

#[tokio::test]
async fn the_layer_tells_the_environment_or_refuses_a_test_key() {
    let fake = FakeEdge::new();
    let key = compose(Environment::Test, Slot::of("acme"), &[7; RANDOM_BYTES]);
    fake.admit_key(&key, "acme", &[("calls", 1)]).unwrap();
    let layer = TollgateLayer::new(fake.into_edge());
    let handler = tower::service_fn(async |request: Request<()>| {
        let caller = request.extensions().get::<Caller>().unwrap();
        Ok::<_, Infallible>(Response::new(Body::from(caller.environment().as_str())))
    });
    let call = async |test_keys| {
        let rules = HeaderRules::default().test_keys(test_keys);
        let request = Request::builder().header("x-api-key", &key.text);
        let service = layer.clone().with_rules(rules).layer(handler);
        service.oneshot(request.body(()).unwrap()).await.unwrap()
    };
    assert_eq!(call(TestKeys::Refuse).await.status(), 401);
    // The refusal has not used the only unit.
    let allowed = call(TestKeys::Allow).await.into_body();
    assert_eq!(allowed.collect().await.unwrap().to_bytes(), "test");
}

#[tokio::test]
async fn the_layer_guards_a_tonic_server() {
    let fake = FakeEdge::new();
    let key = fake.add_key("acme", &[("calls", 1)]).unwrap();
    let incoming = TcpIncoming::bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let endpoint = Endpoint::from_shared(format!("http://{}", incoming.local_addr().unwrap()));
    let (_reporter, health) = tonic_health::server::health_reporter();
    let server = Server::builder().layer(TollgateLayer::new(fake.into_edge()));
    tokio::spawn(server.serve_with_incoming(health, incoming));

    let mut client = HealthClient::new(endpoint.unwrap().connect().await.unwrap());
    for (key, expected) in [
        ("", Code::Unauthenticated),
        (&key, Code::Ok),
        (&key, Code::ResourceExhausted),
    ] {
        let mut request = tonic::Request::new(HealthCheckRequest::default());
        request
            .metadata_mut()
            .insert("x-api-key", key.parse().unwrap());
        let answer = client.check(request).await;
        assert_eq!(
            answer.map_or_else(|status| status.code(), |_| Code::Ok),
            expected
        );
    }
}
