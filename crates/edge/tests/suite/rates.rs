//! Tests of rates that are shared among several edges.

use crate::world::{DEADLINE, World, allow, limit, ready, until};
use std::time::{Duration, Instant};
use tollgate_core::base::ids::NodeId;
use tollgate_core::model::account::Per;
use tollgate_core::model::catalog::{Allowance, Limit, OnUnavailable, Pace};
use tollgate_core::model::rate::Rate;
use tollgate_edge::{CheckRequest, Cost, Edge, EdgeConfig, LimitKind, LimitState, Reason};

pub(crate) fn rate(per_second: u64, burst: u64) -> Limit {
    Limit {
        allowance: Allowance::Rate(Pace {
            rate: Rate::per_hour(per_second * 3600).unwrap(),
            burst,
        }),
        ..limit("pace", Per::Customer, 0)
    }
}

/// One unit an hour: whatever a test takes of its burst is gone.
pub(crate) fn hourly(name: &str, per: Per, burst: u64) -> Limit {
    let rate = Rate::per_hour(1).unwrap();
    Limit {
        allowance: Allowance::Rate(Pace { rate, burst }),
        ..limit(name, per, 0)
    }
}

/// Checks until `ends`, without a pause; answers how many were allowed.
pub(crate) async fn press(edge: &Edge, key: &str, ends: Instant) -> u64 {
    let mut admitted = 0;
    while Instant::now() < ends {
        let decision = edge.check_or_wait(&CheckRequest::new(key)).await;
        match decision.reason() {
            Reason::Ok => admitted += 1,
            Reason::RateLimited => {
                let retry = decision.outcome.retry_after_ms.expect("when to come again");
                assert!((1..=10_000).contains(&retry), "{retry}");
                tokio::time::sleep(Duration::from_millis(retry.min(20))).await;
            }
            other => panic!("{other:?}: {:?}", edge.status()),
        }
    }
    admitted
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_comes_too_fast_hears_when_to_come_again_and_then_passes() {
    let world = World::with_nodes(1);
    let limits = [limit("calls", Per::Customer, 1000), rate(5, 5)];
    let key = world.state().add_customer("acme", &limits);
    let edge = world.edge("e").await;
    let request = CheckRequest::new(&key);
    for _ in 0..3 {
        let refused = loop {
            let decision = edge.check_or_wait(&request).await;
            if !decision.is_allowed() {
                break decision;
            }
        };
        assert_eq!(refused.reason(), Reason::RateLimited);
        let is_it = |limit: &LimitState<'_>| Some(limit.name) == refused.refused_by();
        let told = refused.limits().find(is_it).unwrap();
        assert_eq!((told.kind, told.limit), (LimitKind::Rate, 5));
        let retry_ms = refused.outcome.retry_after_ms.unwrap();
        assert!(retry_ms <= 1000, "{retry_ms}");
        tokio::time::sleep(Duration::from_millis(retry_ms + 1)).await;
        allow(&edge, &key, 1).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_rate_says_when_its_next_unit_comes() {
    let world = World::with_nodes(1);
    let pace = Pace {
        rate: Rate::per_hour(60).unwrap(),
        burst: 1,
    };
    let each_minute = Limit {
        allowance: Allowance::Rate(pace),
        ..limit("pace", Per::Customer, 0)
    };
    let key = world.state().add_customer("acme", &[each_minute]);
    let edge = world.edge("e").await;
    allow(&edge, &key, 1).await;
    // First by its issuer, then by what the edge remembers of that.
    for _ in 0..2 {
        let refused = edge.check_or_wait(&CheckRequest::new(&key)).await;
        let retry_ms = refused.outcome.retry_after_ms;
        assert!(
            retry_ms.is_some_and(|ms| (30_000..=60_000).contains(&ms)),
            "{retry_ms:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_check_that_costs_more_than_the_burst_is_not_told_to_come_again() {
    let world = World::with_nodes(1);
    let key = world.state().add_customer("acme", &[rate(5, 5)]);
    let edge = world.edge("e").await;
    let request = CheckRequest::new(&key).with_cost(Cost::new(6).unwrap());
    let refused = edge.check_or_wait(&request).await;
    assert_eq!(refused.reason(), Reason::RateLimited);
    assert_eq!(refused.outcome.retry_after_ms, None);
    assert_eq!(edge.status().traffic.asks, 0, "nobody was asked");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_check_that_does_not_wait_spends_no_unit_at_the_issuer() {
    let world = World::with_nodes(1);
    let key = world.state().add_customer("acme", &[rate(5, 1)]);
    let edge = world.edge("e").await;
    let request = CheckRequest::new(&key);
    until("the caller is known", || {
        let _ = edge.check(&request);
        edge.status().principals == 1
    })
    .await;
    // One unit is too few to be divided: it stays at the issuer, for whoever waits for its answer.
    for _ in 0..10 {
        assert_eq!(edge.check(&request).reason(), Reason::Unavailable);
    }
    assert!(edge.close(DEADLINE).await.closed);
    assert_eq!(edge.status().traffic.asks, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn edges_that_press_together_stay_within_the_rate_and_use_it() {
    const PER_SECOND: u64 = 200;
    const BURST: u64 = 40;
    let world = World::with_nodes(3);
    let key = world
        .state()
        .add_customer("acme", &[rate(PER_SECOND, BURST)]);
    let (one, two) = (world.edge("one").await, world.edge("two").await);
    let began = Instant::now();
    let ends = began + Duration::from_secs(4);
    let (a, b) = tokio::join!(press(&one, &key, ends), press(&two, &key, ends));
    // Whatever was admitted lies between the first check and now.
    let passed_ms = u64::try_from(began.elapsed().as_millis()).unwrap() + 1;
    let most = BURST + (PER_SECOND * passed_ms).div_ceil(1000);
    assert!(a + b <= most, "{a} + {b} are more than {most}");
    assert!(a > 0 && b > 0, "{a} and {b}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rate_that_is_used_up_is_refused_without_asking_and_says_when_to_come_again() {
    let world = World::with_nodes(1);
    let key = world.state().add_customer("acme", &[rate(20, 20)]);
    let edge = world.edge("e").await;
    let (request, gives_up) = (CheckRequest::new(&key), Instant::now() + DEADLINE);
    loop {
        let asks = edge.status().traffic.asks;
        // For longer than any refusal of an issuer is remembered.
        press(&edge, &key, Instant::now() + Duration::from_millis(1500)).await;
        if edge.status().traffic.asks == asks {
            break;
        }
        assert!(Instant::now() < gives_up, "it goes on asking");
    }
    let (retry_ms, looked_ms) = loop {
        let checked = edge.check_or_wait(&request).await.outcome.retry_after_ms;
        let looked = edge.peek(&request).await.outcome.retry_after_ms;
        if let Some(both) = checked.zip(looked) {
            break both;
        }
        assert!(Instant::now() < gives_up, "no look is refused");
    };
    assert!(retry_ms.max(looked_ms) <= 51, "{retry_ms}, {looked_ms}");
    tokio::time::sleep(Duration::from_millis(retry_ms + 1)).await;
    assert!(edge.check(&request).is_allowed());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_burst_that_lies_at_one_edge_is_there_for_checks_at_another() {
    let world = World::with_nodes(1);
    let key = world.state().add_customer("acme", &[rate(2, 10)]);
    let (one, two) = (world.edge("one").await, world.edge("two").await);
    let request = CheckRequest::new(&key);
    let gives_up = Instant::now() + DEADLINE;
    // Half the rate, until the share is all but full.
    while one
        .check_or_wait(&request)
        .await
        .limits()
        .all(|limit| limit.remaining < 8)
    {
        assert!(Instant::now() < gives_up, "its share does not fill");
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    for check in 0..7 {
        assert_eq!(
            two.check_or_wait(&request).await.reason(),
            Reason::Ok,
            "{check}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_edge_that_is_alone_gets_nearly_all_of_the_burst_in_memory() {
    let world = World::with_nodes(1);
    let key = world.state().add_customer("acme", &[rate(100, 50)]);
    let (one, two) = (world.edge("one").await, world.edge("two").await);
    press(&two, &key, Instant::now() + Duration::from_secs(1)).await;
    // The other one wants nothing any more: what it held comes over, but for what the issuer keeps.
    let request = CheckRequest::new(&key);
    until("most of the burst is there at once", || {
        std::thread::sleep(Duration::from_millis(600));
        let at_once = (0..50).take_while(|_| one.check(&request).is_allowed());
        at_once.count() >= 45
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quota_is_not_touched_where_the_rate_refuses() {
    let world = World::with_nodes(1);
    let limits = [rate(20, 10), limit("calls", Per::Customer, 1000)];
    let key = world.state().add_customer("acme", &limits);
    let edge = world.edge("e").await;
    let admitted = press(&edge, &key, Instant::now() + Duration::from_secs(1)).await;
    assert!(admitted > 0);
    assert!(edge.close(DEADLINE).await.closed);
    assert_eq!(world.state().sums().0, admitted, "settled as admitted");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_check_that_one_rate_refuses_takes_nothing_of_another() {
    let world = World::with_nodes(1);
    // Too slow to be divided: each check asks for both.
    let limits = [hourly("all", Per::Customer, 3), hourly("each", Per::Key, 1)];
    let mut key = world.state().add_customer("acme", &limits);
    let edge = world.edge("e").await;
    let refused_by = async |key: &str| {
        let decision = edge.check_or_wait(&CheckRequest::new(key)).await;
        decision.refused_by().map(ToString::to_string)
    };
    for _ in 0..2 {
        allow(&edge, &key, 1).await;
        assert_eq!(refused_by(&key).await.unwrap(), "each");
        key = world.state().add_key("acme");
    }
    allow(&edge, &key, 1).await;
    key = world.state().add_key("acme");
    assert_eq!(refused_by(&key).await.unwrap(), "all");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_check_that_waits_while_its_slot_moves_asks_the_next_issuer() {
    let world = World::with_nodes(2);
    world.state().spread(&[NodeId(1)]);
    // Too small to be divided: each check asks.
    let key = world.state().add_customer("acme", &[rate(100, 1)]);
    let config = EdgeConfig {
        cold_deadline: DEADLINE,
        ..world.config("e")
    };
    let edge = ready(config).await;
    let request = CheckRequest::new(&key);
    until("the caller is known", || {
        edge.check(&request).customer().is_some()
    })
    .await;
    world.state().mute(NodeId(1));
    let (decision, ()) = tokio::join!(edge.check_or_wait(&request), async {
        until("it has asked", || edge.status().traffic.asks > 0).await;
        world.state().spread(&[NodeId(2)]);
    });
    // The bucket of a new epoch begins empty.
    assert!(
        matches!(decision.reason(), Reason::Ok | Reason::RateLimited),
        "{decision:?}"
    );
}

/// Checks that wait behind others until their time is over were answered for: the issuer serves all
/// that the rate allows.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_presses_a_rate_that_is_asked_for_does_not_pass_for_an_outage() {
    let world = World::with_nodes(1);
    // Too small to be divided, and so fast that its issuer refuses none of the asks that are under
    // way.
    let pace = Limit {
        on_unavailable: OnUnavailable::Allow,
        ..rate(200, 1)
    };
    let key = world.state().add_customer("acme", &[pace]);
    let config = EdgeConfig {
        cold_deadline: Duration::from_secs(4),
        ..world.config("e")
    };
    let edge = ready(config).await;
    until("the caller is known", || {
        edge.check(&CheckRequest::new(&key)).customer().is_some()
    })
    .await;
    let mut checks = tokio::task::JoinSet::new();
    for _ in 0..1000 {
        let (edge, key) = (edge.clone(), key.clone());
        checks.spawn(async move { edge.check_or_wait(&CheckRequest::new(&key)).await });
    }
    for decision in checks.join_all().await {
        if decision.reason() != Reason::Ok {
            assert_eq!(decision.reason(), Reason::RateLimited);
            assert_eq!(decision.refused_by().unwrap().as_str(), "pace");
            assert!(decision.outcome.retry_after_ms > Some(0));
        }
    }
}
