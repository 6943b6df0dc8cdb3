//! Tests how slots move when a node shuts down gracefully and when it returns.

use crate::serving::cluster::{Cluster, eventually, soon};
use crate::serving::{catalog, edge, with_key_of};
use serde_json::{Value, json};

/// Large, so that the issuer acquires ahead of demand.
const QUOTA: u64 = 10_000_000;

/// How many slots each node owns according to `node`.
pub(crate) async fn owned(cluster: &Cluster, node: u64) -> Vec<u64> {
    let status = cluster.status(node).await;
    let owned = |node: u64| status["slots"][node.to_string()].as_u64();
    (1..=3).map(|node| owned(node).unwrap_or(0)).collect()
}

fn out(accounts: &Value) -> &Value {
    &accounts["accounts"][0]["out"]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_leaves_strands_nothing_and_one_that_is_back_gets_its_part_again() {
    let (mut cluster, key, secret) = with_key_of(catalog(QUOTA)).await;
    let issuer = cluster.issuer_of("acme").await;
    let mut edge = cluster.edge(issuer).await;
    let (session, boot) = edge.open_session(1).await;
    let answer = edge.resolve(&key, &secret, 1, 20).await;
    let account = edge::account_of(&answer);
    assert_eq!(edge.granted_by(&answer, &account, 20).await, 20);
    edge.lease_with_demand(&account, 1, 1000, 1000).await;
    let accounts = cluster.get("/admin/v1/accounts").await;
    assert!(
        out(&accounts).as_u64() > Some(1000),
        "something is in the pool: {accounts}"
    );

    let server = cluster.take(issuer);
    soon("it leaves", server.leaving().leave()).await;
    let rest = if issuer == 1 { 2 } else { 1 };
    let parts = owned(&cluster, rest).await;
    assert_eq!(parts.iter().sum::<u64>(), 1024, "{parts:?}");
    assert_eq!(parts[usize::try_from(issuer).unwrap() - 1], 0, "{parts:?}");
    let accounts = cluster.get("/admin/v1/accounts").await;
    assert_eq!(
        out(&accounts),
        &json!(1000),
        "what the edge holds: {accounts}"
    );
    let next = cluster.issuer_of("acme").await;
    assert_ne!(next, issuer);
    let mut edge = cluster.edge_of_boot(next, session, boot).await;
    let line = edge.lease_until_decided(&account, 2, 5).await;
    assert_eq!(line.granted_total, 5, "{line:?}");

    server.stop();
    soon("it stops", server.ended()).await.unwrap();
    cluster.port_is_free(issuer).await;
    cluster.start_node(issuer).await.unwrap();
    eventually("every node has its part", || async {
        let mut parts = owned(&cluster, rest).await;
        parts.sort_unstable();
        parts == [341, 341, 342]
    })
    .await;
    cluster.stop().await;
}
