//! Writes a server's log from a thread of its own, so that a pipe that nobody reads does not stop the server.

use super::terminal::TerminalStream;
use std::io::{self, Write};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::{Duration, Instant};

/// The most lines that wait. Further ones are dropped and counted.
const LINES_MAX: usize = 8192;
/// How long the end of the process waits for them.
const FLUSH_WAIT: Duration = Duration::from_secs(1);

static QUEUE: OnceLock<SyncSender<String>> = OnceLock::new();
static WAITING: AtomicU64 = AtomicU64::new(0);
static DROPPED: AtomicU64 = AtomicU64::new(0);

/// Queues the lines from now on, unless the log goes to a file, which always takes them.
pub(crate) fn start() {
    let Ok(mut output) = TerminalStream::Err.duplicate() else {
        return;
    };
    if output.metadata().is_ok_and(|it| it.is_file()) {
        return;
    }
    let (queue, lines) = sync_channel::<String>(LINES_MAX);
    let write_all = move || {
        for line in lines {
            // A server outlives its terminal.
            drop(output.write_all(line.as_bytes()));
            if WAITING.fetch_sub(1, Ordering::Relaxed) == 1
                && let lines @ 1.. = DROPPED.swap(0, Ordering::Relaxed)
            {
                tracing::warn!(
                    lines,
                    "dropped lines of this log, because they were not read in time"
                );
            }
        }
    };
    if std::thread::Builder::new()
        .name("log".into())
        .spawn(write_all)
        .is_ok()
    {
        QUEUE.get_or_init(|| queue);
    }
}

pub(super) fn write(line: &str) -> io::Result<()> {
    let Some(queue) = QUEUE.get() else {
        return TerminalStream::Err.write_unescaped(line);
    };
    WAITING.fetch_add(1, Ordering::Relaxed);
    if queue.try_send(line.to_owned()).is_err() {
        DROPPED.fetch_add(1, Ordering::Relaxed);
        WAITING.fetch_sub(1, Ordering::Relaxed);
    }
    Ok(())
}

/// Waits a little for the queued lines to be written.
pub(crate) fn flush() {
    let deadline = Instant::now() + FLUSH_WAIT;
    while WAITING.load(Ordering::Relaxed) > 0 && Instant::now() < deadline {
        std::thread::sleep(Duration::from_millis(1));
    }
}
