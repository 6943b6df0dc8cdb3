//! Sets the nodes' wall clocks ([`super::clock`]) forward or back by minutes to days, as an
//! operator or NTP might.
//!
//! In these runs ledger time comes from the guarded clock of the leader's coordinator;
//! in other runs it is the leader's wall clock. Windows need a majority of correct clocks, so a run
//! with windows sets only those of a fixed minority. A run without windows may set any clock.

use super::situations::Situation;
use super::world::{Event, World};
use tollgate_core::base::time::LedgerTime;
use tollgate_core::cluster::guarded_clock::AGREE_MS;

const MINUTE_MS: i64 = 60_000;
const DAY_MS: i64 = 24 * 60 * MINUTE_MS;
/// How far a clock is set off the right time. Twice the most is less than a session is kept without a word.
const OFF_MS: [i64; 4] = [2 * MINUTE_MS, 60 * MINUTE_MS, DAY_MS, 9 * DAY_MS];
/// How often a clock is set right again.
const RIGHT_PER_MILLE: u64 = 300;

/// How clocks are set in a run.
#[derive(Clone, Copy, Debug)]
pub(super) struct ClocksSet {
    /// Pause from one to the next.
    pub(super) gap_ms: (u64, u64),
    /// Those of all nodes, not only of a minority.
    pub(super) all: bool,
}

impl World {
    /// What a node's wall clock shows.
    pub(super) fn wall(&self, number: usize) -> LedgerTime {
        let node = &self.nodes[number];
        let right = self.scenario.clocks.read(self.now, node.clock_ahead);
        LedgerTime(right.0.saturating_add_signed(node.clock_off_ms))
    }

    /// One clock is set, and the next one's time.
    pub(super) fn set_next_clock(&mut self) {
        let (true, Some(ClocksSet { gap_ms, all })) = (self.busy, self.scenario.clocks_set) else {
            return;
        };
        let is_played = self.script.clocks.begin(&mut self.random.clocks);
        let rng = &mut self.random.clocks;
        let gap = rng.between(gap_ms.0, gap_ms.1);
        // Always the same minority: a leader goes by what it heard in the last seconds.
        let minority = (self.nodes.len() - 1) / 2;
        let number = rng.index(if all { self.nodes.len() } else { minority });
        let ahead = rng.pick(&OFF_MS);
        let off = if rng.chance(500) { ahead } else { -ahead };
        let is_right = rng.chance(RIGHT_PER_MILLE);
        self.at(gap, Event::SetClock);
        if !is_played {
            return;
        }
        let off = if is_right { 0 } else { off };
        self.nodes[number].clock_off_ms = off;
        self.story.tell(self.now, || {
            format!("* the clock of n{number} is set to {off} ms beside the right time")
        });
    }

    pub(super) fn set_clocks_right(&mut self) {
        for node in &mut self.nodes {
            node.clock_off_ms = 0;
        }
    }

    /// What a node that leads says that ledger time is.
    pub(super) fn leader_time(&mut self, number: usize) -> LedgerTime {
        let wall = self.wall(number);
        if self.scenario.clocks_set.is_none() {
            return wall;
        }
        let node = &mut self.nodes[number];
        let mono = node.mono(self.now);
        let reading = node.coordinator.read_clock(mono, wall);
        let is_off = node.clock_off_ms != 0;
        let right = self.scenario.clocks.range(self.now);
        let is_right = reading.time.0.abs_diff(right.least) <= 2 * AGREE_MS;
        let is_named = reading.deviating.contains_key(&node.id());
        if reading.agreed && !is_named && wall.0.abs_diff(reading.time.0) > AGREE_MS {
            let text = format!("n{number} leads with a clock that shows {wall:?}: it is not named");
            self.truth.fail("alarm", None, text);
        }
        if reading.leap_ms != 0 {
            self.reach(Situation::LeapOfClocksRefused);
        } else if !reading.agreed {
            if is_off {
                self.reach(Situation::NoMajorityOfClocks);
            }
        } else if is_off && is_right {
            self.reach(Situation::LedgerTimeHeld);
        }
        reading.time
    }
}
