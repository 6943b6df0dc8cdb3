//! Reads what the cluster recorded about a run: its usage, its accounts and the audit log.

use super::catalog::{Customer, retry};
use crate::admin::client::AdminClient;
use crate::admin::responses::{Accounts, pages};
use crate::cli::output::Failure;
use serde_json::Value;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;
use tollgate_api::ledger::{Account, UsageTotal};
use tollgate_api::statements::Statement;
use tollgate_core::protocol::audit::{Action, AuditEntry, AuditHead, verify_from};

const PAGE: usize = 1000;

/// The delay before a node that lags behind is read again.
pub(super) const READ_AGAIN: Duration = Duration::from_millis(250);

/// What the ledger holds about one customer.
#[derive(Debug, Default)]
pub(super) struct Books {
    /// The metered units on the meter `requests`.
    pub(super) metered: u64,
    /// The units on any meter that were recorded as live usage.
    pub(super) live: u64,
    /// The units on the customer's statements.
    pub(super) on_statements: u64,
    pub(super) accounts: Vec<Account>,
}

async fn rows<T: serde::de::DeserializeOwned>(
    admin: &AdminClient,
    kind: &str,
    license: &str,
) -> Result<Vec<T>, Failure> {
    let path = format!("/admin/v1/{kind}?license={license}");
    let rows = pages(admin, &path, kind, PAGE).await?;
    serde_json::from_value(rows.into()).map_err(Failure::failed)
}

/// Reads the metered units of all customers together.
pub(super) async fn metered(admin: &AdminClient, customers: &[Customer]) -> Result<u64, Failure> {
    let mut sum = 0;
    for customer in customers {
        sum += requests(&rows(admin, "usage", &customer.id).await?);
    }
    Ok(sum)
}

fn requests(usage: &[UsageTotal]) -> u64 {
    let requests = usage.iter().filter(|row| row.meter == "requests");
    requests.map(|row| row.units).sum()
}

/// Reads the books of each customer.
pub(super) async fn books(
    admin: &AdminClient,
    customers: &[Customer],
) -> Result<Vec<Books>, Failure> {
    let mut books = Vec::new();
    for Customer { id, .. } in customers {
        let statements: Vec<Statement> = rows(admin, "statements", id).await?;
        let usage: Vec<UsageTotal> = rows(admin, "usage", id).await?;
        let test = tollgate_core::model::account::Environment::Test;
        let live = usage.iter().filter(|row| row.environment != test);
        let billed = statements.iter().flat_map(|statement| &statement.meters);
        let accounts = Accounts::read(admin, Some(id)).await?;
        books.push(Books {
            metered: requests(&usage),
            live: live.map(|row| row.units).sum(),
            on_statements: billed.map(|meter| meter.units).sum(),
            accounts: accounts.iter().cloned().collect(),
        });
    }
    Ok(books)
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
