//! The standard `process_*` metrics, read from Linux's `/proc` as proc(5) describes it.
//!
//! A metric whose file cannot be read is left out, so other systems have none of them.

use super::{MetricsPage, Samples};
use prometheus_client::metrics::MetricType;
use std::fs;
use std::sync::OnceLock;
use std::time::Duration;

/// The unit of the times in `/proc/self/stat`. Linux reports them in hundredths of a second,
/// whatever the frequency of its own timer is.
const TICK_MS: u64 = 10;

/// The numbers that proc_pid_stat(5) gives to the fields that are read here.
const USER_TIME: usize = 14;
const SYSTEM_TIME: usize = 15;
const START_TIME: usize = 22;

/// Reads the metrics. This blocks while it lists the open files, which may be tens of thousands.
pub(super) fn read() -> MetricsPage {
    let text = |path| fs::read_to_string(path).unwrap_or_default();
    let (stat, status) = (text("/proc/self/stat"), text("/proc/self/status"));
    let mut page = MetricsPage::default();
    if let (Some(user), Some(system)) = (time(&stat, USER_TIME), time(&stat, SYSTEM_TIME)) {
        page.add(
            "process_cpu_seconds_total",
            "User and system CPU time that the process has used.",
            Samples::Seconds(MetricType::Counter, Some(user.saturating_add(system))),
        );
    }
    // The time of the boot moves when the clock is set, which must not look like a restart.
    static STARTED: OnceLock<Duration> = OnceLock::new();
    let started = STARTED.get().copied().or_else(|| {
        let boot = Duration::from_secs(number_after(&text("/proc/stat"), "btime")?);
        let started = boot.saturating_add(time(&stat, START_TIME)?);
        Some(*STARTED.get_or_init(|| started))
    });
    if started.is_some() {
        page.seconds(
            "process_start_time_seconds",
            "Unix time at which the process started.",
            started,
        );
    }
    let bytes = |label| number_after(&status, label).map(|kib| kib.saturating_mul(1024));
    let open_files = fs::read_dir("/proc/self/fd").map(|files| files.count() as u64);
    for (name, help, value) in [
        (
            "process_resident_memory_bytes",
            "Resident memory of the process.",
            bytes("VmRSS:"),
        ),
        (
            "process_virtual_memory_bytes",
            "Virtual memory of the process.",
            bytes("VmSize:"),
        ),
        (
            "process_threads",
            "Threads of the process.",
            number_after(&status, "Threads:"),
        ),
        (
            "process_open_fds",
            "Open file descriptors.",
            open_files.ok(),
        ),
        (
            "process_max_fds",
            "The soft limit on open file descriptors.",
            number_after(&text("/proc/self/limits"), "Max open files"),
        ),
    ] {
        if let Some(value) = value {
            page.gauge(name, help, value);
        }
    }
    page
}

/// Reads a time from the text of `/proc/self/stat`, whose fields are numbered from 1.
fn time(stat: &str, field: usize) -> Option<Duration> {
    // The second field is the program's name in parentheses, which may contain any character.
    let (_, from_third) = stat.rsplit_once(')')?;
    let ticks: u64 = from_third.split_whitespace().nth(field - 3)?.parse().ok()?;
    Some(Duration::from_millis(ticks.saturating_mul(TICK_MS)))
}

/// The first number on the line that starts with `label`.
fn number_after(text: &str, label: &str) -> Option<u64> {
    let rest = text.lines().find_map(|line| line.strip_prefix(label))?;
    rest.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_found_whatever_the_program_is_called() {
        let stat = "71 (a) b (c) S 1 71 71 0 -1 4194304 9 0 0 0 1234 56 0 0 20 0 8 0 700 4096";
        let found = [USER_TIME, SYSTEM_TIME, START_TIME].map(|field| time(stat, field));
        let expected = [12_340, 560, 7000].map(|ms| Some(Duration::from_millis(ms)));
        assert_eq!(found, expected);
        assert_eq!(time("", USER_TIME), None);
    }

    #[test]
    fn a_limit_is_the_soft_one_and_may_be_missing() {
        let limits = "Max cpu time  unlimited  unlimited\nMax open files  1024  4096  files\n";
        assert_eq!(number_after(limits, "Max open files"), Some(1024));
        assert_eq!(number_after(limits, "Max cpu time"), None);
        assert_eq!(number_after(limits, "Max processes"), None);
    }
}
