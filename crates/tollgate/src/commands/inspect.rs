//! `tollgate usage` and `tollgate accounts`: read-only reports on a cluster.

use super::unknown_filter::warn_if_unknown;
use crate::admin::client::AdminClient;
use crate::admin::responses;
use crate::cli::args::{AccountsArgs, UsageArgs};
use crate::cli::output::{Failure, OutputFormat, number, say, show, table};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;

// This path is part of the released API.
pub use super::status::status;

/// The number of rows requested per page.
const PAGE: usize = 1000;

/// Runs `usage`.
///
/// # Errors
/// Fails with the node's error message.
pub async fn usage(format: OutputFormat, args: &UsageArgs) -> Result<(), Failure> {
    let client = AdminClient::from_args(&args.admin).await?;
    let filters = [
        ("customer", args.customer.as_deref()),
        ("license", args.license.as_deref()),
        ("from", args.from.as_deref()),
        ("to", args.to.as_deref()),
    ];
    let path = responses::filtered("/admin/v1/usage", &filters);
    let rows = responses::pages(&client, &path, "usage", PAGE).await?;
    if rows.is_empty() {
        warn_if_unknown(&client, "customer", args.customer.as_deref()).await;
        warn_if_unknown(&client, "license", args.license.as_deref()).await;
        let none = if args.from.is_some() || args.to.is_some() {
            "no usage was reported in that period"
        } else {
            "no usage has been reported yet"
        };
        say(format, none);
    }
    show_usage(format, &rows)?;
    if format == OutputFormat::Table && args.license.is_none() {
        let accounts = account_rows(&client, args.customer.as_deref()).await?;
        let lost = accounts.iter().filter(|row| row.lost > 0).count();
        if lost > 0 {
            let lost = number(lost as u64);
            let line = format!(
                "\nAccounts with units that a crash has lost: {lost}. See `tollgate accounts --lost`."
            );
            say(format, line);
        }
    }
    Ok(())
}

fn show_usage(format: OutputFormat, rows: &[Value]) -> Result<(), Failure> {
    show(format, &rows, |rows| {
        if rows.is_empty() {
            return String::new();
        }
        let word = |row: &Value, field: &str| row[field].as_str().unwrap_or("-").to_owned();
        let units = |row: &Value| row["units"].as_u64().unwrap_or(0);
        let mut totals = BTreeMap::<String, u64>::new();
        for row in rows.iter() {
            let total = totals.entry(word(row, "meter")).or_default();
            *total = total.saturating_add(units(row));
        }
        let mut shown: Vec<Vec<String>> = rows
            .iter()
            .map(|row| {
                let mut cells: Vec<String> = ["customer", "license", "environment", "meter", "key"]
                    .map(|f| word(row, f))
                    .into();
                cells.push(number(units(row)));
                cells
            })
            .collect();
        for (meter, total) in totals {
            shown.push(
                ["(total)", "", "", &meter, "", &number(total)]
                    .map(str::to_owned)
                    .into(),
            );
        }
        table(
            &[
                "customer",
                "license",
                "environment",
                "meter",
                "key",
                "units",
            ],
            shown,
        )
    })
}

/// A row of the output of `accounts`. An older node does not send the fields from `remaining` on.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct AccountRow {
    account: String,
    settled: u64,
    out: u64,
    excess: u64,
    late: u64,
    closed: bool,
    limit: Option<u64>,
    remaining: Option<u64>,
    overage_cap: Option<u64>,
    included: Option<u64>,
    credits: u64,
    overage: u64,
    billable: u64,
    grace: u64,
    throttled: u64,
    shadow: u64,
    /// The outstanding units that were lost in a crash.
    lost: u64,
    end_ms: Option<u64>,
}

async fn account_rows(
    client: &AdminClient,
    customer: Option<&str>,
) -> Result<Vec<AccountRow>, Failure> {
    let path = responses::filtered("/admin/v1/accounts", &[("customer", customer)]);
    let rows = responses::pages(client, &path, "accounts", PAGE).await?;
    serde_json::from_value(rows.into()).map_err(Failure::failed)
}

/// Runs `accounts`.
///
/// # Errors
/// Fails with the node's error message.
pub async fn accounts(format: OutputFormat, args: &AccountsArgs) -> Result<(), Failure> {
    let client = AdminClient::from_args(&args.admin).await?;
    let mut rows = account_rows(&client, args.customer.as_deref()).await?;
    if args.lost {
        rows.retain(|account| account.lost > 0);
    }
    if args.out {
        rows.retain(|account| account.out > 0);
        rows.sort_by_key(|account| std::cmp::Reverse(account.out));
    }
    if rows.is_empty() {
        warn_if_unknown(&client, "customer", args.customer.as_deref()).await;
        let none = if args.lost {
            "no units are known to be lost"
        } else if args.out {
            "no units are outstanding: all leased units were settled or returned"
        } else {
            "there are no accounts yet, because no units have been leased or used"
        };
        say(format, none);
    }
    show(format, &rows, |rows| {
        if rows.is_empty() {
            return String::new();
        }
        let shows_tally = rows.iter().any(|row| row.credits > 0 || row.overage > 0);
        let shows_lost = rows.iter().any(|account| account.lost > 0);
        let shown = rows.iter().map(|row| {
            let mut cells = vec![
                row.account.clone(),
                number(row.settled),
                number(row.out),
                row.limit.map_or("none".to_owned(), number),
                number(row.excess),
                number(row.late),
                if row.closed { "closed" } else { "open" }.to_owned(),
            ];
            if shows_tally {
                cells.push(row.included.map_or("-".to_owned(), number));
                cells.extend([row.credits, row.overage, row.billable].map(number));
            }
            cells.extend(shows_lost.then(|| number(row.lost)));
            cells
        });
        let mut columns = vec![
            "account", "settled", "out", "limit", "excess", "late", "window",
        ];
        if shows_tally {
            columns.extend(["included", "credits", "overage", "billable"]);
        }
        columns.extend(shows_lost.then_some("lost"));
        table(&columns, shown)
    })
}
