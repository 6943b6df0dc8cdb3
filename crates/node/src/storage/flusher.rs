//! The thread that makes writes durable. It flushes sled, calls `fdatasync`, updates the mark, and
//! only then acknowledges the writes.
//!
//! All writes that queue up during one sync share the next (group commit). sled's own flush uses
//! `sync_file_range`, which neither empties the device's cache nor covers the file's size, so an
//! `fdatasync` on the same file follows it. All trees share one log file, so a flush makes a
//! *prefix* of all writes durable. Nothing is retried: after a failed flush every later request
//! fails, and a failed sync ends the process.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;

use crossbeam_channel::{Receiver, Sender, TryRecvError};
use openraft::storage::IOFlushed;
use tokio::sync::oneshot;

use super::fault::{self, At, StoreError};
use super::mark::{MarkFile, Promise, Tail};
use crate::base::clock;
use crate::raft_types::{TypeConfig, Vote};

/// How many requests may wait for a sync before senders block. openraft has only a few in progress.
const QUEUE_MAX: usize = 4096;

/// What the newest write changes about the promise.
#[derive(Debug)]
pub(crate) enum DurableChange {
    /// Nothing: only make what was written stable.
    None,
    /// The log now ends here.
    Tail(Option<Tail>),
    /// The vote is now this.
    Vote(Vote),
}

/// The party to notify when a request is durable.
pub(crate) enum FlushWaiter {
    /// openraft, for an append.
    Append(IOFlushed<TypeConfig>),
    /// A caller of [`Flusher::sync`].
    Caller(oneshot::Sender<io::Result<()>>),
}

impl FlushWaiter {
    fn tell(self, result: io::Result<()>) {
        match self {
            Self::Append(callback) => callback.io_completed(result),
            // The caller may have stopped waiting.
            Self::Caller(sender) => drop(sender.send(result)),
        }
    }
}

struct Work {
    change: DurableChange,
    waiter: FlushWaiter,
}

/// Counts of what the flusher did, for metrics and tests.
#[derive(Debug, Default)]
pub struct FlushCounts {
    /// Requests answered.
    pub requests: AtomicU64,
    /// `fdatasync` calls on the store's file that answered them.
    pub syncs: AtomicU64,
    /// `fdatasync` calls on the mark's file. One follows each sync of the log that changed the
    /// mark.
    pub mark_syncs: AtomicU64,
    /// When the running flush began, or 0 if there is none.
    began_at: AtomicU64,
}

impl FlushCounts {
    /// For how long the running flush has been waiting for the disk.
    #[must_use]
    pub fn waited_ms(&self) -> u64 {
        match self.began_at.load(Ordering::Relaxed) {
            0 => 0,
            at => clock::mono().0.saturating_sub(at),
        }
    }
}

/// Handle of the flusher.
pub(crate) struct Flusher {
    queue: Option<Sender<Work>>,
    thread: OnceLock<JoinHandle<()>>,
    counts: Arc<FlushCounts>,
}

impl Flusher {
    /// Creates a flusher without starting its thread. `file` must be the store's own data file.
    pub(crate) fn new(
        db: sled::Db,
        file: File,
        path: &Path,
        mark: MarkFile,
    ) -> (Self, FlushRounds) {
        let (queue, requests) = crossbeam_channel::bounded(QUEUE_MAX);
        let counts = Arc::new(FlushCounts::default());
        let rounds = FlushRounds {
            requests,
            db,
            file,
            path: path.to_owned(),
            mark,
            failed: None,
            counts: counts.clone(),
        };
        let flusher = Self {
            queue: Some(queue),
            thread: OnceLock::new(),
            counts,
        };
        (flusher, rounds)
    }

    /// Starts the thread that does the rounds; once.
    pub(crate) fn start(&self, rounds: FlushRounds) -> Result<(), StoreError> {
        let path = rounds.path.clone();
        let thread = std::thread::Builder::new()
            .name("flusher".into())
            .spawn(move || rounds.run())
            .at("start the flusher for", &path)?;
        self.thread.get_or_init(|| thread);
        Ok(())
    }

    /// Requests that everything written so far be made durable. Requests are answered in order.
    pub(crate) fn submit(&self, change: DurableChange, waiter: FlushWaiter) {
        let work = Work { change, waiter };
        let refused = match &self.queue {
            Some(queue) => queue.send(work).err().map(|error| error.0),
            None => Some(work),
        };
        if let Some(work) = refused {
            work.waiter
                .tell(Err(io::Error::other("the flusher has stopped")));
        }
    }

    /// Makes everything written so far stable, and waits for it.
    pub(crate) async fn sync(&self, change: DurableChange) -> io::Result<()> {
        let (sender, answer) = oneshot::channel();
        self.submit(change, FlushWaiter::Caller(sender));
        answer
            .await
            .unwrap_or_else(|_| Err(io::Error::other("the flusher has stopped")))
    }

    /// What was done so far.
    pub(crate) fn counts(&self) -> Arc<FlushCounts> {
        self.counts.clone()
    }
}

impl Drop for Flusher {
    fn drop(&mut self) {
        self.queue = None;
        if let Some(thread) = self.thread.take() {
            // The thread ends when its queue closes. If it panicked, that has already been
            // reported.
            drop(thread.join());
        }
    }
}

/// The flusher's work. Its thread normally runs it, but a simulation can run it in virtual time.
pub struct FlushRounds {
    requests: Receiver<Work>,
    db: sled::Db,
    file: File,
    path: PathBuf,
    mark: MarkFile,
    failed: Option<String>,
    counts: Arc<FlushCounts>,
}

impl FlushRounds {
    fn run(mut self) {
        while let Ok(first) = self.requests.recv() {
            self.round(first);
        }
    }

    /// Makes the waiting requests durable without waiting for more. Returns false once the store is
    /// closed.
    pub fn turn(&mut self) -> bool {
        match self.requests.try_recv() {
            Ok(first) => self.round(first),
            Err(TryRecvError::Empty) => {}
            Err(TryRecvError::Disconnected) => return false,
        }
        true
    }

    /// Flushes once for `first` and everything queued behind it, and notifies the waiters.
    fn round(&mut self, first: Work) {
        let mut group = vec![first];
        group.extend(self.requests.try_iter().take(QUEUE_MAX));
        self.counts
            .began_at
            .store(clock::mono().0, Ordering::Relaxed);
        let result = self.flush(&group);
        self.counts.began_at.store(0, Ordering::Relaxed);
        self.counts
            .requests
            .fetch_add(group.len() as u64, Ordering::Relaxed);
        for work in group {
            work.waiter.tell(match &result {
                Ok(()) => Ok(()),
                Err((kind, words)) => Err(io::Error::new(*kind, words.clone())),
            });
        }
    }

    /// Flushes for a whole group. An error is returned to this group and to all later ones.
    fn flush(&mut self, group: &[Work]) -> Result<(), (io::ErrorKind, String)> {
        if let Some(words) = &self.failed {
            return Err((io::ErrorKind::Other, words.clone()));
        }
        // Compute this before the flush. A change is sent only after its write, so the flush covers
        // it.
        let promise = promise_after(self.mark.promise(), group);
        if let Err(error) = self.db.flush() {
            let kind = match &error {
                sled::Error::Io(source) => source.kind(),
                _ => io::ErrorKind::Other,
            };
            let words = format!("a write to the store failed: {error}");
            tracing::error!(
                %error,
                "a write to the store failed; no further writes will be acknowledged"
            );
            self.failed = Some(words.clone());
            return Err((kind, words));
        }
        if let Err(error) = self.file.sync_data() {
            fault::sync_failed(&self.path, &error);
        }
        self.counts.syncs.fetch_add(1, Ordering::Relaxed);
        match self.mark.write(promise) {
            Ok(synced) => self
                .counts
                .mark_syncs
                .fetch_add(synced.into(), Ordering::Relaxed),
            Err(error) => fault::sync_failed(self.mark.path(), &error),
        };
        Ok(())
    }
}

fn promise_after(mut promise: Promise, group: &[Work]) -> Promise {
    for work in group {
        match work.change {
            DurableChange::None => {}
            DurableChange::Tail(tail) => promise.tail = tail,
            DurableChange::Vote(vote) => promise.vote = Some(vote),
        }
    }
    promise
}
