//! [`DemandEstimator`] computes a smoothed estimate of how many units the checks of an account
//! want.
//!
//! The estimate follows changes slowly if they could be random noise, and quickly if they are too
//! large for that. It drops to zero as soon as the checks have stopped.

use super::burstiness::Burstiness;
use crate::base::ids::Units;
use crate::base::time::Mono;

const MS_PER_HOUR: u64 = 3_600_000;
/// Each non-empty reading reduces the weight of earlier ones by an eighth. Rarer checks are
/// therefore averaged over a longer time.
const FADING_PART: u64 = 8;
/// A change is not noise if one side has more than twice the units of the other, plus this many
/// batches.
const NOISE_BATCHES: u64 = 12;
/// The allowance for underestimating rare checks, in units per hour (one per second).
const RARE_ALLOWANCE: u64 = 3600;
/// How long a sudden change counts as ongoing. Its first reading includes time from before it.
const LEAP_MS: u64 = 1000;
/// Checks count as stopped after a silence in which this many batches were expected, or after
/// `STOP_MS`.
const STOP_BATCHES: u64 = 24;
const STOP_MS: u64 = 12_000;

/// A number of units over a period of time.
#[derive(Clone, Copy, Debug, Default)]
struct Stretch {
    /// The units, multiplied by [`MS_PER_HOUR`].
    units: u128,
    ms: u64,
}

impl Stretch {
    fn plus(self, came: Units, ms: u64) -> Self {
        Self {
            units: self.units.saturating_add(scaled(came)),
            ms: self.ms.saturating_add(ms),
        }
    }

    fn faded(self) -> Self {
        let ms = self.ms.saturating_sub(self.ms / FADING_PART);
        Self::at(self.per_hour(), ms)
    }

    /// The units that a rate per hour amounts to in `ms`.
    fn at(per_hour: u64, ms: u64) -> Self {
        let units = u128::from(per_hour).saturating_mul(ms.into());
        Self { units, ms }
    }

    fn per_hour(self) -> u64 {
        if self.units == 0 {
            // Most accounts have no demand, and dividing 128 bits is slow.
            return 0;
        }
        let per_hour = self.units.checked_div(self.ms.into()).unwrap_or(0);
        u64::try_from(per_hour).unwrap_or(u64::MAX)
    }

    /// True if this has more than twice the units of `other`, plus `more`.
    fn exceeds(self, other: Self, more: Units) -> bool {
        self.units > other.units.saturating_mul(2).saturating_add(scaled(more))
    }
}

fn scaled(units: Units) -> u128 {
    u128::from(units).saturating_mul(MS_PER_HOUR.into())
}

/// A moving average of one account's demand, in units per hour, that detects sudden changes.
#[derive(Clone, Copy, Debug)]
pub(super) struct DemandEstimator {
    wanted: Units,
    measured_at: Mono,
    /// The current estimate. It includes idle time, so that one check per second does not look like
    /// four because it falls into a quarter-second reading.
    past: Stretch,
    /// When units last arrived, and the demand at that time.
    last: (Mono, u64),
    /// The readings since demand appeared to double, and the demand before them.
    rise: Option<(Stretch, u64)>,
    /// Estimates the batch size, which is the unit for judging noise.
    burstiness: Burstiness,
    /// When the demand last changed by more than noise explains.
    leapt_at: Option<Mono>,
}

impl DemandEstimator {
    pub(super) fn new(now: Mono, wanted: Units) -> Self {
        Self {
            wanted,
            measured_at: now,
            past: Stretch::default(),
            last: (now, 0),
            rise: None,
            leapt_at: None,
            burstiness: Burstiness::default(),
        }
    }

    /// Units per hour.
    pub(super) fn demand(&self) -> u64 {
        self.past.per_hour()
    }

    /// The number of units that arrive together.
    pub(super) fn batch(&self) -> Units {
        self.burstiness.size()
    }

    /// True if the demand has just changed by more than noise explains.
    pub(super) fn leaps(&self, now: Mono) -> bool {
        self.leapt_at.is_some_and(|at| now.since_ms(at) < LEAP_MS)
    }

    /// Takes a reading of the cumulative units wanted, and returns true if it grew. `cost` is the
    /// best known cost of one check.
    pub(super) fn measure(&mut self, now: Mono, wanted: Units, cost: Units) -> bool {
        let came = wanted.saturating_sub(self.wanted);
        let ms = now.since_ms(self.measured_at);
        if ms == 0 {
            return false;
        }
        self.burstiness.note(came, ms);
        // An overestimated batch size would hide a sudden change.
        let batch = self.burstiness.seen_alone().max(cost);
        if came == 0 && self.has_stopped(now, batch) {
            let leapt_at = (self.demand() > 0).then_some(now).or(self.leapt_at);
            *self = Self {
                leapt_at,
                burstiness: self.burstiness,
                ..Self::new(now, wanted)
            };
            return false;
        }
        (self.wanted, self.measured_at) = (wanted, now);
        let demand = self.demand();
        let reading = Stretch::default().plus(came, ms);
        let (rise, before) = self.rise.take().unwrap_or((Stretch::default(), demand));
        let rise = rise.plus(came, ms);
        let expected = Stretch::at(before.saturating_add(RARE_ALLOWANCE), rise.ms);
        let chance = batch.saturating_mul(NOISE_BATCHES);
        let rose = demand == 0 || rise.exceeds(expected, chance);
        let fell = Stretch::at(demand, ms).exceeds(reading, chance);
        if rose || fell {
            self.leapt_at = Some(now);
        }
        if rose {
            self.past = rise;
        } else if fell {
            // Follow half of the drop at once.
            self.past = Stretch::at(demand, ms).plus(came, ms);
        } else {
            self.rise = rise.exceeds(expected, 0).then_some((rise, before));
            let past = if came == 0 {
                self.past
            } else {
                self.past.faded()
            };
            self.past = past.plus(came, ms);
        }
        if came > 0 {
            self.last = (now, self.demand());
        }
        came > 0
    }

    /// The units that were wanted since the last reading.
    pub(super) fn unread(&self, wanted: Units) -> Units {
        wanted.saturating_sub(self.wanted)
    }

    /// Leaves the units that were wanted so far out of the next reading.
    pub(super) fn ignore(&mut self, wanted: Units) {
        self.wanted = wanted;
    }

    /// Starts the next reading at `at`.
    pub(super) fn skip_until(&mut self, at: Mono) {
        self.measured_at = self.measured_at.max(at);
    }

    fn has_stopped(&self, now: Mono, batch: Units) -> bool {
        let (at, demand) = self.last;
        let silent_ms = now.since_ms(at);
        demand == 0
            || silent_ms >= STOP_MS
            || Stretch::at(demand, silent_ms).units >= scaled(batch.saturating_mul(STOP_BATCHES))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::expect;

    #[test]
    fn rare_checks_count_for_as_few_as_they_are() {
        let mut estimator = DemandEstimator::new(Mono(0), 0);
        for quarter in 1..=240 {
            estimator.measure(Mono(250 * quarter), quarter / 4, 1);
        }
        // Just after a check it is at its highest.
        assert!((3600..4000).contains(&estimator.demand()), "{estimator:?}");
    }

    #[test]
    fn demand_follows_changes_fast_and_chance_slowly() {
        let mut estimator = DemandEstimator::new(Mono(0), 0);
        let mut wanted = 0;
        // Quarters of a second: 100 a second, a little more or less, 400, 40, nothing.
        let came = [25, 25, 25, 30, 20, 100, 100, 10, 10, 0, 1];
        let demands = came.iter().enumerate().map(|(at, came)| {
            wanted += came;
            estimator.measure(Mono(250 * (at as u64 + 1)), wanted, 1);
            (estimator.demand() / 3600).to_string()
        });
        let demands: Vec<String> = demands.collect();
        expect!["100 100 100 106 99 400 400 220 130 0 4"].assert_eq(&demands.join(" "));
    }
}
