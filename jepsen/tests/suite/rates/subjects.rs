//! Tests that the rate of a user keeps its level while the user turns busy and quiet, and while its slot moves.

use super::seeds;
use tollgate_core::model::share::{SUBJECT_IDLE_MS, Share};
use tollgate_core::protocol::command::Command;
use tollgate_jepsen::sim::{Call, Cluster, Limit, Patience};

const USER: Call = Call {
    user: Some(0),
    ..Call::PLAIN
};
const HURRIED: Call = Call {
    patience: Patience::Hurried,
    ..USER
};
/// A busy user has given its share back after a pause of this length.
const QUIET_MS: u64 = SUBJECT_IDLE_MS + 3000;

/// Two edges, and a rate that is too slow to refill during a test.
fn start(seed: u64, burst: u64) -> Cluster {
    let mut cluster = Cluster::for_shares(seed, 2);
    cluster.set_limit(Limit::RateOfOneUser(10, burst));
    cluster.run_for(2000);
    cluster
}

/// Makes checks `gap_ms` apart, and returns how many of them pass.
fn passed(cluster: &mut Cluster, edge: usize, (checks, gap_ms): (u64, u64), call: Call) -> u64 {
    cluster.take_tallies();
    for _ in 0..checks {
        cluster.call(edge, 1, call);
        cluster.run_for(gap_ms);
    }
    cluster.run_for(400);
    cluster.take_tallies()[edge].passed
}

/// The numbers of allocations and of bare buckets at an issuer.
fn tracked(cluster: &Cluster, node: usize) -> (usize, usize) {
    let divider = cluster.divider(node);
    (divider.accounts(), divider.quiet_subjects())
}

#[test]
fn a_quiet_user_is_a_bare_bucket_until_that_is_full_again() {
    let mut cluster = start(1, 10);
    assert_eq!(passed(&mut cluster, 0, (2, 500), USER), 2);
    assert_eq!((cluster.share(0), tracked(&cluster, 0).1), (Share::NONE, 1));
    // Two units take twelve minutes.
    cluster.run_for(11 * 60_000);
    assert_eq!(tracked(&cluster, 0).1, 1);
    cluster.run_for(65_000);
    assert_eq!(tracked(&cluster, 0).1, 0);
    assert_eq!(passed(&mut cluster, 1, (12, 500), USER), 10);
}

pub(super) fn busy_then_quiet(seed: u64) {
    let mut cluster = start(seed, 100);
    assert_eq!(passed(&mut cluster, 0, (40, 50), USER), 40);
    assert!(cluster.share(0).cap > 0);
    cluster.run_for(QUIET_MS);
    assert_eq!(cluster.share(0), Share::NONE);
    let rest = passed(&mut cluster, 1, (100, 200), USER);
    cluster.run_for(1000);
    assert_eq!((rest, tracked(&cluster, 0).1), (60, 1));
}

#[test]
fn a_user_has_one_burst_while_it_turns_busy_and_quiet() {
    seeds(20).for_each(busy_then_quiet);
}

#[test]
fn checks_that_cannot_wait_get_their_user_a_share() {
    let mut cluster = start(1, 100);
    passed(&mut cluster, 0, (3, 500), HURRIED);
    assert_eq!(passed(&mut cluster, 0, (10, 20_000), HURRIED), 10);
}

pub(super) fn moved(seed: u64) {
    let mut cluster = start(seed, 10);
    assert_eq!(passed(&mut cluster, 0, (4, 500), USER), 4);
    cluster.move_slot_to(1);
    cluster.run_for(2000);
    let rest = passed(&mut cluster, 1, (10, 500), USER);
    cluster.run_for(1000);
    assert_eq!(rest, 6);
    assert!((cluster.commands()).any(|it| matches!(it, Command::HandOverSubjects(_))));
}

#[test]
fn a_quiet_user_keeps_its_level_when_its_slot_moves() {
    seeds(20).for_each(moved);
}

#[test]
fn a_quiet_user_keeps_its_level_through_a_planned_restart() {
    let mut cluster = start(1, 10);
    assert_eq!(passed(&mut cluster, 0, (4, 500), USER), 4);
    for command in cluster.restart_issuer(0) {
        cluster.commit_now(command);
    }
    cluster.run_for(2000);
    assert_eq!(passed(&mut cluster, 0, (10, 500), USER), 6);
}

/// Bursts, single checks and pauses, among moves, stalls, crashes and changes of the limit.
fn at_random(seed: u64) {
    fn pick<T: Copy>(cluster: &mut Cluster, of: &[T]) -> T {
        of[usize::try_from(cluster.draw(of.len() as u64)).unwrap()]
    }
    let limit = |it: &mut Cluster| {
        Limit::RateOfOneUser(
            pick(it, &[10, 600, 3600, 36_000]),
            pick(it, &[1, 8, 20, 60]),
        )
    };
    let mut cluster = Cluster::for_shares(seed, 2);
    let first = limit(&mut cluster);
    cluster.set_limit(first);
    for _ in 0..30 {
        let pause_ms = pick(&mut cluster, &[0, 10, 50, 1000, 2 * QUIET_MS, 70_000]);
        let (pause_ms, one) = (cluster.draw(pause_ms + 1), pick(&mut cluster, &[0, 1]));
        cluster.run_for(pause_ms);
        match cluster.draw(14) {
            0..3 => cluster.move_slot_to(one),
            3 => cluster.handicaps(one).is_stuck = true,
            4 | 5 => cluster.mend_node(one),
            6 => drop(cluster.restart_issuer(one)),
            7 if cluster.draw(3) == 0 => cluster.set_status("suspended"),
            7 => {
                let other = limit(&mut cluster);
                cluster.set_limit(other);
            }
            8 => cluster.set_limit(first),
            9 => cluster.call(one, 1, HURRIED),
            10 | 11 => cluster.call(one, 5, USER),
            _ => drop(passed(&mut cluster, one, (20, 20), USER)),
        }
    }
    cluster.run_for(3000);
}

#[test]
fn no_order_of_bursts_pauses_moves_and_crashes_brings_a_second_burst() {
    for seed in seeds(1000) {
        println!("seed {seed}");
        at_random(seed);
    }
}
