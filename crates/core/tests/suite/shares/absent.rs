//! Checks that a new epoch does not wait for an edge that is long dead, but does wait for one that
//! only seemed dead.

use crate::shares::clock::{MS, SECOND, Time};
use crate::shares::figures::{passed, world};
use crate::shares::trouble::Broken;
use crate::shares::world::World;
use tollgate_core::ledger::tables::absence::Absence;
use tollgate_core::protocol::command::{Attendance, Command};

const LONG: Time = 600 * SECOND;

fn absence(world: &World, edge: usize) -> Option<Absence> {
    world.ledger.absence(world.edges[edge].boot)
}

fn has_share(world: &World, edge: usize) -> bool {
    let edge = &world.edges[edge];
    !edge.rate.valid(edge.clock.read(world.now)).is_none()
}

fn tell(world: &mut World, attendance: Attendance) {
    world.commit(Command::Attendance(attendance));
}

fn miss(world: &mut World, edge: usize) {
    let silent = vec![world.edges[edge].boot];
    tell(
        world,
        Attendance {
            silent,
            ..Attendance::default()
        },
    );
}

/// The second edge reaches only the issuer, and is missed. That issuer may be cut off from the
/// leader; else only its commands are lost. The slot moves after so long, and the first edge wants
/// all.
fn moves_after(seed: u64, time: Time, is_cut: bool) -> Broken {
    let mut world = world(seed, (100, 50), &[40, 40]);
    world.cut(1, 1, LONG);
    world.nodes[0].is_cut = is_cut;
    world.nodes[0].loses_commands = true;
    miss(&mut world, 1);
    world.run(world.now + time);
    world.assign(1);
    world.demand(0, 200 * 3600);
    world.run(world.now + 8 * SECOND);
    world.observer.broken.take()
}

/// An edge is absent to the next issuer while the former one, which does not know that, has just
/// extended its contact.
pub(crate) fn missed(seed: u64) -> Broken {
    moves_after(seed, seed % 9 * SECOND + 100 * MS, true)
}

/// An absent edge goes on talking to its issuer, whose word that it is back never reaches the log.
pub(crate) fn never_back(seed: u64) -> Broken {
    moves_after(seed, 10 * SECOND, false)
}

/// An edge that is gone reaches only its issuer, which is cut off and deposed: the next one does
/// not wait for that edge, while the former's confirmation still holds. All checks ask.
pub(crate) fn asks_the_deposed(seed: u64) -> Broken {
    let mut world = world(seed, (100, 2), &[200, 200]);
    world.cut(1, 1, LONG);
    world.nodes[0].loses_commands = true;
    miss(&mut world, 1);
    // Edges hear of the move with their next keepalive, at a full second.
    world.run(world.now + 10 * SECOND + 900 * MS);
    world.nodes[0].is_cut = true;
    world.assign(1);
    world.run(world.now + 3 * SECOND);
    world.observer.broken.take()
}

#[test]
fn an_edge_that_is_missed_by_mistake_gets_nothing_that_the_next_issuer_does_not_know() {
    for seed in 0..20 {
        for run in [missed, never_back, asks_the_deposed] {
            assert_eq!(run(seed), None, "{seed}");
        }
    }
}

#[test]
fn no_takeover_waits_for_an_edge_that_died_25_seconds_ago() {
    for seed in 0..20 {
        let mut world = world(seed, (100, 50), &[10, 10, 0]);
        world.restart_edge(1, false);
        // Its contact ends after 5 s, it is missed 4 s later and gone 7 s after that; each is seen
        // within a second. Edges of this model hear of a takeover with their next keepalive, at a
        // full second.
        world.run(world.now + 25 * SECOND + 600 * MS);
        assert_eq!(world.ledger.sizes().sessions_absent, 1);
        world.assign(1);
        world.demand(2, 50 * 3600);
        world.run(world.now + SECOND);
        assert!(world.edges[2].tally.passed > 0, "{seed}");
        assert_eq!(world.observer.broken, None);
    }
}

#[test]
fn an_edge_that_was_gone_comes_back_and_is_waited_for_again() {
    let mut world = world(1, (100, 50), &[40, 40]);
    (0..2).for_each(|node| world.cut(node, 1, world.now + 30 * SECOND));
    world.run(world.now + 30 * SECOND);
    let was = absence(&world, 1).unwrap();
    assert!(was.is_gone);
    world.run(world.now + 3 * SECOND);
    assert!(absence(&world, 1).is_none() && has_share(&world, 1));
    // A late word of its former absence says nothing of another.
    miss(&mut world, 1);
    let gone = vec![(world.edges[1].boot, was.since)];
    tell(
        &mut world,
        Attendance {
            gone,
            ..Attendance::default()
        },
    );
    assert!(!absence(&world, 1).unwrap().is_gone);
    assert_eq!(world.observer.broken, None);
}

#[test]
fn an_edge_that_one_node_cannot_hear_is_refused_nothing_and_is_missed_ever_more_seldom() {
    let mut world = world(1, (100, 50), &[20, 20]);
    world.give_another_slot(1);
    world.cut(1, 1, LONG);
    let entries = world.log.len();
    assert_eq!(passed(&mut world, 300 * SECOND)[1].1, 0, "refused");
    // After 4, 8, 16, … 128 s: once missed and once back each time.
    assert_eq!(world.log.len() - entries, 12);
}

#[test]
fn an_absence_ends_with_its_boot() {
    let mut world = world(1, (100, 50), &[0]);
    miss(&mut world, 0);
    let former = world.edges[0].boot;
    world.restart_edge(0, true);
    let silent = vec![former];
    tell(
        &mut world,
        Attendance {
            silent,
            ..Attendance::default()
        },
    );
    assert_eq!(world.ledger.sizes().sessions_absent, 0);
}
