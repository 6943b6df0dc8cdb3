//! Tests that a real issuer divides rates only while its replica is confirmed.

use crate::serving::cluster::soon;
use crate::serving::with_key_of;
use serde_json::json;
use tollgate_core::model::catalog::Allowance;
use tollgate_core::protocol::message::ResolveOutcome;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_edge_that_asks_for_a_rate_gets_a_share_of_it_and_no_more_than_there_is() {
    let catalog = json!({
        "plan": [{ "id": "free", "limit": [
            { "name": "pace", "meter": "requests", "per": "customer", "rate": "10/s", "burst": 20 },
        ] }],
        "customer": [{ "id": "acme" }],
        "license": [{ "id": "acme-free", "customer": "acme", "plan": "free" }],
    });
    let (cluster, key, secret) = with_key_of(catalog).await;
    let mut edge = cluster.edge_at_issuer("acme").await;
    edge.open_session(1).await;
    let answer = edge.resolve(&key, &secret, 1, 1).await;
    let ResolveOutcome::Principal(principal) = &answer.outcome else {
        panic!("a principal, not {:?}", answer.outcome);
    };
    let limit = &principal.limits[0];
    assert!(matches!(limit.allowance, Allowance::Rate(_)), "{limit:?}");

    let mut passed = 0;
    for ask in 1.. {
        // A share lives by keepalives, and nothing is given without one.
        let standing = edge.standing().await;
        let said = edge.demand(&limit.account, ask).await;
        let answers = said.answers.iter();
        passed += answers.filter(|answer| answer.retry_ms.is_none()).count();
        if let Some(line) = said.shares.first() {
            assert_eq!(said.contact, standing.contact);
            assert!(line.share.cap <= 20 && line.brings <= 20, "{line:?}");
            assert!(line.share.refill.units_per_hour() <= 36_000, "{line:?}");
            if passed > 0 {
                return;
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_stops_hands_over_what_its_buckets_have() {
    let catalog = json!({
        "plan": [{ "id": "free", "limit": [
            { "name": "pace", "meter": "requests", "per": "customer", "rate": "1/h", "burst": 1 },
        ] }],
        "customer": [{ "id": "acme" }],
        "license": [{ "id": "acme-free", "customer": "acme", "plan": "free" }],
    });
    let (mut cluster, key, secret) = with_key_of(catalog).await;
    let issuer = cluster.issuer_of("acme").await;
    let server = cluster.take(issuer);
    soon("it leaves", server.leaving().leave()).await;
    server.stop();
    soon("it stops", server.ended()).await.unwrap();
    let next = cluster.issuer_other_than(issuer, "acme").await;
    let mut edge = cluster.edge(next).await;
    edge.open_session(1).await;
    let account = crate::serving::edge::account_of(&edge.resolve(&key, &secret, 1, 1).await);
    // An empty bucket would take an hour.
    soon("a check passes", async {
        for ask in 1.. {
            edge.standing().await;
            let answers = edge.demand(&account, ask).await.answers;
            if answers.iter().any(|answer| answer.retry_ms.is_none()) {
                break;
            }
        }
    })
    .await;
}

/// Else its contact, and every share with it, would end at the node before it ends at the edge.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_keepalive_is_dated_when_it_has_come_and_not_when_it_was_awaited() {
    let cluster = crate::serving::cluster::Cluster::start().await;
    let mut edge = cluster.edge(1).await;
    edge.open_session(1).await;
    // Sets the two moments apart; a right node passes however long this takes.
    tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    edge.keepalive().await;
    cluster.stop().await;
}
