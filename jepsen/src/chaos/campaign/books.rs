//! Reads the cluster's final state, after the edges have reported all their usage.

use super::catalog::{CUSTOMERS, Key, METERS, customer_id};
use super::evidence::Books;
use super::schedule::EDGES;
use super::testbed::{Name, Testbed, until};
use serde_json::Value;
use std::collections::BTreeMap;
use tollgate::admin_client::AdminClient;
use tollgate::output::{Exit, Failure};

/// Stops the edges, waits until the nodes agree, and reads their state. `keys` is the number of
/// keys that may exist.
pub(super) async fn close(bed: &Testbed, seed: u64, keys: usize) -> Result<Books, Failure> {
    for edge in (1..=EDGES).map(Name::Edge) {
        until(&format!("{edge} has reported all its usage"), async || {
            if bed.stop(edge).await.map_err(|e| e.message)? {
                return Ok(());
            }
            bed.start(&[edge]).await.map_err(|e| e.message)?;
            Err("the cluster did not confirm its shutdown".to_owned())
        })
        .await?;
    }
    until("all nodes are at the same index", async || {
        let statuses = bed.healthy().await?;
        let indexes: Vec<u64> = statuses.iter().map(|status| status.ledger_index).collect();
        if indexes.iter().all(|index| *index == indexes[0]) {
            Ok(())
        } else {
            Err(format!("they are at {indexes:?}"))
        }
    })
    .await?;

    let admin = bed.admin(&bed.members())?;
    let customer =
        |item: &Value| (0..CUSTOMERS.len()).find(|n| item["customer"] == customer_id(*n));
    let units = |item: &Value| item["units"].as_u64().unwrap_or(0);
    let mut usage = vec![[0; 3]; CUSTOMERS.len()];
    for item in list(&admin, "usage", "usage").await? {
        let meter = METERS.iter().position(|meter| item["meter"] == *meter);
        if let (Some(customer), Some(meter)) = (customer(&item), meter) {
            usage[customer][meter] += units(&item);
        }
    }
    let mut credits = BTreeMap::new();
    for item in list(&admin, "credits", "credits").await? {
        if let Some(customer) = customer(&item) {
            *credits.entry(customer).or_default() += units(&item);
        }
    }
    let quota = |license: &Value| {
        let (_, only) = license["terms"]["overrides"].as_object()?.iter().next()?;
        Some((customer(license)?, only["amount"]["quota"].as_u64()?))
    };
    let numbers: BTreeMap<String, usize> =
        (0..keys).map(|n| (Key::numbered(seed, n).id, n)).collect();
    let key = |key: &Value| Some((*numbers.get(key["id"].as_str()?)?, key["revoked"] == true));
    let reason = |entry: &Value| Some(entry["reason"].as_str()?.to_owned());
    Ok(Books {
        usage,
        credits,
        quotas: list(&admin, "licenses", "licenses")
            .await?
            .iter()
            .filter_map(quota)
            .collect(),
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
                format!("&after={}", crate::chaos::cluster::percent_encoded(next))
            }
            number => format!("&after={number}"),
        };
    }
}
