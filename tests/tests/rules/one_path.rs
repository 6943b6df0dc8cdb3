//! Checks that the workspace imports each item of `core` and `node` by one path.
//!
//! These crates keep some second paths for released programs: the short paths in their `lib.rs`, and
//! the re-exports of `core` from one of its layers to another. The workspace itself uses none of them.

#![allow(
    clippy::unwrap_used,
    reason = "a test that cannot go on fails by panicking"
)]

use std::fs;
use std::path::Path;

use crate::bans::{product_code, sources, without_comment};
use crate::layers::{imported_paths, module_of, read_paths, tokens_of};

/// The directories of the crates with second paths.
const CRATES: &[&str] = &["core", "node"];

/// The programs that are written against old releases, and tests with such code as sample text.
const EXEMPT: &[&str] = &[
    "tests/programs/",
    "tests/tests/rules/one_path.rs",
    "tests/tests/rules/supported_api.rs",
];

/// The crate's directory and the rest of the name, if a file is in the `src/` of one of [`CRATES`].
fn in_crate(file: &str) -> Option<(&str, &str)> {
    let (name, file) = file.strip_prefix("crates/")?.split_once("/src/")?;
    CRATES.contains(&name).then_some((name, file))
}

/// The second paths that a file declares, such as `tollgate_core::ids`.
fn second_paths(file: &str, source: &str) -> Vec<String> {
    let Some((name, file)) = in_crate(file) else {
        return Vec::new();
    };
    let tokens = tokens_of(product_code(source));
    let mut imports = Vec::new();
    for (at, pair) in tokens.windows(2).enumerate() {
        if pair[0].text == "pub" && pair[1].text == "use" {
            read_paths(&tokens[at + 2..], Vec::new(), &mut imports);
        }
    }
    let mut module = format!("tollgate_{name}");
    if file != "lib.rs" {
        // Any other re-export gives an item of a private module its only public path.
        imports.retain(|import| name == "core" && import.segments[0] == "crate");
        module = format!("{module}::{}", module_of(file).join("::"));
    }
    let paths = imports
        .iter()
        .map(|import| format!("{module}::{}", import.name));
    paths.collect()
}

/// Describes every use of one of the `second` paths in a file.
fn uses(second: &[String], file: &str, source: &str) -> Vec<String> {
    let tokens = tokens_of((1..).zip(source.lines().map(without_comment)));
    let mut imports = Vec::new();
    for (at, token) in tokens.iter().enumerate() {
        if token.text.starts_with("tollgate_") {
            read_paths(&tokens[at..], Vec::new(), &mut imports);
        }
    }
    let mut paths: Vec<_> = (imports.iter())
        .map(|import| (import.segments.join("::"), import.line))
        .collect();
    if let Some((name, file)) = in_crate(file) {
        for (path, line) in imported_paths(&module_of(file), source) {
            paths.push((format!("tollgate_{name}::{}", path.join("::")), line));
        }
    }
    let mut wrong = Vec::new();
    for (path, line) in paths {
        let path = format!("{path}::");
        let mut found = second.iter();
        if let Some(second) = found.find(|second| path.starts_with(&format!("{second}::"))) {
            wrong.push(format!(
                "{file}:{line}: `{second}` is a re-export: use the path of the definition"
            ));
        }
    }
    wrong
}

#[test]
fn the_workspace_uses_no_second_path() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let mut paths = Vec::new();
    for directory in ["benches", "crates", "jepsen", "tests"] {
        sources(&root.join(directory), &mut paths);
    }
    paths.sort();
    let read = |path: &Path| {
        let file = path.strip_prefix(root).unwrap().to_str().unwrap();
        (file.replace('\\', "/"), fs::read_to_string(path).unwrap())
    };
    let files: Vec<_> = paths.iter().map(|path| read(path)).collect();
    let second: Vec<String> = (files.iter())
        .flat_map(|(file, source)| second_paths(file, source))
        .collect();
    for known in ["tollgate_core::ids", "tollgate_core::catalog::Allowance"] {
        assert!(second.iter().any(|path| path == known), "{known}");
    }
    let wrong: Vec<String> = (files.iter())
        .filter(|(file, _)| !EXEMPT.iter().any(|exempt| file.starts_with(exempt)))
        .flat_map(|(file, source)| uses(&second, file, source))
        .collect();
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn the_scanner_catches_second_paths_and_nothing_else() {
    let mut second = second_paths("crates/core/src/lib.rs", "pub use base::{ids, time};");
    let catalog = "pub use crate::model::Quota;\npub use private::Only;";
    second.extend(second_paths("crates/core/src/catalog/mod.rs", catalog));
    for (file, source, expected) in [
        ("a.rs", "use tollgate_core::ids::Slot;", 1),
        ("a.rs", "use tollgate_core::{base::ids, time};", 1),
        ("a.rs", "fn f() { tollgate_core::time::now(); }", 1),
        ("a.rs", "use tollgate_core::catalog::{Only, Quota};", 1),
        (
            "a.rs",
            "#[cfg(test)]\nmod tests {\n    use tollgate_core::ids;\n}",
            1,
        ),
        ("crates/core/src/a.rs", "use crate::ids::Slot;", 1),
        ("crates/core/src/catalog/a.rs", "use super::Quota;", 1),
        // Allowed.
        (
            "a.rs",
            "use tollgate_core::{base::ids::Slot, model::Quota};",
            0,
        ),
        ("a.rs", "use tollgate_core::catalog::QuotaTerms;", 0),
        ("a.rs", "use crate::ids; // tollgate_core::ids", 0),
    ] {
        assert_eq!(
            uses(&second, file, source).len(),
            expected,
            "{file}: {source}"
        );
    }
}
