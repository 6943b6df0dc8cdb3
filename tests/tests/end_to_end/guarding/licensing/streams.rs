//! WebSockets, streamed responses and uploads obey the license for as long as they run.

use super::super::client::{Connection, bearer};
use super::super::metered::CHUNKS;
use super::{Setup, call, is_refused, key_id, license, licenses};
use crate::process::until;
use serde_json::json;
use std::net::SocketAddr;
use tollgate_gateway::HeaderRules;

const CATALOG: &str = r#"
meter = [{ id = "bytes" }, { id = "ms" }]
plan = [
  { id = "kept" }, { id = "revoked" }, { id = "suspended" }, { id = "expired" },
  { id = "moved", limit = [{ name = "large", meter = "bytes", quota = 1_000_000, window = "open" }] },
  { id = "capped", limit = [{ name = "small", meter = "bytes", quota = 10, window = "open" }] },
  { id = "billed", limit = [{ name = "small", meter = "bytes", quota = 10, window = "month", overage = "bill" }] },
  { id = "timed", limit = [{ name = "short", meter = "ms", quota = 1500, window = "open" }] },
]
route = [
  { id = "plain", match = "POST /metered/plain" },
  { id = "describe", match = "GET /describe", cost = { requests = 0 } },
  { id = "time", match = "POST /metered/time", measure = { ms = "duration_ms" } },
  { id = "echo", match = "POST /echo", reserve = { bytes = 4 }, measure = { bytes = "response_bytes" } },
  { id = "socket", match = "GET /socket", measure = { bytes = "response_bytes" }, charge_on = "success" },
]
"#;

fn start() -> Setup {
    let plans = [
        "kept",
        "revoked",
        "suspended",
        "expired",
        "moved",
        "capped",
        "billed",
        "timed",
    ];
    Setup::with_catalog(&format!("{CATALOG}{}", licenses(&plans))).patient()
}

/// Opens a response that sends one chunk and then nothing.
fn idle_stream(front: SocketAddr, route: &str, key: &str) -> Connection {
    let mut stream = Connection::open(front);
    let start = format!("POST /metered/{route}?endless");
    let head = stream
        .send(&start, &[&bearer(key), "content-length: 0"])
        .head();
    assert_eq!(head.status, 200);
    assert_eq!(stream.chunk().as_deref(), Some(CHUNKS[0]));
    stream
}

/// A WebSocket or a streamed response that sends back what it gets.
struct Echo {
    connection: Connection,
    is_socket: bool,
}

impl Echo {
    /// Opens the connection and has two bytes sent back.
    fn open(front: SocketAddr, key: &str, is_socket: bool) -> Self {
        let mut connection = Connection::open(front);
        if is_socket {
            let headers = [&*bearer(key), "Connection: Upgrade", "Upgrade: websocket"];
            assert_eq!(connection.send("GET /socket", &headers).head().status, 101);
        } else {
            let headers = [&*bearer(key), "transfer-encoding: chunked"];
            assert_eq!(connection.send("POST /echo", &headers).head().status, 200);
        }
        let mut echo = Self {
            connection,
            is_socket,
        };
        echo.carries(2);
        echo
    }

    fn carries(&mut self, bytes: usize) {
        let line = "x".repeat(bytes - 1);
        if self.is_socket {
            self.connection.write(&format!("{line}\n"));
            assert_eq!(self.connection.line(), line);
        } else {
            self.connection.write(&format!("{bytes:x}\r\n{line}\n\r\n"));
            assert_eq!(self.connection.chunk(), Some(format!("{line}\n")));
        }
    }
}

fn ends_with_its_caller(setup: &Setup, front: SocketAddr) {
    let open = |license: &str| {
        let key = setup.key(license).1;
        let stream = idle_stream(front, "plain", &key);
        let socket = Echo::open(front, &key, true);
        let (arrived, mut upload) = (setup.upstream.metered.arrived(), Connection::open(front));
        upload.send(
            "POST /metered/plain",
            &[&bearer(&key), "transfer-encoding: chunked"],
        );
        upload.write("3\r\none\r\n");
        until("the upload", || {
            (setup.upstream.metered.arrived() > arrived).then_some(())
        });
        (key, stream, socket, upload)
    };
    let [mut kept, revoked, suspended, expired] =
        ["kept", "revoked", "suspended", "expired"].map(open);
    setup.admin(&["key", "revoke", key_id(&revoked.0), "--reason", "a test"]);
    setup.apply(&format!(
        "{}{}",
        license("suspended", "status = \"suspended\""),
        license("expired", "expires = \"2020-01-01T00:00:00Z\"")
    ));
    for ((_, mut stream, mut socket, mut upload), status, reason) in [
        (revoked, 401, "credential_revoked"),
        (suspended, 402, "license_suspended"),
        (expired, 402, "license_expired"),
    ] {
        // The response has no last chunk, so the client can tell that it is incomplete.
        assert!(stream.is_closed(), "{reason}");
        assert!(socket.connection.is_closed(), "{reason}");
        assert_eq!(upload.response().problem(status)["reason"], reason);
    }
    kept.2.carries(5);
    kept.3.write("0\r\n\r\n");
    assert_eq!(kept.3.response().status, 200);
}

fn is_settled_as_it_runs(setup: &Setup, front: SocketAddr, is_socket: bool) {
    let keys = ["capped", "billed", "moved", "timed"].map(|license| setup.key(license).1);
    let [capped, billed, moved, timed] = &keys;
    let mut idle = idle_stream(front, "time", timed);
    let [mut small, mut beyond, mut changed] =
        [capped, billed, moved].map(|key| Echo::open(front, key, is_socket));
    let usage = |bytes: u64| json!({"requests": 1, "bytes": bytes});
    beyond.carries(30);
    for (key, bytes) in [(capped, 2), (billed, 32), (moved, 2)] {
        setup.await_usage(key, &usage(bytes));
    }
    assert!(idle.is_closed());

    // What follows a change of the plan counts in the new plan's quota.
    setup.apply("[[license]]\nid = \"moved\"\ncustomer = \"moved\"\nplan = \"capped\"");
    until("the new plan", || {
        let seen = call(front, "GET /describe", moved, &[]).json();
        (seen["headers"]["x-tollgate-plan"] == "capped").then_some(())
    });
    small.carries(20);
    assert!(small.connection.is_closed());
    is_refused(
        &call(front, "POST /echo", capped, &[]),
        429,
        "quota_exceeded",
        "small",
    );
    changed.carries(20);
    assert!(changed.connection.is_closed());

    beyond.carries(8);
    drop(beyond);
    for (key, bytes) in [(capped, 22), (billed, 40), (moved, 22)] {
        setup.await_usage(key, &usage(bytes));
    }
}

#[test]
fn the_proxy_ends_long_connections_with_their_caller() {
    let mut setup = start();
    setup.start_edge("", "");
    ends_with_its_caller(&setup, setup.proxy);
}

#[test]
fn the_layer_ends_long_connections_with_their_caller() {
    let setup = start();
    let (_edge, front) = setup.start_layer(HeaderRules::default());
    ends_with_its_caller(&setup, front);
}

#[test]
fn the_proxy_settles_a_websocket_as_it_runs_and_ends_it_with_its_quota() {
    let mut setup = start();
    setup.start_edge("", "");
    is_settled_as_it_runs(&setup, setup.proxy, true);
}

#[test]
fn the_layer_settles_a_stream_as_it_runs_and_ends_it_with_its_quota() {
    let setup = start();
    let (_edge, front) = setup.start_layer(HeaderRules::default());
    is_settled_as_it_runs(&setup, front, false);
}

#[test]
fn a_stream_ends_when_its_seat_is_released() {
    let catalog = CATALOG.replace(r#"{ id = "kept" }"#, r#"{ id = "kept", seats = 2 }"#);
    let mut setup = Setup::with_catalog(&(catalog + &licenses(&["kept"]))).patient();
    setup.start_edge("user_header = 'x-user'", "");
    let key = bearer(&setup.key("kept").1);
    let [mut released, mut kept] = ["x-user: ann", "x-user: bob"].map(|user| {
        let mut socket = Connection::open(setup.proxy);
        let headers = [&key, user, "Connection: Upgrade", "Upgrade: websocket"];
        assert_eq!(socket.send("GET /socket", &headers).head().status, 101);
        socket
    });
    setup.admin(&[
        "seat",
        "release",
        "ann",
        "--license",
        "kept",
        "--reason",
        "a test",
    ]);
    assert!(released.is_closed());
    kept.write("ping\n");
    assert_eq!(kept.line(), "ping");
}
