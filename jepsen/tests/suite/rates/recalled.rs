//! Tests when the shares of a rate are recalled, and when they are granted again.

use super::{HOURLY, burst, rated, run, seeds, start, sum};
use tollgate_jepsen::sim::{Call, Cluster, Limit, Patience};

/// How many edges have a share a second later.
fn holders(cluster: &mut Cluster) -> usize {
    cluster.run_for(1000);
    (0..2)
        .filter(|edge| !cluster.share(*edge).is_none())
        .count()
}

fn call(cluster: &mut Cluster, edge: usize, cost: u64, patience: Patience) {
    cluster.call(
        edge,
        1,
        Call {
            cost,
            patience,
            user: None,
        },
    );
}

/// Two edges want 2 of 10 a second. Then the first gets more checks at once than it has units, so the
/// shares are recalled for 20 s.
fn recalled() -> Cluster {
    let mut cluster = rated(1, (10, 40), &[2, 2]);
    assert_eq!(holders(&mut cluster), 2);
    cluster.call(0, 30, Call::PLAIN);
    assert_eq!(holders(&mut cluster), 0);
    assert_eq!(cluster.take_tallies()[0].refused, 0);
    cluster
}

#[test]
fn shares_come_back_after_a_while_and_nobody_is_refused_meanwhile() {
    let mut cluster = recalled();
    assert_eq!(sum(&run(&mut cluster, 21_000), |it| it.refused), 0);
    assert_eq!(holders(&mut cluster), 2);
    assert_eq!(cluster.divider(0).counts().recalled, 1);
}

#[test]
fn shares_come_back_with_another_limit() {
    let mut cluster = recalled();
    cluster.set_limit(Limit::Rate(5000 * HOURLY, 40));
    assert_eq!(holders(&mut cluster), 2);
}

#[test]
fn shares_come_back_for_a_check_that_does_not_wait() {
    let mut cluster = recalled();
    call(&mut cluster, 1, 1, Patience::Hurried);
    assert_eq!(holders(&mut cluster), 2);
}

#[test]
fn shares_come_back_where_answers_do_not_in_time() {
    let mut cluster = recalled();
    cluster.cut_links(1, &[0], 500);
    cluster.call(1, 1, Call::PLAIN);
    cluster.run_for(2000);
    assert_eq!(holders(&mut cluster), 2);
}

#[test]
fn costly_checks_recall_nothing_of_a_fast_rate() {
    for (wants, costs) in [([400, 0], [0, 200]), ([300, 300], [100, 100])] {
        let mut cluster = rated(1, (1000, 1000), &wants);
        for (edge, cost) in costs.into_iter().enumerate().filter(|(_, cost)| *cost > 0) {
            // An edge asks only once its share is empty.
            let checks = cluster.share(edge).cap / cost + 1;
            cluster.call(
                edge,
                checks,
                Call {
                    cost,
                    ..Call::PLAIN
                },
            );
        }
        let holders = holders(&mut cluster);
        assert_eq!(cluster.divider(0).counts().recalled, 0, "{wants:?}");
        assert!(holders == 2 || wants[1] == 0);
    }
}

#[test]
fn a_check_that_costs_more_than_an_hour_brings_ends_no_recall() {
    let mut cluster = start(1, Limit::Rate(10, 100), &[0, 0]);
    assert_eq!(burst(&mut cluster, 1, 1), 1);
    assert_eq!(holders(&mut cluster), 1);
    assert_eq!(burst(&mut cluster, 0, 90), 90);
    assert_eq!(holders(&mut cluster), 0);
    call(&mut cluster, 1, 11, Patience::Waits);
    assert_eq!(holders(&mut cluster), 0);
}

/// One check of nearly the whole burst is no reason to ask the issuer for all that follow.
#[test]
fn a_rate_is_divided_again_some_time_after_a_costly_check() {
    for seed in seeds(20) {
        let mut cluster = rated(seed, (100, 50), &[20, 20]);
        call(&mut cluster, 0, 45, Patience::Hurried);
        cluster.run_for(15_000);
        let asked = sum(&run(&mut cluster, 10_000), |it| it.asked);
        assert!(asked < 40, "seed {seed}: {asked} of about 400");
    }
}
