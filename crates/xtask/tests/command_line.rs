//! Runs the xtask program as a contributor does. `cargo xtask dev` names this test in its build.

use std::process::Command;

#[test]
fn an_unknown_step_is_answered_with_the_list_of_steps() {
    let mut xtask = Command::new(env!("CARGO_BIN_EXE_xtask"));
    let output = xtask.arg("tset").output().unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(2), "{said}");
    for words in [
        "no step is called \"tset\"",
        "cargo xtask dev",
        "\n  test ",
        "\n  dist ",
    ] {
        assert!(said.contains(words), "`{words}` in {said}");
    }
}
