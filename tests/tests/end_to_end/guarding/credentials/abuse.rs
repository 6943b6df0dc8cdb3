//! Guessing, the penalty box, keys that are used from many networks, and the last use of a key.

use super::super::client::{Connection, bearer, request};
use super::super::setup::Setup;
use crate::cluster::Cluster;
use crate::process::{Exit, get, post, run, until};
use crate::quota::credential_with_quota;
use crate::repeats::when_available;
use serde_json::{Value, json};
use std::net::SocketAddr;
use tollgate_core::base::ids::Slot;
use tollgate_core::base::time::LedgerTime;
use tollgate_core::model::account::Environment;
use tollgate_core::model::credential::{RANDOM_BYTES, compose};

const HOUR_MS: u64 = 3_600_000;

/// Each license has 100 units: `whole` for the customer, `users` for each user, and `public` for each
/// address.
const CATALOG: &str = r#"
customer = [{ id = "whole" }, { id = "users" }, { id = "public" }]
license = [
  { id = "whole", customer = "whole", plan = "whole" },
  { id = "users", customer = "users", plan = "users" },
  { id = "public", customer = "public", plan = "public" },
]
route = [{ id = "health", match = "GET /health", public = true }, { id = "api", match = "* /{*rest}" }]
anonymous = { license = "public" }
[[plan]]
id = "whole"
limit = [{ name = "calls", meter = "requests", per = "customer", quota = 100, window = "open" }]
[[plan]]
id = "users"
limit = [{ name = "calls", meter = "requests", per = "user", quota = 100, window = "month" }]
[[plan]]
id = "public"
limit = [{ name = "calls", meter = "requests", per = "ip", quota = 100, window = "day" }]
"#;

fn metric(address: SocketAddr, name: &str) -> u64 {
    let page = get(&address, "/metrics").unwrap().1;
    let mut values = page.lines().filter_map(|line| line.strip_prefix(name));
    let value = values.find_map(|value| value.trim().parse().ok());
    value.unwrap_or_else(|| panic!("{name} is not in {page}"))
}

/// The first answer of an endpoint that is not `unavailable`.
fn decide(edge: SocketAddr, endpoint: &str, body: &Value) -> Value {
    when_available(endpoint, || {
        let (status, answer) = post(&edge, endpoint, &body.to_string()).unwrap();
        assert_eq!(status, 200, "{answer}");
        serde_json::from_str(&answer).unwrap()
    })
}

fn check(edge: SocketAddr, body: &Value) -> Value {
    decide(edge, "/v1/check", body)
}

#[test]
fn thousands_of_wrong_keys_cause_few_lookups_at_the_nodes() {
    let mut cluster = Cluster::elsewhere();
    cluster.start_nodes();
    let known = credential_with_quota(&cluster, 1_000_000);
    let imported = "sk_live_0123456789abcdefghij";
    let file = format!("license,key\nacme-starter,{imported}\n");
    std::fs::write(cluster.dir().join("keys.csv"), file).unwrap();
    let import = ["key", "import", "keys.csv", "--reason", "a test"];
    cluster.admin(&import).json(Exit::Ok);
    cluster.start_edge();
    let (edge, guesser) = (cluster.edge_address(), "203.0.113.9");
    let reason = |key: &str, address: &str| {
        check(edge, &json!({ "credential": key, "client_ip": address }))["reason"].take()
    };
    assert_eq!(reason(&known, guesser), "ok");

    let (mut connection, mut throttled) = (Connection::open(edge), 0);
    for number in 0..3000_u32 {
        let mut random = [0; RANDOM_BYTES];
        random[..4].copy_from_slice(&number.to_be_bytes());
        let key = match number % 2 {
            0 => compose(Environment::Live, Slot::of("acme"), &random).text,
            _ => format!("sk_live_{number:020}"),
        };
        let headers = [&*bearer(&key), &format!("X-Forwarded-For: {guesser}")];
        let response = connection.send("GET /v1/auth", &headers).response();
        assert!(matches!(response.status, 401 | 429 | 503), "{response:?}");
        if response.status == 429 {
            let seconds: u64 = response.header("retry-after").unwrap().parse().unwrap();
            assert!(seconds >= 1, "{response:?}");
            throttled += 1;
        }
    }
    assert_eq!(reason(&known, guesser), "ok");
    until("a new caller to be served", || {
        (reason(imported, "203.0.113.10") == "ok").then_some(())
    });
    let lookups = |node| {
        metric(
            cluster.metrics_address(node),
            "tollgate_issuer_resolves_total",
        )
    };
    let lookups: u64 = (1..=3).map(lookups).sum();
    assert!((100..1000).contains(&lookups), "{lookups}");
    assert!(throttled > 2000, "{throttled}");
    assert!(metric(edge, "tollgate_guesses_throttled_total") > 2000);
    assert!(metric(edge, "tollgate_guesses_wrong_total") >= 100);
}

#[test]
fn the_penalty_box_holds_only_the_one_who_ignores_refusals() {
    let mut setup = Setup::with_catalog(CATALOG);
    let ((_, whole), (_, other), (_, users)) =
        (setup.key("whole"), setup.key("whole"), setup.key("users"));
    setup.start_edge(
        "[http.penalty_box]\nrefusals = 3\nwithin = \"1h\"\nduration = \"1h\"",
        "",
    );
    let caller = |key: &str, user: &str, address: &str| json!({ "credential": key, "user": user, "client_ip": address });
    let (here, there) = ("203.0.113.9", "198.51.100.7");
    for (abuser, same_abuser, bystander) in [
        (
            caller(&whole, "a", here),
            caller(&whole, "b", there),
            caller(&other, "a", here),
        ),
        (
            caller(&users, "a", here),
            caller(&users, "a", there),
            caller(&users, "b", here),
        ),
        (
            caller("", "a", here),
            caller("", "b", here),
            caller("", "a", there),
        ),
    ] {
        let mut too_much = abuser.clone();
        too_much["cost"] = json!(1000);
        // The edge inside `dev` has no penalty box.
        for (edge, refusals) in [(setup.second_http, 110), (setup.http, 3)] {
            until("the edge to know the caller", || {
                (check(edge, &abuser)["reason"] == "ok").then_some(())
            });
            for _ in 0..refusals {
                assert_eq!(check(edge, &too_much)["reason"], "quota_exceeded");
            }
        }
        for endpoint in ["/v1/check", "/v1/reserve"] {
            let answer = decide(setup.http, endpoint, &same_abuser);
            assert_eq!(answer["reason"], "rate_limited", "{same_abuser}: {answer}");
            let left_ms = answer["retry_after_ms"].as_u64().unwrap();
            assert!((HOUR_MS / 2..=HOUR_MS).contains(&left_ms), "{answer}");
        }
        assert_eq!(check(setup.http, &bystander)["reason"], "ok", "{bystander}");
    }
    assert_eq!(metric(setup.http, "tollgate_penalties_total"), 3);
    assert_eq!(metric(setup.http, "tollgate_penalty_refusals_total"), 6);

    // The proxy shares the box, and its public routes stay open.
    let proxied =
        |start: &str| when_available(start, || request(setup.proxy, start, &[&bearer(&whole)]));
    let refused = proxied("GET /orders");
    let detail = refused.problem(429)["detail"].take();
    assert!(
        detail
            .as_str()
            .unwrap()
            .contains("after they had been refused"),
        "{detail}"
    );
    let seconds: u64 = refused.header("retry-after").unwrap().parse().unwrap();
    assert!((1800..=3600).contains(&seconds), "{refused:?}");
    assert_eq!(proxied("GET /health").status, 200);

    // Usage that has happened is still counted.
    let reported = decide(setup.http, "/v1/report", &json!({ "credential": whole }));
    assert_eq!(reported["allowed"], true, "{reported}");
}

#[test]
fn a_key_from_many_networks_raises_one_event_and_shows_its_last_use() {
    let mut setup = Setup::with_catalog(CATALOG);
    let ((leaked_id, leaked), (unused_id, _)) = (setup.key("whole"), setup.key("whole"));
    let (_, local) = setup.key("whole");
    setup.start_edge("many_networks_threshold = 3", "");
    let use_from = |edge, key: &str, address: String| {
        until("the request to be allowed", || {
            let answer = check(edge, &json!({ "credential": key, "client_ip": address }));
            (answer["reason"] == "ok").then_some(())
        });
    };
    for number in 1..=5 {
        use_from(setup.http, "", format!("10.0.{number}.1"));
        use_from(setup.http, &local, format!("10.0.0.{number}"));
        use_from(setup.http, &leaked, format!("10.0.{number}.1"));
    }
    let events = until("the event", || {
        Some(setup.admin(&["events", "--customer", "whole"])).filter(|events| events[0].is_object())
    });
    let found = ["type", "key", "license", "networks"].map(|field| &events[0][field]);
    assert_eq!(
        json!(found),
        json!(["many_networks", leaked_id, "whole", 3])
    );
    let table = run(setup.dir(), &["events"], &[]).out();
    let words = format!("key {leaked_id} of license whole used from 3 networks");
    assert!(table.contains(&words), "{table}");

    // A second edge reaches its own threshold.
    for number in 1..=20 {
        use_from(setup.second_http, &leaked, format!("10.1.{number}.1"));
    }
    until("all usage", || (setup.billed("whole") == 30).then_some(()));
    assert_eq!(setup.admin(&["events"]), events);

    let keys = setup.admin(&["key", "list"]);
    let last_use = |id: &str| {
        let key = keys.as_array().unwrap().iter().find(|key| key["id"] == id);
        key.unwrap()["last_used_ms"].as_u64()
    };
    assert_eq!(last_use(&unused_id), None);
    let hour = LedgerTime(last_use(&leaked_id).unwrap());
    let event_hour = LedgerTime(events[0]["time_ms"].as_u64().unwrap()).hour();
    assert!(
        [event_hour, event_hour + 1]
            .map(|it| it * HOUR_MS)
            .contains(&hour.0)
    );
    let table = run(setup.dir(), &["key", "list"], &[]).out();
    let row = table.lines().find(|row| row.contains(&leaked_id)).unwrap();
    assert!(row.contains(&hour.to_string()), "{table}");
}
