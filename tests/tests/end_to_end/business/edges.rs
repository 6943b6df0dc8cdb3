//! Tests that usage from an outage is booked in the hour in which it happened, and that the admin API
//! shows the edges and their traffic.

use crate::cluster::Cluster;
use crate::process::{Exit, until};
use crate::{ask, check, credential_under, usage};
use serde_json::{Value, json};
use std::time::{SystemTime, UNIX_EPOCH};
use tollgate::admin_client::AdminClient;
use tollgate::args::Admin;
use tollgate_core::base::time::LedgerTime;
use tollgate_core::model::account::Name;
use tollgate_edge::internals::Journal;

const HOUR: u64 = 3600;

const CATALOG: &str = r#"
    [[plan]]
    id = "large"
    limit = [{ name = "calls", meter = "requests", per = "customer", quota = 100000, window = "open" }]
    [[customer]]
    id = "acme"
    [[license]]
    id = "acme-starter"
    customer = "acme"
    plan = "large"
"#;

/// True if the edge's journal has a line of this many units that no node has acknowledged.
fn journal_has(cluster: &Cluster, units: u64) -> bool {
    // The edge has locked the original.
    let copy = cluster.dir().join("copy.journal");
    std::fs::copy(cluster.dir().join("data/edge-a.journal"), &copy).unwrap();
    let name = |text| Name::new(text).unwrap();
    let journal = Journal::open(&copy, &name("demo"), &name("a")).unwrap();
    let kept = journal.kept();
    let sealed = kept.reports.iter().flat_map(|report| &report.usage);
    let open = kept.checkpoint.iter().flat_map(|kept| &kept.usage);
    let mut lines = sealed.chain(open.map(|(_, line)| line));
    lines.any(|line| line.units == units)
}

/// Reads from the admin API of the first node. Returns `None` if it cannot answer now.
fn read(cluster: &Cluster, path: &str) -> Option<Value> {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let args = Admin {
        addr: vec![cluster.admin_address(1)],
        tls_dir: cluster.dir().join("tls"),
        admin: "admin".to_owned(),
    };
    runtime.block_on(async { AdminClient::new(&args).unwrap().get(path).await.ok() })
}

#[test]
fn usage_keeps_its_hour_through_an_outage_and_a_crash_of_the_edge() {
    let mut cluster = Cluster::elsewhere();
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let hour = now.as_secs() / HOUR + 1;
    // Five minutes past the next full hour, whenever the test runs.
    cluster.clocks_ahead = hour * HOUR + 300 - now.as_secs();
    cluster.start_nodes();
    let credential = &credential_under(&cluster, CATALOG);
    cluster.start_edge();
    until("a unit", || {
        (check(&cluster, credential)["allowed"] == true).then_some(())
    });
    usage(&cluster, |usage| usage[0]["units"] == 1);

    cluster.stop_nodes();
    let report = format!(r#"{{"credential":"{credential}","cost":5}}"#);
    assert_eq!(ask(&cluster, "/v1/report", &report)["allowed"], true);
    until("the usage to be in the journal", || {
        journal_has(&cluster, 5).then_some(())
    });
    cluster.lose_edge();
    cluster.clocks_ahead += 14 * HOUR;
    cluster.start_nodes();
    // A change makes sure that the ledger has reached the later time before the report arrives.
    until("a change", || {
        let words = [
            "key",
            "create",
            "--license",
            "acme-starter",
            "--reason",
            "a test",
        ];
        (cluster.admin(&words).exit() == Exit::Ok).then_some(())
    });
    cluster.start_edge();
    usage(&cluster, |usage| usage[0]["units"] == 6);

    let [from, to] = [hour, hour + 1].map(|hour| LedgerTime(hour * HOUR * 1000).to_string());
    until("all units in the hour before the outage", || {
        let booked = cluster.admin(&["usage", "--from", &from, "--to", &to]);
        (booked.json(Exit::Ok)[0]["units"] == 6).then_some(())
    });
}

#[test]
fn the_admin_api_shows_the_edges_and_their_checks() {
    let mut cluster = Cluster::elsewhere();
    cluster.start_nodes();
    let credential = &credential_under(&cluster, CATALOG);
    cluster.start_edge();
    let mut answered = 0;
    let traffic = until("allowed and refused checks", || {
        answered += u64::from(check(&cluster, credential)["allowed"] == true);
        check(&cluster, "not-a-key");
        let traffic = read(&cluster, "/admin/v1/traffic")?;
        let sum = |pointer| {
            let steps = traffic["steps"].as_array().unwrap().iter();
            let counts = steps.filter_map(|step| step.pointer(pointer)?.as_u64());
            counts.sum::<u64>()
        };
        let (allowed, invalid) = (
            sum("/allowed"),
            sum("/refused_by_reason/credential_invalid"),
        );
        assert!(
            allowed <= answered && invalid <= sum("/refused"),
            "{traffic}"
        );
        (allowed > 0 && invalid > 0).then_some(traffic)
    });
    assert_eq!(traffic["step_ms"], 10_000);
    assert_eq!(traffic["steps"].as_array().unwrap().len(), 360);

    let listed_as = |cluster: &Cluster, expected: Value| {
        until("the edge's state in the list", || {
            let list = read(cluster, "/admin/v1/edges")?;
            let edge = &list["edges"][0];
            let has_reported = edge["last_report_ms"].is_u64();
            let shown = json!([
                edge["name"],
                edge["connected"],
                edge["protocol"],
                has_reported
            ]);
            (shown == expected).then_some(())
        });
    };
    listed_as(&cluster, json!(["a", true, 5, true]));
    // It closes its session, which is then no longer listed.
    cluster.stop_edge();
    listed_as(&cluster, json!([null, null, null, false]));
}
