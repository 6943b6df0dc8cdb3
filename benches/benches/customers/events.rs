//! Reads the kernel's counts of what light load spends most of its time on.

use crate::Failure;
use crate::process::Process;
use std::fs;

/// The times that the threads of a process have gone to sleep, and so had to be woken.
pub(crate) fn wake_ups(process: &Process) -> Result<f64, Failure> {
    let threads = fs::read_dir(format!("/proc/{}/task", process.pid()))?;
    // A thread may have ended since the directory was listed.
    let of_thread = |thread: fs::DirEntry| {
        let status = fs::read_to_string(thread.path().join("status")).ok()?;
        let mut lines = status.lines();
        field(
            lines.find(|line| line.starts_with("voluntary_ctxt_switches"))?,
            1,
        )
    };
    Ok(threads.flatten().filter_map(of_thread).sum())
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
