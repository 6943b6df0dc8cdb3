//! Compiles the C shims in this directory, which intercept the system calls of a test's child
//! process.

use std::path::{Path, PathBuf};
use std::process::Command;

/// Compiles a shim into a library for `LD_PRELOAD`.
pub(crate) fn compile(name: &str) -> PathBuf {
    let source = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/processes/shim")
        .join(name)
        .with_extension("c");
    let dir = std::env::temp_dir().join(format!("{name}-{}", std::process::id()));
    std::fs::create_dir_all(&dir).unwrap();
    let target = dir.join(name).with_extension("so");
    let output = Command::new("cc")
        .args(["-O1", "-shared", "-fPIC", "-o"])
        .arg(&target)
        .arg(&source)
        .arg("-ldl")
        .output()
        .expect("the tests need the C compiler `cc`");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "cc failed: {errors}");
    target
}
