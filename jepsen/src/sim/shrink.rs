//! Shrinks a failing seed to a smaller run that violates the same promise.
//!
//! It removes network faults, then injected faults, then checks, in large groups first, for as long
//! as the same violation occurs. What remains keeps its random numbers ([`super::script`]), so it
//! usually behaves as it did in the full run.

use super::campaign::caught;
use super::scenario::Scenario;
use super::script::Script;
use super::story::Detail;
use super::{Run, play};
use std::collections::BTreeSet;
use std::fmt;

/// Runs that one seed is worth.
const RUNS_MAX: usize = 3000;
/// What breaks a promise in a smaller story may do so a little later.
const LATER_MS: u64 = 5000;

/// What is left of a run, and of how much.
#[derive(Clone, Debug)]
pub struct Small {
    /// The run, with its story.
    pub run: Run,
    /// Faults left, and how many there were before the promise broke.
    pub faults: (usize, usize),
    /// Checks of the load.
    pub checks: (usize, usize),
    /// How many runs it took.
    pub runs: usize,
}

impl fmt::Display for Small {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ((faults, of_faults), (checks, of_checks)) = (self.faults, self.checks);
        write!(
            f,
            "{faults} of {of_faults} faults and {checks} of {of_checks} checks are left after {} runs",
            self.runs
        )
    }
}

/// What somebody does to the run, by the number it has among its kind: faults, pauses, clocks that are set, handovers, clocks that leap,
/// plans that are switched.
type Faults = BTreeSet<(usize, usize)>;

struct Shrinking {
    scenario: Scenario,
    whole: Script,
    check: &'static str,
    runs: usize,
}

impl Shrinking {
    fn script(&self, faults: &Faults, checks: &BTreeSet<usize>) -> Script {
        let of = |kind| {
            let theirs = faults.iter().filter(|(of, _)| *of == kind);
            theirs.map(|(_, number)| *number).collect()
        };
        Script {
            holds_slots: false,
            faults: self.whole.faults.only(&of(0)),
            pauses: self.whole.pauses.only(&of(1)),
            clocks: self.whole.clocks.only(&of(2)),
            handovers: self.whole.handovers.only(&of(3)),
            leaps: self.whole.leaps.only(&of(4)),
            switches: self.whole.switches.only(&of(5)),
            checks: self.whole.checks.only(checks),
            until_ms: self.whole.until_ms,
        }
    }

    /// Whether the same check fails with so little.
    fn breaks(&mut self, scenario: &Scenario, faults: &Faults, checks: &BTreeSet<usize>) -> bool {
        if self.runs >= RUNS_MAX {
            return false;
        }
        self.runs += 1;
        let script = self.script(faults, checks);
        let run = caught(scenario.seed, || {
            play(scenario.clone(), script, Detail::Verdict)
        });
        run.broken.is_some_and(|broken| broken.check == self.check)
    }
}

/// Shrinks a seed; of what led to the violation the last `lines` lines are told. `None` where no promise breaks.
#[must_use]
pub fn shrink(seed: u64, lines: usize) -> Option<Small> {
    let scenario = Scenario::draw(seed);
    let mut whole = Script::default();
    let first = caught(seed, || {
        play(scenario.clone(), whole.clone(), Detail::Verdict)
    });
    let check = first.broken?.check;
    // An assertion does not say when it failed.
    whole.until_ms = (first.virtual_ms > 0).then_some(first.virtual_ms + LATER_MS);
    let kinds = [
        &whole.faults,
        &whole.pauses,
        &whole.clocks,
        &whole.handovers,
        &whole.leaps,
        &whole.switches,
    ];
    let faults = kinds.into_iter().enumerate().flat_map(|(kind, acts)| {
        let numbers = acts.all().into_iter();
        numbers.map(move |number| (kind, number))
    });
    let (mut faults, mut checks) = (faults.collect::<Faults>(), whole.checks.all());
    let (of_faults, of_checks) = (faults.len(), checks.len());
    let mut shrinking = Shrinking {
        scenario,
        whole,
        check,
        runs: 0,
    };
    for calmer in [calmer_loss, calmer_duplication, calmer_slow] {
        let mut scenario = shrinking.scenario.clone();
        calmer(&mut scenario);
        if shrinking.breaks(&scenario, &faults, &checks) {
            shrinking.scenario = scenario;
        }
    }
    let scenario = shrinking.scenario.clone();
    loop {
        let before = (faults.len(), checks.len());
        thin(&mut faults, |fewer| {
            shrinking.breaks(&scenario, fewer, &checks)
        });
        thin(&mut checks, |fewer| {
            shrinking.breaks(&scenario, &faults, fewer)
        });
        if (faults.len(), checks.len()) == before {
            break;
        }
    }
    let script = shrinking.script(&faults, &checks);
    Some(Small {
        run: caught(seed, || play(scenario, script, Detail::Lines(lines))),
        faults: (faults.len(), of_faults),
        checks: (checks.len(), of_checks),
        runs: shrinking.runs,
    })
}

fn calmer_loss(scenario: &mut Scenario) {
    scenario.profile.loss = 0;
}

fn calmer_duplication(scenario: &mut Scenario) {
    scenario.profile.duplication = 0;
}

fn calmer_slow(scenario: &mut Scenario) {
    scenario.profile.slow = 0;
}

/// Leaves out what is not needed: all, then halves, down to single ones.
fn thin<T: Copy + Ord>(parts: &mut BTreeSet<T>, mut breaks: impl FnMut(&BTreeSet<T>) -> bool) {
    let mut size = parts.len();
    while size > 0 {
        let all: Vec<T> = parts.iter().copied().collect();
        for chunk in all.chunks(size) {
            let mut fewer = parts.clone();
            fewer.retain(|part| !chunk.contains(part));
            if breaks(&fewer) {
                *parts = fewer;
            }
        }
        size /= 2;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_is_needed_is_left() {
        let mut parts: BTreeSet<usize> = (0..100).collect();
        let mut tried = 0;
        thin(&mut parts, |fewer| {
            tried += 1;
            [3, 50, 51].iter().all(|needed| fewer.contains(needed))
        });
        assert_eq!(parts, BTreeSet::from([3, 50, 51]));
        assert!(tried < 60, "{tried} tries");
    }
}
