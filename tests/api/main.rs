//! Prints the supported Rust API, one fact on each line. The test `rules::supported_api` compares
//! that with `supported.txt`.
//!
//! This program is the package's build script, because a build script can use the `syn` that is
//! already compiled for the derive macros, and a test would compile it again. When Cargo runs it,
//! it only tells the tests where it is. The tests then run it with the path of a `crates` directory.

#![allow(
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "a tool of the tests, which prints its result and fails by panicking"
)]

mod listing;
mod macros;
mod source;

use std::env;
use std::path::Path;

fn main() {
    let Some(crates) = env::args_os().nth(1) else {
        let program = env::current_exe().unwrap();
        println!("cargo::rerun-if-changed=api/main.rs");
        println!("cargo::rustc-env=API_LISTER={}", program.display());
        return;
    };
    for line in listing::list(&source::Source::read(Path::new(&crates))) {
        println!("{line}");
    }
}
