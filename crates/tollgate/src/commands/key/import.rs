//! `tollgate key import`: validates a file against the catalog, and then imports it in batches.

use super::import_file::{self, FILE_BYTES_MAX, KeyFile, KeyFileRow};
use crate::admin::client::AdminClient;
use crate::cli::args::KeyImport;
use crate::cli::input::read_at_most;
use crate::cli::output::{Exit, Failure, OutputFormat, TaskProgress, number, show, warn};
use crate::commands::change::if_match;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::fs::File;
use std::io::{ErrorKind, Read};
use tollgate_api::access::PendingChange;
use tollgate_core::catalog::file::IMPORT_REQUEST_KEYS_MAX;
use tollgate_core::model::problem::PROBLEMS_MAX;

/// The space for keys in one request.
const BATCH_BYTES_MAX: usize = tollgate_node::admin::BODY_BYTES_MAX / 2;

const PATH: &str = "/admin/v1/keys/import";

/// What an import did or would do. A node answers with it for each batch.
#[derive(Default, Serialize, Deserialize)]
struct Summary {
    dry_run: bool,
    revision: String,
    imported: u64,
    unchanged: u64,
    differing: u64,
}

impl Summary {
    fn add(&mut self, batch: Self) {
        self.dry_run = batch.dry_run;
        self.revision = batch.revision;
        self.imported += batch.imported;
        self.unchanged += batch.unchanged;
        self.differing += batch.differing;
    }
}

pub(super) async fn run(format: OutputFormat, args: &KeyImport) -> Result<(), Failure> {
    let parsed = import_file::parse(read(args)?, args.options);
    let KeyFile { rows, warnings } = parsed.map_err(|problems| invalid(args, problems))?;
    for warning in warnings {
        warn(format!("{}: {warning}", source(args)));
    }
    let client = AdminClient::from_args(&args.admin).await?;
    let batches = batches(&rows);

    let progress = TaskProgress::new(format, "checking keys", Some(rows.len() as u64));
    let checked = check(&client, args, &batches, &progress).await;
    progress.finish();
    let mut summary = checked?;

    if !args.dry_run && summary.imported > 0 {
        let progress = TaskProgress::new(format, "importing keys", Some(rows.len() as u64));
        let imported = import(&client, args, &batches, &progress).await;
        progress.finish();
        summary = imported?;
    }
    summary.dry_run = args.dry_run;
    if summary.differing > 0 {
        warn(format!(
            "the file has another name, scopes or expiry for {} imported before, and an import \
             does not change those. Use a [[key]] entry with `tollgate apply` for scopes and expiry",
            keys(summary.differing)
        ));
    }
    show(format, &summary, |summary| {
        let verb = if args.dry_run {
            "would be imported"
        } else {
            "imported"
        };
        let (new, old) = (keys(summary.imported), number(summary.unchanged));
        format!(
            "{new} {verb}, {old} already imported; the catalog is at revision {}",
            summary.revision
        )
    })
}

fn keys(count: u64) -> String {
    format!("{} key{}", number(count), if count == 1 { "" } else { "s" })
}

fn is_stdin(args: &KeyImport) -> bool {
    args.file.as_os_str() == "-"
}

fn source(args: &KeyImport) -> String {
    match is_stdin(args) {
        true => "standard input".to_owned(),
        false => args.file.display().to_string(),
    }
}

fn read(args: &KeyImport) -> Result<Vec<u8>, Failure> {
    // The name is left out, because someone may have passed a key in place of a file.
    let unreadable = |error| Failure::usage(format!("cannot read the file of keys: {error}"));
    let input: Box<dyn Read> = match is_stdin(args) {
        true => Box::new(std::io::stdin()),
        false => Box::new(File::open(&args.file).map_err(unreadable)?),
    };
    read_at_most(input, FILE_BYTES_MAX).map_err(|error| match error.kind() {
        ErrorKind::FileTooLarge => invalid(args, vec![format!("{error}. Split it")]),
        _ => unreadable(error),
    })
}

fn invalid(args: &KeyImport, mut problems: Vec<String>) -> Failure {
    problems.truncate(PROBLEMS_MAX);
    let heading = match problems.len() {
        PROBLEMS_MAX => format!("nothing was imported. The first {PROBLEMS_MAX} problems are:"),
        _ => "nothing was imported:".to_owned(),
    };
    Failure::usage(format!(
        "{}: {heading}\n  {}",
        source(args),
        problems.join("\n  ")
    ))
}

/// Divides the rows so that each batch fits one request.
fn batches(rows: &[KeyFileRow]) -> Vec<&[KeyFileRow]> {
    let (mut batches, mut start, mut bytes) = (Vec::new(), 0, 0);
    for (at, row) in rows.iter().enumerate() {
        let size = serde_json::to_vec(&row.entry).map_or(0, |json| json.len());
        if at > start && (at - start == IMPORT_REQUEST_KEYS_MAX || bytes + size > BATCH_BYTES_MAX) {
            batches.push(&rows[start..at]);
            (start, bytes) = (at, 0);
        }
        bytes += size;
    }
    batches.push(&rows[start..]);
    batches
}

fn body(args: &KeyImport, batch: &[KeyFileRow]) -> Value {
    let keys: Vec<_> = batch.iter().map(|row| &row.entry).collect();
    json!({ "keys": keys, "reason": args.change.reason })
}

/// Tries every batch without changing anything, and fails with the problems of all of them.
async fn check(
    client: &AdminClient,
    args: &KeyImport,
    batches: &[&[KeyFileRow]],
    progress: &TaskProgress,
) -> Result<Summary, Failure> {
    let base = if_match(&args.change);
    let headers = base.as_deref().map(|base| ("if-match", base));
    let path = format!("{PATH}?dry_run=true");
    let (mut summary, mut problems) = (Summary::default(), Vec::new());
    for batch in batches {
        match client
            .try_out(&path, headers.as_slice(), &body(args, batch))
            .await
        {
            Ok(tried) => summary.add(tried),
            Err(failure) => match problems_by_line(&failure, batch) {
                found if found.is_empty() => return Err(failure),
                found => problems.extend(found),
            },
        }
        if problems.len() >= PROBLEMS_MAX {
            break;
        }
        progress.advance(batch.len() as u64);
    }
    match problems.is_empty() {
        true => Ok(summary),
        false => Err(invalid(args, problems)),
    }
}

/// Rewrites a node's problems with `keys[INDEX].FIELD` so that they name the line of the file.
fn problems_by_line(failure: &Failure, batch: &[KeyFileRow]) -> Vec<String> {
    let by_line = |text: &str| {
        let (index, problem) = text.split_once("keys[")?.1.split_once("].")?;
        let row = batch.get(index.parse::<usize>().ok()?)?;
        Some(format!("line {}: {problem}", row.line))
    };
    failure.message.lines().filter_map(by_line).collect()
}

async fn import(
    client: &AdminClient,
    args: &KeyImport,
    batches: &[&[KeyFileRow]],
    progress: &TaskProgress,
) -> Result<Summary, Failure> {
    let (mut summary, mut base) = (Summary::default(), if_match(&args.change));
    let mut waiting: Option<Box<PendingChange>> = None;
    for batch in batches {
        // The first batch moves the revision, so only that one can name the base.
        let base = base.take();
        let headers = base.as_deref().map(|base| ("if-match", base));
        let done = client
            .post(PATH, headers.as_slice(), &body(args, batch))
            .await;
        progress.advance(batch.len() as u64);
        if let Err(Failure {
            pending: Some(pending),
            ..
        }) = done
        {
            match &mut waiting {
                Some(first) => first.changes.extend(pending.changes),
                None => waiting = Some(pending),
            }
            continue;
        }
        summary.add(done.map_err(|mut failure| {
            if summary.imported > 0 || failure.exit == Exit::Unavailable {
                failure.message.push_str(&format!(
                    "\nThe import stopped after at least {}. Run it again to import the rest.",
                    keys(summary.imported)
                ));
            }
            failure
        })?);
    }
    waiting.map_or(Ok(summary), |pending| Err(Failure::pending(*pending)))
}
