//! Tests what cluster version 4 adds to the admin API's controls, in a cluster that is upgraded to it.

use super::catalog;
use super::cluster::{Cluster, eventually};
use super::members::at_leader;
use super::versions::upgrade;
use serde_json::{Value, json};
use tollgate_core::protocol::version::CLUSTER_VERSION_3;

async fn add_credit(cluster: &Cluster) -> (u16, Value) {
    let body = json!({ "license": "acme-free", "meter": "requests", "units": 500 });
    at_leader(cluster, "order-7", "/admin/v1/credits", body).await
}

/// Begins a backup at node 1, and returns its name in the audit log.
async fn begin_backup(cluster: &Cluster) -> String {
    let (status, begun) = cluster
        .ask(1, "root", "POST", "/admin/v1/backups", &[], None)
        .await;
    assert_eq!(status, 201, "{begun}");
    format!("backup/{}", begun["id"].as_str().unwrap())
}

async fn audited_backups(cluster: &Cluster) -> Vec<String> {
    let audit = cluster.get("/admin/v1/audit").await;
    let entries = audit["entries"].as_array().unwrap().iter();
    let names = entries
        .filter(|it| it["principal"] == "root")
        .filter_map(|it| it["resource"].as_str());
    names
        .filter(|it| it.starts_with("backup/"))
        .map(str::to_owned)
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upgraded_cluster_keeps_its_keys_and_audits_a_backup_without_a_majority() {
    let mut cluster = Cluster::prepared();
    for node in 1..=3 {
        cluster
            .start_old_node(node, CLUSTER_VERSION_3)
            .await
            .unwrap();
    }
    cluster.settled().await;
    let file = json!({ "file": catalog(10) });
    assert_eq!(
        at_leader(&cluster, "file", "/admin/v1/apply", file).await.0,
        200
    );
    let first = add_credit(&cluster).await;
    assert_eq!(first.0, 201, "{first:?}");
    // Version 3 cannot audit a backup, and still gives one.
    begin_backup(&cluster).await;
    for node in 1..=3 {
        cluster.stop_node(node).await;
        cluster.start_node(node).await.unwrap();
        cluster.settled().await;
    }
    assert_eq!(upgrade(&cluster, "up").await.1["changed"], 1);
    assert_eq!(add_credit(&cluster).await, first);

    let policy = json!({ "kinds": ["licenses"], "reason": "a test" })
        .to_string()
        .into_bytes();
    eventually("the policy is set", || async {
        let (path, body) = ("/admin/v1/approval-policy", Some(policy.clone()));
        cluster.ask(1, "root", "PUT", path, &[], body).await.0 == 200
    })
    .await;
    let file = json!({ "file": { "customer": [{ "id": "acme", "billing_day": 9 }] } });
    let dry_run = "/admin/v1/apply/step?dry_run=true";
    let (_, tried) = at_leader(&cluster, "try", dry_run, file.clone()).await;
    assert_eq!(tried["needs_approval"], true, "{tried}");
    assert_eq!(
        at_leader(&cluster, "day", "/admin/v1/apply", file).await.0,
        202
    );

    for node in [2, 3] {
        cluster.stop_node(node).await;
    }
    let backup = begin_backup(&cluster).await;
    cluster.start_node(2).await.unwrap();
    eventually("the backup is in the audit log", || async {
        audited_backups(&cluster).await == [backup.as_str()]
    })
    .await;
    cluster.stop().await;
}
