//! [`EdgeLiveness`] notices silent edges and reports them to the ledger
//! ([`crate::ledger::tables::absence`]).
//!
//! Safety depends on one duration here. An edge is declared gone only after this node has *seen*
//! its absence in the ledger for as long as a new epoch waits for old shares to expire. A node that
//! extended the edge's contact without knowing of the absence relied on an earlier confirmation,
//! which has expired by then.

use super::contacts::EdgeContacts;
use super::epoch::outlived_ms;
use crate::base::ids::Boot;
use crate::base::time::Mono;
use crate::ledger::Ledger;
use crate::protocol::command::{Attendance, LINES_MAX};
use std::collections::{BTreeMap, BTreeSet};

/// The interval between scans of all edges. Each scan repeats what the ledger has not applied.
const CALL_MS: u64 = 1000;
/// The least interval between reports of returning edges. Without it, every message from an absent
/// edge would cause another command while the log is stalled.
const BACK_MS: u64 = 50;
/// An edge is reported silent after this long without a contact. An edge that other nodes hear from
/// returns at once, so the wait doubles with each report, up to an hour.
const PATIENCE_MS: u64 = 4000;
const PATIENCE_MAX_MS: u64 = 3_600_000;

/// Which edges are silent, absent or back. It has at most one entry for each session in the ledger.
#[derive(Default)]
pub(super) struct EdgeLiveness {
    called_at: Option<Mono>,
    /// For each edge without a contact here, the start and the length of its current wait.
    silent: BTreeMap<Boot, (Mono, u64)>,
    /// Absences by log index, and when this node first saw each one.
    seen: BTreeMap<(Boot, u64), Mono>,
    back: BTreeSet<Boot>,
    /// When the edges in `back` may be reported next.
    back_at: Mono,
    unsent: Attendance,
}

impl EdgeLiveness {
    /// Notes a message from an edge. Returns true if this replica lists the edge as present.
    /// Otherwise the edge's return is reported to the ledger.
    pub(super) fn hear(&mut self, ledger: &Ledger, boot: Boot) -> bool {
        let is_present = ledger.absence(boot).is_none();
        if !is_present {
            self.back.insert(boot);
        }
        is_present
    }

    /// When [`Self::call`] next has something to do.
    pub(super) fn due_at(&self) -> Mono {
        let called_at = self.called_at.filter(|_| self.back.is_empty());
        called_at.map_or(Mono(0), |at| at.plus_ms(CALL_MS))
    }

    /// Does the periodic work. `misses` is true if silence is meaningful here, which requires that
    /// this node owns slots and that its view is confirmed.
    pub(super) fn call(
        &mut self,
        now: Mono,
        ledger: &Ledger,
        contacts: &EdgeContacts,
        misses: bool,
    ) {
        while now >= self.back_at
            && self.unsent.back.len() < LINES_MAX
            && let Some(boot) = self.back.pop_first()
        {
            self.unsent.back.push(boot);
        }
        if !self.unsent.back.is_empty() {
            self.back_at = now.plus_ms(BACK_MS);
        }
        if self.called_at.is_some_and(|at| now.since_ms(at) < CALL_MS) {
            return;
        }
        self.called_at = Some(now);
        let silent = std::mem::take(&mut self.silent);
        let seen = std::mem::take(&mut self.seen);
        for (boot, _) in ledger.edges_expected() {
            let absence = ledger.absence(boot);
            if let Some(absence) = absence {
                let absence = (boot, absence.since);
                let at = seen.get(&absence).copied().unwrap_or(now);
                self.seen.insert(absence, at);
                if now.since_ms(at) >= outlived_ms() && self.unsent.gone.len() < LINES_MAX {
                    self.unsent.gone.push(absence);
                }
            }
            if !misses || contacts.live(now, boot).is_some() {
                continue;
            }
            let (mut since, mut patience) =
                silent.get(&boot).copied().unwrap_or((now, PATIENCE_MS));
            if absence.is_none()
                && now.since_ms(since) >= patience
                && self.unsent.silent.len() < LINES_MAX
            {
                self.unsent.silent.push(boot);
                (since, patience) = (now, patience.saturating_mul(2).min(PATIENCE_MAX_MS));
            }
            self.silent.insert(boot, (since, patience));
        }
    }

    /// Takes the pending report for the ledger.
    pub(super) fn pop(&mut self) -> Option<Attendance> {
        let unsent = std::mem::take(&mut self.unsent);
        (unsent != Attendance::default()).then_some(unsent)
    }
}
