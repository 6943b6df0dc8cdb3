//! Tests of checks against real issuers that need real threads or the real allocator.

use crate::world::{DEADLINE, World, limit, rate, until};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tollgate_core::base::ids::Units;
use tollgate_core::model::account::Per;
use tollgate_edge::{CheckRequest, Cost, Edge, Reason};

const THREADS: usize = 3;
/// The cost of each check. It is large, so that few checks exhaust the limits.
const COST: Units = 10_000;

/// Checks from several threads until `on` is cleared or the quota is exhausted. Returns the
/// admitted units.
fn load(edge: &Edge, credential: &str, on: &AtomicBool) -> Units {
    let admitted = AtomicU64::new(0);
    let request = CheckRequest {
        cost: Cost::new(COST).unwrap(),
        ..CheckRequest::new(credential)
    };
    let check = || {
        while on.load(Ordering::Relaxed) {
            match edge.admit(&request).reason {
                Reason::Ok => drop(admitted.fetch_add(COST, Ordering::Relaxed)),
                Reason::QuotaExceeded => return,
                // More units are on their way.
                Reason::Unavailable | Reason::RateLimited => std::thread::yield_now(),
                other => panic!("{other:?}"),
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..THREADS {
            scope.spawn(check);
        }
    });
    admitted.into_inner()
}

/// Runs [`load`] until `is` returns true.
fn load_until(what: &str, edge: &Edge, credential: &str, mut is: impl FnMut() -> bool) -> Units {
    let on = AtomicBool::new(true);
    let began = Instant::now();
    let admitted = tokio::task::block_in_place(|| {
        std::thread::scope(|scope| {
            let load = scope.spawn(|| load(edge, credential, &on));
            while !is() && began.elapsed() < DEADLINE {
                std::thread::yield_now();
            }
            on.store(false, Ordering::Relaxed);
            load.join().unwrap()
        })
    });
    assert!(began.elapsed() < DEADLINE, "never: {what}");
    admitted
}

/// The ledger's totals for each account, followed by the total of the meter.
fn settled(world: &World) -> Vec<Units> {
    let state = world.state();
    let accounts = state.ledger.accounts().map(|(_, row)| row.settled);
    accounts.chain([state.used()]).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hot_caller_is_counted_to_the_unit() {
    let world = World::with_nodes(1);
    let limits = [
        limit("daily", Per::Customer, 1 << 40),
        limit("own", Per::Key, 1 << 40),
    ];
    let key = world.state().add_customer("acme", &limits);
    let edge = world.edge("e").await;
    assert!(
        edge.check_or_wait(&CheckRequest::new(&key))
            .await
            .is_allowed()
    );
    let is_reported = || edge.status().traffic.reports_settled >= 3;
    let admitted = 1 + load_until("three reports are settled", &edge, &key, is_reported);
    assert!(edge.close(DEADLINE).await.is_nothing());
    assert_eq!(settled(&world), [admitted; 3]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hot_caller_gets_all_of_its_quota_and_not_a_unit_more() {
    const LIMIT: Units = 3_000_000_000;
    let world = World::with_nodes(1);
    let limits = [
        limit("daily", Per::Customer, LIMIT),
        limit("own", Per::Key, 1 << 40),
    ];
    let key = world.state().add_customer("acme", &limits);
    let edge = world.edge("e").await;
    let on = AtomicBool::new(true);
    let admitted = tokio::task::block_in_place(|| load(&edge, &key, &on));
    assert_eq!(admitted, LIMIT);
    assert!(edge.close(DEADLINE).await.is_nothing());
    assert_eq!(settled(&world), [LIMIT; 3]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hot_caller_gets_all_of_its_rate_and_never_more() {
    const PER_SECOND: Units = 1_000_000;
    const BURST: Units = 2_000_000_000;
    let world = World::with_nodes(1);
    // The bucket of a new epoch begins empty.
    let filled = Duration::from_secs(BURST / PER_SECOND + 1);
    world.state().pass(filled);
    let limits = [
        rate(PER_SECOND, BURST),
        limit("daily", Per::Customer, 1 << 40),
    ];
    let key = world.state().add_customer("acme", &limits);
    let edge = world.edge("e").await;
    let began = Instant::now();

    let mut admitted = load_until("half of it was used by a hot caller", &edge, &key, || {
        edge.check_counts().of(Reason::Ok) * COST > BURST / 2
    });
    // The issuer keeps a part of the burst for checks that ask it.
    let large = CheckRequest {
        cost: Cost::new(100 * COST).unwrap(),
        ..CheckRequest::new(&key)
    };
    let most = || {
        let refilled = u128::from(PER_SECOND) * began.elapsed().as_nanos() / 1_000_000_000;
        BURST + Units::try_from(refilled).unwrap()
    };
    loop {
        if edge.check_or_wait(&large).await.is_allowed() {
            admitted += 100 * COST;
        } else if admitted >= most() / 100 * 99 {
            break;
        }
        assert!(
            admitted <= most() && began.elapsed() < DEADLINE,
            "{admitted} of {}",
            most()
        );
    }
    assert!(edge.close(DEADLINE).await.is_nothing());
    assert_eq!(settled(&world), [admitted; 2]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_allowed_check_allocates_nothing() {
    let world = World::with_nodes(1);
    let one = [
        limit("daily", Per::Customer, 100_000),
        limit("own", Per::Key, 100_000),
    ];
    let two = [one[0].clone(), limit("more", Per::License, 100_000)];
    let acme = world.state().add_customer("acme", &one);
    let bolt = world.state().add_customer("bolt", &two);
    // Shares the customer's cell with the key before, so its cells lie in two places.
    let other = world.state().add_key("acme");
    let keys = [acme, bolt, other];
    let edge = world.edge("e").await;
    let ten = Cost::new(10).unwrap();
    for key in &keys {
        // Also makes what this thread keeps.
        let request = CheckRequest::new(key).with_cost(ten);
        assert!(edge.check_or_wait(&request).await.is_allowed());
    }
    for key in &keys {
        let request = CheckRequest::new(key);
        until("units are here", || edge.check(&request).is_allowed()).await;
        let mut allowed = [false; 2];
        let counted = allocation_counter::measure(|| {
            let decision = edge.check(&request);
            allowed = [decision.is_allowed(), edge.admit(&request).is_allowed()];
        });
        assert_eq!(allowed, [true; 2], "{:?}", edge.status());
        assert_eq!(counted.count_total, 0);
    }
    let refused = allocation_counter::measure(|| {
        assert!(!edge.check(&CheckRequest::new("nobody's")).is_allowed());
    });
    assert_eq!(refused.count_total, 0, "nor does abuse");
}
