//! `tollgate seat`: lists, assigns and releases seats.

use super::change::post;
use super::unknown_filter::warn_if_unknown;
use crate::admin::client::AdminClient;
use crate::admin::responses::{filtered, pages};
use crate::cli::args::{SeatChangeArgs, SeatCommand};
use crate::cli::output::{Failure, OutputFormat, say, show, table};
use serde_json::{Value, json};
use tollgate_core::base::time::LedgerTime;

/// The number of rows requested per page.
const PAGE: usize = 1000;

/// Runs the command.
///
/// # Errors
/// Fails with the node's error message.
pub async fn run(format: OutputFormat, command: &SeatCommand) -> Result<(), Failure> {
    match command {
        SeatCommand::List {
            customer,
            license,
            admin,
        } => {
            let client = AdminClient::from_args(admin).await?;
            let filters = [
                ("customer", customer.as_deref()),
                ("license", license.as_deref()),
            ];
            let path = filtered("/admin/v1/seats", &filters);
            let seats = pages(&client, &path, "seats", PAGE).await?;
            if seats.is_empty() {
                for (kind, id) in filters {
                    warn_if_unknown(&client, kind, id).await;
                }
                say(format, "no seats are taken");
            }
            show(format, &seats, |seats| to_table(seats))
        }
        SeatCommand::Assign(args) => {
            let done = send("/admin/v1/seats/assign", args).await?;
            show(format, &done, |done| match done["changed"].as_u64() {
                Some(0) => format!("{} was already assigned", the_seat(done)),
                _ => format!("{} is assigned", the_seat(done)),
            })
        }
        SeatCommand::Release(args) => {
            let done = send("/admin/v1/seats/release", args).await?;
            show(format, &done, |done| {
                format!("{} is released", the_seat(done))
            })
        }
    }
}

async fn send(path: &str, args: &SeatChangeArgs) -> Result<Value, Failure> {
    let client = AdminClient::from_args(&args.admin).await?;
    let body = json!({
        "license": args.license, "environment": args.environment, "user": args.user,
        "reason": args.change.reason,
    });
    post(&client, path, &args.change, &body).await
}

fn word(row: &Value, field: &str) -> String {
    row[field].as_str().unwrap_or("-").to_owned()
}

fn the_seat(done: &Value) -> String {
    let [environment, user, license] = ["environment", "user", "license"].map(|f| word(done, f));
    format!("the {environment} seat of {user} on the license {license}")
}

fn to_table(seats: &[Value]) -> String {
    if seats.is_empty() {
        return String::new();
    }
    let time = |ms: u64| LedgerTime(ms - ms % 1000).to_string();
    let rows = seats.iter().map(|seat| {
        let in_use = match seat["limit"].as_u64() {
            Some(limit) => format!("{} of {limit}", seat["in_use"]),
            None => "not limited".to_owned(),
        };
        let state = match (seat["assigned"].as_bool(), seat["expires_ms"].as_u64()) {
            (Some(true), _) => "assigned".to_owned(),
            (_, Some(at)) => format!("floating until {}", time(at)),
            (_, None) => "claimed".to_owned(),
        };
        vec![
            word(seat, "license"),
            word(seat, "environment"),
            in_use,
            word(seat, "user"),
            seat["since_ms"].as_u64().map(time).unwrap_or_default(),
            state,
        ]
    });
    let head = ["license", "environment", "in use", "user", "since", "state"];
    table(&head, rows)
}
