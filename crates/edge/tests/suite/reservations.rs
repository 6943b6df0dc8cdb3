//! Tests of reservations and of concurrency limits across several edges.

use crate::rates::hourly;
use crate::world::{DEADLINE, World, allow, limit, until};
use std::time::Duration;
use tollgate_core::model::account::{Name, Per};
use tollgate_core::model::catalog::{Allowance, Limit};
use tollgate_edge::{
    CheckRequest, Cost, Edge, LimitKind, RESERVATION_TTL, Reason, ReservationId, SettleError,
};

pub(crate) fn permits(permits: u64) -> Limit {
    Limit {
        allowance: Allowance::Permits(permits),
        ..limit("at-once", Per::Customer, 0)
    }
}

pub(crate) async fn reserve(edge: &Edge, key: &str, cost: u64) -> Result<ReservationId, Reason> {
    let request = CheckRequest::new(key).with_cost(Cost::new(cost).unwrap());
    let (decision, id) = edge.reserve(&request, RESERVATION_TTL).await;
    assert_eq!(id.is_some(), decision.is_allowed(), "{decision:?}");
    let no_permit = decision.reason() == Reason::ConcurrencyExceeded;
    let refused_by = decision.refused_by().map(Name::as_str);
    assert_eq!(refused_by == Some("at-once"), no_permit, "{decision:?}");
    id.ok_or(decision.reason())
}

/// Reserves until it is so many, each of such a cost; whoever is turned away comes again.
pub(crate) async fn reserve_many(
    edge: &Edge,
    key: &str,
    count: usize,
    cost: u64,
) -> Vec<ReservationId> {
    let all = async {
        let mut ids = Vec::new();
        while ids.len() < count {
            match reserve(edge, key, cost).await {
                Ok(id) => ids.push(id),
                Err(Reason::ConcurrencyExceeded) => {
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
                Err(other) => panic!("{other:?}: {:?}", edge.status()),
            }
        }
        ids
    };
    let ended = tokio::time::timeout(DEADLINE, all).await;
    ended.unwrap_or_else(|_| panic!("never {count} at once"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn permits_go_to_the_edge_that_needs_them_and_never_twice() {
    let world = World::with_nodes(3);
    let limits = [permits(3), limit("calls", Per::Customer, 1000)];
    let key = world.state().add_customer("acme", &limits);
    let (one, two) = (world.edge("one").await, world.edge("two").await);
    let held = reserve_many(&one, &key, 3, 1).await;
    for _ in 0..5 {
        let refused = reserve(&two, &key, 1).await;
        assert_eq!(refused, Err(Reason::ConcurrencyExceeded));
    }
    // A check has no end, so it needs none.
    allow(&two, &key, 1).await;
    for id in &held {
        assert_eq!(one.settle(*id, None), Ok(1));
    }
    let held = reserve_many(&two, &key, 3, 1).await;
    let state = two.check(&CheckRequest::new(&key));
    let told = state.limits().next().unwrap();
    assert_eq!(
        (told.kind, told.limit, told.remaining),
        (LimitKind::Permits, 3, 0)
    );
    assert_eq!(
        reserve(&one, &key, 1).await,
        Err(Reason::ConcurrencyExceeded)
    );
    // One of them was for nothing, the others count in full when the edge closes.
    assert_eq!(two.settle(held[0], Some(0)), Ok(0));
    assert!(one.close(DEADLINE).await.closed && two.close(DEADLINE).await.closed);
    assert_eq!(two.settle(held[1], None), Err(SettleError::Unknown));
    let state = world.state();
    assert_eq!((state.sums().0, state.used()), (7, 7));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_permit_comes_back_with_the_handler_that_held_it() {
    let world = World::with_nodes(1);
    let limits = [permits(1), limit("units", Per::Customer, 100)];
    let key = world.state().add_customer("acme", &limits);
    let edge = world.edge("e").await;
    let held = edge.hold(reserve_many(&edge, &key, 1, 9).await[0]);
    let handler = tokio::spawn(async move {
        let _held = held;
        std::future::pending::<()>().await;
    });
    assert_eq!(
        reserve(&edge, &key, 1).await,
        Err(Reason::ConcurrencyExceeded)
    );
    // The client broke off.
    handler.abort();
    let next = edge.hold(reserve_many(&edge, &key, 1, 9).await[0]);
    assert_eq!(next.settle(2), Ok(2));
    assert!(edge.close(DEADLINE).await.closed);
    assert_eq!(world.state().used(), 11);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn permits_of_a_lost_edge_come_back() {
    let world = World::with_nodes(1);
    let key = world.state().add_customer("acme", &[permits(2)]);
    let (lost, other) = (world.edge("lost").await, world.edge("other").await);
    reserve_many(&lost, &key, 2, 1).await;
    assert_eq!(
        reserve(&other, &key, 1).await,
        Err(Reason::ConcurrencyExceeded)
    );
    drop(lost);
    reserve_many(&other, &key, 2, 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_takes_one_permit_however_much_it_may_come_to() {
    let world = World::with_nodes(1);
    let limits = [permits(4), limit("units", Per::Customer, 100_000)];
    let key = world.state().add_customer("acme", &limits);
    let (one, two) = (world.edge("one").await, world.edge("two").await);
    // Both want them at the same time, so that they are divided.
    let (first, second) = tokio::join!(
        reserve_many(&one, &key, 2, 500),
        reserve_many(&two, &key, 2, 500)
    );
    assert_eq!(first.len() + second.len(), 4);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn permits_stay_in_use_when_their_key_is_revoked() {
    let world = World::with_nodes(1);
    let key = world.state().add_customer("acme", &[permits(2)]);
    let edge = world.edge("e").await;
    let held = reserve_many(&edge, &key, 2, 1).await;
    let next = world.state().add_key("acme");
    world.state().revoke(&key);
    until("it is revoked", || {
        edge.check(&CheckRequest::new(&key)).reason() == Reason::CredentialRevoked
    })
    .await;
    // Longer than the edge needs to let go of accounts that nobody has.
    for _ in 0..3 {
        let refused = reserve(&edge, &next, 1).await;
        assert_eq!(refused, Err(Reason::ConcurrencyExceeded));
    }
    assert_eq!(edge.settle(held[0], None), Ok(1));
    reserve_many(&edge, &next, 1, 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quota_counts_what_a_request_came_to_and_what_is_reported_beyond_it() {
    let world = World::with_nodes(1);
    let key = world
        .state()
        .add_customer("acme", &[limit("units", Per::Customer, 100)]);
    let edge = world.edge("e").await;
    let first = reserve(&edge, &key, 60).await.unwrap();
    assert_eq!(reserve(&edge, &key, 60).await, Err(Reason::QuotaExceeded));
    assert_eq!(edge.settle(first, Some(10)), Ok(10));
    let second = reserve(&edge, &key, 90).await.unwrap();
    assert_eq!(edge.settle(second, None), Ok(90));
    let request = CheckRequest::new(&key).with_cost(Cost::new(7).unwrap());
    assert_eq!(
        edge.check_or_wait(&request).await.reason(),
        Reason::QuotaExceeded
    );
    assert_eq!(edge.record(&request).await.reason(), Reason::Overage);
    assert!(edge.close(DEADLINE).await.closed);
    let state = world.state();
    assert_eq!(
        state.sums(),
        (107, 0, 7),
        "settled, out, and beyond the limit"
    );
    assert_eq!(state.used(), 107);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_permit_outlasts_its_reservation_while_it_is_held_and_else_counts_as_overrun() {
    let world = World::with_nodes(1);
    let limits = [permits(1), limit("units", Per::Customer, 100)];
    let key = world.state().add_customer("acme", &limits);
    let edge = world.edge("e").await;
    let first = reserve_many(&edge, &key, 1, 1).await[0];
    assert_eq!(edge.settle(first, Some(0)), Ok(0));
    let request = CheckRequest::new(&key);
    let briefly = async || {
        edge.reserve(&request, Duration::from_secs(2))
            .await
            .1
            .unwrap()
    };
    let held = edge.hold(briefly().await);
    world
        .until("its time is over", |state| state.used() == 1)
        .await;
    assert_eq!(
        reserve(&edge, &key, 1).await,
        Err(Reason::ConcurrencyExceeded)
    );
    assert_eq!(edge.status().traffic.overrun, 0);
    drop(held);
    briefly().await;
    until("it is counted", || edge.status().traffic.overrun == 1).await;
    reserve_many(&edge, &key, 1, 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_that_gets_no_permit_takes_nothing_of_rate_and_quota() {
    let world = World::with_nodes(1);
    // Too small to be divided: each request asks.
    let pace = hourly("pace", Per::Customer, 2);
    let limits = [pace, permits(1), limit("calls", Per::Customer, 100)];
    let key = world.state().add_customer("acme", &limits);
    let edge = world.edge("e").await;
    let first = reserve_many(&edge, &key, 1, 1).await[0];
    for _ in 0..3 {
        let refused = reserve(&edge, &key, 1).await;
        assert_eq!(refused, Err(Reason::ConcurrencyExceeded));
    }
    let beyond_the_burst = reserve(&edge, &key, 3).await;
    assert_eq!(
        beyond_the_burst,
        Err(Reason::RateLimited),
        "no permit helps"
    );
    assert_eq!(edge.settle(first, None), Ok(1));
    reserve_many(&edge, &key, 1, 1).await;
    assert!(edge.close(DEADLINE).await.closed);
    assert_eq!(world.state().sums().0, 2);
}
