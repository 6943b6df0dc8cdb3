//! [`SubjectState`] says whether the rate of a user or an address is quiet or busy at this edge.
//!
//! A subject becomes busy if it has [`BUSY_CHECKS`](crate::base::frequent::BUSY_CHECKS) checks in a second,
//! or if a check of it cannot be served by asking. It stays busy while its checks are less than a second
//! apart, and turns quiet [`SUBJECT_IDLE_MS`] later. Safety does not depend on any of this.

use crate::base::time::Mono;
use crate::model::share::{HURRIED_SUBJECT_IDLE_MS, SUBJECT_IDLE_MS};

/// Whether a subject should have a share.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SubjectState {
    /// When it turns quiet, or `None` if it is.
    busy_until: Option<Mono>,
    /// True if its checks do not wait. Only a share can serve them, so every check keeps it busy.
    is_hurried: bool,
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

    /// Notes that checks have used the rate since it was last measured.
    pub(super) fn note_usage(&mut self, now: Mono, follows_pause: bool) {
        if !self.is_quiet() && (self.is_hurried || !follows_pause) {
            self.note_busy(now);
        }
    }

    /// Turns quiet if that is due.
    pub(super) fn calm_down(&mut self, now: Mono) {
        if self.quiet_at() <= now {
            *self = Self::default();
        }
    }
}
