//! Tests that a new epoch does not wait for an edge that is long dead, and how absences end.

use super::{HOURLY, LONG, rated, run, seeds};
use tollgate_core::protocol::command::{Attendance, Command};
use tollgate_jepsen::sim::Cluster;

fn tell(cluster: &mut Cluster, fill: impl FnOnce(&mut Attendance)) {
    let mut attendance = Attendance::default();
    fill(&mut attendance);
    cluster.commit_now(Command::Attendance(attendance));
}

/// Declares an edge absent.
pub(super) fn miss(cluster: &mut Cluster, edge: usize) {
    let boot = cluster.boot(edge);
    tell(cluster, |it| it.silent.push(boot));
}

#[test]
fn no_takeover_waits_for_an_edge_that_died_25_seconds_ago() {
    for seed in seeds(20) {
        let mut cluster = rated(seed, (100, 50), &[10, 10, 0]);
        // Its contact ends after 5 s, it is absent 4 s later, and gone 7 s after that.
        cluster.replace_edge(1, false);
        cluster.run_for(25_000);
        assert_eq!(cluster.ledger().sizes().sessions_absent, 1);
        cluster.move_slot_to(1);
        cluster.set_demand(2, 50 * HOURLY);
        assert!(run(&mut cluster, 1000)[2].passed > 0, "seed {seed}");
    }
}

#[test]
fn an_edge_that_was_gone_comes_back_and_is_waited_for_again() {
    let mut cluster = rated(1, (100, 50), &[40, 40]);
    let boot = cluster.boot(1);
    cluster.cut_off(1, 30_000);
    cluster.run_for(30_000);
    let was = cluster.ledger().absence(boot).unwrap();
    assert!(was.is_gone);
    cluster.run_for(3000);
    assert!(cluster.ledger().absence(boot).is_none() && !cluster.share(1).is_none());
    // A late word about its previous absence says nothing about a new one.
    miss(&mut cluster, 1);
    tell(&mut cluster, |it| it.gone.push((boot, was.since)));
    cluster.run_for(3);
    assert!(!cluster.ledger().absence(boot).unwrap().is_gone);
}

#[test]
fn an_edge_that_one_node_cannot_hear_is_refused_nothing_and_is_missed_ever_more_seldom() {
    let mut cluster = rated(1, (100, 50), &[20, 20]);
    cluster.give_idle_slot(1);
    cluster.cut_links(1, &[1], LONG);
    assert_eq!(run(&mut cluster, 300_000)[1].refused, 0);
    // After 4, 8, 16, 32, 64 and 128 s one node misses it, and the two others say that it is back.
    let is_attendance = |command: &&Command| matches!(command, Command::Attendance(_));
    assert_eq!(cluster.commands().filter(is_attendance).count(), 6 * 3);
}

#[test]
fn an_absence_ends_with_its_boot() {
    let mut cluster = rated(1, (100, 50), &[0]);
    let previous = cluster.boot(0);
    miss(&mut cluster, 0);
    cluster.replace_edge(0, true);
    tell(&mut cluster, |it| it.silent.push(previous));
    cluster.run_for(3);
    assert_eq!(cluster.ledger().sizes().sessions_absent, 0);
}
