//! Runs the readers of key files, OpenAPI documents and catalogs under a cap on memory.
//!
//! Whatever a file holds, the command must end with one of its own exit codes. The caps are far
//! below the 2 GiB that the manual promises, so that small files can show a reader without a bound.

use crate::process::PROGRAM;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::{Config, RngSeed};
use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

const CAP_KIB: u32 = 512 * 1024;

const KEYS: &str = "key import --dry-run";
const OPENAPI: &str = "import openapi";
const APPLY: &str = "apply --dry-run -f";

/// Runs a command on a file under the cap, and returns its messages.
fn capped(command: &str, file: &Path) -> String {
    let output = Command::new("/bin/sh")
        .arg("-c")
        .arg(format!(
            "ulimit -v {CAP_KIB} && exec \"$0\" {command} \"$1\""
        ))
        .args([Path::new(PROGRAM), file])
        .current_dir(file.parent().unwrap())
        .env_clear()
        // Each thread reserves address space, so their number must not depend on the machine.
        .envs([("TOKIO_WORKER_THREADS", "1"), ("MALLOC_ARENA_MAX", "1")])
        .output()
        .unwrap();
    let said = String::from_utf8(output.stderr).unwrap();
    let status = output.status;
    assert!(matches!(status.code(), Some(0 | 2)), "{status}: {said}");
    let is_raw = |c: char| c.is_control() && !"\n\r\t".contains(c);
    assert!(!said.contains(is_raw), "{said:?}");
    said
}

fn read(command: &str, name: &str, file: impl AsRef<[u8]>) -> String {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join(name), file).unwrap();
    capped(command, &dir.path().join(name))
}

#[track_caller]
fn refused(command: &str, name: &str, file: String, why: &str) {
    let said = read(command, name, file);
    assert!(said.contains(why), "expected `{why}` in: {said}");
}

#[test]
fn yaml_keys_that_are_mappings_are_refused() {
    let file = format!("x: {}a: b{}}}", "{".repeat(41), "}: c".repeat(40));
    refused(OPENAPI, "a.yaml", file, "line 1: a key must be a string");
}

#[test]
fn a_document_with_millions_of_mappings_is_refused() {
    let file = format!("{{\"x\": [{}0]}}", "{\"a\":0},".repeat(1_100_000));
    refused(
        OPENAPI,
        "a.json",
        file,
        "more than 1000000 mappings and lists",
    );
}

#[test]
fn a_huge_yaml_list_in_brackets_is_refused() {
    let file = format!("- [{}]", "a,".repeat(5_000_000));
    refused(OPENAPI, "a.yaml", file, "in brackets");
}

#[test]
fn what_every_operation_inherits_is_bounded() {
    let paths: String = (0..9000)
        .map(|n| format!("  /p{n}: {{get: {{}}}}\n"))
        .collect();
    let scope = "s".repeat(100_000);
    let file = format!("openapi: 3.0.0\nsecurity: [{{o: [{scope}]}}]\npaths:\n{paths}");
    refused(OPENAPI, "a.yaml", file, "too many scopes");
}

#[test]
fn a_row_of_millions_of_cells_is_refused() {
    let file = format!("license,key\n{}", ",".repeat(40_000_000));
    refused(KEYS, "a.csv", file, "line 2: the row has more than");
}

#[test]
fn a_huge_entry_of_a_catalog_is_refused() {
    let file = format!("customer = [{}]", "{a=0},".repeat(1_000_000));
    refused(APPLY, "a.toml", file, "line 1: this table or array");
    let list = "{\"a\":0},".repeat(1_000_000);
    let file = format!("{{\"customer\": [\n{{\"name\": [{list}0]}}]}}");
    refused(APPLY, "a.json", file, "line 2: this entry has more than");
}

#[test]
fn a_catalog_that_does_not_fit_into_memory_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("a.toml");
    File::create(&path).unwrap().set_len(3 << 30).unwrap();
    let said = capped(APPLY, &path);
    assert!(said.contains("memory") && said.contains("Split"), "{said}");
}

/// Valid files, each with its command and its name.
const SAMPLES: [(&str, &str, &str); 6] = [
    (
        KEYS,
        "a.csv",
        "license,key,name,expires\na,sk_0123456789abcdef,\"x, y\",31/12/2027\n",
    ),
    (
        KEYS,
        "a.json",
        r#"{"items": [{"license": "a", "key": "sk_0123456789abcdef", "scopes": ["r"]}]}"#,
    ),
    (
        OPENAPI,
        "a.yaml",
        "openapi: 3.1.0\nservers: [{url: /v1}]\nx: &a {security: [{o: [r]}]}\npaths:\n  \
         /a/{id}:\n    get: *a\n  /b: {$ref: '#/paths/~1a~1{id}'}\n",
    ),
    (
        OPENAPI,
        "a.json",
        r#"{"swagger": "2.0", "basePath": "/v1", "paths": {"/a": {"get": {"security": [{"o": ["r"]}]}}}}"#,
    ),
    (
        APPLY,
        "a.toml",
        "[[plan]]\nid = \"p\"\nfeatures = { a = 1 }\n[[plan.limit]]\nname = \"l\"\nquota = 1\n\
         window = \"day\"\n[[customer]]\nid = \"c\"\n",
    ),
    (
        APPLY,
        "a.json",
        r#"{"plan": [{"id": "p", "features": {"a": 1}}], "customer": [{"id": "c"}]}"#,
    ),
];

/// Pieces of syntax that make a parser nest, repeat or refer to something.
const FRAGMENTS: [&str; 16] = [
    ",", "\"", "\n", "[", "{", "{\"a\":", "{},", "0,", "a.", "- ", "? ", "*a,", "&a ", "[[a]]\n",
    "\u{1b}", "\0",
];

fn check_damaged(samples: &[(&str, &str, &str)], damage: &[(Index, usize, &str, usize)]) {
    for (command, name, sample) in samples {
        let mut file = sample.as_bytes().to_vec();
        for (at, removed, fragment, bytes) in damage {
            let at = at.index(sample.len()).min(file.len());
            let rest = file.split_off(file.len().min(at + removed));
            file.truncate(at);
            file.extend_from_slice(fragment.repeat(bytes / fragment.len()).as_bytes());
            file.extend_from_slice(&rest);
        }
        read(command, name, file);
    }
}

/// Edits of a file: where, how many bytes are removed, and how many bytes of a fragment replace them.
fn damage() -> impl Strategy<Value = Vec<(Index, usize, &'static str, usize)>> {
    // The last size makes a catalog too large for one request, so that it is read in pieces.
    let bytes = select(&[0, 6, 6, 300, 300, 50_000, 1_100_000][..]);
    let edit = (any::<Index>(), 0..8_usize, select(&FRAGMENTS[..]), bytes);
    prop::collection::vec(edit, 1..3)
}

proptest! {
    #![proptest_config(Config {
        rng_seed: RngSeed::Fixed(40),
        failure_persistence: None,
        max_shrink_iters: 32,
        ..Config::with_cases(24)
    })]

    #[test]
    fn no_damaged_key_file_aborts_the_command(damage in damage()) {
        check_damaged(&SAMPLES[..2], &damage);
    }

    #[test]
    fn no_damaged_openapi_document_aborts_the_command(damage in damage()) {
        check_damaged(&SAMPLES[2..4], &damage);
    }

    #[test]
    fn no_damaged_catalog_aborts_the_command(damage in damage()) {
        check_damaged(&SAMPLES[4..], &damage);
    }
}

#[test]
fn the_undamaged_samples_are_read_under_the_cap() {
    for (command, name, sample) in SAMPLES {
        let said = read(command, name, sample);
        let is_read = said.is_empty() || said.contains("no cluster was specified");
        assert!(is_read, "{command} {name}: {said}");
    }
}
