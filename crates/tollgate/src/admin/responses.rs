//! Fetches the listings of the admin API page by page, and builds their queries.

use crate::admin::client::AdminClient;
use crate::cli::output::Failure;
use serde_json::Value;
use std::collections::BTreeMap;
use tollgate_api::ledger::Account;

/// The number of rows requested per page.
const PAGE: usize = 1000;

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
