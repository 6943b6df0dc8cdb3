//! Tests when the shares of a rate are recalled, and when they are granted again.

use crate::shares::clock::{MS, SECOND};
use crate::shares::edge::EdgeWake;
use crate::shares::figures::{passed, world};
use crate::shares::observer::Limits;
use crate::shares::world::{Event, RATE, World};
use tollgate_core::model::account::AccountId;

/// How many edges have a share.
fn holders(world: &World) -> usize {
    let edges = world.edges.iter();
    let shares = edges.map(|edge| edge.rate.valid(edge.clock.read(world.now)));
    shares.filter(|share| !share.is_none()).count()
}

/// Two edges want 2 of 10 a second; then more come to the first at once than it has. They are
/// recalled for 20 s.
fn recalled() -> World {
    let mut world = world(1, (10, 40), &[2, 2]);
    assert_eq!(holders(&world), 2);
    for check in 0..30 {
        world.schedule(
            world.now + check,
            Event::Edge(0, 1, EdgeWake::Check(true, 0)),
        );
    }
    world.run(world.now + 30);
    // Each of them has drawn a next one.
    world.demand(0, 2 * 3600);
    assert_eq!(passed(&mut world, SECOND)[0].1, 0, "refused");
    assert_eq!(holders(&world), 0);
    world
}

#[test]
fn shares_come_back_after_a_while_and_nobody_is_refused_meanwhile() {
    let mut world = recalled();
    let passed = passed(&mut world, 22 * SECOND);
    assert_eq!((passed[0].1, passed[1].1, holders(&world)), (0, 0, 2));
    assert_eq!(world.nodes[0].divider.counts().recalled, 1);
    assert_eq!(world.observer.broken, None);
}

#[test]
fn shares_come_back_with_another_limit() {
    let mut world = recalled();
    world.limit(Limits {
        rate: 5000 * 3600,
        ..world.setup.limits
    });
    world.run(world.now + SECOND);
    assert_eq!(holders(&world), 2);
}

#[test]
fn shares_come_back_for_a_check_that_does_not_wait() {
    let mut world = recalled();
    let edge = &mut world.edges[1];
    let now = edge.clock.read(world.now);
    edge.sharer
        .handle_lack(now, &AccountId::parse(RATE).unwrap(), 1);
    world.run(world.now + SECOND);
    assert_eq!(holders(&world), 2);
}

#[test]
fn shares_come_back_where_answers_do_not_in_time() {
    let mut world = recalled();
    world.cut(0, 1, world.now + 500 * MS);
    world.schedule(world.now, Event::Edge(1, 1, EdgeWake::Check(true, 0)));
    world.run(world.now + 3 * SECOND);
    assert_eq!(holders(&world), 2);
}

#[test]
fn one_costly_check_recalls_nothing_of_a_fast_rate() {
    let mut world = world(1, (1000, 1000), &[400, 0]);
    let edge = &mut world.edges[1];
    let now = edge.clock.read(world.now);
    edge.sharer
        .handle_want(now, &AccountId::parse(RATE).unwrap(), 200);
    world.run(world.now + SECOND);
    assert_eq!(world.nodes[0].divider.counts().recalled, 0);
}

#[test]
fn a_fast_rate_stays_divided_though_each_edge_last_lacked_units_for_a_costly_check() {
    let mut world = world(1, (1000, 1000), &[300, 300]);
    for edge in &mut world.edges {
        let now = edge.clock.read(world.now);
        edge.sharer
            .handle_want(now, &AccountId::parse(RATE).unwrap(), 100);
    }
    world.run(world.now + SECOND);
    assert_eq!(holders(&world), 2);
}

#[test]
fn a_check_that_costs_more_than_an_hour_brings_ends_no_recall() {
    let mut world = recalled();
    let edge = &mut world.edges[1];
    let now = edge.clock.read(world.now);
    edge.sharer
        .handle_want(now, &AccountId::parse(RATE).unwrap(), 10 * 3600 + 1);
    world.run(world.now + SECOND);
    assert_eq!(holders(&world), 0);
}
