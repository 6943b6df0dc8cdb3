//! `tollgate audit access`: exports who has access to the admin API.

use super::time;
use crate::admin::client::AdminClient;
use crate::cli::args::{AccessReviewArgs, ReviewFormat};
use crate::cli::output::{Failure, OutputFormat, csv_rows, show, table};
use tollgate_api::access::{self as api, AccessGrant};

const COLUMNS: [&str; 10] = [
    "person",
    "role",
    "method",
    "name",
    "status",
    "since",
    "expires",
    "revoked",
    "last_used",
    "principal",
];

pub(in crate::commands) async fn run(
    format: OutputFormat,
    args: &AccessReviewArgs,
) -> Result<(), Failure> {
    let client = AdminClient::from_args(&args.admin).await?;
    let review: api::AccessReview = client.get("/admin/v1/access-review").await?;
    let format = match args.format {
        Some(ReviewFormat::Csv) => return to_csv(&review).map(|csv| csv_rows(&csv)),
        Some(ReviewFormat::Json) => OutputFormat::Json,
        None => format,
    };
    show(format, &review, |review| {
        let rows = review.access.iter().map(|grant| row(grant).to_vec());
        table(&COLUMNS, rows)
    })
}

fn row(grant: &AccessGrant) -> [String; 10] {
    let optional = |ms: Option<u64>| ms.map(time).unwrap_or_default();
    [
        grant.person.clone(),
        grant.role.clone(),
        grant.method.clone(),
        grant.name.clone(),
        grant.status.clone(),
        time(grant.since_ms),
        optional(grant.expires_ms),
        optional(grant.revoked_ms),
        optional(grant.last_used_ms),
        grant.principal.clone(),
    ]
}

/// Every row says which cluster it describes and when, so that the file stands on its own.
fn to_csv(review: &api::AccessReview) -> Result<String, Failure> {
    let mut csv = csv::Writer::from_writer(Vec::new());
    let head = COLUMNS.into_iter().chain(["cluster", "reviewed"]);
    csv.write_record(head).map_err(Failure::failed)?;
    for grant in &review.access {
        let about = [review.cluster.clone(), time(review.time_ms)];
        let cells = row(grant).into_iter().chain(about).map(as_text);
        csv.write_record(cells).map_err(Failure::failed)?;
    }
    let bytes = csv.into_inner().map_err(Failure::failed)?;
    String::from_utf8(bytes).map_err(Failure::failed)
}

/// Puts an apostrophe before a cell that a spreadsheet would run as a formula.
fn as_text(cell: String) -> String {
    if cell.starts_with(['=', '+', '-', '@', '\t', '\r']) {
        format!("'{cell}")
    } else {
        cell
    }
}
