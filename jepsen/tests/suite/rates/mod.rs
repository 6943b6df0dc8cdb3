//! Scenarios of rates and concurrency limits in the simulated cluster, with real edges.
//!
//! The simulator's observer judges every scenario, so one without an assertion still fails if more is
//! admitted or shared out than the limit allows. Node 0 is the first issuer, and node 2 leads.

#![allow(clippy::print_stdout, reason = "the tests print their measurements")]

mod absent;
mod figures;
mod handover;
mod permits;
#[cfg(feature = "planted")]
mod planted;
mod recalled;
mod restarts;
mod safety;
mod saturated;
mod subjects;
mod traffic;

use std::ops::Range;
use tollgate_jepsen::sim::{Call, Cluster, Limit, Tally};

/// A cut that lasts this many ms outlasts its scenario.
const LONG: u64 = 600_000;
/// The checks or units per hour of one per second.
const HOURLY: u64 = 3600;

/// The seeds of a scenario that needs `most` for its full strength. An ordinary test run plays one,
/// and `SHARE_SEED_COUNT` allows more. They begin at `FIRST_SEED`.
fn seeds(most: u64) -> Range<u64> {
    let number = |name, default| std::env::var(name).map_or(default, |it| it.parse().unwrap());
    let first = number("FIRST_SEED", 0);
    first..first + number("SHARE_SEED_COUNT", 1).min(most)
}

/// A cluster whose edges have had so many checks per hour for ten seconds.
fn start(seed: u64, limit: Limit, per_hour: &[u64]) -> Cluster {
    let mut cluster = Cluster::for_shares(seed, per_hour.len());
    cluster.set_limit(limit);
    cluster.run_for(50);
    for (edge, per_hour) in per_hour.iter().enumerate() {
        cluster.set_demand(edge, *per_hour);
    }
    run(&mut cluster, 10_000);
    cluster
}

/// The same for a rate and demands per second.
fn rated(seed: u64, (rate, burst): (u64, u64), wants: &[u64]) -> Cluster {
    let per_hour: Vec<u64> = wants.iter().map(|want| want * HOURLY).collect();
    start(seed, Limit::Rate(rate * HOURLY, burst), &per_hour)
}

/// Lets time pass, and returns what happened at each edge meanwhile.
fn run(cluster: &mut Cluster, ms: u64) -> Vec<Tally> {
    cluster.take_tallies();
    cluster.run_for(ms);
    cluster.take_tallies()
}

/// Makes so many checks at once, and returns how many have passed 400 ms later.
fn burst(cluster: &mut Cluster, edge: usize, checks: u64) -> u64 {
    cluster.take_tallies();
    cluster.call(edge, checks, Call::PLAIN);
    cluster.run_for(400);
    cluster.take_tallies()[edge].passed
}

fn sum(tallies: &[Tally], of: fn(&Tally) -> u64) -> u64 {
    tallies.iter().map(of).sum()
}

/// Runs until something is true, but for at most `most_ms`. Returns how many ms that took.
fn time_until(cluster: &mut Cluster, most_ms: u64, is_true: impl Fn(&mut Cluster) -> bool) -> u64 {
    let began = cluster.now();
    while !is_true(cluster) && cluster.now() <= began + most_ms {
        cluster.run_for(5);
    }
    cluster.now() - began
}
