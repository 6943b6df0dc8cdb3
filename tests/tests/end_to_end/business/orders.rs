//! Credits that name their order, and idempotency keys that are as long as the ids of payments.

use super::dev::{Api, Dev};
use crate::process::Exit;
use serde_json::{Value, json};
use std::sync::atomic::AtomicU64;

const CATALOG: &str = r#"
plan = [{ id = "small", limit = [{ name = "calls", quota = 400, window = "billing_period", overage = "bill" }] }]
customer = [{ id = "kauri" }, { id = "rimu" }]
license = [
  { id = "kauri", customer = "kauri", plan = "small" },
  { id = "rimu", customer = "rimu", plan = "small" },
]
"#;

/// An id with the 66 characters of a Stripe Checkout Session.
fn session_id() -> String {
    format!("cs_live_{}", "a1".repeat(29))
}

/// A client with a new token. All these tokens have the same name.
fn shop(dev: &Dev) -> Api {
    let token = dev.text("token create --role billing --name shop --expires 30d");
    Api {
        address: dev.api.address,
        token: token.trim().to_owned(),
        keys: AtomicU64::new(0),
    }
}

fn credit(units: u64, order: &str) -> Value {
    json!({ "license": "kauri", "meter": "requests", "units": units, "order": order })
}

fn count(dev: &Dev, filter: &str) -> usize {
    let credits = dev.json(&format!("credit list {filter}"), Exit::Ok);
    credits.as_array().unwrap().len()
}

#[test]
fn an_order_is_credited_once_whichever_token_sends_it() {
    let (dev, order) = (Dev::with_catalog(CATALOG), session_id());
    let first = shop(&dev).expect(201, "POST /credits", &credit(500, &order));
    assert_eq!(first["order"], order);
    assert!(first["repeated"].is_null(), "{first}");

    let (successor, mut repeat) = (shop(&dev), credit(500, &order));
    repeat["expires"] = json!("90d");
    let again = successor.expect(200, "POST /credits", &repeat);
    assert_eq!(again["id"], first["id"]);
    assert_eq!(again["repeated"], true);
    assert!(again["expires_at_ms"].is_null(), "{again}");

    let conflict = successor.expect(409, "POST /credits", &credit(600, &order));
    assert_eq!(conflict["type"], "/problems/order-mismatch");
    assert_eq!(conflict["credit"], first["id"]);
    let add = format!("credit|add|--license|kauri|--meter|requests|--order|{order}|--units");
    dev.change(&format!("{add}|600"))
        .fails(Exit::Conflict, &["500 units", "600 units"]);
    let said = dev.text(&format!("{add}|500|--reason|again|--idempotency-key|again"));
    assert!(said.contains("Nothing was added"), "{said}");

    for wrong in ["", " padded", "two\nlines", &"x".repeat(256)] {
        successor.expect(422, "POST /credits", &credit(500, wrong));
    }
    successor.expect(201, "POST /credits", &credit(500, &"x".repeat(255)));
    assert_eq!(count(&dev, "--license kauri"), 2);
}

#[test]
fn a_refund_finds_its_credit_by_the_order() {
    let (dev, order) = (Dev::with_catalog(CATALOG), "#1042 / März&more");
    let add = |license: &str, order: &str| {
        let line = format!("credit|add|--license|{license}|--meter|requests|--units|500");
        dev.change(&format!("{line}|--order|{order}"))
            .json(Exit::Ok)
    };
    let (first, other) = (add("kauri", order), add("kauri", "pi_1"));
    assert_ne!(add("rimu", order)["id"], first["id"]);
    let listed = dev.api.get("/credits?order=pi_1");
    assert_eq!(listed["credits"].as_array().unwrap().len(), 1);
    assert_eq!(listed["credits"][0]["order"], "pi_1");
    assert!(dev.text("credit list --order pi_1").contains("pi_1"));
    assert_eq!(count(&dev, "--order pi_1 --license rimu"), 0);

    let void = |options: &str| dev.change(&format!("credit|void|--order|{options}"));
    void("pi_2").fails(Exit::NotFound, &["pi_2"]);
    void(order).fails(Exit::Usage, &["kauri, rimu", "--license"]);
    assert_eq!(void("pi_1").json(Exit::Ok)["id"], other["id"]);
    let voided = void(&format!("{order}|--license|kauri")).json(Exit::Ok);
    assert_eq!(voided["id"], first["id"]);
    assert_eq!(voided["voided"], 500);

    // The shop's notice of the payment arrives once more, after the refund and a crash.
    let dev = dev.crash_and_restart();
    let again = shop(&dev).expect(200, "POST /credits", &credit(500, order));
    assert_eq!(again["id"], first["id"]);
    assert_eq!(count(&dev, "--license kauri"), 2);
}

#[test]
fn an_idempotency_key_may_have_255_bytes() {
    let dev = Dev::with_catalog(CATALOG);
    let body = json!({ "license": "kauri", "meter": "requests", "units": 500 });
    let send = |key: &str| {
        let header = format!("idempotency-key: {key}");
        dev.api.send_with("POST /credits", &header, &body)
    };
    let long = "k".repeat(254);
    let keys = [
        session_id(),
        format!("{long}a"),
        format!("{long}b"),
        "shop/order=7".to_owned(),
    ];
    for key in &keys {
        let (status, first) = send(key);
        assert_eq!(status, 201, "{first}");
        assert_eq!(send(key).1["id"], first["id"]);
    }
    for wrong in [format!("{long}ab"), "two words".to_owned()] {
        let (status, problem) = send(&wrong);
        assert_eq!(status, 400, "{problem}");
        assert!(problem["detail"].as_str().unwrap().contains("1 to 255"));
    }
    assert_eq!(count(&dev, "--license kauri"), keys.len());
}
