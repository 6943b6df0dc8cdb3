//! Skips hours of virtual time at no cost, by suspending every process and advancing the clocks.
//!
//! This takes a run to the next window boundary, past the grace period for late reports and past
//! the retention of ledger rows. Messages in flight arrive afterwards, when every connection and
//! every confirmation has expired.

use super::calendar::HOUR_MS;
use super::scenario::AFTER_TURN_MS;
use super::situations::Situation;
use super::world::{Event, World};

/// Clients fall silent so long before everything sleeps, and wait so long after it.
const SILENCE_MS: u64 = 2500;
/// So long before a turn everything wakes.
const BEFORE_TURN_MS: (u64, u64) = (4000, 8000);
/// Slept at the end of a run: a day ends, its grace, and the day for which its rows are kept.
pub(super) const LONG_MS: u64 = 50 * HOUR_MS;

impl World {
    /// Nothing is asked from now on, and soon everything sleeps.
    pub(super) fn doze(&mut self) {
        if self.busy {
            self.silent_until = u64::MAX;
            self.end_at = self.end_at.max(self.now + SILENCE_MS + 1);
            self.at(SILENCE_MS, Event::Sleep);
        }
    }

    /// Sleeps until shortly before a window of some limit ends.
    pub(super) fn sleep_till_turn(&mut self) {
        let faults = &mut self.random.faults;
        let customer = faults.index(self.scenario.customers.len());
        let limit = faults.index(self.scenario.customers[customer].len());
        let before_turn = faults.between(BEFORE_TURN_MS.0, BEFORE_TURN_MS.1);
        let hours = faults.below(3) * HOUR_MS;
        let ends = self.truth.ends((customer, limit), self.now);
        let time = self.scenario.clocks.begin + self.now;
        // Hours turn all the same where a limit's own window lasts for a month.
        let next_hour = time - time % HOUR_MS + HOUR_MS + hours;
        let turn = if ends < time + 26 * HOUR_MS {
            ends
        } else {
            next_hour
        };
        self.reach(Situation::Slept);
        self.sleep((turn - time).saturating_sub(before_turn));
        self.silent_until = self.now + SILENCE_MS;
        let rest = self.end_at.saturating_sub(self.now);
        self.postpone_end((before_turn + AFTER_TURN_MS).saturating_sub(rest));
    }

    /// Moves all clocks on by so much while every process is suspended.
    pub(super) fn sleep(&mut self, ms: u64) {
        self.story
            .tell(self.now, || format!("* everything sleeps for {ms} ms"));
        self.postpone_all(ms);
        self.postpone_end(ms);
        self.truth.slept(ms);
    }
}
