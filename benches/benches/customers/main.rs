//! Measures a cluster with many customers, on real processes of a `tollgate` binary.
//!
//! `traffic` sends checks for many mostly quiet customers, and compares the cost with an older
//! binary, with nginx in front of Redis, and with Redis alone.
//! `sizing` measures memory, disk and the time of operations for a large
//! catalog. Both use only commands, settings and routes that release 0.1.0 has, so that they can
//! measure that release too. `--help` lists the options.
#![allow(clippy::print_stdout, reason = "a benchmark prints its results")]

mod catalog;
mod cluster;
mod events;
mod http;
mod lists;
mod load;
mod nginx;
mod options;
mod process;
mod redis;
mod sizing;
mod stop;
mod table;
mod traffic;

use options::{Mode, Options, USAGE};
use std::process::ExitCode;

type Failure = Box<dyn std::error::Error + Send + Sync>;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let has = |word: &str| arguments.iter().any(|argument| argument == word);
    // `cargo test --all-targets` runs a debug build of this program. Only `cargo bench` passes `--bench`.
    let is_test_run = cfg!(debug_assertions) && !has("--bench");
    if is_test_run || arguments.is_empty() || has("--help") {
        println!("{USAGE}");
        return ExitCode::SUCCESS;
    }
    match run(&arguments) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            println!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run(arguments: &[String]) -> Result<(), Failure> {
    let options = Options::parse(arguments)?;
    println!("{}", tollgate_benches::machine::facts());
    match options.mode {
        Mode::Traffic => options
            .customers
            .iter()
            .try_for_each(|&customers| traffic::run(&options, customers)),
        Mode::Lists => lists::run(&options),
        Mode::Sizing => sizing::run(&options),
    }
}
