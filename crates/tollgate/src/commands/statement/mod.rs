//! `tollgate statement`: shows, lists, closes and corrects statements, and changes their settings.

mod csv;
mod text;

use super::change::{post, send};
use super::unknown_filter::warn_if_unknown;
use crate::admin::client::AdminClient;
use crate::admin::responses::{self, encode};
use crate::cli::args::{
    self, BillingSettingsArgs, ChangeArgs, ConnectionArgs, Overlap, StatementCommand,
};
use crate::cli::output::{Failure, OutputFormat, csv_rows, say, show, warn};
use hyper::Method;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tollgate_api::statements::{
    self as api, CloseStatement, NewAdjustment, Statement, UpdateBillingSettings,
};

const SETTINGS_PATH: &str = "/admin/v1/billing/settings";

/// The number of statements requested per page.
const PAGE: usize = 1000;

/// Runs the command.
///
/// # Errors
/// Fails with the node's error message.
pub async fn run(format: OutputFormat, args: &args::StatementArgs) -> Result<(), Failure> {
    match &args.command {
        None => {
            let license = args.license.as_deref().unwrap_or_default();
            show_one(format, &args.admin, &path(license, &args.period)).await
        }
        Some(StatementCommand::Show {
            license,
            period,
            admin,
        }) => show_one(format, admin, &path(license, period)).await,
        Some(StatementCommand::List {
            customer,
            license,
            period,
            include_empty,
            metadata,
            admin,
        }) => {
            if !metadata.is_empty() && format == OutputFormat::Table {
                return Err(Failure::usage(
                    "the table has no columns for `--metadata`: add `--output csv` or `--output json`",
                ));
            }
            let client = AdminClient::from_args(admin).await?;
            let filters = [customer, license, period].map(Option::as_deref);
            list(format, &client, filters, *include_empty, metadata).await
        }
        Some(StatementCommand::Close {
            license,
            period,
            change,
            admin,
        }) => {
            let reason = Some(change.reason.clone());
            let path = format!("{}/close", path(license, period));
            let body = json!(CloseStatement { reason });
            change_one(format, admin, &path, change, &body).await
        }
        Some(StatementCommand::Adjust {
            license,
            period,
            meter,
            units,
            part,
            change,
            admin,
        }) => {
            let body = json!(NewAdjustment {
                meter: meter.clone(),
                units: *units,
                part: serde_json::from_value(json!(part)).map_err(Failure::usage)?,
                reason: Some(change.reason.clone()),
            });
            let path = format!("{}/adjustments", path(license, period));
            change_one(format, admin, &path, change, &body).await
        }
        Some(StatementCommand::Settings(args)) => settings(format, args).await,
    }
}

fn path(license: &str, period: &str) -> String {
    let (license, period) = (encode(license), encode(period));
    format!("/admin/v1/licenses/{license}/statements/{period}")
}

fn decode<T: DeserializeOwned>(response: Value) -> Result<T, Failure> {
    serde_json::from_value(response)
        .map_err(|error| Failure::failed(format!("the node sent an invalid response: {error}")))
}

async fn show_one(format: OutputFormat, admin: &ConnectionArgs, path: &str) -> Result<(), Failure> {
    let client = AdminClient::from_args(admin).await?;
    show(format, &client.get(path).await?, text::statement)
}

async fn change_one(
    format: OutputFormat,
    admin: &ConnectionArgs,
    path: &str,
    change: &ChangeArgs,
    body: &Value,
) -> Result<(), Failure> {
    let client = AdminClient::from_args(admin).await?;
    let statement = decode(post(&client, path, change, body).await?)?;
    show(format, &statement, text::statement)
}

async fn list(
    format: OutputFormat,
    client: &AdminClient,
    [customer, license, period]: [Option<&str>; 3],
    include_empty: bool,
    metadata: &[String],
) -> Result<(), Failure> {
    let keys = (!metadata.is_empty()).then(|| metadata.join(","));
    let filters = [
        ("customer", customer),
        ("license", license),
        ("period", period),
        ("include_empty", include_empty.then_some("true")),
        ("metadata", keys.as_deref()),
    ];
    let path = responses::filtered("/admin/v1/statements", &filters);
    let rows = responses::pages(client, &path, "statements", PAGE).await?;
    let statements: Vec<Statement> = decode(rows.into())?;
    if statements.is_empty() {
        warn_if_unknown(client, "customer", customer).await;
        warn_if_unknown(client, "license", license).await;
        say(format, "there are no statements to show");
    } else {
        warn_of_unused_keys(&statements, metadata);
    }
    if format == OutputFormat::Csv {
        return csv::list(&statements, metadata).map(|text| csv_rows(&text));
    }
    show(format, &statements, |statements| text::list(statements))
}

/// Warns of each metadata key that no listed customer has, because it may be misspelled.
fn warn_of_unused_keys(statements: &[Statement], keys: &[String]) {
    for key in keys {
        let has_key = |it: &Statement| it.metadata.get(key).is_some_and(Option::is_some);
        if !statements.iter().any(has_key) {
            warn(format!(
                "no customer of these statements has the metadata `{key}`"
            ));
        }
    }
}

async fn settings(format: OutputFormat, args: &BillingSettingsArgs) -> Result<(), Failure> {
    let client = AdminClient::from_args(&args.admin).await?;
    let settings: api::BillingSettings = match &args.reason {
        None => client.get(SETTINGS_PATH).await?,
        Some(reason) => {
            let change = ChangeArgs {
                reason: reason.clone(),
                idempotency_key: args.idempotency_key.clone(),
                base_revision: None,
            };
            let body = json!(UpdateBillingSettings {
                grace_ms: args.grace.map(|grace| grace.0),
                retention_days: args.retention_days,
                reason: Some(reason.clone()),
            });
            decode(send(&client, Method::PUT, SETTINGS_PATH, &change, &body).await?)?
        }
    };
    show(format, &settings, |settings| {
        format!(
            "Periods close {} after their end.\nStatements and usage records are kept for {} days.",
            Overlap(settings.grace_ms),
            settings.retention_days
        )
    })
}
