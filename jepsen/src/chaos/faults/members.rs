//! The procedures that replace nodes, as `docs/operations` describes them.

use super::super::testbed::{Claim, Name, Testbed, at, until};
use super::machine::kill_all;
use serde_json::json;
use tollgate::output::{Exit, Failure};

/// The most members that a cluster can have.
const MEMBERS_MAX: usize = 5;

/// Kills a node, deletes its data, and replaces it with a new node.
pub(super) async fn lose_disk(bed: &Testbed, claim: &Claim<'_>) -> Result<String, Failure> {
    let old = claim.names[0];
    kill_all(bed, &[old]).await?;
    delete_data(bed, old)?;
    remove(bed, old).await?;
    let new = add(bed).await?;
    Ok(format!(
        "{} lost its data and was removed, and {new} votes in its place",
        claim.words
    ))
}

/// Replaces a running node. The new node comes first, unless the cluster has no room for it.
pub(super) async fn replace(bed: &Testbed, claim: &Claim<'_>) -> Result<String, Failure> {
    let old = claim.names[0];
    let added = if bed.members().len() < MEMBERS_MAX {
        let new = add(bed).await?;
        bed.await_balance(new).await?;
        Some(new)
    } else {
        None
    };
    bed.expect_exit(old);
    remove(bed, old).await?;
    let new = match added {
        Some(new) => new,
        None => add(bed).await?,
    };
    let status = bed.exit_of(old).await?;
    if status.code() != Some(Exit::Removed as i32) {
        return Err(bed.died(old, status));
    }
    delete_data(bed, old)?;
    Ok(format!(
        "{} was removed and exited, and {new} votes in its place",
        claim.words
    ))
}

pub(super) fn delete_data(bed: &Testbed, node: Name) -> Result<(), Failure> {
    let data = bed.local().data(node);
    std::fs::remove_dir_all(&data).map_err(at(&data))
}

async fn remove(bed: &Testbed, name: Name) -> Result<(), Failure> {
    let Name::Node(id) = name else {
        return Err(Failure::failed(format!("{name} is not a node")));
    };
    let body = json!({ "reason": "the node is being replaced" });
    bed.ask_leader(
        &format!("remove-{id}"),
        &format!("/admin/v1/nodes/{id}/remove"),
        &body,
    )
    .await?;
    bed.members.borrow_mut().remove(&id);
    Ok(())
}

/// Starts a new node, adds it, and waits until it votes.
async fn add(bed: &Testbed) -> Result<Name, Failure> {
    let id = bed.new_node().await?;
    let _claim = bed.claim(&[Name::Node(id)]).await?;
    bed.configure(Name::Node(id))?;
    bed.start(&[Name::Node(id)]).await?;
    // The new node may become the leader before the request to add it has been answered.
    bed.members.borrow_mut().insert(id);
    let body =
        json!({ "node": id, "quic": bed.public_address(id), "reason": "it replaces a node" });
    bed.ask_leader(&format!("add-{id}"), "/admin/v1/nodes", &body)
        .await?;
    until("the new node votes", async || {
        let statuses = bed.statuses().await;
        let votes = statuses
            .iter()
            .any(|status| status.node == id && status.voters.contains(&id));
        if votes {
            Ok(Name::Node(id))
        } else {
            Err("it does not".to_owned())
        }
    })
    .await
}
