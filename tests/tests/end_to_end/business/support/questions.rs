//! What support asks the admin API.

use super::{Desk, await_reason, column, send, text};
use crate::process::{Exit, Process, until};
use serde_json::{Value, json};
use std::fs;
use tollgate_core::base::hex;
use tollgate_core::model::identity::Lookup;
use tollgate_ports::Ports;

#[test]
fn refusals_come_from_all_edges_and_are_explained_without_a_secret() {
    let mut desk = Desk::start();
    let (dir, port) = (desk.cluster.dir(), Ports::claim(1).unwrap());
    let (one, other) = (desk.cluster.edge_address(), port.addresses()[0]);
    let config = fs::read_to_string(dir.join("edge.toml")).unwrap();
    fs::write(
        dir.join("other.toml"),
        config
            .replace(&one.to_string(), &other.to_string())
            .replace("edge-a.journal", "other.journal"),
    )
    .unwrap();
    let mut second = Process::start(&dir, "edge", "other.toml", &[]);
    second.await_ready(other);
    let (key, id) = (&desk.acme, text(&desk.acme["key"]));

    desk.spend(key, 30);
    let by_secret = send(
        one,
        text(&key["credential"]),
        "GET /v1/entitlements",
        &[],
        &Value::Null,
    )
    .json();
    let by_id = desk.get(&format!("/keys/{id}/entitlements"));
    for place in ["", "/limits/0"] {
        let fields = by_secret.pointer(place).unwrap().as_object().unwrap();
        for (field, value) in fields.iter().filter(|(field, _)| *field != "limits") {
            assert_eq!(
                by_id.pointer(&format!("{place}/{field}")),
                Some(value),
                "{field}"
            );
        }
    }
    let limits = &desk.get("/licenses/acme-main/entitlements")["limits"];
    assert!(
        limits[0]["remaining"] == 70 && limits[1]["remaining"].is_u64(),
        "{limits}"
    );

    (0..3).for_each(|_| await_reason(one, key, ("/orders/1", 101), "quota_exceeded"));
    await_reason(one, key, ("/export", 1), "insufficient_scope");
    for who in ["--license acme-main", &format!("--key {id}")] {
        let explain = |request: &str| {
            desk.cluster
                .done(&format!("explain {who} --path {request}"))
        };
        assert_eq!(explain("/orders/1")["allowed"], true);
        assert_eq!(explain("/export")["reason"], "insufficient_scope");
        assert_eq!(
            explain("/orders/1 --cost requests=101")["refused_by"],
            "calls"
        );
    }

    // The second edge has never accepted this key, and still knows whose requests it refuses.
    desk.admin(
        200,
        "PATCH /licenses/acme-main",
        &json!({ "status": "suspended" }),
    );
    assert_eq!(
        desk.get("/licenses/acme-main/entitlements")["refused"],
        "license_suspended"
    );
    await_reason(other, key, ("/export", 1), "license_suspended");
    let gathered = until("both edges", || {
        Some(desk.get("/licenses/acme-main/refusals")).filter(|it| it["edges_answered"] == 2)
    });
    let rows = gathered["refusals"].as_array().unwrap().iter();
    let rows = Vec::from_iter(rows.map(|it| {
        Value::from_iter(
            ["reason", "route", "limit", "count", "key", "address"].map(|field| it[field].clone()),
        )
    }));
    assert_eq!(
        rows[0],
        json!(["license_suspended", "export", null, 1, id, "203.0.113.9"])
    );
    // The explanations have added nothing.
    assert!(
        rows.contains(&json!([
            "quota_exceeded",
            "orders",
            "calls",
            3,
            id,
            "203.0.113.9"
        ])),
        "{gathered}"
    );
    assert_eq!(
        desk.get("/licenses/globex-main/refusals")["refusals"],
        json!([])
    );
    let said = desk.cluster.command("explain --license acme-main").out();
    assert!(
        said.contains("refused as license_suspended") && said.contains("quota_exceeded"),
        "{said}"
    );

    desk.cluster
        .command("explain --license nobody")
        .fails(Exit::NotFound, &["license with this id"]);
    let whole = desk.admin(400, "POST /explain", &json!({ "key": key["credential"] }));
    assert!(!whole.to_string().contains(text(&key["credential"])));
    desk.admin(
        400,
        "POST /explain",
        &json!({ "key": id, "user": "x".repeat(40_000) }),
    );

    second.stop();
    desk.cluster.stop_edge();
    assert_eq!(
        desk.get("/licenses/globex-main/entitlements")["limits"][0]["remaining"],
        10_000
    );
    assert_eq!(
        desk.get("/licenses/acme-main/refusals")["edges_answered"],
        0
    );
}

#[test]
fn support_finds_and_manages_customers_and_nothing_else() {
    let desk = Desk::start();
    let sha256 = hex::encode(&Lookup::imported("sk_old_1234567890").to_fields().1);
    desk.admin(
        200,
        "POST /keys/import",
        &json!({ "keys": [{ "license": "acme-main", "sha256": sha256 }] }),
    );
    desk.spend(&desk.acme, 90);
    desk.spend(&desk.globex, 400);

    let (id, secret) = (text(&desk.acme["key"]), text(&desk.acme["credential"]));
    let pasted = format!("Authorization: Bearer {secret}\n");
    for q in [
        "ZÜRICH ä",
        "ann@acme.EXAMPLE",
        "acme-main",
        id,
        secret,
        &secret[..30],
        &pasted,
        "sk_old_1234567890",
    ] {
        let found = desk.admin(200, "POST /search", &json!({ "q": q }));
        assert_eq!(column(&found["customers"], "id"), json!(["acme"]), "{q}");
    }
    assert_eq!(
        desk.get("/search?q=auth0%7C7")["customers"][0]["id"],
        "auth0:7C7"
    );
    assert_eq!(desk.get("/search?q=nobody")["customers"], json!([]));
    for q in ["%20", secret] {
        assert!(
            !desk
                .admin(400, &format!("GET /search?q={q}"), &Value::Null)
                .to_string()
                .contains(secret)
        );
    }
    assert!(!desk.cluster.logs().contains(secret));

    for (query, expected) in [
        ("sort=name", json!(["globex", "auth0:7C7", "acme"])),
        ("sort=usage", json!(["globex", "acme", "auth0:7C7"])),
        ("sort=quota", json!(["acme", "globex", "auth0:7C7"])),
        ("plan=small&status=active", json!(["acme"])),
    ] {
        let read = |after: &str| desk.get(&format!("/summaries?{query}&limit=1{after}"));
        let pages = std::iter::successors(Some(read("")), |page| {
            let escaped = page["next"]
                .as_str()?
                .bytes()
                .map(|byte| format!("%{byte:02x}"));
            Some(read(&format!("&after={}", String::from_iter(escaped))))
        });
        assert_eq!(
            Value::from_iter(pages.map(|page| page["summaries"][0]["customer"].clone())),
            expected,
            "{query}"
        );
        assert_eq!(read("")["total"], expected.as_array().unwrap().len());
    }

    assert_eq!(desk.get("/me")["role"], "support");
    desk.admin(
        201,
        "POST /signups",
        &json!({ "customer": { "id": "new" }, "license": { "plan": "small" } }),
    );
    desk.admin(200, "PATCH /licenses/new", &json!({ "plan": "large" }));
    desk.admin(
        403,
        "POST /tokens",
        &json!({ "name": "more", "role": "admin", "lifetime_ms": 60_000 }),
    );
    desk.admin(
        403,
        "POST /tokens",
        &json!({ "name": "more", "role": "support", "lifetime_ms": 60_000 }),
    );
    let other = desk
        .cluster
        .done("token create --name other --role support --reason test");
    desk.admin(
        403,
        &format!("POST /tokens/{}/revoke", text(&other["id"])),
        &json!({}),
    );
    // A route that the role may use complains about the missing body instead.
    let own = [
        "customers",
        "licenses",
        "signups",
        "keys",
        "seats",
        "portal-sessions",
        "search",
        "explain",
        "tokens",
        "changes",
        "limits",
    ];
    for (path, item) in desk.get("/openapi.json")["paths"].as_object().unwrap() {
        let path = path.replace("/admin/v1", "").replace(['{', '}'], "");
        let is_own = own.contains(&path.split('/').nth(1).unwrap()) && !path.contains("statements");
        for method in item
            .as_object()
            .unwrap()
            .keys()
            .filter(|method| *method != "get")
        {
            desk.admin(
                if is_own { 400 } else { 403 },
                &format!("{} {path}", method.to_uppercase()),
                &json!([]),
            );
        }
    }
}
