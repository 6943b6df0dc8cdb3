//! Measures what happens as a quota runs out: whether a check is refused while units remain, and
//! how long it takes to use the last ones.

use super::Figure;
use super::world::{Commit, Setup, World};
use super::zipf::Zipf;
use tollgate_core::base::ids::Units;

/// Edges are connected for so long before anybody asks.
const BEGIN_MS: u64 = 1000;
/// A quota that is not used up by then never will be.
const PATIENCE_MS: u64 = 120_000;

const LARGE_QUOTA: Units = 1_000_000;
/// Edges and checks a second of all together, by Zipf's law.
pub(super) const LARGE: [(usize, u64); 3] = [(50, 20_000), (50, 50_000), (50, 200_000)];

const SMALL_QUOTA: Units = 100;
const SMALL_EDGES: usize = 20;
const SMALL_SEEDS: u64 = 20;

/// How edges ask for a small quota: pauses between two checks of the first edge, and of each other one.
#[derive(Clone, Copy, Debug)]
pub(super) struct Load {
    first_gap_ms: u64,
    other_gap_ms: u64,
}

/// All alike, fast and slow; and one that wants most of it.
pub(super) const SMALL: [Load; 4] = [
    Load::alike(10),
    Load::alike(100),
    Load::alike(1000),
    Load {
        first_gap_ms: 2,
        other_gap_ms: 700,
    },
];

impl Load {
    const fn alike(gap_ms: u64) -> Self {
        Self {
            first_gap_ms: gap_ms,
            other_gap_ms: gap_ms,
        }
    }

    fn words(self) -> String {
        let (first, other) = (self.first_gap_ms, self.other_gap_ms);
        if first == other {
            format!("a check every {first} ms at each")
        } else {
            format!("a check every {first} ms at one and every {other} ms at each other")
        }
    }

    fn gap_ms(self, edge: usize) -> u64 {
        if edge == 0 {
            self.first_gap_ms
        } else {
            self.other_gap_ms
        }
    }
}

/// How a quota came to its end. Times count from the first check.
#[derive(Clone, Copy, Debug, Default)]
struct End {
    /// Units admitted when the first check was refused.
    before_refusal: Units,
    /// When the last unit was admitted.
    used_up_ms: u64,
    /// The longest that a check waited for its answer.
    waited_ms: u64,
}

/// Runs under a load, given each millisecond, until every unit is used and a check was refused.
fn run_out(world: &mut World, quota: Units, mut load: impl FnMut(&mut World)) -> End {
    let begun = world.now;
    let (mut before_refusal, mut used_up_ms) = (None, None);
    while before_refusal.is_none() || used_up_ms.is_none() {
        if world.now >= begun + PATIENCE_MS {
            break;
        }
        load(world);
        world.run_until(world.now + 1);
        let tally = world.tally();
        if tally.refused + tally.given_up > 0 {
            before_refusal.get_or_insert(tally.admitted);
        }
        if tally.admitted >= quota {
            used_up_ms.get_or_insert(world.now - begun);
        }
    }
    assert!(
        world.tally().admitted <= quota,
        "more than the quota was admitted"
    );
    End {
        before_refusal: before_refusal.unwrap_or(0),
        used_up_ms: used_up_ms.unwrap_or(PATIENCE_MS),
        waited_ms: world.tally().waited_ms,
    }
}

/// How much of a large quota is used before the first refusal.
pub(super) fn large_quota((edges, per_second): (usize, u64)) -> Figure {
    let setup = Setup {
        edges,
        callers: 1,
        quota: LARGE_QUOTA,
        commit: Commit::Far,
        day_left_ms: None,
    };
    let mut world = World::new(1, setup);
    world.run_until(BEGIN_MS);
    let zipf = Zipf::new(edges);
    let end = run_out(&mut world, LARGE_QUOTA, |world| {
        for _ in 0..per_second / 1000 {
            let edge = zipf.draw(&mut world.rng);
            world.check(edge, 0);
        }
    });
    let per_mille = end.before_refusal * 1000 / LARGE_QUOTA;
    Figure {
        text: format!(
            "a quota of {LARGE_QUOTA}, {edges} edges, {per_second} checks/s by Zipf's law: {}.{} % used before the first refusal (at least 99.9), \
             the last unit after {} ms, no check waited longer than {} ms",
            per_mille / 10,
            per_mille % 10,
            end.used_up_ms,
            end.waited_ms
        ),
        is_met: per_mille >= 999,
    }
}

/// Whether a small quota is used to its last unit before anybody is refused, and how long that takes.
pub(super) fn small_quota(load: Load) -> Figure {
    let (mut times, mut before_refusal) = (Vec::new(), SMALL_QUOTA);
    let (mut least, mut most) = (SMALL_QUOTA, 0);
    for seed in 1..=SMALL_SEEDS {
        let setup = Setup {
            edges: SMALL_EDGES,
            callers: 1,
            quota: SMALL_QUOTA,
            commit: Commit::Far,
            day_left_ms: None,
        };
        let mut world = World::new(seed, setup);
        world.run_until(BEGIN_MS);
        let first = |edge| BEGIN_MS + world.rng.below(load.gap_ms(edge));
        let mut next: Vec<u64> = (0..SMALL_EDGES).map(first).collect();
        let end = run_out(&mut world, SMALL_QUOTA, |world| {
            for (edge, next) in next.iter_mut().enumerate() {
                if world.now >= *next {
                    *next += load.gap_ms(edge);
                    world.check(edge, 0);
                }
            }
        });
        times.push(end.used_up_ms);
        before_refusal = before_refusal.min(end.before_refusal);
        for edge in &world.edges {
            least = least.min(edge.tally.admitted);
            most = most.max(edge.tally.admitted);
        }
    }
    times.sort_unstable();
    Figure {
        text: format!(
            "a quota of {SMALL_QUOTA}, {SMALL_EDGES} edges, {}: at least {before_refusal} admitted before the first refusal (all \
             {SMALL_QUOTA}), the last after {} ms, at worst {}; an edge got {least} to {most}",
            load.words(),
            times[times.len() / 2],
            times[times.len() - 1]
        ),
        is_met: before_refusal == SMALL_QUOTA,
    }
}
