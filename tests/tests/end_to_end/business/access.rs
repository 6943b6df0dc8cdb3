//! Admin tokens, approvals and the evidence for auditors, through the command line and plain HTTP.

use super::dev::Dev;
use crate::process::{DEADLINE, Exit, run, until};
use crate::repeats::when_available;
use serde_json::{Value, json};
use std::io::{Read, Write};
use std::net::TcpStream;
use tollgate_node::admin::ANONYMOUS_CONNECTIONS_MAX;

impl Dev {
    /// Makes a request over plain HTTP. Returns `None` if the connection is closed without a response.
    fn try_http(&self, start: &str, headers: &[&str], body: &str) -> Option<(u16, String)> {
        let mut stream = TcpStream::connect(self.api.address).unwrap();
        stream.set_read_timeout(Some(DEADLINE)).unwrap();
        let headers: String = headers.iter().map(|line| format!("{line}\r\n")).collect();
        let (host, length) = (&self.api.address, body.len());
        let request = format!(
            "{start} HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\ncontent-length: {length}\r\n\
             {headers}\r\n{body}"
        );
        stream.write_all(request.as_bytes()).ok()?;
        let mut response = String::new();
        // A reset after the response is no failure.
        let _ = stream.read_to_string(&mut response);
        Some((response.split(' ').nth(1)?.parse().ok()?, response))
    }

    fn http(&self, start: &str, headers: &[&str], body: &str) -> (u16, String) {
        when_available(start, || self.try_http(start, headers, body).unwrap())
    }
}

fn bearer(token: &str) -> String {
    format!("authorization: Bearer {}", token.trim())
}

fn body(response: &str) -> Value {
    serde_json::from_str(response.split_once("\r\n\r\n").unwrap().1).unwrap()
}

#[test]
fn a_token_has_its_role_until_it_expires_or_is_revoked() {
    let dev = Dev::start();
    let me = |token: &str| dev.http("GET /admin/v1/me", &[&bearer(token)], "");
    for path in ["/admin/v1/status", "/metrics", "/unknown"] {
        let (status, response) = dev.http(&format!("GET {path}"), &[], "");
        assert_eq!(status, 401, "{response}");
        assert!(response.contains("www-authenticate: Bearer"), "{response}");
        assert!(!response.contains("x-tollgate-revision"), "{response}");
    }
    assert_eq!(body(&me(&dev.api.token).1)["role"], "admin");

    let token = dev.text("token create --role operator --name ci --expires 30d");
    let (start, _secret) = token.rsplit_once('_').unwrap();
    for wrong in [format!("{start}_{}", "0".repeat(64)), "x".to_owned()] {
        assert_eq!(me(&wrong).0, 401);
    }
    dev.write("token", &token);
    let create_key = "key create --license acme-free --reason test";
    dev.text(&format!("{create_key} --token-file token"));
    let newest = dev.json("audit list --limit 1", Exit::Ok);
    let principal = &body(&me(&token).1)["principal"];
    assert_eq!(newest[0]["principal"], *principal);
    let as_ci = |line| dev.run_with(line, &[("TOLLGATE_TOKEN", &token)]);
    as_ci("change policy --require plans --reason test").fails(Exit::Failed, &["role"]);
    as_ci("token create --role admin --name up").fails(Exit::Failed, &["only create tokens"]);
    let child = as_ci("token create --role operator --name child").out();
    assert_eq!(body(&me(&child).1)["person"], "admin");
    (dev.run("token create --role admin --name ci --expires 2y")).fails(Exit::Usage, &["366 days"]);

    let id = start.rsplit_once('_').unwrap().1;
    let revoked = dev.json(&format!("token revoke {id} --reason leaked"), Exit::Ok);
    assert_eq!(revoked["changed"], 2);
    as_ci("key list").fails(Exit::Failed, &["revoked"]);
    assert_eq!(me(&child).0, 401);
    let brief = dev.text("token create --role viewer --name brief --expires 1ms");
    until("the token to expire", || {
        me(&brief).1.contains("expired").then_some(())
    });
    assert_eq!(
        dev.json("token list", Exit::Ok).as_array().unwrap().len(),
        1
    );
    let shown = dev.text("token list --all") + &dev.text("audit list --output json");
    assert!(!(shown + &dev.process.said()).contains(token.trim()));

    let first = dev.api.token.clone();
    assert_eq!(dev.crash_and_restart().api.token, first);
}

#[test]
fn other_sites_cannot_make_changes_and_anonymous_clients_leave_room() {
    let dev = Dev::start();
    let (auth, own) = (
        bearer(&dev.api.token),
        format!("origin: http://{}", dev.api.address),
    );
    let key = r#"{"license":"acme-free","reason":"a test"}"#;
    for (header, expected) in [
        ("sec-fetch-site: cross-site", 403),
        ("sec-fetch-site: same-site", 403),
        ("origin: https://shop.example", 403),
        ("origin: null", 403),
        ("sec-fetch-site: same-origin", 201),
        (&own, 201),
    ] {
        let (status, response) = dev.http("POST /admin/v1/keys", &[&auth, header], key);
        assert_eq!(status, expected, "{header}: {response}");
    }

    let mut idle = Vec::new();
    until("an anonymous connection to be turned away", || {
        idle.clear();
        for _ in 0..ANONYMOUS_CONNECTIONS_MAX {
            let mut stream = TcpStream::connect(dev.api.address).unwrap();
            let _ = stream.write_all(b"GET ");
            idle.push(stream);
        }
        let response = dev.try_http("GET /admin/v1/me", &[], "");
        response.is_none().then_some(())
    });
    dev.text("key list");
    drop(idle);
    let (status, _) = until("the node to notice that the connections are closed", || {
        dev.try_http("GET /admin/v1/me", &[&auth], "")
    });
    assert_eq!(status, 200);
}

#[test]
fn an_author_cannot_hide_or_forge_lines_and_exports_keep_the_text() {
    const NOTE: &str = r"ok\u001b[8m\u009b\n~ license/forged";
    // The quotes and the backslash make a TOML writer choose a literal string, which has no escapes.
    const NAME: &str = r#"\"a\\b\" \u202ecba"#;
    let dev = Dev::start();
    dev.text("certs --dir .tollgate/tls --cluster dev --admin bob");
    dev.text("change policy --require plans --reason sox");
    let file = format!(
        "[[plan]]\nid = \"odd\"\nfeatures = {{ note = \"{NOTE}\" }}\n\
         [[customer]]\nid = \"odd\"\nname = \"{NAME}\"\n"
    );
    dev.write("odd.toml", &file);
    let id = dev.json("apply -f odd.toml --reason new", Exit::Pending)["change"].take();
    let shows = |line: &str, escaped: &str| {
        let text = dev.text(line);
        assert!(!text.contains(['\u{1b}', '\u{9b}', '\u{202e}']), "{text:?}");
        assert!(!text.contains("\n~ license/forged"), "{text}");
        assert!(text.contains(escaped), "{line}: {text}");
        text
    };
    shows(&format!("change show {id}"), NOTE);
    dev.text(&format!("change approve {id} --reason read --admin bob"));
    shows("plan get odd", NOTE);
    shows("customer list", r"\u202ecba");
    for (name, command) in [("a.toml", "export"), ("a.json", "export --output json")] {
        dev.write(name, &shows(command, NAME));
        let tried = dev.json(&format!("apply -f {name} --dry-run"), Exit::Ok);
        assert_eq!(tried["changed"], 0, "{tried}");
    }
}

#[test]
fn a_change_waits_for_another_person_through_a_crash() {
    let dev = Dev::start();
    dev.text("certs --dir .tollgate/tls --cluster dev --admin bob");
    dev.text("change policy --require customers,keys,tokens --reason sox");
    // This file is too large for one log entry.
    let customers = (0..2000).map(|n| format!("[[customer]]\nid = \"customer-{n}\"\n"));
    dev.write("many.toml", &customers.collect::<String>());
    let file = dev.json("apply -f many.toml --reason import", Exit::Pending)["change"].take();

    let create = "token create --role viewer --name later --idempotency-key once";
    let token = dev.json(create, Exit::Pending);
    let repeated = dev.json(create, Exit::Pending);
    assert_eq!(
        (&repeated["change"], &repeated["credential"]),
        (&token["change"], &Value::Null)
    );
    let later = bearer(token["credential"].as_str().unwrap());
    assert_eq!(dev.http("GET /admin/v1/me", &[&later], "").0, 401);

    let request = json!({ "license": "acme-free", "reason": "a test" }).to_string();
    let (status, response) = dev.http("POST /admin/v1/keys", &[&bearer(&dev.api.token)], &request);
    assert_eq!(status, 202, "{response}");
    assert!(response.contains("content-type: application/json"));
    let key = body(&response);
    assert_eq!(key["status"], "pending");
    assert!(key["credential"].as_str().unwrap().starts_with("tg_live_"));

    let dev = dev.crash_and_restart();
    assert_eq!(
        dev.json("change list", Exit::Ok).as_array().unwrap().len(),
        3
    );
    let shown = dev.text(&format!("change show {file}"));
    assert!(shown.contains("+ customer/customer-1999"), "{shown}");
    let approve = |id: &Value| format!("change approve {id} --reason checked");
    let own_token = [("TOLLGATE_TOKEN", dev.api.token.as_str())];
    (dev.run_with(&approve(&file), &own_token)).fails(Exit::Failed, &["another person must"]);
    for id in [&file, &token["change"]] {
        let done = dev.json(&format!("{} --admin bob", approve(id)), Exit::Ok);
        assert_eq!(done["decided_by"], "bob");
    }
    assert!(dev.text("export").contains("customer-1999"));
    assert_eq!(dev.http("GET /admin/v1/me", &[&later], "").0, 200);
    dev.text(&format!("change reject {} --reason no", key["change"]));
    let late = dev.run(&format!("{} --admin bob", approve(&key["change"])));
    late.fails(Exit::Conflict, &["is rejected"]);

    let keys = (0..1500).map(|n| format!("imported-key-number-{n:020},acme-free\n"));
    dev.write(
        "keys.csv",
        &format!("key,license\n{}", keys.collect::<String>()),
    );
    let import = "key import keys.csv --reason move";
    let parts = dev.json(import, Exit::Pending)["changes"].take();
    assert!(parts.as_array().unwrap().len() > 1, "{parts}");
    for id in parts.as_array().unwrap() {
        dev.text(&format!("{} --admin bob", approve(id)));
    }
    assert_eq!(dev.json(import, Exit::Ok)["unchanged"], 1500);
    dev.json("change policy --off --reason alone", Exit::Pending);
}

#[test]
fn an_auditor_gets_an_access_review_and_verifies_checkpoints_offline() {
    let dev = Dev::start();
    dev.text("certs --dir .tollgate/tls --cluster dev --viewer @SUM");
    let csv = until("the viewer's use to be recorded", || {
        let csv = dev.text("audit access --format csv --role viewer --admin @SUM");
        csv.contains("SUM").then_some(csv)
    });
    assert!(csv.contains("\n'@SUM,viewer,certificate,'@SUM,"), "{csv}");
    assert!(
        csv.contains("\nadmin,admin,token,dev-console,active,"),
        "{csv}"
    );
    assert_eq!(dev.json("audit access", Exit::Ok)["cluster"], "dev");

    let key = dev.text("audit public-key");
    let mut checkpoints = dev.text("audit checkpoint");
    dev.text("audit export --file short.log");
    dev.text("token create --role viewer --name auditor");
    checkpoints += &dev.text("audit checkpoint");
    dev.text("audit export --file whole.log");
    dev.write("signed", &checkpoints);
    dev.write(
        "altered",
        &checkpoints.replace("\"time_ms\":1", "\"time_ms\":2"),
    );
    // Another cluster's log stands in for one that was rewritten with a valid chain.
    let other = Dev::start();
    other.text("token create --role viewer --name other");
    let rewritten = dev.dir.path().join("rewritten.log");
    other.text(&format!("audit export --file {}", rewritten.display()));
    let other_key = other.text("audit public-key");

    let Dev { process, dir, .. } = dev;
    process.stop();
    let verify = |log, checkpoints, key: &str| {
        let words = [
            "audit",
            "verify",
            "--file",
            log,
            "--checkpoints",
            checkpoints,
        ];
        run(
            dir.path(),
            &[&words[..], &["--public-key", key]].concat(),
            &[],
        )
    };
    let said = verify("whole.log", "signed", &key);
    assert!(said.out().contains("every checkpoint (2)"), "{said}");
    verify("short.log", "signed", &key).fails(Exit::Failed, &["its end is missing"]);
    verify("rewritten.log", "signed", &key).fails(Exit::Failed, &["was rewritten"]);
    verify("whole.log", "altered", &key).fails(Exit::Failed, &["line 1", "invalid signature"]);
    verify("whole.log", "signed", &other_key).fails(Exit::Failed, &["invalid signature"]);
    verify("whole.log", "signed", "xyz").fails(Exit::Usage, &["--public-key"]);
}
