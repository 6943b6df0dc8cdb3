//! `cargo xtask`: every check of this repository, the same on a developer's machine and in CI.
//!
//! `ci` runs the fast checks, `full` runs the long campaigns, and any step can be run by its name.
//! `steps.rs` lists them. `dev` runs the product.
#![allow(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "a tool for people prints"
)]

mod dev;
#[cfg(test)]
mod ignored_tests;
mod run;
mod steps;

use std::process::ExitCode;
use std::time::Instant;

use run::{Outcome, Tests, Tools, run};
use steps::{CI, FULL, Step};

/// The exit code for a step that is none, as in the product's own command line.
const EXIT_USAGE: u8 = 2;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match arguments.split_first() {
        Some((name, [])) if name == "ci" => tier(name, CI),
        Some((name, [])) if name == "full" => tier(name, FULL),
        Some((name, extra)) if name == "dev" => dev::build_and_run(extra).unwrap_or_else(|error| {
            eprintln!("xtask: cannot start `tollgate dev`: {error}");
            ExitCode::FAILURE
        }),
        Some((name, extra)) => match steps::named(name) {
            Some(step) => exit_code(single(step, extra)),
            None => usage(&format!("no step is called {name:?}")),
        },
        None => usage("which step?"),
    }
}

fn exit_code(passed: bool) -> ExitCode {
    if passed {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

/// Runs one step with further arguments.
fn single(step: &Step, extra: &[String]) -> bool {
    let outcome = run(step, extra, Tools::Optional, &mut std::io::stdout());
    println!("{}", outcome.line(step));
    if outcome.tests != Tests::default() {
        println!("{}", outcome.tests);
    }
    outcome.failure.is_none()
}

/// Runs a list of steps in order, continuing after a failure, and prints how each went.
fn tier(name: &str, steps: &[Step]) -> ExitCode {
    let begun = Instant::now();
    let outcomes: Vec<(&Step, Outcome)> = steps
        .iter()
        .map(|step| {
            (
                step,
                run(step, &[], Tools::Required, &mut std::io::stdout()),
            )
        })
        .collect();
    let took = begun.elapsed().as_secs_f64();
    let failed = outcomes
        .iter()
        .filter(|(_, outcome)| outcome.failure.is_some())
        .count();
    let total = |count: fn(&Tests) -> u64| outcomes.iter().map(|(_, o)| count(&o.tests)).sum();
    let tests = Tests {
        passed: total(|tests| tests.passed),
        failed: total(|tests| tests.failed),
        skipped: total(|tests| tests.skipped),
    };

    println!("\n{:<14} {:>9} {:>7}  result", "step", "seconds", "tests");
    for (step, outcome) in &outcomes {
        println!("{}", outcome.row(step));
    }
    println!("{:<14} {took:>9.1}", "in all");
    println!("tests: {tests}");
    println!(
        "{name}: {} passed, {failed} failed",
        outcomes.len() - failed
    );
    exit_code(failed == 0)
}

fn usage(problem: &str) -> ExitCode {
    eprintln!(
        "xtask: {problem}\n\nusage: cargo xtask ci | cargo xtask full | cargo xtask <step> [arguments for its command]\n       cargo xtask dev [options of `tollgate dev`]\n"
    );
    for step in steps::all() {
        let has = |steps: &[Step]| steps.iter().any(|other| other.name == step.name);
        let tier = if has(CI) {
            "ci"
        } else if has(FULL) {
            "full"
        } else {
            ""
        };
        eprintln!("  {:<14} {tier:<4} {}", step.name, step.shows);
    }
    ExitCode::from(EXIT_USAGE)
}
