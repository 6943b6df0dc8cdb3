//! Tests what a crash, a graceful stop and a lowered quota cost a customer.

use crate::cluster::Cluster;
use crate::guarding::setup::{address, greeting, start_dev};
use crate::process::{Exit, get, post, run, until};
use crate::quota::{allow, reason};
use crate::repeats::when_available;
use crate::{check, credential_under, usage};
use serde_json::{Value, json};

/// A rate that gains nothing while a test runs. On a busy machine an answer can come too late and lose
/// its token, so these tests ask for only part of the burst. The core's tests count exactly.
const SLOW_RATE: &str = r#"rate = "10/h", burst = 10"#;

/// A catalog in which `acme` has one limit.
fn catalog(limit: &str) -> String {
    format!(
        r#"
        customer = [{{ id = "acme" }}]
        license = [{{ id = "acme-starter", customer = "acme", plan = "plan" }}]
        plan = [{{ id = "plan", limit = [{{ name = "calls", {limit} }}] }}]
        "#
    )
}

/// Starts three nodes and an edge, and returns them with a credential under this limit.
fn start(limit: &str) -> (Cluster, String) {
    let mut cluster = Cluster::elsewhere();
    cluster.start_nodes();
    let credential = credential_under(&cluster, &catalog(limit));
    cluster.start_edge();
    (cluster, credential)
}

fn account(cluster: &Cluster) -> Value {
    cluster.admin(&["accounts"]).json(Exit::Ok)[0].take()
}

/// Waits for `count` admitted checks. A refusal is retried, because units may be on their way back.
fn admit(cluster: &Cluster, credential: &str, count: u64) {
    for number in 1..=count {
        until(&format!("check {number} of {count} to be admitted"), || {
            (check(cluster, credential)["allowed"] == true).then_some(())
        });
    }
}

/// Makes pairs of checks until the edge holds more units than it has used, and kills the edge once they
/// are reported. Returns the number of checks, which is two unless they came too slowly to lease ahead.
fn crash_after_a_few_checks(cluster: &mut Cluster, credential: &str) -> u64 {
    let mut used = 0;
    until("the edge to hold units", || {
        allow(cluster, credential, 2);
        used += 2;
        usage(cluster, |usage| usage[0]["units"] == used);
        (account(cluster)["out"] != 0).then_some(())
    });
    cluster.lose_edge();
    cluster.start_edge();
    used
}

#[test]
fn a_crash_costs_at_most_five_percent_which_one_command_gives_back() {
    let (mut cluster, credential) = start(r#"quota = 100, window = "open""#);
    let used = crash_after_a_few_checks(&mut cluster, &credential);
    let lost = until("the issuer to find the lost units", || {
        let rows = cluster.admin(&["accounts", "--lost"]).json(Exit::Ok);
        let lost = rows[0]["lost"].as_u64();
        lost.filter(|lost| rows[0]["out"] == *lost)
    });
    assert!(lost <= 5, "{lost} of 100 units are lost");
    until("the metric", || {
        let (_, page) = get(&cluster.metrics_address(1), "/metrics")?;
        let series = format!("\ntollgate_lost_units {lost}\n");
        page.contains(&series).then_some(())
    });
    let table = cluster.admin_for_people(&["accounts"]).out();
    assert!(table.to_lowercase().contains("lost"), "{table}");
    admit(&cluster, &credential, 100 - used - lost);
    assert_eq!(reason(&cluster, &credential), "quota_exceeded");
    until("a refusal that promises no units back", || {
        let answer = check(&cluster, &credential);
        (answer["reason"] == "quota_exceeded" && answer["retry_after_ms"].is_null()).then_some(())
    });

    let write_off = || {
        let words = ["write-off", "--lost", "--reason", "a test"];
        let done = cluster.admin(&words).json(Exit::Ok);
        json!([done["accounts"], done["written_off"]])
    };
    assert_eq!(write_off(), json!([1, lost]));
    assert_eq!(write_off(), json!([0, 0]));
    admit(&cluster, &credential, lost);
    assert_eq!(reason(&cluster, &credential), "quota_exceeded");
}

#[test]
fn with_refunds_a_crash_costs_nothing_and_the_audit_log_says_so() {
    let (mut cluster, credential) =
        start(r#"quota = 100, window = "open", after_crash = "refund""#);
    let used = crash_after_a_few_checks(&mut cluster, &credential);
    admit(&cluster, &credential, 100 - used);
    assert_eq!(reason(&cluster, &credential), "quota_exceeded");
    let newest = ["audit", "list", "--limit", "1"];
    let entry = cluster.admin(&newest).json(Exit::Ok)[0].take();
    let found = json!([entry["action"], entry["principal"]]);
    assert_eq!(found, json!(["write_off", "tollgate"]), "{entry}");
    let exported = cluster.admin_for_people(&["export"]).out();
    assert!(exported.contains(r#"after_crash = "refund""#), "{exported}");
}

#[test]
fn a_lowered_quota_takes_leased_units_back() {
    let (cluster, credential) = start(r#"quota = 5000000, window = "open""#);
    allow(&cluster, &credential, 35);
    let lowered = catalog(r#"quota = 10, window = "open""#);
    std::fs::write(cluster.dir().join("lowered.toml"), lowered).unwrap();
    let apply = ["apply", "-f", "lowered.toml", "--reason", "a test"];
    cluster.admin(&apply).json(Exit::Ok);
    until("all leased units to be back", || {
        (account(&cluster)["out"] == 0).then_some(())
    });
    assert_eq!(reason(&cluster, &credential), "quota_exceeded");
    let recalls = (1..=3).filter_map(|node| get(&cluster.metrics_address(node), "/metrics"));
    let mut pages = recalls.map(|(_, page)| page);
    assert!(
        pages.any(|page| !page.contains("\ntollgate_issuer_recalls_total 0\n")),
        "the units came back only because they were idle"
    );
}

#[test]
fn with_refunds_a_rate_has_its_burst_after_a_crash_of_the_nodes() {
    let mut cluster = Cluster::elsewhere();
    cluster.start_nodes();
    let limit = format!(r#"{SLOW_RATE}, after_crash = "refund""#);
    let credential = credential_under(&cluster, &catalog(&limit));
    (1..=3).for_each(|_| cluster.lose_node());
    cluster.start_nodes();
    cluster.start_edge();
    admit(&cluster, &credential, 1);
}

#[test]
fn an_edge_that_stops_gracefully_returns_the_tokens_of_its_share() {
    let (mut cluster, credential) = start(SLOW_RATE);
    admit(&cluster, &credential, 1);
    cluster.stop_edge();
    cluster.start_edge();
    admit(&cluster, &credential, 4);
}

#[test]
fn all_nodes_stop_cleanly_at_once_and_a_rate_with_refunds_has_its_burst_afterwards() {
    let (mut cluster, credential) = start(&format!(r#"{SLOW_RATE}, after_crash = "refund""#));
    cluster.stop_edge();
    cluster.stop_nodes_together();
    cluster.start_nodes();
    cluster.start_edge();
    admit(&cluster, &credential, 4);
}

/// With one node, a slot moves exactly once in a restart. With more it can move twice, which costs the burst.
/// `jepsen/tests/suite/rates/restarts.rs` shows that loss, and the guarantees state it.
#[test]
fn a_graceful_restart_keeps_the_burst_through_the_saved_buckets() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("catalog.toml"), catalog(SLOW_RATE)).unwrap();
    let start = || {
        start_dev(
            dir.path(),
            &["--catalog", "catalog.toml", "--output", "json"],
        )
    };
    let (dev, _) = start();
    let create = "key create --license acme-starter --reason test --output json";
    let key = run(dir.path(), &create.split(' ').collect::<Vec<_>>(), &[]).json(Exit::Ok);
    let body = json!({"credential": key["credential"]}).to_string();
    let reason = |printed: &str| {
        let edge = address(&greeting(printed)["http"]);
        let mut answer: Value = when_available("a decision", || {
            serde_json::from_str(&post(&edge, "/v1/check", &body).unwrap().1).unwrap()
        });
        answer["reason"].take()
    };
    dev.stop();

    let (dev, printed) = start();
    for number in 1..=4 {
        // The buckets arrive through the log, a moment after the start.
        until(&format!("check {number} of 4 to be admitted"), || {
            (reason(&printed) == "ok").then_some(())
        });
    }
    dev.stop();

    // Without the file, the rest of the burst is gone.
    std::fs::remove_file(dir.path().join(".tollgate/node/buckets")).unwrap();
    let (_dev, printed) = start();
    assert_eq!(reason(&printed), "rate_limited");
}
