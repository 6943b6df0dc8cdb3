//! `tollgate write-off`: releases outstanding units that no edge or issuer holds any more.

use super::change::post;
use crate::admin::client::AdminClient;
use crate::cli::args::WriteOffArgs;
use crate::cli::output::{Failure, OutputFormat, number, show};
use serde_json::{Value, json};

/// Runs the command.
///
/// # Errors
/// Fails with the node's error message, which says how many units are outstanding and how many may
/// still be held.
pub async fn run(format: OutputFormat, args: &WriteOffArgs) -> Result<(), Failure> {
    let client = AdminClient::from_args(&args.admin).await?;
    if args.lost {
        return write_off_lost(format, &client, args).await;
    }
    let body = json!({
        "account": args.account, "units": args.units, "reason": args.change.reason,
    });
    let done = post(&client, "/admin/v1/write-offs", &args.change, &body).await?;
    show(format, &done, to_text)
}

/// Writes off all lost units. One request handles a limited number of accounts.
async fn write_off_lost(
    format: OutputFormat,
    client: &AdminClient,
    args: &WriteOffArgs,
) -> Result<(), Failure> {
    let body = json!({ "customer": args.customer, "reason": args.change.reason });
    let (mut accounts, mut units) = (0_u64, 0_u64);
    loop {
        let done = post(client, "/admin/v1/write-offs/lost", &args.change, &body).await?;
        let count = |field: &str| done[field].as_u64().unwrap_or(0);
        accounts = accounts.saturating_add(count("accounts"));
        units = units.saturating_add(count("written_off"));
        let remaining = count("accounts_remaining");
        if remaining == 0 {
            break;
        }
        if count("accounts") == 0 {
            return Err(Failure::failed(format!(
                "wrote off {} units, but {remaining} accounts changed during every attempt: run \
                 the command again",
                number(units)
            )));
        }
    }
    let total = json!({
        "accounts": accounts, "written_off": units, "admitted_beyond_limit_at_most": units,
    });
    show(format, &total, |_| match units {
        0 => "No units are lost, so nothing was written off.".to_owned(),
        _ => format!(
            "Wrote off {} lost units of {} {}.\nIf a crashed edge had spent them without reporting \
             it, up to that many may be admitted beyond the limits.",
            number(units),
            number(accounts),
            if accounts == 1 { "account" } else { "accounts" },
        ),
    })
}

fn to_text(done: &Value) -> String {
    let units = |field: &str| number(done[field].as_u64().unwrap_or(0));
    format!(
        "Wrote off {} units of {}. Outstanding units went from {} to {}.\nIf they were not \
         stranded after all, up to {} units may be admitted beyond the limit.",
        units("written_off"),
        done["account"].as_str().unwrap_or_default(),
        units("out_before"),
        units("out"),
        units("admitted_beyond_limit_at_most"),
    )
}
