//! Faults at moments that random seeds reach too rarely. In most of them one edge keeps its share for
//! as long as it may, while another wants all of the rate. `planted.rs` says what each must catch.

use super::absent::miss;
use super::{HOURLY, LONG, rated, seeds, start};
use tollgate_core::model::share::CONFIRMATION_TTL_MS;
use tollgate_jepsen::sim::{Call, Cluster, Limit, Patience};

/// Two edges that use most of a rate. The first has just had its keepalives answered.
fn busy(seed: u64) -> Cluster {
    let mut cluster = rated(seed, (100, 50), &[40, 40]);
    cluster.run_to_keepalive(0);
    cluster.run_for(30);
    cluster
}

/// Lets an edge want twice the rate for a while. The issuers act as early as they may.
fn press(mut cluster: Cluster, edge: usize, ms: u64) {
    cluster.set_demand(edge, 200 * HOURLY);
    for _ in 0..ms / 10 {
        cluster.run_for(10);
        (0..2).for_each(|node| cluster.wake_divider(node));
    }
}

/// A deposed issuer loses touch with an edge, which carries on with the next issuer. The other edge
/// reaches only the deposed one.
pub(super) fn deposed(seed: u64) {
    let mut cluster = busy(seed);
    cluster.cut_links(0, &[0], LONG);
    cluster.cut_links(1, &[1, 2], LONG);
    cluster.run_for(4300);
    cluster.isolate_node(0);
    cluster.move_slot_to(1);
    press(cluster, 1, 8000);
}

/// An edge declares its share to a new issuer, but never hears the answer. It carries on under its
/// contact with the previous issuer, which lasts longer than that with the new one.
pub(super) fn adopted_unheard(seed: u64) {
    let mut cluster = busy(seed);
    cluster.cut_answers(0, 1, LONG);
    // The link opens too briefly for the keepalive that was lost to be sent again.
    cluster.cut_links(0, &[1], 1500);
    cluster.run_for(1500);
    cluster.move_slot_to(1);
    cluster.run_for(20);
    cluster.cut_links(0, &[1], LONG);
    press(cluster, 1, 8000);
}

/// An edge reaches only an issuer that cannot learn that it is deposed, because it is a leader that
/// has lost its quorum.
pub(super) fn cut_off(seed: u64) {
    let mut cluster = busy(seed);
    cluster.make_leader(0);
    cluster.cut_links(1, &[1, 2], LONG);
    cluster.isolate_node(0);
    cluster.move_slot_to(1);
    press(cluster, 0, 12_000);
}

/// The same, because the issuer's replica is stuck.
pub(super) fn stuck(seed: u64) {
    let mut cluster = busy(seed);
    cluster.cut_links(1, &[1, 2], LONG);
    cluster.handicaps(0).is_stuck = true;
    cluster.move_slot_to(1);
    press(cluster, 0, 12_000);
}

/// An edge reaches only a deposed issuer that still answers, and never learns of the next one.
pub(super) fn untold(seed: u64) {
    let mut cluster = busy(seed);
    cluster.cut_links(0, &[1, 2], LONG);
    cluster.handicaps(0).hides_slots = true;
    cluster.move_slot_to(1);
    press(cluster, 1, 12_000);
}

/// An edge is suspended before the answer to its last keepalive arrives.
pub(super) fn slept(seed: u64) {
    let mut cluster = busy(seed);
    cluster.run_to_keepalive(0);
    cluster.suspend_edge(0, 1500);
    cluster.run_for(1501);
    cluster.cut_off(0, LONG);
    press(cluster, 1, 9000);
}

/// The issuer's clock is as fast as it may be, and an edge is lost.
pub(super) fn fast_issuer(seed: u64) {
    let mut cluster = busy(seed);
    cluster.speed_up_clock(0);
    cluster.make_leader(0);
    cluster.run_for(3000);
    cluster.cut_links(0, &[0], LONG);
    press(cluster, 1, 8000);
}

/// The next issuer's clock is as fast as it may be. The previous one is confirmed just before it is
/// deposed, and answers a keepalive just before that confirmation expires.
pub(super) fn fast_next_issuer(seed: u64) {
    let mut cluster = busy(seed);
    cluster.speed_up_clock(1);
    cluster.make_leader(0);
    cluster.run_to_keepalive(0);
    let last = cluster.now();
    cluster.run_to_keepalive(0);
    let interval_ms = cluster.now() - last;
    cluster.run_for(3 * interval_ms - (CONFIRMATION_TTL_MS - 30));
    cluster.wake_divider(0);
    cluster.cut_links(0, &[1, 2], LONG);
    cluster.isolate_node(0);
    cluster.move_slot_to(1);
    press(cluster, 1, 8000);
}

/// The second edge reaches only the issuer, and is declared absent. The issuer's word that it is back
/// never reaches the log.
fn missing(mut cluster: Cluster) -> Cluster {
    cluster.cut_links(1, &[1, 2], LONG);
    cluster.handicaps(0).loses_commands = true;
    miss(&mut cluster, 1);
    cluster
}

/// An edge is absent to the next issuer, while the previous one has just extended its contact.
pub(super) fn missed(seed: u64) {
    let mut cluster = busy(seed);
    cluster.isolate_node(0);
    let mut cluster = missing(cluster);
    cluster.give_idle_slot(1);
    cluster.run_for(seed % 9 * 1000 + 100);
    cluster.move_slot_to(1);
    press(cluster, 0, 8000);
}

/// An absent edge keeps talking to its issuer until it counts as gone.
pub(super) fn never_back(seed: u64) {
    let mut cluster = missing(busy(seed));
    cluster.give_idle_slot(1);
    cluster.run_for(10_000);
    cluster.move_slot_to(1);
    press(cluster, 0, 8000);
}

/// An edge that is gone asks a deposed issuer whose confirmation still holds. The next issuer does
/// not wait for that edge.
pub(super) fn asks_the_deposed(seed: u64) {
    let mut cluster = missing(rated(seed, (100, 2), &[100, 100]));
    cluster.give_idle_slot(1);
    cluster.run_for(10_000);
    cluster.isolate_node(0);
    cluster.move_slot_to(1);
    cluster.run_for(3000);
}

const LEAVES: Call = Call {
    patience: Patience::Leaves,
    ..Call::PLAIN
};

/// An edge returns an unused grant only after the bucket has refilled and has been used again.
pub(super) fn unused_late(seed: u64) {
    let mut cluster = rated(seed, (10, 1), &[1, 1]);
    (0..2).for_each(|edge| cluster.set_demand(edge, 0));
    cluster.run_for(1000);
    cluster.call(0, 1, LEAVES);
    cluster.suspend_edge(0, 200);
    cluster.run_for(180);
    cluster.call(1, 3, Call::PLAIN);
    cluster.run_for(2000);
}

/// Clients leave before their grants of a slow rate arrive, and many messages come twice.
pub(super) fn unused(seed: u64) {
    let mut cluster = rated(seed, (1, 3), &[1; 3]);
    cluster.duplicate_messages(500);
    for turn in 0..100 {
        cluster.call(turn % 3, 1, LEAVES);
        cluster.run_for(300);
    }
}

/// Every check is asked for, and every answer comes twice.
pub(super) fn answered_twice(seed: u64) {
    let mut cluster = rated(seed, (100, 2), &[30, 30]);
    cluster.duplicate_messages(1000);
    cluster.run_for(3000);
}

/// Requests outlive their share, and their edge is granted fewer permits than they hold. Then the slot
/// moves.
fn overran(seed: u64) {
    let mut cluster = start(seed, Limit::Permits(3, 200_000), &[5 * HOURLY]);
    cluster.cut_off(0, 7000);
    cluster.set_limit(Limit::Permits(1, 200_000));
    cluster.run_for(30_000);
    cluster.move_slot_to(1);
    cluster.run_for(5000);
}

#[test]
fn deposed_issuers_and_skewed_clocks_let_no_more_through_than_the_limit() {
    for seed in seeds(20) {
        for scenario in [deposed, adopted_unheard, cut_off, stuck, untold, slept] {
            scenario(seed);
        }
        for scenario in [fast_issuer, fast_next_issuer, overran] {
            scenario(seed);
        }
        for scenario in [unused, unused_late, answered_twice] {
            scenario(seed);
        }
    }
}

#[test]
fn an_edge_that_is_missed_by_mistake_gets_nothing_that_the_next_issuer_does_not_know() {
    for seed in seeds(20) {
        for scenario in [missed, never_back, asks_the_deposed] {
            scenario(seed);
        }
    }
}
