//! The instructions that a decision took when it was last changed on purpose, and whether it has grown since.
//!
//! The one figure of speed that CI judges: it does not depend on what else a machine does.

use crate::{
    CHECK, GOAL_INSTRUCTIONS, NEXT_DAY, PACED, PRINCIPALS_COUNTED, REFUSED, TOO_FAST,
    instructions_of,
};
use std::process::Command;
use tollgate_benches::goals::Goals;

const COMPILER: &str = "rustc 1.95.";
const PROCESSOR: &str = "x86_64";
/// Whoever has a reason for more writes the number here and the reason in the commit.
const RECORDED: [(&str, u32); 5] = [
    (CHECK, 334),
    (PACED, 457),
    (NEXT_DAY, 467),
    (REFUSED, 510),
    (TOO_FAST, 847),
];
const GROWTH_PERCENT_MAX: u32 = 3;

/// A line for each; whether none has grown too much. What another compiler made is held to the goal alone.
pub(crate) fn print() -> bool {
    let is_comparable = is_compiled_alike();
    println!("recorded in {} with {COMPILER}x on {PROCESSOR}", file!());
    if !is_comparable {
        println!(
            "GROWTH NOT JUDGED: this is another compiler or processor; record its numbers there"
        );
    }
    let mut goals = Goals::default();
    for (name, recorded) in RECORDED {
        let most = match is_comparable {
            true => f64::from(recorded * (100 + GROWTH_PERCENT_MAX)) / 100.0,
            false => GOAL_INSTRUCTIONS,
        };
        // One that misses the goal is judged by the whole bench for that; here it is not to grow.
        let most = match f64::from(recorded) <= GOAL_INSTRUCTIONS {
            true => most.min(GOAL_INSTRUCTIONS),
            false if is_comparable => most,
            false => continue,
        };
        let what = format!("instructions (recorded: {recorded}), {name}");
        goals.at_most(&what, most, instructions_of(name, PRINCIPALS_COUNTED));
    }
    println!("{goals}");
    goals.met()
}

fn is_compiled_alike() -> bool {
    let version = Command::new("rustc").arg("--version").output();
    let version = version.expect("cargo has just built this with it").stdout;
    std::env::consts::ARCH == PROCESSOR && version.starts_with(COMPILER.as_bytes())
}
