//! [`WriteQueue`]: what has yet to be written to the journal. One write is under way at a time, so a
//! slow disk delays only the reports.

use super::JournalEntry;
use tollgate_core::base::ids::Seq;

/// An operation on the journal.
#[derive(Debug)]
pub(crate) enum WriteStep {
    Append(JournalEntry),
    /// See [`Journal::put_aside`](super::Journal::put_aside).
    PutAside,
}

impl WriteStep {
    /// The number of the report that this step writes, if it writes one.
    pub(crate) fn report(&self) -> Option<Seq> {
        match self {
            Self::Append(JournalEntry::Report(report) | JournalEntry::DatedReport(report, _)) => {
                Some(report.seq)
            }
            _ => None,
        }
    }
}

/// Identifies a point in the queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Ticket(u64);

/// The steps that are queued or being written.
#[derive(Default)]
pub(crate) struct WriteQueue {
    is_kept: bool,
    steps: Vec<WriteStep>,
    /// The numbers of steps that were queued, started and finished. After a failed write, nothing
    /// more is started or finished.
    queued: u64,
    started: u64,
    done: u64,
    /// The last report in the write that is under way.
    last_report: Option<Seq>,
}

impl WriteQueue {
    pub(crate) fn new(is_kept: bool) -> Self {
        Self {
            is_kept,
            ..Self::default()
        }
    }

    /// True if the edge keeps a journal.
    pub(crate) fn is_kept(&self) -> bool {
        self.is_kept
    }

    /// Queues steps, and returns a ticket for [`WriteQueue::is_done`]. Without a journal they are done
    /// at once.
    pub(crate) fn push(&mut self, steps: impl IntoIterator<Item = WriteStep>) -> Ticket {
        if self.is_kept {
            self.steps.extend(steps);
            self.queued = self.started + self.steps.len() as u64;
        }
        Ticket(self.queued)
    }

    pub(crate) fn is_done(&self, ticket: Ticket) -> bool {
        self.done >= ticket.0
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.done == self.queued
    }

    /// True if the previous checkpoint has been started. Waiting for that keeps checkpoints from
    /// piling up.
    pub(crate) fn has_room(&self) -> bool {
        self.steps.is_empty()
    }

    /// Returns what is queued, unless a write is under way.
    pub(crate) fn poll(&mut self) -> Option<Vec<WriteStep>> {
        if self.steps.is_empty() || self.started > self.done {
            return None;
        }
        self.started = self.queued;
        self.last_report = self.steps.iter().rev().find_map(WriteStep::report);
        Some(std::mem::take(&mut self.steps))
    }

    /// Ends the write that was under way, and returns the last report that it put on disk.
    pub(crate) fn handle_written(&mut self) -> Option<Seq> {
        self.done = self.started;
        self.last_report.take()
    }
}
