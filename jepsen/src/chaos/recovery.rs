//! Waits until the cluster gives service again, and records how long that took.

use super::administrator::sign_up;
use super::catalog::{AMPLE, Customer, ROUTES};
use super::evidence::{Outcome, Recovery, Timed};
use super::schedule::Watch;
use super::testbed::{Name, Testbed, poll, until};
use futures::future::try_join_all;
use std::net::SocketAddr;
use std::time::Duration;
use tollgate::output::Failure;

/// The customers that sign up after each episode.
const NEWCOMERS: usize = 8;

/// The new customers with which service is timed. All of them miss the slots of one of three nodes
/// once in 16,000 times.
pub(super) const TIMED_NEWCOMERS: usize = 24;

/// The pause between two attempts at something that is timed.
const TIMED_PAUSE: Duration = Duration::from_millis(5);

/// Waits for `recovered`, and records its duration or its failure.
pub(super) async fn measure(
    bed: &Testbed,
    recovered: impl Future<Output = Result<(), Failure>>,
) -> Result<u64, Failure> {
    let from_us = bed.now_us();
    let took_us = recovered.await.map(|()| bed.now_us() - from_us);
    let mut evidence = bed.evidence.borrow_mut();
    evidence.recoveries.push(Recovery {
        from_us,
        took_us: took_us.as_ref().copied().map_err(ToString::to_string),
    });
    if let Ok(took_us) = took_us {
        for restore in &mut evidence.restores {
            restore.recovered_us = restore.recovered_us.min(from_us + took_us);
        }
    }
    took_us
}

/// Returns when all members are in service, new customers can sign up and are admitted at every
/// edge, and every edge gives every customer of the mixed load a real decision.
pub(super) async fn full_service(bed: &Testbed) -> Result<(), Failure> {
    until("the cluster is healthy", async || bed.healthy().await).await?;
    serve(bed, &sign_up(bed, NEWCOMERS).await?, is_admitted).await?;
    let mut keys = bed.clients.catalog().mix.clone();
    keys.dedup();
    serve(bed, &keys, |customer, outcome| match outcome {
        Outcome::Refused("quota_exceeded") => customer.quotas.iter().any(|it| it.units < AMPLE),
        Outcome::Refused("rate_limited") => customer.rate.is_some(),
        other => other == Outcome::Ok,
    })
    .await
}

/// Tells whether a customer got the outcome that is waited for.
pub(super) type Expected = fn(&Customer, Outcome) -> bool;

pub(super) fn is_admitted(_: &Customer, outcome: Outcome) -> bool {
    outcome == Outcome::Ok
}

/// Repeats a request with each key at each edge until its outcome is the expected one.
pub(super) async fn serve(bed: &Testbed, keys: &[usize], is: Expected) -> Result<(), Failure> {
    let edges = bed.clients.edges.iter();
    let probes = edges.flat_map(|edge| keys.iter().map(|key| probe(bed, *edge, *key, is, None)));
    try_join_all(probes).await.map(drop)
}

async fn probe(
    bed: &Testbed,
    edge: (u64, SocketAddr),
    key: usize,
    is_expected: Expected,
    pause: Option<Duration>,
) -> Result<(), Failure> {
    let customer = bed.clients.catalog().owner(key).clone();
    let (.., cost) = ROUTES[customer.quotas.first().map_or(0, |quota| quota.meter)];
    let mut client = bed.clients.client(edge);
    let what = format!("edge-{} serves {}", edge.0, customer.id);
    poll(&what, pause, async || {
        match bed.clients.request(&mut client, key, cost).await {
            outcome if is_expected(&customer, outcome) => Ok(()),
            outcome => Err(format!("the outcome is {outcome:?}")),
        }
    })
    .await
}

/// Times what must happen while a fault of `victims` is active, which began at `from_us`.
pub(super) async fn time_fault(
    bed: &Testbed,
    watch: Watch,
    victims: &[Name],
    from_us: u64,
) -> Result<(), Failure> {
    match watch {
        Watch::Nothing | Watch::Repair | Watch::Rejoin => Ok(()),
        Watch::Takeover(what) => time_service(bed, what, from_us).await,
        Watch::Election => {
            poll(
                "the others agree on a leader",
                Some(TIMED_PAUSE),
                async || {
                    let mut others = bed.statuses().await;
                    others.retain(|status| !victims.contains(&Name::Node(status.node)));
                    let mut ids = others.iter().map(|status| status.node);
                    let leader = ids.find(|id| others.iter().all(|it| it.leader == Some(*id)));
                    let leader = leader.filter(|_| others.len() > bed.members().len() / 2);
                    leader.ok_or_else(|| "they do not".to_owned())
                },
            )
            .await?;
            bed.timed(Timed::Election, from_us);
            time_service(bed, Timed::Service, from_us).await
        }
    }
}

/// Times what must follow the repair of a fault, which began at `from_us`.
pub(super) async fn time_repair(
    bed: &Testbed,
    watch: Watch,
    victims: &[Name],
    from_us: u64,
) -> Result<(), Failure> {
    if let (Watch::Rejoin, [Name::Node(id)]) = (watch, victims) {
        bed.await_catch_up(*id).await?;
        bed.timed(Timed::CatchUp, from_us);
    }
    match watch {
        Watch::Nothing => Ok(()),
        _ => time_service(bed, Timed::Service, from_us).await,
    }
}

/// Waits until the running edges have admitted customers that they never saw, which takes leases.
async fn time_service(bed: &Testbed, what: Timed, from_us: u64) -> Result<(), Failure> {
    let keys = bed.unseen.borrow_mut().pop();
    let keys = keys.ok_or_else(|| Failure::failed("no new customers are left to time service"))?;
    let edges = bed.clients.edges.iter();
    let edges: Vec<_> = edges.filter(|it| bed.runs(Name::Edge(it.0))).collect();
    let pairs = keys.into_iter().zip(edges.into_iter().cycle());
    let probes = pairs.map(|(key, edge)| probe(bed, *edge, key, is_admitted, Some(TIMED_PAUSE)));
    try_join_all(probes).await?;
    bed.timed(what, from_us);
    Ok(())
}
