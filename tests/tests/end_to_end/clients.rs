//! Runs the test suites of the Python and TypeScript clients in `clients/` against the real binary.

use crate::process::PROGRAM;
use crate::tools::{self, must_succeed, root};
use std::process::Command;

#[test]
fn the_python_client_passes_its_tests() {
    if tools::is_missing("python-client") {
        return;
    }
    // pytest also fails if it finds no tests.
    must_succeed(
        tools::python("python-client")
            .args(["-m", "pytest", "-q", "-p", "no:cacheprovider", "tests"])
            .current_dir(root().join("clients/python"))
            .env("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
            .env("TOLLGATE_BIN", PROGRAM),
    );
}

#[test]
fn the_typescript_client_passes_its_tests() {
    if tools::is_missing("typescript-client") {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    must_succeed(Command::new(root().join(".ci/build-typescript-client")).arg(dir.path()));
    for file in [
        "test/client.test.js",
        "test/admin.test.js",
        "test/limit.test.js",
    ] {
        let report = must_succeed(
            Command::new("node")
                .args(["--test-reporter=tap", file])
                .current_dir(dir.path())
                .env(
                    "TOLLGATE_CATALOG",
                    root().join("clients/testdata/catalog.toml"),
                )
                .env("TOLLGATE_BIN", PROGRAM),
        );
        assert!(report.contains("\nok 1 "), "no test ran: {report}");
    }
}
