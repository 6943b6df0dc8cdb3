//! Waits until the cluster gives full service again, and records how long that took.

use super::administrator::{APPLY, raisable, submit};
use super::catalog::{self, CUSTOMERS, Plan, customer_id};
use super::evidence::Recovery;
use super::http::Connection;
use super::load::{Clients, send};
use super::testbed::{Testbed, until};
use crate::chaos::history::Outcome;
use futures::future::try_join_all;
use serde_json::json;
use tollgate::output::Failure;

/// The customers that sign up after each episode. Their slots are spread over the nodes.
const NEWCOMERS: usize = 8;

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
/// edge, and every edge gives every old customer a real decision.
pub(super) async fn full_service(
    bed: &Testbed,
    clients: &Clients,
    seed: u64,
) -> Result<(), Failure> {
    until("the cluster is healthy", async || bed.healthy().await).await?;
    let batch = bed.evidence.borrow().recoveries.len() as u64;
    let (file, keys) = catalog::newcomers(seed, batch, NEWCOMERS);
    submit(
        bed,
        &format!("sign-ups-{batch}"),
        APPLY,
        json!({ "file": file }),
    )
    .await?;
    let newcomers = clients.gateways.iter().flat_map(|(edge, gateway)| {
        keys.iter().map(move |key| async move {
            until(
                &format!("edge-{edge} admits a new customer"),
                async || match send(&mut Connection::new(*gateway), &key.credential, 0)
                    .await
                    .0
                {
                    Outcome::Ok => Ok(()),
                    other => Err(format!("the outcome is {other:?}")),
                },
            )
            .await
        })
    });
    try_join_all(newcomers).await?;
    let is_decided = |plan: Plan, outcome| match outcome {
        Outcome::Ok => true,
        Outcome::Refused("quota_exceeded") => plan.quota().is_some(),
        Outcome::Refused("rate_limited") => plan == Plan::Paced,
        _ => false,
    };
    probe(
        clients,
        &(0..CUSTOMERS.len()).collect::<Vec<_>>(),
        is_decided,
    )
    .await
}

/// Returns when every edge admits each customer whose quota has just been raised.
pub(super) async fn raises_are_usable(clients: &Clients) -> Result<(), Failure> {
    let customers: Vec<usize> = raisable()
        .into_iter()
        .map(|(customer, _)| customer)
        .collect();
    probe(clients, &customers, |_, outcome| outcome == Outcome::Ok).await
}

/// Repeats a request of each customer at each edge until its outcome is the expected one.
async fn probe(
    clients: &Clients,
    customers: &[usize],
    is_expected: fn(Plan, Outcome) -> bool,
) -> Result<(), Failure> {
    let probes = clients.gateways.iter().flat_map(|(edge, gateway)| {
        customers.iter().map(move |customer| async move {
            let plan = CUSTOMERS[*customer];
            // Route N is the first that has a cost on meter N.
            let route = plan.quota().map_or(0, |quota| quota.meter);
            until(
                &format!("edge-{edge} serves {}", customer_id(*customer)),
                async || {
                    let outcome = clients
                        .request(&mut Connection::new(*gateway), *edge, *customer, route)
                        .await;
                    if is_expected(plan, outcome) {
                        Ok(())
                    } else {
                        Err(format!("the outcome is {outcome:?}"))
                    }
                },
            )
            .await
        })
    });
    try_join_all(probes).await.map(drop)
}
