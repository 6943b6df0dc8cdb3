//! `cargo xtask dev`: builds the binary as the tests build it, and runs `tollgate dev`.
//!
//! `cargo run` would choose other features of tokio and other dependencies than the tests do, and the tests
//! would then compile nearly everything a second time.

use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode, Stdio};

use crate::run::{command, filled_in};

/// Cargo chooses the features of the tests only if it builds a test, so this names the smallest one.
const BUILD: &[&str] = &[
    "build",
    "--workspace",
    "--bin",
    "tollgate",
    "--test",
    "command_line",
];

/// Replaces this process with `tollgate dev`, so that the terminal and the signals reach it. It runs in the
/// caller's directory, and returns only if it could not be started.
pub(crate) fn build_and_run(arguments: &[String]) -> io::Result<ExitCode> {
    let mut cargo = command("cargo", &[])?;
    if !cargo
        .args(BUILD)
        .stdout(Stdio::inherit())
        .status()?
        .success()
    {
        return Ok(ExitCode::FAILURE);
    }
    let binary = filled_in("{debug}/tollgate")?;
    Err(Command::new(binary).arg("dev").args(arguments).exec())
}
