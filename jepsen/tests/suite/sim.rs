//! Tests that the simulator is deterministic, and that regression seeds and a short sweep pass.

use tollgate_jepsen::sim;
use tollgate_jepsen::sim::campaign::sweep;

#[test]
fn the_same_seed_gives_the_same_trace() {
    for seed in [1, 2, 3] {
        let (first, second) = (sim::run(seed, 0), sim::run(seed, 100));
        assert_eq!(first.trace, second.trace, "seed {seed}");
        assert_ne!(first.trace, sim::run(seed + 100, 0).trace);
    }
}

/// Seeds that once broke a promise. What they found earlier, before the model changed, is in the core's
/// `found_by_simulation`.
const FOUND: [u64; 12] = [
    // An account prepared for its next window, which began sooner than thought, kept units from recalls.
    141_203_167_818_134,
    // What an edge was granted just before it slept for hours was nobody's.
    18_473_663_812_823,
    // Idle edges heard of a new issuer before they reached it, and kept their permits.
    500_006_653,
    // Checks were refused while units were left.
    21_086,
    40_098_676_953_413,
    // The model lost a push of routes in a short cut.
    8_000_100,
    // An edge counted a lost surrender as held for ever, so its units were never refunded.
    2297,
    7135,
    8592,
    8737,
    // It repeated the surrender to an issuer that had forgotten the opening.
    4192,
    6432,
];

#[test]
fn what_was_found_stays_mended() {
    for seed in FOUND {
        let broken = sim::run(seed, 0).broken;
        assert!(broken.is_none(), "seed {seed}: {broken:?}");
    }
}

#[test]
fn no_promise_breaks_in_a_short_sweep() {
    let sweep = sweep(1, 40, |_| ());
    let broken: Vec<_> = sweep
        .broken
        .iter()
        .map(|run| (run.seed, &run.broken))
        .collect();
    assert!(broken.is_empty(), "{broken:?}");
    assert!(
        sweep.checks > 1000,
        "the runs made {} checks: the load is gone",
        sweep.checks
    );
}
