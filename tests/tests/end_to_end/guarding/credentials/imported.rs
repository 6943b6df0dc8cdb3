//! Keys of another system, and the key commands that take a whole key.

use crate::guarding::client::Connection;
use crate::guarding::setup::Setup;
use crate::process::{Exit, Said, run_with_input, until};
use crate::repeats::when_available;
use serde_json::{Value, json};
use tollgate_core::base::hex;
use tollgate_core::model::identity::Lookup;

const CATALOG: &str = r#"
[[plan]]
id = "pro"
scopes = ["read", "write"]
[[plan.limit]]
name = "each"
per = "key"
quota = 1000
window = "open"
[[customer]]
id = "acme"
[[customer]]
id = "globex"
[[license]]
id = "acme-pro"
customer = "acme"
plan = "pro"
[[license]]
id = "globex-pro"
customer = "globex"
plan = "pro"
"#;

/// Runs `tollgate key …` with a reason, JSON output and this on its standard input.
fn key(setup: &Setup, words: &[&str], input: &str) -> Said {
    let words = [&["key"], words, &["--reason", "a test", "--output", "json"]].concat();
    run_with_input(setup.dir(), &words, input.as_bytes())
}

fn import(setup: &Setup, file: &str) -> Said {
    key(setup, &["import", "-"], file)
}

fn check(connection: &mut Connection, credential: &str) -> Value {
    let body = json!({ "credential": credential }).to_string();
    let length = body.len();
    connection.write(&format!(
        "POST /v1/check HTTP/1.1\r\nhost: x\r\ncontent-type: application/json\r\n\
         content-length: {length}\r\n\r\n{body}"
    ));
    connection.response().json()
}

/// Waits until a key is refused for this reason, or allowed if it is `ok`.
fn answer(setup: &Setup, credential: &str, reason: &str) -> Value {
    let mut connection = Connection::open(setup.second_http);
    until(reason, || {
        Some(check(&mut connection, credential)).filter(|answer| answer["reason"] == reason)
    })
}

fn listed(setup: &Setup, name: &str) -> Value {
    let keys = setup.admin(&["key", "list"]);
    let mut keys = keys.as_array().unwrap().iter();
    keys.find(|key| key["name"] == name).unwrap().clone()
}

fn sha256(key: &str) -> String {
    hex::encode(&Lookup::imported(key).to_fields().1)
}

#[track_caller]
fn hides(said: &Said, secret: &str) {
    assert!(!said.to_string().contains(secret), "{said}");
}

#[test]
fn imported_keys_work_and_a_repeated_import_revives_nothing() {
    let setup = Setup::with_catalog(CATALOG);
    // The last key has the form of a public id.
    let [shop, hashed, old, short] = [
        "sk_live_shop/1+2=",
        "by-its-hash-only",
        "sk_old_0123456789",
        "00abcdef0123",
    ];
    let file = format!(
        "\u{feff}License;Key;SHA256;Name;Scopes;Expires\r\nacme-pro; {shop} ;;shop;read;\r\n;;;;;\r\n\
         globex-pro;;{};hashed;;\r\nacme-pro;{old};;old;;2020-01-01\r\nacme-pro;{short};;short\r\n",
        sha256(hashed).to_uppercase()
    );
    let tried = key(&setup, &["import", "-", "--dry-run"], &file).json(Exit::Ok);
    assert_eq!(
        (&tried["imported"], &tried["dry_run"]),
        (&json!(4), &json!(true))
    );
    answer(&setup, shop, "credential_invalid");

    assert_eq!(import(&setup, &file).json(Exit::Ok)["imported"], 4);
    assert_eq!(answer(&setup, shop, "ok")["license"], "acme-pro");
    assert_eq!(answer(&setup, hashed, "ok")["license"], "globex-pro");
    answer(&setup, old, "credential_expired");
    answer(&setup, "sk_live_other", "credential_invalid");
    let row = listed(&setup, "shop");
    assert_eq!(
        (&row["kind"], &row["terms"]["scopes"]),
        (&json!("imported"), &json!(["read"]))
    );
    until("the usage", || {
        (setup.billed("globex-pro") > 0).then_some(())
    });

    let revoked = key(&setup, &["revoke", short], "");
    hides(&revoked, short);
    assert_eq!(revoked.json(Exit::Ok)["key"], listed(&setup, "short")["id"]);
    answer(&setup, short, "credential_revoked");

    let rotated = key(&setup, &["rotate", "-", "--overlap", "1h"], shop).json(Exit::Ok);
    let successor = rotated["credential"].as_str().unwrap();
    assert_eq!(rotated["key"], row["id"]);
    answer(&setup, successor, "ok");
    answer(&setup, shop, "ok");
    key(&setup, &["rotate", hashed, "--overlap", "0"], "").json(Exit::Ok);
    answer(&setup, hashed, "credential_revoked");

    let revision = setup.admin(&["export"]);
    let audit = setup.admin(&["audit", "list", "--limit", "100"]);
    let again = import(&setup, &file).json(Exit::Ok);
    assert_eq!(
        (&again["imported"], &again["unchanged"]),
        (&json!(0), &json!(4))
    );
    assert_eq!(setup.admin(&["audit", "list", "--limit", "100"]), audit);
    answer(&setup, short, "credential_revoked");
    answer(&setup, hashed, "credential_revoked");

    let log = setup.cluster.as_ref().unwrap().said();
    let shown = format!("{revision}{audit}{}{log}", setup.admin(&["key", "list"]));
    for secret in [shop, hashed, old, short] {
        assert!(
            !shown.contains(secret) && !shown.contains(&sha256(secret)),
            "{shown}"
        );
    }
}

#[test]
fn a_file_with_a_mistake_imports_nothing_and_shows_no_key() {
    let setup = Setup::with_catalog(CATALOG);
    import(&setup, "license,key\nacme-pro,SECRET-taken\n").json(Exit::Ok);
    let before = setup.admin(&["key", "list"]);
    // The mistakes that only a node can find come after a whole batch of good keys.
    let good: String = (0..1000)
        .map(|n| format!("acme-pro,SECRET-{n:08}\n"))
        .collect();
    let file = format!(
        "license,key,scopes\n{good}SECRET-swapped,enterprise-plus\nglobex-pro,SECRET-taken\n\
         acme-pro,SECRET-newest,SECRET-scope\n"
    );
    let said = import(&setup, &file);
    let words = [
        "line 1002: license: found an unknown license",
        "line 1003: license: found another license than this key has, expected acme-pro",
        "line 1004: scopes",
    ];
    said.fails(Exit::Usage, &words);
    hides(&said, "SECRET");

    let said = import(&setup, &good);
    said.fails(Exit::Usage, &["line 1: expected the names of the columns"]);
    hides(&said, "SECRET");
    assert_eq!(setup.admin(&["key", "list"]), before);
}

#[test]
fn a_leaked_key_is_suspended_resumed_and_revoked_without_being_shown() {
    let setup = Setup::with_catalog(CATALOG);
    let (id, leaked) = setup.key("acme-pro");
    let secret = &leaked[20..52];
    answer(&setup, &leaked, "ok");
    let steps = [
        ("suspend", &*id, "credential_revoked"),
        ("resume", &*leaked, "ok"),
        ("revoke", "-", "credential_revoked"),
    ];
    for (action, argument, reason) in steps {
        let said = key(&setup, &[action, argument], &format!("{leaked}\r\n"));
        hides(&said, secret);
        let done = said.json(Exit::Ok);
        assert_eq!((&done["key"], &done["changed"]), (&json!(id), &json!(1)));
        answer(&setup, &leaked, reason);
    }
    let unknown = format!("-{secret}");
    let mistakes = [
        (["resume", &*leaked], Exit::Usage, "a revoked key"),
        (["revoke", &leaked[..55]], Exit::Usage, "copy the whole key"),
        (["rotate", &*unknown], Exit::NotFound, "not shown"),
        (["import", &*leaked], Exit::Usage, "cannot read"),
    ];
    for (words, exit, hint) in mistakes {
        let said = key(&setup, &words, "");
        said.fails(exit, &[hint]);
        hides(&said, secret);
    }
    let said = key(&setup, &["revoke", "Bearer", &leaked], "");
    said.fails(Exit::Usage, &["unexpected argument"]);
    hides(&said, secret);
    let words = ["key", "revoke", &leaked, "--reason", &leaked];
    let said = run_with_input(setup.dir(), &words, b"");
    said.fails(Exit::Usage, &["--reason contains the key"]);
    hides(&said, secret);
}

/// By default this presents a sample of the keys. With `TOLLGATE_TEST_KEYS=100000` it imports that
/// many and presents every one, which needs `--release`.
#[test]
fn thousands_of_keys_are_imported_and_work() {
    const CONNECTIONS: usize = 8;
    let stated = std::env::var("TOLLGATE_TEST_KEYS");
    let (count, stride) = stated.map_or((2100, 21), |count| (count.parse().unwrap(), 1));
    let setup = Setup::with_catalog(CATALOG);
    let row = |n: usize| (["acme-pro", "globex-pro"][n % 2], format!("legacy-{n:08}"));
    let line = |n| format!("{}\n", json!({ "license": row(n).0, "key": row(n).1 }));
    let file: String = (0..count).map(line).collect();
    assert_eq!(import(&setup, &file).json(Exit::Ok)["imported"], count);
    assert_eq!(import(&setup, &file).json(Exit::Ok)["unchanged"], count);
    answer(&setup, &row(count - 1).1, "ok");

    let edge = setup.second_http;
    std::thread::scope(|scope| {
        for first in 0..CONNECTIONS {
            scope.spawn(move || {
                let mut connection = Connection::open(edge);
                let share = (0..count).step_by(stride).skip(first).step_by(CONNECTIONS);
                for (license, key) in share.map(row) {
                    let answer = when_available("a decision", || check(&mut connection, &key));
                    assert_eq!(answer["reason"], "ok", "{answer}");
                    assert_eq!(answer["license"], license);
                }
            });
        }
    });
}
