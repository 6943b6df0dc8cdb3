//! Tests that the simulator catches the planted faults and can shrink a failing seed.
#![cfg(feature = "planted")]

use tollgate_core::planted::{self, BILL_NAMES, COST_NAMES, NAMES};
use tollgate_jepsen::sim::campaign::hunt;
use tollgate_jepsen::sim::figures::herd::{self, Trouble};
use tollgate_jepsen::sim::shrink::shrink;
use tollgate_jepsen::sim::{bills, run};

#[test]
fn every_planted_fault_is_caught() {
    let missed: Vec<_> = NAMES
        .iter()
        .chain(BILL_NAMES)
        .filter(|fault| hunt(fault, 1, 500).seeds == [None])
        .collect();
    assert!(missed.is_empty(), "not caught within 500 seeds: {missed:?}");
}

#[test]
fn each_rule_of_the_bill_catches_its_own_fault() {
    let faults = [
        "new_period_keeps_the_count",
        "earlier_usage_takes_credits",
        "segment_outlasts_its_license",
        "grace_uses_up_the_cap",
        "displaced_units_billed",
        "outgrown_override_stays",
    ];
    for (number, fault) in (1..).zip(faults) {
        assert!(planted::choose(Some(fault)));
        let rule = format!("rule {number}");
        let mut broken = (1..=3000).filter_map(|seed| bills::judge(seed).broken);
        let is_caught = broken.any(|it| it.check == rule);
        planted::choose(None);
        assert!(is_caught, "{rule} does not catch {fault}");
    }
}

#[test]
fn a_failing_seed_shrinks_to_a_few_checks_that_break_the_same_promise() {
    assert!(planted::choose(Some("assign_without_compare_and_set")));
    // A run that fails after a handful of checks has little to shrink.
    let mut long = (1..500)
        .map(|seed| run(seed, 0))
        .filter(|run| run.checks >= 200);
    let failing = long.find_map(|run| Some((run.seed, run.broken?.check)));
    let (seed, check) = failing.unwrap();
    let small = shrink(seed, 0).unwrap();
    planted::choose(None);
    let (left, of) = small.checks;
    assert!(left * 10 <= of, "{small}");
    assert_eq!(small.run.broken.unwrap().check, check);
}

#[test]
fn edges_that_all_ask_a_new_issuer_at_once_are_seen() {
    assert!(planted::choose(Some(COST_NAMES[0])));
    let figure = herd::after(Trouble::NoIssuer, 100);
    planted::choose(None);
    assert!(!figure.is_met, "{}", figure.text);
}
