//! The queue of the decision log, and the thread that empties it.
//!
//! The thread writes a batch, and then lets the next one gather for a second. If that stays empty, it sleeps
//! until there is an entry. A file is opened again for each batch, so it can be rotated with or without a signal.

use super::{LogEntry, STANDARD_OUTPUT};
use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The most entries that wait. Further ones are dropped.
const QUEUED_MAX: usize = 32_768;
/// From this many on, the thread does not wait for more.
const BATCH: usize = 2048;
/// How long a batch gathers.
const GATHER: Duration = Duration::from_secs(1);
/// How long a shutdown waits for an output that is stuck.
const FLUSH_WAIT: Duration = Duration::from_secs(2);
/// A pipe keeps a write of this size in one piece, whoever else writes to it.
const WRITE_BYTES: usize = 4096;

/// The entries between the checks and the thread.
#[derive(Default)]
pub(super) struct EntryQueue {
    state: Mutex<QueueState>,
    changed: Condvar,
    pub(super) written: AtomicU64,
    pub(super) dropped: AtomicU64,
}

#[derive(Default)]
struct QueueState {
    entries: Vec<LogEntry>,
    /// True while the thread waits without a timeout.
    is_asleep: bool,
    /// True from a call of `flush` until the queue is empty and its last batch is written.
    is_flushing: bool,
    is_closed: bool,
}

impl EntryQueue {
    fn state(&self) -> MutexGuard<'_, QueueState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn push(&self, entry: LogEntry) {
        let mut state = self.state();
        if state.entries.len() >= QUEUED_MAX {
            self.dropped.fetch_add(1, Ordering::Relaxed);
            return;
        }
        state.entries.push(entry);
        if std::mem::take(&mut state.is_asleep) || state.entries.len() == BATCH {
            drop(state);
            self.changed.notify_all();
        }
    }

    pub(super) fn flush(&self) {
        let mut state = self.state();
        state.is_flushing = true;
        self.changed.notify_all();
        drop(
            self.changed
                .wait_timeout_while(state, FLUSH_WAIT, |it| it.is_flushing),
        );
    }

    pub(super) fn close(&self) {
        self.state().is_closed = true;
        self.changed.notify_all();
    }

    /// Waits for a batch. Returns `None` once the queue is closed and empty.
    fn next_batch(&self) -> Option<Vec<LogEntry>> {
        let gathers =
            |it: &mut QueueState| it.entries.len() < BATCH && !it.is_flushing && !it.is_closed;
        let (mut state, _) = self
            .changed
            .wait_timeout_while(self.state(), GATHER, gathers)
            .ok()?;
        while state.entries.is_empty() {
            if std::mem::take(&mut state.is_flushing) {
                self.changed.notify_all();
            }
            if state.is_closed {
                return None;
            }
            state.is_asleep = true;
            state = self.changed.wait(state).ok()?;
        }
        Some(std::mem::take(&mut state.entries))
    }

    /// Writes a batch, and counts its lines as written or dropped.
    fn write(
        &self,
        batch: Vec<LogEntry>,
        out: &mut dyn Write,
        is_torn: &mut bool,
    ) -> io::Result<()> {
        let mut left = batch.len() as u64;
        let mut lines = batch
            .into_iter()
            .map(|entry| format!("{}\n", entry.into_json()))
            .peekable();
        while let Some(mut text) = lines.next() {
            let mut count = 1;
            while let Some(line) = lines.next_if(|line| text.len() + line.len() <= WRITE_BYTES) {
                text.push_str(&line);
                count += 1;
            }
            if std::mem::take(is_torn) {
                text.insert(0, '\n');
            }
            if let Err(error) = out.write_all(text.as_bytes()) {
                self.dropped.fetch_add(left, Ordering::Relaxed);
                // A full disk may have taken half a line, which must not spoil the next one.
                *is_torn = true;
                return Err(error);
            }
            self.written.fetch_add(count, Ordering::Relaxed);
            left -= count;
        }
        Ok(())
    }
}

fn open(to: &Path) -> io::Result<Box<dyn Write + Send>> {
    if to == Path::new(STANDARD_OUTPUT) {
        return Ok(Box::new(io::stdout()));
    }
    let mut options = File::options();
    // The log names customers and their addresses.
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o640);
    Ok(Box::new(options.create(true).append(true).open(to)?))
}

/// Opens the output and starts the thread.
pub(super) fn start(to: PathBuf) -> io::Result<Arc<EntryQueue>> {
    let (mut out, queue) = (open(&to)?, Arc::<EntryQueue>::default());
    let shared = queue.clone();
    let run = move || {
        let (mut is_torn, mut has_failed) = (false, false);
        while let Some(batch) = queue.next_batch() {
            // If the file cannot be opened again, the lines go to the one that is open.
            let reopened = open(&to).map(|new| out = new);
            let result = queue.write(batch, &mut out, &mut is_torn).and(reopened);
            if let (Err(error), false) = (&result, has_failed) {
                tracing::warn!(%error, to = %to.display(), "cannot write the decision log");
            }
            has_failed = result.is_err();
        }
    };
    std::thread::Builder::new()
        .name("decision-log".to_owned())
        .spawn(run)?;
    Ok(shared)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tollgate_edge::Request;

    #[test]
    fn a_stuck_or_full_output_costs_lines_and_each_is_counted() {
        let queue = EntryQueue::default();
        for _ in 0..QUEUED_MAX + 7 {
            queue.push(LogEntry::refused(
                None,
                &Request::new(""),
                None,
                None,
                "a_test".into(),
            ));
        }
        assert_eq!(queue.dropped.load(Ordering::Relaxed), 7);
        let mut disk = [0; 3 * WRITE_BYTES];
        assert!(
            queue
                .write(queue.next_batch().unwrap(), &mut &mut disk[..], &mut false)
                .is_err()
        );
        let [written, dropped] = [queue.written, queue.dropped].map(AtomicU64::into_inner);
        assert!(written > 0);
        assert_eq!(written + dropped, QUEUED_MAX as u64 + 7);
    }
}
