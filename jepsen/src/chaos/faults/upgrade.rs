//! Rolling restarts and upgrades, as `docs/operations/upgrade.md` describes them.

use super::super::testbed::{Name, Testbed, until};
use serde_json::{Value, json};
use tollgate::commands::cluster::UPGRADE_PATH;
use tollgate::output::{Exit, Failure};

/// Restarts the nodes and then the edges one at a time, with the binary under test, and raises the
/// cluster version. A version never falls, so later upgrades in a campaign are rolling restarts.
pub(super) async fn upgrade(bed: &Testbed) -> Result<String, Failure> {
    let before = lowest_version(bed).await?;
    for name in bed.nodes_and_edges() {
        restart_one(bed, name).await?;
    }
    let version = match raise(bed).await? {
        after if after == before => format!("stays at {after}"),
        after => format!("rose from {before} to {after}"),
    };
    Ok(format!(
        "all nodes and edges were restarted in turn, and the cluster version {version}"
    ))
}

/// Upgrades only the nodes. The cluster version must rise by command, and only after the last one.
pub(super) async fn upgrade_nodes(bed: &Testbed) -> Result<String, Failure> {
    let (before, members) = (lowest_version(bed).await?, bed.members());
    if before == 0 {
        return Err(Failure::usage(
            "the older build reports no cluster version, so it cannot share a cluster with this one",
        ));
    }
    for (done, id) in members.iter().enumerate() {
        if done > 0 {
            expect_refusal(bed, &members[done..]).await?;
        }
        restart_one(bed, Name::Node(*id)).await?;
        let statuses = bed.statuses().await;
        if let Some(early) = statuses.iter().find(|it| it.cluster_version != before) {
            let words = format!("node-{} left version {before} before the raise", early.node);
            return Err(Failure::failed(words));
        }
    }
    match raise(bed).await? {
        after if after > before => Ok(format!(
            "all nodes were upgraded in turn, and the cluster version rose from {before} to {after}"
        )),
        after => Err(Failure::failed(format!("the version is still {after}"))),
    }
}

pub(super) async fn restart(bed: &Testbed, rounds: u64) -> Result<String, Failure> {
    for id in (0..rounds).flat_map(|_| bed.members()) {
        restart_one(bed, Name::Node(id)).await?;
    }
    Ok(format!("each node was restarted in turn, {rounds} times"))
}

/// Shuts a process down gracefully, and starts it with the binary under test.
async fn restart_one(bed: &Testbed, name: Name) -> Result<(), Failure> {
    let _claim = bed.claim(&[name]).await?;
    bed.older.borrow_mut().remove(&name);
    bed.stop(name).await?;
    bed.start(&[name]).await?;
    until("the cluster is healthy", async || bed.healthy().await).await?;
    bed.await_balance(name).await
}

async fn lowest_version(bed: &Testbed) -> Result<u32, Failure> {
    let statuses = until("the cluster is healthy", async || bed.healthy().await).await?;
    let versions = statuses.iter().map(|status| status.cluster_version);
    Ok(versions.min().unwrap_or(0))
}

/// Raises the cluster version, and returns it once every node has it.
async fn raise(bed: &Testbed) -> Result<u32, Failure> {
    let key = format!("upgrade-{}", bed.now_us());
    let body = json!({ "reason": "all nodes run the new binary" });
    bed.ask_leader(&key, UPGRADE_PATH, &body).await?;
    until("every node is at the newest cluster version", async || {
        let statuses = bed.healthy().await?;
        let mut all = statuses.iter();
        match all.find(|it| it.cluster_version < it.supported_cluster_version) {
            Some(it) => Err(format!(
                "node-{} is at version {}",
                it.node, it.cluster_version
            )),
            None => Ok(statuses[0].cluster_version),
        }
    })
    .await
}

/// Checks that a raise is refused with a message that names all the `old` nodes.
async fn expect_refusal(bed: &Testbed, old: &[u64]) -> Result<(), Failure> {
    let (admin, body) = (bed.admin(&bed.members())?, json!({ "reason": "too early" }));
    let names_all = |message: &str| {
        let is_named = |node| message.contains(&format!("node {node} supports only"));
        old.iter().all(is_named)
    };
    match admin.post::<Value>(UPGRADE_PATH, &[], &body).await {
        Err(refusal) if refusal.exit == Exit::Conflict && names_all(&refusal.message) => Ok(()),
        other => Err(Failure::failed(format!(
            "while nodes {old:?} were old, a raise was answered with {other:?}"
        ))),
    }
}
