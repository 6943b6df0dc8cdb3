//! Tests that permits go to the edges that need them.

use super::{HOURLY, run, seeds, start};
use tollgate_jepsen::sim::{Cluster, Limit};

#[test]
fn a_permit_that_a_new_issuer_adopts_goes_round() {
    for seed in seeds(20) {
        let mut cluster = start(seed, Limit::Permits(1, 200), &[20 * HOURLY; 2]);
        cluster.run_for(300 * (seed % 8));
        cluster.move_slot_to(1);
        cluster.run_for(10_000);
        let tallies = run(&mut cluster, 10_000);
        assert!(
            tallies.iter().all(|it| it.passed > 0),
            "seed {seed}: {tallies:?}"
        );
    }
}

#[test]
fn what_idle_edges_hold_is_free_though_their_first_messages_to_a_new_issuer_were_lost() {
    for seed in seeds(20) {
        let mut cluster = start(seed, Limit::Permits(40, 1000), &[2 * HOURLY; 2]);
        (0..2).for_each(|edge| cluster.set_demand(edge, 0));
        cluster.run_for(5000);
        (0..2).for_each(|edge| cluster.cut_links(edge, &[1], 1500));
        cluster.move_slot_to(1);
        cluster.run_for(5000);
        cluster.set_demand(1, 100 * HOURLY);
        cluster.run_for(5000);
        let passed = run(&mut cluster, 10_000)[1].passed;
        assert!(passed > 300, "seed {seed}: {passed} of 400");
    }
}

/// A hundred permits for requests of five minutes, of which the first edge begins so many a minute.
fn lasting(per_minute: u64) -> Cluster {
    start(7, Limit::Permits(100, 300_000), &[per_minute * 60, 0])
}

#[test]
fn permits_that_are_in_use_for_long_are_no_sign_of_silence() {
    let tally = run(&mut lasting(2), 900_000)[0];
    assert!(tally.passed > 20 && tally.refused == 0, "{tally:?}");
}

#[test]
fn permits_go_to_whoever_waits_as_they_come_back() {
    let mut cluster = lasting(60);
    cluster.run_for(590_000);
    cluster.set_demand(1, HOURLY);
    for minute in 1..=3 {
        cluster.run_for(60_000);
        let held = [0, 1].map(|edge| cluster.running(edge));
        assert!(held[0] + held[1] >= 95, "minute {minute}: {held:?}");
        assert!(held[1] >= 10 * minute, "minute {minute}: {held:?}");
    }
}

#[test]
fn a_late_edge_gets_a_permit_of_one_that_needs_nearly_all() {
    let mut cluster = lasting(18);
    cluster.run_for(1_190_000);
    cluster.set_demand(1, 60);
    let tally = run(&mut cluster, 120_000)[1];
    assert!(tally.passed > 0, "{tally:?}");
}

#[test]
fn the_last_permit_goes_round_whichever_edge_had_permits_first() {
    for (seed, first) in seeds(20).flat_map(|seed| [(seed, 0), (seed, 1)]) {
        let mut cluster = start(seed, Limit::Permits(10, 200), &[0, 0]);
        for edge in [first, 1 - first] {
            cluster.set_demand(edge, 20 * HOURLY);
            cluster.run_for(3000);
        }
        cluster.set_limit(Limit::Permits(1, 200));
        cluster.run_for(5000);
        let tallies = run(&mut cluster, 10_000);
        assert!(
            tallies.iter().all(|it| it.passed > 0),
            "seed {seed}: {tallies:?}"
        );
    }
}
