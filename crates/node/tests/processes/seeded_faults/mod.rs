//! Runs clusters of real Raft nodes in virtual time, with faults chosen by a seed.
//!
//! A run has 3 or 5 nodes in one process, each with openraft, the proposer and a sled store. The
//! [`network`] delays and loses messages. The disks are slow and lose unflushed data when the power
//! fails ([`node`]). A [`run`] isolates leaders, cuts the power, and lets a follower lag until it
//! needs a snapshot. These properties must hold throughout:
//!
//! * No acknowledged command is lost, no rejected one is applied, and none is applied twice.
//! * Replicas have equal digests at equal indexes, and a term has one leader.
//! * Every command is answered in time, and every node serves again soon after the faults end.
//!
//! A run does not cover a power failure during a flush, which `crash.rs` tests, or a snapshot
//! transfer that breaks halfway.
//!
//! `SEEDS=1..=1000` selects other seeds than a normal test run uses. A seed always gives the same
//! run, because each run has its own process with repeatable random numbers (`shim/repeatable.c`,
//! which needs a C compiler).
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    reason = "a failing test should say where"
)]
#![allow(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "the story of a run is told on the child's output"
)]

mod chance;
mod network;
mod node;
mod run;

use crate::shim;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::OnceLock;

use run::Run;

/// Seeds of a normal test run; `FIRST_SEED=n` plays as many from there.
const SEEDS: RangeInclusive<u64> = 1..=5;

/// Tells a child its seed; the layer reads it, too.
const SEED: &str = "SEED";
/// Tells a child the directory for its run.
const FOLDER: &str = "SEEDED_FAULTS_FOLDER";
/// Tells a child that its disks lie.
const DISKS_LIE: &str = "SEEDED_FAULTS_DISKS_LIE";

/// Plays the seed that [`play`] names.
#[test]
#[ignore = "a child process that other tests start"]
fn child_process() {
    let folder = std::env::var_os(FOLDER).unwrap();
    // In whichever task it happens.
    let usual = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        usual(panic);
        std::process::exit(1);
    }));
    let seed = std::env::var(SEED).unwrap().parse().unwrap();
    let run = Run::new(seed, folder.into(), std::env::var_os(DISKS_LIE).is_some());
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build();
    runtime.unwrap().block_on(run.play());
    // Without the harness's last words, which have the time that it took.
    std::process::exit(0);
}

/// The shim that derives all random numbers from the seed.
fn layer() -> &'static Path {
    static LAYER: OnceLock<PathBuf> = OnceLock::new();
    LAYER.get_or_init(|| shim::compile("repeatable"))
}

/// Plays a seed in a process of its own; its story, which is the error when it failed.
fn play(seed: u64, disks_lie: bool) -> Result<String, String> {
    let folder = tempfile::tempdir().unwrap();
    let mut command = Command::new(std::env::current_exe().unwrap());
    command
        .args([
            "--ignored",
            "--exact",
            "seeded_faults::child_process",
            "--nocapture",
            "--test-threads=1",
        ])
        .env(SEED, seed.to_string())
        .env(FOLDER, folder.path())
        .env("LD_PRELOAD", layer())
        .stdin(Stdio::null());
    if disks_lie {
        command.env(DISKS_LIE, "1");
    }
    let output = command.output().unwrap();
    let story = String::from_utf8_lossy(&output.stdout).into_owned();
    if output.status.success() {
        return Ok(story);
    }
    Err(story + &String::from_utf8_lossy(&output.stderr))
}

fn must_pass(seed: u64) -> String {
    play(seed, false).unwrap_or_else(|story| {
        panic!(
            "{story}\nseed {seed} failed; again: SEEDS={seed}..={seed} cargo test -p tollgate-node \
             --test processes no_seed"
        )
    })
}

fn seeds() -> RangeInclusive<u64> {
    let Ok(wanted) = std::env::var("SEEDS") else {
        let first = std::env::var("FIRST_SEED").map(|first| first.parse().unwrap());
        return first.map_or(SEEDS, |first| first..=first + SEEDS.end() - SEEDS.start());
    };
    let ends = wanted.split_once("..=");
    let ends = ends.and_then(|(from, to)| Some((from.parse().ok()?, to.parse().ok()?)));
    let (from, to) = ends.expect("SEEDS is a range like 1..=100");
    from..=to
}

#[test]
fn no_seed_breaks_a_promise() {
    for seed in seeds() {
        let story = must_pass(seed);
        println!("seed {seed}: {}", story.lines().last().unwrap());
    }
}

/// In it a leader removes a snapshot that is on its way.
#[test]
fn a_seed_that_once_failed_passes() {
    must_pass(273_944_857_694_983);
}

#[test]
fn a_seed_gives_the_same_run_again() {
    assert_eq!(must_pass(1), must_pass(1));
}

/// Without the disks' honesty the promises cannot hold: runs that notice nothing would prove
/// nothing.
#[test]
fn disks_that_acknowledge_too_early_are_found_out() {
    let is_found_out = |seed| {
        let story = play(seed, true).err().unwrap_or_default();
        story.contains("is LOST") || story.contains("has another state")
    };
    assert!(SEEDS.into_iter().any(is_found_out));
}
