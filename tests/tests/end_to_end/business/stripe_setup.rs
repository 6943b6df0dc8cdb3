//! What `sink create` says about a Stripe sink, and what happens to a seller who ignores it.

use super::dev::Dev;
use super::receiver::{Receiver, Reply};
use super::stripe::field;
use crate::process::{Exit, post, until, until_within};
use crate::repeats::when_available;
use serde_json::{Map, Value, json};
use std::time::Duration;

const CATALOG: &str = r#"
    customer = [{ id = "elm", metadata = { stripe_customer_id = "cus_elm" } }, { id = "free" }]
    license = [
        { id = "elm", customer = "elm", plan = "small" },
        { id = "free", customer = "free", plan = "free" },
    ]
    [[plan]]
    id = "small"
    limit = [{ name = "calls", quota = 400, window = "billing_period", overage = "bill" }]
    [[plan]]
    id = "big"
    limit = [{ name = "calls", quota = 7000, window = "billing_period", overage = "bill" }]
    [[plan]]
    id = "free"
"#;

/// The meters beside `requests`. A key that uses all of them has 57 records in an hour.
fn meters() -> Vec<String> {
    (0..56).map(|number| format!("m{number}")).collect()
}

fn start() -> Dev {
    let meters = Vec::from_iter(meters().iter().map(|id| format!("{{ id = \"{id}\" }}")));
    let dev = Dev::with_catalog(&format!("meter = [{}]{CATALOG}", meters.join(", ")));
    dev.write("key.txt", "sk_test_1");
    dev
}

fn change(dev: &Dev, line: &str) {
    dev.change(&line.replace(' ', "|")).json(Exit::Ok);
}

/// Creates a sink with these arguments, and returns its receiver and the warnings of the command.
fn connect(dev: &Dev, sink: &str) -> (Receiver, String) {
    let stripe = Receiver::start(|_, _| Reply::With(200, "{}"));
    let url = stripe.url();
    let line = format!("sink create {sink} --format stripe --secret-file key.txt --url {url}");
    let said = dev.change(&line.replace(' ', "|"));
    assert_eq!(said.exit(), Exit::Ok, "{said}");
    (stripe, said.err())
}

fn new_key(dev: &Dev, license: &str) -> Value {
    let key = json!({ "license": license });
    dev.api.expect(201, "POST /keys", &key)["credential"].take()
}

fn call(dev: &Dev, path: &str, body: &Value) {
    let answer = when_available(path, || {
        let (_, answer) = post(&dev.edge, path, &body.to_string()).unwrap();
        answer.parse::<Value>().unwrap()
    });
    assert_eq!(answer["allowed"], true, "{answer}");
}

/// Waits until a license's statement has so many requests, and returns their row.
fn await_requests(dev: &Dev, license: &str, units: u64) -> Value {
    until("the usage on the statement", || {
        let statement = dev.json(&format!("statement --license {license}"), Exit::Ok);
        let mut rows = statement["meters"].as_array()?.iter();
        rows.find(|it| it["meter"] == "requests" && it["units"] == units)
            .cloned()
    })
}

/// Uses units of `elm` with a new key, which the edge looks up under the present plan.
fn spend(dev: &Dev, cost: u64) {
    let check = json!({ "credential": new_key(dev, "elm"), "cost": cost });
    call(dev, "/v1/check", &check);
}

fn received(stripe: &Receiver) -> u64 {
    let requests = stripe.requests();
    let values = requests.iter().map(|it| field(it, "payload[value]"));
    values.map(|it| it.parse::<u64>().unwrap()).sum()
}

fn status(dev: &Dev, sink: &str) -> Value {
    dev.json(&format!("sink get {sink}"), Exit::Ok)["status"].take()
}

#[test]
fn only_the_sink_that_follows_an_upgrade_is_created_without_a_warning() {
    let dev = start();
    let (default, warnings) = connect(&dev, "default");
    for words in ["upgrade", "default --send overage", "--skip-unmapped"] {
        assert!(warnings.contains(words), "{warnings}");
    }
    let (overage, warnings) = connect(&dev, "overage --send overage");
    assert_eq!(warnings, "");
    // No plan bills overage on this meter, so its price needs no tier.
    assert_eq!(connect(&dev, "flat --meters m0 --skip-unmapped").1, "");

    spend(&dev, 650);
    await_requests(&dev, "elm", 650);
    change(&dev, "license update elm --plan big");
    spend(&dev, 3000);
    assert_eq!(await_requests(&dev, "elm", 3650)["overage"], 250);
    change(&dev, "usage seal");
    for sink in ["default", "overage"] {
        until("the sink to catch up", || {
            (status(&dev, sink)["pending"] == 0).then_some(())
        });
    }
    assert_eq!([received(&default), received(&overage)], [3650, 250]);
}

#[test]
fn customers_without_a_stripe_id_do_not_hold_up_the_others() {
    let dev = start();
    let (stripe, _) = connect(&dev, "stripe");
    // This makes 10,260 records.
    let all = [meters(), vec!["requests".to_owned()]].concat();
    for _ in 0..180 {
        let key = new_key(&dev, "free");
        for meters in all.chunks(7) {
            let costs: Map<_, _> = meters.iter().map(|it| (it.clone(), json!(1))).collect();
            let report = json!({ "credential": key, "costs": costs });
            call(&dev, "/v1/report", &report);
        }
    }
    await_requests(&dev, "free", 180);
    change(&dev, "usage seal");
    spend(&dev, 700);
    await_requests(&dev, "elm", 700);
    change(&dev, "usage seal");

    until_within(Duration::from_secs(600), "the paid usage", || {
        (received(&stripe) == 700).then_some(())
    });
    let status = until("the sink to catch up", || {
        Some(status(&dev, "stripe")).filter(|it| it["pending"] == 0)
    });
    assert_eq!(status["state"], "active", "{status}");
    let [rejected, skipped] = ["rejected", "skipped"].map(|it| status[it].as_u64().unwrap());
    assert!((10_000..10_030).contains(&rejected), "{status}");
    assert!(rejected + skipped >= 10_260, "{status}");
    assert!(dev.process.said().contains("without a Stripe id"));
}
