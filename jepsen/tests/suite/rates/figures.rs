//! Measures shares on a healthy network: how much of a rate is usable, how fairly it is split, how fast
//! shares adapt, and how many messages that takes.

use super::{HOURLY, LONG, rated, run, seeds, sum, time_until};
use tollgate_jepsen::sim::Tally;

/// What passed in so many seconds, in percent of what the rate allowed and the clients wanted.
fn used(tallies: &[Tally], rate: u64, seconds: u64) -> f64 {
    let wanted = sum(tallies, |it| it.passed + it.refused);
    sum(tallies, |it| it.passed) as f64 * 100.0 / wanted.min(rate * seconds) as f64
}

/// Prints the median, the 95th percentile and the worst of some times in ms, and returns them.
fn summary(name: &str, times: impl Iterator<Item = u64>) -> [u64; 3] {
    let mut times: Vec<u64> = times.collect();
    times.sort_unstable();
    let [median, most, worst] =
        [50, 95, 100].map(|percent| times[(times.len() - 1) * percent / 100]);
    println!("{name}: median {median} ms, 95% within {most} ms, worst {worst} ms");
    [median, most, worst]
}

#[test]
fn a_tiny_rate_is_used_up_and_goes_round() {
    for seed in seeds(10) {
        let tallies = run(&mut rated(seed, (3, 3), &[2; 20]), 200_000);
        let least = tallies.iter().map(|it| it.passed).min().unwrap();
        let used = used(&tallies, 3, 200);
        println!("3/s over 20 edges: {used:.1}% used, least {least} of 30");
        assert!(used >= 99.0 && least >= 15, "seed {seed}");
    }
}

#[test]
fn a_contested_rate_is_used() {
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
        let tallies = run(&mut rated(2, (rate, burst), wants), 20_000);
        let used = used(&tallies, rate, 20);
        println!("{wants:?} of {rate}/s, burst {burst}: {used:.1}% used");
        assert!(used >= 92.0, "{tallies:?}");
    }
}

/// Three edges want all there is, and a fourth begins to want as much. The fewer checks come, the
/// longer it takes to tell a change from chance. Checks come at random times, so there is no worst case.
#[test]
fn shares_follow_demand() {
    for (rate, burst) in [(100, 50), (40, 40), (20, 20)] {
        let times = seeds(600).map(|seed| {
            let mut cluster = rated(seed, (rate, burst), &[rate, rate, rate, seed % 3]);
            cluster.run_for(seed % 60 * 7);
            cluster.set_demand(3, rate * HOURLY);
            let most_of_fair = rate * HOURLY / 4 * 8 / 10;
            time_until(&mut cluster, 5000, |it| {
                it.share(3).refill.units_per_hour() >= most_of_fair
            })
        });
        let [median, most, _] = summary(&format!("80% of a fair share of {rate}/s"), times);
        assert!(most <= 2000 && (median <= 1000 || seeds(600).count() < 60));
    }
}

#[test]
fn a_late_edge_is_served_at_once_and_not_starved() {
    let times = seeds(40).map(|seed| {
        let mut cluster = rated(seed, (10, 20), &[20, 20, 20, 0]);
        cluster.set_demand(3, 20 * HOURLY);
        let first_ms = time_until(&mut cluster, 2000, |it| it.take_tallies()[3].passed > 0);
        let passed = 1 + run(&mut cluster, 20_000 - first_ms)[3].passed;
        assert!(passed >= 40, "seed {seed}: {passed}");
        first_ms
    });
    assert!(summary("a late edge's first check", times)[2] <= 1000);
}

#[test]
fn a_quiet_account_costs_nothing_and_is_forgotten() {
    let mut cluster = rated(1, (10, 20), &[2]);
    let tally = run(&mut cluster, 60_000)[0];
    assert!(tally.refused == 0 && tally.messages <= 30, "{tally:?}");
    cluster.set_demand(0, 0);
    cluster.run_for(630_000);
    assert_eq!(run(&mut cluster, 60_000)[0].messages, 0);
    assert_eq!(cluster.divider(0).accounts(), 0);
}

#[test]
fn the_shares_of_a_customer_far_below_its_rate_stay_where_they_are() {
    let mut cluster = rated(1, (10_000, 10_000), &[1, 1]);
    let before = cluster.divider(0).counts();
    assert!(before.shares >= 2);
    for turn in 0..6 {
        cluster.set_demand(turn % 2, HOURLY);
        cluster.set_demand(1 - turn % 2, 0);
        let tally = run(&mut cluster, 90_000)[turn % 2];
        assert!(tally.passed > 0 && tally.refused == 0);
    }
    let after = cluster.divider(0).counts();
    assert_eq!((after.shares, after.served), (before.shares, before.served));
}

/// The issuer dies, and its slot moves 600 ms later. Then an edge that holds nothing gets checks.
#[test]
fn a_takeover_refuses_nobody_who_holds_a_share() {
    for (loses_edge, most_ms) in [(false, 1000), (true, 7600)] {
        let times = seeds(20).map(|seed| {
            let mut cluster = rated(seed, (100, 50), &[10, 10, 10, 0, 0]);
            if loses_edge {
                // Its session stays open, and nobody can say what it held.
                cluster.suspend_edge(4, LONG);
            }
            cluster.kill_node(0);
            cluster.run_for(600);
            cluster.move_slot_to(1);
            cluster.set_demand(3, 10 * HOURLY);
            let took_ms = time_until(&mut cluster, 9000, |it| it.share(3).cap > 0);
            cluster.run_for(10_000 - took_ms);
            let tallies = cluster.take_tallies();
            assert_eq!(sum(&tallies[..3], |it| it.refused), 0, "seed {seed}");
            took_ms
        });
        let name = format!("a new share after a takeover, lost edge: {loses_edge}");
        assert!(summary(&name, times)[2] <= most_ms);
    }
}

#[test]
fn many_edges_that_want_little_leave_a_busy_one_its_rate() {
    let mut wants = [1; 51];
    wants[0] = 600;
    let mut cluster = rated(1, (1000, 1000), &wants);
    assert_eq!(
        run(&mut cluster, 10_000)[0].refused,
        0,
        "at 65% of the rate"
    );
    assert_eq!(cluster.divider(0).counts().used_up, 0);
}
