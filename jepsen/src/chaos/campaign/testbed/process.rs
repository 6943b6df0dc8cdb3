//! One child process of the runner. Dropping it kills the process.

use super::at;
use rustix::process::{Pid, Signal, kill_process};
use std::fmt;
use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use tollgate::output::Failure;

/// The lines at the end of a log that are shown when a process has failed.
const LAST_LINES: usize = 8;

/// The name of a process, which is also the name of its files.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Name {
    Node(u64),
    Edge(u64),
    /// The nginx in front of the edge with this number.
    Gateway(u64),
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(id) => write!(f, "node-{id}"),
            Self::Edge(id) => write!(f, "edge-{id}"),
            Self::Gateway(id) => write!(f, "nginx-{id}"),
        }
    }
}

pub(crate) struct Process {
    child: Child,
    /// True if the runner has given the process a reason to exit.
    pub(crate) may_exit: bool,
}

impl Process {
    /// Starts the command, and appends its output to `log`.
    pub(super) fn start(mut command: Command, log: &Path) -> Result<Self, Failure> {
        let log = || {
            File::options()
                .create(true)
                .append(true)
                .open(log)
                .map_err(at(log))
        };
        let child = command
            .stdin(Stdio::null())
            .stdout(log()?)
            .stderr(log()?)
            .spawn();
        let child = child.map_err(at(Path::new(command.get_program())))?;
        Ok(Self {
            child,
            may_exit: false,
        })
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Sends a signal. It fails if the process has exited, because its id may have been reused.
    pub(crate) fn signal(&mut self, signal: Signal) -> Result<(), Failure> {
        if let Some(status) = self.exit_status() {
            return Err(Failure::failed(format!(
                "the process has exited with {status}"
            )));
        }
        kill_process(Pid::from_child(&self.child), signal).map_err(Failure::failed)
    }

    pub(crate) fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().ok().flatten()
    }

    /// True if the kernel shows the process as stopped by a signal.
    pub(crate) fn is_paused(&self) -> bool {
        let status = fs::read_to_string(format!("/proc/{}/status", self.pid()));
        status.is_ok_and(|status| status.contains("State:\tT"))
    }

    /// The local ports of the process's UDP sockets.
    pub(super) fn udp_ports(&self) -> Vec<u16> {
        let files = fs::read_dir(format!("/proc/{}/fd", self.pid()))
            .into_iter()
            .flatten();
        let files: Vec<PathBuf> = files
            .filter_map(|file| fs::read_link(file.ok()?.path()).ok())
            .collect();
        let own_port = |line: &str| {
            let fields: Vec<&str> = line.split_whitespace().collect();
            let socket = PathBuf::from(format!("socket:[{}]", fields.get(9)?));
            let (_, port) = fields[1].split_once(':')?;
            u16::from_str_radix(port, 16)
                .ok()
                .filter(|_| files.contains(&socket))
        };
        let table = |name| {
            fs::read_to_string(format!("/proc/{}/net/{name}", self.pid())).unwrap_or_default()
        };
        ["udp", "udp6"]
            .map(table)
            .concat()
            .lines()
            .filter_map(own_port)
            .collect()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // An error means that the process has exited already.
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

/// The lines of a log. It is empty if the file cannot be read.
pub(crate) fn log_lines(log: &Path) -> impl Iterator<Item = String> + use<> {
    let lines = File::open(log).map(|file| BufReader::new(file).lines());
    lines
        .into_iter()
        .flat_map(|lines| lines.map_while(Result::ok))
}

/// The last few lines of a log.
pub(crate) fn end_of_log(log: &Path) -> String {
    let skipped = log_lines(log).count().saturating_sub(LAST_LINES);
    log_lines(log).skip(skipped).collect::<Vec<_>>().join("\n")
}
