//! A caller cannot pass for another environment, user or attribute, or end another's reservation.

use super::super::client::{Connection, Response, bearer};
use super::super::recipes::{Gateway, program};
use super::{Setup, ask, call, has, is_refused, licenses, send};
use crate::process::until;
use serde_json::{Value, json};
use std::net::SocketAddr;
use tollgate_gateway::HeaderRules;

const CATALOG: &str = r#"
[[route]]
id = "health"
match = "GET /healthz"
public = true
[[route]]
id = "settled"
match = "GET /metered/{*rest}"
charge_on = "success"
[[route]]
id = "other"
match = "* /{*rest}"
[[plan]]
id = "basic"
limit = [{ name = "calls", quota = 1_000_000, window = "open", on_unavailable = "allow" }]
"#;

/// A cluster and an edge with these lines in `[http]`, a live key and a test key.
fn start(http: &str) -> (Setup, String, String) {
    let mut setup = Setup::with_catalog(&format!("{CATALOG}{}", licenses(&["basic"])));
    setup.start_edge(http, "");
    let [live, test] = ["live", "test"].map(|it| setup.key_with("basic", &["--environment", it]));
    (setup, live, test)
}

/// Calls `with` on each of these gateways while it runs.
fn through(setup: &Setup, names: &[&'static str], mut with: impl FnMut(&'static str, SocketAddr)) {
    for name in names {
        let Some(program) = program(name) else {
            continue;
        };
        let gateway = Gateway::start(&program, setup, &[]);
        // Traefik listens before it has loaded its routes, and Envoy before it has checked the edge.
        until("the first refusal", || {
            (call(setup.front, "GET /", "", &[]).status == 401).then_some(())
        });
        with(name, setup.front);
        drop(gateway);
        std::fs::remove_dir_all(setup.dir().join("gateway")).unwrap();
    }
}

/// The headers that reached the API and have `word` in their name or value, or the refusal's status.
fn arrived(response: &Response, word: &str) -> Value {
    if response.status != 200 {
        return json!(response.status);
    }
    let mut headers = response.json()["headers"].take();
    let has_word =
        |name: &String, value: &mut Value| format!("{name}{value}").to_lowercase().contains(word);
    headers.as_object_mut().unwrap().retain(has_word);
    headers
}

#[test]
fn every_adapter_tells_the_api_the_environment_and_the_user_that_it_counted() {
    let (setup, live, test) =
        start("user_header = \"X-User\"\nattribute_headers = { team = \"X-Team\" }");
    let mut wrong = Vec::new();
    let mut check = |name: &'static str, front| {
        let mut expect = |key: &str, headers: &[&str], word: &str, expected: Value| {
            let found = arrived(&call(front, "GET /", key, headers), word);
            if found != expected {
                wrong.push(format!("{name}, {headers:?}: {found}, not {expected}"));
            }
        };
        // The result that these adapters have, and the one that all others have.
        let either = |names: &[&str], theirs: &Value, others: &Value| match names.contains(&name) {
            true => theirs.clone(),
            false => others.clone(),
        };
        let (refused, nothing) = (json!(400), json!({}));

        let [is_live, is_test] = ["live", "test"].map(|it| json!({"x-tollgate-environment": it}));
        expect(&live, &[], "environment", is_live);
        expect(&test, &[], "environment", is_test.clone());
        let forged = ["X-Tollgate-Environment: live"];
        let expected = either(&["nginx"], &refused, &is_test);
        expect(&test, &forged, "environment", expected);
        let forged = ["X_Tollgate_Environment: live"];
        expect(
            &test,
            &forged,
            "environment",
            either(&["nginx"], &refused, &is_test),
        );
        let hidden = ["Connection: X-Tollgate-Environment"];
        expect(&test, &hidden, "test", is_test);

        // Forward auth cannot remove a header.
        let refusing = ["nginx", "caddy", "traefik", "haproxy"];
        let ann = json!({"x-user": "ann", "x-tollgate-user": "ann"});
        let two = ["X-User: ann", "X_User: ann's boss"];
        expect(&live, &two, "ann", either(&refusing, &refused, &ann));
        // nginx drops a name with a dot by itself.
        let expected = either(&refusing[1..], &refused, &nothing);
        expect(&live, &["X.Team: red"], "team", expected);

        // Envoy and Traefik remove what `Connection` names before any part of their recipe runs.
        let passed = either(&["envoy", "traefik"], &nothing, &ann);
        let hidden = ["X-User: ann", "Connection: keep-alive, x-USER"];
        let expected = either(&["proxy", "layer"], &refused, &passed);
        expect(&live, &hidden, "-user", expected);
        if ["proxy", "layer"].contains(&name) {
            for hidden in ["Connection: X-Team", "Connection: X-Forwarded-For"] {
                expect(&live, &[hidden], "team", refused.clone());
            }
        }
    };
    check("proxy", setup.proxy);
    let rules = HeaderRules::default().user_header("X-User").unwrap();
    let (_edge, front) = setup.start_layer(rules.attribute_header("team", "X-Team").unwrap());
    check("layer", front);
    let gateways = ["nginx", "envoy", "caddy", "traefik", "haproxy"];
    through(&setup, &gateways, check);
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn every_answer_of_the_http_api_names_the_environment() {
    let (setup, live, test) = start("");
    for (key, environment) in [(live, "live"), (test, "test")] {
        let expected = json!({"environment": environment});
        let asked = json!({"credential": key});
        for endpoint in ["check", "report"] {
            has(&ask(setup.http, endpoint, &asked), &expected);
        }
        let entitlements = call(setup.http, "GET /v1/entitlements", &key, &[]);
        has(&entitlements.json(), &expected);
        for ending in ["settle", "release"] {
            let reserved = ask(setup.http, "reserve", &asked);
            has(&reserved, &expected);
            let id = &reserved["reservation"];
            let longer = json!({"reservation": id, "ttl_ms": 60_000});
            has(&ask(setup.http, "extend", &longer), &expected);
            let ended = ask(setup.http, ending, &json!({"reservation": id}));
            has(&ended, &expected);
        }
    }
}

#[test]
fn an_edge_that_refuses_test_keys_does_so_at_every_listener_and_during_an_outage() {
    let (mut setup, live, test) = start("test_keys = \"refuse\"");
    let refuses = |front, start: &str| {
        let response = call(front, start, &test, &[]);
        is_refused(&response, 401, "credential_invalid", "test keys");
    };
    let check = |_, front| {
        for start in ["GET /", "GET /metered/a"] {
            refuses(front, start);
            assert_eq!(call(front, start, &live, &[]).status, 200);
        }
        assert_eq!(call(front, "GET /healthz", &test, &[]).status, 200);
    };
    check("proxy", setup.proxy);
    through(&setup, &["nginx", "envoy"], check);
    refuses(setup.http, "GET /v1/entitlements");
    for endpoint in ["check", "report", "reserve"] {
        let answer = ask(setup.http, endpoint, &json!({"credential": test}));
        let expected = json!({"reason": "credential_invalid", "environment": "test"});
        has(&answer, &expected);
        assert_eq!(answer["limits"][0]["remaining"], 1_000_000, "{answer}");
    }
    // The setting belongs to one edge.
    assert_eq!(call(setup.second_proxy, "GET /", &test, &[]).status, 200);

    setup.cluster = None;
    until("the outage", || {
        let answer = ask(setup.http, "check", &json!({"credential": live}));
        (answer["reason"] == "emergency").then_some(())
    });
    refuses(setup.proxy, "GET /");
}

#[test]
fn the_id_of_one_reservation_does_not_lead_to_another() {
    let (setup, live, _) = start("");
    let reserve = || ask(setup.http, "reserve", &json!({"credential": live}))["reservation"].take();
    let known = u128::from_str_radix(reserve().as_str().unwrap(), 16).unwrap();
    let mut running = Connection::open(setup.proxy);
    running.send("GET /metered/a?hold", &[&bearer(&live)]);
    until("the request", || {
        (setup.upstream.metered.arrived() == 1).then_some(())
    });
    assert!(reserve().is_string());
    for next in [known + 1, known + 2] {
        let guess = json!({"reservation": format!("{next:032x}")});
        let (_, answer) = send(setup.http, "release", &guess);
        assert_eq!(answer["type"], "/problems/no-such-reservation", "{answer}");
    }
    setup.upstream.metered.release();
    assert_eq!(running.response().status, 200);
    setup.await_usage(&live, &json!({"requests": 1}));
}
