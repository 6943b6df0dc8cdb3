//! Sign-ups and the commands for customers, licenses and plans.

use super::Dev;
use crate::process::{Exit, post, until};
use serde_json::{Value, json};

fn wait_until_allowed(dev: &Dev, credential: &Value) {
    let check = json!({ "credential": credential, "method": "GET", "path": "/v1/orders/7" });
    until("the key to be accepted", || {
        let (_, answer) = post(&dev.edge, "/v1/check", &check.to_string())?;
        (serde_json::from_str::<Value>(&answer).ok()?["allowed"] == true).then_some(())
    });
}

#[test]
fn a_customer_signs_up_calls_the_api_and_changes_plans() {
    let dev = Dev::start();
    let limit = r#"name = "monthly", quota = 1000, window = "month""#;
    dev.change(&format!(
        "plan|create|team|--limit|{limit}|--features|export = true"
    ))
    .json(Exit::Ok);

    let signup = "signup|initech|--plan|team|--name|Initech Müller|--metadata|crm=4=2|--key-name|production|\
                  --reason|a test|--idempotency-key|once|--output|json";
    let first = dev.run(signup).json(Exit::Ok);
    assert_eq!(
        (&first["license"]["id"], &first["key"]["name"]),
        (&json!("initech"), &json!("production"))
    );
    wait_until_allowed(&dev, &first["credential"]);
    let repeat = dev.run(signup).json(Exit::Ok);
    assert_eq!(
        (&repeat["key"]["id"], &repeat["credential"]),
        (&first["key"]["id"], &Value::Null)
    );
    dev.change("signup|initech|--plan|team")
        .fails(Exit::Conflict, &["customer initech exists already"]);

    // Nothing is left of a sign-up whose last part is invalid.
    let wrong = json!({ "customer": { "id": "hooli" }, "license": { "plan": "team" }, "key": { "scopes": ["x"] } });
    dev.api.expect(422, "POST /signups", &wrong);
    dev.run("customer|get|hooli")
        .fails(Exit::NotFound, &["there is no customer hooli"]);

    let customer = dev
        .change("customer|update|initech|--time-zone|Europe/Berlin|--metadata|tier=gold")
        .json(Exit::Ok);
    assert_eq!(customer["name"], "Initech Müller");
    assert_eq!(
        customer["metadata"],
        json!({ "crm": "4=2", "tier": "gold" })
    );
    let found = dev
        .run("customer|list|--search|MÜLL|--output|json")
        .json(Exit::Ok);
    assert_eq!(found, json!([customer]));

    let plan = dev.change("plan|update|team|--seats|5").json(Exit::Ok);
    assert_eq!(
        (&plan["version"], &plan["terms"]["features"]),
        (&json!(2), &json!({ "export": true }))
    );
    let shown = dev.run("plan|get|team").out();
    assert!(shown.contains("quota = 1000"), "{shown}");
    dev.change("license|update|initech|--plan-version|2|--expires|2099-01-01")
        .json(Exit::Ok);
    let license = dev
        .change("license|update|initech|--plan|pro|--unset|expires")
        .json(Exit::Ok);
    assert_eq!(
        (&license["plan"], &license["version"], &license["terms"]),
        (&json!("pro"), &Value::Null, &json!({}))
    );

    let exported = dev.run("export").out();
    for line in [
        "name = \"Initech Müller\"",
        "tier = \"gold\"",
        "name = \"production\"",
    ] {
        assert!(exported.contains(line), "{line} in {exported}");
    }
    let file = dev.dir.path().join("all.toml");
    std::fs::write(&file, &exported).unwrap();
    assert_eq!(dev.change("apply|-f|all.toml").json(Exit::Ok)["changed"], 0);
    std::fs::write(&file, exported.replace("gold", "silver")).unwrap();
    let diff = dev.run("apply|-f|all.toml|--dry-run").out();
    assert!(diff.contains("metadata.tier: gold → silver"), "{diff}");
}
