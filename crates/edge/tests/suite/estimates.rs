//! Tests that `remaining`, `retry_after_ms` and peeks tell the truth.

use crate::reservations::{permits, reserve, reserve_many};
use crate::windows::daily;
use crate::world::{DEADLINE, World, allow, limit};
use std::fmt::Debug;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tollgate_core::model::account::Per;
use tollgate_core::model::catalog::{Allowance, Limit, Pace};
use tollgate_core::shares::divider::ASK_WAIT_MS;
use tollgate_edge::Reason::{self, ConcurrencyExceeded, QuotaExceeded, RateLimited};
use tollgate_edge::{CheckRequest, Cost, Decision, Edge, RESERVATION_TTL};

fn rate(name: &str, rate: &str, burst: u64) -> Limit {
    let rate = rate.parse().unwrap();
    Limit {
        allowance: Allowance::Rate(Pace { rate, burst }),
        ..limit(name, Per::Customer, 0)
    }
}

fn costing(key: &str, cost: u64) -> CheckRequest<'_> {
    CheckRequest::new(key).with_cost(Cost::new(cost).unwrap())
}

async fn check(edge: &Edge, key: &str) -> Decision {
    edge.check_or_wait(&CheckRequest::new(key)).await
}

async fn peek(edge: &Edge, key: &str) -> Decision {
    edge.peek(&CheckRequest::new(key)).await
}

/// The reason of a decision, and what remains of its first limit.
fn shown(decision: &Decision) -> (Reason, u64) {
    let remaining = decision.limits().next().unwrap().remaining;
    (decision.reason(), remaining)
}

/// The wait of a refusal, rounded to minutes.
fn wait_minutes(decision: &Decision) -> Option<u64> {
    let wait_ms = decision.outcome.retry_after_ms;
    wait_ms.map(|ms| (ms + 30_000) / 60_000)
}

/// Repeats `observe` until it returns what is expected.
async fn eventually<T: Debug + PartialEq>(expected: T, mut observe: impl AsyncFnMut() -> T) {
    let deadline = Instant::now() + DEADLINE;
    loop {
        let found = observe().await;
        if found == expected || Instant::now() > deadline {
            return assert_eq!(found, expected);
        }
        tracing::info!("not yet: {found:?}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Runs a story with a new customer, and requires the expected result. A story is repeated only if it
/// went wrong and lasted so long that a grant or a recall may have timed out, because that customer then
/// really gets fewer units.
async fn story<T: Debug + PartialEq>(
    (world, limits): (&World, &[Limit]),
    expected: T,
    mut run: impl AsyncFnMut(&str) -> T,
) {
    let deadline = Instant::now() + DEADLINE;
    loop {
        let key = new_customer(world, limits);
        let began = Instant::now();
        let found = run(&key).await;
        let may_have_timed_out = began.elapsed() >= Duration::from_millis(ASK_WAIT_MS);
        if found == expected || !may_have_timed_out || Instant::now() > deadline {
            return assert_eq!(found, expected);
        }
    }
}

/// Adds a customer whose name no earlier call has used, and returns its credential.
fn new_customer(world: &World, limits: &[Limit]) -> String {
    static CUSTOMERS: AtomicU64 = AtomicU64::new(0);
    let number = CUSTOMERS.fetch_add(1, Ordering::Relaxed);
    world.state().add_customer(&format!("c{number}"), limits)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_edge_counts_a_rate_down_and_its_peeks_agree_with_its_checks() {
    let world = World::with_nodes(1);
    let edge = world.edge("e").await;
    let allowed = [5, 4, 3, 2, 1, 0].map(|left| (Reason::Ok, left));
    let expected = (allowed.to_vec(), [(RateLimited, 0); 3], true);
    story((&world, &[rate("pace", "5/h", 5)]), expected, async |key| {
        let mut allowed = vec![shown(&peek(&edge, key).await)];
        for _ in 0..5 {
            allowed.push(shown(&check(&edge, key).await));
        }
        let refused = [
            peek(&edge, key).await,
            check(&edge, key).await,
            peek(&edge, key).await,
        ];
        // A unit takes 12 minutes, or 15 if only the edge's share of the rate brings it.
        let waits = refused.each_ref().map(wait_minutes);
        let agree = waits == [Some(12); 3] || waits == [Some(15); 3];
        (allowed, refused.each_ref().map(shown), agree)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_edges_show_the_whole_rate_and_learn_what_the_other_has_used() {
    let world = World::with_nodes(3);
    let edges = [world.edge("a").await, world.edge("b").await];
    let limits = [rate("pace", "100/h", 100)];
    story((&world, &limits), Vec::new(), async |key| {
        let mut wrong = Vec::new();
        for used in 1..=12_u64 {
            let found = shown(&check(&edges[usize::from(used % 2 == 0)], key).await);
            // The error is at most what the other edge has admitted.
            let (reason, remaining) = found;
            if reason != Reason::Ok || !(100 - used..=100 - used + used / 2).contains(&remaining) {
                wrong.push((used, found));
            }
        }
        wrong
    })
    .await;

    // An edge that answers nothing in the meantime still follows the other one.
    let key = world
        .state()
        .add_customer("acme", &[rate("pace", "20/h", 1000)]);
    let earlier = check(&edges[0], &key).await;
    let taken = async || edges[1].check_or_wait(&costing(&key, 30)).await.reason();
    eventually(Reason::Ok, taken).await;
    let agree = async || {
        let (here, there) = (shown(&earlier).1, shown(&peek(&edges[1], &key).await).1);
        here == there && here <= 970
    };
    eventually(true, agree).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_edge_counts_a_quota_down_exactly_while_reports_and_leases_cross() {
    let world = World::with_nodes(1);
    let limits = [limit("calls", Per::Customer, 600)];
    let key = world.state().add_customer("acme", &limits);
    let edge = world.edge("e").await;
    for used in 1..=400 {
        // For a while the ledger has reports that the edge believes to be on their way.
        world.state().lose_report_answers = (100..300).contains(&used);
        assert_eq!(shown(&check(&edge, &key).await), (Reason::Ok, 600 - used));
        tokio::time::sleep(Duration::from_millis(4)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_edges_show_a_quota_within_the_bound_and_nothing_when_they_refuse() {
    let world = World::with_nodes(3);
    let edges = [world.edge("a").await, world.edge("b").await];
    let expected = [(QuotaExceeded, 0); 2];
    story((&world, &[daily(10)]), expected, async |key| {
        let mut last = [10, 10];
        for used in 1..=10_u64 {
            let at = usize::from(used % 2 == 0);
            let (reason, remaining) = shown(&check(&edges[at], key).await);
            if reason != Reason::Ok {
                return [(reason, used); 2];
            }
            // The error is at most what the other edge has admitted, and no edge's figure rises.
            let bound = 10 - used..=(10 - used + used / 2).min(last[at] - 1);
            assert!(bound.contains(&remaining), "{remaining} after {used}");
            last[at] = remaining;
        }
        [check(&edges[0], key).await, check(&edges[1], key).await].map(|it| shown(&it))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reservations_lower_what_every_edge_shows_and_peeks_respect_them() {
    let world = World::with_nodes(1);
    let key = world.state().add_customer("acme", &[daily(1000)]);
    let (a, b) = (world.edge("a").await, world.edge("b").await);
    let earlier = check(&b, &key).await;
    let id = reserve(&a, &key, 700).await.unwrap();
    eventually(299, async || shown(&earlier).1).await;
    for edge in [&a, &b] {
        let peeked = async || edge.peek(&costing(&key, 500)).await;
        eventually((QuotaExceeded, 299), async || shown(&peeked().await)).await;
        // The reservation may end at any moment, so the wait is not the rest of the day.
        assert_eq!(wait_minutes(&peeked().await), Some(0));
    }
    assert_eq!(a.settle(id, Some(10)), Ok(10));
    eventually(989, async || shown(&earlier).1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_spent_quota_says_to_wait_for_its_window_before_its_usage_is_reported() {
    let world = World::with_nodes(1);
    let edge = world.edge("e").await;
    let expected = (5, [((QuotaExceeded, 0), true); 2]);
    story((&world, &[daily(5)]), expected, async |key| {
        let mut admitted = 0;
        for _ in 0..5 {
            admitted += u64::from(check(&edge, key).await.is_allowed());
        }
        let refused = [check(&edge, key).await, peek(&edge, key).await].map(|refused| {
            let reset_ms = refused.limits().next().unwrap().reset_ms;
            (shown(&refused), refused.outcome.retry_after_ms == reset_ms)
        });
        (admitted, refused)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_changed_quota_is_shown_without_a_further_check() {
    let world = World::with_nodes(1);
    let key = world.state().add_customer("acme", &[daily(1000)]);
    let edge = world.edge("e").await;
    allow(&edge, &key, 5).await;
    for quota in [2000, 500] {
        world.state().set_limits("acme", &[daily(quota)]);
        eventually((Reason::Ok, quota - 5), async || {
            shown(&peek(&edge, &key).await)
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_wait_is_that_of_the_slowest_limit_that_refuses() {
    let world = World::with_nodes(1);
    let edge = world.edge("e").await;
    let (fast, slow) = (rate("fast", "2/s", 2), rate("slow", "2/h", 2));
    let expected = [(); 3].map(|()| (Some("slow".to_owned()), Some(30)));
    for limits in [[fast.clone(), slow.clone()], [slow, fast]] {
        story((&world, &limits), expected.clone(), async |key| {
            check(&edge, key).await;
            check(&edge, key).await;
            let refused = [
                peek(&edge, key).await,
                check(&edge, key).await,
                check(&edge, key).await,
            ];
            refused.map(|it| (it.refused_by().map(ToString::to_string), wait_minutes(&it)))
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_concurrency_limit_shows_the_permits_that_no_edge_uses() {
    let world = World::with_nodes(1);
    let key = world.state().add_customer("acme", &[permits(3)]);
    let (a, b) = (world.edge("a").await, world.edge("b").await);
    let (at_a, at_b) = (check(&a, &key).await, check(&b, &key).await);
    assert_eq!([shown(&at_a), shown(&at_b)], [(Reason::Ok, 3); 2]);
    let mut held = Vec::new();
    for left in [2, 1, 0] {
        held.extend(reserve_many(&a, &key, 1, 1).await);
        assert_eq!(shown(&at_a).1, left);
    }
    for edge in [&a, &b] {
        let (refused, _) = edge.reserve(&costing(&key, 1), RESERVATION_TTL).await;
        assert_eq!(shown(&refused), (ConcurrencyExceeded, 0));
    }
    eventually(0, async || shown(&at_b).1).await;
    assert_eq!(a.settle(held[0], None), Ok(1));
    eventually(1, async || shown(&at_b).1).await;
}
