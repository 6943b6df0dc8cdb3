//! Tests that edges do not ask the issuer while a rate is saturated, and that saturation ends when its
//! cause does.

use super::{HOURLY, LONG, rated, run, seeds};
use tollgate_jepsen::sim::{Cluster, Limit};

const RATE: u64 = 100;

/// The units per second that the edges have together, rounded up.
fn given(cluster: &mut Cluster) -> u64 {
    let shares = (0..3).map(|edge| cluster.share(edge).refill.units_per_hour());
    shares.sum::<u64>().div_ceil(HOURLY)
}

/// Runs for a while, in which the edges have all but a hundredth and ask for nothing.
#[track_caller]
fn stays_saturated(cluster: &mut Cluster, ms: u64) {
    let asks = |it: &mut Cluster| [0, 1].map(|at| it.with(at, |edge| edge.status().traffic.asks));
    let before = asks(cluster);
    cluster.run_for(ms);
    assert_eq!((asks(cluster), given(cluster)), (before, RATE - 1));
}

/// Two edges want all of the rate, and a third is idle.
fn clusters() -> impl Iterator<Item = Cluster> {
    seeds(10).map(|seed| {
        let mut cluster = rated(seed, (RATE, 100), &[RATE, RATE, 0]);
        stays_saturated(&mut cluster, 2000);
        assert_eq!(cluster.divider(0).counts().used_up, 1);
        cluster
    })
}

#[test]
fn the_issuer_has_its_part_again_when_checks_become_few_or_stop() {
    for want in [0, 10] {
        for mut cluster in clusters() {
            (0..2).for_each(|edge| cluster.set_demand(edge, want * HOURLY));
            cluster.run_for(12_000);
            assert!(given(&mut cluster) <= 96, "{}", given(&mut cluster));
            cluster.set_demand(2, 2 * HOURLY);
            assert_eq!(run(&mut cluster, 5000)[2].refused, 0);
        }
    }
}

#[test]
fn a_change_of_the_limit_reaches_edges_that_ask_for_nothing() {
    for rate in [RATE / 2, RATE * 3 / 2] {
        for mut cluster in clusters() {
            cluster.set_limit(Limit::Rate(rate * HOURLY, 100));
            cluster.run_for(1000);
            assert_eq!(given(&mut cluster), (rate * 99).div_ceil(100));
        }
    }
}

#[test]
fn the_part_of_an_edge_that_stops_or_is_lost_goes_to_one_that_asks_for_nothing() {
    for (is_lost, within_ms) in [(false, 2000), (true, 8000)] {
        for mut cluster in clusters() {
            cluster.set_demand(0, 2 * RATE * HOURLY);
            match is_lost {
                true => cluster.cut_links(1, &[0], LONG),
                false => cluster.set_demand(1, 0),
            }
            cluster.run_for(within_ms);
            let passed = run(&mut cluster, 1000)[0].passed;
            assert!(passed >= RATE * 9 / 10, "{passed}, lost: {is_lost}");
        }
    }
}

#[test]
fn a_leap_of_demand_is_told_again_where_it_was_lost() {
    for mut cluster in clusters() {
        cluster.set_demand(1, 5 * HOURLY);
        cluster.run_for(10_000);
        cluster.cut_links(1, &[0], 2000);
        cluster.set_demand(1, RATE * HOURLY);
        cluster.run_for(4000);
        let passed = run(&mut cluster, 1000)[1].passed;
        assert!(passed >= RATE * 4 / 10, "{passed}");
    }
}

#[test]
fn a_rate_stays_saturated_and_the_next_issuer_finds_it_so() {
    for mut cluster in clusters() {
        stays_saturated(&mut cluster, 10_000);
        cluster.kill_node(0);
        cluster.move_slot_to(1);
        cluster.run_for(3000);
        stays_saturated(&mut cluster, 10_000);
    }
}

#[test]
fn one_burst_does_not_saturate_a_rate() {
    let mut cluster = rated(1, (RATE, 100), &[10]);
    cluster.set_demand(0, 5 * RATE * HOURLY);
    assert!(run(&mut cluster, 2000)[0].refused > 0);
    cluster.set_demand(0, 10 * HOURLY);
    cluster.run_for(10_000);
    assert_eq!(cluster.divider(0).counts().used_up, 0);
}
