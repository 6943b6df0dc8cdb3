//! Programs written against the released Rust API keep working.

use std::process::Command;

/// Cargo builds the files in `programs/` before this test, so a break fails the build.
#[test]
fn a_program_for_each_released_api_builds_and_runs() {
    for program in [
        env!("CARGO_BIN_EXE_released-api"),
        env!("CARGO_BIN_EXE_released-api-0-2"),
    ] {
        let output = Command::new(program).output().unwrap();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{program}: {errors}");
    }
}
