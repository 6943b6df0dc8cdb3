//! Tests what a rate of ten an hour keeps of its burst when an edge or its issuer stops or crashes.

use super::{run, time_until};
use tollgate_core::protocol::command::Command;
use tollgate_jepsen::sim::{Call, Cluster, Limit};

const FORFEITED: Limit = Limit::Rate(10, 10);
const REFUNDED: Limit = Limit::RefundedRate(10, 10);

fn start(limit: Limit) -> Cluster {
    let mut cluster = Cluster::for_shares(1, 1);
    cluster.set_limit(limit);
    cluster.run_for(1000);
    cluster
}

/// Makes a check every second, and returns how many of them were admitted.
fn admitted_of(cluster: &mut Cluster, checks: u64) -> u64 {
    cluster.take_tallies();
    for _ in 0..checks {
        cluster.call(
            0,
            1,
            Call {
                user: Some(1),
                ..Call::PLAIN
            },
        );
        cluster.run_for(1000);
    }
    cluster.take_tallies()[0].passed
}

fn commit(cluster: &mut Cluster, commands: Vec<Command>) {
    commands.into_iter().for_each(|it| cluster.commit_now(it));
}

fn restart_issuer_gracefully(cluster: &mut Cluster) {
    let saved = cluster.restart_issuer(0);
    commit(cluster, saved);
    cluster.run_for(2000);
}

#[test]
fn an_edge_that_stops_gracefully_returns_its_units_once() {
    let mut cluster = start(FORFEITED);
    assert_eq!(admitted_of(&mut cluster, 1), 1);
    assert!(cluster.share(0).cap >= 2);
    cluster.duplicate_messages(1000);
    cluster.restart_edge_gracefully(0);
    cluster.duplicate_messages(0);
    assert_eq!(admitted_of(&mut cluster, 12), 9);
}

#[test]
fn a_graceful_restart_of_everything_keeps_used_and_unused_buckets() {
    for (limit, used) in [(FORFEITED, 0), (FORFEITED, 3), (REFUNDED, 4)] {
        let mut cluster = start(limit);
        assert_eq!(admitted_of(&mut cluster, used), used);
        cluster.restart_edge_gracefully(0);
        restart_issuer_gracefully(&mut cluster);
        assert_eq!(admitted_of(&mut cluster, 12), 10 - used, "{limit:?}");
    }
}

/// A slot usually moves again soon after a crash. When a whole cluster stops or starts, another node can
/// also own it for a moment. The ledger cannot know that this node granted nothing, so it must not accept
/// the levels from the epoch before.
#[test]
fn a_crash_or_two_moves_before_the_saved_buckets_cost_the_burst_unless_the_rate_refunds_it() {
    for (limit, admitted) in [(FORFEITED, 0), (REFUNDED, 10)] {
        for has_crashed in [true, false] {
            let mut cluster = start(limit);
            let saved = cluster.restart_issuer(0);
            assert!(!saved.is_empty());
            cluster.run_for(if has_crashed { 1000 } else { 100 });
            let next = cluster.restart_issuer(0);
            commit(&mut cluster, next);
            commit(&mut cluster, if has_crashed { Vec::new() } else { saved });
            cluster.run_for(2000);
            assert_eq!(admitted_of(&mut cluster, 12), admitted, "{limit:?}");
        }
    }
}

#[test]
fn a_customer_created_after_a_crash_has_its_whole_burst() {
    let mut cluster = Cluster::for_shares(1, 1);
    cluster.restart_issuer(0);
    cluster.run_for(1000);
    cluster.set_limit(FORFEITED);
    cluster.run_for(1000);
    assert_eq!(admitted_of(&mut cluster, 12), 10);
}

#[test]
fn after_a_burst_the_next_unit_comes_at_the_pace_of_the_edges_share() {
    let mut cluster = start(FORFEITED);
    assert_eq!(admitted_of(&mut cluster, 12), 10);
    // The share is 9 of the 10 units an hour, so a unit takes 400 s, of which 12 have passed.
    assert_eq!(admitted_of(&mut cluster, 380), 0);
    assert_eq!(admitted_of(&mut cluster, 15), 1);
}

#[test]
fn buckets_that_commit_late_cost_no_check_and_none_of_the_burst() {
    for late_ms in [100, 250, 500, 900] {
        let mut cluster = start(FORFEITED);
        let saved = cluster.restart_issuer(0);
        cluster.call(0, 1, Call::PLAIN);
        let tally = run(&mut cluster, late_ms)[0];
        assert_eq!((tally.passed, tally.refused), (0, 0), "{late_ms} ms");
        commit(&mut cluster, saved);
        // The edge may take half a second to connect again.
        let rest_ms = 300 + 500_u64.saturating_sub(late_ms);
        assert_eq!(run(&mut cluster, rest_ms)[0].passed, 1, "{late_ms} ms");
        // The handover deducts what the rate has refilled meanwhile, which is part of one unit.
        assert!(
            (8..=9).contains(&admitted_of(&mut cluster, 12)),
            "{late_ms} ms"
        );
    }
}

#[test]
fn after_a_crash_a_check_stops_waiting_for_buckets_before_its_deadline() {
    for (limit, passed, most_ms) in [(FORFEITED, 0, 1300), (REFUNDED, 1, 500)] {
        let mut cluster = start(limit);
        cluster.kill_node(0);
        cluster.move_slot_to(1);
        cluster.call(0, 1, Call::PLAIN);
        let took_ms = time_until(&mut cluster, most_ms, |it| {
            let tally = it.take_tallies()[0];
            assert!(tally.passed + tally.refused == 0 || tally.passed == passed);
            tally.passed + tally.refused > 0
        });
        assert!(took_ms <= most_ms, "{limit:?}");
    }
}

#[test]
fn a_caller_that_becomes_idle_at_its_edge_keeps_its_burst() {
    for limit in [FORFEITED, Limit::RatePerUser(10, 10)] {
        for pause_ms in [200_000, 800_000] {
            let mut cluster = start(limit);
            assert_eq!(admitted_of(&mut cluster, 1), 1);
            cluster.run_for(pause_ms);
            let admitted = admitted_of(&mut cluster, 12);
            assert!(admitted >= 9, "{limit:?} after {pause_ms} ms: {admitted}");
        }
    }
}
