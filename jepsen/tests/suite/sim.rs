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

/// Seeds that once found a fault in the product. What earlier models found is in the core's
/// `found_by_simulation`.
const FOUND: [u64; 18] = [
    // A check that was short of two quotas tried again without end if only the later one was refused.
    3, 8, 19, 31,
    // A check tried again past its deadline while the published status said that the edge was ready.
    11, 178,
    // A closing edge sent a late request for a lease, and took the answer for a second process.
    172, 180, 321, 1178,
    // An edge took the repeated answer to a closed lease for a new grant.
    1928,
    // A user whose checks were refused from memory stayed quiet, and another edge got all of its rate.
    1023, 1083,
    // Asks that timed out at a crashed issuer stopped the recalls of the next one for a minute.
    89, 159,
    // A distant edge always asked at the wrong moment, and another got every unit of a slow rate.
    627, 813,
    // An edge that was resuming its session took a late answer with a new one, and lost a report.
    1345,
];

#[test]
fn what_was_found_stays_mended() {
    for seed in FOUND {
        let broken = sim::run(seed, 0).broken;
        assert!(broken.is_none(), "seed {seed}: {broken:?}");
    }
}

#[test]
fn the_first_edge_comes_back_if_its_twin_stops_it_after_the_healing() {
    let broken = sim::run(160_279_919_268_595, 0).broken;
    assert!(broken.is_none(), "{broken:?}");
}

#[test]
fn no_promise_breaks_in_a_short_sweep() {
    let sweep = sweep(sim::judge, 1, 40, |_| ());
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

#[test]
fn a_billing_history_can_be_replayed() {
    let ((first, story), (second, again)) = (sim::bills::tell(1), sim::bills::tell(1));
    assert_eq!((first.trace, &story), (second.trace, &again));
    assert!(
        story.iter().any(|line| line.contains(" usage ")),
        "{story:?}"
    );
}

#[test]
fn the_model_of_the_bill_imports_nothing_of_the_product() {
    let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/src/sim/bills/model");
    for path in std::fs::read_dir(directory)
        .unwrap()
        .map(|it| it.unwrap().path())
    {
        let source = std::fs::read_to_string(&path).unwrap();
        for word in ["tollgate_", "crate::", "super::super"] {
            assert!(!source.contains(word), "{path:?} has `{word}`");
        }
    }
}
