//! The model's seeded random number generator, and clocks that drift relative to each other.

pub(crate) use crate::shares::observer::{DRIFT_MAX, MS, SECOND, Time};
use tollgate_core::base::time::Mono;

/// Numbers from a seed (splitmix64).
#[derive(Clone)]
pub(crate) struct Chance(u64);

impl Chance {
    pub(crate) fn new(seed: u64) -> Self {
        Self(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ 0x5851_f42d_4c95_7f2d)
    }

    pub(crate) fn draw(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// A number from `low` up to and without `high`.
    pub(crate) fn between(&mut self, low: u64, high: u64) -> u64 {
        low + self.draw() % (high - low).max(1)
    }

    pub(crate) fn percent(&mut self, percent: u64) -> bool {
        self.between(0, 100) < percent
    }

    pub(crate) fn one_of<T: Copy>(&mut self, of: &[T]) -> T {
        of[usize::try_from(self.between(0, of.len() as u64)).unwrap()]
    }

    /// A pause after which the next of many independent events comes, which come every `mean` on
    /// average.
    #[allow(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "a pause is positive and far below 2^53 µs"
    )]
    pub(crate) fn pause(&mut self, mean: Time) -> Time {
        // −ln of a uniform number in (0, 1].
        let uniform = ((self.draw() >> 11) + 1) as f64 / (1_u64 << 53) as f64;
        (-uniform.ln() * mean as f64) as Time + 1
    }
}

/// A monotonic clock that began at some time and runs up to [`DRIFT_MAX`] too fast.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    began: Time,
    drift: u64,
}

impl Clock {
    pub(crate) fn new(chance: &mut Chance) -> Self {
        let drift = match chance.between(0, 4) {
            0 => 0,
            1 => DRIFT_MAX,
            _ => chance.between(0, DRIFT_MAX + 1),
        };
        Self {
            began: chance.between(0, 1000 * SECOND),
            drift,
        }
    }

    /// One that runs so many millionths too fast.
    pub(crate) fn with_drift(self, drift: u64) -> Self {
        Self { drift, ..self }
    }

    /// What it shows, in whole milliseconds.
    pub(crate) fn read(self, time: Time) -> Mono {
        let ran = time + time * self.drift / 1_000_000;
        Mono((self.began + ran) / MS)
    }

    /// A true time at which it shows `moment` or a little more.
    pub(crate) fn time_of(self, moment: Mono) -> Time {
        let ran = (moment.0 * MS).saturating_sub(self.began);
        ran * 1_000_000 / (1_000_000 + self.drift) + 2
    }
}
