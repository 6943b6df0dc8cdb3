//! Tests that a rate keeps its burst, and gains nothing, when its slot moves away from a live issuer.

use super::{HOURLY, burst, run, seeds, start, sum};
use tollgate_jepsen::sim::{Call, Cluster, Limit};

/// Two edges that want nothing yet of so many units an hour.
fn idle(seed: u64, per_hour: u64, burst: u64) -> Cluster {
    start(seed, Limit::Rate(per_hour, burst), &[0, 0])
}

/// Moves the slot, and runs until the edges can have heard of it.
fn give_to(cluster: &mut Cluster, node: usize) {
    cluster.move_slot_to(node);
    cluster.run_for(7);
}

#[test]
fn a_new_cluster_has_every_burst() {
    assert_eq!(burst(&mut idle(1, 10, 10), 0, 12), 10);
    assert_eq!(burst(&mut idle(1, 10 * HOURLY, 20), 0, 20), 20);
}

#[test]
fn a_slow_rate_that_nobody_used_keeps_its_burst_through_any_number_of_moves() {
    for seed in seeds(20) {
        let mut cluster = idle(seed, 10, 10);
        for node in [1, 0, 1] {
            cluster.run_for(1000);
            give_to(&mut cluster, node);
        }
        assert_eq!(burst(&mut cluster, 0, 8), 8, "seed {seed}");
    }
}

/// Moves the slot to node 1, which like node 0 hears of it only after `lag_ms`. So many checks come
/// to the first edge `after_ms` after the move. Returns how many of them pass.
fn checks_during_move(cluster: &mut Cluster, lag_ms: u64, after_ms: u64, checks: u64) -> u64 {
    // An edge that does not know the caller would wait for that, and not for units.
    let known = burst(cluster, 0, 1);
    (0..2).for_each(|node| cluster.handicaps(node).is_stuck = true);
    cluster.move_slot_to(1);
    cluster.run_for(after_ms);
    cluster.call(0, checks, Call::PLAIN);
    cluster.run_for(lag_ms - after_ms);
    (0..2).for_each(|node| cluster.mend_node(node));
    cluster.run_for(400);
    known + cluster.take_tallies()[0].passed
}

#[test]
fn a_move_refuses_nobody_where_edges_hear_of_it_before_the_next_issuer() {
    for lag_ms in [20, 150] {
        let mut cluster = idle(1, 10, 10);
        // The other edge's share keeps some of the burst from the first.
        assert_eq!(burst(&mut cluster, 1, 1), 1);
        let passed = checks_during_move(&mut cluster, lag_ms, lag_ms - 4, 7);
        assert_eq!(passed, 8, "{lag_ms} ms");
    }
}

#[test]
fn a_check_that_is_under_way_when_its_edge_hears_of_a_move_loses_nothing() {
    for (seed, after_ms) in seeds(5).flat_map(|seed| (0..8).map(move |ms| (seed, ms))) {
        let mut cluster = idle(seed, 10, 3);
        let during = checks_during_move(&mut cluster, 30, after_ms, 1);
        cluster.run_for(600);
        let passed = during + burst(&mut cluster, 0, 4);
        assert_eq!(passed, 3, "seed {seed}, {after_ms} ms after the move");
    }
}

#[test]
fn a_rate_that_is_not_divided_goes_on_where_it_was() {
    for seed in seeds(20) {
        // The burst is too small for two edges.
        let mut cluster = idle(seed, 10, 3);
        assert_eq!([0, 1].map(|edge| burst(&mut cluster, edge, 1)), [1, 1]);
        give_to(&mut cluster, 1);
        assert_eq!(burst(&mut cluster, 0, 1), 1, "seed {seed}");
        cluster.run_for(1000);
        give_to(&mut cluster, 0);
        assert_eq!(burst(&mut cluster, 1, 1), 0, "seed {seed}: it is used up");
    }
}

#[test]
fn who_keeps_to_a_rate_is_refused_nothing_while_its_slot_moves_to_and_fro() {
    for seed in seeds(40) {
        let mut cluster = idle(seed, 2 * HOURLY, 20);
        (0..2).for_each(|edge| cluster.set_demand(edge, HOURLY / 2));
        for turn in 1..=20 {
            let tallies = run(&mut cluster, 3000 + seed % 40 * 17);
            assert_eq!(sum(&tallies, |it| it.refused), 0, "seed {seed}");
            cluster.move_slot_to(turn % 2);
        }
    }
}

#[test]
fn an_epoch_that_never_opened_passes_on_what_it_was_left() {
    let mut cluster = idle(1, 10, 10);
    // The next issuer waits for the second edge.
    cluster.cut_links(1, &[1], 3000);
    give_to(&mut cluster, 1);
    cluster.run_for(1000);
    give_to(&mut cluster, 0);
    assert_eq!(burst(&mut cluster, 0, 8), 8);
}

#[test]
fn after_a_crash_buckets_begin_empty() {
    let mut cluster = idle(1, 10, 10);
    cluster.kill_node(0);
    give_to(&mut cluster, 1);
    cluster.call(0, 1, Call::PLAIN);
    assert_eq!(run(&mut cluster, 2000)[0].refused, 1);
}

/// The previous issuer hears of the move long after the next one has opened, whose bucket has filled
/// and was just used.
pub(super) fn late(seed: u64) {
    let mut cluster = idle(seed, 10 * HOURLY, 8);
    cluster.handicaps(0).is_stuck = true;
    give_to(&mut cluster, 1);
    cluster.run_for(3000);
    burst(&mut cluster, 0, 8);
    cluster.mend_node(0);
    cluster.run_for(40);
    burst(&mut cluster, 1, 8);
    cluster.run_for(2000);
}

/// As [`late`], and the rate is lowered just before the burst is used.
fn late_and_lowered(seed: u64) {
    let mut cluster = idle(seed, 10 * HOURLY, 3);
    cluster.handicaps(0).is_stuck = true;
    give_to(&mut cluster, 1);
    (0..2).for_each(|edge| assert!(burst(&mut cluster, edge, 1) <= 1));
    cluster.run_for(5000);
    cluster.set_limit(Limit::Rate(10, 3));
    cluster.run_for(20);
    cluster.call(0, 3, Call::PLAIN);
    cluster.run_for(20);
    cluster.mend_node(0);
    cluster.run_for(40);
    cluster.call(1, 3, Call::PLAIN);
    cluster.run_for(2000);
}

/// The next issuer gives away what it inherited and dies, and a third epoch begins.
pub(super) fn skipped(seed: u64) {
    let mut cluster = idle(seed, 10, 8);
    give_to(&mut cluster, 1);
    burst(&mut cluster, 0, 8);
    cluster.kill_node(1);
    give_to(&mut cluster, 0);
    burst(&mut cluster, 1, 8);
    cluster.run_for(2000);
}

#[test]
fn buckets_that_come_late_or_are_of_an_older_epoch_bring_no_second_burst() {
    for seed in seeds(20) {
        for scenario in [late, late_and_lowered, skipped] {
            scenario(seed);
        }
    }
}

/// Bursts after pauses, which the steady clients of the simulator's seeds never have, among moves,
/// stalls, crashes and changes of a slow limit.
pub(super) fn at_random(seed: u64) {
    fn pick<T: Copy>(cluster: &mut Cluster, of: &[T]) -> T {
        of[usize::try_from(cluster.draw(of.len() as u64)).unwrap()]
    }
    let limit = |it: &mut Cluster| {
        Limit::Rate(pick(it, &[10, 600, 3600, 36_000]), pick(it, &[1, 3, 8, 20]))
    };
    let mut cluster = Cluster::for_shares(seed, 2);
    let first = limit(&mut cluster);
    cluster.set_limit(first);
    for _ in 0..30 {
        let pause_ms = pick(&mut cluster, &[0, 10, 50, 1000, 8000, 70_000]);
        let (pause_ms, one) = (cluster.draw(pause_ms + 1), pick(&mut cluster, &[0, 1]));
        cluster.run_for(pause_ms);
        match cluster.draw(12) {
            0..3 => give_to(&mut cluster, one),
            3 => cluster.handicaps(one).is_stuck = true,
            4 | 5 => cluster.mend_node(one),
            6 => drop(cluster.restart_issuer(one)),
            7 if cluster.draw(5) == 0 => cluster.set_status("suspended"),
            7 => {
                let other = limit(&mut cluster);
                cluster.set_limit(other);
            }
            8 => cluster.set_limit(first),
            _ => cluster.call(one, 10, Call::PLAIN),
        }
    }
    cluster.run_for(3000);
}

#[test]
fn no_order_of_moves_stalls_and_limits_brings_a_second_burst() {
    for seed in seeds(1000) {
        println!("seed {seed}");
        at_random(seed);
    }
}
