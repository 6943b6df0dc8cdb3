//! [`SubjectState`] says whether the rate of a user or an address is quiet or busy at this edge.
//!
//! A subject becomes busy if it has [`BUSY_CHECKS`] checks in a second,
//! or if a check of it cannot be served by asking. It stays busy while its checks are less than a second
//! apart, and turns quiet [`SUBJECT_IDLE_MS`] later. Safety does not depend on any of this.

use crate::base::frequent::BUSY_CHECKS;
use crate::base::ids::Units;
use crate::base::time::Mono;
use crate::model::share::{BEAT_MS, HURRIED_SUBJECT_IDLE_MS, SUBJECT_IDLE_MS};

/// Whether a subject should have a share.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SubjectState {
    /// When it turns quiet, or `None` if it is.
    busy_until: Option<Mono>,
    /// True if its checks do not wait. Only a share can serve them, so every check keeps it busy.
    is_hurried: bool,
    /// The cost of its last ask, or 0 before the first.
    cost: Units,
    /// The checks that its cell has seen since this time, while it is quiet.
    counted: (u64, Mono),
}

impl SubjectState {
    pub(super) fn is_quiet(self) -> bool {
        self.busy_until.is_none()
    }

    /// When its share should go back.
    pub(super) fn quiet_at(self) -> Mono {
        self.busy_until.unwrap_or_default()
    }

    pub(super) fn note_busy(&mut self, now: Mono) {
        let idle_ms = match self.is_hurried {
            true => HURRIED_SUBJECT_IDLE_MS,
            false => SUBJECT_IDLE_MS,
        };
        self.busy_until = Some(now.plus_ms(idle_ms));
    }

    /// Notes a check that lacked units and did not wait.
    pub(super) fn note_hurried(&mut self, now: Mono) {
        self.is_hurried = true;
        self.note_busy(now);
    }

    pub(super) fn note_cost(&mut self, cost: Units) {
        self.cost = cost;
    }

    /// Notes that checks have wanted so many units since the rate was last measured. This includes those
    /// that were refused from memory, whose edge would otherwise lose every unit to an edge with a share.
    pub(super) fn note_usage(&mut self, now: Mono, units: Units, follows_pause: bool) {
        if self.is_quiet() {
            if now.since_ms(self.counted.1) >= BEAT_MS {
                self.counted = (0, now);
            }
            let checks = units.checked_div(self.cost).unwrap_or(0);
            self.counted.0 = self.counted.0.saturating_add(checks);
            if self.counted.0 >= u64::from(BUSY_CHECKS) {
                self.note_busy(now);
            }
        } else if self.is_hurried || !follows_pause {
            self.note_busy(now);
        }
    }

    /// Turns quiet if that is due.
    pub(super) fn calm_down(&mut self, now: Mono) {
        if self.quiet_at() <= now {
            (self.busy_until, self.is_hurried) = (None, false);
        }
    }
}
