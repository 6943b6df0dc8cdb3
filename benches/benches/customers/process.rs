//! Starts child processes, reads their CPU time and memory from `/proc`, and cleans up after them.

use crate::Failure;
use crate::events::WakeUps;
use crate::options::Options;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tollgate::harness::process::{self, clean_command};

/// The longest wait for anything. Loading a million customers on a slow machine takes minutes.
const DEADLINE: Duration = Duration::from_secs(30 * 60);

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The unit of the times in `/proc/PID/stat`.
const CLOCK_TICK: Duration = Duration::from_millis(10);

/// Waits until `is_done` returns true. `what` completes the sentence "timed out waiting for".
pub(crate) fn wait_for(
    what: &str,
    mut is_done: impl FnMut() -> Result<bool, Failure>,
) -> Result<(), Failure> {
    let began = Instant::now();
    while !is_done()? {
        if began.elapsed() > DEADLINE {
            return Err(format!("timed out waiting for {what}").into());
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

/// A new directory, which is removed when it is dropped unless `--keep` was given.
pub(crate) struct Scratch {
    pub(crate) path: PathBuf,
    keep: bool,
}

impl Scratch {
    pub(crate) fn create(options: &Options, name: &str) -> Result<Self, Failure> {
        let name = format!("tollgate-customers-{}-{name}", std::process::id());
        let (path, keep) = (options.dir.join(name), options.keep);
        fs::create_dir(&path)
            .map_err(|error| format!("cannot create {}: {error}", path.display()))?;
        Ok(Self { path, keep })
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        if !self.keep {
            let _ = fs::remove_dir_all(&self.path);
        }
    }
}

/// A process's resident memory in MB, now and at its peak.
#[derive(Clone, Copy)]
pub(crate) struct Memory {
    pub(crate) resident: f64,
    pub(crate) peak: f64,
}

/// A child process that is killed when it is dropped.
pub(crate) struct Process(pub(crate) process::Process, Arc<WakeUps>);

impl Process {
    /// Runs `program` in `dir`, with its output in `NAME.out` and its errors in `NAME.log`.
    ///
    /// The kernel kills the child when the calling thread ends, so that no server survives a
    /// benchmark that was itself killed.
    pub(crate) fn start(
        name: &str,
        dir: &Path,
        program: impl AsRef<OsStr>,
        arguments: &[impl AsRef<OsStr>],
    ) -> Result<Self, Failure> {
        let log = dir.join(format!("{name}.log"));
        let mut command = clean_command("setpriv", dir);
        command.args(["--pdeathsig", "KILL"]).arg(program);
        let output = Some(File::create(log.with_extension("out"))?);
        let process = process::Process::start(name, command.args(arguments), &log, output)
            .map_err(|error| format!("cannot run setpriv, which is in util-linux: {error}"))?;
        let wake_ups = WakeUps::watch(process.pid());
        Ok(Self(process, wake_ups))
    }

    pub(crate) fn pid(&self) -> u32 {
        self.0.pid()
    }

    /// The CPU time so far. Unlike the counters of each thread, it includes threads that have ended.
    pub(crate) fn cpu(&self) -> Result<Duration, Failure> {
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.pid()))?;
        let (_, after_name) = stat.rsplit_once(") ").unwrap_or_default();
        let fields: Vec<&str> = after_name.split(' ').collect();
        match (fields.first(), fields.get(11..13)) {
            (Some(&state), Some([user, system])) if state != "Z" => {
                Ok(CLOCK_TICK * (user.parse::<u32>()? + system.parse::<u32>()?))
            }
            _ => Err(self.0.failure("has exited").into()),
        }
    }

    pub(crate) fn wake_ups(&self) -> Result<f64, Failure> {
        self.1.read()
    }

    pub(crate) fn memory(&self) -> Result<Memory, Failure> {
        match (megabytes(&self.0, "VmRSS"), megabytes(&self.0, "VmHWM")) {
            (Some(resident), Some(peak)) => Ok(Memory { resident, peak }),
            _ => Err(self.0.failure("has exited").into()),
        }
    }

    /// Waits until `is_ready` returns true, and fails if the process exits first.
    pub(crate) fn wait_until(&self, mut is_ready: impl FnMut() -> bool) -> Result<(), Failure> {
        wait_for(&format!("{} to be ready", self.0.name), || {
            self.cpu().map(|_| is_ready())
        })
    }

    /// Waits for a successful exit, and returns the highest peak memory that was seen, in MB.
    pub(crate) fn finish(&mut self) -> Result<f64, Failure> {
        let mut peak = 0.0;
        self.0.finish(DEADLINE, |process| {
            peak = megabytes(process, "VmHWM").unwrap_or(peak);
        })?;
        Ok(peak)
    }

    /// Shuts the process down gracefully.
    pub(crate) fn stop(&mut self) -> Result<(), Failure> {
        Ok(self.0.stop(DEADLINE)?)
    }
}

fn megabytes(process: &process::Process, field: &str) -> Option<f64> {
    Some(process.status::<f64>(field)? * 1024.0 / 1e6)
}
