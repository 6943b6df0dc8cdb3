//! [`Traffic`] counts the messages between the edges and the servers, and the entries in the log.

use super::wire::Wire;
use std::ops::Sub;
use tollgate_core::protocol::message::{SlotAnswer, SlotOutcome};

/// Numbers since the beginning.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Traffic {
    /// What edges say to issuers: leases, and questions of whom a key is.
    pub(super) asked: u64,
    /// What issuers say to edges: answers, news, recalls.
    pub(super) told: u64,
    /// Reports and their answers. They go to any node, and not to issuers.
    pub(super) reports: u64,
    /// What all these are about: an account each.
    pub(super) lines: u64,
    pub(super) entries: u64,
    /// What the entries hold.
    pub(super) commands: u64,
    /// Processor time that the servers took for all this, in ns; 0 where nobody has a clock.
    pub(super) busy_ns: u64,
}

impl Traffic {
    pub(super) fn count(&mut self, wire: &Wire) {
        match wire {
            Wire::Report(..) | Wire::Reported(_) => self.reports += 1,
            Wire::Lease(_) | Wire::Held(_) | Wire::Resolve { .. } => self.asked += 1,
            _ => self.told += 1,
        }
        self.lines += lines(wire) as u64;
    }

    /// Both ways.
    pub(super) fn messages(&self) -> u64 {
        self.asked + self.told + self.reports
    }
}

fn lines(wire: &Wire) -> usize {
    let answered = |part: &SlotAnswer| match &part.outcome {
        SlotOutcome::Lines { lines, .. } => lines.len(),
        _ => 0,
    };
    match wire {
        Wire::Lease(lease) => lease.slots.iter().map(|part| part.lines.len()).sum(),
        Wire::Answer(answer) => answer.slots.iter().map(answered).sum(),
        Wire::Report(report, _) => report.spent.len() + report.usage.len(),
        _ => 1,
    }
}

impl Sub for Traffic {
    type Output = Self;

    fn sub(self, before: Self) -> Self {
        Self {
            asked: self.asked - before.asked,
            told: self.told - before.told,
            reports: self.reports - before.reports,
            lines: self.lines - before.lines,
            entries: self.entries - before.entries,
            commands: self.commands - before.commands,
            busy_ns: self.busy_ns - before.busy_ns,
        }
    }
}
