//! [`OverTime`] is a histogram of admitted and refused requests over time. Its memory is bounded
//! for a log of any length.

use super::Second;

/// Most steps.
pub const STEPS_MAX: usize = 256;

const MINUTE: u32 = 60;
const HOUR: u32 = 60 * MINUTE;
const DAY: u32 = 24 * HOUR;

/// Lengths that a step may have, in seconds: each a multiple of the one before. The last covers all
/// time there is.
const LENGTHS_S: [u32; 14] = [
    1,
    5,
    15,
    MINUTE,
    5 * MINUTE,
    15 * MINUTE,
    HOUR,
    3 * HOUR,
    6 * HOUR,
    12 * HOUR,
    DAY,
    7 * DAY,
    28 * DAY,
    364 * DAY,
];

const _: () = assert!(u32::MAX as usize / (364 * DAY as usize) + 1 < STEPS_MAX);

/// What happened in one step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TimeStep {
    /// Requests admitted.
    pub admitted: u64,
    /// Requests refused.
    pub refused: u64,
}

/// Counts in steps of equal length, which begin at whole multiples of it in UTC. Steps grow with
/// the time covered.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OverTime {
    /// Which of [`LENGTHS_S`].
    length: usize,
    /// Number of the first step, counted in steps from 1970 on.
    first: u32,
    steps: Vec<TimeStep>,
}

impl OverTime {
    /// How long each step is.
    #[must_use]
    pub fn step_s(&self) -> u32 {
        LENGTHS_S.get(self.length).copied().unwrap_or(u32::MAX)
    }

    /// When the first step begins.
    #[must_use]
    pub fn start(&self) -> Second {
        Second(self.first.saturating_mul(self.step_s()))
    }

    /// Step by step without gaps, at most [`STEPS_MAX`].
    #[must_use]
    pub fn steps(&self) -> &[TimeStep] {
        &self.steps
    }

    /// Counts what happened at a moment, which is not before any counted earlier.
    pub(super) fn add(&mut self, at: Second, happened: TimeStep) {
        let place = loop {
            let number = at.0 / self.step_s();
            if self.steps.is_empty() {
                self.first = number;
            }
            let place = number.saturating_sub(self.first) as usize;
            if place < STEPS_MAX {
                break place;
            }
            self.widen();
        };
        if self.steps.len() <= place {
            self.steps.resize(place + 1, TimeStep::default());
        }
        if let Some(step) = self.steps.get_mut(place) {
            step.admitted += happened.admitted;
            step.refused += happened.refused;
        }
    }

    fn widen(&mut self) {
        let before = std::mem::take(self);
        self.length = before.length + 1;
        for (number, step) in (before.first..).zip(&before.steps) {
            self.add(Second(number.saturating_mul(before.step_s())), *step);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_grow_with_the_time_covered_and_lose_nothing() {
        let mut over_time = OverTime::default();
        let one = TimeStep {
            admitted: 2,
            refused: 1,
        };
        let mut lengths = Vec::new();
        let mut at = 1_431_857_103;
        for count in 1.. {
            over_time.add(Second(at), one);
            let steps = over_time.steps();
            assert!(steps.len() <= STEPS_MAX);
            let sum: u64 = steps.iter().map(|step| step.admitted).sum();
            assert_eq!(sum, 2 * count);
            assert_eq!(
                over_time.start().0,
                1_431_857_103 / over_time.step_s() * over_time.step_s()
            );
            lengths.push(over_time.step_s());
            match at.checked_add(at / 5000) {
                Some(later) => at = later,
                None => break,
            }
        }
        lengths.dedup();
        assert_eq!(lengths[..2], [1, HOUR], "the second lies three days on");
        assert_eq!(lengths[2..], LENGTHS_S[7..]);
    }
}
