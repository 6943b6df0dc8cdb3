//! Kinds of limits and overage, restricted keys, and the life of a license.

use super::{Setup, ask, call, has, is_refused, license, licenses};
use crate::process::{get, until};
use serde_json::{Value, json};
use std::time::{SystemTime, UNIX_EPOCH};
use tollgate_core::base::time::LedgerTime;

const CATALOG: &str = r#"
route = [
  { id = "search", match = "GET /search" },
  { id = "read", match = "GET /orders", scopes = ["read"] },
  { id = "write", match = "POST /orders", scopes = ["write"], cost = { requests = 5 } },
  { id = "other", match = "GET /" },
]
plan = [
  { id = "routed", limit = [{ name = "searches", routes = ["search"], quota = 2, window = "week" }] },
  { id = "teams", limit = [{ name = "team", per = "attribute:team", quota = 2, window = "year" }] },
  { id = "addresses", limit = [{ name = "address", per = "ip", quota = 2, window = "year" }] },
  { id = "bill", limit = [{ name = "calls", quota = 2, window = "year", overage = "bill", overage_cap = 2 }] },
  { id = "grace", limit = [{ name = "calls", quota = 2, window = "year", overage = "grace", overage_cap = 1 }] },
  { id = "throttle", limit = [{ name = "calls", quota = 2, window = "year", overage = "throttle", throttle_rate = "1/h" }] },
  { id = "shadow", limit = [{ name = "calls", quota = 1, window = "year", shadow = true }] },
  { id = "unlimited", scopes = ["read", "write"] },
  { id = "trial" },
  { id = "late" },
  { id = "raised", limit = [{ name = "calls", quota = 1, window = "year" }] },
]
"#;

fn start(plans: &[&str]) -> Setup {
    Setup::with_catalog(&format!("{CATALOG}{}", licenses(plans)))
}

/// The reasons of `count` equal checks. `fields` are added to a check of `GET /`.
fn reasons(setup: &Setup, key: &str, fields: &Value, count: usize) -> String {
    let mut body = json!({"credential": key, "method": "GET", "path": "/"});
    body.as_object_mut()
        .unwrap()
        .extend(fields.as_object().unwrap().clone());
    let reason = |_| {
        ask(setup.second_http, "check", &body)["reason"]
            .as_str()
            .unwrap()
            .to_owned()
    };
    (0..count).map(reason).collect::<Vec<_>>().join(" ")
}

fn now() -> LedgerTime {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    LedgerTime(since_epoch.as_millis().try_into().unwrap())
}

#[test]
fn limits_count_by_route_attribute_and_address_or_only_observe() {
    let plans = ["routed", "teams", "addresses", "shadow", "unlimited"];
    let setup = start(&plans);
    let [routed, teams, addresses, shadow, unlimited] = plans.map(|plan| setup.key(plan).1);
    let plain = json!({});
    for (key, fields, expected) in [
        (&routed, json!({"path": "/search"}), "ok ok quota_exceeded"),
        (&routed, json!({}), "ok ok ok"),
        (&routed, json!({"path": "/nothing"}), "insufficient_scope"),
        (
            &teams,
            json!({"attributes": {"team": "red"}}),
            "ok ok quota_exceeded",
        ),
        (
            &teams,
            json!({"attributes": {"team": "blue", "other": "x"}}),
            "ok ok quota_exceeded",
        ),
        (&addresses, json!({"client_ip": "203.0.113.9"}), "ok"),
        (
            &addresses,
            json!({"client_ip": "203.0.113.9:4711"}),
            "ok quota_exceeded",
        ),
        (&addresses, json!({"client_ip": "[2001:db8::1]:443"}), "ok"),
        (
            &addresses,
            json!({"client_ip": "[2001:db8::2]"}),
            "ok quota_exceeded",
        ),
        (&addresses, json!({"client_ip": ""}), "ok"),
        (
            &unlimited,
            json!({"method": "POST", "path": "/orders"}),
            "ok ok ok",
        ),
    ] {
        let count = expected.split(' ').count();
        assert_eq!(reasons(&setup, key, &fields, count), expected, "{fields}");
    }

    // A shadow limit hardly delays a request, so it reports nothing until the issuer has answered.
    let response = call(setup.second_proxy, "GET /", &shadow, &[]);
    assert_eq!((response.status, response.header("ratelimit")), (200, None));
    let mut shadowed = 1;
    until("the shadow limit", || {
        let reason = reasons(&setup, &shadow, &plain, 1);
        assert!(reason == "ok" || reason == "shadow", "{reason}");
        shadowed += 1;
        (reason == "shadow").then_some(())
    });
    let metrics = get(&setup.second_http, "/metrics").unwrap().1;
    let series = "tollgate_shadow_refusals_total{plan=\"shadow\",limit=\"calls\"} 1\n";
    assert!(metrics.contains(series), "{metrics}");
    assert_eq!(reasons(&setup, &unlimited, &plain, 1), "ok");
    for (key, units) in [(shadow, shadowed), (unlimited, 16)] {
        setup.await_usage(&key, &json!({"requests": units}));
    }
}

#[test]
fn overage_is_admitted_up_to_its_cap_or_at_its_rate() {
    let setup = start(&["bill", "grace", "throttle"]);
    for (plan, expected, units) in [
        ("bill", "ok ok overage overage quota_exceeded", 4),
        ("grace", "ok ok overage quota_exceeded", 3),
        // The throttle's burst is the largest cost of a route.
        (
            "throttle",
            "ok ok overage overage overage overage overage rate_limited",
            7,
        ),
    ] {
        let key = setup.key(plan).1;
        assert_eq!(
            reasons(&setup, &key, &json!({}), units + 1),
            expected,
            "{plan}"
        );
        setup.await_usage(&key, &json!({"requests": units}));
    }
}

#[test]
fn keys_can_be_restricted_and_licenses_and_overrides_expire() {
    let plans = ["unlimited", "trial", "late", "raised"];
    let setup = start(&plans);
    let front = setup.second_proxy;
    let entitlements = |key: &str| call(setup.second_http, "GET /v1/entitlements", key, &[]);
    let refusal = |key: &str| {
        until("a refusal", || {
            Some(call(front, "GET /", key, &[])).filter(|response| response.status != 200)
        })
    };

    let reader = setup.key_with("unlimited", &["--scopes", "read", "--expires", "90d"]);
    assert_eq!(
        call(front, "GET /orders", &reader, &[]).json()["headers"]["x-tollgate-scopes"],
        "read"
    );
    is_refused(
        &call(front, "POST /orders", &reader, &[]),
        403,
        "insufficient_scope",
        "write",
    );
    has(
        &entitlements(&reader).json(),
        &json!({"scopes": ["read"], "expiry_reason": "key_expired"}),
    );

    let local = setup.key_with("unlimited", &["--allow-ip", "203.0.113.0/24"]);
    assert_eq!(
        call(front, "GET /", &local, &["X-Forwarded-For: 203.0.113.9"]).status,
        200
    );
    for from in [&["X-Forwarded-For: 203.0.113.9, 198.51.100.1"][..], &[]] {
        is_refused(
            &call(front, "GET /", &local, from),
            403,
            "insufficient_scope",
            "IP address",
        );
    }
    assert_eq!(reasons(&setup, &local, &json!({}), 1), "insufficient_scope");

    // Everything is first seen working with an end that is far away, and then given a near one.
    let [trial, late, raised] = ["trial", "late", "raised"].map(|plan| setup.key(plan).1);
    let ending = |end: LedgerTime, grace: &str| {
        let raise =
            format!("override = [{{ limit = \"calls\", quota = 1_000_000, until = {end} }}]");
        license("trial", &format!("status = \"trialing\"\nexpires = {end}"))
            + &license(
                "late",
                &format!("status = \"past_due\"\npast_due_grace = \"{grace}\""),
            )
            + &license("raised", &raise)
    };
    let far = LedgerTime((now().0 / 1000 + 86_400) * 1000);
    setup.apply(&ending(far, "1d"));
    let expected = json!({"status": "trialing", "expires": far.to_string(), "expiry_reason": "license_expired"});
    has(&entitlements(&trial).json(), &expected);
    has(
        &entitlements(&late).json(),
        &json!({"status": "past_due", "expiry_reason": "past_due"}),
    );
    assert_eq!(
        entitlements(&raised).json()["limits"][0]["limit"],
        1_000_000
    );
    for key in [&trial, &late, &raised] {
        assert_eq!(reasons(&setup, key, &json!({}), 3), "ok ok ok");
    }

    let near = LedgerTime((now().0 / 1000 + 3) * 1000);
    setup.apply(&ending(near, "2s"));
    let brief = setup.key_with("unlimited", &["--expires", "2s"]);
    is_refused(&refusal(&trial), 402, "license_expired", "expired");
    // An edge's estimate of the cluster's time may be slightly ahead.
    assert!(now().plus_ms(500) >= near, "the license ended early");
    is_refused(&refusal(&late), 402, "license_suspended", "suspended");
    is_refused(&refusal(&brief), 401, "credential_expired", "expired");
    is_refused(&refusal(&raised), 429, "quota_exceeded", "calls");
    // The issuer refuses as soon as the override has ended. The edge needs two more round trips to
    // learn the new terms, so the refusal does not prove that it has them.
    let limit = until("the end of the override at the edge", || {
        let limit = entitlements(&raised).json()["limits"][0]["limit"].as_u64();
        limit.filter(|limit| *limit != 1_000_000)
    });
    assert_eq!(limit, 1);
    entitlements(&trial).problem(402);
}
