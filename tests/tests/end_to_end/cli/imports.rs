//! Tests which key files and API descriptions the import commands read, and which they refuse.

use crate::process::{Exit, Said, run, run_with_input};
use std::fs;

/// `key import` reads the whole file before it looks for a cluster, so this means that it is valid.
const ACCEPTED: &str = "no cluster was specified";

fn import_keys(file: &str, options: &[&str]) -> Said {
    let dir = tempfile::tempdir().unwrap();
    let words = [&["key", "import", "-", "--dry-run"], options].concat();
    run_with_input(dir.path(), &words, file.as_bytes())
}

#[test]
fn placeholders_and_masked_keys_are_refused_with_their_lines() {
    let file =
        "license,key\na,NULL\na,#N/A\na,\\N\na,-\na,sk_live_****abcd\na,'00123456789012345678\n";
    let lines = [2, 3, 4, 5, 6, 7].map(|line| format!("line {line}: key: "));
    let lines = lines.each_ref().map(String::as_str);
    import_keys(file, &[]).fails(Exit::Usage, &lines);
    import_keys(file, &["--allow-short-keys"]).fails(Exit::Usage, &lines);
}

#[test]
fn a_very_short_key_needs_a_flag() {
    let file = "license,key\na,k3y\n";
    import_keys(file, &[]).fails(Exit::Usage, &["line 2: key: ", "--allow-short-keys"]);
    import_keys(file, &["--allow-short-keys"]).fails(Exit::Usage, &[ACCEPTED]);
}

#[test]
fn a_file_that_ends_inside_quotes_is_refused() {
    let said = import_keys("license,key\nacme,\"abcdefghijklmnopqrstu", &[]);
    said.fails(Exit::Usage, &["line 2: ", "cut short"]);
}

#[test]
fn exports_of_other_systems_are_read_and_what_was_assumed_is_said() {
    let file = "Keys of March\n\nLicense ID,API Key,Created By,Enabled,Expires At\n\
                a,sk_0123456789abcdef,ann,TRUE,1/2/2027 18:00\n";
    import_keys(file, &[]).fails(Exit::Usage, &["line 4: expires: ", "--date-order"]);
    let told = [ACCEPTED, "above the header", "Created By", "UTC"];
    import_keys(file, &["--date-order", "dmy"]).fails(Exit::Usage, &told);

    let file = r#"[{"license": "a", "sha256": "n4bQgYhMfWWaL+qgxVrQFaO/TxsrC4Is0V1sFbDwCgk="}]"#;
    import_keys(file, &[]).fails(Exit::Usage, &[ACCEPTED]);
}

#[test]
fn a_swagger_document_is_imported_with_its_base_path_and_scopes() {
    let dir = tempfile::tempdir().unwrap();
    let document = r#"{"swagger": "2.0", "host": "example.com", "basePath": "/api", "paths":
        {"/parcels/{id}": {"get": {"operationId": "getParcel", "security": [{"oauth": ["read"]}]}}}}"#;
    fs::write(dir.path().join("api.json"), document).unwrap();
    let route = |options: &[&str]| {
        let words = [&["import", "openapi", "api.json", "--output=json"], options].concat();
        run(dir.path(), &words, &[]).json(Exit::Ok)["route"][0].take()
    };
    assert_eq!(route(&[])["match"], "GET /api/parcels/{id}");
    assert_eq!(route(&[])["scopes"][0], "read");
    assert_eq!(route(&["--base-path", "/"])["match"], "GET /parcels/{id}");
}
