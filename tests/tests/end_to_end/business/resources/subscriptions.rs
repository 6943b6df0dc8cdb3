//! The life of a subscription: its own seats, scheduled changes, and what its callers are told.

use super::Dev;
use crate::process::{Exit, Said, post, until};
use crate::repeats::when_available;
use serde_json::{Value, json};
use std::time::{SystemTime, UNIX_EPOCH};
use tollgate_core::base::time::LedgerTime;

pub(super) const CATALOG: &str = r#"
[[plan]]
id = "small"
limit = [{ name = "calls", quota = 100, window = "billing_period" }]

[[plan]]
id = "team"
seats = 3
limit = [{ name = "calls", quota = 1000, window = "billing_period" }]

[[customer]]
id = "brill"

[[license]]
id = "brill"
customer = "brill"
plan = "team"
"#;

pub(super) fn apply(dev: &Dev, catalog: &str) -> Said {
    std::fs::write(dev.dir.path().join("brill.toml"), catalog).unwrap();
    dev.change("apply|-f|brill.toml")
}

fn update(dev: &Dev, options: &str) -> Said {
    dev.change(&format!(
        "license|update|brill|{}",
        options.replace(' ', "|")
    ))
}

/// A cluster with the catalog, in which the license has these further fields, and a key.
fn start(fields: &str) -> (Dev, Value) {
    let dev = Dev::start();
    apply(&dev, &format!("{CATALOG}{fields}")).json(Exit::Ok);
    let mut key = dev.change("key|create|--license|brill").json(Exit::Ok);
    (dev, key["credential"].take())
}

fn check(dev: &Dev, request: &Value) -> Value {
    when_available("a decision", || {
        let (_, answer) = post(&dev.edge, "/v1/check", &request.to_string()).unwrap();
        serde_json::from_str(&answer).unwrap()
    })
}

#[test]
fn a_license_has_its_own_seats_until_a_scheduled_downgrade() {
    let (dev, key) = start("seats = 7");
    let seated = || {
        let requests = (0..9).map(|user| json!({ "credential": key, "user": format!("u{user}") }));
        requests
            .filter(|request| check(&dev, request)["allowed"] == true)
            .count()
    };
    assert_eq!(seated(), 7);

    let license = update(&dev, "--plan small --unset seats --at period-end").json(Exit::Ok);
    assert_eq!(license["plan"], "team");
    let shown = dev.run("license|show|brill").out();
    assert!(
        shown.contains("-01T00:00:00Z: plan small, the plan's seats"),
        "{shown}"
    );
    let export = dev.run("export").out();
    assert!(export.contains("[license.scheduled]"), "{export}");
    for file in [export, format!("{CATALOG}seats = 7")] {
        assert_eq!(apply(&dev, &file).json(Exit::Ok)["changed"], 0);
    }
    let more = update(&dev, "--seats 8 --status past_due").json(Exit::Ok);
    assert_eq!(more["scheduled"], license["scheduled"]);
    until("the eighth seat", || (seated() == 8).then_some(()));
    assert!(update(&dev, "--cancel-scheduled").json(Exit::Ok)["scheduled"].is_null());

    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let soon = LedgerTime((now.as_secs() + 10) * 1000);
    let license = update(&dev, &format!("--plan small --seats 2 --at {soon}")).json(Exit::Ok);
    let event = until("the event", || {
        let events = dev.api.get("/events");
        let mut events = events["events"].as_array()?.iter();
        events
            .find(|event| event["type"] == "plan_changed")
            .cloned()
    });
    assert_eq!(event["effective_ms"], license["scheduled"]["at"]);
    assert_eq!(dev.api.get("/licenses/brill")["plan"], "small");
    until("two seats", || (seated() == 2).then_some(()));
}

#[test]
fn a_change_that_cannot_be_scheduled_is_explained() {
    let (dev, _) = start("");
    for (options, words) in [
        ("--plan smal --at period-end", "did you mean"),
        (
            "--plan small --plan-version 9 --at period-end",
            "plan_version",
        ),
        ("--plan small --at never", "period-end, a date"),
        ("--plan small --at 2020-01-01", "in the future"),
        ("--at period-end", "a plan or seats"),
        (
            "--seats 2 --on-switch reset --at period-end",
            "only to a new plan",
        ),
        ("--seats 2 --unset seats --at period-end", "either set"),
        ("--unset expires --at period-end", "cannot be scheduled"),
        ("--status cancelled --at period-end", "cannot be used with"),
        ("--seats 0", "seats"),
    ] {
        update(&dev, options).fails(Exit::Usage, &[words]);
    }
}

#[test]
fn a_change_of_plan_warns_of_what_would_undo_it() {
    let own = "override = [{ limit = 'calls', quota = 500 }]";
    let (dev, _) = start(own);
    let warns = |said: Said, words: &str| {
        said.json(Exit::Ok);
        assert!(said.err().contains(words), "{said}");
    };
    let lower = "license[brill]: its override of calls gives less than plan";
    for harmless in ["--status trialing", "--plan small"] {
        assert!(update(&dev, harmless).json(Exit::Ok)["warnings"].is_null());
    }
    warns(
        dev.change(
            "plan|update|small|--limit|name = 'calls', quota = 600, window = 'billing_period'",
        ),
        lower,
    );
    warns(update(&dev, "--plan team --at period-end"), lower);
    warns(update(&dev, "--plan team"), lower);
    warns(
        update(&dev, "--plan small"),
        "still scheduled to move to plan team",
    );
    let stale = apply(&dev, &format!("{CATALOG}{own}"));
    assert!(stale.err().contains(lower), "{stale}");
    warns(stale, "from plan small back to team");
}

#[test]
fn a_refusal_says_what_was_needed_and_what_remains() {
    let (dev, key) = start("");
    let cost = |cost: u64| {
        check(
            &dev,
            &json!({ "credential": key, "user": "ann", "cost": cost }),
        )
    };
    assert_eq!(cost(800)["allowed"], true);
    let detail = cost(400)["detail"].to_string();
    let expected = "needs 400 units of `requests`, but the quota `calls` has about 200 left";
    assert!(detail.contains(expected), "{detail}");
}

#[test]
fn a_cancelled_customer_reads_that_under_the_released_reason() {
    let (dev, key) = start("");
    for status in ["cancelled", "suspended"] {
        update(&dev, &format!("--status {status}")).json(Exit::Ok);
        let refusal = until("the edge to name the status", || {
            let answer = check(&dev, &json!({ "credential": key, "user": "ann" }));
            answer["detail"]
                .as_str()?
                .contains(status)
                .then_some(answer)
        });
        assert_eq!(refusal["reason"], "license_suspended");
    }
}
