//! Simulates how catalog changes reach edges, including a key that is revoked while some edges are
//! cut off.
//!
//! An edge must admit no check once its view is older than `max_stale`.

use super::catalog;
use super::situations::Situation;
use super::world::World;
use tollgate_core::protocol::command::{Command, Entry};

/// A change is known to every connected edge within so long.
const KNOWN_MS: u64 = 1000;
/// Edges are cut off for so much longer than they trust what they know.
const CUT_LONGER_MS: u64 = 3000;
/// So much faster one clock may run than another, in percent, with a part to spare.
const DRIFT_PERCENT: u64 = 2;

impl World {
    /// The last customer's key is revoked for good. Half of the edges hear nothing of it, where there are faults.
    pub(super) fn revoke(&mut self) {
        if !self.busy {
            return;
        }
        self.story
            .tell(self.now, || "* a key is revoked".to_owned());
        for edge in 0..self.edges.len() {
            if !self.scenario.is_calm() && self.random.revocation.chance(500) {
                let lasts_ms = self.scenario.max_stale_ms + CUT_LONGER_MS;
                self.cut_edge(edge, lasts_ms);
            }
        }
        self.ask_to_revoke(self.scenario.customers.len() - 1);
    }

    /// An entry was committed: the promise counts from here.
    pub(super) fn note_revocation(&mut self, entry: &Entry) {
        let revokes = |command: &Command| match command {
            Command::Admin(admin) => catalog::revoked_by(admin).is_some(),
            _ => false,
        };
        if entry.commands.iter().any(revokes) {
            self.revoked_at.get_or_insert(self.now);
        }
    }

    /// P7: a customer's check was admitted by what its edge knew at `read_at`.
    pub(super) fn check_revoked(&mut self, edge: usize, customer: usize, read_at: u64) {
        let (Some(revoked_at), true) = (self.revoked_at, self.scenario.is_revoked(customer)) else {
            return;
        };
        if read_at <= revoked_at {
            return;
        }
        self.reach(Situation::RevokedKeyPasses);
        let (late_ms, most_ms) = (read_at - revoked_at, self.scenario.max_stale_ms);
        let (check, most_ms) = if self.scenario.is_healthy() {
            ("P7 known within a second", KNOWN_MS)
        } else {
            let drift_ms = most_ms * DRIFT_PERCENT / 100;
            ("P7 a revoked key is refused", most_ms + drift_ms)
        };
        if late_ms > most_ms {
            let key = catalog::key(customer);
            let text = format!("e{edge} lets {key} pass {late_ms} ms after it was revoked");
            self.truth.fail(check, None, text);
        }
    }

    /// Notes the entry that creates the catalog.
    pub(super) fn note_setup(&mut self, entry: &Entry) {
        let licenses = |command: &Command| match command {
            Command::Admin(admin) => catalog::licensed_by(admin).next().is_some(),
            _ => false,
        };
        if self.set_up_at.is_none() && entry.commands.iter().any(licenses) {
            self.set_up_at = Some(self.raft.index());
        }
    }
}
