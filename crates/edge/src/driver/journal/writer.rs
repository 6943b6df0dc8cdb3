//! [`Writer`]: writes the journal on a separate task, so that a slow disk delays only the reports.

use crate::driver::journal::{Journal, JournalEntry, JournalError};
use tokio::task::JoinHandle;
use tollgate_core::base::ids::Seq;

/// An operation on the journal.
pub(crate) enum Step {
    Append(JournalEntry),
    /// See [`Journal::put_aside`].
    PutAside,
}

type Written = (Box<Journal>, Result<(), JournalError>);

enum State {
    /// No journal is kept.
    None,
    Idle(Box<Journal>),
    Busy(JoinHandle<Written>),
    /// A write has failed. Nothing that is not on disk may be sent.
    Broken,
}

/// The queue of journal writes and the task that performs them.
pub(crate) struct Writer {
    state: State,
    steps: Vec<Step>,
    /// The numbers of steps that were queued, started and finished.
    given: u64,
    handed: u64,
    done: u64,
    /// The last report handed to the disk.
    handed_seq: Option<Seq>,
}

/// Identifies a point in the writer's queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Ticket(u64);

impl Writer {
    pub(crate) fn new(journal: Option<Journal>) -> Self {
        let state = journal.map_or(State::None, |journal| State::Idle(Box::new(journal)));
        Self {
            state,
            steps: Vec::new(),
            given: 0,
            handed: 0,
            done: 0,
            handed_seq: None,
        }
    }

    pub(crate) fn keeps_journal(&self) -> bool {
        !matches!(self.state, State::None)
    }

    /// Queues steps, and returns a ticket for [`Writer::is_done`]. Without a journal they are done
    /// at once.
    pub(crate) fn push(&mut self, steps: impl IntoIterator<Item = Step>) -> Ticket {
        if self.keeps_journal() {
            let before = self.steps.len();
            self.steps.extend(steps);
            self.given += (self.steps.len() - before) as u64;
        }
        Ticket(self.given)
    }

    pub(crate) fn is_done(&self, ticket: Ticket) -> bool {
        self.done >= ticket.0
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.done == self.given
    }

    /// True if the previous checkpoint is on disk. Waiting for that keeps checkpoints from piling
    /// up.
    pub(crate) fn has_room(&self) -> bool {
        self.steps.is_empty()
    }

    /// Begins to write what is queued, unless a write is under way.
    pub(crate) fn start(&mut self) {
        if self.steps.is_empty() || !matches!(self.state, State::Idle(_)) {
            return;
        }
        let State::Idle(mut journal) = std::mem::replace(&mut self.state, State::Broken) else {
            return;
        };
        let steps = std::mem::take(&mut self.steps);
        self.handed = self.given;
        self.handed_seq = steps
            .iter()
            .filter_map(|step| match step {
                Step::Append(
                    JournalEntry::Report(report) | JournalEntry::DatedReport(report, _),
                ) => Some(report.seq),
                _ => None,
            })
            .next_back();
        let task = move || {
            let result = carry_out(&mut journal, steps);
            (journal, result)
        };
        self.state = State::Busy(tokio::task::spawn_blocking(task));
    }

    /// Waits for the current write, or forever if there is none. Returns the last report that it
    /// put on disk. It is cancel safe.
    pub(crate) async fn finished(&mut self) -> Result<Option<Seq>, JournalError> {
        let State::Busy(task) = &mut self.state else {
            return std::future::pending().await;
        };
        let finished = task.await;
        self.state = State::Broken;
        let (journal, result) = finished.map_err(|error| JournalError::Io {
            path: "of this edge".into(),
            source: std::io::Error::other(error),
        })?;
        result?;
        self.state = State::Idle(journal);
        self.done = self.handed;
        Ok(self.handed_seq.take())
    }
}

fn carry_out(journal: &mut Journal, steps: Vec<Step>) -> Result<(), JournalError> {
    let mut entries = Vec::new();
    for step in steps {
        match step {
            Step::Append(entry) => entries.push(entry),
            Step::PutAside => {
                journal.append(&entries)?;
                entries.clear();
                let aside = journal.put_aside()?;
                tracing::error!(
                    aside = %aside.display(),
                    "the journal's session is lost; its usage was moved to a separate file and \
                     will not be billed"
                );
            }
        }
    }
    journal.append(&entries)
}
