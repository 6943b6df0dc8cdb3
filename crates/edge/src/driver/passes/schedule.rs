//! [`FlushSchedule`]: when the driver passes over all cells, and which passes are written to the
//! journal.
//!
//! A crash loses the usage since the last pass whose checkpoint is on disk. A checkpoint is
//! therefore written right after its pass, and the next such pass begins at most half a
//! `journal_interval` later. The other half is for the pass itself and the write. The pause after a
//! pass is a multiple of its duration, so that many accounts slow down the measuring and not the
//! driver, but it is never so long that `journal_interval` is missed.

use tollgate_core::base::time::Mono;

/// How often cells are measured and usage is collected.
pub(super) const OBSERVE_MS: u64 = 250;
/// The pause after a pass is normally about this many times its duration.
const REST: u64 = 8;

/// The time of the next pass and of the last checkpoint.
pub(super) struct FlushSchedule {
    /// Half the `journal_interval` of an edge that keeps a journal.
    half_ms: Option<u64>,
    due_at: Mono,

    /// The start of the last pass that was chosen for a checkpoint.
    checkpointed_at: Mono,
}

impl FlushSchedule {
    pub(super) fn new(journal_interval_ms: Option<u64>) -> Self {
        Self {
            half_ms: journal_interval_ms.map(|interval| interval / 2),
            due_at: Mono(0),

            checkpointed_at: Mono(0),
        }
    }

    pub(super) fn due_at(&self) -> Mono {
        self.due_at
    }

    /// Records a pass. Returns `true` if it must be checkpointed, because the next one would be too
    /// late.
    pub(super) fn handle_pass(&mut self, began: Mono, ended: Mono) -> bool {
        let pass_ms = ended.since_ms(began);
        let rested_ms = pass_ms.saturating_mul(REST + 1);
        let rested_ms = match self.half_ms {
            Some(half_ms) => rested_ms.min(half_ms.max(pass_ms)),
            None => rested_ms,
        };
        // Passes fall on multiples of their interval, and so on the moments of keepalives.
        self.due_at =
            (began.plus_ms(rested_ms.saturating_sub(OBSERVE_MS))).next_multiple(OBSERVE_MS);
        let due = self
            .half_ms
            .is_some_and(|half_ms| self.due_at.since_ms(self.checkpointed_at) > half_ms);
        if due {
            self.checkpointed_at = began;
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The age of the oldest usage that a crash could lose, given the durations of a pass and a
    /// write.
    fn oldest_lost_ms(interval_ms: u64, pass_ms: u64, write_ms: u64) -> u64 {
        let mut schedule = FlushSchedule::new(Some(interval_ms));
        let (mut now, mut on_disk, mut oldest) = (Mono(1_000_000), None, 0);
        for _ in 0..1000 {
            now = now.max(schedule.due_at());
            let ended = now.plus_ms(pass_ms);
            if schedule.handle_pass(now, ended) {
                let written = ended.plus_ms(write_ms);
                if let Some(before) = on_disk.replace(now) {
                    oldest = oldest.max(written.since_ms(before));
                }
            }
            now = ended;
        }
        oldest
    }

    #[test]
    fn a_crash_loses_no_more_than_the_journal_interval() {
        for interval_ms in [500, 1000, 2000, 60_000] {
            for pass_ms in 0..=interval_ms / 4 {
                let write_ms = interval_ms / 2 - pass_ms;
                let oldest = oldest_lost_ms(interval_ms, pass_ms, write_ms);
                assert!(
                    oldest <= interval_ms,
                    "{oldest} ms at {interval_ms}, passes of {pass_ms}, writes of {write_ms}"
                );
            }
        }
    }

    #[test]
    fn passes_rest_as_long_as_the_promise_lets_them() {
        let gap = |interval, pass: u64| {
            let mut schedule = FlushSchedule::new(interval);
            schedule.handle_pass(Mono(1000), Mono(1000 + pass));
            schedule.due_at().since_ms(Mono(1000))
        };
        assert_eq!(gap(Some(1000), 3), OBSERVE_MS);
        assert_eq!(gap(Some(1000), 40), 250);
        assert_eq!(gap(Some(1000), 90), 500);
        assert_eq!(gap(Some(60_000), 90), 750);
        assert_eq!(gap(None, 90), 750);
    }

    #[test]
    fn a_checkpoint_is_no_more_often_than_needed() {
        let mut schedule = FlushSchedule::new(Some(1000));
        schedule.handle_pass(Mono(10_000), Mono(10_001));
        let written: Vec<bool> = (1..5)
            .map(|n| schedule.handle_pass(Mono(10_000 + n * 250), Mono(10_001 + n * 250)))
            .collect();
        assert_eq!(written, [false, true, false, true]);
    }
}
