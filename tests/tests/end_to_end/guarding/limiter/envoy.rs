//! Envoy's rate limit service, with imported files: first through gRPC alone, and then behind real Envoy.

use crate::cluster::Cluster;
use crate::guarding::client::{Response, request};
use crate::guarding::recipes::program;
use crate::guarding::setup::Setup;
use crate::guarding::upstream::Upstream;
use crate::process::{Process, run, until};
use crate::tools::root;
use envoy_types::pb::envoy::extensions::common::ratelimit::v3::RateLimitDescriptor;
use envoy_types::pb::envoy::extensions::common::ratelimit::v3::rate_limit_descriptor::{
    Entry, RateLimitOverride,
};
use envoy_types::pb::envoy::service::ratelimit::v3::rate_limit_response::{Code, rate_limit::Unit};
use envoy_types::pb::envoy::service::ratelimit::v3::rate_limit_service_client::RateLimitServiceClient;
use envoy_types::pb::envoy::service::ratelimit::v3::{RateLimitRequest, RateLimitResponse};
use envoy_types::pb::google::protobuf::UInt64Value;
use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use tollgate_ports::Ports;

const CONFIG: &str = "
domain: shop/eu
descriptors:
  - key: user
    rate_limit: {unit: hour, requests_per_unit: 2, name: everybody}
  - key: user
    value: admin
  - key: vip
    rate_limit: {unlimited: true, replaces: [{name: everybody}]}
  - key: path
    value: /files/*
    share_threshold: true
    rate_limit: {unit: hour, requests_per_unit: 2}
  - key: beta
    shadow_mode: true
    rate_limit: {unit: hour, requests_per_unit: 1}
  - key: tokens
    rate_limit: {unit: hour, requests_per_unit: 100}
  - key: monthly
    rate_limit: {unit: month, requests_per_unit: 100}
  - key: model
    quota_mode: true
    rate_limit: {unit: hour, requests_per_unit: 1}
";

fn descriptor(key: &str, value: &str) -> RateLimitDescriptor {
    let entries = vec![Entry {
        key: key.to_owned(),
        value: value.to_owned(),
    }];
    RateLimitDescriptor {
        entries,
        ..RateLimitDescriptor::default()
    }
}

/// The overall code, and for each descriptor its code, what remains, and its limit.
fn summary(response: &RateLimitResponse) -> String {
    let code = |code: i32| {
        if code == i32::from(Code::Ok) {
            "ok"
        } else {
            "over"
        }
    };
    let statuses = response.statuses.iter().map(|it| {
        let limit = it.current_limit.as_ref();
        let limit = limit.map(|it| format!(" of {} per {:?}", it.requests_per_unit, it.unit()));
        format!(
            "{} {}{}",
            code(it.code),
            it.limit_remaining,
            limit.unwrap_or_default()
        )
    });
    format!(
        "{}: {}",
        code(response.overall_code),
        Vec::from_iter(statuses).join(", ")
    )
}

#[test]
fn descriptors_are_answered_as_envoys_own_service_does() {
    let mut setup = Setup::with_catalog(super::CATALOG);
    fs::write(setup.dir().join("shop.yaml"), CONFIG).unwrap();
    fs::write(
        setup.dir().join("limits.toml"),
        run(setup.dir(), &["import", "envoy", "shop.yaml"], &[]).out(),
    )
    .unwrap();
    setup.admin(&["apply", "-f", "limits.toml", "--reason", "a test"]);
    setup.start_edge("", "");
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let client = runtime
        .block_on(RateLimitServiceClient::connect(format!(
            "http://{}",
            setup.grpc
        )))
        .unwrap();
    let send = |domain: &str, descriptors: &[RateLimitDescriptor]| {
        let request = RateLimitRequest {
            domain: domain.to_owned(),
            descriptors: descriptors.to_vec(),
            hits_addend: 0,
        };
        runtime
            .block_on(client.clone().should_rate_limit(request))
            .map(tonic::Response::into_inner)
    };
    let expect = |descriptors: &[RateLimitDescriptor], answers: &[&str]| {
        for answer in answers {
            assert_eq!(
                summary(&send("shop/eu", descriptors).unwrap()),
                *answer,
                "{descriptors:?}"
            );
        }
    };
    let hits = |key, value: i64| RateLimitDescriptor {
        hits_addend: Some(UInt64Value {
            value: value.unsigned_abs(),
        }),
        is_negative_hits: value < 0,
        ..descriptor(key, "a")
    };
    let anna = descriptor("user", "anna");
    expect(
        &[anna.clone(), descriptor("other", "a")],
        &[
            "ok: ok 1 of 2 per Hour, ok 0",
            "ok: ok 0 of 2 per Hour, ok 0",
            "over: over 0 of 2 per Hour, ok 0",
        ],
    );
    expect(
        &[anna.clone(), descriptor("vip", "")],
        &["ok: ok 0, ok 4294967295"],
    );
    expect(&[descriptor("user", "admin")], &["ok: ok 0"; 3]);
    expect(
        &[descriptor("user", &"long".repeat(2000))],
        &["ok: ok 1 of 2 per Hour"],
    );
    expect(
        &[descriptor("path", "/files/a")],
        &["ok: ok 1 of 2 per Hour"],
    );
    expect(
        &[descriptor("path", "/files/b/c")],
        &["ok: ok 0 of 2 per Hour", "over: over 0 of 2 per Hour"],
    );
    expect(&[descriptor("beta", "a")], &["ok: ok 0 of 1 per Hour"; 2]);
    let limit = Some(RateLimitOverride {
        requests_per_unit: 1,
        unit: Unit::Day.into(),
    });
    expect(
        &[RateLimitDescriptor {
            limit,
            ..descriptor("vip", "a")
        }],
        &["ok: ok 0 of 1 per Day", "over: over 0 of 1 per Day"],
    );
    expect(&[descriptor("model", "a")], &["ok: ok 0 of 1 per Hour"]);
    let models = [descriptor("model", "a"), descriptor("model", "b")];
    expect(
        &models,
        &[
            "ok: over 0 of 1 per Hour, ok 0 of 1 per Hour",
            "over: over 0 of 1 per Hour, over 0 of 1 per Hour",
        ],
    );

    // Tokens are checked with 0 hits, and charged after the response even if they no longer fit.
    for (key, unit) in [("tokens", "Hour"), ("monthly", "Month")] {
        for (value, code, left) in [
            (0, "ok", 100),
            (70, "ok", 30),
            (-20, "ok", 50),
            (0, "ok", 50),
            (80, "over", 0),
            (0, "over", 0),
        ] {
            expect(
                &[hits(key, value)],
                &[&format!("{code}: {code} {left} of 100 per {unit}")],
            );
        }
    }

    let refused = send("shop/eu", &[descriptor("user", "bert"), anna.clone()]).unwrap();
    let headers = Vec::from_iter(
        refused
            .response_headers_to_add
            .iter()
            .map(|it| (&*it.key, it.value.parse::<u64>().unwrap())),
    );
    assert_eq!(
        headers[..2],
        [("RateLimit-Limit", 2), ("RateLimit-Remaining", 0)]
    );
    assert!(
        matches!(headers[2], ("RateLimit-Reset", 1..=1800)),
        "{headers:?}"
    );
    setup.admin(&["limit", "reset", "shop/eu", "user=anna"]);
    until("the reset at the edge", || {
        (summary(&send("shop/eu", std::slice::from_ref(&anna)).unwrap())
            == "ok: ok 1 of 2 per Hour")
            .then_some(())
    });
    assert_eq!(summary(&send("unknown", &[anna]).unwrap()), "ok: ok 0");
    assert_eq!(
        send("shop/eu", &[]).unwrap_err().code(),
        tonic::Code::InvalidArgument
    );
}

/// Sends the requests of a user until one is refused, and returns how many had passed. An outage is waited for.
fn exhaust(envoy: SocketAddr, user: &str) -> (usize, Response) {
    let mut passed = 0;
    let refusal = until("a refusal", || {
        let response = request(envoy, "GET /", &[&format!("X-User: {user}")]);
        assert!(
            [200, 429, 503].contains(&response.status),
            "{}",
            response.status
        );
        passed += usize::from(response.status == 200);
        (response.status == 429).then_some(response)
    });
    (passed, refusal)
}

#[test]
fn real_envoy_limits_through_two_edges_while_a_node_is_killed() {
    let Some(envoy) = program("envoy") else {
        return;
    };
    let (mut cluster, upstream, recipes) = (
        Cluster::elsewhere(),
        Upstream::start(),
        root().join("cluster/gateways"),
    );
    let (dir, ports) = (cluster.dir(), Ports::claim(5).unwrap());
    let [front, first_http, first, second_http, second] = ports.addresses().try_into().unwrap();
    cluster.start_nodes();
    let imported = run(&recipes, &["import", "envoy", "ratelimit-config.yaml"], &[]);
    fs::write(dir.join("limits.toml"), imported.out()).unwrap();
    cluster.done("apply -f limits.toml --reason test --idempotency-key limits");
    let template = fs::read_to_string(dir.join("edge.toml")).unwrap();
    let _edges = [(first_http, first), (second_http, second)].map(
        |(http, grpc): (SocketAddr, SocketAddr)| {
            let file = format!("edge-{}.toml", http.port());
            let text = template.replace(&cluster.edge_address().to_string(), &http.to_string());
            let text = text.replace("edge-a.journal", &format!("{}.journal", http.port()));
            fs::write(
                dir.join(&file),
                format!("{text}\n[grpc]\nlisten = \"{grpc}\"\n"),
            )
            .unwrap();
            let mut edge = Process::start(&dir, "edge", &file, &[]);
            edge.await_ready(http);
            edge
        },
    );
    let mut recipe = fs::read_to_string(recipes.join("envoy-ratelimit.yaml")).unwrap();
    recipe += &format!(
        "{}\n",
        recipe
            .lines()
            .last()
            .unwrap()
            .replace("8082", &second.port().to_string())
    );
    for (port, address) in [(8000, front), (8082, first), (3000, upstream.address)] {
        recipe = recipe.replace(
            &format!("port_value: {port} "),
            &format!("port_value: {} ", address.port()),
        );
    }
    fs::write(dir.join("envoy.yaml"), recipe).unwrap();
    let arguments = [
        "-c",
        "envoy.yaml",
        "--disable-hot-restart",
        "--concurrency",
        "1",
        "-l",
        "warn",
    ];
    let mut envoy = Process::spawn(&dir, "envoy", Command::new(envoy).args(arguments));
    until("Envoy to listen", || {
        envoy.must_run();
        TcpStream::connect(front).ok()
    });

    let (passed, refusal) = exhaust(front, "anna");
    assert_eq!(
        (
            passed,
            refusal.header("ratelimit-limit"),
            refusal.header("ratelimit-remaining")
        ),
        (20, Some("20"), Some("0"))
    );
    assert_eq!(exhaust(front, "trial-anna").0, 5);
    cluster.lose_node_number(1);
    // A third of these users had their issuer on that node, so their requests wait for the takeover.
    for user in 0..12 {
        let passed = exhaust(front, &format!("user-{user}")).0;
        assert!((19..=20).contains(&passed), "{passed}");
    }
    assert_eq!(
        [
            exhaust(front, "bert").0,
            exhaust(front, "trial-bert").0,
            exhaust(front, "trial-anna").0
        ],
        [20, 5, 0]
    );
    for http in [first_http, second_http] {
        let (_, page) = crate::process::get(&http, "/metrics").unwrap();
        assert!(
            page.contains(r#"tollgate_limit_calls_total{namespace="api",rule="user",reason="ok"}"#),
            "{page}"
        );
    }
}
