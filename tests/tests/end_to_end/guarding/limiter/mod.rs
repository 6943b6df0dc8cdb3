//! The plain rate limiter at two edges: its HTTP API, the catalog's namespaces and the commands of operators.

mod envoy;

use super::setup::Setup;
use crate::process::{Exit, get, post, run, until};
use crate::repeats::when_available;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::sync::Mutex;
use std::{fs, thread};

const CATALOG: &str = r#"
[[namespace]]
id = "login"
  [[namespace.rule]]
  match = "*@staff.example"
  limit = 2
  period = "15m"
"#;

/// Starts a cluster, and returns it with the addresses of its two edges.
fn start() -> (Setup, [SocketAddr; 2]) {
    let mut setup = Setup::with_catalog(CATALOG);
    setup.start_edge("allow_limits = true", "");
    let edges = [setup.http, setup.second_http];
    (setup, edges)
}

fn send(edge: SocketAddr, path: &str, body: &Value) -> (u16, Value) {
    let (status, answer) = post(&edge, path, &body.to_string()).unwrap();
    (status, serde_json::from_str(&answer).unwrap())
}

fn limit(edge: SocketAddr, body: &Value) -> Value {
    when_available("a decision", || {
        let (status, answer) = send(edge, "/v1/limit", body);
        assert_eq!(status, 200, "{answer}");
        answer
    })
}

/// Calls the edges in turn until one refuses, and returns how many calls were allowed.
fn exhaust(edges: [SocketAddr; 2], body: &Value) -> usize {
    let answers = edges.into_iter().cycle().map(|edge| limit(edge, body));
    answers.take_while(|it| it["allowed"] == true).count()
}

fn login(identifier: &str) -> Value {
    json!({"namespace": "login", "identifier": identifier, "limit": 5, "period": "15m"})
}

#[test]
fn any_string_gets_a_hundred_calls_a_minute_and_five_logins_reset_on_success() {
    let (setup, edges) = start();
    let body = json!({"namespace": "api", "identifier": "Jörg / \"any\" string", "limit": 100, "period": "1m"});
    let first = limit(edges[0], &body);
    let began = std::time::Instant::now();
    assert_eq!(
        (&first["allowed"], &first["limit"], &first["remaining"]),
        (&json!(true), &json!(100), &json!(99))
    );
    let allowed = 1 + exhaust(edges, &body) as u64;
    // The bucket gains a unit every 600 ms while the test runs.
    let gained = u64::try_from(began.elapsed().as_millis()).unwrap() / 590 + 1;
    assert!((100..=100 + gained).contains(&allowed), "{allowed}");

    let anna = login("anna@example.com");
    assert_eq!(exhaust(edges, &anna), 5);
    let refused = limit(edges[0], &anna);
    assert_eq!(
        (&refused["reason"], &refused["remaining"]),
        (&json!("rate_limited"), &json!(0))
    );
    assert!((1..=180_000).contains(&refused["retry_after_ms"].as_u64().unwrap()));
    assert_eq!(
        send(edges[0], "/v1/limit/reset", &anna),
        (200, json!({"reset": true}))
    );
    assert_eq!(exhaust(edges, &anna), 5);

    // An operator need not know the numbers that the application states.
    let left = |verb| {
        setup.admin(&["limit", verb, "login", "anna@example.com"])["counts"][0]["remaining"].clone()
    };
    assert_eq!([left("show"), left("reset")], [0, 5]);
    assert_eq!(exhaust(edges, &anna), 5);
    let (_, page) = get(&edges[0], "/metrics").unwrap();
    assert!(
        page.contains(r#"tollgate_limit_calls_total{namespace="login",rule="",reason="ok"} 9"#),
        "{page}"
    );
    assert!(!page.contains("anna"));

    let daily = json!({"namespace": "api", "identifier": "a", "limit": 7, "period": "1mo"});
    assert_eq!(exhaust(edges, &daily), 7);
    for listing in [
        &["customer", "list"][..],
        &["usage"],
        &["accounts"],
        &["events"],
    ] {
        assert_eq!(setup.admin(listing), json!([]), "{listing:?}");
    }
}

/// Threads race with the arrival of a share, which the simulator cannot show.
#[test]
fn parallel_calls_at_two_edges_get_the_whole_limit() {
    let (_setup, edges) = start();
    for round in 0..40 {
        let call = json!({"namespace": "api", "identifier": format!("{round}"), "limit": 100, "period": "1h"});
        let batch = &json!({"limits": vec![call; 5]});
        thread::scope(|scope| {
            for edge in edges.into_iter().cycle().take(20) {
                scope.spawn(move || {
                    let (_, answer) = send(edge, "/v1/limit", batch);
                    let results = answer["results"].as_array().unwrap();
                    assert!(
                        results.iter().all(|it| it["reason"] != "rate_limited"),
                        "{answer}"
                    );
                });
            }
        });
    }
}

#[test]
fn an_operator_resets_a_refused_identifier_among_many_limits() {
    let (setup, edges) = start();
    let anna = login("anna");
    assert_eq!(exhaust(edges, &anna), 5);
    for (other, edge) in (10..50).zip(edges.into_iter().cycle()) {
        let call = json!({"namespace": "login", "identifier": "b", "limit": other, "period": "1m"});
        assert_eq!(limit(edge, &call)["allowed"], true);
    }
    setup.admin(&["limit", "reset", "login", "anna"]);
    assert_eq!(exhaust(edges, &anna), 5);
}

#[test]
fn thirty_workers_share_ten_calls_a_second_equally() {
    const TURNS: usize = 180;
    let (_setup, edges) = start();
    let body = json!({"namespace": "partner", "identifier": "all", "limit": 10, "period": "1s", "burst": 1, "wait_ms": 60_000});
    assert_eq!(
        edges.map(|edge| limit(edge, &body)["allowed"].clone()),
        [true, true]
    );
    let turns = Mutex::new(Vec::new());
    thread::scope(|scope| {
        for worker in 0..30 {
            let (turns, body) = (&turns, &body);
            scope.spawn(move || {
                while turns.lock().unwrap().len() < TURNS - 29 {
                    assert_eq!(
                        limit(edges[usize::from(worker >= 10)], body)["allowed"],
                        true
                    );
                    turns.lock().unwrap().push(worker);
                }
            });
        }
    });
    let turns = turns.into_inner().unwrap();
    for worker in 0..30 {
        let own = turns.iter().filter(|it| **it == worker).count() * 30;
        assert!(
            own.abs_diff(turns.len()) * 5 <= turns.len(),
            "worker {worker} in {turns:?}"
        );
    }
}

#[test]
fn rules_change_live_and_are_audited_and_exported() {
    let (setup, edges) = start();
    let staff = login("eve@staff.example");
    assert_eq!(exhaust(edges, &staff), 2);
    // So many rules need several log entries and several messages to each edge.
    let rule = |number| {
        format!("[[namespace.rule]]\nmatch = \"user-{number}\"\nlimit = 3\nperiod = \"1h\"\n")
    };
    let large =
        CATALOG.replace("limit = 2", "limit = 4") + &(0..5000).map(rule).collect::<String>();
    let apply = |text: &str| {
        fs::write(setup.dir().join("limits.toml"), text).unwrap();
        setup.admin(&["apply", "-f", "limits.toml", "--reason", "more attempts"])["changed"]
            .as_u64()
            .unwrap()
    };
    let await_limit = |identifier: &str, units: u64| {
        let mut peek = login(identifier);
        peek["peek"] = true.into();
        until("the rule at both edges", || {
            edges
                .iter()
                .all(|it| limit(*it, &peek)["limit"] == units)
                .then_some(())
        });
    };
    assert!(apply(&large) > 1);
    await_limit("user-4999", 3);
    assert_eq!(
        (exhaust(edges, &staff), exhaust(edges, &login("user-4999"))),
        (4, 3)
    );
    assert_eq!(apply(&run(setup.dir(), &["export"], &[]).out()), 0);
    apply(CATALOG);
    await_limit("user-4999", 5);
    let audit = run(setup.dir(), &["audit", "list"], &[]);
    assert_eq!(audit.exit(), Exit::Ok, "{audit}");
    assert!(
        audit.out().contains("namespace/login") && audit.out().contains("more attempts"),
        "{audit}"
    );
}

#[test]
fn a_bad_call_names_its_field_and_counts_nothing() {
    let (mut setup, edges) = start();
    let with = |field: &str, value: Value| {
        let mut body = login("a");
        body[field] = value;
        body
    };
    let mut daily_wait = with("period", json!("1d"));
    daily_wait["wait_ms"] = 1.into();
    for (body, field) in [
        (with("period", json!("1000y")), "period"),
        (with("period", json!(60)), "period"),
        (with("period", Value::Null), "period"),
        (with("identifier", json!("x".repeat(1025))), "identifier"),
        (with("namespace", json!("")), "namespace"),
        (with("limit", json!(-1)), "limit"),
        (with("burst", json!(0)), "burst"),
        (with("cost", json!(0)), "cost"),
        (with("wait_ms", json!(60_001)), "wait_ms"),
        (with("limt", json!(1)), "limt"),
        (daily_wait, "period"),
        (json!({"namespace": "login", "identifier": "a"}), "limit"),
        (json!({"limits": vec![login("a"); 101]}), "limits"),
        (json!({"limits": []}), "limits"),
        (
            json!({"limits": [login("a"), with("period", json!("soon"))]}),
            "limits[1].period",
        ),
        (
            json!({"limits": [login("a"), with("cost", json!(0))]}),
            "limits[1].cost",
        ),
    ] {
        let (status, problem) = send(edges[0], "/v1/limit", &body);
        assert_eq!(
            (status, &problem["field"]),
            (400, &json!(field)),
            "{problem}"
        );
    }
    assert_eq!(exhaust(edges, &login("a")), 5);

    let longest = |number: usize| login(&format!("{number:>1024}"));
    let mut batch = Vec::from_iter((0..98).map(longest));
    batch.extend([with("limit", json!(0)), with("cost", json!(6))]);
    let answer = limit(edges[1], &json!({"limits": batch}));
    let results = answer["results"].as_array().unwrap();
    assert_eq!(
        (
            &answer["allowed"],
            results.iter().filter(|it| it["remaining"] == 4).count()
        ),
        (&json!(false), 98)
    );
    for refused in &results[98..] {
        assert_eq!(
            (&refused["reason"], &refused["retry_after_ms"]),
            (&json!("rate_limited"), &Value::Null)
        );
    }

    setup.edge.take().unwrap().stop();
    setup.start_edge("", "");
    let (status, problem) = send(setup.http, "/v1/limit", &login("a"));
    assert!(
        status == 403 && problem.to_string().contains("allow_limits"),
        "{problem}"
    );
}
