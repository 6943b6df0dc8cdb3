//! Checks rules about source text that dependencies cannot express, such as "core reads no clock"
//! and "only wire uses bincode".
//!
//! The check searches product code for whole words, leaving out comments and tests. It does not
//! parse Rust, so it catches mistakes but not deliberate evasion. Style is left to clippy.

#![allow(
    clippy::unwrap_used,
    reason = "a test that cannot go on fails by panicking"
)]

use std::fs;
use std::path::{Path, PathBuf};

/// Words that must not stand in the product code of some files.
struct Ban {
    /// The rule in a sentence.
    says: &'static str,
    /// What it bans; a word matches where neither neighbour is part of a name.
    words: &'static [&'static str],
    /// Whether it holds in the file of this path, which starts at the workspace's root and has `/`.
    holds_in: fn(&str) -> bool,
    /// A comment on the line or the one above that excuses it, with a reason after it.
    excuse: Option<&'static str>,
}

const BANS: &[Ban] = &[
    Ban {
        says: "only crates/wire knows bincode; others use its encode and decode",
        words: &["bincode"],
        holds_in: |path| !path.starts_with("crates/wire/") && !path.starts_with("tests/tests/"),
        excuse: None,
    },
    Ban {
        says: "core has no atomics and no locks: one thread drives it",
        words: &[
            "atomic",
            "AtomicBool",
            "AtomicU32",
            "AtomicU64",
            "AtomicUsize",
            "Mutex",
            "RwLock",
        ],
        holds_in: in_core,
        excuse: None,
    },
    Ban {
        says: "counters takes its atomics from its sync.rs, or loom would not see them",
        words: &["std::sync", "core::sync", "loom::sync"],
        holds_in: |path| {
            path.starts_with("crates/counters/src/") && path != "crates/counters/src/sync.rs"
        },
        excuse: None,
    },
    Ban {
        says: "core reads no clock: time comes in as an argument",
        words: &["SystemTime", "Instant::now", "time::Instant", "sleep"],
        holds_in: in_core,
        excuse: None,
    },
    Ban {
        says: "core does no input or output",
        words: &[
            "std::fs",
            "std::net",
            "std::env",
            "std::thread",
            "std::process",
            "std::io",
        ],
        holds_in: in_core,
        excuse: None,
    },
    Ban {
        says: "core has no order by hash, which differs from run to run: use BTreeMap, or say why with `// HASH ORDER:`",
        words: &["HashMap", "HashSet", "RandomState"],
        holds_in: in_core,
        excuse: Some("// HASH ORDER: "),
    },
    Ban {
        says: "of the edge only its shell has tokio, sockets, files and random numbers; a lock that needs no runtime may say why with `// OUTSIDE THE SHELL:`",
        words: &[
            "tokio",
            "quinn",
            "quic",
            "fs",
            "UdpSocket",
            "getrandom",
            "std::thread",
        ],
        // `lib.rs` only re-exports an error of QUIC.
        holds_in: |path| in_edge(path, "") && !in_edge(path, "shell/") && !in_edge(path, "lib.rs"),
        excuse: Some("// OUTSIDE THE SHELL: "),
    },
    Ban {
        says: "the edge reads the system's time only in base/clock and in its shell, which the simulator can replace",
        words: &[
            "Instant::now",
            "SystemTime::now",
            "clock_gettime",
            "elapsed",
        ],
        holds_in: |path| {
            in_edge(path, "") && !in_edge(path, "shell/") && !in_edge(path, "base/clock/")
        },
        excuse: None,
    },
    Ban {
        says: "the edge's driver is a state machine: it is told the time, and never waits",
        words: &["base::clock", "clock::now", "Clock", "async", "await"],
        holds_in: in_driver,
        excuse: None,
    },
    Ban {
        says: "the parts of the edge's driver own their state, and only driver/mod.rs sees all of them",
        words: &["Driver"],
        holds_in: |path| in_driver(path) && !in_edge(path, "driver/mod.rs"),
        excuse: None,
    },
    Ban {
        says: "of the product only the binary's crate prints, and a node that ends at once, its last words",
        words: &["print!", "println!", "eprint!", "eprintln!", "dbg!"],
        holds_in: |path| {
            path.starts_with("crates/")
                && !path.starts_with("crates/tollgate/")
                && !path.starts_with("crates/xtask/")
                && path != "crates/node/src/storage/fault.rs"
                && path != "crates/node/src/base/fatal.rs"
        },
        excuse: None,
    },
    Ban {
        says: "the binary prints through cli/output.rs, whose streams escape control characters",
        words: &[
            "print!",
            "println!",
            "eprint!",
            "eprintln!",
            "dbg!",
            "io::stdout",
            "io::stderr",
            "stdout()",
            "stderr()",
        ],
        holds_in: |path| in_binary(path) && !path.ends_with("/cli/terminal.rs"),
        excuse: None,
    },
    Ban {
        says: "commands print TOML from terminal::to_toml, so that its escapes read back",
        words: &["toml::to_string", "toml::to_string_pretty"],
        holds_in: |path| {
            let printers = ["export", "import", "resources"];
            printers
                .iter()
                .any(|name| path.starts_with(&format!("crates/tollgate/src/commands/{name}/")))
        },
        excuse: None,
    },
];

fn in_binary(path: &str) -> bool {
    path.starts_with("crates/tollgate/src/")
}

fn in_edge(path: &str, place: &str) -> bool {
    let inside = path.strip_prefix("crates/edge/src/");
    inside.is_some_and(|inside| inside.starts_with(place))
}

/// Files named `testing.rs` are compiled only for tests.
fn in_driver(path: &str) -> bool {
    in_edge(path, "driver/") && !path.ends_with("/testing.rs")
}

fn in_core(path: &str) -> bool {
    path.starts_with("crates/core/src/") || path.starts_with("crates/node-core/src/")
}

/// A file's lines of product code with their numbers: comments cut off, modules of tests left out.
pub(crate) fn product_code(text: &str) -> Vec<(usize, &str)> {
    let mut code = Vec::new();
    let mut lines = text.lines().enumerate().peekable();
    while let Some((at, line)) = lines.next() {
        let module_follows = lines
            .peek()
            .is_some_and(|(_, next)| next.starts_with("mod ") || next.starts_with("pub mod "));
        if line == "#[cfg(test)]" && module_follows {
            let inline = lines
                .next()
                .is_some_and(|(_, module)| module.ends_with('{'));
            // rustfmt puts the module's closing brace, and no other, at the line's start.
            while inline && lines.next().is_some_and(|(_, line)| line != "}") {}
        } else {
            code.push((at + 1, without_comment(line)));
        }
    }
    code
}

/// A line up to its comment; the slashes of `http://` begin none.
pub(crate) fn without_comment(line: &str) -> &str {
    let mut slashes = line.match_indices("//").map(|(at, _)| at);
    let comment = slashes.find(|at| !line[..*at].ends_with(':'));
    &line[..comment.unwrap_or(line.len())]
}

fn has_word(code: &str, word: &str) -> bool {
    let is_name = |c: char| c.is_alphanumeric() || c == '_';
    code.match_indices(word).any(|(at, _)| {
        !code[..at].ends_with(is_name) && !code[at + word.len()..].starts_with(is_name)
    })
}

/// Where the file's product code breaks a ban, each as `path:line: word: rule`.
fn broken(path: &str, text: &str) -> Vec<String> {
    let lines: Vec<&str> = text.lines().collect();
    let mut found = Vec::new();
    for ban in BANS.iter().filter(|ban| (ban.holds_in)(path)) {
        for (number, code) in product_code(text) {
            let Some(word) = ban.words.iter().find(|word| has_word(code, word)) else {
                continue;
            };
            let excused = ban.excuse.is_some_and(|excuse| {
                let nearby = &lines[number.saturating_sub(2)..number];
                let reasons = nearby.iter().filter_map(|line| line.split_once(excuse));
                reasons
                    .into_iter()
                    .any(|(_, reason)| !reason.trim().is_empty())
            });
            if !excused {
                found.push(format!("{path}:{number}: `{word}`: {}", ban.says));
            }
        }
    }
    found
}

/// All Rust files below `folder`.
pub(crate) fn sources(folder: &Path, into: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            sources(&path, into);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            into.push(path);
        }
    }
}

#[test]
fn no_source_breaks_a_ban() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let mut files = Vec::new();
    for folder in ["crates", "jepsen", "tests", "benches"] {
        sources(&root.join(folder), &mut files);
    }
    assert!(files.len() > 10, "found only {files:?}");
    let mut wrong = Vec::new();
    for file in files {
        let path = file
            .strip_prefix(root)
            .unwrap()
            .to_str()
            .unwrap()
            .replace('\\', "/");
        // A crate's tests may print and keep time; a `mod tests;` lies in a file of that name.
        let of_tests = path.starts_with("crates/")
            && (path.ends_with("/tests.rs") || path.contains("/tests/"));
        if !of_tests {
            wrong.extend(broken(&path, &fs::read_to_string(&file).unwrap()));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn each_ban_catches_what_it_bans_and_nothing_beside() {
    let caught = |path: &str, text: &str| broken(path, text).len();
    let core = "crates/core/src/ledger/mod.rs";
    for line in [
        "use std::time::SystemTime;",
        "let now = Instant::now();",
        "use std::collections::{BTreeMap, HashMap};",
        "use std::sync::{Arc, atomic::AtomicU64};",
        "let file = std::fs::read(path);",
        "println!(\"{account}\");",
        "let bytes = bincode::encode_to_vec(&row, config);",
    ] {
        assert_eq!(caught(core, line), 1, "{line}");
        assert_eq!(caught(core, &format!("    {line} // here")), 1, "{line}");
        assert_eq!(caught(core, &format!("// {line}")), 0, "a comment: {line}");
        let tests = format!("#[cfg(test)]\nmod tests {{\n    {line}\n}}\n");
        assert_eq!(caught(core, &tests), 0, "in tests: {line}");
        assert_eq!(
            caught(core, &format!("{tests}{line}\n")),
            1,
            "behind tests: {line}"
        );
        let outside = format!("#[cfg(test)]\nmod tests;\n{line}\n");
        assert_eq!(
            caught(core, &outside),
            1,
            "behind tests in a file of their own: {line}"
        );
    }
    assert_eq!(
        caught(core, "let instantly = sleepy(SystemTimes);"),
        0,
        "whole words only"
    );
}

#[test]
fn an_order_by_hash_is_excused_by_a_reason_beside_it() {
    let core = "crates/core/src/ledger/mod.rs";
    let caught = |text: &str| broken(core, text).len();
    assert_eq!(
        caught("let map = HashMap::new(); // HASH ORDER: only looked up by key"),
        0
    );
    assert_eq!(
        caught("// HASH ORDER: only looked up by key\nlet map = HashMap::new();"),
        0
    );
    assert_eq!(
        caught("// HASH ORDER: far away\n\nlet map = HashMap::new();"),
        1
    );
    assert_eq!(caught("let map = HashMap::new(); // HASH ORDER: "), 1);
}

#[test]
fn a_ban_holds_where_it_says() {
    let caught = |path: &str, text: &str| broken(path, text).len();
    let cell = "use std::sync::atomic::AtomicU64;";
    assert_eq!(caught("crates/counters/src/quota.rs", cell), 1);
    assert_eq!(caught("crates/counters/src/sync.rs", cell), 0);
    assert_eq!(caught("crates/edge/src/handle/mod.rs", cell), 0);
    assert_eq!(
        caught("crates/wire/src/codec.rs", "use bincode::Encode;"),
        0
    );
    assert_eq!(caught("jepsen/src/simulator.rs", "use bincode::Encode;"), 1);
    let stored = "crates/node/src/storage/record.rs";
    assert_eq!(caught(stored, "use bincode::Encode;"), 1);
    assert_eq!(
        caught("crates/edge/src/handle/mod.rs", "    eprintln!();"),
        1
    );
    for (line, allowed_in) in [
        ("tokio::spawn(task);", "shell/mod.rs"),
        ("use std::fs::File;", "shell/journal_file.rs"),
        ("let now = Instant::now();", "base/clock/portable.rs"),
        ("let now = clock::now();", "cells/share.rs"),
        ("impl Driver {", "driver/mod.rs"),
    ] {
        assert_eq!(
            caught("crates/edge/src/driver/leases/mod.rs", line),
            1,
            "{line}"
        );
        assert_eq!(
            caught(&format!("crates/edge/src/{allowed_in}"), line),
            0,
            "{line}"
        );
    }
    for line in ["eprintln!();", "let out = std::io::stdout().lock();"] {
        assert_eq!(caught("crates/tollgate/src/main.rs", line), 1);
        assert_eq!(caught("crates/tollgate/src/cli/terminal.rs", line), 0);
    }
}
