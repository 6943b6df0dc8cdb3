//! Tracks absent edges. Their sessions stay open, but a new epoch does not wait for them.
//!
//! An edge that is killed does not close its session, and an edge that is only cut off must be able
//! to resume it. A new epoch waits for every edge that may hold shares, so the ledger records which
//! edges certainly hold none:
//!
//! ```text
//! present ── a node misses it ──► absent ── for longer than any share lives ──► gone
//!    ▲                              │ no contact is extended, no check served    │
//!    └──────────────────────────────┴──────── a node hears from it ──────────────┘
//! ```
//!
//! It is safe to mark a live edge absent by mistake. The edge loses one keepalive, and its shares
//! last for five. A node that extends the edge's contact again has applied its return, and
//! therefore knows every epoch that began while it was gone. Quota units and reports are not
//! affected.
//!
//! The `liveness` module of [`crate::shares::divider`] proposes all three transitions.

use super::TableLayer;
use crate::base::ids::{Boot, SessionId};
use crate::planted::planted;
use crate::protocol::command::{Attendance, LINES_MAX};
use serde::{Deserialize, Serialize};

/// That the latest boot of an open session is absent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Absence {
    /// Index of the log entry that said so.
    pub since: u64,
    /// Whether every share that it had has ended.
    pub is_gone: bool,
}

impl TableLayer {
    pub(in crate::ledger) fn note_attendance(&mut self, attendance: &Attendance) {
        let absence = Absence {
            since: self.meta.index,
            is_gone: false,
        };
        for boot in attendance.silent.iter().take(LINES_MAX) {
            if self.sessions.of_boot(*boot).is_some() && self.absence(*boot).is_none() {
                self.sessions.absent.put(*boot, absence);
            }
        }
        for (boot, since) in attendance.gone.iter().take(LINES_MAX) {
            // Under another index it was back meanwhile, and may have shares again.
            let is_same = |absence: Absence| absence.since == *since;
            if self.absence(*boot).is_some_and(is_same) {
                self.sessions
                    .absent
                    .update(boot, |absence| absence.is_gone = true);
            }
        }
        for boot in attendance.back.iter().take(LINES_MAX) {
            self.sessions.absent.remove(boot);
        }
    }

    /// `None` of an edge that is present, and of a boot that is not the latest of an open session.
    #[must_use]
    pub fn absence(&self, boot: Boot) -> Option<Absence> {
        self.sessions.absent.get(&boot).copied()
    }

    /// Whether the edge of this boot is known to hold no share.
    pub(crate) fn is_gone(&self, boot: Boot) -> bool {
        planted!(absent_edge_gone_at_once, {
            return self.absence(boot).is_some();
        });
        self.absence(boot).is_some_and(|absence| absence.is_gone)
    }

    /// The number of edges that are gone.
    pub(crate) fn edges_gone(&self) -> usize {
        let absent = self.sessions.absent.iter();
        absent.filter(|(_, absence)| absence.is_gone).count()
    }

    /// Every open session with its latest boot, but those that are gone.
    pub(crate) fn edges_expected(&self) -> impl Iterator<Item = (Boot, SessionId)> {
        self.sessions
            .boots()
            .filter(|(boot, _)| !self.is_gone(*boot))
    }
}
