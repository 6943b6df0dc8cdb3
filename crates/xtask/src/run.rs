//! Runs one step, passes its output on, counts its tests and judges it.
//!
//! It never retries and has no timeout. `.ci/run` bounds the whole run.

use std::fmt;
use std::io::{self, BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use crate::steps::{CONTENT, DEBUG, Step, Success};

/// How a step went.
#[derive(Debug)]
pub(crate) struct Outcome {
    pub(crate) took: Duration,
    pub(crate) tests: Tests,
    /// Why it did not pass.
    pub(crate) failure: Option<String>,
}

/// Whether a test may be skipped because its outside program is missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tools {
    Optional,
    Required,
}

/// Test counts, summed over a step's test binaries.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Tests {
    pub(crate) passed: u64,
    pub(crate) failed: u64,
    /// Tests that lack a tool, belong to another step, or do not match a filter.
    pub(crate) skipped: u64,
}

impl fmt::Display for Tests {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            passed,
            failed,
            skipped,
        } = self;
        write!(f, "{passed} passed, {failed} failed, {skipped} skipped")
    }
}

impl Outcome {
    /// The verdict on a step that was run alone.
    pub(crate) fn line(&self, step: &Step) -> String {
        let took = self.took.as_secs_f64();
        match &self.failure {
            None => format!("{}: passed in {took:.1} s", step.name),
            Some(why) => format!("{}: FAILED after {took:.1} s: {why}", step.name),
        }
    }

    /// The step's row in CI's table.
    pub(crate) fn row(&self, step: &Step) -> String {
        let tests = match step.success {
            Success::RanTests => self.tests.passed.to_string(),
            Success::ExitCode => String::new(),
        };
        let result = self
            .failure
            .as_ref()
            .map_or("passed".to_owned(), |why| format!("FAILED: {why}"));
        format!(
            "{:<14} {:>9.1} {tests:>7}  {result}",
            step.name,
            self.took.as_secs_f64()
        )
    }
}

/// Runs `step` in the workspace's root, with `extra` arguments in front of its `--`; shows on `shown` what it says.
pub(crate) fn run(step: &Step, extra: &[String], tools: Tools, shown: &mut dyn Write) -> Outcome {
    let begun = Instant::now();
    let mut tests = Tests::default();
    let ran = arguments(step, extra).and_then(|arguments| {
        let env = step.env.iter();
        let env: String = env
            .map(|(name, value)| format!("{name}={value:?} "))
            .collect();
        let (name, program) = (step.name, step.program);
        writeln!(shown, "\n== {name}: {env}{program} {}", arguments.join(" "))?;
        if !step.before.is_empty()
            && let Some(failure) =
                watch(command("cargo", &[])?.args(step.before), &mut tests, shown)?
        {
            return Ok(Some(format!("its build failed with {failure}")));
        }
        let mut command = command(program, step.env)?;
        if tools == Tools::Required {
            command.env("TOLLGATE_REQUIRE_TOOLS", "1");
        }
        watch(command.args(&arguments), &mut tests, shown)
    });
    let failure = match ran {
        Err(error) => Some(format!("{} could not be run: {error}", step.program)),
        Ok(Some(failure)) => Some(failure),
        Ok(None) if step.success == Success::RanTests && tests.passed == 0 => {
            Some("it ran no test; expected at least one".to_owned())
        }
        Ok(None) => None,
    };
    Outcome {
        took: begun.elapsed(),
        tests,
        failure,
    }
}

fn arguments(step: &Step, extra: &[String]) -> io::Result<Vec<String>> {
    let dashes = step.args.iter().position(|arg| *arg == "--");
    let (own, after) = step.args.split_at(dashes.unwrap_or(step.args.len()));
    // Cargo lets `--workspace` win over `-p`, which is not what a caller who adds `-p` means.
    let names_package = extra.iter().any(|arg| arg == "-p" || arg == "--package");
    let own = own
        .iter()
        .filter(|arg| !(names_package && **arg == "--workspace"));
    own.chain(&extra.iter().map(String::as_str).collect::<Vec<_>>())
        .chain(after)
        .map(|arg| filled_in(arg))
        .collect()
}

/// An argument or the value of a variable, as the command gets it.
pub(crate) fn filled_in(word: &str) -> io::Result<String> {
    if let Some(name) = word.strip_prefix(DEBUG) {
        // xtask is a debug build itself.
        let path = std::env::current_exe()?.with_file_name(name);
        return Ok(path.to_string_lossy().into_owned());
    }
    match word {
        CONTENT => Ok(content()?.to_string()),
        other => Ok(other.to_owned()),
    }
}

/// A number made from the first digits of the committed tree's hash.
fn content() -> io::Result<u64> {
    let asked = Command::new("git")
        .args(["rev-parse", "--short=12", "HEAD^{tree}"])
        .current_dir(root())
        .output()?;
    let digits = String::from_utf8_lossy(&asked.stdout);
    u64::from_str_radix(digits.trim(), 16).map_err(|_| {
        let words = String::from_utf8_lossy(&asked.stderr);
        io::Error::other(format!(
            "git names no commit to take seeds from: {}",
            words.trim()
        ))
    })
}

pub(crate) fn command(program: &str, env: &[(&str, &str)]) -> io::Result<Command> {
    let program = match program {
        "cargo" => std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()),
        path if path.contains('/') => root().join(filled_in(path)?).into(),
        name => name.into(),
    };
    let mut command = Command::new(program);
    command
        .current_dir(root())
        .stdin(Stdio::null())
        .stdout(Stdio::piped());
    // `cargo run` describes this package to us by such variables. Passed on, they would differ from those of a cargo
    // started by hand, and build scripts that watch them (ring's) would build again at every change between the two.
    for (name, _) in std::env::vars_os() {
        let name_text = name.to_string_lossy();
        if name_text.starts_with("CARGO_PKG_") || name_text.starts_with("CARGO_MANIFEST_") {
            command.env_remove(&name);
        }
    }
    for (name, value) in env {
        command.env(name, filled_in(value)?);
    }
    Ok(command)
}

/// The workspace's root, two folders above this package.
pub(crate) fn root() -> PathBuf {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    package.ancestors().nth(2).unwrap_or(package).to_owned()
}

/// Runs `command`, passes its output on line by line, and counts its tests; a failure of its own is given in words.
fn watch(
    command: &mut Command,
    tests: &mut Tests,
    shown: &mut dyn Write,
) -> io::Result<Option<String>> {
    let mut child = command.spawn()?;
    if let Some(output) = child.stdout.take() {
        for line in BufReader::new(output).split(b'\n') {
            let line = line?;
            tests.add(&String::from_utf8_lossy(&line));
            shown.write_all(&line)?;
            shown.write_all(b"\n")?;
            shown.flush()?;
        }
    }
    let status = child.wait()?;
    Ok((!status.success()).then(|| status.to_string()))
}

impl Tests {
    /// Counts a summary line of `cargo test` or of nextest, and ignores all other lines. They look like
    /// `test result: ok. 3 passed; 0 failed; 1 ignored` and `Summary [ 9.1s] 3 tests run: 3 passed (1 slow), 1 skipped`.
    ///
    /// A test that lacks its tool returns early, which both count as passing. `.ci/test` ends with their number.
    fn add(&mut self, line: &str) {
        // Nextest repeats the output of a failed test with an indent.
        let of_cargo = line.strip_prefix("test result: ");
        let line = line.trim();
        let without_tools = line.strip_prefix("tests without their tools: ");
        if let Some(count) = without_tools.and_then(|count| count.parse::<u64>().ok()) {
            self.passed = self.passed.saturating_sub(count);
            self.skipped += count;
        }
        let of_nextest = || Some(line.strip_prefix("Summary [")?.split_once(" run: ")?.1);
        let Some(result) = of_cargo.or_else(of_nextest) else {
            return;
        };
        for part in result.split([';', '.', ',', '(']) {
            let Some((count, what)) = part.trim().split_once(' ') else {
                continue;
            };
            let Ok(count) = count.parse::<u64>() else {
                continue;
            };
            match what {
                "passed" => self.passed += count,
                "failed" | "timed out" => self.failed += count,
                "ignored" | "skipped" => self.skipped += count,
                _ => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHELL: Step = Step {
        name: "shell",
        shows: "a step of these tests",
        before: &[],
        program: "sh",
        args: &["-c"],
        env: &[(
            "GREETING",
            "test result: ok. 2 passed; 0 failed; 5 ignored; 0 measured",
        )],
        success: Success::RanTests,
    };

    fn shell(script: &str) -> Outcome {
        // Not to standard output: whoever counts the lines there would take these for real ones.
        run(
            &SHELL,
            &[script.to_owned()],
            Tools::Optional,
            &mut Vec::new(),
        )
    }

    #[test]
    fn tests_are_summed_over_all_binaries() {
        let outcome = shell("echo \"$GREETING\"; echo noise; echo \"$GREETING\"");
        assert_eq!(outcome.failure, None);
        assert_eq!(
            outcome.tests,
            Tests {
                passed: 4,
                failed: 0,
                skipped: 10
            }
        );
    }

    #[test]
    fn the_summary_of_nextest_is_counted() {
        let mut tests = Tests::default();
        tests
            .add("  Summary [ 61.2s] 9 tests run: 7 passed (2 slow, 1 leaky), 2 failed, 5 skipped");
        assert_eq!((tests.passed, tests.failed, tests.skipped), (7, 2, 5));
        tests.add("    test result: FAILED. 0 passed; 1 failed; 0 ignored");
        tests.add("  Summary [ 1.2s] 1 test run: 0 passed, 1 timed out, 0 skipped");
        assert_eq!((tests.passed, tests.failed, tests.skipped), (7, 3, 5));
    }

    #[test]
    fn tests_without_their_tools_count_as_skipped_and_not_as_passed() {
        let outcome = shell("echo \"$GREETING\"; echo 'tests without their tools: 1'");
        assert_eq!(outcome.tests.to_string(), "1 passed, 0 failed, 6 skipped");
    }

    #[test]
    fn a_test_step_that_ran_no_test_has_failed() {
        let outcome = shell("echo 'test result: ok. 0 passed; 0 failed; 9 ignored; 0 measured'");
        assert!(outcome.failure.is_some_and(|why| why.contains("no test")));
    }

    #[test]
    fn an_exit_code_is_a_failure_and_is_named() {
        let outcome = shell("echo 'test result: FAILED. 7 passed; 1 failed; 0 ignored'; exit 3");
        assert_eq!((outcome.tests.passed, outcome.tests.failed), (7, 1));
        assert!(
            outcome.row(&SHELL).contains("FAILED: exit status: 3"),
            "{}",
            outcome.row(&SHELL)
        );
    }

    #[test]
    fn a_program_that_is_missing_is_a_failure_in_words() {
        let missing = Step {
            program: "no-such-program-here",
            ..SHELL
        };
        let outcome = run(&missing, &[], Tools::Optional, &mut Vec::new());
        assert!(
            outcome
                .failure
                .is_some_and(|why| why.starts_with("no-such-program-here could not"))
        );
    }

    #[test]
    fn further_arguments_go_in_front_of_the_dashes() {
        let step = Step {
            args: &["clippy", "--workspace", "--", "-D", "warnings"],
            ..SHELL
        };
        let with = |extra: &[&str]| {
            let extra: Vec<String> = extra.iter().map(|arg| (*arg).to_owned()).collect();
            arguments(&step, &extra).unwrap().join(" ")
        };
        assert_eq!(
            with(&["--tests"]),
            "clippy --workspace --tests -- -D warnings"
        );
        assert_eq!(with(&["-p", "x"]), "clippy -p x -- -D warnings");
        assert_eq!(arguments(&SHELL, &["true".into()]).unwrap(), ["-c", "true"]);
    }

    #[test]
    fn the_root_is_the_workspace() {
        assert!(root().join("Cargo.lock").is_file());
    }
}
