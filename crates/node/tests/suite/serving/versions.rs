//! Tests founding, upgrading and joining a cluster whose nodes support different versions.

use super::catalog;
use super::cluster::{Cluster, eventually, soon};
use super::members::{add, at_leader, remove};
use serde_json::{Value, json};
use tollgate_core::protocol::version::{CLUSTER_VERSION as NEW, CLUSTER_VERSION_FIRST as OLD};

pub(super) async fn upgrade(cluster: &Cluster, once: &str) -> (u16, Value) {
    at_leader(cluster, once, "/admin/v1/cluster/upgrade", json!({})).await
}

/// Checks that an upgrade is refused because of exactly these nodes.
async fn upgrade_is_refused(cluster: &Cluster, too_old: &[u64], unreachable: &[u64]) {
    let (status, problem) = upgrade(cluster, "refused").await;
    assert_eq!(status, 409, "{problem}");
    assert_eq!(problem["too_old"], json!(too_old), "{problem}");
    assert_eq!(problem["unreachable"], json!(unreachable), "{problem}");
    let detail = problem["detail"].as_str().unwrap();
    for node in too_old.iter().chain(unreachable) {
        assert!(detail.contains(&format!("node {node} ")), "{detail}");
    }
}

/// The version in force at a node, and the newest one that the node supports.
async fn versions(cluster: &Cluster, node: u64) -> Value {
    let status = cluster.status(node).await;
    json!([
        status["cluster_version"],
        status["supported_cluster_version"]
    ])
}

/// Starts node 4 as an old build and returns the error with which it ends.
async fn end_of_old_node(cluster: &mut Cluster) -> String {
    let error = match cluster.start_old_node(4, OLD).await {
        Ok(()) => soon("the old node stops", cluster.take(4).ended())
            .await
            .unwrap_err(),
        Err(error) => error,
    };
    assert_eq!(error.exit_code(), 1, "{error}");
    cluster.port_is_free(4).await;
    error.to_string()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_cluster_has_the_newest_version_before_its_first_change() {
    let mut cluster = Cluster::prepared();
    for node in 1..=3 {
        cluster.start_node(node).await.unwrap();
    }
    eventually("a change is accepted", || async {
        cluster.apply(catalog(1)).await.0 == 200
    })
    .await;
    cluster.settled().await;
    assert_eq!(versions(&cluster, 1).await, json!([NEW, NEW]));
    let (status, done) = upgrade(&cluster, "nothing").await;
    assert_eq!(
        (status, done),
        (200, json!({ "cluster_version": NEW, "changed": 0 }))
    );
    let audit = cluster.get("/admin/v1/audit").await;
    assert_eq!(audit["newest"], 3, "only the catalog's records: {audit}");
    let metrics = cluster.get("/metrics").await;
    let line = format!("\ntollgate_cluster_version {NEW}\n");
    assert!(metrics.as_str().unwrap().contains(&line), "{metrics}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_version_rises_only_by_command_and_only_when_every_member_supports_it() {
    let mut cluster = Cluster::prepared();
    cluster.start_node(1).await.unwrap();
    cluster.start_node(2).await.unwrap();
    cluster.start_old_node(3, OLD).await.unwrap();
    cluster.settled().await;
    assert_eq!(versions(&cluster, 1).await, json!([OLD, NEW]));
    assert_eq!(versions(&cluster, 3).await, json!([OLD, OLD]));
    upgrade_is_refused(&cluster, &[3], &[]).await;

    // Until the raise, a node can go back to the old build.
    cluster.stop_node(2).await;
    upgrade_is_refused(&cluster, &[3], &[2]).await;
    cluster.start_old_node(2, OLD).await.unwrap();
    cluster.settled().await;
    for node in [2, 3] {
        cluster.stop_node(node).await;
        cluster.start_node(node).await.unwrap();
        cluster.settled().await;
    }
    assert_eq!(versions(&cluster, 3).await, json!([OLD, NEW]));

    // A member without a vote counts too.
    assert_eq!(add(&cluster, "in", 4).await.1["votes"], false);
    upgrade_is_refused(&cluster, &[], &[4]).await;
    assert_eq!(remove(&cluster, "out", 4).await.0, 200);

    for _ in 0..2 {
        let (status, done) = upgrade(&cluster, "up").await;
        assert_eq!(
            (status, done),
            (200, json!({ "cluster_version": NEW, "changed": 1 }))
        );
    }
    for node in 1..=3 {
        eventually("the node has the new version", || async {
            versions(&cluster, node).await == json!([NEW, NEW])
        })
        .await;
    }
    let audit = cluster.get("/admin/v1/audit?after=2").await;
    let [entry] = &audit["entries"].as_array().unwrap()[..] else {
        panic!("one raise: {audit}");
    };
    assert_eq!(
        (&entry["principal"], &entry["resource"]),
        (&json!("root"), &json!("cluster"))
    );

    cluster.stop_node(3).await;
    let error = cluster
        .start_old_node(3, OLD)
        .await
        .unwrap_err()
        .to_string();
    assert!(error.contains("run the build that wrote it"), "{error}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_node_that_is_too_old_is_not_added() {
    let mut cluster = Cluster::start().await;
    cluster.start_old_node(4, OLD).await.unwrap();
    let (status, problem) = add(&cluster, "in", 4).await;
    assert_eq!(
        (status, &problem["too_old"]),
        (409, &json!([4])),
        "{problem}"
    );
    assert_eq!(cluster.get("/admin/v1/audit").await["newest"], 0);
    cluster.stop_node(4).await;
    cluster.start_node(4).await.unwrap();
    assert_eq!(add(&cluster, "in", 4).await.0, 200);
    cluster.stop().await;
}

/// Adds node 4 before it runs, and checks that it cannot join until it is upgraded.
async fn old_node_joins_only_after_its_upgrade(mut cluster: Cluster, cause: &str) {
    assert_eq!(add(&cluster, "in", 4).await.0, 200);
    for _ in 0..2 {
        let error = end_of_old_node(&mut cluster).await;
        assert!(error.starts_with("this node is too old"), "{error}");
        assert!(
            error.contains(cause) && error.contains("Upgrade this node"),
            "{error}"
        );
    }
    assert_eq!(cluster.status(1).await["voters"], json!([1, 2, 3]));
    cluster.start_node(4).await.unwrap();
    eventually("the upgraded node votes", || async {
        cluster.status(4).await["voters"] == json!([1, 2, 3, 4])
    })
    .await;
    cluster.settled().await;
    assert_eq!(versions(&cluster, 4).await, json!([NEW, NEW]));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_node_stops_before_the_entry_that_raises_the_version() {
    let cluster = Cluster::start().await;
    old_node_joins_only_after_its_upgrade(cluster, "raises the cluster version").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_node_stops_before_a_snapshot_of_a_newer_version() {
    let cluster = Cluster::with_purged_logs().await;
    old_node_joins_only_after_its_upgrade(cluster, "snapshot has cluster version").await;
}
