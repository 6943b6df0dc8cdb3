//! Derives the order, the targets and the lengths of the faults from a seed.

use super::hooks::{FaultHook, Hooks};
use super::observed::millis;
use crate::cli::output::{Failure, number};
use std::time::Duration;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The most faults in one run. Each one adds a key to the catalog.
const STEPS_MAX: usize = 2000;

/// One injection of a fault.
#[derive(Debug)]
pub(crate) struct Step<'a> {
    /// The time without a fault that comes first.
    pub(crate) pause: Duration,
    pub(crate) fault: &'a FaultHook,
    /// The value of `$TARGET`. It is empty if the fault has no targets.
    pub(crate) target: &'a str,
    /// The time between the start command and the stop command.
    pub(crate) length: Duration,
}

impl Step<'_> {
    /// The fault and its target, for messages.
    pub(super) fn label(&self) -> String {
        match self.target {
            "" => format!("\"{}\"", self.fault.name),
            target => format!("\"{}\" on {target}", self.fault.name),
        }
    }
}

/// Numbers that depend only on the seed, on every platform.
pub(crate) struct Random {
    seed: u64,
    drawn: u64,
}

impl Random {
    pub(crate) fn new(seed: u64) -> Self {
        Self { seed, drawn: 0 }
    }

    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        self.drawn += 1;
        xxh3_64_with_seed(&self.drawn.to_le_bytes(), self.seed) % bound.max(1)
    }

    pub(crate) fn index(&mut self, length: usize) -> usize {
        usize::try_from(self.below(length as u64)).unwrap_or_default()
    }

    /// A duration between half of `longest` and all of it.
    fn up_to(&mut self, longest: Duration) -> Duration {
        let longest = millis(longest);
        Duration::from_millis(longest - self.below(longest / 2 + 1))
    }
}

/// Plans faults until they and their pauses fill `duration`. Every kind of fault is used once
/// before any is repeated.
pub(crate) fn plan(hooks: &Hooks, seed: u64, duration: Duration) -> Result<Vec<Step<'_>>, Failure> {
    let mut random = Random::new(seed);
    let (mut steps, mut unused, mut planned) = (Vec::new(), Vec::new(), Duration::ZERO);
    while planned < duration {
        if steps.len() == STEPS_MAX {
            return Err(Failure::usage(format!(
                "the run would inject more than {} faults. Shorten --duration, or lengthen \
                 `pause` in the hooks file",
                number(STEPS_MAX as u64)
            )));
        }
        if unused.is_empty() {
            unused.extend(&hooks.faults);
        }
        let fault: &FaultHook = unused.swap_remove(random.index(unused.len()));
        let target = fault.targets.get(random.index(fault.targets.len()));
        let step = Step {
            pause: random.up_to(hooks.pause),
            fault,
            target: target.map_or("", String::as_str),
            length: random.up_to(fault.duration),
        };
        planned += step.pause + step.length;
        steps.push(step);
    }
    Ok(steps)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_seed_decides_the_schedule_and_every_fault_gets_its_turn() {
        let fault = |name| format!("[[fault]]\nname = '{name}'\nstart = 'true'\nstop = 'true'\n");
        let hooks = Hooks::parse(&["a", "b", "c"].map(fault).concat()).unwrap();
        let of = |seed| plan(&hooks, seed, Duration::from_secs(300)).unwrap();
        assert_eq!(format!("{:?}", of(1)), format!("{:?}", of(1)));
        assert_ne!(format!("{:?}", of(1)), format!("{:?}", of(2)));
        for round in of(1).chunks_exact(3) {
            let mut names: Vec<_> = round.iter().map(|step| &step.fault.name).collect();
            names.sort();
            assert_eq!(names, ["a", "b", "c"]);
            assert!(
                round
                    .iter()
                    .all(|it| (5..=10).contains(&it.length.as_secs()))
            );
        }
        assert!(plan(&hooks, 1, Duration::from_secs(86_400)).is_err());
    }
}
