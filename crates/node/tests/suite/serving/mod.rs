//! Tests three complete nodes on loopback, with real certificates and sled, as administrators and
//! edges see them.

#![allow(
    clippy::unwrap_used,
    reason = "helpers of tests, which clippy does not see as such"
)]

mod addresses;
mod admin;
mod badinput;
mod cluster;
mod controls;
mod distance;
mod drained;
mod edge;
mod handover;
mod members;
mod rates;
mod start;
mod versions;
mod write_off;

use cluster::{Cluster, eventually};
use serde_json::json;
use tollgate_core::base::time::LedgerTime;
use tollgate_core::model::catalog::Allowance;
use tollgate_core::protocol::command::ReportReply;
use tollgate_core::protocol::message::{LeaseState, NodeMessage, ResolveOutcome};

const QUOTA: u64 = 20;

fn catalog(quota: u64) -> serde_json::Value {
    json!({
        "plan": [{ "id": "free", "limit": [
            { "name": "calls", "meter": "requests", "per": "customer", "quota": quota, "window": "open" },
        ] }],
        "customer": [{ "id": "acme" }],
        "license": [{ "id": "acme-free", "customer": "acme", "plan": "free" }],
    })
}

/// A cluster that serves, with a key of the customer `acme`: its public id and secret.
async fn with_key() -> (Cluster, String, String) {
    with_key_of(catalog(QUOTA)).await
}

async fn with_key_of(catalog: serde_json::Value) -> (Cluster, String, String) {
    let cluster = Cluster::start().await;
    let (key, secret) = key_of(&cluster, catalog).await;
    (cluster, key, secret)
}

/// A key of the license `acme-free` in a catalog that the cluster gets.
async fn key_of(cluster: &Cluster, catalog: serde_json::Value) -> (String, String) {
    let (status, answer) = cluster.apply(catalog).await;
    assert_eq!(status, 200, "{answer}");
    let body = json!({ "license": "acme-free", "reason": "a test" });
    let (status, made) = cluster.post("/admin/v1/keys", &[], &body).await;
    assert_eq!(status, 201, "{made}");
    let credential = made["credential"].as_str().unwrap();
    let presented = tollgate_core::model::credential::parse(credential).unwrap();
    (presented.key.to_owned(), presented.secret.to_owned())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_resolves_with_units_in_one_round_trip_and_its_use_settles_once() {
    let (cluster, key, secret) = with_key().await;
    let mut edge = cluster.edge_at_issuer("acme").await;
    edge.open_session(1).await;
    let answer = edge.resolve(&key, &secret, 1, 5).await;
    let ResolveOutcome::Principal(principal) = &answer.outcome else {
        panic!("a principal, not {:?}", answer.outcome);
    };
    let account = principal.limits[0].account.clone();
    assert_eq!(principal.limits[0].allowance, Allowance::balance(QUOTA));
    let granted = edge.granted_by(&answer, &account, 5).await;
    assert_eq!(granted, 5);

    let report = edge.report(1, &key, &account, 3);
    let settled = ReportReply::Settled {
        last_seq: tollgate_core::base::ids::Seq(1),
    };
    assert_eq!(edge.send_report(&report).await, settled);
    assert_eq!(
        edge.send_report(&report).await,
        settled,
        "a repeat is acknowledged and counted once"
    );
    let rows = cluster.get("/admin/v1/accounts").await;
    let row = &rows["accounts"][0];
    assert_eq!(
        (&row["settled"], &row["out"], &row["excess"]),
        (&json!(3), &json!(2), &json!(0)),
        "{rows}"
    );
    let usage = cluster.get("/admin/v1/usage?customer=acme").await;
    assert_eq!(usage["usage"][0]["units"], json!(3), "{usage}");
    let rows = cluster.get("/admin/v1/accounts?customer=acme").await;
    assert_eq!(rows["accounts"][0]["settled"], json!(3), "{rows}");
    let rows = cluster.get("/admin/v1/accounts?customer=acm").await;
    assert_eq!(
        rows["accounts"],
        json!([]),
        "a name that begins alike is another"
    );

    let body = json!({ "license": "acme-free", "reason": "a test" });
    let (_, made) = cluster.post("/admin/v1/keys", &[], &body).await;
    let second = made["key"].as_str().unwrap();
    let last_seq = tollgate_core::base::ids::Seq(2);
    let settled = ReportReply::Settled { last_seq };
    let report = edge.report(2, second, &account, 2);
    assert_eq!(edge.send_report(&report).await, settled);
    let mut units = std::collections::BTreeMap::new();
    let mut path = "/admin/v1/usage?limit=1".to_owned();
    loop {
        let page = cluster.get(&path).await;
        for row in page["usage"].as_array().unwrap() {
            let key = row["key"].as_str().unwrap().to_owned();
            units.insert(key, row["units"].clone());
        }
        assert!(page["usage"].as_array().unwrap().len() <= 1, "{page}");
        match page["next"].as_str() {
            Some(next) => path = format!("/admin/v1/usage?limit=1&after={next}"),
            None => break,
        }
    }
    let expected = [(key, json!(3)), (second.to_owned(), json!(2))];
    assert_eq!(units, expected.into());
    for nothing in ["license=none", "customer=none", "after=acme-free"] {
        let page = cluster.get(&format!("/admin/v1/usage?{nothing}")).await;
        assert_eq!(page, json!({ "usage": [], "next": null }), "{nothing}");
    }
    a_period_has_what_was_booked_in_it(&cluster).await;
    assert_eq!(edge.close_session(2).await, settled);
    cluster.stop().await;
}

/// Five units were booked just now.
async fn a_period_has_what_was_booked_in_it(cluster: &Cluster) {
    const DAY_MS: u64 = 24 * 3_600_000;
    let status = cluster.get("/admin/v1/status").await;
    let today = status["ledger_time_ms"].as_u64().unwrap() / DAY_MS;
    let day = |day: u64| LedgerTime(day * DAY_MS).to_string();
    let between = |from, to| format!("/admin/v1/usage?from={}&to={}", day(from), day(to));
    // Two days on: midnight may have come since.
    for (from, to, units) in [(today, today + 2, 5), (today - 1, today, 0)] {
        let usage = cluster.get(&between(from, to)).await;
        let rows = usage["usage"].as_array().unwrap();
        let sum: u64 = rows.iter().map(|row| row["units"].as_u64().unwrap()).sum();
        assert_eq!(sum, units, "{usage}");
    }
    for (path, words) in [
        (between(today, today - 1), "`to`: found `"),
        (between(today - 99, today), "older usage is not kept"),
        ("/admin/v1/usage?from=monday".to_owned(), "`monday`"),
        ("/admin/v1/keys?from=2026-12-20".to_owned(), "from"),
    ] {
        let (status, problem) = cluster.ask(1, "root", "GET", &path, &[], None).await;
        assert_eq!(status, 400, "{path}: {problem}");
        assert!(problem.to_string().contains(words), "{path}: {problem}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_report_that_no_quorum_has_is_not_acknowledged() {
    let (mut cluster, key, secret) = with_key().await;
    let leader = cluster.status(1).await["leader"].as_u64().unwrap();
    let mut edge = cluster.edge(leader).await;
    edge.open_session(1).await;
    let account = edge::account_of(&edge.resolve(&key, &secret, 1, 5).await);
    for other in (1..=3).filter(|node| *node != leader) {
        cluster.kill(other).await;
    }
    let answer = edge.offer_report(&edge.report(1, &key, &account, 3)).await;
    assert!(matches!(answer, NodeMessage::Unavailable(_)), "{answer:?}");
    cluster.kill(leader).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn when_the_issuer_dies_another_node_leases_what_is_left() {
    let (mut cluster, key, secret) = with_key().await;
    let issuer = cluster.issuer_of("acme").await;
    let mut edge = cluster.edge(issuer).await;
    let (session, boot) = edge.open_session(1).await;
    let answer = edge.resolve(&key, &secret, 1, 8).await;
    let account = edge::account_of(&answer);
    assert_eq!(edge.granted_by(&answer, &account, 8).await, 8);

    cluster.kill(issuer).await;
    let next = cluster.issuer_other_than(issuer, "acme").await;
    let mut edge = cluster.edge_of_boot(next, session, boot).await;
    let answer = edge.resolve(&key, &secret, 2, QUOTA - 8).await;
    assert_eq!(
        edge.granted_by(&answer, &account, QUOTA - 8).await,
        QUOTA - 8
    );
    // What the first issuer granted is still out: nothing more can be had.
    let line = edge.lease_until_decided(&account, 2, QUOTA - 8 + 1).await;
    assert!(
        matches!(line.state, LeaseState::NoneNow | LeaseState::NoneForGood),
        "{line:?}"
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_raised_limit_lifts_a_refusal_and_a_revoked_key_is_refused() {
    let (cluster, key, secret) = with_key().await;
    let mut edge = cluster.edge_at_issuer("acme").await;
    edge.open_session(1).await;
    let answer = edge.resolve(&key, &secret, 1, QUOTA).await;
    let account = edge::account_of(&answer);
    assert_eq!(edge.granted_by(&answer, &account, QUOTA).await, QUOTA);
    let line = edge.lease_until_decided(&account, 1, QUOTA + 1).await;
    assert_eq!(line.state, LeaseState::NoneNow, "{line:?}");

    let (status, answer) = cluster.apply(catalog(QUOTA + 5)).await;
    assert_eq!((status, &answer["changed"]), (200, &json!(1)), "{answer}");
    edge.pushed().await;
    let line = edge.lease_until_decided(&account, 1, QUOTA + 1).await;
    assert_eq!(
        (line.state, line.granted_total),
        (LeaseState::Granted, QUOTA + 1)
    );

    let path = format!("/admin/v1/keys/{key}/revoke");
    let (status, _) = cluster
        .post(&path, &[], &json!({ "reason": "leaked" }))
        .await;
    assert_eq!(status, 200);
    edge.pushed().await;
    let answer = edge.resolve(&key, &secret, 2, 1).await;
    assert_eq!(answer.outcome.end(), ResolveOutcome::Revoked.end());
    let answer = edge
        .resolve(&key, "another secret altogether 123456", 2, 1)
        .await;
    assert_eq!(answer.outcome, ResolveOutcome::Invalid);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keepalives_tell_a_confirmed_view_and_a_boot_of_another_edge_is_refused() {
    let cluster = Cluster::start().await;
    let mut edge = cluster.edge(1).await;
    let (_, boot) = edge.open_session(1).await;
    eventually("the view is confirmed", || async {
        let mut other = cluster.edge(1).await;
        other.open_session(2).await;
        other.keepalive().await.is_some()
    })
    .await;
    let mut thief = cluster.edge_named("thief", 1).await;
    thief.hello(Some(boot)).await;
    assert!(thief.closed_because().await.contains("another edge"));
    let answer = edge.changes_since_zero().await;
    assert!(matches!(answer, NodeMessage::Changes { .. }));
    cluster.stop().await;
}
