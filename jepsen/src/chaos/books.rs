//! Reads the cluster's final state, after the edges have reported all their usage.

use super::catalog::{DAYS, METERS};
use super::evidence::{Books, Row};
use super::schedule::EDGES;
use super::testbed::{DEADLINE, Name, Testbed, until};
use serde_json::Value;
use std::collections::BTreeMap;
use tollgate::admin::responses::encode;
use tollgate::admin_client::AdminClient;
use tollgate::output::{Exit, Failure};

/// Stops the edges, waits until the nodes agree, and reads their state.
pub(super) async fn close(bed: &Testbed) -> Result<Books, Failure> {
    let began = std::time::Instant::now();
    for edge in (1..=EDGES).map(Name::Edge) {
        // An edge that could not report all its usage does so after its next start.
        while !bed.stop(edge).await? {
            if began.elapsed() > DEADLINE {
                return Err(Failure::failed(format!("{edge} cannot report its usage")));
            }
            bed.start(&[edge]).await?;
        }
    }
    let (admin, catalog) = (bed.admin(&bed.members())?, bed.clients.catalog().clone());
    if catalog.refunds {
        // Usage hides a small loss of a busy account until it stops. The checker judges the result.
        let is_lost = |it: &Row| it.out > 0 && it.limit.is_some() && !it.account.ends_with(DAYS[0]);
        let refunded = until("the last refunds are made", async || {
            let rows = rows(&admin).await.map_err(|failure| failure.message)?;
            rows.into_iter()
                .find(is_lost)
                .map_or(Ok(()), |row| Err(row.account))
        });
        drop(refunded.await);
    }
    let statuses = until("all nodes are at the same index", async || {
        let statuses = bed.healthy().await?;
        let indexes: Vec<u64> = statuses.iter().map(|status| status.ledger_index).collect();
        if indexes.iter().all(|index| *index == indexes[0]) {
            Ok(statuses)
        } else {
            Err(format!("they are at {indexes:?}"))
        }
    })
    .await?;

    let units = |item: &Value| item["units"].as_u64().unwrap_or(0);
    let mut usage = BTreeMap::<String, [u64; 3]>::new();
    for item in list(&admin, "usage", "usage").await? {
        let meter = METERS.iter().position(|meter| item["meter"] == *meter);
        let (Some(customer), Some(meter)) = (item["customer"].as_str(), meter) else {
            return Err(Failure::failed(format!("unexpected usage: {item}")));
        };
        usage.entry(customer.to_owned()).or_default()[meter] += units(&item);
    }
    let mut credits = BTreeMap::new();
    for item in list(&admin, "credits", "credits").await? {
        let mut customers = catalog.customers.iter();
        if let Some(customer) = customers.position(|it| item["customer"] == it.id) {
            *credits.entry(customer).or_default() += units(&item);
        }
    }
    let ids = catalog.keys.iter().map(|key| key.id.as_str());
    let numbers: BTreeMap<&str, usize> = ids.zip(0..).collect();
    let key = |key: &Value| Some((*numbers.get(key["id"].as_str()?)?, key["revoked"] == true));
    let reason = |entry: &Value| Some(entry["reason"].as_str()?.to_owned());
    Ok(Books {
        usage,
        credits,
        rows: rows(&admin).await?,
        suspense: statuses
            .iter()
            .map(|it| it.suspense_units)
            .max()
            .unwrap_or(0),
        keys: list(&admin, "keys", "keys")
            .await?
            .iter()
            .filter_map(key)
            .collect(),
        audited: list(&admin, "audit", "entries")
            .await?
            .iter()
            .filter_map(reason)
            .collect(),
        audit: verify(bed, &["audit", "verify"]).await?,
        reconciliation: verify(bed, &["usage", "reconcile"]).await?,
    })
}

async fn rows(admin: &AdminClient) -> Result<Vec<Row>, Failure> {
    let rows = list(admin, "accounts", "accounts").await?;
    serde_json::from_value(rows.into()).map_err(Failure::failed)
}

/// Runs a command that checks something, and repeats it while the cluster is unavailable. If the
/// check passes, the result is the first sentence of the output.
async fn verify(bed: &Testbed, args: &[&str]) -> Result<Result<String, String>, Failure> {
    until(
        &format!("`tollgate {}` gets an answer", args.join(" ")),
        async || match bed.command(args).await {
            Ok(output) => {
                let sentence = output.lines().find(|line| line.ends_with('.'));
                Ok(Ok(sentence.unwrap_or_default().to_owned()))
            }
            Err((Some(code), output)) if code != Exit::Unavailable as i32 => Ok(Err(output)),
            Err((_, output)) => Err(output),
        },
    )
    .await
}

/// Reads all pages of a listing.
async fn list(admin: &AdminClient, listing: &str, field: &str) -> Result<Vec<Value>, Failure> {
    let (mut all, mut after) = (Vec::new(), String::new());
    loop {
        let path = format!("/admin/v1/{listing}?limit=1000{after}");
        let read = async || admin.get::<Value>(&path).await.map_err(|e| e.message);
        let mut page = until(&format!("GET {path} succeeds"), read).await?;
        let Value::Array(items) = page[field].take() else {
            return Err(Failure::failed(format!(
                "the answer to GET {path} has no `{field}`"
            )));
        };
        all.extend(items);
        after = match &page["next"] {
            Value::Null => return Ok(all),
            Value::String(next) => {
                format!("&after={}", encode(next))
            }
            number => format!("&after={number}"),
        };
    }
}
