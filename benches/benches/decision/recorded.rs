//! The speed checks of `cargo xtask full`. They count instructions, which do not depend on a machine's load.
//!
//! An allowed check must take fewer instructions than three keyed `governor` limiters, and one with a
//! route at most three times as many. With the compiler and processor of the recorded counts, no case may
//! grow by more than 3% either.

use crate::{
    ALLOWED, CHECK, NEXT_DAY, PACED, PRINCIPALS_COUNTED, REFUSED, ROUTED, THREE_GOVERNORS,
    TOO_FAST, beat_governors, instructions_of,
};
use std::process::Command;
use tollgate_benches::goals::Goals;

const COMPILER: &str = "rustc 1.95.";
const PROCESSOR: &str = "x86_64";
/// To raise a count, change it here and give the reason in the commit message.
const RECORDED: [(&str, u32); 6] = [
    (CHECK, 1356),
    (PACED, 1706),
    (NEXT_DAY, 1732),
    (ROUTED, 4537),
    (REFUSED, 2186),
    (TOO_FAST, 2669),
];
const GROWTH_PERCENT_MAX: u32 = 3;
/// The budget of a check with a route, as a multiple of three `governor` limiters. It holds for any compiler.
const ROUTED_RATIO_MAX: f64 = 3.0;

/// Prints one line for each bound, and returns whether all are met.
pub(crate) fn print() -> bool {
    let is_comparable = is_compiled_alike();
    println!("recorded in {} with {COMPILER}x on {PROCESSOR}", file!());
    if !is_comparable {
        println!(
            "GROWTH NOT JUDGED: this is another compiler or processor; record its numbers there"
        );
    }
    let mut goals = Goals::default();
    let count = |name| instructions_of(name, PRINCIPALS_COUNTED);
    let governors = count(THREE_GOVERNORS);
    for name in ALLOWED {
        beat_governors(&mut goals, name, count(name), governors);
    }
    let what = format!("times the instructions of {THREE_GOVERNORS}, {ROUTED}");
    goals.at_most(&what, ROUTED_RATIO_MAX, count(ROUTED) / governors);
    for (name, recorded) in RECORDED.into_iter().filter(|_| is_comparable) {
        let most = f64::from(recorded * (100 + GROWTH_PERCENT_MAX)) / 100.0;
        let what = format!("instructions (recorded: {recorded}), {name}");
        goals.at_most(&what, most, count(name));
    }
    println!("{goals}");
    goals.met()
}

fn is_compiled_alike() -> bool {
    let version = Command::new("rustc").arg("--version").output();
    let version = version.expect("cargo has just built this with it").stdout;
    std::env::consts::ARCH == PROCESSOR && version.starts_with(COMPILER.as_bytes())
}
