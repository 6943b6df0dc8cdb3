//! Reads the kernel's counts of what light load spends most of its time on.

use crate::Failure;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use std::{fs, thread};

/// A thread of a pool is idle for longer than this before it ends, so its last count is seen.
const READ_INTERVAL: Duration = Duration::from_secs(2);

/// Counts the times that the threads of a process have gone to sleep, and so had to be woken.
///
/// A thread's count leaves `/proc` when the thread ends, so the counts are read regularly and kept.
pub(crate) struct WakeUps {
    pid: u32,
    by_thread: Mutex<BTreeMap<OsString, f64>>,
}

impl WakeUps {
    /// Reads the counts of a process until the result is dropped.
    pub(crate) fn watch(pid: u32) -> Arc<Self> {
        let by_thread = Mutex::default();
        let counts = Arc::new(Self { pid, by_thread });
        let watched = Arc::downgrade(&counts);
        thread::spawn(move || {
            while watched.upgrade().is_some_and(|it| it.read().is_ok()) {
                thread::sleep(READ_INTERVAL);
            }
        });
        counts
    }

    /// The wake-ups so far, with those of threads that have ended.
    pub(crate) fn read(&self) -> Result<f64, Failure> {
        let threads = fs::read_dir(format!("/proc/{}/task", self.pid))?;
        // A thread may have ended since the directory was listed.
        let of_thread = |thread: fs::DirEntry| {
            let status = fs::read_to_string(thread.path().join("status")).ok()?;
            let (_, rest) = status.split_once("\nvoluntary_ctxt_switches:")?;
            Some((thread.file_name(), field(rest, 0)?))
        };
        let mut known = self
            .by_thread
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        known.extend(threads.flatten().filter_map(of_thread));
        Ok(known.values().sum())
    }
}

/// The UDP datagrams that the whole machine has sent.
pub(crate) fn datagrams() -> Result<f64, Failure> {
    let counters = fs::read_to_string("/proc/net/snmp")?;
    let lines = counters.lines().filter(|line| line.starts_with("Udp:"));
    Ok(lines.filter_map(|line| field(line, 4)).sum())
}

/// The times that the machine's disks were told to empty their caches.
pub(crate) fn syncs() -> Result<f64, Failure> {
    let disks = fs::read_to_string("/proc/diskstats")?;
    Ok(disks.lines().filter_map(|line| field(line, 18)).sum())
}

fn field(line: &str, index: usize) -> Option<f64> {
    line.split_whitespace().nth(index)?.parse().ok()
}
