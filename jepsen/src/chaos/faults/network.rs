//! Faults of the network. Each lasts until the proxies have really dropped datagrams for it.

use super::super::testbed::{Claim, Name, Testbed, until};
use super::Hold;
use crate::proxy::{Chance, Faults};
use std::sync::atomic::Ordering;
use std::time::Duration;
use tollgate::output::Failure;

/// Cuts the claimed processes off from the other nodes, and with `from_edges` also from the edges.
pub(super) async fn partition(
    bed: &Testbed,
    claim: &Claim<'_>,
    from_edges: bool,
    hold: &Hold<'_>,
) -> Result<String, Failure> {
    let from_edges = from_edges && matches!(claim.names[0], Name::Node(_));
    let mut others = others(bed, claim);
    others.retain(|name| from_edges || matches!(name, Name::Node(_)));
    let dropped = cut(bed, &both_ways(&claim.names, &others), hold).await?;
    let whom = if from_edges {
        "nodes and edges"
    } else {
        "nodes"
    };
    Ok(format!(
        "{} lost {dropped} datagrams while cut off from the {whom}",
        claim.words
    ))
}

/// Drops all that the claimed process receives, or all that it sends.
pub(super) async fn one_way(
    bed: &Testbed,
    claim: &Claim<'_>,
    can_send: bool,
    hold: &Hold<'_>,
) -> Result<String, Failure> {
    let name = claim.names[0];
    let link = |other| {
        if can_send {
            (other, name)
        } else {
            (name, other)
        }
    };
    let links: Vec<_> = others(bed, claim).into_iter().map(link).collect();
    let dropped = cut(bed, &links, hold).await?;
    let verb = if can_send { "send" } else { "receive" };
    Ok(format!(
        "{} could only {verb}, and lost {dropped} datagrams",
        claim.words
    ))
}

/// Drops all that an edge receives from one node, or all that it sends there.
pub(super) async fn one_link(
    bed: &Testbed,
    (edge, node): (Name, Name),
    can_send: bool,
    hold: &Hold<'_>,
) -> Result<String, Failure> {
    let (from, to) = if can_send { (node, edge) } else { (edge, node) };
    let dropped = cut(bed, &[(from, to)], hold).await?;
    Ok(format!("{dropped} datagrams from {from} to {to} were lost"))
}

/// Cuts the claimed process off from all nodes but one, which still reaches everybody. The leader is
/// never that one, so a follower or an edge always loses its link to the leader.
pub(super) async fn partial(
    bed: &Testbed,
    claim: &Claim<'_>,
    hold: &Hold<'_>,
) -> Result<String, Failure> {
    let leader = bed.leader().await.map(Name::Node);
    let mut others = others(bed, claim);
    others.retain(|name| matches!(name, Name::Node(_)));
    others.sort_by_key(|name| (Some(*name) != leader, bed.runs(*name)));
    // While a node is being replaced, there may be only one other node.
    let kept = if others.len() > 1 { others.pop() } else { None };
    let dropped = cut(bed, &both_ways(&claim.names, &others), hold).await?;
    let kept = kept.map_or_else(|| "none".to_owned(), |name| format!("only {name}"));
    Ok(format!(
        "{} reached {kept} of the nodes, and lost {dropped} datagrams",
        claim.words
    ))
}

/// Makes all links, or only those of the edges, lose, duplicate, reorder and delay datagrams.
pub(super) async fn lossy(
    bed: &Testbed,
    percent: u32,
    delay_ms: u64,
    only_edges: bool,
    hold: &Hold<'_>,
) -> Result<String, Failure> {
    let (chance, delay) = (Chance::percent(percent), Duration::from_millis(delay_ms));
    let before = bed.datagrams()["lost"];
    bed.degrade(
        Faults {
            loss: chance,
            duplication: chance,
            reordering: chance,
            delay,
            jitter: delay,
        },
        only_edges,
    );
    let lost = keep(hold, || bed.datagrams()["lost"] - before).await;
    bed.degrade(Faults::default(), only_edges);
    let links = if only_edges { "the edges'" } else { "all" };
    Ok(format!(
        "{links} links had {percent}% of loss, duplication and reordering and {delay_ms} ms of delay, and lost {} datagrams",
        lost?
    ))
}

/// The nodes and edges that are not claimed.
fn others(bed: &Testbed, claim: &Claim<'_>) -> Vec<Name> {
    let mut others = bed.nodes_and_edges();
    others.retain(|name| !claim.names.contains(name));
    others
}

fn both_ways(side: &[Name], other_side: &[Name]) -> Vec<(Name, Name)> {
    let links = |one: &Name| {
        let one = *one;
        other_side
            .iter()
            .flat_map(move |other| [(one, *other), (*other, one)])
    };
    side.iter().flat_map(links).collect()
}

async fn cut(bed: &Testbed, links: &[(Name, Name)], hold: &Hold<'_>) -> Result<u64, Failure> {
    let cut = bed.cut(links);
    let dropped = keep(hold, || cut.load(Ordering::Relaxed)).await;
    bed.heal(&cut);
    dropped
}

/// Holds the fault for its time, and then until at least one datagram has been dropped.
async fn keep(hold: &Hold<'_>, dropped: impl Fn() -> u64) -> Result<u64, Failure> {
    hold.wait().await?;
    until("the fault has an effect", async || match dropped() {
        0 => Err("no datagram was dropped".to_owned()),
        count => Ok(count),
    })
    .await
}
