//! Tests of seats at connected edges.

use crate::world::{DEADLINE, World, limit, name, until};
use tollgate_core::base::tagged::Tagged;
use tollgate_core::model::account::{Environment, Per};
use tollgate_core::model::catalog::{Limit, OnUnavailable};
use tollgate_core::model::terms::{PlanTerms, Seats};
use tollgate_core::protocol::admin::{AdminReply, Change};
use tollgate_core::protocol::item::TaggedItem;
use tollgate_core::protocol::seats::SeatId;
use tollgate_edge::{Decision, Edge, Reason, Request};

fn set_seats(world: &World, per: Per, count: u32) {
    let calls = Limit {
        on_unavailable: OnUnavailable::Allow,
        ..limit("calls", per, 1_000_000)
    };
    let terms = PlanTerms {
        seats: Some(Seats {
            count,
            idle_ms: None,
        }),
        ..PlanTerms::default()
    };
    let (id, limits) = (name("acme"), vec![calls]);
    let items = vec![TaggedItem::Plan { id, limits, terms }.into()];
    let reply = world.state().admin(Change::Apply { items });
    assert!(matches!(reply, AdminReply::Done { .. }), "{reply:?}");
}

/// A cluster, and a key on a plan with these seats and a quota that fails open.
fn team(per: Per, count: u32) -> (World, String) {
    let world = World::with_nodes(1);
    world.state().admin(Change::RaiseClusterVersion { to: 2 });
    let first = [limit("first", Per::Customer, 1)];
    let key = world.state().add_customer("acme", &first);
    set_seats(&world, per, count);
    (world, key)
}

fn by<'a>(key: &'a str, user: &'a str) -> Request<'a> {
    let mut request = Request::new(key);
    request.user = Some(user);
    request
}

async fn check(edge: &Edge, key: &str, user: &str) -> Decision {
    edge.on(&by(key, user)).check_or_wait().await
}

fn seat(user: &str) -> SeatId {
    SeatId {
        license: name("acme-license"),
        environment: Environment::Live,
        user: name(user),
    }
}

fn users(world: &World) -> Vec<String> {
    let state = world.state();
    let seats = state.ledger.seats(None, None);
    seats.map(|(id, _)| id.user.to_string()).collect()
}

async fn catch_up(world: &World, edge: &Edge, key: &str) {
    let revision = world.state().ledger.catalog().revision();
    let mut refused = Request::new(key);
    refused.scopes = &["none"];
    let is_applied = || edge.on(&refused).admit().revision >= revision;
    until("the edge to apply the change", is_applied).await;
}

#[tokio::test]
async fn only_a_request_that_may_be_made_claims_a_seat() {
    let (world, key) = team(Per::Customer, 2);
    let edge = world.edge("e1").await;
    let mut anna = by(&key, "anna");
    assert_eq!(edge.on(&anna).peek().await.reason(), Reason::Ok);
    assert_eq!(edge.on(&anna).record().await.reason(), Reason::Ok);
    assert_eq!(edge.on(&anna).entitlements().await.seats_in_use(), Some(0));
    anna.scopes = &["admin"];
    let refused = edge.on(&anna).check_or_wait().await;
    assert_eq!(refused.reason(), Reason::InsufficientScope);
    assert!(users(&world).is_empty());

    let seated = check(&edge, &key, "anna").await;
    assert!(seated.explain().join(" ").contains("holds a seat"));
    let other_key = world.state().add_key("acme");
    assert_eq!(check(&edge, &other_key, "anna").await.reason(), Reason::Ok);
    let unnamed = check(&edge, &key, "").await;
    let of_key = format!("key:{}", unnamed.key().unwrap());
    assert_eq!(users(&world), ["anna", of_key.as_str()]);

    let bert = by(&key, "bert");
    assert_eq!(edge.on(&bert).peek().await.reason(), Reason::SeatLimit);
    let refused = check(&edge, &key, "bert").await;
    assert_eq!(refused.reason(), Reason::SeatLimit);
    assert_eq!(refused.seats_in_use(), Some(2));
    assert!(refused.explain().join(" ").contains("none is free"));

    let (anna, mut allocations) = (by(&key, "anna"), 0);
    until("units for another check", || {
        let mut is_allowed = false;
        let admit = || is_allowed = edge.on(&anna).admit().is_allowed();
        allocations = allocation_counter::measure(admit).count_total;
        is_allowed
    })
    .await;
    assert_eq!(allocations, 0);
    assert!(edge.close(DEADLINE).await.closed);
    assert_eq!(world.state().used(), 5, "the refusals are not charged");
}

#[tokio::test]
async fn refused_users_get_no_accounts() {
    let (world, key) = team(Per::User, 1);
    let edge = world.edge("e1").await;
    assert_eq!(check(&edge, &key, "anna").await.reason(), Reason::Ok);
    for number in 0..200 {
        let refused = check(&edge, &key, &format!("guest{number}")).await;
        assert_eq!(refused.reason(), Reason::SeatLimit);
    }
    assert!(edge.close(DEADLINE).await.closed);
    let state = world.state();
    let mut accounts = state.ledger.accounts();
    assert!(accounts.all(|(id, _)| !id.as_str().contains("guest")));
}

#[tokio::test]
async fn an_edge_that_has_applied_a_release_or_a_lowered_count_honours_the_seat_no_more() {
    let (world, key) = team(Per::Customer, 2);
    let edge = world.edge("e1").await;
    let reason = async |user: &str| check(&edge, &key, user).await.reason();
    assert_eq!(
        [reason("anna").await, reason("bert").await],
        [Reason::Ok; 2]
    );
    assert_eq!(reason("carl").await, Reason::SeatLimit);

    world
        .state()
        .admin(Change::ReleaseSeat(Tagged(seat("bert"))));
    catch_up(&world, &edge, &key).await;
    assert_eq!(users(&world), ["anna"], "looking again claims nothing");
    assert_eq!(reason("carl").await, Reason::Ok);
    assert_eq!(reason("bert").await, Reason::SeatLimit);

    set_seats(&world, Per::Customer, 1);
    catch_up(&world, &edge, &key).await;
    assert_eq!(reason("carl").await, Reason::SeatLimit);
    assert_eq!(reason("anna").await, Reason::Ok);
}
