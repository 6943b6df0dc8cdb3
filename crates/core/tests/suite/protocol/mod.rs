//! Script and property tests for the quota protocol. The scripts are in `testdata/*.txt`. Run the
//! tests with `REWRITE=1` to regenerate their expected output.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod issuer_bounds;
mod issuer_prefetch;
mod issuer_rest;
mod issuer_script;
mod lessee_bounds;
mod lessee_script;
mod orders;
mod properties;
mod reporter_bounds;
mod user_memory;
mod words;
mod world;

use issuer_script::IssuerScript;
use lessee_script::LesseeScript;
use world::World;

/// Runs the script `testdata/{name}.txt`: each line by `run`, which answers with a line or several.
fn script(name: &str, mut run: impl FnMut(&str) -> String) {
    datadriven::walk(&format!("testdata/{name}.txt"), |file| {
        file.run(|case| {
            assert_eq!(case.directive, "run", "the only directive is run");
            let lines = case.input.lines().filter(|line| !line.trim().is_empty());
            let answers = lines.map(&mut run).filter(|answer| !answer.is_empty());
            answers
                .map(|answer| format!("{answer}\n"))
                .collect::<String>()
        });
    });
}

#[test]
fn ledger() {
    let mut world = World::new();
    script("ledger", |line| world.run(line));
}

#[test]
fn issuer() {
    let mut script = IssuerScript::new();
    self::script("issuer", |line| script.run(line));
}

#[test]
fn issuer_of_a_node_that_has_just_started() {
    let mut script = IssuerScript::new();
    self::script("new_node", |line| script.run(line));
}

#[test]
fn the_pool_of_a_removed_limit_is_returned() {
    let mut script = IssuerScript::new();
    self::script("limit_removed", |line| script.run(line));
}

#[test]
fn a_quiet_account_keeps_a_reserve_while_it_is_far_from_its_limit() {
    let mut script = IssuerScript::new();
    self::script("reserve", |line| script.run(line));
}

#[test]
fn a_lowered_quota_takes_leased_units_back() {
    let mut script = IssuerScript::new();
    self::script("limit_lowered", |line| script.run(line));
}

#[test]
fn an_edge_holds_at_most_five_percent_of_a_quota() {
    let mut script = LesseeScript::new();
    self::script("five_percent", |line| script.run(line));
}

#[test]
fn lessee() {
    let mut script = LesseeScript::new();
    self::script("lessee", |line| script.run(line));
}
