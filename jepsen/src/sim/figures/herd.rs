//! Measures the thundering herd after an outage: how many of the edges that ran out of units ask
//! their issuer at the same moment, and how soon all of them are served.

use super::Figure;
use super::traffic::Traffic;
use super::world::{Commit, Setup, World};
use tollgate_core::base::ids::Units;

const EDGES: usize = 1000;
/// Customers in all …
const CUSTOMERS: usize = 100;
/// … and those that one edge meets.
const CUSTOMERS_OF_EDGE: usize = 2;
/// Checks at each edge: what it holds is gone after some seconds.
const EDGE_PER_SECOND: u64 = 20;
/// Nobody comes near its end.
const QUOTA: Units = 1_000_000_000_000;

const SETTLE_MS: u64 = 10_000;
const ORDINARY_MS: u64 = 5000;
/// Longer than a contact lives, and than units last.
const TROUBLE_MS: u64 = 15_000;
const AFTER_MS: u64 = 4000;
/// What is counted together.
const PART_MS: u64 = 100;

/// The longest interval between an edge's attempts to reconnect. As with the real QUIC dialer, each
/// edge picks its own moments.
const DIAL_MS: u64 = 1000;

/// Of all edges, so many percent may ask in the same [`PART_MS`].
const PERCENT_MAX: u64 = 50;
/// Until every account is served that had run out: its edge dials, and then asks again after its pause, which is a second by then.
const SERVED_MS_MAX: u64 = 3000;

/// Why edges ran out.
#[derive(Clone, Copy, Debug)]
pub(super) enum Trouble {
    /// No edge reached any node.
    CutOff,
    /// Nobody owned the slots. Who does now is told to all edges at once.
    NoIssuer,
}

pub(super) const TROUBLES: [Trouble; 2] = [Trouble::CutOff, Trouble::NoIssuer];

/// Load for so long, counted in parts.
fn load(world: &mut World, lasts_ms: u64) -> Vec<Traffic> {
    let part = |world: &mut World| {
        let before = world.traffic;
        for _ in 0..PART_MS {
            for _ in 0..EDGE_PER_SECOND * EDGES as u64 / 1000 {
                let edge = world.rng.index(EDGES);
                let first = edge * CUSTOMERS_OF_EDGE % CUSTOMERS;
                let caller = first + world.rng.index(CUSTOMERS_OF_EDGE);
                world.check(edge, caller);
            }
            world.run_until(world.now + 1);
        }
        world.traffic - before
    };
    (0..lasts_ms / PART_MS).map(|_| part(world)).collect()
}

/// The most in any part.
fn peak(parts: &[Traffic], count: fn(&Traffic) -> u64) -> u64 {
    parts.iter().map(count).max().unwrap_or(0)
}

/// What edges ask once the trouble is over, and how soon all are served.
pub(super) fn after(trouble: Trouble) -> Figure {
    let setup = Setup {
        edges: EDGES,
        callers: CUSTOMERS,
        quota: QUOTA,
        commit: Commit::Near,
        day_left_ms: None,
    };
    let mut world = World::new(1, setup);
    load(&mut world, SETTLE_MS);
    let ordinary = load(&mut world, ORDINARY_MS);
    match trouble {
        Trouble::CutOff => world.cut_off(),
        Trouble::NoIssuer => world.stop_issuer(),
    }
    load(&mut world, TROUBLE_MS);
    let over_at = world.now;
    let ran_out = |edge: usize| {
        let callers = world.edges[edge].waiting();
        callers.map(move |caller| (edge, caller))
    };
    let ran_out: Vec<(usize, usize)> = (0..EDGES).flat_map(ran_out).collect();
    let used = |world: &World| -> Vec<Units> {
        let used = ran_out.iter();
        used.map(|(edge, caller)| world.edges[*edge].used(*caller))
            .collect()
    };
    let before = used(&world);
    match trouble {
        Trouble::CutOff => world.heal(|rng| rng.below(DIAL_MS)),
        Trouble::NoIssuer => world.take_over(),
    }
    let mut served_ms = None;
    let mut parts = Vec::new();
    while world.now < over_at + AFTER_MS {
        parts.extend(load(&mut world, PART_MS));
        let are_served = || {
            used(&world)
                .iter()
                .zip(&before)
                .all(|(now, then)| now > then)
        };
        if served_ms.is_none() && are_served() {
            served_ms = Some(world.now - over_at);
        }
    }
    let asked = peak(&parts, |traffic| traffic.asked);
    let of = match trouble {
        Trouble::CutOff => "were cut off",
        Trouble::NoIssuer => "had no issuer",
    };
    let against = |count: fn(&Traffic) -> u64| {
        format!("{} against {}", peak(&parts, count), peak(&ordinary, count))
    };
    Figure {
        text: format!(
            "{EDGES} edges {of} for {} s, and {} accounts ran out at them: in the busiest {PART_MS} ms after it, against the \
             busiest before, their issuer is asked {} times (at most {PERCENT_MAX} % of the edges), and there are {} reports with \
             their answers and {} log entries; all are served after {} ms (at most {SERVED_MS_MAX})",
            TROUBLE_MS / 1000,
            ran_out.len(),
            against(|traffic| traffic.asked),
            against(|traffic| traffic.reports),
            against(|traffic| traffic.entries),
            served_ms.map_or("more".to_owned(), |ms| ms.to_string()),
        ),
        is_met: asked * 100 <= PERCENT_MAX * EDGES as u64
            && served_ms.is_some_and(|ms| ms <= SERVED_MS_MAX),
    }
}
