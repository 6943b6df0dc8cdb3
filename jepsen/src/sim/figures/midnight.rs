//! Measures the extra messages at midnight, when the daily windows of all customers end together.
//!
//! An edge leases the next day's units during the last minute, at a different moment for each
//! caller, and reviews them again shortly before midnight.

use super::super::traffic::Traffic;
use super::Figure;
use super::trial::{Setup, Trial};
use tollgate_core::ledger::accounts::windows::EARLY_MS;

const EDGES: usize = 20;
const CALLERS: usize = 10_000;
/// Each caller is used by so many edges.
const EDGES_OF_CALLER: usize = 2;
/// All checks: each caller is used once a second.
const PER_SECOND: u64 = 10_000;

/// Until demand is known.
const SETTLE_S: u64 = 60;
/// Then an ordinary load is measured …
const ORDINARY_S: u64 = 30;
/// … and each second from a minute before midnight until so long after.
const AFTER_S: u64 = 15;

/// The busiest second may have so many times the messages of an ordinary one.
const PEAK_MAX: u64 = 2;

fn load(trial: &mut Trial, seconds: u64) -> Traffic {
    trial.load(seconds * 1000, PER_SECOND, |rng| {
        let caller = rng.index(CALLERS);
        ((caller + rng.index(EDGES_OF_CALLER)) % EDGES, caller)
    })
}

/// The busiest second around midnight, against an ordinary one.
pub(super) fn peak() -> Figure {
    let left_s = SETTLE_S + ORDINARY_S + EARLY_MS / 1000;
    let mut trial = Trial::start(Setup {
        nodes: 3,
        commits_fast: true,
        day_left_ms: Some(left_s * 1000),
        ..Setup::new(EDGES, CALLERS)
    });
    load(&mut trial, SETTLE_S);
    let ordinary = load(&mut trial, ORDINARY_S);
    let around: Vec<Traffic> = (0..EARLY_MS / 1000 + AFTER_S)
        .map(|_| load(&mut trial, 1))
        .collect();
    let tally = trial.tally();
    type Count = fn(&Traffic) -> u64;
    let peak = |count: Count| around.iter().map(count).max().unwrap_or(0);
    let counts: [(&str, Count); 4] = [
        ("messages", Traffic::messages),
        ("lines in them", |traffic| traffic.lines),
        ("log entries", |traffic| traffic.entries),
        ("commands", |traffic| traffic.commands),
    ];
    let texts = counts.map(|(name, count)| {
        format!(
            "{name} {} against {}",
            peak(count),
            count(&ordinary) / ORDINARY_S
        )
    });
    Figure {
        text: format!(
            "a day of {CALLERS} accounts ends, used at {EDGES} edges {PER_SECOND} times a second: the busiest second against an \
             ordinary one has {} (messages at most × {PEAK_MAX}); longest wait of a check {} ms, refused {}",
            texts.join(", "),
            tally.waited_ms,
            tally.refused,
        ),
        is_met: peak(Traffic::messages) * ORDINARY_S <= ordinary.messages() * PEAK_MAX
            && tally.refused == 0,
    }
}
