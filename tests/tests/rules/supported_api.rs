//! Compares the supported Rust API with its listing in `api/supported.txt`. The program in `api/`
//! describes the source.

#![allow(
    clippy::unwrap_used,
    reason = "a test that cannot go on fails by panicking"
)]

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

/// The API of the crates in a directory that is laid out like `crates/`.
fn api_of(crates: &Path) -> String {
    let output = Command::new(env!("API_LISTER")).arg(crates).output();
    let output = output.unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}");
    String::from_utf8(output.stdout).unwrap()
}

/// Compares `api` with the file `listing`. With `may_add`, new lines are written to the file, unless
/// something else is wrong.
fn compare(listing: &Path, api: &str, may_add: bool) -> Result<(), String> {
    let listed = fs::read_to_string(listing).unwrap();
    let [listed, found] = [&listed, api].map(|text| text.lines().collect::<BTreeSet<_>>());
    let removed: Vec<_> = listed.difference(&found).copied().collect();
    let added: Vec<_> = found.difference(&listed).copied().collect();
    let is_unexported = |line: &&str| line.starts_with("unexported ");
    let unexported: Vec<_> = api.lines().filter(is_unexported).collect();
    let (removed, added, unexported) =
        (removed.join("\n"), added.join("\n"), unexported.join("\n"));
    if !removed.is_empty() {
        Err(format!(
            "This breaks users' programs. Restore these lines, and add beside them:\n{removed}\n\n\
             The new lines are:\n{added}"
        ))
    } else if !unexported.is_empty() {
        Err(format!(
            "Users cannot name these. Re-export them in `tollgate_edge::types`, or keep them out of \
             public signatures:\n{unexported}"
        ))
    } else if added.is_empty() {
        Ok(())
    } else if may_add {
        fs::write(listing, api).map_err(|error| error.to_string())
    } else {
        Err(format!(
            "The API has grown. If users are meant to have these, run `cargo xtask list-api`:\n{added}"
        ))
    }
}

#[test]
fn the_listing_matches_the_source() {
    let tests = Path::new(env!("CARGO_MANIFEST_DIR"));
    let api = api_of(&tests.join("../crates"));
    let may_add = std::env::var_os("UPDATE_API").is_some();
    if let Err(problem) = compare(&tests.join("api/supported.txt"), &api, may_add) {
        panic!("{problem}");
    }
}

/// A small `core` and a small `edge`, separated by a line of dashes.
const SAMPLE: &str = "
    pub mod ids {
        macro_rules! words {
            ($name:ident { $($(#[$doc:meta])* $word:ident,)* }) => {
                #[derive(Clone, Copy)] pub enum $name { $($(#[$doc])* $word,)* }
            };
        }
        words! { Kind { #[doc = \"a\"] Quota, Rate, } }
        pub struct Name { pub kind: Kind, text: String }
        impl Name { pub fn len(&self) -> usize {} }
        pub struct Internal { pub slot: u16 }
    }
    pub use ids as short;
    ---
    pub use tollgate_core::ids::{Kind, Name};
    pub use inner::{Checks, Config, Edge, Failure, Growing, Options};
    mod inner {
        use std::time::Duration;
        use tollgate_core::ids::Name;
        #[derive(Debug)] pub struct Config { pub name: Name, pub ttl: Duration }
        #[non_exhaustive] pub struct Options { pub partial: bool }
        pub enum Failure { Unknown, Above { found: u64 } }
        #[non_exhaustive] pub enum Growing { First }
        pub trait Checks: Send { fn check(&self); fn ready(&self) {} }
        pub struct Edge(u8);
        impl Edge { pub async fn close(&self, deadline: Duration) -> u64 {} fn private() {} }
        impl Default for Edge { fn default() -> Self {} }
    }";

/// Lists the sample, edits it, and compares. Returns the result, and whether the listing was changed.
fn after_edit(from: &str, to: &str, may_add: bool) -> (Result<(), String>, bool) {
    let directory = tempfile::tempdir().unwrap();
    let api = |sample: &str| {
        for (name, code) in ["core", "edge"].into_iter().zip(sample.split("---")) {
            let root = directory.path().join(name);
            fs::create_dir_all(root.join("src")).unwrap();
            fs::write(root.join("Cargo.toml"), "\ndefault = [\"on\"]").unwrap();
            fs::write(root.join("src/lib.rs"), code).unwrap();
        }
        api_of(directory.path())
    };
    assert!(SAMPLE.contains(from), "{from}");
    let (listing, before) = (directory.path().join("listing"), api(SAMPLE));
    fs::write(&listing, &before).unwrap();
    let result = compare(&listing, &api(&SAMPLE.replace(from, to)), may_add);
    (result, fs::read_to_string(listing).unwrap() != before)
}

#[test]
fn each_kind_of_break_fails_and_cannot_be_listed() {
    // Each case has the text to replace, its replacement, and the start of a line that it loses.
    #[rustfmt::skip]
    let cases = [
        ("Checks, Config", "Config", "Checks is at"),
        ("pub use ids as short;", "", "Name is at tollgate_core::short"),
        ("pub async fn close", "async fn close", "Edge::close"),
        ("pub async fn close", "pub fn close", "Edge::close"),
        ("pub async", "#[doc(hidden)] pub async", "Edge::close"),
        ("pub async", "#[cfg(feature = \"off\")] pub async", "Edge::close"),
        ("close(&self", "close(&mut self", "Edge::close"),
        ("deadline: Duration", "deadline: u64", "Edge::close"),
        ("-> u64", "-> u32", "Edge::close"),
        ("std::time::Duration", "jiff::Duration", "Config.ttl"),
        ("-> usize", "-> u8", "Name::len"),
        ("pub kind", "kind", "Name.kind"),
        ("pub ttl", "pub more: u8, pub ttl", "Config is exactly"),
        ("pub ttl", "private: u8, pub ttl", "Config is exactly"),
        ("pub struct Config", "#[non_exhaustive] pub struct Config", "Config is exactly"),
        ("Unknown,", "Unknown, More,", "Failure is exactly"),
        ("found: u64", "found: u64, more: u8", "Failure::Above is exactly"),
        ("Rate,", "Rate, Permits,", "Kind is exactly"),
        ("First", "Second", "Growing::First"),
        ("fn check(&self);", "fn check(&self); fn more();", "Checks requires"),
        ("fn ready(&self) {}", "fn ready(&self);", "Checks requires"),
        ("Checks: Send", "Checks: Send + Sync", "Checks is a trait"),
        ("#[derive(Debug)]", "", "Config implements Debug"),
        ("Clone, Copy", "Clone", "Kind implements Copy"),
        ("impl Default", "#[cfg(test)] impl Default", "Edge implements Default"),
    ];
    for (from, to, lost) in cases {
        let (result, is_changed) = after_edit(from, to, true);
        let problem = result.expect_err(to);
        let (removed, _) = problem.split_once("\n\n").unwrap();
        let is_named = removed.lines().any(|line| line.starts_with(lost));
        assert!(is_named && !is_changed, "{to}: {problem}");
    }
}

#[test]
fn an_addition_fails_until_it_is_listed() {
    for (from, to) in [
        ("fn private", "pub fn private"),
        ("pub fn len", "pub const fn len"),
        ("pub partial", "pub more: u8, pub partial"),
        ("text: String", "pub more: u8, text: String"),
        ("First", "First, Second"),
        ("fn check(&self);", "fn check(&self); fn more() {}"),
        ("derive(Debug)", "derive(Clone, Debug)"),
    ] {
        let (result, is_changed) = after_edit(from, to, false);
        assert!(
            result.unwrap_err().contains("has grown") && !is_changed,
            "{to}"
        );
        assert_eq!(after_edit(from, to, true), (Ok(()), true), "{to}");
    }
}

#[test]
fn a_type_in_a_signature_must_be_exported() {
    let leak = "pub fn leak() -> tollgate_core::short::Internal";
    let (result, is_changed) = after_edit("fn private()", leak, true);
    let expected = "unexported tollgate_core::ids::Internal";
    assert!(result.unwrap_err().ends_with(expected) && !is_changed);
}

#[test]
fn a_change_that_users_cannot_see_passes() {
    for (from, to) in [
        ("inner", "moved"),
        ("deadline:", "timeout:"),
        ("ttl: Duration", "ttl: std::time::Duration"),
        ("Edge(u8)", "Edge(u8, String)"),
        ("fn private()", "pub(crate) fn other()"),
        ("slot: u16", "slot: u32"),
        ("pub async", "#[cfg(feature = \"on\")] pub async"),
        ("#[derive(Debug)]", "impl std::fmt::Debug for Config {}"),
    ] {
        assert_eq!(after_edit(from, to, false), (Ok(()), false), "{to}");
    }
}
