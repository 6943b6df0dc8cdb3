//! Reservations that are settled, extended and released at another edge than the one that made them.

use super::{Setup, answered, ask, has, key_id, licenses, send, send_once};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::thread;

const CATALOG: &str = r#"
meter = [{ id = "tokens" }]
plan = [{ id = "chat", limit = [{ name = "budget", meter = "tokens", quota = 100_000, window = "open" }] }]
"#;

fn start() -> Setup {
    Setup::with_catalog(&format!("{CATALOG}{}", licenses(&["chat"])))
}

/// Reserves 500 tokens, and returns the id.
fn reserve(edge: SocketAddr, key: &str) -> Value {
    let body = json!({"credential": key, "costs": {"tokens": 500}});
    answered(|| send(edge, "reserve", &body)).1["reservation"].take()
}

fn tokens(id: &Value, units: u64) -> Value {
    json!({"reservation": id, "costs": {"tokens": units}})
}

#[test]
fn every_call_about_a_reservation_works_at_the_other_edge() {
    let mut setup = start().patient();
    setup.start_edge("", "");
    // The edge inside `dev` makes the reservations, so that the patient one waits for the answers.
    let (key, home, other) = (setup.key("chat").1, setup.second_http, setup.http);
    thread::scope(|scope| {
        for _ in 0..20 {
            scope.spawn(|| {
                let settled = ask(other, "settle", &tokens(&reserve(home, &key), 10));
                let costs = json!({"requests": 1, "tokens": 10});
                assert_eq!(
                    settled,
                    json!({"settled": 1, "costs": costs, "environment": "live"})
                );
            });
        }
    });

    let id = reserve(home, &key);
    for edge in [other, other, home] {
        let (_, extended) = answered(|| send_once(edge, "extend", "more", &tokens(&id, 40)));
        assert_eq!(extended["reserved"]["tokens"], 540, "{extended}");
    }
    let (_, refused) = answered(|| send(other, "extend", &tokens(&id, 100_000)));
    has(
        &refused,
        &json!({"allowed": false, "reason": "quota_exceeded", "refused_by": "budget"}),
    );
    for wrong in [json!({"cost": 2}), json!({"costs": {"bytes": 1}})] {
        let mut body = wrong;
        body["reservation"] = id.clone();
        let problem = send(other, "settle", &body);
        assert_eq!((problem.0, &problem), (422, &send(home, "settle", &body)));
    }
    let named = json!({"reservation": id});
    assert_eq!(
        ask(other, "release", &named),
        json!({"settled": 0, "environment": "live"})
    );
    for edge in [home, other] {
        assert_eq!(
            send(edge, "settle", &named).1["type"],
            "/problems/no-such-reservation"
        );
    }
    setup.await_usage(&key, &json!({"requests": 20, "tokens": 200}));
}

#[test]
fn a_call_may_be_repeated_while_the_edge_of_its_reservation_does_not_answer() {
    let mut setup = start();
    setup.start_edge("drain_timeout = \"200ms\"", "");
    let (key, other) = (setup.key("chat").1, setup.second_http);
    let [first, second] = [(); 2].map(|()| reserve(setup.http, &key));
    let home = setup.edge.take().unwrap();
    home.signal(Signal::STOP);
    let (status, problem) = send(other, "settle", &tokens(&first, 10));
    home.signal(Signal::CONT);
    assert_eq!(
        (status, &problem["type"]),
        (503, &json!("/problems/reservation-unreachable"))
    );
    // The first call may have arrived by now.
    let (status, answer) = answered(|| send(other, "settle", &tokens(&first, 10)));
    assert!([200, 404].contains(&status), "{answer}");

    // The second reservation outlasts the shutdown and counts in full, so there is nothing to repeat.
    home.stop();
    assert_eq!(
        answered(|| send(other, "settle", &tokens(&second, 10))).0,
        404
    );
    assert_eq!(
        setup.usage_by_key()[key_id(&key)],
        json!({"requests": 2, "tokens": 510})
    );
}
