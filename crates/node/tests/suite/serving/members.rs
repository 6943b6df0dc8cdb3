//! Tests adding and removing nodes while the cluster is serving.

use super::cluster::{Cluster, PAUSE, eventually, soon};
use super::edge::account_of;
use super::{catalog, with_key, with_key_of};
use serde_json::{Value, json};
use tollgate_core::base::ids::Seq;
use tollgate_core::protocol::command::ReportReply;
use tollgate_node::base::fatal::EXIT_REMOVED;
use tollgate_node::server::Server;

/// Asks node after node until one leads and answers.
pub(crate) async fn at_leader(
    cluster: &Cluster,
    once: &str,
    path: &str,
    mut body: Value,
) -> (u16, Value) {
    body["reason"] = json!("a test");
    let headers = [("idempotency-key", once)];
    soon("a leader answers", async {
        loop {
            for node in cluster.running() {
                let body = Some(body.to_string().into_bytes());
                let answer = cluster
                    .ask(node, "root", "POST", path, &headers, body)
                    .await;
                if !matches!(answer.0, 421 | 503) {
                    return answer;
                }
            }
            tokio::time::sleep(PAUSE).await;
        }
    })
    .await
}

pub(crate) async fn add(cluster: &Cluster, once: &str, node: u64) -> (u16, Value) {
    let body = json!({ "node": node, "quic": cluster.quic(node).to_string() });
    at_leader(cluster, once, "/admin/v1/nodes", body).await
}

pub(crate) async fn remove(cluster: &Cluster, once: &str, node: u64) -> (u16, Value) {
    let path = format!("/admin/v1/nodes/{node}/remove");
    at_leader(cluster, once, &path, json!({})).await
}

/// That a node ends by itself, since it was removed.
async fn ends_removed(server: Server) {
    let ended = soon("a removed node ends", server.ended()).await;
    let error = ended.expect_err("it was removed");
    assert_eq!(error.exit_code(), EXIT_REMOVED, "{error}");
    assert!(error.to_string().contains("was removed from the cluster"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_node_is_replaced_while_units_are_spent() {
    let (mut cluster, key, secret) = with_key().await;
    let lost = cluster.issuer_of("acme").await;
    let mut edge = cluster.edge(lost).await;
    let (session, boot) = edge.open_session(1).await;
    let answer = edge.resolve(&key, &secret, 1, 5).await;
    let account = account_of(&answer);
    assert_eq!(edge.granted_by(&answer, &account, 5).await, 5);
    let settled = |last_seq| ReportReply::Settled {
        last_seq: Seq(last_seq),
    };
    let report = edge.report(1, &key, &account, 5);
    assert_eq!(edge.send_report(&report).await, settled(1));

    // The issuer is lost, and its data.
    cluster.kill(lost).await;
    std::fs::remove_dir_all(cluster.home.path().join(format!("data-{lost}"))).unwrap();
    let (status, done) = remove(&cluster, "out", lost).await;
    let rest = cluster.running();
    assert_eq!((status, &done["members"]), (200, &json!(rest)), "{done}");
    let again = remove(&cluster, "out", lost).await;
    assert_eq!(again.0, 200, "a repeat is answered: {again:?}");

    let next = cluster.issuer_other_than(lost, "acme").await;
    let mut edge = cluster.edge_of_boot(next, session, boot).await;
    let answer = edge.resolve(&key, &secret, 2, 4).await;
    assert_eq!(edge.granted_by(&answer, &account, 4).await, 4);

    let refusals = [
        (remove(&cluster, "a", lost).await, 404, "no member"),
        (remove(&cluster, "b", next).await, 409, "add another first"),
        (add(&cluster, "c", lost).await, 409, "cannot be reused"),
        (add(&cluster, "d", next).await, 409, "already a member"),
    ];
    for ((status, problem), expected, words) in refusals {
        assert_eq!(status, expected, "{problem}");
        assert!(problem.to_string().contains(words), "{problem}");
    }

    // Its configuration names the members of the beginning; it waits.
    cluster.start_node(4).await.unwrap();
    let (status, done) = add(&cluster, "in", 4).await;
    assert_eq!(status, 200, "{done}");
    assert_eq!(add(&cluster, "in", 4).await.0, 200, "a repeat is answered");
    eventually("the new node has its part", || async {
        let status = cluster.status(4).await;
        status["slots"]["4"].as_u64() >= Some(341)
    })
    .await;

    let issuer = cluster.issuer_of("acme").await;
    let mut edge = cluster.edge_of_boot(issuer, session, boot).await;
    let answer = edge.resolve(&key, &secret, 3, 4).await;
    assert_eq!(edge.granted_by(&answer, &account, 4).await, 4);
    let report = edge.report(2, &key, &account, 8);
    assert_eq!(edge.send_report(&report).await, settled(2));
    let path = "/admin/v1/accounts";
    eventually("the new node has all that was acknowledged", || async {
        let (_, rows) = cluster.ask(4, "root", "GET", path, &[], None).await;
        rows["accounts"][0]["settled"] == json!(13)
    })
    .await;

    let audit = cluster.get("/admin/v1/audit?after=4").await;
    let entries = audit["entries"].as_array().unwrap();
    let told = entries.iter().map(|entry| {
        assert_eq!(entry["principal"], json!("root"));
        (entry["action"].as_str(), entry["resource"].clone())
    });
    let expected = [
        (Some("remove"), json!(format!("node/{lost}"))),
        (Some("create"), json!("node/4")),
    ];
    assert_eq!(told.collect::<Vec<_>>(), expected, "{audit}");

    // A restart goes by the log, whatever the configuration names.
    cluster.stop_node(rest[0]).await;
    cluster.start_node(rest[0]).await.unwrap();
    cluster.settled().await;
    let members = cluster.status(rest[0]).await["members"].clone();
    let members = members
        .as_array()
        .unwrap()
        .iter()
        .map(|m| m["node"].as_u64());
    assert_eq!(members.flatten().collect::<Vec<_>>(), cluster.running());
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_lives_hands_over_when_it_is_removed_and_stops_for_good() {
    // Large, so that the issuer acquires ahead of demand.
    let (mut cluster, key, secret) = with_key_of(catalog(10_000_000)).await;
    let issuer = cluster.issuer_of("acme").await;
    let mut edge = cluster.edge(issuer).await;
    edge.open_session(1).await;
    let answer = edge.resolve(&key, &secret, 1, 20).await;
    let account = account_of(&answer);
    assert_eq!(edge.granted_by(&answer, &account, 20).await, 20);
    edge.lease_with_demand(&account, 1, 1000, 1000).await;
    let out = |accounts: &Value| accounts["accounts"][0]["out"].as_u64();
    let accounts = cluster.get("/admin/v1/accounts").await;
    assert!(out(&accounts) > Some(1000), "a pool: {accounts}");

    let (status, done) = remove(&cluster, "out", issuer).await;
    assert_eq!(status, 200, "{done}");
    ends_removed(cluster.take(issuer)).await;
    let accounts = cluster.get("/admin/v1/accounts").await;
    assert_eq!(
        out(&accounts),
        Some(1000),
        "what the edge holds: {accounts}"
    );

    cluster.port_is_free(issuer).await;
    cluster.start_node(issuer).await.unwrap();
    ends_removed(cluster.take(issuer)).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_joins_by_a_snapshot_says_how_much_of_it_has_come() {
    let mut cluster = Cluster::with_purged_logs().await;
    cluster.start_node(4).await.unwrap();
    assert_eq!(add(&cluster, "in", 4).await.0, 200);
    let snapshot = cluster.status(4).await["snapshot"].take();
    let bytes = snapshot["bytes"].as_u64().unwrap();
    assert!(bytes > 0, "{snapshot}");
    let whole = json!({ "received_bytes": bytes, "bytes": bytes, "under_way": false });
    assert_eq!(snapshot, whole);
    let metrics = cluster.metrics(4).await;
    for (name, value) in [
        ("bytes", bytes),
        ("received_bytes", bytes),
        ("under_way", 0),
    ] {
        let line = format!("\ntollgate_raft_snapshot_{name} {value}\n");
        assert!(metrics.contains(&line), "{line}: {metrics}");
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_can_be_removed() {
    let mut cluster = Cluster::start().await;
    let leader = cluster.status(1).await["leader"].as_u64().unwrap();
    let (status, done) = remove(&cluster, "out", leader).await;
    assert_eq!(status, 200, "{done}");
    ends_removed(cluster.take(leader)).await;
    cluster.settled().await;
    assert_eq!(cluster.apply(catalog(1)).await.0, 200);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_stays_that_the_rest_needs_since_another_died_a_moment_ago() {
    let mut cluster = Cluster::start().await;
    let leader = cluster.status(1).await["leader"].as_u64().unwrap();
    let followers = cluster.running().into_iter().filter(|node| *node != leader);
    let [dead, needed] = followers.collect::<Vec<_>>()[..] else {
        panic!("three nodes")
    };
    cluster.kill(dead).await;
    let (status, problem) = remove(&cluster, "out", needed).await;
    assert_eq!(status, 409, "{problem}");
    let advice = format!("First restart node {dead}");
    assert!(problem.to_string().contains(&advice), "{problem}");
    assert_eq!(cluster.apply(catalog(1)).await.0, 200, "the two decide");
    let audit = cluster.get("/admin/v1/audit").await;
    let mut entries = audit["entries"].as_array().unwrap().iter();
    let removal = entries.find(|entry| entry["action"] == json!("remove"));
    assert_eq!(removal, None, "nothing was begun");

    // The other way out that the answer names.
    let (status, done) = remove(&cluster, "instead", dead).await;
    assert_eq!(status, 200, "{done}");
    cluster.stop().await;
}

/// A leader that loses its quorum for a moment sends no heartbeats for a while, so silence says
/// nothing about the other nodes. The request must be repeated, not refused for good.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_hears_no_majority_asks_for_a_retry_instead_of_refusing() {
    let mut cluster = Cluster::start().await;
    let leader = cluster.status(1).await["leader"].as_u64().unwrap();
    for follower in (1..=3).filter(|node| *node != leader) {
        cluster.kill(follower).await;
    }
    let path = format!("/admin/v1/nodes/{leader}/remove");
    let body = json!({ "reason": "a test" }).to_string().into_bytes();
    let headers = [("idempotency-key", "out")];
    let (status, problem) = cluster
        .ask(leader, "root", "POST", &path, &headers, Some(body))
        .await;
    // If an election came first, this node points to another one. A client repeats both.
    assert!(matches!(status, 503 | 421), "{status}: {problem}");
    cluster.kill(leader).await;
}
