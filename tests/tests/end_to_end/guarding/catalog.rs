//! The commands that manage the licensing model, against `tollgate dev`.

use super::setup::start_dev;
use crate::process::{Exit, run, until};
use serde_json::{Value, json};
use std::fs;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};
use tollgate_core::base::time::LedgerTime;

const PLANS: &str = r#"
[[meter]]
id = "tokens"
[[plan]]
id = "pro"
scopes = ["read", "write"]
features = { export = true }
limit = [{ name = "daily", quota = 1e3, window = "day", overage = "throttle", throttle_rate = "1/s" }]
[[customer]]
id = "auth0|123"
[[license]]
id = "pro-1"
customer = "auth0|123"
plan = "pro"
expires = 2127-12-31T00:00:00Z
"#;

const ROUTES: &str = r#"
[[route]]
id = "chat"
match = "POST /v1/chat"
scopes = ["write"]
reserve = { tokens = 4000 }
"#;

fn admin(dir: &Path, words: &str) -> Value {
    let words: Vec<_> = words.split(' ').chain(["--output", "json"]).collect();
    run(dir, &words, &[]).json(Exit::Ok)
}

/// What `apply --dry-run` prints for a file, on both streams.
fn dry_run(dir: &Path, file: &str) -> String {
    fs::write(dir.join("try.toml"), file).unwrap();
    let said = run(dir, &["apply", "-f", "try.toml", "--dry-run"], &[]);
    assert_eq!(said.exit(), Exit::Ok, "{said}");
    said.out() + &said.err()
}

#[test]
fn the_licensing_model_is_applied_compared_exported_and_reloaded() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    fs::write(dir.join("catalog.toml"), format!("{ROUTES}{PLANS}")).unwrap();
    let (dev, _) = start_dev(dir, &["--catalog", "catalog.toml", "--output", "json"]);

    let create = "key create --license pro-1 --reason test";
    let restricted = format!(
        "{create} --scopes read --expires 90d --allow-ip 203.0.113.7/24 --idempotency-key once"
    );
    let key = admin(dir, &restricted);
    assert_eq!(admin(dir, &restricted)["key"], key["key"]);
    let listed = admin(dir, "key list --customer auth0|123");
    let listed = listed
        .as_array()
        .unwrap()
        .iter()
        .find(|it| it["id"] == key["key"])
        .unwrap();
    assert_eq!(listed["terms"]["scopes"], json!(["read"]));
    assert_eq!(listed["terms"]["allow_ip"], json!(["203.0.113.0/24"]));
    let created = listed["secrets"][0]["valid_from_ms"].as_u64().unwrap();
    assert_eq!(listed["terms"]["expires"], created + 90 * 86_400_000);
    for (option, problem) in [
        ("--scopes wirte", "did you mean \"write\""),
        ("--expires 90", "needs its unit"),
        ("--expires 2001-01-01", "a time in the future"),
        ("--allow-ip office", "allow_ip[0]"),
    ] {
        let words = format!("{create} {option}");
        run(dir, &Vec::from_iter(words.split(' ')), &[]).fails(Exit::Usage, &[problem]);
    }

    let exported = run(dir, &["export"], &[]).out();
    let said = dry_run(dir, &exported);
    assert!(said.contains("\n0 records would change"), "{said}");
    run(dir, &["apply", "-f", "try.toml"], &[]).fails(Exit::Usage, &["--reason"]);

    let features: String = (0..400)
        .map(|at| format!(", feature-{at} = true"))
        .collect();
    let edited = PLANS
        .replace("export = true", &format!("export = false{features}"))
        .replace("1/s", "2/s");
    let said = dry_run(
        dir,
        &format!("route = []\n{edited}override = [{{ limit = 'daily', quota = 5 }}]"),
    );
    for line in [
        "features.export: true → false",
        "daily.throttle_rate: 1/s → 2/s",
        "+ override[daily]: quota 5",
        "- route/chat: ",
        "= 2 records unchanged",
    ] {
        assert!(said.contains(line), "{line} in {said}");
    }
    let said = dry_run(
        dir,
        "plan = [{ id = 'p', limit = [{ name = 'a', rate = '200/min' }] }]",
    );
    assert!(
        said.contains("add burst = 200, or replace the rate"),
        "{said}"
    );

    // The file of `dev` is the whole route table.
    fs::write(dir.join("catalog.toml"), PLANS).unwrap();
    until("the routes to be removed", || {
        admin(dir, "export").get("route").is_none().then_some(())
    });

    // The leader's regular tick comes only once a minute.
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let end = LedgerTime((now.as_secs() + 8) * 1000);
    let ending = format!("{PLANS}override = [{{ limit = 'daily', quota = 5, until = {end} }}]");
    fs::write(dir.join("ending.toml"), ending).unwrap();
    let applied = admin(dir, "apply -f ending.toml --reason test");
    let again = until("the end of the override", || {
        let again = admin(dir, "apply -f ending.toml --dry-run");
        (again["revision"] != applied["revision"]).then_some(again)
    });
    assert_eq!(again["changed"], 0);
    dev.stop();
}

#[test]
fn a_dry_run_reads_values_as_people_type_them() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    fs::write(dir.join("catalog.toml"), PLANS).unwrap();
    let (dev, _) = start_dev(dir, &["--catalog", "catalog.toml", "--output", "json"]);
    let said = dry_run(
        dir,
        r#"
        customer = [{ id = "auth0|456" }, { id = "o'brien@example.com" }, { id = "müller" }]
        [[plan]]
        id = "free"
        limit = [
            { name = "daily", quota = 1e6, window = "day" },
            { name = "pace", rate = "100/minute", burst = 5 },
        ]
        "#,
    );
    for part in [
        "customer/auth0:7C456",
        "customer/o:27brien@example.com",
        "customer/m:C3:BCller",
        "1000000",
        "100/min",
    ] {
        assert!(said.contains(part), "{part} in {said}");
    }
    dev.stop();
}

#[test]
fn an_imported_openapi_document_applies_as_it_is() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let document = "openapi: 3.0.3
servers: [ { url: 'https://api.example.com/v2' } ]
security: [ { oauth: [ 'pets:read' ] } ]
paths:
  /pets/{petId}:
    get: { operationId: getPet }
  /status:
    get: { security: [] }
";
    fs::write(dir.join("api.yaml"), document).unwrap();
    let imported = run(dir, &["import", "openapi", "api.yaml"], &[]);
    assert_eq!(imported.exit(), Exit::Ok, "{imported}");
    fs::write(dir.join("routes.toml"), imported.out()).unwrap();
    run(dir, &["import", "openapi", "routes.toml"], &[]).fails(Exit::Usage, &["routes.toml: "]);

    fs::write(dir.join("catalog.toml"), PLANS).unwrap();
    let (dev, _) = start_dev(dir, &["--catalog", "catalog.toml", "--output", "json"]);
    admin(dir, "apply -f routes.toml --reason test");
    assert_eq!(
        admin(dir, "export")["route"],
        json!([
            { "id": "get-v2-status", "match": "GET /v2/status", "public": true },
            { "id": "getPet", "match": "GET /v2/pets/{petId}", "scopes": ["pets:read"] },
        ])
    );
    dev.stop();
}
