//! A statement has what finance needs to price it, and to join it to other records.

use super::dev::Dev;
use crate::process::{Exit, post, until};
use crate::seller::{DECEMBER, JANUARY, Seller};
use serde_json::{Value, json};

const CATALOG: &str = r#"
plan = [{ id = "team", seats = 3 }]
license = [
  { id = "maple|1", customer = "auth0|64f1c2", plan = "team" },
  { id = "pine", customer = "pine", plan = "team" },
]

[[customer]]
id = "auth0|64f1c2"
name = '=Maple, "Inc."'
metadata = { stripe_customer = "cus_1", email = "@maple", plan = "gold", note = "private" }

[[customer]]
id = "pine"
"#;

const HEADER: &str = "customer,license,period,statement_status,kind,from,to,plan,plan_version,status,\
                      seats,meter,units,included,credits,grace,overage,adjusts,reason,\
                      customer_name,customer_external_id,license_external_id,seats_bought";

/// Some fields of each object in a list.
fn fields(list: &Value, names: &[&str]) -> Value {
    let row = |it: &Value| names.iter().map(|name| it[name].clone()).collect::<Value>();
    list.as_array().unwrap().iter().map(row).collect()
}

#[test]
fn the_file_has_original_ids_names_and_chosen_metadata() {
    let dev = Dev::with_catalog(CATALOG);
    let close = "POST /licenses/maple%7C1/statements/current/close";
    let closed = dev.api.expect(200, close, &json!({}));
    assert_eq!(closed["customer_name"], "=Maple, \"Inc.\"");
    let period = closed["period"].as_str().unwrap();
    let list = format!("statement list --period {period} --include-empty");

    let chosen = format!("{list} --metadata stripe_customer,email,plan");
    let file = dev.text(&format!("{chosen} --output csv"));
    let lines: Vec<&str> = file.lines().collect();
    let added = "metadata_stripe_customer,metadata_email,metadata_plan";
    assert_eq!(lines[0], format!("{HEADER},{added}"));
    assert!(lines[1].starts_with("auth0:7C64f1c2,maple:7C1,"), "{file}");
    let end = r#","'=Maple, ""Inc.""",auth0|64f1c2,maple|1,3,cus_1,'@maple,gold"#;
    assert!(lines[1].ends_with(end), "{file}");
    assert!(lines[2].ends_with(",,pine,pine,3,,,"), "{file}");

    let names = ["customer_external_id", "license_external_id", "metadata"];
    assert_eq!(
        fields(
            &dev.json(&format!("{list} --metadata email"), Exit::Ok),
            &names
        ),
        json!([
            ["auth0|64f1c2", "maple|1", { "email": "@maple" }],
            ["pine", "pine", { "email": null }],
        ])
    );
    assert!(!dev.json(&list, Exit::Ok).to_string().contains("cus_1"));
    let misspelled = dev.run(&format!("{list} --metadata emial --output csv"));
    assert!(misspelled.err().contains("`emial`"), "{misspelled}");
    dev.run(&chosen).fails(Exit::Usage, &["--output csv"]);
    dev.api
        .expect(400, "GET /statements?metadata=a,,b", &Value::Null);

    // The name is the present one, and the closed statement stays as it is.
    let rename = json!({ "name": "Maple Ltd" });
    dev.api
        .expect(200, "PATCH /customers/auth0%7C64f1c2", &rename);
    let later = dev
        .api
        .get(&format!("/licenses/maple%7C1/statements/{period}"));
    assert_eq!(later["customer_name"], "Maple Ltd");
    assert_eq!(later["closed"], closed["closed"]);
}

#[test]
fn a_segment_has_the_seats_that_were_bought() {
    let dev = Dev::with_catalog(CATALOG);
    let change = |line: &str| dev.change(line).json(Exit::Ok);
    change("license|update|pine|--seats|9");
    let key = change("key|create|--license|pine");
    let check = json!({ "credential": key["credential"], "user": "anna" }).to_string();
    until("a check that takes a seat", || {
        let (_, answer) = post(&dev.edge, "/v1/check", &check)?;
        (serde_json::from_str::<Value>(&answer).ok()?["allowed"] == true).then_some(())
    });
    let seats = |statement: &Value| fields(&statement["segments"], &["seats", "seats_bought"]);
    until("the seat and the usage on the statement", || {
        let draft = dev.json("statement --license pine", Exit::Ok);
        (seats(&draft) == json!([[1, 9]]) && draft["meters"] != json!([])).then_some(())
    });
    assert!(dev.text("statement --license pine").contains("1 of 9"));

    let closed = change("statement|close|--license|pine|--period|current");
    assert_eq!(seats(&closed), json!([[1, 9]]));
    change("license|update|pine|--seats|12");
    let file = dev.text("statement list --license pine --output csv");
    assert!(file.ends_with(",pine,pine,9\n"), "{file}");
    assert_eq!(dev.json("usage reconcile", Exit::Ok)["agrees"], true);
}

#[test]
fn late_usage_names_the_plan_that_prices_it() {
    let mut seller = Seller::new();
    seller.cluster.start_nodes();
    seller.sign_up(&[("maple", "large", "")]);
    seller.cluster.start_edge();
    seller.spend(&[("maple", 1000)]);
    seller.change("license update maple --plan small --at period-end");
    seller.jump_to(60);
    until("the plan of January", || {
        let present = seller.statement("maple", "current");
        (present["period"] == JANUARY && present["plan"] == "small").then_some(())
    });
    seller.await_edge("maple");
    seller.await_reset_in("maple", 31 * 24);
    seller.change(&format!(
        "statement close --license maple --period {DECEMBER}"
    ));
    let report = json!({ "cost": 500, "time": "2079-12-31T23:50:00Z" });
    seller.request("maple", "/v1/report", report);

    let late = until("the late usage", || {
        let late = seller.statement("maple", JANUARY)["adjustments"].take();
        (late != json!([])).then_some(late)
    });
    assert_eq!(
        fields(
            &late,
            &["kind", "plan", "plan_version", "status", "overage"]
        ),
        json!([["late_usage", "large", 1, "active", 500]])
    );
    let closed = seller.change(&format!(
        "statement close --license maple --period {JANUARY}"
    ));
    assert_eq!(closed["adjustments"], late);
    let list = "statement list --customer maple --output csv";
    let file = seller.cluster.when_available(list).out();
    let row = ",late_usage,,,large,1,active,,requests,500,0,0,0,500,2079-12,";
    assert!(file.contains(row), "{file}");
    assert_eq!(seller.read("usage reconcile")["agrees"], true);
}
