//! The console in Chromium. The steps are in `tests/tools/console/drive.js`.

use crate::guarding::setup::{greeting, start_dev};
use crate::process::{Exit, run};
use crate::tools::{self, must_succeed, root};
use std::process::Command;

#[test]
fn every_page_of_the_console_works_by_keyboard() {
    if tools::is_missing("console") {
        return;
    }

    let (dir, scripts) = (
        tempfile::tempdir().unwrap(),
        root().join("tests/tools/console"),
    );
    let catalog = scripts.join("catalog.toml");
    let arguments = ["--catalog", catalog.to_str().unwrap(), "--output", "json"];
    let (dev, printed) = start_dev(dir.path(), &arguments);
    let second_admin: Vec<_> = "certs --dir .tollgate/tls --cluster dev --admin bea"
        .split(' ')
        .collect();
    let issued = run(dir.path(), &second_admin, &[]);
    assert_eq!(issued.exit(), Exit::Ok, "{issued}");

    must_succeed(
        Command::new("node")
            .arg(scripts.join("drive.js"))
            .arg(greeting(&printed).to_string())
            .arg(dir.path().join(".tollgate/tls"))
            .env("no_proxy", "*"),
    );
    dev.stop();
}
