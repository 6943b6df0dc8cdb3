//! The console and the portal in Chromium. The steps are in `tests/tools/console`.

use crate::guarding::setup::{greeting, start_dev};
use crate::process::{Exit, PROGRAM, run};
use crate::tools::{self, must_succeed, root};
use std::process::Command;

#[test]
fn every_page_of_the_console_works_by_keyboard() {
    drive("drive.js");
}

#[test]
fn support_does_its_six_tasks_on_a_desktop_and_a_phone() {
    drive("tasks.js");
}

#[test]
fn a_customer_visits_the_portal_on_a_desktop_and_a_phone() {
    drive("portal.js");
}

fn drive(script: &str) {
    if tools::is_missing("console") {
        return;
    }

    let (dir, scripts) = (
        tempfile::tempdir().unwrap(),
        root().join("tests/tools/console"),
    );
    let [catalog, config] = ["catalog.toml", "portal.toml"].map(|file| scripts.join(file));
    let arguments = [
        "--catalog",
        catalog.to_str().unwrap(),
        "--config",
        config.to_str().unwrap(),
        "--output",
        "json",
    ];
    let (dev, printed) = start_dev(dir.path(), &arguments);
    let second_admin: Vec<_> = "certs --dir .tollgate/tls --cluster dev --admin bea"
        .split(' ')
        .collect();
    let issued = run(dir.path(), &second_admin, &[]);
    assert_eq!(issued.exit(), Exit::Ok, "{issued}");

    must_succeed(
        Command::new("node")
            .arg(scripts.join(script))
            .arg(greeting(&printed).to_string())
            .arg(dir.path().join(".tollgate/tls"))
            .current_dir(dir.path())
            .env("TOLLGATE_BIN", PROGRAM)
            .env("no_proxy", "*"),
    );
    dev.stop();
}
