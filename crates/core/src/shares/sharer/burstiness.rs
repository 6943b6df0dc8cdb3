//! [`Burstiness`] estimates how many units the checks of an account want at once, whether from many
//! simultaneous checks or from one costly check. Such a group is called a batch.
//!
//! If batches of `n` units arrive at random times, the variance of the units per reading is `n`
//! times their mean (the index of dispersion). The variance is estimated from how far a reading
//! lies above or below *both* of its neighbors, so that rising or falling demand is not mistaken
//! for batches.

use crate::base::ids::Units;
use crate::model::share::DIVIDE_MS;

/// Each non-empty reading reduces the weight of earlier ones by one part in this many.
const FADING_PART: i128 = 32;
/// Each non-empty reading that follows another reduces the isolated batch size by one part in this
/// many.
const ALONE_FADING_PART: u64 = 8;
/// The fixed-point scale of the sums. Without it, the decay would round small sums away.
const PARTS: i128 = 1024;

/// An estimate of the batch size of one account, from periodic readings of its demand.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Burstiness {
    /// The units in the last two readings.
    readings: [Units; 2],
    /// See [`Burstiness::seen_alone`].
    alone: Units,
    /// Decaying sums of the variance and of the units of all readings except the last.
    variance: i128,
    units: i128,
}

impl Burstiness {
    /// Records that `came` units arrived in `ms` milliseconds.
    pub(super) fn note(&mut self, came: Units, ms: u64) {
        // A late reading covers more time, so scale it to the normal interval.
        let came = came.saturating_mul(DIVIDE_MS).div_ceil(ms.max(DIVIDE_MS));
        let [before, last] = self.readings;
        self.readings = [last, came];
        let alone = self.seen_alone();
        self.alone = match (before, last, came) {
            (0, 1.., 0) => alone.midpoint(last).min(last),
            (_, 1.., 1..) => alone.saturating_sub(alone.div_ceil(ALONE_FADING_PART)),
            _ => alone,
        };
        let above = |other: Units| i128::from(last).saturating_sub(other.into());
        let add = |sum: i128, more: i128| {
            let faded = if last == 0 { 0 } else { sum / FADING_PART };
            let more = more.saturating_mul(PARTS);
            sum.saturating_sub(faded).saturating_add(more)
        };
        self.variance = add(self.variance, above(before).saturating_mul(above(came)));
        self.units = add(self.units, last.into());
    }

    /// The batch size estimated from the variance, at least 1. It is right on average, and
    /// typically off by about a third.
    pub(super) fn size(&self) -> Units {
        let size = self.variance.checked_div(self.units).unwrap_or(0);
        Units::try_from(size).unwrap_or(0).max(1)
    }

    /// The size of batches seen between two empty readings, at least 1. It is too low when batches
    /// are frequent, and rarely too high.
    pub(super) fn seen_alone(&self) -> Units {
        self.alone.max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Of readings that come so many ms apart and repeat themselves, with another one some times
    /// after them.
    fn size(readings: &[Units], ms: u64, last: Units) -> Units {
        let mut burstiness = Burstiness::default();
        for came in readings.iter().cycle().take(400).chain([&last; 8]) {
            burstiness.note(*came, ms);
        }
        burstiness.size()
    }

    #[test]
    fn batches_are_found_also_where_no_reading_is_empty() {
        assert!((29..=30).contains(&size(&[30, 0, 0, 0], DIVIDE_MS, 0)));
        assert!((29..=30).contains(&size(&[60, 0, 0, 0], 2 * DIVIDE_MS, 0)));
        assert!((10..40).contains(&size(&[20, 60, 20, 20], DIVIDE_MS, 20)));
    }

    #[test]
    fn steady_checks_are_none_also_when_they_leap() {
        assert_eq!(
            [0, 25, 2500].map(|last| size(&[25], DIVIDE_MS, last)),
            [1; 3]
        );
    }
}
