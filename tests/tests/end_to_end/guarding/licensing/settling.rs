//! Routes whose cost is known only from the response, in the proxy, the layer and Envoy.

use super::super::client::{Connection, bearer};
use super::super::metered::CHUNKS;
use super::super::recipes::{Gateway, program};
use super::{Setup, call, key_id, licenses};
use crate::process::{DEADLINE, Process, get, until};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};
use tollgate_ports::Ports;

const CATALOG: &str = r#"
meter = [{ id = "tokens" }, { id = "up" }, { id = "down" }, { id = "ms" }]
plan = [
  { id = "large", limit = [{ name = "budget", meter = "tokens", quota = 1_000_000, window = "open" }] },
  { id = "budget", limit = [{ name = "budget", meter = "tokens", quota = 100_000, window = "open" }] },
]
[[route]]
id = "chat"
match = "POST /metered/chat"
reserve = { tokens = 4000 }
measure = { tokens = "header:x-tokens-used" }
charge_on = "success"
[[route]]
id = "always"
match = "POST /metered/always"
reserve = { tokens = 4000 }
measure = { tokens = "header:x-tokens-used" }
[[route]]
id = "bytes"
match = "POST /metered/bytes"
measure = { up = "request_bytes", down = "response_bytes" }
[[route]]
id = "socket"
match = "GET /socket"
measure = { up = "request_bytes", down = "response_bytes" }
[[route]]
id = "time"
match = "POST /metered/time"
measure = { ms = "duration_ms" }
"#;

fn start() -> Setup {
    Setup::with_catalog(&format!("{CATALOG}{}", licenses(&["large", "budget"]))).patient()
}

/// Makes requests with a key each. Returns the keys with what they must be billed.
fn settles(setup: &Setup, front: SocketAddr) -> Vec<(String, Value)> {
    until("the first refusal", || {
        (call(front, "POST /metered/chat", "", &[]).status == 401).then_some(())
    });
    let metered = &setup.upstream.metered;
    let begin = |target: &str, headers: &[&str]| {
        let (key, arrived) = (setup.key("large").1, metered.arrived());
        let mut connection = Connection::open(front);
        // The client's own claim of its usage must count for nothing.
        let usual = [
            &*bearer(&key),
            "TE: trailers",
            "x-tokens-used: 1",
            "connection: close",
        ];
        connection.send(
            &format!("POST /metered/{target}"),
            &[&usual[..], headers].concat(),
        );
        (key, connection, arrived)
    };
    let tokens = |units: u64| json!({"requests": 1, "tokens": units});
    let mut billed = Vec::new();
    for (target, expected) in [
        ("chat?tokens=812", tokens(812)),
        ("chat?tokens=5000", tokens(5000)),
        ("chat?tokens=0", json!({"requests": 1})),
        ("chat?trailer=77", tokens(77)),
        ("chat", tokens(4000)),
        ("chat?tokens=many", tokens(4000)),
        ("chat?tokens=9&status=500", Value::Null),
        ("chat?tokens=9&status=404", Value::Null),
        ("chat?tokens=9&broken", Value::Null),
        ("always?tokens=9&status=500", tokens(9)),
    ] {
        let (key, mut connection, arrived) = begin(target, &["content-length: 0"]);
        connection.drain();
        assert_eq!(metered.arrived(), arrived + 1, "{target}");
        billed.push((key, expected));
    }

    let (key, mut connection, _) = begin("bytes", &["transfer-encoding: chunked"]);
    connection.write("3\r\none\r\n4\r\nfour\r\n0\r\n\r\n");
    assert_eq!(connection.response().body, CHUNKS.concat());
    billed.push((
        key,
        json!({"requests": 1, "up": 7, "down": CHUNKS.concat().len()}),
    ));

    // A client that breaks its upload has not made the request fail.
    let (key, mut connection, arrived) = begin("chat?tokens=1", &["transfer-encoding: chunked"]);
    connection.write("3\r\none\r\n");
    until("the request", || {
        (metered.arrived() > arrived).then_some(())
    });
    connection.write("no length\r\n");
    connection.drain();
    billed.push((key, tokens(4000)));

    // If its usage does not follow in time, a client that hangs up pays what was reserved, or for
    // the bytes that it was sent.
    let (key, connection, arrived) = begin("chat?hold&tokens=1", &["content-length: 0"]);
    until("the request", || {
        (metered.arrived() > arrived).then_some(())
    });
    drop(connection);
    setup.await_usage(&key, &tokens(4000));
    for (target, expected) in [
        ("chat?endless&trailer=1", tokens(4000)),
        (
            "bytes?endless",
            json!({"requests": 1, "down": CHUNKS[0].len()}),
        ),
    ] {
        let (key, mut connection, _) = begin(target, &["content-length: 0"]);
        assert_eq!(connection.head().status, 200);
        assert_eq!(connection.chunk().as_deref(), Some(CHUNKS[0]));
        billed.push((key, expected));
    }

    // The duration covers the time for which the upstream held the request.
    let sent = Instant::now();
    let (key, mut connection, arrived) = begin("time?hold", &["content-length: 0"]);
    until("the request", || {
        (metered.arrived() > arrived).then_some(())
    });
    let held = Instant::now();
    for (key, expected) in &billed {
        setup.await_usage(key, expected);
    }
    let least = held.elapsed().as_millis();
    metered.release();
    connection.drain();
    // A part of it may have been settled while the request was held.
    let ms = until("the whole duration", || {
        let ms = setup.usage_by_key()[key_id(&key)]["ms"].as_u64();
        ms.map(u128::from).filter(|ms| *ms >= least)
    });
    assert!(ms <= sent.elapsed().as_millis(), "{ms} is too long");
    billed
}

/// Checks the usage once the edge has stopped, so that nothing can be added later.
fn is_billed(setup: &Setup, billed: &[(String, Value)]) {
    let usage = setup.usage_by_key();
    for (case, (key, expected)) in billed.iter().enumerate() {
        assert_eq!(usage[key_id(key)], *expected, "case {case}");
    }
}

#[test]
fn the_proxy_settles_by_the_response() {
    let mut setup = start();
    setup.start_edge("", "hang_up_wait = \"100ms\"");
    let mut billed = settles(&setup, setup.proxy);

    let (key, mut socket) = (setup.key("large").1, Connection::open(setup.proxy));
    socket.send(
        "GET /socket",
        &[&bearer(&key), "Connection: Upgrade", "Upgrade: websocket"],
    );
    assert_eq!(socket.head().status, 101);
    socket.write("ping\n");
    assert_eq!(socket.line(), "ping");
    drop(socket);
    setup.await_usage(&key, &json!({"requests": 1, "up": 5, "down": 5}));

    let edge = setup.edge.take().unwrap();
    let log = edge.said();
    assert!(
        log.contains("absent or not a whole number") && log.contains("x-tokens-used"),
        "{log}"
    );
    edge.stop();

    // Nothing listens on `front`.
    setup.start_edge("", &format!("upstream = \"http://{}\"", setup.front));
    let key = setup.key("large").1;
    call(setup.proxy, "POST /metered/chat", &key, &[]).problem(502);
    billed.push((key, Value::Null));
    setup.edge.take().unwrap().stop();
    is_billed(&setup, &billed);
}

#[test]
fn the_layer_settles_by_the_response() {
    let setup = start();
    let (edge, front) = setup
        .start_layer_with(|layer| layer.with_hang_up_wait(Duration::from_millis(100)).unwrap());
    let billed = settles(&setup, front);
    assert!(
        setup
            .upstream
            .runtime
            .block_on(edge.close(DEADLINE))
            .is_nothing()
    );
    is_billed(&setup, &billed);
}

#[test]
fn envoy_settles_by_the_response_also_while_its_edge_shuts_down() {
    let Some(envoy) = program("envoy") else {
        return;
    };
    let mut setup = start();
    setup.start_edge("drain_timeout = \"2m\"", "");
    let _gateway = Gateway::start(&envoy, &setup, &[]);
    let mut billed = settles(&setup, setup.front);

    // A gateway that does not see the response is charged what the route reserves.
    let key = setup.key("large").1;
    let described = ["X-Forwarded-Method: POST", "X-Forwarded-Uri: /metered/chat"];
    assert_eq!(
        call(setup.http, "GET /v1/auth", &key, &described).status,
        200
    );
    billed.push((key, json!({"requests": 1, "tokens": 4000})));

    let (key, metered) = (setup.key("large").1, &setup.upstream.metered);
    let (arrived, mut connection) = (metered.arrived(), Connection::open(setup.front));
    connection.send(
        "POST /metered/chat?hold&tokens=3",
        &[&bearer(&key), "content-length: 0"],
    );
    until("the request", || {
        (metered.arrived() > arrived).then_some(())
    });
    let edge = setup.edge.take().unwrap();
    edge.signal(rustix::process::Signal::TERM);
    until("the shutdown", || {
        std::net::TcpStream::connect(setup.proxy).err()
    });
    metered.release();
    assert_eq!(connection.response().status, 200);
    edge.must_end_cleanly();
    billed.push((key, json!({"requests": 1, "tokens": 3})));
    is_billed(&setup, &billed);
}

#[test]
fn two_hundred_parallel_calls_through_envoy_and_two_edges_never_overspend_a_budget() {
    let Some(envoy) = program("envoy") else {
        return;
    };
    tollgate_gateway::raise_open_file_limit();
    let setup = start();
    let ports = Ports::claim(2).unwrap();
    let [http, grpc] = ports.addresses().try_into().unwrap();
    let addresses = [(setup.http, setup.grpc), (http, grpc)];
    let edges = addresses.map(|(http, grpc)| {
        let (file, settings) = (format!("edge-{}.toml", http.port()), setup.edge_section());
        let config =
            format!("[http]\nlisten = \"{http}\"\n[grpc]\nlisten = \"{grpc}\"\n[edge]\n{settings}");
        std::fs::write(setup.dir().join(&file), config).unwrap();
        let mut edge = Process::start(setup.dir(), "edge", &file, &[]);
        edge.await_ready(http);
        edge
    });
    let both = format!(
        "port_value: 8082 }}\n              - endpoint: {{ address: {{ socket_address: {{ address: 127.0.0.1, port_value: {} }} }} }}",
        grpc.port()
    );
    // Every settlement goes to the first edge, which must pass on those of the second.
    let first = setup.grpc.to_string();
    let edits = [
        (
            "%DYNAMIC_METADATA(envoy.filters.http.ext_authz:edge)%",
            &*first,
        ),
        ("port_value: 8082 }", &*both),
        ("timeout: 5s", "timeout: 90s"),
    ];
    let _gateway = Gateway::start(&envoy, &setup, &edits);
    let metric = |http: &SocketAddr, name: &str| -> u64 {
        let page = get(http, "/metrics").unwrap().1;
        let value = page
            .lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        value.unwrap().parse().unwrap()
    };
    until("Envoy to use both edges", || {
        call(setup.front, "POST /metered/chat", "", &[]);
        let is_used = |(http, _): &(SocketAddr, SocketAddr)| {
            metric(http, "tollgate_check_duration_seconds_count") > 0
        };
        addresses.iter().all(is_used).then_some(())
    });

    let (key, metered, front) = (setup.key("budget").1, &setup.upstream.metered, setup.front);
    // The upstream holds every call until all 200 are decided. This returns how many it got.
    let wave = |query: &str, status: u16| {
        let (start, before) = (
            format!("POST /metered/chat?hold&{query}"),
            metered.arrived(),
        );
        let forged = [
            "tollgate-settles: false",
            "tollgate-edge: none",
            "x-tokens-used: 0",
        ];
        let statuses: Vec<_> = thread::scope(|scope| {
            let spawn = |_| scope.spawn(|| call(front, &start, &key, &forged).status);
            let calls: Vec<_> = (0..200).map(spawn).collect();
            until("all decisions", || {
                let refused = calls.iter().filter(|call| call.is_finished()).count();
                (refused + metered.arrived() - before == 200).then_some(())
            });
            metered.release();
            calls.into_iter().map(|call| call.join().unwrap()).collect()
        });
        let count = |wanted| statuses.iter().filter(|status| **status == wanted).count();
        assert_eq!(count(status) + count(429), 200, "{statuses:?}");
        until("the settlements", || {
            let is_settled = |(http, _): &(SocketAddr, SocketAddr)| {
                metric(http, "tollgate_edge_reservations") == 0
            };
            addresses.iter().all(is_settled).then_some(())
        });
        count(status)
    };
    assert_eq!(wave("status=500&tokens=4000", 500), 25);
    // An edge repeats a refusal for a moment before it asks for units again.
    until("the refunds", || {
        let is_open = || call(front, "POST /metered/chat?status=500", &key, &[]).status == 500;
        (0..4).all(|_| is_open()).then_some(())
    });
    assert_eq!(
        wave("tokens=4000", 200),
        25,
        "the failed calls cost nothing"
    );
    assert_eq!(wave("tokens=4000", 200), 0);
    for edge in edges {
        assert!(!edge.said().contains("does not hold"), "{}", edge.said());
        edge.stop();
    }
    is_billed(&setup, &[(key, json!({"requests": 25, "tokens": 100_000}))]);
}
