//! Samples of the licensing model's items and records, with every field set, and their golden bytes.

#![allow(
    clippy::unwrap_used,
    reason = "helpers of tests, which clippy does not see as such"
)]

use crate::golden_credentials::line;
use expect_test::expect_file;
use serde::de::DeserializeOwned;
use std::fmt::Write;
use std::sync::Arc;
use tollgate_core::base::hex;
use tollgate_core::base::tagged::Tagged;
use tollgate_core::base::time::LedgerTime;
use tollgate_core::catalog::records::{CatalogKey, CatalogRecord};
use tollgate_core::catalog::{LicenseRecord, RoutesMeta};
use tollgate_core::model::account::{Environment, Name};
use tollgate_core::model::calendar::StatedCalendar;
use tollgate_core::model::catalog::{
    Allowance, LicenseStatus, Limit, OnSwitch, OnUnavailable, PepperId, SecretMac,
};
use tollgate_core::model::routes::Route;
use tollgate_core::model::terms::{KeyTerms, LicenseTerms, Meter, PlanTerms};
use tollgate_core::protocol::admin::{Change, Item};
use tollgate_core::protocol::item::{RestrictedKey, TaggedItem};
use tollgate_core::protocol::message::ApiRoutes;
use tollgate_wire::codec::{budget, decode, encode};

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

pub(crate) fn parsed<T: DeserializeOwned>(json: &str) -> T {
    serde_json::from_str(json).unwrap()
}

fn mac() -> SecretMac {
    SecretMac {
        hmac: [0xab; 32],
        pepper: PepperId(2),
    }
}

fn plan_terms() -> PlanTerms {
    parsed(
        r#"{"scopes": ["read"], "features": {"a": true, "b": 50, "c": "gold"},
            "seats": {"count": 10, "idle_ms": 60000},
            "limits": {"calls": {"routes": ["chat"], "attribute": "team", "overage_cap": 7,
                                 "throttles": "other", "shadow": true}}}"#,
    )
}

fn license_terms() -> LicenseTerms {
    parsed(
        r#"{"expires": 1700000000000, "past_due_grace_ms": 1000, "overrides": {
            "a": {"amount": {"quota": 5}, "until": 1700000001000},
            "b": {"amount": {"rate": {"rate": 3600, "burst": 2}}},
            "c": {"amount": {"permits": 3}}}}"#,
    )
}

fn key_terms() -> KeyTerms {
    parsed(r#"{"scopes": ["read"], "expires": 1700000002000, "allow_ip": ["203.0.113.0/24"]}"#)
}

fn meter() -> Meter {
    parsed(r#"{"id": "tokens", "unit": "token"}"#)
}

fn route() -> Route {
    parsed(
        r#"{"id": "chat", "match": "GET,POST /v1/{id}", "public": true, "scopes": ["read"],
            "feature": "a", "cost": {"requests": 5}, "reserve": {"tokens": 4000},
            "measure": {"tokens": "header:x-used", "bytes": "response_bytes"}, "charge_on": "success"}"#,
    )
}

pub(crate) fn restricted_key() -> Change {
    Change::CreateRestrictedKey(Box::new(Tagged(RestrictedKey {
        id: name("k2"),
        license: name("acme-free"),
        environment: Environment::Live,
        mac: mac(),
        terms: key_terms(),
        lifetime_ms: Some(9000),
    })))
}

pub(crate) fn records() -> Vec<(CatalogKey, CatalogRecord)> {
    use {CatalogKey as K, CatalogRecord as R};
    let license = LicenseRecord {
        terms: license_terms(),
        past_due_since: Some(LedgerTime(3)),
        ended_through: Some(LedgerTime(1003)),
        ..LicenseRecord::default()
    };
    vec![
        (
            K::PlanTerms(name("free"), 3),
            R::PlanTerms(Tagged(Arc::new(plan_terms()))),
        ),
        (
            K::LicenseTerms(name("acme-free")),
            R::LicenseTerms(Tagged(license)),
        ),
        (K::KeyTerms(name("k1")), R::KeyTerms(Tagged(key_terms()))),
        (K::Meter(name("tokens")), R::Meter(Tagged(meter()))),
        (K::Route(name("chat")), R::Route(Tagged(Arc::new(route())))),
        (
            K::RoutesMeta,
            R::RoutesMeta(Tagged(RoutesMeta {
                index: 812,
                paths: Default::default(),
            })),
        ),
        (K::LlmRoute(name("chat")), R::LlmRoute(Tagged(parsed(LLM)))),
        (
            K::Model("large".to_owned()),
            R::Model(Tagged(parsed(MODEL))),
        ),
        (
            K::Namespace(("login".to_owned(), 1)),
            R::Namespace(Tagged(parsed(NAMESPACE))),
        ),
    ]
}

const NAMESPACE: &str = r#"{"id": "login", "part": 1, "continues": true, "fails_open": true, "omits_headers": true, "rules": [
    {"match": "*@example.com", "limit": {"limit": 50, "period": "15m", "burst": 5}, "shadow": true, "quota_mode": true},
    {"descriptor": ["path=/a/*"], "shared": ["path"], "unlimited": true, "name": "a", "replaces": ["b"]}]}"#;

const PATHS: &str = r#"{"trailing_slash": "same", "encoded_slash": "keep"}"#;

#[test]
fn path_rules_keep_their_bytes() {
    let paths = parsed(PATHS);
    let sent = ApiRoutes {
        llm: [].into(),
        models: Vec::new(),
        namespaces: Vec::new(),
        revision: Default::default(),
        is_first: true,
        is_last: true,
        routes: Vec::new(),
        paths,
    };
    let text = line("RoutesMeta", Tagged(RoutesMeta { index: 812, paths }))
        + &line("ApiRoutes", Tagged(sent));
    expect_file![format!("{}/testdata/paths.txt", env!("CARGO_MANIFEST_DIR"))].assert_eq(&text);
}

const LLM: &str = r#"{"llm": "openai", "when_short": "shorten"}"#;
const MODEL: &str = r#"{"id": "large", "aliases": ["large-1"], "feature": "large", "context": 8000, "max_output": 100,
    "limit_field": "max_tokens", "cost": {"spend": {"input": "2.5", "cached_input": "0.25", "cache_write": "3", "output": "10"}}}"#;

#[test]
fn the_fields_of_hosted_models_keep_their_bytes() {
    let route = r#"{"llm": "openai", "when_short": "refuse", "model": "m", "text_fields": ["a"]}"#;
    let model = r#"{"id": "m", "context": 8000, "max_output": 100, "cost": {}, "image_tokens": 9,
        "omits_stream_options": true, "surcharges": [{"above_input": 5, "service_tier": "priority", "cost": {"spend":
        {"input": "1", "cached_input": "2", "cache_write": "3", "output": "4", "cache_write_1h": "5"}}}]}"#;
    let sent = ApiRoutes {
        llm: [(name("chat"), parsed(route))].into(),
        models: vec![parsed(model)],
        ..ApiRoutes::default()
    };
    let file = format!("{}/testdata/hosted_models.txt", env!("CARGO_MANIFEST_DIR"));
    expect_file![file].assert_eq(&line("ApiRoutes", Tagged(sent)));
}

#[test]
fn models_keep_their_bytes() {
    let sent = ApiRoutes {
        llm: [(name("chat"), parsed(LLM))].into(),
        models: vec![parsed(MODEL)],
        ..ApiRoutes::default()
    };
    let text = line("ApiRoutes", Tagged(sent));
    expect_file![format!(
        "{}/testdata/models.txt",
        env!("CARGO_MANIFEST_DIR")
    )]
    .assert_eq(&text);
}

#[test]
fn tagged_items_keep_their_bytes() {
    let limit = Limit {
        name: name("calls"),
        meter: name("tokens"),
        per: parsed(r#""attribute""#),
        allowance: Allowance::balance(9),
        on_unavailable: OnUnavailable::Allow,
    };
    let mut text = String::new();
    for item in [
        TaggedItem::Plan {
            id: name("free"),
            limits: vec![limit],
            terms: plan_terms(),
        },
        TaggedItem::License {
            id: name("acme-free"),
            customer: name("acme"),
            plan: name("free"),
            version: Some(3),
            status: Some(LicenseStatus::PastDue),
            calendar: StatedCalendar::default(),
            on_switch: Some(OnSwitch::Reset),
            terms: license_terms(),
        },
        TaggedItem::Key {
            id: name("k1"),
            license: name("acme-free"),
            environment: Environment::Test,
            mac: Some(mac()),
            terms: key_terms(),
        },
        TaggedItem::Meter(meter()),
        TaggedItem::Route(route()),
        TaggedItem::NoRoutes,
        TaggedItem::Paths(parsed(PATHS)),
        TaggedItem::LlmRoute(route(), parsed(LLM)),
        TaggedItem::Model(parsed(MODEL)),
        TaggedItem::RemoveModel("large".to_owned()),
        TaggedItem::Namespace(parsed(NAMESPACE)),
        TaggedItem::RemoveNamespace("login".to_owned()),
    ] {
        let shown = format!("{item:?}");
        let kind = shown.split(|c: char| !c.is_alphanumeric()).next().unwrap();
        let item = Item::from(item);
        let bytes = encode(&item).unwrap();
        assert!(bytes.len() <= item.size_bytes());
        assert_eq!(decode::<Item, { budget(64 * 1024) }>(&bytes), Ok(item));
        writeln!(text, "{kind}: {}", hex::encode(&bytes)).unwrap();
    }
    expect_file![format!(
        "{}/testdata/tagged_item.txt",
        env!("CARGO_MANIFEST_DIR")
    )]
    .assert_eq(&text);
}
