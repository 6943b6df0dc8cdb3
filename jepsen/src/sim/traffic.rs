//! [`Traffic`] counts the messages about quotas between edges and nodes, and the entries in the log.

use super::wire::Wire;
use std::ops::Sub;
use tollgate_core::protocol::command::Entry;
use tollgate_core::protocol::message::{EdgeMessage, NodeMessage, SlotAnswer, SlotOutcome};
use tollgate_wire::codec;

/// A real node divides a batch into entries of this size.
const ENTRY_BYTES_MAX: usize = 64 * 1024;
/// The most that an entry has before each command.
const LENGTH_BYTES: usize = 3;

/// Totals since the start of a run. Keepalives, estimates and messages about rates are left out.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Traffic {
    /// The requests from edges to issuers, which are leases and lookups of keys.
    pub(super) asked: u64,
    /// The answers to those.
    pub(super) told: u64,
    /// The recalls and counts that issuers send to edges, and their answers.
    pub(super) recalls: u64,
    /// Reports and their answers. A report goes to any node.
    pub(super) reports: u64,
    /// The lines in all these messages. Each is about one account.
    pub(super) lines: u64,
    /// The batches that were committed. One that is too large for an entry becomes several.
    pub(super) batches: u64,
    pub(super) entries: u64,
    /// The commands in the entries.
    pub(super) commands: u64,
    /// The processor time of the nodes in ns, or 0 without a clock.
    pub(super) busy_ns: u64,
}

impl Traffic {
    pub(super) fn count_message(&mut self, wire: &Wire) {
        use {EdgeMessage as E, NodeMessage as N};
        let answered = |part: &SlotAnswer| match &part.outcome {
            SlotOutcome::Lines { lines, .. } => lines.len(),
            _ => 0,
        };
        let (messages, lines) = match wire {
            Wire::ToNode(_, E::Lease(lease)) => {
                let lines = lease.slots.iter().map(|part| part.lines.len());
                (&mut self.asked, lines.sum())
            }
            Wire::ToNode(_, E::Resolve(_)) => (&mut self.asked, 1),
            Wire::ToEdge(_, _, N::Lease(answer)) => {
                (&mut self.told, answer.slots.iter().map(answered).sum())
            }
            Wire::ToEdge(_, _, N::Resolve(_) | N::ResolveWithShares(..)) => (&mut self.told, 1),
            Wire::ToEdge(_, _, N::Recall(_)) | Wire::ToNode(_, E::Held(_)) => {
                (&mut self.recalls, 1)
            }
            Wire::ToNode(_, E::Report(report) | E::DatedReport(report, _)) => {
                (&mut self.reports, report.spent.len() + report.usage.len())
            }
            Wire::ToEdge(_, _, N::Report(_)) => (&mut self.reports, 1),
            _ => return,
        };
        *messages += 1;
        self.lines += lines as u64;
    }

    /// Counts a committed batch as the entries that a real node makes of it.
    pub(super) fn count_batch(&mut self, batch: &Entry) {
        self.batches += 1;
        let mut room = 0;
        for command in &batch.commands {
            let encoded = codec::encode(command).expect("every command can be encoded");
            let bytes = LENGTH_BYTES + encoded.len();
            if bytes > room {
                (self.entries, room) = (self.entries + 1, ENTRY_BYTES_MAX);
            }
            room = room.saturating_sub(bytes);
            self.commands += 1;
        }
    }

    /// The messages between edges and issuers, in both directions.
    pub(super) fn with_issuers(&self) -> u64 {
        self.asked + self.told + self.recalls
    }

    /// All messages in both directions.
    pub(super) fn messages(&self) -> u64 {
        self.with_issuers() + self.reports
    }
}

impl Sub for Traffic {
    type Output = Self;

    fn sub(self, before: Self) -> Self {
        Self {
            asked: self.asked - before.asked,
            recalls: self.recalls - before.recalls,
            told: self.told - before.told,
            reports: self.reports - before.reports,
            lines: self.lines - before.lines,
            batches: self.batches - before.batches,
            entries: self.entries - before.entries,
            commands: self.commands - before.commands,
            busy_ns: self.busy_ns - before.busy_ns,
        }
    }
}
