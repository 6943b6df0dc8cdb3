//! Checks the layout inside each crate: folders are layers, and `src/` has few entries at its top.
//!
//! The scanner reads every `crate::` and `super::` path in product code and finds the layer that
//! it leads to. A path through a re-export in `lib.rs` counts as a path to the module
//! that the re-export names. `arrows.rs` does the same job for dependencies between crates.

#![allow(
    clippy::unwrap_used,
    reason = "a test that cannot go on fails by panicking"
)]

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use crate::bans::{product_code, sources};

/// The top-level modules of each layered crate, lowest first. A module may import only from itself
/// and from the modules before it.
const LAYERS: &[(&str, &[&str])] = &[
    (
        "core",
        &[
            "planted", "base", "model", "protocol", "catalog", "ledger", "quota", "shares",
            "cluster", "backtest",
        ],
    ),
    (
        "edge",
        &[
            "base",
            "api",
            "cells",
            "principal",
            "cache",
            "driver",
            "shell",
            "handle",
            "simulation",
        ],
    ),
    (
        "node-core",
        &["raft", "view", "output", "issuing", "service", "cluster"],
    ),
    (
        "node",
        &[
            "base",
            "raft_types",
            "storage",
            "machine",
            "raft",
            "issuer",
            "service",
            "cluster",
            "billing",
            "delivery",
            "config",
            "admin",
            "server",
        ],
    ),
];

/// The layers inside `core/src/ledger`, lowest first. `Ledger` itself is above all of them.
const LEDGER_LAYERS: &[&str] = &["tables", "accounts", "billing", "admin"];

/// The modules that implement `Ledger` beside `ledger/mod.rs`.
const LEDGER_TOP: &[&str] = &["mod.rs", "records.rs", "incarnation.rs"];

/// The most files and directories that a crate may have directly in `src/`.
const TOP_ENTRIES_MAX: usize = 14;

fn crates_directory() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name("crates")
}

/// A word, `::` or another single character of product code.
pub(crate) struct Token<'a> {
    pub(crate) text: &'a str,
    pub(crate) line: usize,
}

fn is_word(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

fn tokens(source: &str) -> Vec<Token<'_>> {
    tokens_of(product_code(source))
}

/// Splits numbered lines of code into tokens.
pub(crate) fn tokens_of<'a>(lines: impl IntoIterator<Item = (usize, &'a str)>) -> Vec<Token<'a>> {
    let mut tokens = Vec::new();
    for (line, code) in lines {
        let mut rest = code.trim_start();
        while let Some(first) = rest.chars().next() {
            let length = if is_word(first) {
                rest.find(|c| !is_word(c)).unwrap_or(rest.len())
            } else if rest.starts_with("::") {
                2
            } else {
                first.len_utf8()
            };
            let (text, after) = rest.split_at(length);
            tokens.push(Token { text, line });
            rest = after.trim_start();
        }
    }
    tokens
}

/// One path of a `use` tree or an expression.
pub(crate) struct Import<'a> {
    pub(crate) segments: Vec<&'a str>,
    /// The name that the path is imported as.
    pub(crate) name: &'a str,
    pub(crate) line: usize,
}

/// Reads the path at the start of `tokens` and adds it to `found`. A group such as `a::{b, c::d}`
/// adds one path for each member. Returns the tokens that follow.
pub(crate) fn read_paths<'a, 't>(
    mut tokens: &'t [Token<'a>],
    mut segments: Vec<&'a str>,
    found: &mut Vec<Import<'a>>,
) -> &'t [Token<'a>] {
    let starts_with =
        |tokens: &[Token<'_>], text: &str| tokens.first().is_some_and(|token| token.text == text);
    while let [token, rest @ ..] = tokens {
        tokens = rest;
        if token.text == "{" {
            while !tokens.is_empty() && !starts_with(tokens, "}") {
                tokens = read_paths(tokens, segments.clone(), found);
                if starts_with(tokens, ",") {
                    tokens = &tokens[1..];
                }
            }
            return tokens.get(1..).unwrap_or_default();
        }
        if token.text != "self" {
            segments.push(token.text);
        }
        if starts_with(tokens, "::") {
            tokens = &tokens[1..];
            continue;
        }
        let mut name = segments.last().copied().unwrap_or_default();
        if let [keyword, alias, rest @ ..] = tokens
            && keyword.text == "as"
        {
            (name, tokens) = (alias.text, rest);
        }
        let line = token.line;
        found.push(Import {
            segments,
            name,
            line,
        });
        break;
    }
    tokens
}

/// Maps each name that `lib.rs` imports to the first segment of its path.
fn root_imports(lib: &str) -> BTreeMap<&str, &str> {
    let tokens = tokens(lib);
    let mut found = Vec::new();
    for (at, token) in tokens.iter().enumerate() {
        if token.text == "use" {
            read_paths(&tokens[at + 1..], Vec::new(), &mut found);
        }
    }
    let first_segments = found.iter().filter_map(|import| {
        let first = import
            .segments
            .iter()
            .find(|segment| **segment != "crate")?;
        Some((import.name, *first))
    });
    first_segments.collect()
}

/// The module path of a file whose name is relative to `src/`.
pub(crate) fn module_of(file: &str) -> Vec<&str> {
    let module = file.trim_end_matches(".rs").trim_end_matches("/mod");
    module.split('/').collect()
}

/// Every `crate::` or `super::` path in a file, from the crate root on, with its line. `module` is
/// the file's own module path.
pub(crate) fn imported_paths<'a>(
    module: &[&'a str],
    source: &'a str,
) -> Vec<(Vec<&'a str>, usize)> {
    let tokens = tokens(source);
    let mut module = module.to_vec();
    // For each open brace, whether it began an inline module, which `super` is then relative to.
    let mut braces = Vec::new();
    let mut paths = Vec::new();
    let mut rest = &tokens[..];
    while let [token, after @ ..] = rest {
        match (token.text, after) {
            ("crate" | "super", [next, ..]) if next.text == "::" => {
                let mut found = Vec::new();
                rest = read_paths(rest, Vec::new(), &mut found);
                for import in found {
                    let mut path = module.clone();
                    for segment in import.segments {
                        match segment {
                            "crate" => path.clear(),
                            "super" => path.truncate(path.len().saturating_sub(1)),
                            name => path.push(name),
                        }
                    }
                    paths.push((path, import.line));
                }
                continue;
            }
            // The path in `pub(in crate::a)` imports nothing.
            ("(", [keyword, _, inside @ ..]) if keyword.text == "in" => {
                rest = inside;
                continue;
            }
            ("mod", [name, brace, inside @ ..]) if brace.text == "{" => {
                module.push(name.text);
                braces.push(true);
                rest = inside;
                continue;
            }
            ("{", _) => braces.push(false),
            ("}", _) => {
                let ends_module = braces.pop() == Some(true);
                module.truncate(module.len() - usize::from(ends_module));
            }
            _ => {}
        }
        rest = after;
    }
    paths
}

/// Describes every import in one file that breaks the layer order. `file` is relative to `src/`.
fn violations(layers: &[&str], lib: &str, file: &str, source: &str) -> Vec<String> {
    let module = module_of(file);
    let rank = |name: &str| layers.iter().position(|layer| *layer == name);
    let own = module[0];
    let Some(own_rank) = rank(own) else {
        return vec![format!("{file}: `{own}` is not in the table of layers")];
    };
    let re_exports = root_imports(lib);
    let mut wrong = Vec::new();
    for (path, line) in imported_paths(&module, source) {
        let root = path.first().copied().unwrap_or("crate");
        let target = match re_exports.get(root) {
            Some(layer) if rank(root).is_none() && root != "*" => layer,
            _ => root,
        };
        match rank(target) {
            Some(rank) if rank <= own_rank => {}
            Some(_) => wrong.push(format!(
                "{file}:{line}: `{own}` imports from `{target}`, a higher layer"
            )),
            None => wrong.push(format!(
                "{file}:{line}: `{root}` is in no layer: import it from the module that defines it"
            )),
        }
    }
    wrong
}

#[test]
fn no_module_imports_from_a_higher_layer() {
    let mut wrong = Vec::new();
    for (name, layers) in LAYERS {
        let src = crates_directory().join(name).join("src");
        let lib = fs::read_to_string(src.join("lib.rs")).unwrap();
        let mut files = Vec::new();
        sources(&src, &mut files);
        files.sort();
        let mut unused: BTreeSet<&str> = layers.iter().copied().collect();
        for path in files {
            let file = path.strip_prefix(&src).unwrap().to_str().unwrap();
            let file = file.replace('\\', "/");
            let mut segments = file.trim_end_matches(".rs").split('/');
            unused.remove(segments.clone().next().unwrap());
            if file == "lib.rs" || segments.any(|segment| segment == "tests") {
                continue;
            }
            let source = fs::read_to_string(&path).unwrap();
            let found = violations(layers, &lib, &file, &source);
            wrong.extend(found.iter().map(|line| format!("crates/{name}/src/{line}")));
        }
        for layer in unused {
            wrong.push(format!("crates/{name}/src has no layer `{layer}`"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Describes where a file of the ledger reaches above its layer. `file` is relative to `src/`.
///
/// Each layer is a type, so the compiler keeps a method from calling one of a higher layer. That
/// holds only while no file adds methods to the type of another layer, which is checked too.
fn ledger_violations(file: &str, source: &str) -> Vec<String> {
    let module = module_of(file);
    let rank = |name: Option<&&str>| LEDGER_LAYERS.iter().position(|layer| Some(layer) == name);
    let own_rank = rank(module.get(1));
    let mut wrong = Vec::new();
    if let Some(own_rank) = own_rank {
        for (path, line) in imported_paths(&module, source) {
            let is_lower = rank(path.get(1)).is_some_and(|rank| rank <= own_rank);
            if path.first() == Some(&"ledger") && !is_lower {
                let path = path.join("::");
                wrong.push(format!("{file}:{line}: `{path}` is above this layer"));
            }
        }
    } else if !LEDGER_TOP.iter().any(|top| file == format!("ledger/{top}")) {
        wrong.push(format!("{file}: it is in none of the ledger's layers"));
    }
    let types = [
        "TableLayer",
        "AccountLayer",
        "BillingLayer",
        "AdminLayer",
        "Ledger",
    ];
    let own_type = types[own_rank.unwrap_or(LEDGER_LAYERS.len())];
    for (line, code) in product_code(source) {
        let Some(header) = code.strip_prefix("impl") else {
            continue;
        };
        let mut words = header.split(|c| !is_word(c));
        if let Some(other) = words.find(|word| types.contains(word) && *word != own_type) {
            wrong.push(format!(
                "{file}:{line}: only its own layer may implement `{other}`"
            ));
        }
    }
    wrong
}

#[test]
fn no_layer_of_the_ledger_reaches_a_higher_one() {
    let src = crates_directory().join("core/src");
    let mut files = Vec::new();
    sources(&src.join("ledger"), &mut files);
    files.sort();
    let mut wrong = Vec::new();
    for path in files {
        let file = path.strip_prefix(&src).unwrap().to_str().unwrap();
        let source = fs::read_to_string(&path).unwrap();
        wrong.extend(ledger_violations(&file.replace('\\', "/"), &source));
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn the_ledger_scanner_catches_upward_imports_and_foreign_methods() {
    for (file, source, expected) in [
        ("ledger/tables/a.rs", "use crate::ledger::billing::Head;", 1),
        ("ledger/accounts/mod.rs", "use super::{admin, tables};", 1),
        ("ledger/billing/a.rs", "use crate::ledger::Ledger;", 1),
        ("ledger/admin/a.rs", "use super::super::records::Record;", 1),
        ("ledger/admin/a.rs", "impl TableLayer {}", 1),
        (
            "ledger/records.rs",
            "impl super::accounts::AccountLayer {}",
            1,
        ),
        ("ledger/other.rs", "", 1),
        // Allowed.
        (
            "ledger/billing/a.rs",
            "use crate::{base::A, ledger::tables::B};",
            0,
        ),
        ("ledger/billing/a.rs", "impl BillingLayer {}", 0),
        ("ledger/tables/a.rs", "pub(in crate::ledger) fn f() {}", 0),
        (
            "ledger/records.rs",
            "use super::admin::A;\nimpl Ledger {}",
            0,
        ),
    ] {
        let found = ledger_violations(file, source);
        assert_eq!(found.len(), expected, "{file}: {source}");
    }
}

#[test]
fn every_crate_has_few_entries_at_the_top_of_src() {
    let mut wrong = Vec::new();
    for entry in fs::read_dir(crates_directory()).unwrap() {
        let directory = entry.unwrap().path();
        if !directory.is_dir() {
            continue;
        }
        let src = directory.join("src");
        let count = fs::read_dir(&src).unwrap().count();
        if count > TOP_ENTRIES_MAX {
            wrong.push(format!(
                "{} has {count} entries, the maximum is {TOP_ENTRIES_MAX}: group them in folders",
                src.display()
            ));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn the_scanner_catches_upward_imports_and_nothing_else() {
    let lib = "mod high;\nmod low;\npub use high::{Top, inner::{self, Deep as Alias}};\n\
               pub use crate::low::Bottom;\npub struct AtRoot;\n";
    let scan = |file: &str, source: &str| violations(&["low", "high"], lib, file, source);
    assert_eq!(
        scan("low/a.rs", "use crate::{\n    low::B,\n    high::Top,\n};"),
        ["low/a.rs:3: `low` imports from `high`, a higher layer"]
    );
    for (file, source, expected) in [
        ("low/a.rs", "use crate::high::Top;", 1),
        ("low/a.rs", "pub use crate::high;", 1),
        ("low/a.rs", "fn f() { crate::high::g::<u8>(); }", 1),
        ("low/a.rs", "use crate::{low::{a, b}, high::{c, d}};", 2),
        ("low/a.rs", "use super::super::high::Top;", 1),
        ("low/mod.rs", "use super::high::Top;", 1),
        ("low.rs", "mod inline {}\nuse super::{high, low};", 1),
        // Through the crate root.
        ("low/a.rs", "use crate::{Alias, Bottom, Top};", 2),
        ("low/a.rs", "use crate::inner::Deep;", 1),
        ("low/a.rs", "use crate::AtRoot;", 1),
        ("low/a.rs", "use crate::*;", 1),
        ("low/a.rs", "use crate::{self as root};", 1),
        ("other.rs", "", 1),
        // Allowed.
        ("high/a.rs", "use crate::{Top, low::B};", 0),
        ("low/a.rs", "use super::high;", 0),
        ("low.rs", "mod inline { use super::high; }", 0),
        ("low/a.rs", "pub(crate) fn f() {} // crate::high::Top", 0),
        ("low/a.rs", "/// See [`crate::high`].", 0),
        (
            "low/a.rs",
            "#[cfg(test)]\nmod tests {\n    use crate::high;\n}",
            0,
        ),
    ] {
        assert_eq!(scan(file, source).len(), expected, "{file}: {source}");
    }
}
