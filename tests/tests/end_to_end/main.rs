//! End-to-end tests of the real binary. They see what a user sees: files, commands and HTTP.
//!
//! This file follows the files of `cluster/` from certificates to billed usage. [`badinput`] covers wrong
//! input and exit codes, [`late`] covers usage that is reported late, and [`guarding`] covers `tollgate dev`,
//! the proxy, the tower layer and the gateways. Tests wait for conditions, with a deadline that only a hang
//! reaches.

#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::print_stderr,
    reason = "helpers of tests, which clippy does not see as such"
)]

mod badinput;
mod business;
mod cli;
mod clients;
mod cluster;
mod crashes;
mod guarding;
mod late;
mod new_cluster;
mod operations;
mod process;
mod quota;
mod released_cluster;
mod released_edge;
mod repeats;
mod revocation;
mod seller;
mod stored_data;
mod subjects;
mod tools;

use cluster::Cluster;
use process::{Exit, get, post, run, until};
use repeats::when_available;
use serde_json::Value;

/// The customer and the license of `cluster/catalog.toml`.
const CUSTOMER: &str = "acme";
const LICENSE: &str = "acme-starter";

/// Asks for a decision at the edge of `cluster/edge.toml`.
fn check(cluster: &Cluster, credential: &str) -> Value {
    let body =
        format!(r#"{{"credential":"{credential}","method":"GET","path":"/v1/orders/7","cost":1}}"#);
    ask(cluster, "/v1/check", &body)
}

/// Works like [`check`], and repeats a check that is `unavailable`, which spends nothing.
fn decision(cluster: &Cluster, credential: &str) -> Value {
    when_available("a decision", || check(cluster, credential))
}

fn ask(cluster: &Cluster, door: &str, body: &str) -> Value {
    let (status, answer) = post(&cluster.edge_address(), door, body).unwrap();
    assert_eq!(status, 200, "{answer}");
    serde_json::from_str(&answer).unwrap()
}

/// Units metered of the customer, once there are some.
fn usage(cluster: &Cluster, is: impl Fn(&Value) -> bool) -> Value {
    until("the units in the usage records", || {
        let usage = cluster
            .admin(&["usage", "--customer", CUSTOMER])
            .json(Exit::Ok);
        is(&usage).then_some(usage)
    })
}

/// It has one of the plan's permits meanwhile, and counts with what it came to.
fn a_long_request_is_reserved_and_settled(cluster: &Cluster, credential: &str) {
    let reserve = format!(r#"{{"credential":"{credential}","cost":5}}"#);
    let answer = until("a reservation", || {
        let answer = ask(cluster, "/v1/reserve", &reserve);
        answer["reservation"].is_string().then_some(answer)
    });
    let settle = format!(r#"{{"reservation":{},"cost":3}}"#, answer["reservation"]);
    assert_eq!(ask(cluster, "/v1/settle", &settle)["settled"], 3);
    usage(cluster, |usage| usage[0]["units"] == 4);
}

/// Creates a key under an idempotency key.
fn create_key(cluster: &Cluster, once: &str) -> Value {
    let words = ["key", "create", "--license", LICENSE, "--reason", "a test"];
    let words = [&words[..], &["--idempotency-key", once]].concat();
    cluster.admin(&words).json(Exit::Ok)
}

/// Applies a catalog, and makes a key of its license.
fn credential_under(cluster: &Cluster, catalog: &str) -> String {
    std::fs::write(cluster.dir().join("own.toml"), catalog).unwrap();
    let apply = ["apply", "-f", "own.toml", "--reason", "a test"];
    cluster.admin(&apply).json(Exit::Ok);
    let key = create_key(cluster, "own");
    key["credential"].as_str().unwrap().to_owned()
}

/// Export, apply, and a difference that is shown before it is made.
fn what_is_exported_is_applied_without_a_change(cluster: &Cluster) {
    let apply = |file: &str, more: &[&str]| {
        let words = ["apply", "-f", file, "--reason", "a test"];
        cluster.admin_for_people(&[&words[..], more].concat())
    };
    let write = |file: &str, text: String| std::fs::write(cluster.dir().join(file), text).unwrap();
    let exported = cluster.admin_for_people(&["export"]);
    assert_eq!(exported.exit(), Exit::Ok, "{exported}");
    write("whole.toml", exported.out());
    write("whole.json", cluster.admin(&["export"]).out());
    for file in ["whole.toml", "whole.json"] {
        let said = apply(file, &[]).out();
        // Plan, customer, license, key.
        assert!(
            said.starts_with("= 4 records unchanged\n0 records changed"),
            "{said}"
        );
    }
    write(
        "whole.toml",
        exported.out().replace("quota = 600", "quota = 700"),
    );
    for (more, verb) in [(&["--dry-run"][..], "would change"), (&[], "changed")] {
        let said = apply("whole.toml", more).out();
        for words in [
            "~ plan/starter@2\n",
            "calls-per-key.quota: 600 → 700\n",
            verb,
        ] {
            assert!(said.contains(words), "`{words}` in {said}");
        }
    }
}

/// The last one below.
fn the_newest_changes_are_listed(cluster: &Cluster) {
    let list = |limit: &str| {
        let listed = cluster
            .admin(&["audit", "list", "--limit", limit])
            .json(Exit::Ok);
        let entries = listed.as_array().unwrap();
        entries
            .iter()
            .map(|entry| entry["seq"].as_u64().unwrap())
            .collect::<Vec<_>>()
    };
    let all = list("1000");
    assert!(all.len() > 2 && all.is_sorted() && all[0] == 1, "{all:?}");
    assert_eq!(list("2"), all[all.len() - 2..]);
}

/// From a file alone, against the anchor that its export printed.
fn the_audit_log_is_verified_without_a_cluster(cluster: &Cluster) {
    let written = cluster.admin(&["audit", "export", "--file", "audit.log"]);
    let anchor = written.json(Exit::Ok)["head"].as_str().unwrap().to_owned();
    let verify = |file| {
        let words = ["audit", "verify", "--file", file, "--anchor", &anchor];
        run(&cluster.dir(), &words, &[])
    };
    let said = verify("audit.log");
    assert_eq!(said.exit(), Exit::Ok, "{said}");
    assert!(said.out().contains(&anchor), "{said}");
    let text = std::fs::read_to_string(cluster.dir().join("audit.log")).unwrap();
    let forged = text.replacen("a test", "a jest", 1);
    std::fs::write(cluster.dir().join("forged.log"), forged).unwrap();
    verify("forged.log").fails(Exit::Failed, &["forged.log: line 1: ", "was altered"]);
}

/// An edge dies with units. Started again it holds nothing, so that they are nobody's.
fn write_off_what_a_lost_edge_held(cluster: &mut Cluster) {
    cluster.lose_edge();
    cluster.start_edge();
    let out = cluster.admin(&["accounts", "--out"]).json(Exit::Ok);
    let (account, units) = (
        out[0]["account"].as_str().unwrap(),
        out[0]["out"].to_string(),
    );
    let mut words = vec![
        "write-off",
        account,
        "--units",
        &units,
        "--reason",
        "a test",
    ];
    words.extend(["--idempotency-key", "lost"]);
    let done = until("the issuer to know that the edge was lost", || {
        let said = cluster.admin(&words);
        (said.exit() == Exit::Ok).then(|| said.json(Exit::Ok))
    });
    assert_eq!(
        (&done["written_off"], &done["out"]),
        (&out[0]["out"], &0.into())
    );
    assert_eq!(cluster.admin(&words).json(Exit::Ok), done);
    let again = ["write-off", account, "--units", "1", "--reason", "a test"];
    cluster
        .admin(&again)
        .fails(Exit::Usage, &["no unit of the account is out"]);
}

#[test]
fn the_files_of_cluster_lead_from_certificates_to_a_settled_unit() {
    let mut cluster = Cluster::as_it_is();
    cluster.start_nodes();
    let applied = cluster.admin(&["apply", "-f", "catalog.toml", "--reason", "a test"]);
    assert_eq!(
        applied.json(Exit::Ok)["changed"],
        3,
        "plan, customer, licence"
    );
    let again = cluster.admin(&["apply", "-f", "catalog.toml", "--reason", "a test"]);
    let again = again.json(Exit::Ok);
    assert_eq!(
        (&again["changed"], &again["unchanged"]),
        (&0.into(), &3.into())
    );

    let key = create_key(&cluster, "first");
    let credential = key["credential"].as_str().unwrap();
    // The secret is shown once; the key is made once.
    let repeated = create_key(&cluster, "first");
    assert_eq!(
        (&repeated["key"], &repeated["credential"]),
        (&key["key"], &Value::Null)
    );

    what_is_exported_is_applied_without_a_change(&cluster);

    cluster.start_edge();
    let answer = decision(&cluster, credential);
    assert_eq!(answer["allowed"], true, "{answer}");
    assert_eq!(answer["customer"], CUSTOMER);
    let limits: Vec<_> = answer["limits"]
        .as_array()
        .unwrap()
        .iter()
        .map(|l| &l["name"])
        .collect();
    assert_eq!(limits, ["calls", "calls-per-key", "pace", "at-once"]);

    let usage = usage(&cluster, |usage| usage.get(0).is_some());
    assert_eq!(
        (&usage[0]["units"], &usage[0]["key"], usage.get(1)),
        (&1.into(), &key["key"], None)
    );
    let before = ["usage", "--to", "2001-02-03T04:00:00+00:00"];
    cluster
        .admin(&before)
        .fails(Exit::Usage, &["`to`: found `2001-02-03T04:00:00Z`"]);
    let after = cluster.admin(&["usage", "--from", "2101-02-03"]);
    assert_eq!(after.json(Exit::Ok), serde_json::json!([]));
    let accounts = cluster
        .admin(&["accounts", "--customer", CUSTOMER])
        .json(Exit::Ok);
    let settled: Vec<_> = accounts
        .as_array()
        .unwrap()
        .iter()
        .map(|row| &row["settled"])
        .collect();
    assert_eq!(settled, [1, 1], "one account per limit: {accounts}");

    a_long_request_is_reserved_and_settled(&cluster, credential);
    write_off_what_a_lost_edge_held(&mut cluster);

    for words in [
        &["status"][..],
        &["usage"],
        &["accounts"],
        &["key", "list"],
        &["audit", "verify"],
        &["audit", "list"],
    ] {
        let said = cluster.admin_for_people(words);
        assert_eq!(said.exit(), Exit::Ok, "{words:?}: {said}");
        assert!(said.out().lines().count() > 1, "{words:?}: {said}");
    }
    assert_eq!(
        cluster
            .admin(&["status"])
            .json(Exit::Ok)
            .as_array()
            .unwrap()
            .len(),
        3
    );

    the_newest_changes_are_listed(&cluster);
    the_audit_log_is_verified_without_a_cluster(&cluster);

    // A revoked key is refused; the edge hears of it by itself.
    let id = key["key"].as_str().unwrap();
    // Another secret of the key is good at once, and so is the one before.
    let rotate = ["key", "rotate", id, "--overlap", "1h", "--reason", "a test"];
    let rotated = cluster.admin(&rotate).json(Exit::Ok);
    for credential in [credential, rotated["credential"].as_str().unwrap()] {
        assert_eq!(check(&cluster, credential)["customer"], "acme");
    }
    let revoked = cluster.admin(&["key", "revoke", id, "--reason", "a test"]);
    assert_eq!(revoked.json(Exit::Ok)["changed"], 1);
    until("the revocation at the edge", || {
        (check(&cluster, credential)["reason"] == "credential_revoked").then_some(())
    });

    badinput::against_a_running_cluster(&cluster);

    // A clean end says so by its exit code: units surrendered, use reported, the session closed; stores closed.
    cluster.stop_edge();
    cluster.stop_nodes();

    badinput::with_the_data_of_another_node(&cluster);
}

#[test]
fn five_nodes_go_on_without_two() {
    let mut cluster = Cluster::of_five();
    cluster.start_nodes();
    let apply = ["apply", "-f", "catalog.toml", "--reason", "a test"];
    assert_eq!(cluster.admin(&apply).json(Exit::Ok)["changed"], 3);
    cluster.start_edge();
    cluster.lose_node();
    cluster.lose_node();
    let key = until("a majority of three to take a change", || {
        let words = ["key", "create", "--license", LICENSE, "--reason", "a test"];
        let said = cluster.admin(&words);
        (said.exit() == Exit::Ok).then(|| said.json(Exit::Ok))
    });
    until("a decision", || {
        (check(&cluster, key["credential"].as_str().unwrap())["allowed"] == true).then_some(())
    });
    // Those that answer are verified, the others named.
    let verified = cluster.admin(&["audit", "verify"]);
    assert_eq!(
        verified.json(Exit::Unavailable).as_array().unwrap().len(),
        3
    );
    assert_eq!(
        verified.err().matches("not be verified: no answer").count(),
        2,
        "{verified}"
    );
    // The leader says who is gone, but not with every heartbeat.
    until("a word of the lost node", || {
        cluster
            .logs()
            .contains("is not responding to heartbeats node=1")
            .then_some(())
    });
    assert!(!cluster.logs().contains("failed to send a heartbeat"));
    cluster.stop_edge();
    cluster.stop_nodes();
}

/// One an hour: a bucket that began empty would refuse for that long. How soon an epoch opens beside the killed edge is judged
/// in virtual time, by `jepsen/tests/suite/rates/absent.rs`.
#[test]
fn a_slow_rate_has_its_burst_once_through_planned_moves_beside_an_edge_that_was_killed() {
    const PLAN: &str = r#"
        [[plan]]
        id = "slow"
        limit = [{ name = "pace", meter = "requests", per = "user", rate = "1/h", burst = 1 }]
        [[customer]]
        id = "acme"
        [[license]]
        id = "acme-starter"
        customer = "acme"
        plan = "slow"
    "#;
    let mut cluster = Cluster::elsewhere();
    cluster.start_nodes();
    let credential = &credential_under(&cluster, PLAN);
    cluster.start_edge();
    cluster.lose_edge();
    cluster.lose_journal();
    cluster.start_edge();
    until("the killed edge to be missed", || {
        let status = cluster.admin(&["status"]).json(Exit::Ok);
        (status[0]["sessions"]["absent"] == 1).then_some(())
    });
    let answer = |user: usize| {
        let body = format!(r#"{{"credential":"{credential}","user":"u{user}"}}"#);
        ask(&cluster, "/v1/check", &body)
    };
    // An answer that comes too late takes its unit along: so each try is another user's.
    let mut users = 0..;
    let mut newcomer = || {
        until("a new user's unit", || {
            users.next().filter(|user| answer(*user)["reason"] == "ok")
        })
    };
    let first = newcomer();
    for node in ["1", "2", "3"] {
        for verb in ["drain", "resume"] {
            let words = ["node", verb, node, "--reason", "a test"];
            until("a leader to take it", || {
                (cluster.admin(&words).exit() == Exit::Ok).then_some(())
            });
            newcomer();
            let again = when_available("a decision", || answer(first));
            assert_eq!(again["reason"], "rate_limited", "after {verb} {node}");
        }
    }
}

#[test]
fn a_node_without_its_cluster_lives_and_is_not_ready() {
    let mut cluster = Cluster::elsewhere();
    cluster.start_node(1);
    let metrics = cluster.metrics_address(1);
    until("life", || {
        get(&metrics, "/livez").filter(|(status, _)| *status == 200)
    });
    let (status, why) = get(&metrics, "/readyz").unwrap();
    assert_eq!(status, 503, "{why}");
    cluster
        .admin_for_people(&["status"])
        .fails(Exit::Unavailable, &["a majority of the members"]);
}
