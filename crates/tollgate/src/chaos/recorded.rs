//! Reads what the cluster recorded about a run: its usage, its accounts and the audit log.

use super::catalog::{TestCatalog, retry};
use crate::admin::client::AdminClient;
use crate::admin::responses::{filtered, pages};
use crate::cli::output::Failure;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;
use tollgate_api::ledger::{Account, UsageTotal};
use tollgate_api::statements::Statement;
use tollgate_core::model::account::Environment;
use tollgate_core::protocol::audit::{Action, AuditEntry, AuditHead, verify_from};

const PAGE: usize = 1000;

/// The delay before a node that lags behind is read again.
pub(super) const READ_AGAIN: Duration = Duration::from_millis(250);

/// What the ledger holds about one customer.
#[derive(Debug, Default)]
pub(crate) struct Books {
    /// The metered units on the meter `requests`.
    pub(crate) metered: u64,
    /// The units on any meter that were recorded as live usage.
    pub(super) live: u64,
    /// The units on the customer's statements.
    pub(super) on_statements: u64,
    /// The accounts of the quota that every customer has.
    pub(crate) accounts: Vec<Account>,
    /// The accounts of further quotas, by the name of the limit.
    pub(crate) windows: BTreeMap<String, Vec<Account>>,
}

impl Books {
    /// The accounts of all quotas.
    pub(crate) fn all(&self) -> impl Iterator<Item = &Account> {
        self.accounts.iter().chain(self.windows.values().flatten())
    }

    /// The accounts of one further quota, one for each window.
    pub(crate) fn of_window(&self, limit: &str) -> &[Account] {
        self.windows.get(limit).map_or(&[], Vec::as_slice)
    }
}

/// Reads the run's rows of a listing, whose parameter `filter` selects one customer's. An operator's
/// cluster may be large, so the whole listing is read only if the cluster is the run's own.
async fn rows<T: serde::de::DeserializeOwned>(
    admin: &AdminClient,
    catalog: &TestCatalog,
    kind: &str,
    filter: &str,
) -> Result<Vec<T>, Failure> {
    let ids = match catalog.environment {
        Environment::Test => catalog.customers.iter().map(|it| Some(&*it.id)).collect(),
        Environment::Live => vec![None],
    };
    let mut rows = Vec::new();
    for id in ids {
        let path = filtered(&format!("/admin/v1/{kind}"), &[(filter, id)]);
        rows.extend(pages(admin, &path, kind, PAGE).await?);
    }
    serde_json::from_value(rows.into()).map_err(Failure::failed)
}

/// Reads the metered units of all customers together.
pub(super) async fn metered(admin: &AdminClient, catalog: &TestCatalog) -> Result<u64, Failure> {
    let usage: Vec<UsageTotal> = rows(admin, catalog, "usage", "license").await?;
    Ok(usage.iter().map(requests).sum())
}

fn requests(row: &UsageTotal) -> u64 {
    if row.meter == "requests" {
        row.units
    } else {
        0
    }
}

/// Reads the books of each customer.
pub(super) async fn books(
    admin: &AdminClient,
    catalog: &TestCatalog,
) -> Result<Vec<Books>, Failure> {
    let mut books = BTreeMap::<String, Books>::new();
    for row in rows::<Statement>(admin, catalog, "statements", "license").await? {
        let units: u64 = row.meters.iter().map(|meter| meter.units).sum();
        books.entry(row.license).or_default().on_statements += units;
    }
    for row in rows::<UsageTotal>(admin, catalog, "usage", "license").await? {
        let books = books.entry(row.license.clone()).or_default();
        books.metered += requests(&row);
        if row.environment != Environment::Test {
            books.live += row.units;
        }
    }
    for row in rows::<Account>(admin, catalog, "accounts", "customer").await? {
        let part = |n| row.account.split('/').nth(n).unwrap_or_default().to_owned();
        let (books, limit) = (books.entry(part(1)).or_default(), part(4));
        match limit == catalog.limit {
            true => books.accounts.push(row),
            false => books.windows.entry(limit).or_default().push(row),
        }
    }
    let customers = catalog.customers.iter();
    Ok(customers
        .map(|it| books.remove(&it.id).unwrap_or_default())
        .collect())
}

/// What one node's audit log showed.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum AuditLog {
    /// The chain continues the anchor. This is its head at the last of the run's revocations.
    Intact(AuditHead),
    /// The chain is broken or lacks a revocation, as the message says.
    Broken(String),
    /// The node could not be read, for this reason.
    Unreadable(String),
}

async fn audit_page(node: &AdminClient, after: u64) -> Result<Vec<AuditEntry>, Failure> {
    let path = format!("/admin/v1/audit?limit={PAGE}&after={after}");
    let mut page: Value = node.get(&path).await?;
    serde_json::from_value(page["entries"].take()).map_err(Failure::failed)
}

/// Reads the head of the audit log, which the log must continue at the end of the run.
pub(super) async fn audit_anchor(admin: &AdminClient) -> Result<AuditHead, Failure> {
    let first: Value = admin.get("/admin/v1/audit?limit=1").await?;
    let newest = first["newest"].as_u64().unwrap_or(0);
    let entries = audit_page(admin, newest.saturating_sub(1)).await?;
    let head = entries.last().map(|entry| (entry.seq, entry.hash));
    Ok(head.unwrap_or(crate::cli::audit_file::FIRST))
}

/// Verifies a node's audit log from `anchor` on, and looks for the revocation of each of
/// `revoked_keys`. A node that lags behind has until `deadline` to catch up.
pub(super) async fn audit_log(
    node: &AdminClient,
    anchor: AuditHead,
    revoked_keys: &[&str],
    deadline: Instant,
) -> AuditLog {
    let mut missing: BTreeSet<String> = revoked_keys.iter().map(|id| format!("key/{id}")).collect();
    let (mut head, mut last_revocation) = (anchor, anchor);
    loop {
        let after = head.0;
        let entries = match retry(deadline, || audit_page(node, after)).await {
            Ok(entries) => entries,
            Err(failure) => return AuditLog::Unreadable(failure.message),
        };
        head = match verify_from(head, &entries) {
            Ok(head) => head,
            Err(error) => return AuditLog::Broken(error.to_string()),
        };
        for entry in &entries {
            if entry.action == Action::Revoke && missing.remove(&*entry.resource) {
                last_revocation = (entry.seq, entry.hash);
            }
        }
        match missing.first() {
            _ if !entries.is_empty() => {}
            None => return AuditLog::Intact(last_revocation),
            Some(key) if Instant::now() >= deadline => {
                return AuditLog::Broken(format!(
                    "it ends at entry {after} without the acknowledged revocation of {key}"
                ));
            }
            Some(_) => tokio::time::sleep(READ_AGAIN).await,
        }
    }
}
