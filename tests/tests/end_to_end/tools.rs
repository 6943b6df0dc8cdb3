//! Finds the outside programs that `cargo xtask setup` installs. The tests never install anything.

use std::env;
use std::fs::OpenOptions;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// If this variable is set, a missing tool fails the test instead of skipping it. CI sets it.
const REQUIRED: &str = "TOLLGATE_REQUIRE_TOOLS";

/// Names a file that gets a line for each skipped test, because nextest hides what a passing test prints.
const SKIPPED_FILE: &str = "TOLLGATE_SKIPPED_FILE";

/// The root of the repository.
pub(crate) fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

/// The directory into which `.ci/setup` unpacks a tool.
pub(crate) fn directory(tool: &str) -> PathBuf {
    root().join("target/tools").join(tool)
}

/// True if a tool of `.ci/setup` is missing. The running test is then reported as skipped, and must return.
#[must_use]
pub(crate) fn is_missing(tool: &str) -> bool {
    let mut check = Command::new(root().join(".ci/setup"));
    let status = check.args(["--check", tool]).status().unwrap();
    assert!(matches!(status.code(), Some(0 | 1)), "{check:?}: {status}");
    if status.success() {
        return false;
    }
    let advice = format!("needs the tool \"{tool}\"; run `cargo xtask setup {tool}`");
    assert!(env::var_os(REQUIRED).is_none(), "this test {advice}");
    let thread = std::thread::current();
    let line = format!("SKIPPED: {} {advice}\n", thread.name().unwrap_or("a test"));
    // The test harness would hide `eprintln!` of a test that passes.
    std::io::stderr().write_all(line.as_bytes()).unwrap();
    if let Some(path) = env::var_os(SKIPPED_FILE) {
        let file = OpenOptions::new().create(true).append(true).open(path);
        file.unwrap().write_all(line.as_bytes()).unwrap();
    }
    true
}

/// A command that runs Python with the packages of a tool.
pub(crate) fn python(tool: &str) -> Command {
    let mut command = Command::new("python3");
    command
        .env("PYTHONPATH", directory(tool).join("python"))
        .env("PYTHONPYCACHEPREFIX", root().join("target/pycache"));
    command
}

/// Runs a command that must succeed, and returns its standard output.
pub(crate) fn must_succeed(command: &mut Command) -> String {
    let output = command.stdin(Stdio::null()).output().unwrap();
    let out = String::from_utf8_lossy(&output.stdout).into_owned();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?}:\n{out}\n{errors}");
    out
}
