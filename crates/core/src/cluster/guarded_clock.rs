//! The clock that stamps log entries: the leader's wall clock, checked against those of the other
//! voters.
//!
//! Ledger time never goes backwards. A leader whose clock was a year ahead would advance it
//! permanently, and the next tick would expire every session. To prevent that, the leader uses the
//! lower median of the clock readings it heard recently, provided that a majority of voters agrees
//! with it. Without such a majority, ledger time advances with the monotonic clock, by at most
//! [`STEP_MAX_MS`]. Nodes that deviate from the majority are reported, so that an operator notices
//! before they become leader.
//!
//! Clocks that were all set at once also agree, and may all be wrong. A node that has seen ledger
//! time match its own clock therefore does not follow a majority that jumps by more than
//! [`LEAP_MAX_MS`], and keeps advancing by its monotonic clock. A node that has just started
//! accepts the majority, because nothing else tells it how long the cluster was down. Restarting is
//! therefore also how an operator confirms a jump.
//!
//! The caller reads the clocks and passes in the readings.

use crate::base::ids::NodeId;
use crate::base::time::{DRIFT_PART, LedgerTime, Mono};
use crate::planted::planted;
use std::collections::{BTreeMap, BTreeSet};

/// A reading older than this says nothing, in ms.
pub const FRESH_MS: u64 = 5000;
/// Clocks this near to each other agree, in ms: far more than synchronised ones differ by.
pub const AGREE_MS: u64 = 5000;
/// How far ledger time may run ahead of the monotonic clock's pace while no majority agrees, in ms.
pub const STEP_MAX_MS: u64 = 1000;
/// How far the clocks of a majority may leap together and still be believed, in ms, beside the
/// drift since they were last heard. In an idle cluster the newest entry is a tick old; this is far
/// more, and little beside the shortest window.
pub const LEAP_MAX_MS: u64 = 300_000;

/// Computes the ledger time for new log entries from the clock readings of all voters.
#[derive(Clone, Debug)]
pub struct GuardedClock {
    own: NodeId,
    /// The last ledger time known to be right, and the monotonic time at that moment.
    anchor: (LedgerTime, Mono),
    /// Whether ledger time was right once since this node started, by a majority or by its own
    /// clock.
    was_right: bool,
    /// How far each other node's wall clock was ahead of our monotonic clock, in ms, and when it
    /// was read. Our wall clock is not the reference, because setting it would shift all these
    /// readings.
    ahead: BTreeMap<NodeId, (i64, Mono)>,
}

/// What the clocks say.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClockReading {
    /// The time to stamp.
    pub time: LedgerTime,
    /// Whether a majority of the voters agrees on it, and may be believed.
    pub agreed: bool,
    /// Whether a majority of the voters told its clocks lately: who is silent has no clock that
    /// deviates.
    pub heard: bool,
    /// Voters whose clock is further than [`AGREE_MS`] from the majority's, each with how far it is
    /// ahead of it, in ms.
    pub deviating: BTreeMap<NodeId, i64>,
    /// How far a majority's clocks have leapt, in ms, where that is too far to be believed; else 0.
    pub leap_ms: i64,
}

impl GuardedClock {
    /// The clock of a node whose ledger stands at `time`.
    #[must_use]
    pub fn new(own: NodeId, time: LedgerTime, now: Mono) -> Self {
        Self {
            own,
            anchor: (time, now),
            was_right: false,
            ahead: BTreeMap::new(),
        }
    }

    /// Another node told its wall clock.
    pub fn handle_wall(&mut self, now: Mono, from: NodeId, theirs: LedgerTime) {
        if from != self.own {
            self.ahead.insert(from, (ahead_ms(now, theirs), now));
        }
    }

    /// Where ledger time stands by the entries of another leader; `own_wall` is this node's. Not to
    /// be told what this clock stamped itself.
    pub fn follow(&mut self, now: Mono, own_wall: LedgerTime, time: LedgerTime) {
        // An entry tells the time once. While there is no other, time goes on.
        if time != self.anchor.0 {
            // A leader may learn the time and be deposed before it stamps an entry. The ledger is
            // then still far behind, and catching up must not look like a jump of the clocks.
            if time.plus_ms(LEAP_MAX_MS) < self.anchor.0 {
                self.was_right = false;
            }
            self.anchor = (time, now);
            self.was_right |= time.0.abs_diff(own_wall.0) <= LEAP_MAX_MS;
        }
    }

    /// Reads the clock; `own_wall` is this node's.
    #[must_use]
    pub fn read(
        &mut self,
        now: Mono,
        own_wall: LedgerTime,
        voters: &BTreeSet<NodeId>,
    ) -> ClockReading {
        planted!(ledger_time_by_the_leaders_own_clock, {
            return ClockReading {
                time: own_wall,
                agreed: true,
                heard: true,
                deviating: BTreeMap::new(),
                leap_ms: 0,
            };
        });
        let fresh = self
            .ahead
            .iter()
            .filter(|(node, (_, at))| voters.contains(node) && now.since_ms(*at) <= FRESH_MS);
        let mut readings: BTreeMap<NodeId, i64> =
            fresh.map(|(node, (ahead, _))| (*node, *ahead)).collect();
        readings.insert(self.own, ahead_ms(now, own_wall));
        let median = lower_median(readings.values().copied().collect());
        let is_near = |ahead: i64| ahead.abs_diff(median) <= AGREE_MS;
        let near = readings.values().filter(|ahead| is_near(**ahead)).count();
        let is_majority = |count: usize| !voters.is_empty() && count > voters.len() / 2;
        let (agreed, heard) = (is_majority(near), is_majority(readings.len()));
        let time = LedgerTime(now.0.saturating_add_signed(median));
        let elapsed = now.since_ms(self.anchor.1);
        let paced = self.anchor.0.plus_ms(elapsed);
        let step = i128::from(time.0) - i128::from(paced.0);
        let drift_ms = elapsed.div_ceil(DRIFT_PART);
        let far = u128::from(LEAP_MAX_MS + drift_ms);
        let leaps = agreed && self.was_right && step.unsigned_abs() > far;
        if !agreed || leaps {
            // Our own pace may be too fast by the drift, and time must not be early by that.
            let least = self.anchor.0.plus_ms(elapsed - drift_ms);
            return ClockReading {
                time: time.clamp(least, paced.plus_ms(STEP_MAX_MS)),
                agreed: false,
                heard,
                deviating: BTreeMap::new(),
                leap_ms: if leaps { saturating(step) } else { 0 },
            };
        }
        (self.anchor, self.was_right) = ((time, now), true);
        readings.retain(|_, ahead| !is_near(*ahead));
        ClockReading {
            time,
            agreed: true,
            heard,
            deviating: readings
                .into_iter()
                .map(|(node, ahead)| (node, ahead.saturating_sub(median)))
                .collect(),
            leap_ms: 0,
        }
    }
}

/// How far a wall clock is ahead of our monotonic one.
fn ahead_ms(now: Mono, wall: LedgerTime) -> i64 {
    saturating(i128::from(wall.0) - i128::from(now.0))
}

fn saturating(ms: i128) -> i64 {
    i64::try_from(ms).unwrap_or(if ms < 0 { i64::MIN } else { i64::MAX })
}

fn lower_median(mut readings: Vec<i64>) -> i64 {
    readings.sort_unstable();
    let middle = readings.len().saturating_sub(1) / 2;
    readings.get(middle).copied().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    const YEAR_MS: u64 = 365 * 24 * 3_600_000;
    const NOW: u64 = 50 * YEAR_MS;

    fn voters() -> BTreeSet<NodeId> {
        [1, 2, 3].map(NodeId).into()
    }

    /// Node 1's clock, whose own wall clock shows `wall`; the ledger stands at [`NOW`].
    fn clock() -> GuardedClock {
        GuardedClock::new(NodeId(1), LedgerTime(NOW), Mono(0))
    }

    fn hear(clock: &mut GuardedClock, at: u64, node: u64, theirs: u64) {
        clock.handle_wall(Mono(at), NodeId(node), LedgerTime(theirs));
    }

    #[test]
    fn a_leader_that_is_deposed_before_its_first_entry_accepts_the_majority_again() {
        let mut clock = GuardedClock::new(NodeId(1), LedgerTime(0), Mono(0));
        hear(&mut clock, 0, 2, NOW);
        assert!(clock.read(Mono(0), LedgerTime(NOW), &voters()).agreed);
        clock.follow(Mono(10), LedgerTime(NOW + 10), LedgerTime(0));
        let reading = clock.read(Mono(20), LedgerTime(NOW + 20), &voters());
        assert_eq!((reading.time, reading.leap_ms), (LedgerTime(NOW + 20), 0));
    }

    #[test]
    fn the_median_follows_neither_end_and_of_two_the_lower() {
        assert_eq!(lower_median(vec![0]), 0);
        assert_eq!(lower_median(vec![0, 9_000_000]), 0);
        assert_eq!(lower_median(vec![0, -5]), -5);
        assert_eq!(lower_median(vec![0, 9_000_000, 20]), 20);
        assert_eq!(lower_median(vec![0, -9_000_000, 20]), 0);
    }

    #[test]
    fn a_new_leader_a_year_ahead_moves_ledger_time_by_no_more_than_a_step() {
        let mut clock = clock();
        for at in [0, 10, 500, 10_000] {
            let read = clock.read(Mono(at), LedgerTime(NOW + YEAR_MS + at), &voters());
            assert!(!read.agreed && !read.heard);
            assert_eq!(
                read.time,
                LedgerTime(NOW + at + STEP_MAX_MS),
                "however often it is asked"
            );
        }
        // One of the others is enough to know better; who is right stays open.
        let own = NOW + YEAR_MS + 10_100;
        hear(&mut clock, 10_100, 2, NOW + 10_100);
        let read = clock.read(Mono(10_100), LedgerTime(own), &voters());
        assert_eq!((read.time, read.agreed), (LedgerTime(NOW + 10_100), false));
        assert!(read.heard, "two of three disagree");
        // Both: a majority agrees, and this node learns that it deviates.
        hear(&mut clock, 10_200, 3, NOW + 10_230);
        let read = clock.read(Mono(10_200), LedgerTime(own + 100), &voters());
        assert_eq!((read.time, read.agreed), (LedgerTime(NOW + 10_230), true));
        assert_eq!(
            read.deviating.into_iter().collect::<Vec<_>>(),
            [(NodeId(1), i64::try_from(YEAR_MS - 30).unwrap())]
        );
    }

    #[test]
    fn a_leader_whose_own_clock_is_set_while_it_leads_takes_no_time_along() {
        let mut clock = clock();
        hear(&mut clock, 0, 2, NOW + 20);
        hear(&mut clock, 0, 3, NOW + 30);
        assert!(clock.read(Mono(0), LedgerTime(NOW), &voters()).agreed);
        // No other node has sent a reading since.
        for own in [NOW + YEAR_MS, NOW - YEAR_MS] {
            let read = clock.read(Mono(100), LedgerTime(own), &voters());
            assert!(read.agreed);
            assert!(read.time.0.abs_diff(NOW + 100) <= 30, "{read:?}");
            assert!(read.deviating.contains_key(&NodeId(1)), "{read:?}");
        }
    }

    #[test]
    fn a_clock_that_fell_back_does_not_hold_up_time_while_nobody_agrees() {
        let mut clock = clock();
        hear(&mut clock, 0, 2, NOW);
        for (at, time) in [(1000, NOW + 990), (10_000, NOW + 9_900)] {
            let read = clock.read(Mono(at), LedgerTime(NOW - YEAR_MS), &voters());
            // As little as has passed by a monotonic clock that runs fast: time is never early by
            // that.
            assert_eq!((read.time, read.agreed), (LedgerTime(time), false));
        }
    }

    #[test]
    fn a_majority_that_agrees_is_enough_after_a_long_stop_of_all() {
        let mut clock = clock();
        let later = NOW + YEAR_MS;
        assert_eq!(
            clock.read(Mono(5), LedgerTime(later), &voters()).time,
            LedgerTime(NOW + 5 + STEP_MAX_MS)
        );
        hear(&mut clock, 6, 2, later + 40);
        let read = clock.read(Mono(6), LedgerTime(later + 6), &voters());
        assert_eq!((read.time, read.agreed), (LedgerTime(later + 6), true));
        assert!(read.deviating.is_empty());
        // From here on its own pace counts, while the others are silent.
        let read = clock.read(
            Mono(6 + FRESH_MS + 1),
            LedgerTime(later + YEAR_MS),
            &voters(),
        );
        assert_eq!(
            read.time,
            LedgerTime(later + 6 + FRESH_MS + 1 + STEP_MAX_MS)
        );
    }

    #[test]
    fn clocks_that_are_all_set_at_once_take_no_time_along_until_a_node_starts_anew() {
        let mut running = clock();
        hear(&mut running, 0, 2, NOW);
        assert!(running.read(Mono(0), LedgerTime(NOW), &voters()).agreed);
        for leapt in [NOW + YEAR_MS, NOW - YEAR_MS, NOW + 2 * LEAP_MAX_MS] {
            hear(&mut running, 1000, 2, leapt);
            let read = running.read(Mono(1000), LedgerTime(leapt), &voters());
            assert!(!read.agreed);
            let leap = i128::from(leapt) - i128::from(NOW + 1000);
            assert_eq!(i128::from(read.leap_ms), leap);
            assert!(read.time.0.abs_diff(NOW + 1000) <= STEP_MAX_MS, "{read:?}");
        }
        // What synchronisation moves clocks by is believed.
        let slight = NOW + 2000 + LEAP_MAX_MS;
        hear(&mut running, 2000, 2, slight);
        let read = running.read(Mono(2000), LedgerTime(slight), &voters());
        assert_eq!((read.time, read.agreed), (LedgerTime(slight), true));

        // A node that starts now hears of the old time from its leader, and its own clock says
        // otherwise.
        let leapt = NOW + YEAR_MS;
        let mut started = clock();
        started.follow(Mono(10), LedgerTime(leapt), LedgerTime(NOW + 10));
        hear(&mut started, 20, 2, leapt);
        let read = started.read(Mono(20), LedgerTime(leapt), &voters());
        assert_eq!((read.time, read.agreed), (LedgerTime(leapt), true));
    }

    #[test]
    fn hours_without_a_leader_are_no_leap() {
        let mut clock = clock();
        clock.follow(Mono(5), LedgerTime(NOW + 5), LedgerTime(NOW + 5));
        let hours = 3 * 3_600_000;
        // Nothing new is applied meanwhile, and the node looks all the time.
        for at in [1000, hours / 2, hours] {
            clock.follow(Mono(at), LedgerTime(NOW + at), LedgerTime(NOW + 5));
        }
        hear(&mut clock, hours, 2, NOW + hours);
        let read = clock.read(Mono(hours), LedgerTime(NOW + hours), &voters());
        assert_eq!((read.time, read.agreed), (LedgerTime(NOW + hours), true));
    }

    #[test]
    fn a_follower_that_deviates_is_named_and_a_node_that_is_no_voter_counts_for_nothing() {
        let mut clock = clock();
        hear(&mut clock, 0, 2, NOW);
        hear(&mut clock, 0, 3, NOW - 9_000);
        hear(&mut clock, 0, 4, NOW + YEAR_MS);
        let read = clock.read(Mono(0), LedgerTime(NOW), &voters());
        assert_eq!((read.time, read.agreed), (LedgerTime(NOW), true));
        assert_eq!(
            read.deviating.into_iter().collect::<Vec<_>>(),
            [(NodeId(3), -9_000)]
        );
    }

    #[test]
    fn alone_a_node_is_its_own_majority_and_without_known_voters_nobody_is() {
        let mut clock = clock();
        let wall = LedgerTime(NOW + YEAR_MS);
        assert!(!clock.read(Mono(0), wall, &BTreeSet::new()).agreed);
        let read = clock.read(Mono(0), wall, &[NodeId(1)].into());
        assert_eq!((read.time, read.agreed), (wall, true));
    }
}
