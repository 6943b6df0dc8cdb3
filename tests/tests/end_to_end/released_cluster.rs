//! Upgrades a cluster of release 0.2.0 or 0.3.0 under traffic, and checks its bills. The edge stays at
//! that release until the next period has begun.
//!
//! `cargo xtask old-edge` builds those binaries, names them in variables and runs these tests.

use crate::process::{PROGRAM, post, until};
use crate::seller::{DECEMBER, Seller};
use serde_json::{Value, json};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;
use tollgate_core::protocol::version::CLUSTER_VERSION;

const DAY_S: i64 = 24 * 3600;

#[test]
#[ignore = "needs the released binary: run `cargo xtask old-edge`"]
fn a_rolling_upgrade_from_0_2_keeps_closed_statements_and_completes_open_ones() {
    bills_survive_an_upgrade("TOLLGATE_BINARY_0_2", 3);
}

#[test]
#[ignore = "needs the released binary: run `cargo xtask old-edge`"]
fn a_rolling_upgrade_from_0_3_keeps_closed_statements_and_completes_open_ones() {
    bills_survive_an_upgrade("TOLLGATE_BINARY_0_3", 4);
}

/// `variable` names the released binary, whose clusters have `cluster_version`.
fn bills_survive_an_upgrade(variable: &str, cluster_version: u32) {
    let Some(released) = std::env::var_os(variable) else {
        panic!("set {variable}, or run `cargo xtask old-edge`");
    };
    let mut seller = Seller::new();
    seller.cluster.program = std::fs::canonicalize(released).unwrap();
    seller.cluster.start_nodes();
    seller.sign_up(&[
        ("busy", "small", ""),
        ("closed", "small", ""),
        ("credits", "small", ""),
        ("new-day", "small", ""),
        ("own-day", "small", "billing_day = 15"),
        ("to-azores", "small", ""),
        ("upgrade", "small", ""),
    ]);
    seller.cluster.start_edge();
    seller.change("credit add --license credits --meter requests --units 50");
    let open = ["credits", "new-day", "own-day", "to-azores", "upgrade"];
    seller.spend(&[("busy", 99), ("closed", 130)]);
    seller.spend(&open.map(|license| (license, 120)));
    let closed = seller.change(&format!(
        "statement close --license closed --period {DECEMBER}"
    ));

    upgrade_under_traffic(&mut seller, cluster_version);
    seller.change("license update new-day --billing-day 15");
    seller.change("customer update to-azores --time-zone Atlantic/Azores");
    seller.change("license update upgrade --plan large");
    seller.await_edge("upgrade");
    seller.spend(&open.map(|license| (license, 40)));

    seller.jump_to(-3);
    seller.await_reset_in("new-day", 14 * 24);
    seller.await_reset_in("to-azores", 31 * 24 + 1);
    seller.spend(&[("new-day", 60), ("to-azores", 60)]);
    let log = seller.cluster.edge_log();
    assert!(!log.contains("decode"), "a node sent something new: {log}");
    seller.cluster.stop_edge();
    seller.cluster.start_edge();
    seller.spend(&[("new-day", 60), ("to-azores", 60)]);

    seller.jump_to(16 * DAY_S);
    seller.await_reset_in("own-day", 29 * 24);
    for license in seller.credentials.keys() {
        until("December to close", || {
            (seller.statement(license, DECEMBER)["status"] == "closed").then_some(())
        });
    }
    assert_eq!(
        seller.bills(),
        [
            &format!(
                "busy 2079-12 small 100+0+0+{}",
                seller.admitted["busy"] - 100
            ),
            "closed 2079-12 small 100+0+0+30",
            "credits 2079-12 small 100+50+0+10",
            "new-day 2079-12 small 100+0+0+60",
            "new-day 2080-01-01 small 100+0+0+20",
            "own-day 2079-12 small 100+0+0+60",
            "to-azores 2079-12 small 100+0+0+60",
            "to-azores 2080-01 small 100+0+0+20",
            "upgrade 2079-12 large 140+0+0+20",
        ]
    );
    assert_eq!(
        seller.statement("closed", DECEMBER)["closed"],
        closed["closed"]
    );
    assert_eq!(seller.read("usage reconcile")["agrees"], true);
    seller.read("audit verify");
}

/// Replaces one node after the other and raises the cluster version, while `busy` makes checks.
fn upgrade_under_traffic(seller: &mut Seller, cluster_version: u32) {
    let edge = seller.cluster.edge_address();
    let body = json!({ "credential": seller.credentials["busy"] }).to_string();
    let (running, stopped) = mpsc::channel::<()>();
    let traffic = std::thread::spawn(move || {
        let mut allowed = 0;
        while stopped.recv_timeout(Duration::from_millis(5)) == Err(RecvTimeoutError::Timeout) {
            let (_, answer) = post(&edge, "/v1/check", &body).unwrap();
            allowed +=
                u64::from(serde_json::from_str::<Value>(&answer).unwrap()["allowed"] == true);
        }
        allowed
    });
    let await_more_usage = |seller: &Seller| {
        let units = || seller.statement("busy", DECEMBER)["meters"][0]["units"].as_u64();
        let before = units();
        until("more usage", || (units() > before).then_some(()));
    };
    seller.cluster.program = PROGRAM.into();
    for node in 1..=3 {
        seller.cluster.restart_oldest_node(node);
        await_more_usage(seller);
    }
    let changed = u32::from(cluster_version < CLUSTER_VERSION);
    assert_eq!(seller.change("cluster upgrade")["changed"], changed);
    await_more_usage(seller);
    drop(running);
    *seller.admitted.entry("busy").or_default() += traffic.join().unwrap();
}
