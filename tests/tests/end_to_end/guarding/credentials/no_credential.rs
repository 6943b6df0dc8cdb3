//! Anonymous callers and checks by license, with the catalog that the guide shows.

use super::super::client::{Response, request};
use super::super::setup::Setup;
use crate::process::{post, until};
use crate::repeats::when_available;
use serde_json::{Value, json};
use std::fs;
use std::net::SocketAddr;

const GUIDE: &str = include_str!("../../../../../docs/guides/no-credential.md");

fn catalog() -> &'static str {
    let rest = GUIDE.split("```toml\n").nth(1).unwrap();
    rest.split("```").next().unwrap()
}

fn get_from(proxy: SocketAddr, address: &str, path: &str, more: &[&str]) -> Response {
    let forwarded = format!("X-Forwarded-For: {address}");
    let headers = [&[&*forwarded], more].concat();
    when_available(path, || request(proxy, &format!("GET {path}"), &headers))
}

fn check(edge: SocketAddr, body: &Value) -> (u16, Value) {
    when_available("a decision", || {
        let (status, answer) = post(&edge, "/v1/check", &body.to_string()).unwrap();
        (status, serde_json::from_str(&answer).unwrap())
    })
}

#[test]
fn anonymous_callers_are_limited_per_address_and_asked_for_a_key_where_it_is_needed() {
    // A window that never ends keeps the test independent of the time of day.
    let catalog = catalog().replace("quota = 100\n", "quota = 3\n");
    let setup = Setup::with_catalog(&catalog.replace("\"day\"", "\"open\""));
    let get = |address, path, more| get_from(setup.second_proxy, address, path, more);
    let statuses = |address| [(); 4].map(|()| get(address, "/v1/quotes", &[]).status);
    assert_eq!(statuses("203.0.113.1"), [200, 200, 200, 429]);
    assert_eq!(statuses("203.0.113.2"), [200, 200, 200, 429]);

    let needs_key = get("203.0.113.3", "/v1/history", &[]);
    assert_eq!(needs_key.problem(401)["reason"], "credential_missing");
    let wrong_key = get("203.0.113.3", "/v1/quotes", &["X-API-Key: wrong"]);
    assert_eq!(wrong_key.problem(401)["reason"], "credential_invalid");
    until("the usage of anonymous callers", || {
        (setup.billed("public-tier") == 6).then_some(())
    });

    let suspension = "[[license]]\nid = \"public-tier\"\ncustomer = \"public\"\nplan = \"public\"\n\
                      status = \"suspended\"\n";
    fs::write(setup.dir().join("change.toml"), suspension).unwrap();
    setup.admin(&["apply", "-f", "change.toml", "--reason", "a test"]);
    until("anonymous callers to need a key", || {
        (get("203.0.113.1", "/v1/quotes", &[]).status == 401).then_some(())
    });
}

#[test]
fn a_check_by_license_needs_the_setting_and_is_billed_like_any_other() {
    let mut setup = Setup::with_catalog(catalog());
    setup.start_edge("allow_license_checks = true", "");
    let body = json!({ "license": "acme-pro", "method": "GET", "path": "/v1/history" });

    let (status, problem) = check(setup.second_http, &body);
    assert_eq!(status, 422, "{problem}");
    assert!(problem.to_string().contains("allow_license_checks"));

    for _ in 0..3 {
        let (_, answer) = check(setup.http, &body);
        assert_eq!(answer["reason"], "ok", "{answer}");
        assert_eq!(answer["customer"], "acme", "{answer}");
    }
    for unknown in ["nobody", "not a name", "imported", ""] {
        let (_, answer) = check(setup.http, &json!({ "license": unknown }));
        assert_eq!(answer["reason"], "credential_invalid", "{answer}");
        assert_eq!(answer["detail"], "There is no license with this id.");
    }
    let both = json!({ "license": "acme-pro", "credential": "a-key" });
    assert_eq!(check(setup.http, &both).0, 422);
    // The id of a license is no credential, even after that license has been checked.
    let (_, answer) = check(setup.http, &json!({ "credential": "acme-pro" }));
    assert_eq!(answer["reason"], "credential_invalid", "{answer}");
    until("the usage of the license", || {
        (setup.billed("acme-pro") == 3).then_some(())
    });
}
