//! Catalog files that are too large for one request, and exports that are applied again.

use crate::cluster::Cluster;
use crate::process::{Exit, Said, post, until};
use crate::repeats::when_available;
use serde_json::{Value, json};
use std::fmt::Write;
use std::fs;
use std::thread;
use std::time::Duration;
use tollgate_core::base::hex;
use tollgate_core::base::ids::Slot;
use tollgate_core::model::account::Environment;
use tollgate_core::model::credential::{self, Composed, RANDOM_BYTES};

/// Their metadata makes the file and its export large, which costs less time than more records would.
const CUSTOMERS: usize = 1500;

const PLAN: &str = r#"
[[plan]]
id = "bulk"
scopes = ["read", "write"]
[[plan.limit]]
name = "bulk-calls"
quota = 1_000_000
window = "month"
"#;

/// One entry of each other kind.
const OTHER_KINDS: &str = r#"
[[meter]]
id = "tokens"
[[route]]
id = "all"
match = "GET /v1/{name}"
[[customer]]
id = "auth0|7"
name = "Seven"
metadata = { tier = "gold" }
time_zone = "Asia/Kolkata"
[[license]]
id = "auth0|7"
customer = "auth0|7"
plan = "bulk"
expires = "2099-01-01"
[[license.override]]
limit = "bulk-calls"
quota = 5
[[identity_provider]]
id = "idp"
issuer = "idp"
jwks_url = "http://127.0.0.1:PORT/jwks"
audience = "api"
[[oauth_client]]
provider = "idp"
id = "a/client"
license = "auth0|7"
[[signing_key]]
id = "signer"
license = "l-0"
algorithm = "ed25519"
public_key = """
-----BEGIN PUBLIC KEY-----
MCowBQYDK2VwAyEAEBtK6ISCOrbLkT2R0QVqU9+X4pwZjDy/KEkXBD+oHuU=
-----END PUBLIC KEY-----
"""
[anonymous]
license = "l-1"
"#;

fn key_of(customer: usize) -> Composed {
    let mut random = [7; RANDOM_BYTES];
    random[8..16].copy_from_slice(&(customer as u64).to_be_bytes());
    let slot = Slot::of(&format!("c-{customer}"));
    credential::compose(Environment::Live, slot, &random)
}

/// Each key comes before its license and its customer, and the plan comes last.
fn customers(count: usize) -> String {
    let (mut text, note) = (String::new(), "x".repeat(400));
    for n in 0..count {
        let key = key_of(n);
        let hash = hex::encode(&credential::parse(&key.text).unwrap().secret_sha256());
        write!(
            text,
            "[[key]]\nid = \"{}\"\nlicense = \"l-{n}\"\nsecret_sha256 = \"{hash}\"\n\n\
             [[license]]\nid = \"l-{n}\"\ncustomer = \"c-{n}\"\nplan = \"bulk\"\n\n\
             [[customer]]\nid = \"c-{n}\"\nname = \"Customer number {n} of the large catalog\"\n\
             metadata = {{ a = \"{note}\", b = \"{note}\", c = \"{note}\" }}\n\n",
            key.key
        )
        .unwrap();
    }
    text + PLAN
}

fn start() -> Cluster {
    let mut cluster = Cluster::elsewhere();
    cluster.start_nodes();
    cluster
}

fn run(cluster: &Cluster, line: &str) -> Said {
    cluster.when_available(line)
}

fn text(cluster: &Cluster, line: &str) -> String {
    let said = run(cluster, line);
    assert_eq!(said.exit(), Exit::Ok, "{said}");
    said.out()
}

fn apply(cluster: &Cluster, name: &str, file: &str, options: &str) -> Said {
    fs::write(cluster.dir().join(name), file).unwrap();
    let line = format!("apply -f {name} --reason test --output json {options}");
    run(cluster, line.trim_end())
}

fn changed(cluster: &Cluster, file: &str, options: &str) -> Value {
    apply(cluster, "file.toml", file, options).json(Exit::Ok)["changed"].take()
}

/// Exports from a node that has applied the changes so far, which a dry run waits for.
fn export(cluster: &Cluster, line: &str) -> String {
    changed(cluster, "", "--dry-run");
    text(cluster, line)
}

fn wait_until_allowed(cluster: &Cluster, customer: usize) {
    let body = json!({ "credential": key_of(customer).text }).to_string();
    until("an allowed check", || {
        post(&cluster.edge_address(), "/v1/check", &body).filter(|(status, _)| *status == 200)
    });
}

#[test]
fn a_large_file_is_validated_whole_and_applied_in_steps() {
    let mut cluster = start();
    cluster.start_edge();
    let file = customers(CUSTOMERS);
    assert!(file.len() > 2_000_000);
    changed(&cluster, &customers(1), "");

    let before = export(&cluster, "export");
    let last_position = format!("customer[{CUSTOMERS}].id");
    let last_line = format!("line {}", file.lines().count() + 2);
    for (last, words) in [
        (
            "[[customer]]\nid = \"c-3\"",
            [&*last_position, "customer[3]"],
        ),
        ("[[customer]]\nid = 3", [&*last_position, "quotes"]),
        ("[[customer]]\nidd = \"x\"", [&*last_line, "idd"]),
        (
            "[[license]]\nid = \"x\"\ncustomer = \"nobody\"\nplan = \"bulk\"",
            ["license[x].customer", "Nothing was changed"],
        ),
    ] {
        apply(&cluster, "bad.toml", &format!("{file}{last}"), "").fails(Exit::Usage, &words);
    }
    assert_eq!(export(&cluster, "export"), before);

    // The apply outlasts the loss of the node that it talks to, and checks are answered meanwhile.
    fs::write(cluster.dir().join("large.toml"), &file).unwrap();
    let addresses = (1..=3).map(|node| cluster.admin_address(node).to_string());
    let (dir, addresses) = (cluster.dir(), addresses.collect::<Vec<_>>().join(","));
    let applying = thread::spawn(move || {
        let line = format!("apply -f large.toml --reason test --tls-dir tls --addr {addresses}");
        let words: Vec<&str> = line.split(' ').collect();
        crate::repeats::note_fault();
        when_available(&line, || crate::process::run(&dir, &words, &[]))
    });
    let has_begun = || {
        let said = cluster.admin(&["key", "list", "--license", "l-1"]);
        said.exit() == Exit::Ok && said.out().contains(key_of(1).key.as_str())
    };
    // This needs no deadline, because the command gives up by itself if it gets no answers.
    while !applying.is_finished() && !has_begun() {
        thread::sleep(Duration::from_millis(100));
    }
    cluster.lose_node();
    wait_until_allowed(&cluster, 0);
    let applied = applying.join().unwrap();
    assert_eq!(applied.exit(), Exit::Ok, "{applied}");
    wait_until_allowed(&cluster, CUSTOMERS - 1);
    let repeat = apply(&cluster, "large.toml", &file, "").json(Exit::Ok);
    assert_eq!(repeat["changed"], 0);
    assert_eq!(repeat["unchanged"], 3 * CUSTOMERS + 1);

    // A few changes in a large file are one change request, and too many are refused.
    text(
        &cluster,
        "change policy --require customers --reason test --idempotency-key policy",
    );
    let few = file.replace("number 1499 of", "number 1499 in");
    let few = few.replace("1_000_000", "2_000_000");
    let pending = apply(&cluster, "few.toml", &few, "").json(Exit::Pending);
    let shown = until("the change request", || {
        let said = run(&cluster, &format!("change show {}", pending["change"]));
        (said.exit() == Exit::Ok).then(|| said.out())
    });
    assert!(
        shown.contains("customer/c-1499") && shown.contains("plan/bulk"),
        "{shown}"
    );
    let many = (0..10_001).map(|n| format!("[[customer]]\nid = \"more-{n}\"\n"));
    let many = file.clone() + &many.collect::<String>();
    apply(&cluster, "many.toml", &many, "").fails(Exit::Usage, &["needs approval", "10,000"]);
    assert_eq!(changed(&cluster, &file, "--dry-run"), 0);
}

#[test]
fn an_export_applies_to_its_own_cluster_and_to_an_empty_one() {
    let cluster = start();
    // No edge runs, so nothing is fetched from the provider's address.
    let port = cluster.edge_address().port().to_string();
    let file = customers(CUSTOMERS) + &OTHER_KINDS.replace("PORT", &port);
    let applied = apply(&cluster, "file.toml", &file, "").json(Exit::Ok);
    assert_eq!(applied["changed"], 3 * CUSTOMERS + 9);
    assert_eq!(applied["diff"].as_array().unwrap().len(), 3 * CUSTOMERS + 9);
    let pinned = "[[license]]\nid = \"l-2\"\ncustomer = \"c-2\"\nplan = \"bulk\"\nplan_version = 1";
    changed(&cluster, pinned, "");
    changed(&cluster, &PLAN.replace("bulk-calls", "other-calls"), "");
    for options in [
        "--idempotency-key a --scopes read --expires 90d",
        "--idempotency-key b --signing hmac-sha256",
        "--idempotency-key c --environment test",
    ] {
        text(
            &cluster,
            &format!("key create --license l-3 --reason test {options}"),
        );
    }

    let exported = export(&cluster, "export");
    assert!(exported.len() > 1024 * 1024);
    assert_eq!(changed(&cluster, &exported, ""), 0);
    let as_json = export(&cluster, "export --output json");
    let repeat = apply(&cluster, "export.json", &as_json, "").json(Exit::Ok);
    assert_eq!(repeat["changed"], 0);
    assert_eq!(repeat["unchanged"], 3 * CUSTOMERS + 12);

    let portable = export(&cluster, "export --for-new-cluster");
    drop(cluster);
    let empty = start();
    apply(&empty, "export.toml", &exported, "").fails(Exit::Usage, &["Nothing was changed"]);
    assert_eq!(changed(&empty, &portable, ""), 2 * CUSTOMERS + 10);
    let entries = |file: &str| file.split_once("\n\n").unwrap().1.to_owned();
    assert!(portable.contains("plan = \"bulk.v1\""));
    assert!(entries(&export(&empty, "export")) == entries(&portable));
}
