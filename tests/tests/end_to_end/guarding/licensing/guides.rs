//! Applies the catalog that each guide shows, and makes the calls that the guide describes.

use super::{Setup, ask, call};
use serde_json::json;
use std::fs;
use std::path::Path;

type Calls = fn(&Setup);

/// The guides that have calls of their own below.
const CALLED: [(&str, Calls); 3] = [
    ("keys.md", keys),
    ("usage.md", usage),
    ("features-and-tiers.md", scopes),
];

/// The first TOML block of a page that has a plan, a customer and a license.
fn catalog(page: &str) -> Option<&str> {
    let blocks = page.split("```toml\n").skip(1);
    let is_complete = |block: &&str| {
        ["[[plan]]", "[[customer]]", "[[license]]"]
            .iter()
            .all(|part| block.contains(part))
    };
    blocks
        .filter_map(|rest| rest.split("```").next())
        .find(is_complete)
}

#[test]
fn the_catalog_of_every_guide_works() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/guides");
    let mut called = 0;
    for file in fs::read_dir(directory).unwrap().map(Result::unwrap) {
        let page = fs::read_to_string(file.path()).unwrap();
        let Some(catalog) = catalog(&page) else {
            continue;
        };
        println!("{}", file.path().display());
        let setup = Setup::with_catalog(catalog);
        let key = fs::read_to_string(setup.dir().join(".tollgate/key")).unwrap();
        let entitlements = call(setup.second_http, "GET /v1/entitlements", key.trim(), &[]);
        assert_eq!(entitlements.status, 200, "{entitlements:?}");
        if let Some((_, calls)) = CALLED.iter().find(|(name, _)| file.file_name() == *name) {
            calls(&setup);
            called += 1;
        }
    }
    assert_eq!(called, CALLED.len(), "a guide has lost its catalog");
}

fn keys(setup: &Setup) {
    let front = setup.second_proxy;
    let options = ["--expires", "90d", "--allow-ip", "203.0.113.0/24"];
    let (first, second) = (
        setup.key("acme-starter").1,
        setup.key_with("acme-starter", &options),
    );
    for (key, from) in [
        (&first, &[][..]),
        (&second, &["X-Forwarded-For: 203.0.113.9"]),
    ] {
        let response = call(front, "GET /anything", key, from);
        assert!(
            response
                .header("ratelimit")
                .unwrap()
                .starts_with("\"daily\";r=9999;"),
            "{response:?}"
        );
    }
    call(front, "GET /anything", &second, &[]).problem(403);
    call(front, "GET /anything", "", &[]).problem(401);
}

fn scopes(setup: &Setup) {
    let front = setup.second_proxy;
    let (full, reader) = (
        setup.key("acme-free").1,
        setup.key_with("acme-free", &["--scopes", "orders:read"]),
    );
    for (start, key, status) in [
        ("GET /healthz", "", 200),
        ("GET /v1/orders/7", &reader, 200),
        ("POST /v1/orders", &full, 200),
        ("POST /v1/orders", &reader, 403),
        ("POST /v1/exports", &full, 403),
        ("GET /v1/customers", &full, 403),
    ] {
        assert_eq!(call(front, start, key, &[]).status, status, "{start}");
    }
}

fn usage(setup: &Setup) {
    let (front, key) = (setup.second_proxy, setup.key("acme-metered").1);
    // This upstream sends no count, so what was reserved is charged.
    assert_eq!(call(front, "POST /v1/chat", &key, &[]).status, 200);
    assert_eq!(call(front, "POST /v1/reports", &key, &[]).status, 200);
    let bytes = call(front, "GET /v1/files/a/b", &key, &[]).body.len();
    ask(
        setup.second_http,
        "report",
        &json!({"credential": key, "costs": {"tokens": 812}}),
    );
    setup.await_usage(
        &key,
        &json!({"requests": 12, "egress": bytes, "tokens": 4812}),
    );
}
