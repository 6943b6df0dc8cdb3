//! Data that a released build stored opens completely. `tests/fixtures/README.md` describes the archives.

use crate::guarding::client::{bearer, request};
use crate::process::{Exit, Process, Said, post, run, until};
use crate::repeats::when_available;
use serde_json::{Value, json};
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};
use tempfile::TempDir;
use tollgate_core::protocol::version::CLUSTER_VERSION;
use tollgate_ports::Ports;

/// The ports in the archives. The members' addresses are part of the stored data, so they are fixed.
const PORTS: [u16; 10] = [7121, 7122, 7123, 7221, 7222, 7223, 7421, 7422, 7423, 8121];
const ALL_NODES: &str = "127.0.0.1:7221,127.0.0.1:7222,127.0.0.1:7223";
const PORTAL: &str = "127.0.0.1:7421";
const EDGE: &str = "127.0.0.1:8121";

/// Every archive, with the cluster version of its data.
const ARCHIVES: &[(&str, u32)] = &[
    // This one is from release 0.1.0.
    ("format-4.tar.gz", 1),
    ("format-5.tar.gz", 2),
    ("cluster-version-3.tar.gz", 3),
    ("cluster-version-4.tar.gz", 4),
    ("cluster-version-5.tar.gz", 5),
];

/// An unpacked archive with new certificates.
struct Fixture(TempDir);

impl Fixture {
    fn unpack(name: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let archive = Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("fixtures")
            .join(name);
        let unpacked = Command::new("tar")
            .arg("-xzf")
            .arg(archive)
            .current_dir(&dir)
            .status();
        assert!(unpacked.unwrap().success());
        let certs = "certs --dir tls --cluster fixture --node 1,2,3 --edge a --admin admin";
        let made = run(dir.path(), &certs.split(' ').collect::<Vec<_>>(), &[]);
        assert_eq!(made.exit(), Exit::Ok, "{made}");
        fs::rename(dir.path().join("pepper"), dir.path().join("tls/pepper")).unwrap();
        Self(dir)
    }

    fn expected(&self, file: &str) -> Value {
        serde_json::from_slice(&fs::read(self.0.path().join("expected").join(file)).unwrap())
            .unwrap()
    }

    /// Starts a node with its clock set back to when the archive was written. Sessions, windows and
    /// usage records would otherwise have expired since.
    fn start_node(&self, node: u8) -> Process {
        self.start_node_after(node, 0)
    }

    /// Works like `start_node` with a clock that is some days later.
    fn start_node_after(&self, node: u8, days: i128) -> Process {
        let now = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap()
            .as_secs();
        let ahead = i128::from(self.expected("time").as_u64().unwrap()) - i128::from(now);
        let clock = format!("--clock-ahead={}", ahead + days * 24 * 3600);
        Process::start(
            self.0.path(),
            "server",
            &format!("node{node}.toml"),
            &[&clock],
        )
    }

    fn admin(&self, nodes: &str, words: &[&str]) -> Said {
        let env = [("TOLLGATE_ADDR", nodes), ("TOLLGATE_TLS_DIR", "tls")];
        run(
            self.0.path(),
            &[words, &["--output", "json"]].concat(),
            &env,
        )
    }
}

fn opens_completely(archive: &str, cluster_version: u32) {
    let _ports = until("the ports of the fixture", || Ports::claim_these(&PORTS));
    each_node_has_the_same_digest(&Fixture::unpack(archive));

    let fixture = Fixture::unpack(archive);
    let admin = |words: &[&str]| fixture.admin(ALL_NODES, words);
    let nodes = [1, 2, 3].map(|node| fixture.start_node(node));
    let edge = Process::start(fixture.0.path(), "edge", "edge.toml", &[]);
    // The balance is complete only once the edge has sent the report in its journal.
    until("the balance", || {
        let accounts = admin(&["accounts", "--customer", "acme"]);
        let is_answered = accounts.exit() == Exit::Ok;
        (is_answered && accounts.json(Exit::Ok)[0]["settled"] == fixture.expected("units"))
            .then_some(())
    });
    assert_eq!(
        admin(&["usage", "--license", "acme"]).json(Exit::Ok)[0]["units"],
        fixture.expected("units")
    );
    assert_eq!(
        admin(&["export"]).json(Exit::Ok),
        fixture.expected("catalog.json")
    );

    // Each of these files is named after the command whose output it holds.
    let outputs = fs::read_dir(fixture.0.path().join("expected/output"));
    for file in outputs.into_iter().flatten().map(Result::unwrap) {
        let command = file.file_name().into_string().unwrap();
        let said = admin(&command.split(' ').collect::<Vec<_>>());
        assert_eq!(
            without_later_fields(&said.out()),
            without_later_fields(&fs::read_to_string(file.path()).unwrap()),
            "{said}"
        );
    }

    let head = fixture.expected("audit.json")["head"].clone();
    assert_eq!(
        admin(&["audit", "export", "--file", "again.log"]).json(Exit::Ok)["head"],
        head
    );
    admin(&[
        "audit",
        "verify",
        "--file",
        "audit.log",
        "--anchor",
        head.as_str().unwrap(),
    ])
    .json(Exit::Ok);

    if cluster_version >= 4 {
        portal_sessions_go_on(&fixture);
    }
    keys_are_answered_as_before(&fixture);
    only_the_command_raises_the_version(&fixture, cluster_version);
    keys_are_answered_as_before(&fixture);
    // Release 0.2.0 wrote version 3, which is the first with statements.
    if cluster_version == 3 {
        edge.stop();
        drop(nodes);
        open_periods_close_and_closed_ones_stay(&fixture);
    }
}

/// The lines of a command's output, without the fields that statements have gained since a release.
fn without_later_fields(output: &str) -> Vec<&str> {
    let later = [
        "\"segments\": []",
        "\"customer_name\":",
        "\"customer_external_id\":",
        "\"license_external_id\":",
    ];
    let is_later = |line: &&str| later.iter().any(|it| line.trim_start().starts_with(it));
    let kept = output.lines().filter(|line| !is_later(line));
    // A field that was the last of its object has gained a comma.
    kept.map(|line| line.trim_end_matches(',')).collect()
}

fn portal_sessions_go_on(fixture: &Fixture) {
    for prefix in ["extra", "tail"] {
        let tokens = fixture.expected(&format!("portal-{prefix}.json"));
        let ask = |start, token: &str| {
            let header = bearer(tokens[token].as_str().unwrap());
            when_available(start, || {
                request(PORTAL.parse().unwrap(), start, &[&header])
            })
        };
        ask("POST /portal/v1/open", "link").problem(401);
        ask("GET /portal/v1/keys", "closed").problem(401);
        let keys = ask("GET /portal/v1/keys", "session").json();
        assert_eq!(keys["keys"].as_array().unwrap().len(), 1);
        assert_eq!(keys["keys"][0]["name"], "own");
    }
}

fn open_periods_close_and_closed_ones_stay(fixture: &Fixture) {
    let _nodes = [1, 2, 3].map(|node| fixture.start_node_after(node, 35));
    let closed = |license: &str| {
        until(&format!("the closed statement of {license}"), || {
            let said = fixture.admin(ALL_NODES, &["statement", "list", "--license", license]);
            let [statement]: [Value; 1] = serde_json::from_str(&said.out()).ok()?;
            (statement["status"] == "closed").then_some(statement)
        })
    };
    // Each license has had two checks before the raise and two after it.
    let stored = fixture.expected("units").as_u64().unwrap();
    for (license, units) in [("acme", stored + 4), ("globex", 1 + 4)] {
        let statement = closed(license);
        let meters = json!([{
            "meter": "requests", "units": units, "included": units, "credits": 0, "grace": 0, "overage": 0,
        }]);
        assert_eq!(statement["meters"], meters, "{statement}");
        assert_eq!(statement["segments"][0]["meters"], meters, "{statement}");
    }
    for license in ["extra-signup", "tail-signup"] {
        let expected = fixture.expected(&format!("output/statement list --license {license}"));
        let found = closed(license);
        for (field, value) in expected[0].as_object().unwrap() {
            assert_eq!(found[field], *value, "{field} of {license}");
        }
    }
    let reconciled = fixture
        .admin(ALL_NODES, &["usage", "reconcile"])
        .json(Exit::Ok);
    assert_eq!(reconciled["agrees"], true, "{reconciled}");
}

fn keys_are_answered_as_before(fixture: &Fixture) {
    for (key, expected) in [
        ("busy", "ok"),
        ("late", "ok"),
        ("rotated", "ok"),
        ("successor", "ok"),
        ("revoked", "credential_revoked"),
    ] {
        let body =
            json!({ "credential": fixture.expected(&format!("key-{key}.json"))["credential"] });
        until(&format!("the answer {expected} for the key {key}"), || {
            let (_, answer) = post(&EDGE.parse().unwrap(), "/v1/check", &body.to_string())?;
            (serde_json::from_str::<Value>(&answer).ok()?["reason"] == expected).then_some(())
        });
    }
}

fn only_the_command_raises_the_version(fixture: &Fixture, stored: u32) {
    let all_nodes_have = |version: u32| {
        until(&format!("cluster version {version} at every node"), || {
            let said = fixture.admin(ALL_NODES, &["status"]);
            let nodes: Vec<Value> = serde_json::from_str(&said.out()).ok()?;
            let has_it =
                |node: &&Value| node["cluster_version"] == version && node["boot"].is_u64();
            (nodes.iter().filter(has_it).count() == 3).then_some(())
        });
    };
    all_nodes_have(stored);
    let upgrade = [
        "cluster",
        "upgrade",
        "--reason",
        "a test",
        "--idempotency-key",
        "once",
    ];
    let done = when_available("the upgrade", || fixture.admin(ALL_NODES, &upgrade)).json(Exit::Ok);
    let changed = u32::from(stored < CLUSTER_VERSION);
    assert_eq!(
        done,
        json!({ "cluster_version": CLUSTER_VERSION, "changed": changed })
    );
    all_nodes_have(CLUSTER_VERSION);
    fixture
        .admin(ALL_NODES, &["audit", "verify"])
        .json(Exit::Ok);
}

/// Starts each node alone, so that no leader adds to its log.
fn each_node_has_the_same_digest(fixture: &Fixture) {
    for node in [1, 2, 3] {
        let mut process = fixture.start_node(node);
        let status = until("the node's status", || {
            process.must_run();
            let said = fixture.admin(&format!("127.0.0.1:722{node}"), &["status"]);
            let statuses: Value = serde_json::from_str(&said.out()).ok()?;
            statuses[0]["digest"]
                .is_string()
                .then(|| statuses[0].clone())
        });
        let expected = fixture.expected(&format!("status-{node}.json"));
        for field in ["ledger_index", "last_index", "revision", "digest"] {
            assert_eq!(status[field], expected[field], "{field} of node {node}");
        }
    }
}

#[test]
fn every_archive_opens_completely() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures");
    for file in fs::read_dir(directory).unwrap() {
        let name = file.unwrap().file_name().into_string().unwrap();
        let is_listed = ARCHIVES.iter().any(|(archive, _)| *archive == name);
        assert!(
            is_listed || !name.ends_with(".tar.gz"),
            "add {name} to ARCHIVES"
        );
    }
    for (archive, cluster_version) in ARCHIVES {
        println!("opening {archive}");
        opens_completely(archive, *cluster_version);
    }
}

#[test]
fn a_backup_of_format_1_is_restored_to_the_same_digest() {
    let fixture = Fixture::unpack("cluster-version-3.tar.gz");
    fs::remove_dir_all(fixture.0.path().join("data")).unwrap();
    let backup = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/format-1.backup");
    let file = backup.to_str().unwrap();
    let restore = ["backup", "restore", file, "--config", "node1.toml"];
    let found = fixture.admin(ALL_NODES, &restore).json(Exit::Ok);
    let expected = fs::read(backup.with_extension("backup.json")).unwrap();
    let expected: serde_json::Map<String, Value> = serde_json::from_slice(&expected).unwrap();
    assert!(expected.contains_key("/restored/digest"));
    for (pointer, value) in &expected {
        assert_eq!(found.pointer(pointer), Some(value), "{pointer}");
    }
}
