//! Runs the test suites of the Python and TypeScript clients in `clients/` against the real binary.

use crate::process::PROGRAM;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// Runs a command that must succeed, and returns its standard output.
fn run(command: &mut Command) -> String {
    let output = command.stdin(Stdio::null()).output().unwrap();
    let out = String::from_utf8_lossy(&output.stdout).into_owned();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?}:\n{out}\n{errors}");
    out
}

#[test]
fn the_python_client_passes_its_tests() {
    let root = root();
    run(&mut Command::new(root.join(".ci/install-python-client")));
    // pytest also fails if it finds no tests.
    run(Command::new("python3")
        .args(["-m", "pytest", "-q", "-p", "no:cacheprovider", "tests"])
        .current_dir(root.join("clients/python"))
        .env("PYTHONPATH", root.join("target/python-client"))
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .env("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
        .env("TOLLGATE_BIN", PROGRAM));
}

#[test]
fn the_typescript_client_passes_its_tests() {
    let root = root();
    run(&mut Command::new(
        root.join(".ci/install-typescript-client"),
    ));
    let report = run(Command::new("node")
        .args(["--test-reporter=tap", "test/client.test.js"])
        .current_dir(root.join("target/typescript-client"))
        .env(
            "TOLLGATE_CATALOG",
            root.join("clients/testdata/catalog.toml"),
        )
        .env("TOLLGATE_BIN", PROGRAM));
    assert!(report.contains("\nok 1 "), "no test ran: {report}");
}
