//! Checks that every planted fault of rates and permits makes the observer see a broken promise, in a
//! scenario or in one of the simulator's seeds. `--nocapture` shows which check catches each, and when.

use super::{handover, safety, subjects};
use std::panic::catch_unwind;
use tollgate_core::planted;
use tollgate_jepsen::sim;

/// A fault must be caught within this many seeds.
const SEEDS_MAX: u64 = 200;
/// How the names of the observer's checks of rates and permits begin.
const CHECKS: [&str; 5] = ["I4 ", "I5 ", "I6 ", "P2 ", "answer "];

/// Plays one of the simulator's own seeds, and fails as a scenario does.
fn random(seed: u64) {
    if let Some(broken) = sim::judge(seed).broken {
        panic!("{broken:?}");
    }
}

fn scenario_of(fault: &str) -> fn(u64) {
    match fault {
        "freed_without_a_new_confirmation" => safety::deposed,
        "adopted_share_freed_at_once" => safety::adopted_unheard,
        "barrier_without_the_confirmation" | "confirmation_from_a_cached_quorum" => safety::cut_off,
        "confirmation_before_its_index_is_applied" => safety::stuck,
        "ttl_counted_from_receipt" => safety::slept,
        "keepalive_extends_a_lost_slot" => safety::untold,
        "waits_without_drift" | "clock_read_before_the_frame" => safety::fast_issuer,
        "barrier_without_drift" => safety::fast_next_issuer,
        "absent_edge_gone_at_once" => safety::missed,
        "absent_edge_stays_in_contact" => safety::never_back,
        "absent_edge_served_when_it_asks" => safety::asks_the_deposed,
        "ask_answer_used_twice" => safety::answered_twice,
        "unused_units_come_back_twice" => safety::unused,
        "unused_units_come_back_whole" => safety::unused_late,
        "late_buckets_inherited_whole" => handover::late,
        "buckets_of_any_epoch_inherited" => handover::skipped,
        "buckets_inherited_full" => handover::at_random,
        "quiet_subject_forgotten" => subjects::busy_then_quiet,
        "quiet_subjects_not_handed_over" => subjects::moved,
        _ => random,
    }
}

/// The name of the check that a scenario breaks. Other failures, such as assertions, do not count.
fn broken_check(scenario: fn(u64), seed: u64) -> Option<String> {
    let panic = catch_unwind(|| scenario(seed)).err()?;
    let (_, rest) = panic.downcast_ref::<String>()?.split_once("check: \"")?;
    let (check, _) = rest.split_once('"')?;
    (CHECKS.iter().any(|it| check.starts_with(it))).then(|| check.to_owned())
}

#[test]
fn each_fault_is_caught() {
    let mut missed = Vec::new();
    for fault in planted::SHARE_NAMES {
        let scenario = scenario_of(fault);
        assert!(planted::choose(Some(fault)));
        let found = (0..SEEDS_MAX).find_map(|seed| Some((seed, broken_check(scenario, seed)?)));
        planted::choose(None);
        println!("{fault}: {found:?}");
        match found {
            // It proves something only if it passes without the fault.
            Some((seed, _)) => scenario(seed),
            None => missed.push(fault),
        }
    }
    assert!(missed.is_empty(), "not caught: {missed:?}");
}
