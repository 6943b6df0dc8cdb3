//! Tests of rates at bandwidth figures, and of rates that follow usage that is known afterwards.

use crate::rates::{hourly, rate};
use crate::world::{DEADLINE, World};
use std::time::{Duration, Instant};
use tollgate_core::model::account::Per;
use tollgate_core::model::catalog::Limit;
use tollgate_core::protocol::admin::Change;
use tollgate_edge::{Cost, Decision, Edge, Reason, Request, ReservationId, ReserveOptions};

const GB: u64 = 1_000_000_000;

async fn limited(limit: Limit) -> (World, Edge, String) {
    let world = World::with_nodes(1);
    world.state().admin(Change::RaiseClusterVersion { to: 2 });
    let key = world.state().add_customer("acme", &[limit]);
    let edge = world.edge("e1").await;
    (world, edge, key)
}

fn costing(key: &str, cost: u64) -> Request<'_> {
    let mut request = Request::new(key);
    request.cost = Some(Cost::new(cost).unwrap());
    request
}

/// Checks again while the answer is `unavailable`, which it can be on a busy machine.
async fn check(edge: &Edge, key: &str, cost: u64) -> Decision {
    let deadline = Instant::now() + DEADLINE;
    loop {
        let decision = edge.on(&costing(key, cost)).check_or_wait().await;
        if decision.reason() != Reason::Unavailable || Instant::now() > deadline {
            return decision;
        }
    }
}

/// Checks until the answer is `reason`.
async fn check_until(edge: &Edge, key: &str, cost: u64, reason: Reason) {
    let deadline = Instant::now() + DEADLINE;
    while check(edge, key, cost).await.reason() != reason {
        assert!(Instant::now() < deadline, "never {reason:?}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

async fn report(edge: &Edge, key: &str, cost: u64) {
    assert_eq!(
        edge.on(&costing(key, cost)).record().await.reason(),
        Reason::Ok
    );
}

async fn reserve(edge: &Edge, key: &str, cost: u64) -> ReservationId {
    let options = ReserveOptions::default();
    let (decision, id) = edge.on(&costing(key, cost)).reserve(options).await;
    id.unwrap_or_else(|| panic!("{:?}", decision.outcome))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ten_gigabytes_a_second_can_be_used_and_not_exceeded() {
    let (_world, edge, key) = limited(rate(10 * GB, 100 * GB)).await;
    let (began, mut admitted, mut refused) = (Instant::now(), 0, 0);
    while admitted < 130 * GB || refused == 0 {
        assert!(
            began.elapsed() < DEADLINE,
            "{admitted} admitted, {refused} refused"
        );
        for cost in [1, 1500, 5 * GB] {
            match check(&edge, &key, cost).await.reason() {
                Reason::Ok => admitted += cost,
                Reason::RateLimited => refused += 1,
                other => panic!("{other:?}"),
            }
        }
        let ms = u64::try_from(began.elapsed().as_millis()).unwrap() + 1;
        assert!(
            admitted <= 100 * GB + ms * 10_100_000,
            "{admitted} in {ms} ms"
        );
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reported_usage_counts_against_a_rate() {
    let (_world, edge, key) = limited(hourly("pace", Per::Customer, 100)).await;
    for _ in 0..3 {
        report(&edge, &key, 90).await;
    }
    for cost in [90, 1, 90] {
        let refused = check(&edge, &key, cost).await;
        assert_eq!(refused.reason(), Reason::RateLimited);
        assert!(refused.outcome.retry_after_ms >= Some(cost * 3_000_000));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_report_within_the_burst_leaves_the_rest() {
    let (_world, edge, key) = limited(hourly("pace", Per::Customer, 100)).await;
    report(&edge, &key, 60).await;
    check_until(&edge, &key, 30, Reason::Ok).await;
    assert_eq!(check(&edge, &key, 11).await.reason(), Reason::RateLimited);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_response_blocks_until_the_rate_has_caught_up() {
    let (_world, edge, key) = limited(rate(10 * GB, 10 * GB)).await;
    check_until(&edge, &key, 1, Reason::Ok).await;
    let id = reserve(&edge, &key, 1).await;
    let began = Instant::now();
    edge.settle_costs(id, &[("requests", 40 * GB)])
        .await
        .unwrap();
    check_until(&edge, &key, 1, Reason::Ok).await;
    assert!(began.elapsed() > Duration::from_millis(2900));
    assert!(edge.close(DEADLINE).await.closed);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn usage_at_one_edge_uses_up_the_rate_at_another() {
    let (world, edge, key) = limited(hourly("pace", Per::Customer, 100_000)).await;
    let other = world.edge("e2").await;
    report(&edge, &key, 100_000).await;
    // The other edge would need far longer than the deadline to use the burst up by itself.
    assert_eq!(
        check(&edge, &key, 50_000).await.reason(),
        Reason::RateLimited
    );
    check_until(&other, &key, 10, Reason::RateLimited).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_settle_gives_back_what_was_not_used() {
    let (_world, edge, key) = limited(hourly("pace", Per::Customer, 1000)).await;
    // The second reservation needs the credit of the first and units from the issuer.
    for _ in 0..2 {
        let id = reserve(&edge, &key, 900).await;
        edge.settle_costs(id, &[("requests", 10)]).await.unwrap();
    }
    assert_eq!(check(&edge, &key, 500).await.reason(), Reason::Ok);
    assert_eq!(check(&edge, &key, 481).await.reason(), Reason::RateLimited);
}
