//! Scripted scenarios that random runs reach too rarely. Their timing is derived from a seed.
//!
//! Every scenario must pass without a planted fault. `planted.rs` lists the fault that each one
//! must catch.

use crate::shares::clock::{DRIFT_MAX, MS, SECOND, Time};
use crate::shares::edge::Down;
use crate::shares::observer::Limits;
use crate::shares::trouble::Broken;
use crate::shares::world::{Event, Fates, RATE, Setup, World, slot};
use tollgate_core::base::ids::ContactNo;
use tollgate_core::model::account::AccountId;
use tollgate_core::model::share::ASK_TTL_MS;
use tollgate_core::protocol::message::{AskAnswer, ShareLines, Shares, SharesOutcome, SlotShares};
use tollgate_core::shares::sharer::{AskEnd, Refused, SharerCell as _, SharerOutput, Want};

/// Two nodes, of which the first issues, and edges that want so many units a second of 100.
fn world(seed: u64, wants: &[u64]) -> World {
    let setup = Setup {
        seed,
        nodes: 2,
        limits: Limits {
            rate: 100 * 3600,
            burst: 50,
            permits: 0,
        },
        demands: wants.iter().map(|want| (want * 3600, 0)).collect(),
        lasts: SECOND,
        fates: Fates::GOOD,
    };
    let mut world = World::new(setup);
    // Keepalives go out with every full second: the last ones are answered.
    world.run(10 * SECOND + 100 * MS);
    world
}

fn end(mut world: World, after: Time) -> Broken {
    world.run(world.now + after);
    world.observer.broken.take()
}

const LONG: Time = 60 * SECOND;

/// An issuer that is deposed loses touch with an edge, which lives on with the next one. Another
/// edge knows only the deposed one and wants more.
pub(crate) fn deposed(seed: u64) -> Broken {
    let mut world = world(seed, &[40, 40]);
    world.cut(0, 0, LONG);
    world.cut(1, 1, LONG);
    world.run(world.now + 3500 * MS);
    world.nodes[0].is_cut = true;
    world.assign(1);
    world.demand(1, 200 * 3600);
    end(world, 8 * SECOND)
}

/// An edge shows its share to a new issuer, which then loses touch with it before the edge hears
/// the answer: it goes on under the former issuer's contact, which is younger.
pub(crate) fn adopted_unheard(seed: u64) -> Broken {
    let mut world = world(seed, &[40, 40]);
    world.cut(1, 0, LONG);
    world.run(world.now + 4100 * MS);
    world.assign(1);
    // What gets through now is no keepalive: the next one goes out in 800 ms.
    world.cut_one_way((1, 0, true), 0);
    world.run(world.now + 50 * MS);
    let from = (world.nodes[0].id, world.nodes[0].boot);
    let routes = Down::Routes(world.ledger.routes_index(), world.ledger.route(slot()));
    world.schedule(world.now, Event::Down(0, from, routes));
    world.run(world.now + 400 * MS);
    world.cut(1, 0, LONG);
    world.demand(1, 200 * 3600);
    end(world, 8 * SECOND)
}

/// The deposed issuer is all that an edge knows, and cannot learn that it is deposed: cut off from
/// the leader, or with a replica that stands still. The next issuer gives the edge's part to
/// another after its time.
fn unaware(seed: u64, is_cut: bool) -> Broken {
    let mut world = world(seed, &[40, 40]);
    world.cut(1, 1, LONG);
    world.nodes[0].is_cut = is_cut;
    world.nodes[0].is_stuck = !is_cut;
    world.assign(1);
    world.demand(0, 200 * 3600);
    end(world, 12 * SECOND)
}

pub(crate) fn cut_off(seed: u64) -> Broken {
    unaware(seed, true)
}

pub(crate) fn stuck(seed: u64) -> Broken {
    unaware(seed, false)
}

/// An edge sleeps over the answer to its last keepalive: what it proves began when that was sent.
pub(crate) fn slept(seed: u64) -> Broken {
    let mut world = world(seed, &[40, 40]);
    world.run(11 * SECOND);
    world.edges[0].paused_until = 14 * SECOND;
    world.run(world.now + 50 * MS);
    world.cut(0, 0, LONG);
    world.demand(1, 200 * 3600);
    end(world, 9 * SECOND)
}

/// An edge reaches only the former issuer, which knows that it is deposed and goes on to answer,
/// but what it says of the next one is lost.
pub(crate) fn untold(seed: u64) -> Broken {
    let mut world = world(seed, &[40, 40]);
    world.cut(1, 0, LONG);
    world.nodes[0].hides_routes = true;
    world.assign(1);
    world.demand(1, 200 * 3600);
    end(world, 12 * SECOND)
}

/// Requests outlive what allowed them, and their edge is granted less than they are. Then another
/// node begins to issue.
fn overran(seed: u64) -> Broken {
    let limits = |permits| Limits {
        rate: 0,
        burst: 0,
        permits,
    };
    let mut world = World::new(Setup {
        seed,
        nodes: 2,
        limits: limits(3),
        demands: vec![(0, 5 * 3600)],
        lasts: 200 * SECOND,
        fates: Fates::GOOD,
    });
    world.run(10 * SECOND);
    (0..2).for_each(|node| world.cut(node, 0, 17 * SECOND));
    world.limit(limits(1));
    world.run(40 * SECOND);
    world.assign(1);
    end(world, 5 * SECOND)
}

/// The issuer's clock runs as fast as it may, those of edges as slowly. One edge is lost.
pub(crate) fn fast_issuer(seed: u64) -> Broken {
    let mut world = world(seed, &[40, 40]);
    for node in &mut world.nodes {
        node.clock = node.clock.with_drift(DRIFT_MAX);
    }
    for edge in &mut world.edges {
        edge.clock = edge.clock.with_drift(0);
    }
    world.run(world.now + 8 * SECOND);
    world.cut(0, 0, LONG);
    world.demand(1, 200 * 3600);
    end(world, 8 * SECOND)
}

/// The next issuer's clock runs as fast as it may, all others as slowly. The former one is
/// confirmed just before it is deposed, and answers a keepalive just before that confirmation ends:
/// its edge goes on for as long as it can.
pub(crate) fn fast_next_issuer(seed: u64) -> Broken {
    let mut world = world(seed, &[40, 40]);
    world.nodes[0].clock = world.nodes[0].clock.with_drift(0);
    world.nodes[1].clock = world.nodes[1].clock.with_drift(DRIFT_MAX);
    for edge in &mut world.edges {
        edge.clock = edge.clock.with_drift(0);
    }
    // Keepalives go out with every full second.
    world.run(15 * SECOND + 30 * MS);
    world.cut(1, 0, LONG);
    world.nodes[0].is_cut = true;
    world.assign(1);
    world.demand(1, 200 * 3600);
    end(world, 8 * SECOND)
}

/// Edges press a slow rate that all ask for, other limits refuse some of their checks, and many
/// messages come twice.
pub(crate) fn unused(seed: u64) -> Broken {
    let mut world = World::new(Setup {
        seed,
        nodes: 1,
        limits: Limits {
            rate: 3600,
            burst: 3,
            permits: 0,
        },
        demands: vec![(3 * 3600, 0); 3],
        lasts: SECOND,
        fates: Fates {
            twice: 50,
            ..Fates::GOOD
        },
    });
    world.troubled_until = 30 * SECOND;
    end(world, 30 * SECOND)
}

/// One permit that two edges always want. Whoever holds it when another node begins to issue it
/// gives it up in its turn.
#[test]
fn a_permit_that_a_new_issuer_adopts_goes_round() {
    for seed in 0..20 {
        let setup = Setup {
            seed,
            nodes: 2,
            limits: Limits {
                rate: 0,
                burst: 0,
                permits: 1,
            },
            demands: vec![(0, 20 * 3600); 2],
            lasts: 200 * MS,
            fates: Fates::GOOD,
        };
        let mut world = World::new(setup);
        world.run(10 * SECOND + 300 * MS * (seed % 8));
        world.assign(1);
        world.run(world.now + 10 * SECOND);
        let before = [0, 1].map(|edge: usize| world.edges[edge].tally.entered);
        world.run(world.now + 10 * SECOND);
        let entered = [0, 1].map(|edge| world.edges[edge].tally.entered - before[edge]);
        assert!(!entered.contains(&0), "seed {seed}: {entered:?}");
    }
}

/// Edges that have all permits and need none hear of the next issuer before they reach it. One can
/// have them all the same once they have found each other.
#[test]
fn what_idle_edges_hold_is_free_though_their_first_words_to_a_new_issuer_were_lost() {
    for seed in 0..20 {
        let mut world = World::new(Setup {
            seed,
            nodes: 2,
            limits: Limits {
                rate: 0,
                burst: 0,
                permits: 40,
            },
            demands: vec![(0, 2 * 3600); 2],
            lasts: SECOND,
            fates: Fates::GOOD,
        });
        world.run(10 * SECOND + 100 * MS);
        for demand in &mut world.setup.demands {
            demand.1 = 0;
        }
        world.run(world.now + 5 * SECOND);
        (0..2).for_each(|edge| world.cut(1, edge, world.now + 1500 * MS));
        world.assign(1);
        world.run(world.now + 5 * SECOND);
        world.setup.demands[1].1 = 100 * 3600;
        world.next_check(1, false);
        world.run(world.now + 5 * SECOND);
        let before = world.edges[1].tally.entered;
        world.run(world.now + 10 * SECOND);
        let entered = world.edges[1].tally.entered - before;
        assert!(entered > 300, "seed {seed}: {entered} of 400");
    }
}

/// So many permits, and edges that begin so many requests a minute, each of five minutes.
fn lasting(permits: u64, begin: &[u64]) -> World {
    World::new(Setup {
        seed: 7,
        nodes: 1,
        limits: Limits {
            rate: 0,
            burst: 0,
            permits,
        },
        demands: begin.iter().map(|minute| (0, minute * 60)).collect(),
        lasts: 300 * SECOND,
        fates: Fates::GOOD,
    })
}

#[test]
fn permits_that_are_in_use_for_long_are_no_sign_of_silence() {
    let mut world = lasting(100, &[2]);
    world.run(900 * SECOND);
    let tally = world.edges[0].tally;
    assert!(tally.entered > 20, "{tally:?}");
    assert_eq!(tally.turned_away, 0, "some ten of a hundred are in use");
}

#[test]
fn permits_go_to_whoever_waits_as_they_come_back() {
    let mut world = lasting(100, &[60, 0]);
    world.run(600 * SECOND);
    world.setup.demands[1].1 = 60 * 60;
    world.next_check(1, false);
    let in_use = |world: &World| {
        let in_use = world.edges.iter().map(|edge| edge.permits.in_use());
        in_use.map(Option::unwrap_or_default).collect::<Vec<_>>()
    };
    for minute in 1..=3 {
        world.run(world.now + 60 * SECOND);
        let held = in_use(&world);
        assert!(held.iter().sum::<u64>() >= 95, "minute {minute}: {held:?}");
        assert!(held[1] >= 10 * minute, "minute {minute}: {held:?}");
    }
    assert_eq!(world.observer.broken.take(), None);
}

#[test]
fn a_late_edge_gets_a_permit_of_one_that_needs_nearly_all() {
    let mut world = lasting(100, &[18, 0]);
    world.run(1200 * SECOND);
    world.setup.demands[1].1 = 60;
    world.next_check(1, false);
    world.run(world.now + 120 * SECOND);
    let tally = world.edges[1].tally;
    assert!(tally.entered > 0, "{tally:?}");
}

/// One check of half a bucket is no reason to ask the issuer for each of those that follow for
/// ever.
#[test]
fn a_rate_is_divided_again_some_time_after_a_costly_check() {
    for seed in 0..20 {
        let mut world = world(seed, &[20, 20]);
        let edge = &mut world.edges[0];
        let now = edge.clock.read(world.now);
        let rate = AccountId::parse(RATE).unwrap();
        edge.sharer.handle_lack(now, &rate, 45);
        world.run(world.now + 15 * SECOND);
        let asked = |world: &World| world.edges.iter().map(|edge| edge.tally.asked).sum::<u64>();
        let before = asked(&world);
        world.run(world.now + 10 * SECOND);
        assert!(asked(&world) < before + 40, "seed {seed}: of some 400");
    }
}

/// That there is too little for many units says nothing of one.
#[test]
fn a_check_that_wants_less_than_was_refused_is_asked_for() {
    let mut world = world(0, &[0]);
    let rate = AccountId::parse(RATE).unwrap();
    let (node, boot) = (world.nodes[0].id, world.nodes[0].boot);
    let edge = &mut world.edges[0];
    let now = edge.clock.read(world.now);
    let Want::Waits(number) = edge.sharer.handle_want(now, &rate, 40) else {
        panic!("the issuer is there");
    };
    let answer = AskAnswer {
        number,
        retry_ms: Some(60_000),
        lacked: true,
    };
    let lines = ShareLines {
        epoch: world.ledger.route(slot()).epoch,
        contact: ContactNo(1),
        rejoined: None,
        shares: Vec::new(),
        answers: vec![answer],
    };
    let told = Shares {
        boot: edge.boot,
        slots: vec![SlotShares {
            slot: slot(),
            outcome: SharesOutcome::Lines(lines),
        }],
    };
    edge.sharer.handle_shares(now, (node, boot), &told);
    let refused = Refused {
        cost: 40,
        until: now.plus_ms(1000),
        comes_at: now.plus_ms(60_000),
    };
    let mut want = |cost| edge.sharer.handle_want(now, &rate, cost);
    assert_eq!(want(41), Want::Refused(refused));
    assert!(matches!(want(39), Want::Waits(_)));
}

/// Its contact lives on for seconds, and says nothing of how the checks before them fared.
#[test]
fn checks_that_wait_behind_others_for_a_dead_issuer_are_not_told_that_they_are_too_fast() {
    let mut world = world(0, &[0]);
    let (rate, edge) = (AccountId::parse(RATE).unwrap(), &mut world.edges[0]);
    let now = edge.clock.read(world.now);
    for _ in 0..20 {
        edge.sharer.handle_want(now, &rate, 1);
    }
    let outputs = std::iter::from_fn(|| edge.sharer.poll(now.plus_ms(ASK_TTL_MS)));
    let ends = outputs.filter_map(|output| match output {
        SharerOutput::Asked { end, .. } => Some(end),
        _ => None,
    });
    assert_eq!(ends.collect::<Vec<_>>(), [AskEnd::Unanswered; 20]);
}

#[test]
fn what_chance_seldom_meets_breaks_nothing() {
    for (case, run) in [
        ("deposed", deposed as fn(u64) -> Broken),
        ("adopted unheard", adopted_unheard),
        ("cut off", cut_off),
        ("stuck", stuck),
        ("slept", slept),
        ("untold", untold),
        ("overran", overran),
        ("unused", unused),
        ("fast issuer", fast_issuer),
        ("fast next issuer", fast_next_issuer),
    ] {
        for seed in 0..20 {
            assert_eq!(run(seed), None, "{case}, seed {seed}");
        }
    }
}
