//! Tests of `on_unavailable`, which decides what an edge does while no node answers.

use crate::rates::rate;
use crate::reservations::permits;
use crate::world::{DEADLINE, World, allow, limit, ready, until};
use std::time::Duration;
use tollgate_core::base::ids::{NodeId, Slot};
use tollgate_core::model::account::Per;
use tollgate_core::model::catalog::{Limit, OnUnavailable};
use tollgate_edge::{CheckRequest, Cost, Edge, EdgeConfig, Reason};

const QUOTA: u64 = 10_000;

fn stating(on_unavailable: OnUnavailable) -> Limit {
    Limit {
        on_unavailable,
        ..limit("calls", Per::Customer, QUOTA)
    }
}

/// Checks until one is refused, at most `most`; answers how many passed and why the last did not.
async fn press(edge: &Edge, key: &str, most: u64) -> (u64, Option<Reason>) {
    for passed in 0..most {
        let decision = edge.check_or_wait(&CheckRequest::new(key)).await;
        match decision.reason() {
            Reason::Emergency => {}
            other => return (passed, Some(other)),
        }
    }
    (most, None)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn limits_say_whether_checks_go_on_and_all_that_passes_is_billed() {
    let world = World::with_nodes(1);
    let stated = [
        ("deny", OnUnavailable::Deny),
        ("emergency", OnUnavailable::Emergency),
        ("allow", OnUnavailable::Allow),
    ];
    let keys =
        stated.map(|(customer, stated)| world.state().add_customer(customer, &[stating(stated)]));
    let config = EdgeConfig {
        max_stale: Duration::from_secs(2),
        cold_deadline: Duration::from_millis(50),
        ..world.config_with_journal("e")
    };
    let edge = ready(config.clone()).await;
    for key in &keys {
        until("it is known", || {
            edge.check(&CheckRequest::new(key)).is_allowed()
        })
        .await;
        allow(&edge, key, 1).await;
    }
    world.state().mute(NodeId(1));
    until("nobody is there", || !edge.status().ready).await;
    assert!(edge.can_admit(), "two of its callers fail open");
    let held = edge.status().held;
    let peek = async |key| edge.peek(&CheckRequest::new(key)).await.reason();
    assert_eq!(peek(&keys[0]).await, Reason::Unavailable);
    assert_eq!(peek(&keys[1]).await, Reason::Emergency);
    assert_eq!(
        press(&edge, &keys[0], 1).await,
        (0, Some(Reason::Unavailable))
    );
    let (in_emergency, why) = press(&edge, &keys[1], QUOTA).await;
    assert_eq!(why, Some(Reason::Unavailable));
    assert!(
        0 < in_emergency && in_emergency <= held,
        "{in_emergency} of {held}"
    );
    assert_eq!(press(&edge, &keys[2], 2 * QUOTA).await, (2 * QUOTA, None));
    assert_eq!(peek(&keys[1]).await, Reason::Unavailable);
    assert_eq!(peek(&keys[2]).await, Reason::Emergency);
    let (begun, permits) = edge.begin(&CheckRequest::new(&keys[0])).await;
    assert!(begun.reason() == Reason::Unavailable && permits.is_none());
    let stranger = world.state().add_key("allow");
    assert_eq!(
        press(&edge, &stranger, 1).await,
        (0, Some(Reason::Unavailable))
    );
    // Back again.
    world.state().hear(NodeId(1));
    until("it is ready again", || edge.status().ready).await;
    assert_eq!(press(&edge, &keys[0], 1).await, (0, Some(Reason::Ok)));
    assert!(edge.close(DEADLINE).await.closed);
    let passed = 2 * 3 + in_emergency + 2 * QUOTA + 1;
    let state = world.state();
    let (settled, _, excess) = state.sums();
    assert_eq!((settled, state.used()), (passed, passed));
    assert!(excess >= QUOTA, "{excess} beyond the limits");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn users_go_on_as_well_also_those_who_come_only_then() {
    let world = World::with_nodes(1);
    let each = Limit {
        on_unavailable: OnUnavailable::Allow,
        ..limit("each", Per::User, QUOTA)
    };
    let key = world.state().add_customer("acme", &[each]);
    let config = EdgeConfig {
        max_stale: Duration::from_secs(2),
        ..world.config("e")
    };
    let edge = ready(config).await;
    let by = |user| CheckRequest::new(&key).by_user(user);
    let known = edge.check_or_wait(&by("anna")).await;
    assert_eq!(known.reason(), Reason::Ok);
    world.state().mute(NodeId(1));
    until("nobody is there", || !edge.status().ready).await;
    for user in ["anna", "bert", ""] {
        let decision = edge.check_or_wait(&by(user)).await;
        assert_eq!(decision.reason(), Reason::Emergency, "{user}");
    }
    // Who does not wait finds it next time.
    until("carl is told apart", || {
        edge.check(&by("carl")).reason() == Reason::Emergency
    })
    .await;
    world.state().hear(NodeId(1));
    until("it is ready again", || edge.status().ready).await;
    assert!(edge.close(DEADLINE).await.closed);
    let state = world.state();
    assert_eq!((state.sums().0, state.used()), (5, 5));
    let rows = state.ledger.accounts().count();
    assert_eq!(rows, 4, "each in an account of its own");
}

/// More checks at once than may wait for units: an answer that none of them has got is no outage.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flood_does_not_pass_for_an_outage() {
    let world = World::with_nodes(1);
    let calls = Limit {
        on_unavailable: OnUnavailable::Allow,
        ..limit("calls", Per::Customer, 10)
    };
    let key = world.state().add_customer("acme", &[calls]);
    let edge = ready(world.config("e")).await;
    allow(&edge, &key, 1).await;
    let mut checks = tokio::task::JoinSet::new();
    for _ in 0..10_000 {
        let (edge, key) = (edge.clone(), key.clone());
        checks.spawn(async move { edge.check_or_wait(&CheckRequest::new(&key)).await.reason() });
    }
    let reasons = checks.join_all().await;
    let count = |reason| reasons.iter().filter(|found| **found == reason).count();
    assert_eq!((count(Reason::Ok), count(Reason::Emergency)), (9, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_issuer_that_the_edge_has_no_address_for_is_in_its_status_while_it_issues() {
    let world = World::with_nodes(2);
    // Nodes of the first protocol do not name the members.
    world.state().protocol = 1;
    let mut config = world.config("e");
    config.nodes.truncate(1);
    let edge = ready(config).await;
    let strangers = || edge.status().strangers.into_iter().collect::<Vec<_>>();
    let half = Slot::all().count() / 2;
    until("the other node is named", || {
        strangers() == [(NodeId(2), half)]
    })
    .await;
    world.state().spread(&[NodeId(1)]);
    until("it issues nothing any more", || strangers().is_empty()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_plan_of_permits_alone_does_not_say_to_go_on() {
    let world = World::with_nodes(1);
    let key = world.state().add_customer("acme", &[permits(1)]);
    let config = EdgeConfig {
        max_stale: Duration::from_secs(2),
        ..world.config("e")
    };
    let edge = ready(config).await;
    allow(&edge, &key, 1).await;
    world.state().mute(NodeId(1));
    until("nobody is there", || !edge.status().ready).await;
    assert_eq!(
        edge.check(&CheckRequest::new(&key)).reason(),
        Reason::Unavailable
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn checks_go_on_without_waiting_while_their_issuer_alone_is_silent() {
    let world = World::with_nodes(2);
    world.state().spread(&[NodeId(1)]);
    let paced = Limit {
        on_unavailable: OnUnavailable::Allow,
        ..rate(QUOTA, QUOTA)
    };
    let limits = [
        ("denied", stating(OnUnavailable::Deny)),
        ("counted", stating(OnUnavailable::Allow)),
        ("paced", paced),
    ];
    let keys = limits.map(|(customer, limit)| world.state().add_customer(customer, &[limit]));
    let edge = world.edge("e").await;
    for key in &keys {
        until("it is known", || {
            edge.check(&CheckRequest::new(key)).is_allowed()
        })
        .await;
    }
    world.state().mute(NodeId(1));
    // More than an edge ever holds.
    let all = Cost::new(QUOTA).unwrap();
    let [denied, counted, paced] = keys
        .each_ref()
        .map(|key| CheckRequest::new(key).with_cost(all));
    for request in [counted, paced] {
        until("it goes on", || {
            edge.check(&request).reason() == Reason::Emergency
        })
        .await;
        tokio::select! {
            biased;
            decision = edge.check_or_wait(&request) => assert_eq!(decision.reason(), Reason::Emergency),
            () = std::future::ready(()) => panic!("it waits"),
        }
    }
    until("it says so", || {
        edge.status().silent_slots == Slot::all().count()
    })
    .await;
    assert!(edge.status().ready, "the other node confirms the view");
    assert_eq!(edge.peek(&counted).await.reason(), Reason::Emergency);
    assert_eq!(edge.check(&denied).reason(), Reason::Unavailable);
    world.state().hear(NodeId(1));
    until("the quota holds again", || {
        edge.check(&counted).reason() == Reason::QuotaExceeded
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rate_that_allows_goes_on_within_what_is_held_of_a_quota_that_denies() {
    let world = World::with_nodes(2);
    world.state().spread(&[NodeId(1)]);
    // Too small to be divided: no check passes it without its issuer.
    let pace = Limit {
        on_unavailable: OnUnavailable::Allow,
        ..rate(100, 1)
    };
    let limits = [stating(OnUnavailable::Deny), pace];
    let keys = ["one", "two"].map(|customer| world.state().add_customer(customer, &limits));
    let config = EdgeConfig {
        max_stale: Duration::from_secs(8),
        ..world.config("e")
    };
    let edge = ready(config).await;
    for key in &keys {
        allow(&edge, key, 1).await;
    }
    world.state().mute(NodeId(1));
    until("it is silent", || edge.status().silent_slots > 0).await;
    let [one, two] = keys.each_ref().map(|key| CheckRequest::new(key));
    let goes_on = |_: &u64| edge.check(&one).reason() == Reason::Emergency;
    let passed = (0..QUOTA).take_while(goes_on).count() as u64;
    assert!(passed > 0);
    assert_eq!(edge.check(&one).reason(), Reason::Unavailable);
    assert!(edge.peek(&two).await.is_allowed(), "it has units");
    let all = two.with_cost(Cost::new(QUOTA).unwrap());
    assert_eq!(edge.peek(&all).await.reason(), Reason::QuotaExceeded);
    // Now the key may have been revoked.
    world.state().mute(NodeId(2));
    until("nobody is there", || !edge.status().ready).await;
    assert_eq!(edge.check(&two).reason(), Reason::Unavailable);
    (1..=2).for_each(|node| world.state().hear(NodeId(node)));
    assert!(edge.close(DEADLINE).await.closed);
    let (settled, _, excess) = world.state().sums();
    assert_eq!((settled, excess), (2 + passed, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn use_that_has_happened_is_billed_though_nobody_can_be_asked() {
    let world = World::with_nodes(1);
    let limits = [stating(OnUnavailable::Deny)];
    let key = world.state().add_customer("acme", &limits);
    let config = EdgeConfig {
        max_stale: Duration::from_secs(2),
        cold_deadline: Duration::from_millis(50),
        ..world.config("e")
    };
    let edge = ready(config).await;
    until("it is known", || {
        edge.check(&CheckRequest::new(&key)).is_allowed()
    })
    .await;
    world.state().mute(NodeId(1));
    let used = CheckRequest::new(&key).with_cost(Cost::new(QUOTA / 4).unwrap());
    // First it lacks units, then a view that is proved as well.
    assert_eq!(edge.record(&used).await.reason(), Reason::Emergency);
    until("nobody is there", || !edge.status().ready).await;
    assert_eq!(edge.record(&used).await.reason(), Reason::Emergency);
    let stranger = world.state().add_key("acme");
    let unknown = edge.record(&CheckRequest::new(&stranger)).await;
    assert_eq!(unknown.reason(), Reason::Unavailable, "whom to bill?");
    world.state().hear(NodeId(1));
    assert!(edge.close(DEADLINE).await.closed);
    let (state, all) = (world.state(), 1 + QUOTA / 2);
    assert_eq!((state.sums().0, state.used()), (all, all));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_edge_whose_callers_all_fail_closed_admits_nobody_in_an_outage() {
    let world = World::with_nodes(1);
    let key = world
        .state()
        .add_customer("acme", &[stating(OnUnavailable::Deny)]);
    let config = EdgeConfig {
        max_stale: Duration::from_secs(2),
        ..world.config("e")
    };
    let edge = ready(config).await;
    assert!(
        edge.check_or_wait(&CheckRequest::new(&key))
            .await
            .is_allowed()
    );
    assert!(edge.can_admit());
    world.state().mute(NodeId(1));
    until("it admits nobody", || !edge.can_admit()).await;
    world.state().hear(NodeId(1));
    until("it admits again", || edge.can_admit()).await;
}
