//! Measures shares on a healthy network: how much of a rate is usable, how fairly it is split, how
//! fast shares adapt, and how many messages that takes.

use crate::shares::clock::{MS, SECOND, Time};
use crate::shares::edge::{Edge, EdgeWake};
use crate::shares::observer::Limits;
use crate::shares::world::{Event, Fates, Setup, World};

/// A world whose edges want so many units a second, and which has run until its epoch is open.
pub(crate) fn world(seed: u64, (rate, burst): (u64, u64), wants: &[u64]) -> World {
    let limits = Limits {
        rate: rate * 3600,
        burst,
        permits: 0,
    };
    let setup = Setup {
        seed,
        nodes: 2,
        limits,
        demands: wants.iter().map(|want| (want * 3600, 0)).collect(),
        lasts: SECOND,
        fates: Fates::GOOD,
    };
    let mut world = World::new(setup);
    world.run(10 * SECOND);
    world
}

/// What became of an edge's checks in some time: how many passed, and how many did not.
type Passed = (u64, u64);

/// Runs on and answers what became of each edge's checks meanwhile.
pub(crate) fn passed(world: &mut World, time: Time) -> Vec<Passed> {
    let tally = |edge: &Edge| (edge.tally.passed, edge.tally.refused);
    let before: Vec<Passed> = world.edges.iter().map(tally).collect();
    world.run(world.now + time);
    let after = world.edges.iter().map(tally);
    let since = after
        .zip(before)
        .map(|(new, old)| (new.0 - old.0, new.1 - old.1));
    since.collect()
}

fn check(world: &mut World) {
    assert_eq!(world.observer.broken, None);
}

/// What passed of what could, in percent: the rate gives no more, and clients want no more.
fn used(passed: &[Passed], rate: u64, time: Time) -> f64 {
    let all: u64 = passed.iter().map(|edge| edge.0).sum();
    let wanted: u64 = passed.iter().map(|edge| edge.0 + edge.1).sum();
    all as f64 * 100.0 / wanted.min(rate * time / SECOND) as f64
}

#[test]
fn a_tiny_rate_is_used_up_and_goes_round() {
    for seed in 1..=10 {
        let mut world = world(seed, (3, 3), &[2; 20]);
        let time = 200 * SECOND;
        let passed = passed(&mut world, time);
        let least = passed.iter().map(|edge| edge.0).min().unwrap();
        let used = used(&passed, 3, time);
        println!("3 a second over 20 edges: {used:.1} % used, least {least} of 30");
        check(&mut world);
        assert!(used >= 99.0 && least >= 15, "seed {seed}");
    }
}

#[test]
fn a_contested_rate_is_used_and_divided_fairly() {
    for (rate, burst, wants) in [
        (100, 100, &[30; 8][..]),
        (100, 20, &[30; 8]),
        (100, 20, &[300, 60, 60, 20]),
        (10, 20, &[5; 4]),
        (1000, 1000, &[400; 5]),
        (30, 30, &[60, 1, 1]),
        (10, 20, &[9]),
        (10, 20, &[20]),
    ] {
        let mut world = world(2, (rate, burst), wants);
        let before: u64 = world.edges.iter().map(|edge| edge.messages).sum();
        let time = 20 * SECOND;
        let passed = passed(&mut world, time);
        let used = used(&passed, rate, time);
        let asked: u64 = world.edges.iter().map(|edge| edge.tally.asked).sum();
        let messages: u64 = world.edges.iter().map(|edge| edge.messages).sum();
        let messages = (messages - before) as f64 / 20.0 / wants.len() as f64;
        println!(
            "{rate}/s, burst {burst}, wants {wants:?}: {used:.1} % used, {passed:?}, {asked} asked, {messages:.1} messages an edge and second"
        );
        check(&mut world);
        assert!(used >= 92.0);
    }
}

#[test]
fn shares_follow_demand() {
    // The fewer checks come, the longer it takes to tell a change from chance.
    for (rate, burst) in [(100, 50), (40, 40), (20, 20)] {
        follow(rate, burst);
    }
}

fn follow(rate: u64, burst: u64) {
    let mut times = Vec::new();
    for seed in 0..60 {
        // Three want all there is; another one, which wants little or nothing, begins to want as
        // much.
        let mut world = world(seed, (rate, burst), &[rate, rate, rate, seed % 3]);
        let fair = rate * 3600 / 4;
        world.run(world.now + seed * 7 * MS);
        let begins = world.now;
        world.demand(3, rate * 3600);
        loop {
            world.run(world.now + 5 * MS);
            let now = world.edges[3].clock.read(world.now);
            let share = world.edges[3].rate.valid(now).refill.units_per_hour();
            if share * 10 >= fair * 8 || world.now > begins + 5 * SECOND {
                break;
            }
        }
        times.push((world.now - begins) / MS);
    }
    times.sort_unstable();
    println!(
        "80 % of a new fair share of {rate}/s: median {} ms, worst {} ms",
        times[30], times[59]
    );
    assert!(times[30] <= 1000 && times[59] <= 2000);
}

#[test]
fn a_late_edge_is_served_at_once_and_not_starved() {
    let mut firsts = Vec::new();
    for seed in 0..40 {
        let mut world = world(seed, (10, 20), &[20, 20, 20, 0]);
        let begins = world.now;
        world.demand(3, 20 * 3600);
        let passed = passed(&mut world, 20 * SECOND);
        let first = world.edges[3].tally.first.unwrap() - begins;
        firsts.push(first / MS);
        assert!(passed[3].0 >= 40, "{passed:?}");
        check(&mut world);
    }
    firsts.sort_unstable();
    println!(
        "a late edge's first check passes after {} ms, at worst {} ms",
        firsts[20], firsts[39]
    );
    assert!(firsts[39] <= 1000);
}

#[test]
fn a_quiet_account_costs_nothing_and_is_forgotten() {
    let mut world = world(1, (10, 20), &[2]);
    let before = world.edges[0].messages;
    let time = 60 * SECOND;
    let passed = passed(&mut world, time);
    let messages = world.edges[0].messages - before;
    println!("one edge that wants a fifth of a rate: {messages} messages a minute, {passed:?}");
    assert!(passed[0].1 == 0 && messages <= 30);
    world.demand(0, 0);
    world.run(world.now + 630 * SECOND);
    let before = world.edges[0].messages;
    world.run(world.now + 60 * SECOND);
    assert_eq!(world.edges[0].messages, before);
    assert_eq!(world.nodes[0].divider.accounts(), 0);
}

#[test]
fn the_shares_of_a_customer_far_below_its_rate_stay_where_they_are() {
    let mut world = world(1, (10_000, 10_000), &[1, 1]);
    let before = world.nodes[0].divider.counts();
    assert!(before.shares >= 2);
    for turn in 0..6 {
        world.demand(turn % 2, 3600);
        world.demand(1 - turn % 2, 0);
        let passed = passed(&mut world, 90 * SECOND);
        assert!(passed[turn % 2].0 > 0 && passed[turn % 2].1 == 0);
    }
    let after = world.nodes[0].divider.counts();
    assert_eq!((after.shares, after.served), (before.shares, before.served));
    check(&mut world);
}

#[test]
fn whoever_begins_with_a_burst_gets_it() {
    let mut world = world(1, (10, 20), &[0]);
    let begins = world.now;
    for check in 0..20 {
        let wake = EdgeWake::Check(true, 0);
        world.schedule(begins + check, Event::Edge(0, 1, wake));
    }
    let passed = passed(&mut world, 300 * MS);
    assert_eq!(passed, [(20, 0)]);
    check(&mut world);
}

/// The issuer dies; the slot is assigned 600 ms later. Answers what became of checks, and how long
/// after that an edge that held nothing had a share.
fn takeover(seed: u64, lost_edge: bool) -> (Vec<Passed>, Time) {
    let mut world = world(seed, (100, 50), &[10, 10, 10, 0, 0]);
    if lost_edge {
        // Its session stays open, and nobody can say what it held.
        world.edges[4].paused_until = Time::MAX;
    }
    let tally = |edge: &Edge| (edge.tally.passed, edge.tally.refused);
    let before: Vec<Passed> = world.edges.iter().map(tally).collect();
    world.nodes[0].is_up = false;
    world.run(world.now + 600 * MS);
    world.assign(1);
    let begins = world.now;
    world.demand(3, 10 * 3600);
    let mut took = None;
    let passed = {
        while world.now < begins + 10 * SECOND {
            world.run(world.now + 5 * MS);
            let now = world.edges[3].clock.read(world.now);
            if world.edges[3].rate.valid(now).cap > 0 {
                took = took.or(Some(world.now - begins));
            }
        }
        let after = world.edges.iter().map(tally);
        after
            .zip(before)
            .map(|(new, old)| (new.0 - old.0, new.1 - old.1))
            .collect()
    };
    check(&mut world);
    (passed, took.unwrap())
}

#[test]
fn a_takeover_refuses_nobody_who_holds_a_share() {
    for (lost_edge, most) in [(false, 1000 * MS), (true, 7600 * MS)] {
        let mut worst = 0;
        for seed in 0..20 {
            let (passed, took) = takeover(seed, lost_edge);
            let refused: u64 = passed[..3].iter().map(|edge| edge.1).sum();
            assert_eq!(refused, 0, "{seed} {passed:?}");
            worst = worst.max(took);
        }
        println!(
            "a new share after a takeover: {} ms at worst, lost edge: {lost_edge}",
            worst / MS
        );
        assert!(worst <= most);
    }
}

#[test]
fn many_edges_that_want_little_leave_a_busy_one_its_rate() {
    let mut wants = [1; 51];
    wants[0] = 600;
    let mut world = world(1, (1000, 1000), &wants);
    let passed = passed(&mut world, 10 * SECOND);
    assert_eq!(passed[0].1, 0, "refused, at 65 % of the rate");
    assert_eq!(world.nodes[0].divider.counts().used_up, 0);
    check(&mut world);
}
