//! `tollgate credit`: adds, voids and lists prepaid credits.

use super::change::post;
use crate::admin::client::AdminClient;
use crate::admin::responses;
use crate::cli::args::CreditCommand;
use crate::cli::output::{Exit, Failure, OutputFormat, number, say, show, table};
use serde_json::{Value, json};
use tollgate_core::base::time::LedgerTime;

const PATH: &str = "/admin/v1/credits";

/// The number of rows requested per page.
const PAGE: usize = 1000;

/// Runs a subcommand.
///
/// # Errors
/// Fails with the node's error message.
pub async fn run(format: OutputFormat, command: &CreditCommand) -> Result<(), Failure> {
    match command {
        CreditCommand::Add {
            license,
            meter,
            units,
            expires,
            order,
            change,
            admin,
        } => {
            let client = AdminClient::from_args(admin).await?;
            let mut body = json!({
                "license": license, "meter": meter, "units": units, "expires": expires,
                "reason": change.reason,
            });
            // A node of an earlier release rejects the field, even if it is null.
            if let Some(order) = order {
                body["order"] = json!(order);
            }
            let added = post(&client, PATH, change, &body).await?;
            show(format, &added, |added| {
                let start = if added["repeated"] == true {
                    "Nothing was added, because this order already has"
                } else {
                    "Added"
                };
                format!(
                    "{start} credit {}: {} units of {meter} for license {license}. Expires: {}.",
                    added["id"],
                    number(*units),
                    expiry(added),
                )
            })
        }
        CreditCommand::Void {
            id,
            order,
            license,
            change,
            admin,
        } => {
            let client = AdminClient::from_args(admin).await?;
            let id = match (id, order) {
                (Some(id), _) => *id,
                (None, Some(order)) => credit_of_order(&client, order, license.as_deref()).await?,
                (None, None) => return Err(Failure::usage("give the credit's number or --order")),
            };
            let body = json!({ "reason": change.reason });
            let credit = post(&client, &format!("{PATH}/{id}/void"), change, &body).await?;
            show(format, &credit, |credit| {
                let [voided, spent] =
                    ["voided", "spent"].map(|it| number(credit[it].as_u64().unwrap_or(0)));
                format!(
                    "Credit {id} has ended: {voided} units were taken back, and {spent} had been spent."
                )
            })
        }
        CreditCommand::List {
            customer,
            license,
            order,
            admin,
        } => {
            let client = AdminClient::from_args(admin).await?;
            let filters = [
                ("customer", customer.as_deref()),
                ("license", license.as_deref()),
                ("order", order.as_deref()),
            ];
            let rows = list(&client, &filters).await?;
            if rows.is_empty() {
                say(format, "there are no credits: see `tollgate credit add`");
            }
            show(format, &rows, |rows| to_table(rows))
        }
    }
}

async fn list(
    client: &AdminClient,
    filters: &[(&str, Option<&str>)],
) -> Result<Vec<Value>, Failure> {
    responses::pages(client, &responses::filtered(PATH, filters), "credits", PAGE).await
}

/// Finds the number of the one credit that was added for an order.
async fn credit_of_order(
    client: &AdminClient,
    order: &str,
    license: Option<&str>,
) -> Result<u64, Failure> {
    let credits = list(client, &[("order", Some(order)), ("license", license)]).await?;
    if credits.len() > 1 {
        let licenses = credits.iter().filter_map(|it| it["license"].as_str());
        return Err(Failure::usage(format!(
            "the licenses {} each have a credit of the order {order}: choose one with --license",
            licenses.collect::<Vec<_>>().join(", ")
        )));
    }
    let id = credits.first().and_then(|credit| credit["id"].as_u64());
    id.ok_or_else(|| {
        let owner = license.map_or_else(String::new, |it| format!(" of license {it}"));
        let message = format!(
            "no credit{owner} has the order {order}. A credit is listed until 35 days after it was \
             used up, voided or expired, so an older one has nothing left to take back"
        );
        Failure::new(Exit::NotFound, message)
    })
}

fn expiry(credit: &Value) -> String {
    let time = credit["expires_at_ms"].as_u64().map(LedgerTime);
    time.map_or_else(|| "never".to_owned(), |time| time.to_string())
}

fn to_table(credits: &[Value]) -> String {
    if credits.is_empty() {
        return String::new();
    }
    let (names, amounts) = (
        ["license", "meter", "extends"],
        ["units", "spent", "held", "free", "voided"],
    );
    let rows = credits.iter().map(|credit| {
        let mut cells = vec![credit["id"].to_string()];
        cells.extend(names.map(|field| credit[field].as_str().unwrap_or("-").to_owned()));
        cells.extend(amounts.map(|field| number(credit[field].as_u64().unwrap_or(0))));
        cells.push(expiry(credit));
        cells.push(credit["order"].as_str().unwrap_or("-").to_owned());
        cells
    });
    table(
        &[&["id"][..], &names, &amounts, &["expires", "order"]].concat(),
        rows,
    )
}
