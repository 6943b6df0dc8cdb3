//! Tests of plans that change while an edge holds units, and of keys that change while a node lags.

use crate::rates::{press, rate};
use crate::reservations::{permits, reserve, reserve_many};
use crate::world::{DEADLINE, State, World, allow, limit, until};
use std::time::{Duration, Instant};
use tollgate_core::base::ids::{Slot, Units};
use tollgate_core::model::account::{Environment, Per};
use tollgate_core::model::catalog::{Allowance, Limit, OnSwitch, Overage, Quota};
use tollgate_core::model::window::Window;
use tollgate_edge::{CheckRequest, Edge, Reason};

/// Checks as long as one passes; answers how many did.
async fn spend(edge: &Edge, credential: &str) -> Units {
    let request = CheckRequest::new(credential);
    let mut passed = 0;
    loop {
        match edge.check_or_wait(&request).await.reason() {
            Reason::Ok => passed += 1,
            Reason::QuotaExceeded => return passed,
            other => panic!("{other}"),
        }
    }
}

fn daily(units: Units) -> Limit {
    Limit {
        allowance: Allowance::Quota(Quota {
            units,
            window: Window::Day,
            overage: Overage::Reject,
        }),
        ..limit("daily", Per::Customer, 0)
    }
}

async fn heard(world: &World, edge: &Edge) {
    let revision = world.state().ledger.catalog().revision();
    until("acted on", || edge.status().revision == revision).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_is_not_let_in_under_the_prefix_of_the_other_environment() {
    let world = World::with_nodes(1);
    let daily = limit("daily", Per::Customer, 100);
    let key = world.state().add_customer("acme", &[daily]);
    let other = world.state().last_key("acme", Environment::Test).text;
    let edge = world.edge("e").await;
    for (credential, expected) in [
        (&other, Reason::CredentialInvalid),
        (&key, Reason::Ok),
        (&other, Reason::CredentialInvalid),
    ] {
        let decision = edge.check_or_wait(&CheckRequest::new(credential)).await;
        assert_eq!(decision.reason(), expected);
    }
    assert_eq!(
        spend(&edge, &key).await,
        99,
        "what came with the refused is not lost"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn limits_are_added_lowered_and_removed_under_an_edge_with_units() {
    let world = World::with_nodes(1);
    let daily = |units| limit("daily", Per::Customer, units);
    let key = world.state().add_customer("acme", &[daily(100_000)]);
    let edge = world.edge("e").await;
    let request = CheckRequest::new(&key);
    assert!(edge.check_or_wait(&request).await.is_allowed());
    until("it holds units", || edge.status().held > 0).await;

    let site = limit("site", Per::License, 5);
    world.state().set_limits("acme", &[daily(100_000), site]);
    heard(&world, &edge).await;
    assert_eq!(
        spend(&edge, &key).await,
        5,
        "the added limit counts at once"
    );

    // Lowered below what was used: frozen. What is out, with the edge or in its node's pool, stays
    // good.
    world.state().set_limits("acme", &[daily(1)]);
    heard(&world, &edge).await;
    let committed = |state: &State| state.sums().0 + state.sums().1;
    let before = committed(&world.state());
    spend(&edge, &key).await;
    assert!(committed(&world.state()) <= before, "nothing new was had");

    // Removed: nobody is refused by it, and nothing of it stays at the edge.
    let other = limit("other", Per::Customer, 100);
    world.state().set_limits("acme", &[other]);
    heard(&world, &edge).await;
    assert_eq!(spend(&edge, &key).await, 100);
    assert!(edge.close(DEADLINE).await.is_nothing());
    let all_came_back = |state: &mut State| state.sums().1 == 0;
    world.until("what was out came back", all_came_back).await;
    assert_eq!(world.state().sums().2, 0, "no excess");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reset_reaches_callers_and_what_they_used_before_stays_where_it_was() {
    let world = World::with_nodes(1);
    let key = world.state().add_customer("acme", &[daily(3)]);
    world.state().set_limits("more", &[daily(7)]);
    let edge = world.edge("e").await;
    assert_eq!(spend(&edge, &key).await, 3);
    for (plan, had) in [("more", 7), ("acme", 0), ("more", 0)] {
        world.state().switch("acme", plan, OnSwitch::Reset);
        heard(&world, &edge).await;
        assert_eq!(spend(&edge, &key).await, had, "on {plan}");
    }
    assert!(edge.close(DEADLINE).await.is_nothing());
    let state = world.state();
    let rows = state.ledger.accounts();
    let settled: Vec<Units> = rows.map(|(_, row)| row.settled).collect();
    assert_eq!((settled, state.sums()), (vec![3, 7], (10, 0, 0)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_prorated_switch_reaches_callers_with_the_part_of_the_window_that_is_left() {
    let world = World::with_nodes(1);
    let key = world.state().add_customer("acme", &[daily(3)]);
    world.state().set_limits("more", &[daily(243)]);
    let edge = world.edge("e").await;
    assert_eq!(spend(&edge, &key).await, 3);
    // The world begins at 22:13:20: for the next 280 s, 17 of the 240 further units fall to the
    // rest of the day.
    world.state().switch("acme", "more", OnSwitch::Prorate);
    heard(&world, &edge).await;
    assert_eq!(spend(&edge, &key).await, 17);
}

/// How many checks pass from memory, one right after the other; at most 1,000.
fn at_once(edge: &Edge, key: &str) -> usize {
    let passes = |_: &u32| edge.check(&CheckRequest::new(key)).is_allowed();
    (0..1000).take_while(passes).count()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rate_is_raised_lowered_and_removed_under_an_edge_with_a_share() {
    let world = World::with_nodes(1);
    let calls = limit("calls", Per::Customer, 1_000_000_000);
    let key = world.state().add_customer("acme", &[rate(10, 10)]);
    let edge = world.edge("e").await;
    until("it has a share", || at_once(&edge, &key) > 0).await;

    world
        .state()
        .set_limits("acme", &[rate(1_000_000, 100_000)]);
    until("far more pass", || at_once(&edge, &key) == 1000).await;

    world.state().set_limits("acme", &[rate(2, 2)]);
    until("its share has shrunk", || at_once(&edge, &key) == 0).await;
    let began = Instant::now();
    let passed = press(&edge, &key, began + Duration::from_secs(1)).await;
    assert!(
        passed <= 2 + 2 * (began.elapsed().as_secs() + 1),
        "{passed}"
    );

    world.state().set_limits("acme", &[calls]);
    heard(&world, &edge).await;
    allow(&edge, &key, 1000).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn permits_are_raised_lowered_and_removed_while_requests_run() {
    let world = World::with_nodes(1);
    let key = world.state().add_customer("acme", &[permits(1)]);
    let edge = world.edge("e").await;
    let is_full = async || reserve(&edge, &key, 1).await == Err(Reason::ConcurrencyExceeded);
    let mut running = reserve_many(&edge, &key, 1, 1).await;
    assert!(is_full().await);

    world.state().set_limits("acme", &[permits(3)]);
    running.extend(reserve_many(&edge, &key, 2, 1).await);
    assert!(is_full().await);

    // Those that run go on. Once the share has shrunk, none begins beside the last.
    world.state().set_limits("acme", &[permits(1)]);
    let last = running.remove(0);
    let gives_up = Instant::now() + DEADLINE;
    while let Some(id) = running.pop() {
        assert_eq!(edge.settle(id, None), Ok(1));
        if running.is_empty() {
            running.extend(reserve(&edge, &key, 1).await);
        }
        assert!(Instant::now() < gives_up, "its share does not shrink");
    }
    assert_eq!(edge.settle(last, None), Ok(1));
    reserve_many(&edge, &key, 1, 1).await;
    assert!(is_full().await);

    world.state().set_limits("acme", &[daily(100)]);
    heard(&world, &edge).await;
    reserve_many(&edge, &key, 10, 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_key_is_judged_by_a_node_that_knows_less_than_the_edge() {
    let world = World::with_nodes(2);
    let daily = limit("daily", Per::Customer, 100);
    let revoked = world.state().add_customer("acme", &[daily]);
    let edge = world.edge("e").await;
    let created = {
        let mut state = world.state();
        // It is asked first.
        let (owner, _) = state.ledger.route(Slot::of("acme")).owner.unwrap();
        state.fall_behind(owner);
        state.revoke(&revoked);
        state.add_key("acme")
    };
    heard(&world, &edge).await;
    for (key, reason) in [(revoked, Reason::CredentialRevoked), (created, Reason::Ok)] {
        let decision = edge.check_or_wait(&CheckRequest::new(&key)).await;
        assert_eq!(decision.reason(), reason);
    }
    assert!(
        world.state().asked.resolves_behind >= 2,
        "else this tests nothing"
    );
}
