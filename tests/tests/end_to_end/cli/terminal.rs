//! Tests that text from files and arguments cannot control the terminal through a message.

use crate::process::{Exit, run};
use std::fs;

#[test]
fn an_error_shows_control_characters_and_line_breaks_as_escapes() {
    const TEXT: &str = r"\u001b[2J\u009b\u202e\nforged";
    let dir = tempfile::tempdir().unwrap();
    let openapi = format!(r#"{{"openapi": "3.0.0", "paths": {{"{TEXT}": {{}}}}}}"#);
    for (command, name, file) in [
        ("import openapi", "api.json", openapi),
        ("apply --dry-run -f", "a.json", format!("{{\"{TEXT}\": 1}}")),
        ("apply --dry-run -f", "a.toml", format!("\"{TEXT}\" = 1")),
    ] {
        fs::write(dir.path().join(name), file).unwrap();
        let words: Vec<_> = command.split(' ').chain([name]).collect();
        let said = run(dir.path(), &words, &[]);
        said.fails(Exit::Usage, &[TEXT]);
        let printed = said.err();
        assert!(
            !printed.contains(['\u{1b}', '\u{9b}', '\u{202e}']),
            "{said}"
        );
        assert!(!printed.contains("\nforged"), "{said}");
    }
}

#[test]
fn a_wrong_argument_is_shown_with_escapes() {
    let dir = tempfile::tempdir().unwrap();
    run(dir.path(), &["a\u{202e}b"], &[]).fails(Exit::Usage, &[r"a\u202eb"]);
}

#[test]
fn the_json_log_has_escapes_that_read_back() {
    let dir = tempfile::tempdir().unwrap();
    let words = ["import", "openapi", "a\u{202e}b"];
    let logged = run(dir.path(), &words, &[("TOLLGATE_LOG_FORMAT", "json")]).err();
    assert!(!logged.contains('\u{202e}'), "{logged}");
    let event: serde_json::Value = serde_json::from_str(&logged).unwrap();
    let message = event["fields"]["message"].as_str().unwrap();
    assert!(message.starts_with("a\u{202e}b: "), "{message}");
}
