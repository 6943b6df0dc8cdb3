//! `tollgate limit`: shows or resets an identifier of the plain rate limiter.

use crate::admin::client::AdminClient;
use crate::cli::args::LimitCommand;
use crate::cli::output::{Failure, OutputFormat, number, say, show, table};
use crate::cli::terminal::one_line;
use tollgate_api::traffic::limiter::{
    IdentifierCount, IdentifierCounts, IdentifierRequest, StatedLimit,
};

/// Runs the command.
///
/// # Errors
/// Fails with the node's error message.
pub async fn run(format: OutputFormat, command: &LimitCommand) -> Result<(), Failure> {
    let (path, args) = match command {
        LimitCommand::Show(args) => ("/admin/v1/limits/show", args),
        LimitCommand::Reset(args) => ("/admin/v1/limits/reset", args),
    };
    let stated = args.limit.zip(args.period.clone());
    let request = IdentifierRequest {
        namespace: args.namespace.clone(),
        identifier: args.identifier.clone(),
        limit: stated.map(|(limit, period)| StatedLimit {
            limit,
            period,
            burst: args.burst,
        }),
    };
    let client = AdminClient::from_args(&args.admin).await?;
    // A reset may be repeated at another node, because a second one changes nothing.
    let found: IdentifierCounts = client
        .try_out(path, &[], &serde_json::json!(request))
        .await?;
    if matches!(command, LimitCommand::Reset(_)) {
        say(
            format,
            "the buckets below are reset; if its calls state another limit, add --limit and --period",
        );
    }
    let head = ["limit", "period", "burst", "remaining", "full in", "rule"];
    show(format, &found, |it| table(&head, it.counts.iter().map(row)))
}

fn row(count: &IdentifierCount) -> Vec<String> {
    let StatedLimit {
        limit,
        period,
        burst,
    } = &count.limit;
    vec![
        number(*limit),
        period.clone(),
        burst.map_or_else(|| "-".to_owned(), number),
        number(count.remaining),
        format!("{} s", number(count.reset_ms.div_ceil(1000))),
        count
            .rule
            .as_deref()
            .map_or_else(|| "-".to_owned(), |it| one_line(it).to_string()),
    ]
}
