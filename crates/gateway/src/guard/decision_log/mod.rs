//! [`DecisionLog`]: one line of JSON for each refused request, and for a share of the allowed ones.
//!
//! A check only puts its [`LogEntry`] into a bounded queue. A thread of its own formats and writes the lines.

mod entry;
mod writer;

pub(crate) use entry::{LogEntry, TRACEPARENT};

use super::SettingError;
use serde::Deserialize;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use tollgate_edge::{Edge, ReservationId};
use tollgate_http::metrics::MetricsPage;
use writer::EntryQueue;

/// The value of `to` that stands for standard output.
const STANDARD_OUTPUT: &str = "-";

/// The `[decision_log]` section.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct DecisionLogConfig {
    /// The file to append to, or `-` for standard output.
    pub to: PathBuf,
    /// The share of allowed requests that is written, from 0 to 1. Refusals are all written.
    #[serde(default = "one_in_a_hundred")]
    pub allowed: f64,
}

fn one_in_a_hundred() -> f64 {
    0.01
}

impl PartialEq for DecisionLogConfig {
    fn eq(&self, other: &Self) -> bool {
        self.to == other.to && self.allowed.to_bits() == other.allowed.to_bits()
    }
}

impl Eq for DecisionLogConfig {}

impl DecisionLogConfig {
    /// A log of all refusals and 1% of the allowed requests.
    #[must_use]
    pub fn new(to: impl Into<PathBuf>) -> Self {
        Self {
            to: to.into(),
            allowed: one_in_a_hundred(),
        }
    }

    /// Makes a relative path start at `base`.
    pub fn resolve_paths(&mut self, base: &Path) {
        if self.to != Path::new(STANDARD_OUTPUT) {
            self.to = base.join(&self.to);
        }
    }

    pub(crate) fn validate(&self) -> Result<(), SettingError> {
        if (0.0..=1.0).contains(&self.allowed) {
            return Ok(());
        }
        let problem = format!(
            "is {}, but must be a share from 0 to 1, such as 0.01 for 1%",
            self.allowed
        );
        Err(SettingError::new("decision_log.allowed", problem))
    }
}

/// An open log. Its thread ends when this is dropped.
pub(crate) struct DecisionLog {
    queue: Arc<EntryQueue>,
    allowed: f64,
    position: AtomicU32,
}

impl DecisionLog {
    pub(crate) fn open(config: &DecisionLogConfig) -> Result<Arc<Self>, SettingError> {
        config.validate()?;
        let queue = writer::start(config.to.clone()).map_err(|error| {
            let problem = format!(
                "is {}, which cannot be written: {error}",
                config.to.display()
            );
            SettingError::new("decision_log.to", problem)
        })?;
        Ok(Arc::new(Self {
            queue,
            allowed: config.allowed,
            position: AtomicU32::new(0),
        }))
    }

    /// Decides whether the next allowed request is written.
    pub(crate) fn samples(&self) -> bool {
        // Steps of the golden ratio spread evenly, and do not fall in step with callers that take turns.
        let next = || f64::from(self.position.fetch_add(0x9e37_79b9, Ordering::Relaxed));
        self.allowed > 0.0 && next() <= self.allowed * f64::from(u32::MAX)
    }

    pub(crate) fn write(&self, entry: LogEntry) {
        self.queue.push(entry);
    }

    /// Writes the entry when its reservation ends, however that happens.
    pub(crate) fn write_when_settled(
        self: &Arc<Self>,
        entry: LogEntry,
        edge: &Edge,
        id: ReservationId,
    ) {
        let mut pending = PendingEntry(self.clone(), Some(entry));
        edge.watch_reservation(id, move |units| {
            if let Some(entry) = pending.entry() {
                entry.settle(units);
            }
        });
    }

    /// Waits a short while until everything that is queued has been written.
    pub(crate) async fn flush(&self) {
        let queue = self.queue.clone();
        drop(tokio::task::spawn_blocking(move || queue.flush()).await);
    }

    pub(crate) fn add_metrics(&self, page: &mut MetricsPage) {
        page.counter(
            "tollgate_decision_log_written_total",
            "Lines written to the decision log.",
            self.queue.written.load(Ordering::Relaxed),
        );
        page.counter(
            "tollgate_decision_log_dropped_total",
            "Lines left out of the decision log, because its output was too slow or failed.",
            self.queue.dropped.load(Ordering::Relaxed),
        );
    }
}

impl Drop for DecisionLog {
    fn drop(&mut self) {
        self.queue.close();
    }
}

/// An entry that is written when this is dropped.
struct PendingEntry(Arc<DecisionLog>, Option<LogEntry>);

impl PendingEntry {
    fn entry(&mut self) -> Option<&mut LogEntry> {
        self.1.as_mut()
    }
}

impl Drop for PendingEntry {
    fn drop(&mut self) {
        if let Some(entry) = self.1.take() {
            self.0.write(entry);
        }
    }
}
