//! Reservations that are open when their edge is told to stop.

use super::{Setup, answered, has, licenses, send};
use crate::process::{Process, until};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::net::{SocketAddr, TcpStream};

const CATALOG: &str = r#"
plan = [{ id = "small", limit = [{ name = "calls", quota = 400, window = "billing_period", overage = "bill" }] }]
"#;

/// Starts an edge with these lines in `[http]`, and returns a credential.
fn start(http: &str) -> (Setup, String) {
    let mut setup = Setup::with_catalog(&format!("{CATALOG}{}", licenses(&["small"]))).patient();
    setup.start_edge(http, "");
    let key = setup.key("small").1;
    (setup, key)
}

/// Reserves 4,000 units for ten minutes, and returns the id.
fn reserve(edge: SocketAddr, key: &str, on_expiry: &str) -> Value {
    let body = json!({"credential": key, "cost": 4000, "ttl_ms": 600_000, "on_expiry": on_expiry});
    let (_, mut answer) = answered(|| send(edge, "reserve", &body));
    assert_eq!(answer["allowed"], true, "{answer}");
    answer["reservation"].take()
}

fn settle(edge: SocketAddr, id: &Value, cost: u64) -> (u16, Value) {
    answered(|| send(edge, "settle", &json!({"reservation": id, "cost": cost})))
}

fn terminate(setup: &mut Setup) -> Process {
    let edge = setup.edge.take().unwrap();
    edge.signal(Signal::TERM);
    edge
}

fn is_billed(setup: &Setup, expected: &Value) {
    let statement = setup.admin(&["statement", "--license", "small"]);
    has(&statement["meters"][0], expected);
}

#[test]
fn a_stopping_edge_takes_no_new_reservation_and_waits_until_its_own_are_settled() {
    let (mut setup, key) = start("drain_timeout = \"10m\"");
    let [first, second] = [(); 2].map(|()| reserve(setup.http, &key, "charge"));
    let edge = terminate(&mut setup);
    // A call without a credential reserves nothing if it comes before the signal.
    let problem = until("the refusal of new reservations", || {
        let (status, answer) = send(setup.http, "reserve", &json!({"credential": ""}));
        (status == 503).then_some(answer)
    });
    assert_eq!(problem["type"], "/problems/shutting-down");

    assert_eq!(settle(setup.second_http, &first, 13).1["settled"], 13);
    assert_eq!(settle(setup.http, &second, 7).1["settled"], 7);
    edge.must_end_cleanly();
    is_billed(&setup, &json!({"units": 20, "overage": 0}));
}

#[test]
fn behind_a_load_balancer_the_port_closes_and_another_edge_settles() {
    let (mut setup, key) = start("drain_delay = \"100ms\"\ndrain_timeout = \"10m\"");
    let id = reserve(setup.http, &key, "charge");
    let edge = terminate(&mut setup);
    until("the port to close", || TcpStream::connect(setup.http).err());
    assert_eq!(settle(setup.second_http, &id, 13).1["settled"], 13);
    edge.must_end_cleanly();
    is_billed(&setup, &json!({"units": 13, "overage": 0}));
}

#[test]
fn a_reservation_that_outlasts_the_drain_timeout_ends_as_if_it_had_expired() {
    let (mut setup, key) = start("drain_timeout = \"200ms\"");
    let ids = ["charge", "refund"].map(|it| reserve(setup.http, &key, it));
    let mut edge = terminate(&mut setup);
    until("the end of the edge", || edge.has_ended().then_some(()));
    let log = edge.said();
    let warning = log.lines().find(|line| line.contains("were still open"));
    assert!(
        warning.is_some_and(|it| it.contains("small") && it.contains("4000")),
        "{log}"
    );
    edge.must_end_cleanly();
    for id in &ids {
        assert_eq!(settle(setup.second_http, id, 13).0, 404);
    }
    is_billed(&setup, &json!({"units": 4000}));
}
