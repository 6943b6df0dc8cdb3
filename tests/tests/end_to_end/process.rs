//! Runs the binary as a command or a long-lived process, and speaks minimal HTTP to it.

use crate::repeats;
use rustix::process::Signal;
use serde_json::Value;
use std::fmt;
use std::fs::File;
use std::io::{Read, Seek, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Command, ExitStatus, Output, Stdio};
use std::time::{Duration, Instant};
use tollgate::harness::process;

/// The binary under test.
pub(crate) const PROGRAM: &str = env!("CARGO_BIN_EXE_tollgate-under-test");

/// Longest wait for any condition; only a hang meets it.
pub(crate) const DEADLINE: Duration = Duration::from_secs(120);

/// Pause between two looks at a condition.
const LOOK_AGAIN: Duration = Duration::from_millis(20);

/// The exit codes that users' scripts rely on, as numbers of their own: this must not follow a change of the product's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exit {
    Ok,
    Failed,
    Usage,
    Pending,
    NotFound,
    Conflict,
    Unavailable,
    Violated,
}

impl Exit {
    fn of(status: ExitStatus) -> Self {
        match status.code() {
            Some(0) => Self::Ok,
            Some(1) => Self::Failed,
            Some(2) => Self::Usage,
            Some(3) => Self::Pending,
            Some(4) => Self::NotFound,
            Some(5) => Self::Conflict,
            Some(6) => Self::Unavailable,
            Some(7) => Self::Violated,
            _ => panic!("{status} is no exit code of ours"),
        }
    }
}

/// What a command said.
#[derive(Debug)]
pub(crate) struct Said(Output);

impl fmt::Display for Said {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}\n{}\n{}", self.0.status, self.out(), self.err())
    }
}

impl Said {
    pub(crate) fn exit(&self) -> Exit {
        Exit::of(self.0.status)
    }

    pub(crate) fn out(&self) -> String {
        String::from_utf8_lossy(&self.0.stdout).into_owned()
    }

    pub(crate) fn err(&self) -> String {
        String::from_utf8_lossy(&self.0.stderr).into_owned()
    }

    /// Its standard output as JSON, after it ended as expected.
    pub(crate) fn json(&self, expected: Exit) -> Value {
        assert_eq!(self.exit(), expected, "{self}");
        serde_json::from_str(&self.out()).unwrap_or_else(|e| panic!("no JSON: {e}: {self}"))
    }

    /// That it failed as expected, in words that hold all of `words`.
    pub(crate) fn fails(&self, expected: Exit, words: &[&str]) {
        assert_eq!(self.exit(), expected, "{self}");
        let said = self.err();
        for word in words {
            assert!(said.contains(word), "expected `{word}` in: {self}");
        }
        assert!(!said.contains("panicked"), "{self}");
    }
}

/// Runs a command in a folder to its end.
pub(crate) fn run(dir: &Path, words: &[&str], env: &[(&str, &str)]) -> Said {
    let mut command = process::clean_command(PROGRAM, dir);
    command
        .args(words)
        .env_remove("TOLLGATE_LOG")
        .envs(env.iter().copied())
        .stdin(Stdio::null());
    Said(command.output().unwrap())
}

/// Runs a command in a folder to its end, with this on its standard input.
pub(crate) fn run_with_input(dir: &Path, words: &[&str], input: &[u8]) -> Said {
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(input).unwrap();
    file.rewind().unwrap();
    let mut command = Command::new(PROGRAM);
    command.args(words).current_dir(dir).env_clear().stdin(file);
    Said(command.output().unwrap())
}

/// Runs a command whose standard output nobody reads, as behind `| true`.
pub(crate) fn run_unheard(dir: &Path, words: &[&str]) -> Said {
    let mut command = Command::new(PROGRAM);
    command.args(words).current_dir(dir).stdin(Stdio::null());
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let child = command.stdout(writer).stderr(Stdio::piped()).spawn();
    Said(child.unwrap().wait_with_output().unwrap())
}

/// A server or an edge. Whatever goes wrong with it fails the test.
pub(crate) struct Process(process::Process);

impl Process {
    /// Starts it; what it prints goes to a file beside its configuration.
    pub(crate) fn start(dir: &Path, command: &str, config: &str, more: &[&str]) -> Self {
        let mut program = Command::new(PROGRAM);
        Self::spawn(
            dir,
            config,
            program.args([command, "--config", config]).args(more),
        )
    }

    /// Starts any program in `dir`. Its output goes to the file `{name}.log` there.
    pub(crate) fn spawn(dir: &Path, name: &str, program: &mut Command) -> Self {
        let log = dir.join(format!("{name}.log"));
        File::create(&log).unwrap();
        program.current_dir(dir).env_remove("TOLLGATE_LOG");
        Self(process::Process::start(name, program, &log, None).unwrap())
    }

    /// Fails if it has ended.
    pub(crate) fn must_run(&mut self) {
        self.0.must_run().unwrap();
    }

    /// Waits until `/readyz` at `address` reports that it is ready.
    pub(crate) fn await_ready(&mut self, address: SocketAddr) {
        self.0.await_ready(address, DEADLINE).unwrap();
    }

    pub(crate) fn has_ended(&mut self) -> bool {
        self.0.exit_status().is_some()
    }

    pub(crate) fn pid(&self) -> u32 {
        self.0.pid()
    }

    pub(crate) fn signal(&self, signal: Signal) {
        repeats::note_fault();
        self.0.signal(signal).unwrap();
    }

    /// Asks it to end; fails unless it does, cleanly.
    pub(crate) fn stop(mut self) {
        self.0.stop(DEADLINE).unwrap();
    }

    /// Sends SIGTERM if it still runs, and waits until it has ended.
    pub(crate) fn terminate(&mut self) {
        if !self.has_ended() {
            self.signal(Signal::TERM);
            let what = format!("the end of {}", self.0.name);
            until(&what, || self.0.exit_status());
        }
    }

    /// Waits until it has ended, and fails unless its exit code is 0.
    pub(crate) fn must_end_cleanly(mut self) {
        self.0.finish(DEADLINE, |_| ()).unwrap();
    }

    /// All that it has printed.
    pub(crate) fn said(&self) -> String {
        std::fs::read_to_string(&self.0.log).unwrap_or_default()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        repeats::note_fault();
        if std::thread::panicking() {
            eprintln!("--- the output of {}\n{}", self.0.name, self.said());
        }
    }
}

/// Looks again and again until there is something.
pub(crate) fn until<T>(what: &str, look: impl FnMut() -> Option<T>) -> T {
    until_within(DEADLINE, what, look)
}

/// Works like [`until`], for work that takes minutes.
pub(crate) fn until_within<T>(
    limit: Duration,
    what: &str,
    mut look: impl FnMut() -> Option<T>,
) -> T {
    let deadline = Instant::now() + limit;
    loop {
        if let Some(found) = look() {
            return found;
        }
        assert!(Instant::now() < deadline, "waited {limit:?} for {what}");
        std::thread::sleep(LOOK_AGAIN);
    }
}

/// `GET`: status and body; `None` while nobody listens.
pub(crate) fn get(address: &SocketAddr, path: &str) -> Option<(u16, String)> {
    get_with(address, path, "")
}

/// Works like [`get`] with further header lines, each with its line end.
pub(crate) fn get_with(address: &SocketAddr, path: &str, headers: &str) -> Option<(u16, String)> {
    speak(
        address,
        &format!("GET {path} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n{headers}\r\n"),
    )
}

/// `POST` of JSON: status and body; `None` while nobody listens.
pub(crate) fn post(address: &SocketAddr, path: &str, body: &str) -> Option<(u16, String)> {
    let length = body.len();
    let head = format!(
        "POST {path} HTTP/1.1\r\nhost: x\r\nconnection: close\r\ncontent-type: application/json\r\n\
         content-length: {length}\r\n\r\n"
    );
    speak(address, &format!("{head}{body}"))
}

fn speak(address: &SocketAddr, request: &str) -> Option<(u16, String)> {
    let mut stream = TcpStream::connect(address).ok()?;
    stream.set_read_timeout(Some(DEADLINE)).unwrap();
    stream.write_all(request.as_bytes()).ok()?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).ok()?;
    let (head, body) = answer.split_once("\r\n\r\n")?;
    let status = head.split(' ').nth(1)?.parse().ok()?;
    Some((status, body.to_owned()))
}
