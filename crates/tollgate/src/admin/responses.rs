//! The responses of the admin API that the commands and the demo use, and functions to fetch them.
//!
//! Unknown fields are ignored, because a newer node may send more of them.

use crate::admin::client::AdminClient;
use crate::cli::output::Failure;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;

/// The number of rows requested per page.
const PAGE: usize = 1000;

/// The cluster's leader and slot owners, as reported by one node.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ClusterStatus {
    /// The id of the node that responded.
    pub node: u64,
    /// The leader, if one is known.
    pub leader: Option<u64>,
    /// Last log index applied.
    pub applied: u64,
    /// Ledger time, in ms since 1970.
    pub ledger_time_ms: u64,
    /// The number of slots that each node owns.
    pub slots: BTreeMap<u64, usize>,
    /// Slots without an owner.
    pub unowned: usize,
}

/// The former name of [`ClusterStatus`].
pub type ClusterView = ClusterStatus;

impl ClusterStatus {
    /// Fetches the status from the first node that responds.
    ///
    /// # Errors
    /// Fails if no node responds.
    pub async fn read(admin: &AdminClient) -> Result<Self, Failure> {
        admin.get("/admin/v1/status").await
    }

    /// The number of slots that a node issues.
    #[must_use]
    pub fn slots_of(&self, node: u64) -> usize {
        self.slots.get(&node).copied().unwrap_or(0)
    }

    /// The nodes that issue slots.
    #[must_use]
    pub fn owners(&self) -> Vec<u64> {
        self.slots
            .iter()
            .filter(|(_, count)| **count > 0)
            .map(|(node, _)| *node)
            .collect()
    }

    /// The number of slots that have no owner, or an owner in `dead`.
    #[must_use]
    pub fn unowned_without(&self, dead: &[u64]) -> usize {
        self.unowned + dead.iter().map(|node| self.slots_of(*node)).sum::<usize>()
    }

    /// True if there is a leader, every slot has an owner, and none of them is in `dead`.
    #[must_use]
    pub fn all_owned_without(&self, dead: &[u64]) -> bool {
        self.unowned_without(dead) == 0 && self.leader.is_some_and(|leader| !dead.contains(&leader))
    }
}

/// A quota account in the ledger.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Account {
    /// The account's name.
    pub account: String,
    /// Units reported as used.
    pub settled: u64,
    /// Outstanding units, which have left the ledger and are neither settled nor returned.
    pub out: u64,
    /// The settled units that were never outstanding.
    pub excess: u64,
    /// The units that were reported after the window was closed.
    pub late: u64,
    /// True if the window is closed, so that the total is final except for late reports.
    pub closed: bool,
    /// The limit in force.
    pub limit: Option<u64>,
}

/// Fetches all pages of a listing. `kind` is the response field that holds the rows.
///
/// # Errors
/// Fails if a page cannot be fetched.
pub async fn pages(
    admin: &AdminClient,
    path: &str,
    kind: &str,
    page: usize,
) -> Result<Vec<Value>, Failure> {
    let mut rows = Vec::new();
    for_each_page(admin, path, kind, page, |found| {
        rows.extend(found);
        Ok(())
    })
    .await?;
    Ok(rows)
}

/// Like [`pages`], but hands each page to `take` instead of keeping all rows.
///
/// # Errors
/// Fails if a page cannot be fetched, or with the error of `take`.
pub async fn for_each_page(
    admin: &AdminClient,
    path: &str,
    kind: &str,
    page: usize,
    mut take: impl FnMut(Vec<Value>) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut after = String::new();
    let joint = if path.contains('?') { '&' } else { '?' };
    loop {
        let mut answer: Value = admin
            .get(&format!("{path}{joint}limit={page}{after}"))
            .await?;
        if let Value::Array(found) = answer[kind].take() {
            take(found)?;
        }
        match answer["next"].as_str() {
            Some(next) => after = format!("&after={}", encode(next)),
            None => return Ok(()),
        }
    }
}

/// The accounts of a ledger.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Accounts {
    rows: BTreeMap<String, Account>,
}

impl Accounts {
    /// Fetches all accounts, or those of one customer.
    ///
    /// # Errors
    /// Fails if a page cannot be fetched.
    pub async fn read(admin: &AdminClient, customer: Option<&str>) -> Result<Self, Failure> {
        let filter = customer.map(|customer| format!("?customer={}", encode(customer)));
        let path = format!("/admin/v1/accounts{}", filter.unwrap_or_default());
        let mut rows = BTreeMap::new();
        for row in pages(admin, &path, "accounts", PAGE).await? {
            let row: Account = serde_json::from_value(row).map_err(Failure::failed)?;
            rows.insert(row.account.clone(), row);
        }
        Ok(Self { rows })
    }

    /// Collects the given accounts.
    pub fn of(rows: impl IntoIterator<Item = Account>) -> Self {
        let named = |row: Account| (row.account.clone(), row);
        Self {
            rows: rows.into_iter().map(named).collect(),
        }
    }

    /// Looks up an account by name.
    #[must_use]
    pub fn get(&self, account: &str) -> Option<&Account> {
        self.rows.get(account)
    }

    /// Returns a customer's accounts for one limit, across all its windows.
    pub fn of_limit(&self, customer: &str, limit: &str) -> impl Iterator<Item = &Account> {
        self.rows.values().filter(move |row| {
            let mut parts = row.account.split('/');
            parts.nth(1) == Some(customer) && parts.nth(2) == Some(limit)
        })
    }

    /// Returns all accounts, ordered by name.
    pub fn iter(&self) -> impl Iterator<Item = &Account> {
        self.rows.values()
    }
}

/// Fetches each customer's metered units, summed over licenses, environments, meters and keys.
///
/// # Errors
/// Fails if a page cannot be fetched.
pub async fn usage(admin: &AdminClient) -> Result<BTreeMap<String, u64>, Failure> {
    let mut sums = BTreeMap::new();
    for row in pages(admin, "/admin/v1/usage", "usage", PAGE).await? {
        let (Some(customer), Some(units)) = (row["customer"].as_str(), row["units"].as_u64())
        else {
            return Err(Failure::failed(format!(
                "the node sent a usage row without `customer` or `units`: {row}"
            )));
        };
        *sums.entry(customer.to_owned()).or_default() += units;
    }
    Ok(sums)
}

/// Appends the filters that have a value to `path` as query parameters.
#[must_use]
pub fn filtered(path: &str, filters: &[(&str, Option<&str>)]) -> String {
    let mut path = path.to_owned();
    for (name, value) in filters {
        if let Some(value) = value {
            let joint = if path.contains('?') { '&' } else { '?' };
            path.push_str(&format!("{joint}{name}={}", encode(value)));
        }
    }
    path
}

/// Percent-encodes a query value.
#[must_use]
pub fn encode(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            out.push(char::from(byte));
        } else {
            out.push_str(&format!("%{byte:02X}"));
        }
    }
    out
}
