//! The clocks of simulated processes. No process can read the simulation's true time.
//!
//! Monotonic clocks start at random values and differ in speed by at most 1%, as the product
//! assumes. In some runs they also jump ([`super::leap`]). The nodes' wall clocks differ, and the
//! leader's defines ledger time, so the observer knows ledger time only as a [`Range`].

use super::rng::Rng;
use tollgate_core::base::time::{LedgerTime, Mono};

/// Parts of a clock's pace: with so many it runs true.
const TRUE: u64 = 100_000;
/// The slowest and the fastest.
const PACES: (u64, u64) = (99_510, 100_490);

/// A process's monotonic clock.
#[derive(Clone, Copy, Debug)]
pub(super) struct MonoClock {
    ahead: u64,
    pace: u64,
}

impl Default for MonoClock {
    fn default() -> Self {
        Self {
            ahead: 0,
            pace: TRUE,
        }
    }
}

impl MonoClock {
    pub(super) fn draw(rng: &mut Rng) -> Self {
        Self {
            ahead: rng.below(1_000_000),
            pace: rng.between(PACES.0, PACES.1),
        }
    }

    pub(super) fn read(self, now: u64) -> Mono {
        Mono(self.ahead + now * self.pace / TRUE)
    }

    /// What it shows, in nanoseconds.
    pub(super) fn nanos(self, now: u64) -> u64 {
        self.ahead * 1_000_000 + now * self.pace * (1_000_000 / TRUE)
    }

    /// From `now` on it runs so many percent too fast. It never goes back.
    pub(super) fn set_pace(&mut self, now: u64, percent: u64) {
        let shown = self.read(now).0 + 1;
        self.pace = TRUE + percent * TRUE / 100;
        self.ahead = shown.saturating_sub(now * self.pace / TRUE);
    }

    /// From now on it shows so much more.
    pub(super) fn leap(&mut self, ms: u64) {
        self.ahead += ms;
    }

    /// How long until it shows a moment.
    pub(super) fn ms_until(self, now: u64, moment: Mono) -> u64 {
        let shown = moment.0.saturating_sub(self.ahead);
        (shown * TRUE).div_ceil(self.pace).saturating_sub(now)
    }
}

/// The wall clocks of a run's nodes: each is ahead of true time by something up to `differ_ms`.
#[derive(Clone, Copy, Debug)]
pub(super) struct WallClocks {
    /// What a clock that is not ahead shows at the run's first moment.
    pub(super) begin: u64,
    pub(super) differ_ms: u64,
}

/// What ledger time can be at a moment, by the leader of that moment or any before.
#[derive(Clone, Copy, Debug)]
pub(super) struct Range {
    pub(super) least: u64,
    pub(super) most: u64,
}

/// What leaders said that ledger time is, in runs whose clocks are set.
#[derive(Clone, Debug, Default)]
pub(super) struct Words {
    /// The latest time that was said until each moment: both rise.
    said: Vec<(u64, u64)>,
    /// The most that any of them was ahead of true time since the run's first moment.
    ahead: u64,
}

impl Words {
    pub(super) fn hear(&mut self, now: u64, time: u64) {
        self.ahead = self.ahead.max(time.saturating_sub(now));
        if self.until(now).is_none_or(|latest| time > latest) {
            self.said.push((now, time));
        }
    }

    /// Everything slept for so long: time went on.
    pub(super) fn slept(&mut self, ms: u64) {
        for (at, time) in &mut self.said {
            (*at, *time) = (*at + ms, *time + ms);
        }
    }

    /// The latest time that was said until a moment.
    fn until(&self, at: u64) -> Option<u64> {
        let count = self.said.partition_point(|(said, _)| *said <= at);
        Some(self.said.get(count.checked_sub(1)?)?.1)
    }

    /// What ledger time can be: as late as the word that is furthest ahead has it, and no earlier than what was said
    /// `unheard_ms` ago.
    pub(super) fn range(&self, clocks: WallClocks, now: u64, unheard_ms: u64) -> Range {
        let then = now.saturating_sub(unheard_ms);
        let said = self.until(then).unwrap_or(clocks.begin + then);
        Range {
            least: said + (now - then),
            most: now + self.ahead.max(clocks.begin),
        }
    }
}

impl WallClocks {
    pub(super) fn read(self, now: u64, ahead: u64) -> LedgerTime {
        LedgerTime(self.begin + now + ahead)
    }

    pub(super) fn range(self, now: u64) -> Range {
        let least = self.begin + now;
        Range {
            least,
            most: least + self.differ_ms,
        }
    }
}
