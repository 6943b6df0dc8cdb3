//! Limits per address at the real binary: a budget that is full, and buckets after a restart and a restore.

use crate::cluster::Cluster;
use crate::process::{Exit, get, until};
use crate::repeats::when_available;
use crate::{ask, credential_under};
use serde_json::{Value, json};
use std::net::Ipv4Addr;

/// Starts a cluster whose customer has one limit per address, and returns a credential.
fn start(cluster: &mut Cluster, limit: &str) -> String {
    cluster.start_nodes();
    let catalog = format!(
        r#"
        customer = [{{ id = "acme" }}]
        license = [{{ id = "acme-starter", customer = "acme", plan = "public" }}]
        plan = [{{ id = "public", limit = [{{ name = "each", per = "ip", {limit} }}] }}]
        "#
    );
    let credential = credential_under(cluster, &catalog);
    cluster.start_edge();
    credential
}

fn check(cluster: &Cluster, credential: &str, address: u32) -> Value {
    let address = Ipv4Addr::from_bits(0x0b00_0000 + address);
    let body = json!({"credential": credential, "client_ip": address});
    ask(cluster, "/v1/check", &body.to_string())
}

/// Checks until one is refused, and returns how many were allowed.
fn use_up(cluster: &Cluster, credential: &str, address: u32) -> usize {
    let decision = || when_available("a decision", || check(cluster, credential, address));
    (std::iter::repeat_with(decision).take_while(|it| it["allowed"] == true)).count()
}

#[test]
fn a_full_budget_raises_an_alarm_and_makes_only_new_addresses_unavailable() {
    /// Half of a MiB has room for this many accounts.
    const ROOM: u32 = 874;
    let mut cluster = Cluster::elsewhere();
    cluster.add_to_node_files("[subjects]\nquotas_mib = 1");
    let credential = &start(&mut cluster, r#"quota = 3, window = "open""#);
    let edge = &cluster;
    std::thread::scope(|scope| {
        for first in 0..16 {
            scope.spawn(move || {
                for address in (first..ROOM).step_by(16) {
                    let answer = when_available("a decision", || check(edge, credential, address));
                    assert_eq!(answer["reason"], "ok", "{address}");
                }
            });
        }
    });
    assert_eq!(check(&cluster, credential, ROOM)["reason"], "unavailable");
    assert_eq!(use_up(&cluster, credential, 0), 2);
    until("the alarm", || {
        let (_, page) = get(&cluster.metrics_address(1), "/metrics")?;
        let lines = [
            r#"tollgate_alarms_total{kind="subject_memory"} 1"#,
            r#"tollgate_subject_memory_used_percent{budget="quotas"} 100"#,
        ];
        lines.iter().all(|line| page.contains(line)).then_some(())
    });
    assert!(cluster.logs().contains("Raise `quotas_mib`"));
}

#[test]
fn buckets_keep_their_levels_through_a_rolling_restart_and_are_full_after_a_restore() {
    let mut cluster = Cluster::elsewhere();
    let credential = &start(&mut cluster, r#"rate = "3/h", burst = 3"#);
    assert_eq!(use_up(&cluster, credential, 0), 3);
    cluster.done("backup save all.backup");
    (1..=3).for_each(|node| cluster.restart_oldest_node(node));
    assert_eq!(use_up(&cluster, credential, 0), 0);

    (1..=3).for_each(|_| cluster.lose_node());
    for node in 1..=3 {
        std::fs::remove_dir_all(cluster.dir().join(format!("data/node-{node}"))).unwrap();
        let restore = format!("backup restore all.backup --config node{node}.toml --output json");
        cluster.command(&restore).json(Exit::Ok);
    }
    cluster.start_nodes();
    assert_eq!(use_up(&cluster, credential, 1), 3);
}
