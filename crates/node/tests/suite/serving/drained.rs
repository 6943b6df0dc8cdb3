//! Tests draining and resuming nodes.

use super::cluster::{Cluster, PAUSE, eventually};
use super::edge::{Edge, account_of};
use super::handover::owned;
use super::members::at_leader;
use super::{catalog, key_of};
use serde_json::{Value, json};
use std::sync::atomic::{AtomicBool, Ordering};
use tollgate_core::base::ids::{Boot, NodeId, Seq, SessionId, Slot};
use tollgate_core::model::account::AccountId;
use tollgate_core::protocol::command::ReportReply;
use tollgate_core::protocol::message::{LeaseState, ResolveOutcome};

/// Units a second that the edge says it uses, so that its issuer has some ahead.
const DEMAND: u64 = 1000;

async fn set(cluster: &Cluster, once: &str, node: u64, what: &str) -> (u16, Value) {
    let path = format!("/admin/v1/nodes/{node}/{what}");
    at_leader(cluster, once, &path, json!({})).await
}

async fn leader(cluster: &Cluster, node: u64) -> Option<u64> {
    cluster.status(node).await["leader"].as_u64()
}

/// How many slots `node` owns according to `teller`.
async fn owns(cluster: &Cluster, teller: u64, node: u64) -> u64 {
    owned(cluster, teller).await[usize::try_from(node).unwrap() - 1]
}

/// A customer whose units a node issues.
async fn customer_of(cluster: &Cluster, node: u64) -> String {
    let edge = cluster.edge(node).await;
    let is_its = |name: &String| edge.issuer(Slot::of(name)) == Some(NodeId(node));
    let mut names = (0..).map(|number| format!("c{number}"));
    names.find(is_its).unwrap()
}

/// An edge that spends one unit at a time, from whichever node is the issuer.
struct Spender<'a> {
    cluster: &'a Cluster,
    edge: Edge,
    about: (SessionId, Boot),
    account: AccountId,
    /// Of the opening that stands, and how much was granted under it.
    lease_no: u64,
    granted: u64,
    spent: u64,
}

impl Spender<'_> {
    /// Goes on until it is to end; nothing is ever refused. Answers how many units another node
    /// than the first gave.
    async fn spend(&mut self, ends: &AtomicBool) -> u64 {
        let mut elsewhere = 0;
        let mut moved = false;
        while !ends.load(Ordering::Relaxed) || elsewhere == 0 {
            let (account, total) = (&self.account, self.granted + 1);
            let leased = self.edge.lease_here(account, self.lease_no, total, DEMAND);
            match leased.await {
                Ok(line) => {
                    assert_eq!(line.state, LeaseState::Granted, "{line:?}");
                    self.spent += line.granted_total - self.granted;
                    elsewhere += u64::from(moved);
                    self.granted = line.granted_total;
                }
                Err(route) => {
                    // The issuer's replica may lag behind the node that named it, so try again.
                    tokio::time::sleep(PAUSE).await;
                    let (next, _) = route.owner.unwrap();
                    let (session, boot) = self.about;
                    self.edge = self.cluster.edge_of_boot(next.0, session, boot).await;
                    (self.lease_no, self.granted, moved) = (self.lease_no + 1, 0, true);
                }
            }
        }
        elsewhere
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_is_drained_while_its_units_are_spent_and_resumed_after_a_restart() {
    let mut cluster = Cluster::start().await;
    let drained = leader(&cluster, 1).await.unwrap();
    let customer = customer_of(&cluster, drained).await;
    let mut file = catalog(10_000_000);
    file["customer"][0]["id"] = json!(customer);
    file["license"][0]["customer"] = json!(customer);
    let (key, secret) = key_of(&cluster, file).await;
    let mut edge = cluster.edge(drained).await;
    let about = edge.open_session(1).await;
    let answer = edge.resolve(&key, &secret, 1, 1).await;
    let account = account_of(&answer);
    edge.granted_by(&answer, &account, 1).await;
    edge.lease_with_demand(&account, 1, DEMAND, DEMAND).await;
    let rows = cluster.get("/admin/v1/accounts").await;
    let out = rows["accounts"][0]["out"].as_u64();
    assert!(out > Some(DEMAND), "the issuer has some ahead: {rows}");
    let mut spender = Spender {
        cluster: &cluster,
        edge,
        about,
        account: account.clone(),
        lease_no: 1,
        granted: DEMAND,
        spent: DEMAND,
    };

    let ends = AtomicBool::new(false);
    let drain = async {
        let done = set(&cluster, "out", drained, "drain").await;
        ends.store(true, Ordering::Relaxed);
        done
    };
    let ((status, done), _) = tokio::join!(drain, spender.spend(&ends));
    assert_eq!((status, &done["drained"]), (200, &json!(true)), "{done}");
    eventually("it has no slots, and another leads", || async {
        let leader = leader(&cluster, drained).await;
        owns(&cluster, drained, drained).await == 0 && leader.is_some_and(|node| node != drained)
    })
    .await;
    let Spender {
        mut edge, spent, ..
    } = spender;
    let report = edge.report(1, &key, &account, spent);
    let last_seq = Seq(1);
    let settled = ReportReply::Settled { last_seq };
    assert_eq!(edge.send_report(&report).await, settled);

    // It votes and answers as before.
    let told = cluster.status(drained).await;
    assert_eq!(told["drained"], json!([drained]), "{told}");
    assert_eq!(told["role"], json!("follower"), "{told}");
    assert_eq!(told["issuer"]["stranded_units"], json!(0), "{told}");
    eventually("its replica has the report", || async {
        let path = "/admin/v1/accounts";
        let (_, rows) = cluster.ask(drained, "root", "GET", path, &[], None).await;
        rows["accounts"][0]["settled"] == json!(spent)
    })
    .await;
    let mut edge = cluster.edge_of_boot(drained, about.0, about.1).await;
    let answer = edge.resolve(&key, &secret, 1000, 1).await;
    let is_known = matches!(answer.outcome, ResolveOutcome::Principal(_));
    assert!(is_known, "{answer:?}");
    drop(edge);

    cluster.stop_node(drained).await;
    cluster.start_node(drained).await.unwrap();
    cluster.settled().await;
    let told = cluster.status(drained).await;
    assert_eq!(told["drained"], json!([drained]), "{told}");
    assert_eq!(told["slots"][drained.to_string()], Value::Null, "{told}");

    let (status, done) = set(&cluster, "in", drained, "resume").await;
    assert_eq!(status, 200, "{done}");
    eventually("every node has its part", || async {
        let mut parts = owned(&cluster, drained).await;
        parts.sort_unstable();
        parts == [341, 341, 342]
    })
    .await;
    let audit = cluster.get("/admin/v1/audit?after=4").await;
    let entries = audit["entries"].as_array().unwrap().iter();
    let told: Vec<_> = entries
        .map(|entry| (&entry["resource"], &entry["after"]))
        .collect();
    let resource = json!(format!("node/{drained}"));
    let [out, back] = [true, false].map(|drained| json!({ "drained": drained }).to_string().into());
    assert_eq!(told, [(&resource, &out), (&resource, &back)], "{audit}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn drained_nodes_issue_and_lead_only_while_nobody_else_can() {
    let mut cluster = Cluster::start().await;
    let last = leader(&cluster, 1).await.unwrap();
    let drained: Vec<u64> = cluster
        .running()
        .into_iter()
        .filter(|node| *node != last)
        .collect();
    for node in &drained {
        let (status, done) = set(&cluster, &format!("out-{node}"), *node, "drain").await;
        assert_eq!(status, 200, "{done}");
    }
    eventually("the last one issues everything", || async {
        owns(&cluster, last, last).await == 1024
    })
    .await;
    let (status, problem) = set(&cluster, "all", last, "drain").await;
    assert_eq!(status, 409, "{problem}");
    let words = "every other voter is drained";
    assert!(problem.to_string().contains(words), "{problem}");
    let (status, problem) = set(&cluster, "none", 7, "drain").await;
    assert_eq!(status, 404, "{problem}");

    cluster.stop_node(last).await;
    eventually("those that are left issue", || async {
        owned(&cluster, drained[0]).await.iter().sum::<u64>() == 1024
            && owns(&cluster, drained[0], last).await == 0
    })
    .await;
    cluster.start_node(last).await.unwrap();
    eventually("it issues and leads again", || async {
        owns(&cluster, last, last).await == 1024 && leader(&cluster, drained[0]).await == Some(last)
    })
    .await;
    cluster.stop().await;
}
