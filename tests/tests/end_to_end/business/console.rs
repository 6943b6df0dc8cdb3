//! The console in Chromium. The steps are in `tests/tools/console/drive.js`.

use crate::guarding::setup::{greeting, start_dev};
use crate::process::{Exit, run};
use std::path::Path;
use std::process::Command;

fn must_succeed(command: &mut Command) {
    let output = command.output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?} failed:\n{errors}");
}

#[test]
fn every_page_of_the_console_works_by_keyboard() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    must_succeed(&mut Command::new(root.join(".ci/install-console-tools")));

    let (dir, tools) = (
        tempfile::tempdir().unwrap(),
        root.join("tests/tools/console"),
    );
    let catalog = tools.join("catalog.toml");
    let arguments = ["--catalog", catalog.to_str().unwrap(), "--output", "json"];
    let (dev, printed) = start_dev(dir.path(), &arguments);
    let second_admin: Vec<_> = "certs --dir .tollgate/tls --cluster dev --admin bea"
        .split(' ')
        .collect();
    let issued = run(dir.path(), &second_admin, &[]);
    assert_eq!(issued.exit(), Exit::Ok, "{issued}");

    must_succeed(
        Command::new("node")
            .arg(tools.join("drive.js"))
            .arg(greeting(&printed).to_string())
            .arg(dir.path().join(".tollgate/tls"))
            .env("no_proxy", "*"),
    );
    dev.stop();
}
