//! Tests the edge of the last release against nodes of this build.
//!
//! `cargo xtask old-edge` builds that binary, names it in `TOLLGATE_RELEASED_BINARY` and runs these
//! tests.

use crate::cluster::Cluster;
use crate::process::{Exit, until};
use crate::quota::{credential_with_quota, is_used_exactly, reason};
use std::path::PathBuf;

/// Three nodes of this build, and the released edge.
fn cluster_with_released_edge() -> Cluster {
    let Some(program) = std::env::var_os("TOLLGATE_RELEASED_BINARY") else {
        panic!("set TOLLGATE_RELEASED_BINARY, or run `cargo xtask old-edge`");
    };
    let mut cluster = Cluster::elsewhere();
    cluster.start_nodes();
    cluster.start_edge_of(&PathBuf::from(program).canonicalize().unwrap());
    cluster
}

#[test]
#[ignore = "needs the released binary: run `cargo xtask old-edge`"]
fn the_released_edge_uses_a_quota_exactly_and_settles_it() {
    let mut cluster = cluster_with_released_edge();
    let credential = credential_with_quota(&cluster, 200);
    is_used_exactly(&cluster, &credential, 200);

    let key = cluster.admin(&["key", "list"]).json(Exit::Ok)[0].take();
    let revoke = [
        "key",
        "revoke",
        key["id"].as_str().unwrap(),
        "--reason",
        "a test",
    ];
    cluster.admin(&revoke).json(Exit::Ok);
    until("the edge to learn of the revocation", || {
        (reason(&cluster, &credential) == "credential_revoked").then_some(())
    });
    let explained = cluster.admin(&["explain", "--key", key["id"].as_str().unwrap()]);
    explained.fails(Exit::Unavailable, &["edge of release 0.3.0"]);
    let log = cluster.edge_log();
    assert!(!log.contains("decode"), "a node sent something new: {log}");
    cluster.stop_edge();
}

#[test]
#[ignore = "needs the released binary: run `cargo xtask old-edge`"]
fn the_released_edge_is_refused_the_keys_that_it_cannot_enforce() {
    let plan = |extra: &str| {
        format!(
            r#"
            [[plan]]
            id = "balance"
            {extra}
            limit = [{{ name = "calls", quota = 100000, window = "open" }}]
            "#
        )
    };
    let route = "[[route]]\nid = \"all\"\nmatch = \"* /{*rest}\"\n";
    let mut cluster = cluster_with_released_edge();
    let credential = credential_with_quota(&cluster, 100_000);
    for (catalog, expected) in [
        (plan(""), "ok"),
        (plan(r#"scopes = ["orders:read"]"#), "credential_invalid"),
        (plan(""), "ok"),
        (route.to_owned(), "credential_invalid"),
        ("route = []".to_owned(), "ok"),
    ] {
        std::fs::write(cluster.dir().join("change.toml"), &catalog).unwrap();
        let apply = ["apply", "-f", "change.toml", "--reason", "a test"];
        cluster.admin(&apply).json(Exit::Ok);
        until(&format!("{expected} after {catalog}"), || {
            (reason(&cluster, &credential) == expected).then_some(())
        });
    }
    let log = cluster.edge_log();
    assert!(!log.contains("decode"), "a node sent something new: {log}");
    cluster.stop_edge();
}
