//! Measures what happens as a quota runs out: whether a check is refused while units remain, and
//! how long it takes to use the last ones.

use super::Figure;
use super::trial::{Setup, Trial};
use super::zipf::Zipf;
use tollgate_core::base::ids::Units;

/// A quota that is not used up by then never will be.
const PATIENCE_MS: u64 = 120_000;

const LARGE_QUOTA: Units = 1_000_000;
const LARGE_EDGES: usize = 50;
/// The part of a large quota that must be used before a check is told that it is used up, per mille.
const USED_MIN: u64 = 999;
/// The checks a second of all edges together, and the per mille of the quota that must be used before
/// a check is refused for any reason.
///
/// At the last pace the busiest edge has 45,000 checks a second. An edge lets 4,096 checks wait for one
/// account, which is less than it gets between two recalls, so further ones are `unavailable`.
pub(super) const LARGE: [(u64, u64); 3] = [(20_000, USED_MIN), (50_000, USED_MIN), (200_000, 950)];

const SMALL_QUOTA: Units = 100;
const SMALL_EDGES: usize = 20;
pub(super) const SMALL_SEEDS: u64 = 20;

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
    /// Units admitted when the first check was told that the quota is used up.
    before_exceeded: Units,
    /// When the last unit was admitted.
    used_up_ms: u64,
    /// The longest that a check waited for its answer.
    waited_ms: u64,
}

/// Runs under a load, given each millisecond, until every unit is used and a check was told so.
fn run_out(trial: &mut Trial, quota: Units, mut load: impl FnMut(&mut Trial)) -> End {
    let begun = trial.now();
    let (mut before_refusal, mut before_exceeded, mut used_up_ms) = (None, None, None);
    while before_exceeded.is_none() || used_up_ms.is_none() {
        if trial.now() >= begun + PATIENCE_MS {
            break;
        }
        load(trial);
        trial.run_for(1);
        let tally = trial.tally();
        if tally.refused > 0 {
            before_refusal.get_or_insert(tally.admitted);
        }
        if tally.exceeded > 0 {
            before_exceeded.get_or_insert(tally.admitted);
        }
        if tally.admitted >= quota {
            used_up_ms.get_or_insert(trial.now() - begun);
        }
    }
    assert!(
        trial.tally().admitted <= quota,
        "more than the quota was admitted"
    );
    End {
        before_refusal: before_refusal.unwrap_or(0),
        before_exceeded: before_exceeded.unwrap_or(0),
        used_up_ms: used_up_ms.unwrap_or(PATIENCE_MS),
        waited_ms: trial.tally().waited_ms,
    }
}

/// How much of a large quota is used before the first refusal.
pub(super) fn large_quota((per_second, least): (u64, u64)) -> Figure {
    let setup = Setup {
        quota: LARGE_QUOTA,
        ..Setup::new(LARGE_EDGES, 1)
    };
    let mut trial = Trial::start(setup);
    let zipf = Zipf::new(LARGE_EDGES);
    let end = run_out(&mut trial, LARGE_QUOTA, |trial| {
        for _ in 0..per_second / 1000 {
            let edge = zipf.draw(&mut trial.rng);
            trial.check(edge, 0);
        }
    });
    let [before_refusal, before_exceeded] =
        [end.before_refusal, end.before_exceeded].map(|units| units * 1000 / LARGE_QUOTA);
    let percent = |per_mille: u64| format!("{}.{}", per_mille / 10, per_mille % 10);
    Figure {
        text: format!(
            "a quota of {LARGE_QUOTA}, {LARGE_EDGES} edges, {per_second} checks/s by Zipf's law: {} % used before the first refusal \
             (at least {}) and {} % before the first `quota_exceeded` (at least {}), the last unit after {} ms, no check waited \
             longer than {} ms",
            percent(before_refusal),
            percent(least),
            percent(before_exceeded),
            percent(USED_MIN),
            end.used_up_ms,
            end.waited_ms
        ),
        is_met: before_refusal >= least && before_exceeded >= USED_MIN,
    }
}

/// Whether a small quota is used to its last unit before anybody is refused, and how long that takes.
pub(super) fn small_quota(load: Load, seeds: u64) -> Figure {
    let (mut times, mut before_refusal) = (Vec::new(), SMALL_QUOTA);
    let (mut least, mut most) = (SMALL_QUOTA, 0);
    for seed in 1..=seeds {
        let setup = Setup {
            seed,
            quota: SMALL_QUOTA,
            ..Setup::new(SMALL_EDGES, 1)
        };
        let mut trial = Trial::start(setup);
        let first = |edge| trial.now() + trial.rng.below(load.gap_ms(edge));
        let mut next: Vec<u64> = (0..SMALL_EDGES).map(first).collect();
        let end = run_out(&mut trial, SMALL_QUOTA, |trial| {
            for (edge, next) in next.iter_mut().enumerate() {
                if trial.now() >= *next {
                    *next += load.gap_ms(edge);
                    trial.check(edge, 0);
                }
            }
        });
        times.push(end.used_up_ms);
        before_refusal = before_refusal.min(end.before_refusal);
        for admitted in &trial.tally().admitted_by_edge {
            least = least.min(*admitted);
            most = most.max(*admitted);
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
