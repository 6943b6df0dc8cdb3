//! `tollgate audit`: lists, verifies and exports the audit log of administrative changes.
//!
//! The hash chain is verified here in the client, so a node that altered its log cannot vouch for
//! it. Entries cut off the end can only be detected with an anchor, which is a head that was saved
//! elsewhere. The file format is in [`crate::cli::audit_file`].

use super::access::{checkpoint, review};
use crate::admin::client::AdminClient;
use crate::cli::args::Audit;
use crate::cli::audit_file::{self, Anchor, AuditFile, FIRST, agree, follow, reaches};
use crate::cli::host::HostPort;
use crate::cli::output::{Exit, Failure, OutputFormat, number, say, show, table};
use serde::Serialize;
use serde_json::Value;
use std::fmt::Display;
use std::path::Path;
use std::time::{Duration, Instant};
use tollgate_core::base::time::LedgerTime;
use tollgate_core::protocol::audit::{AuditEntry, AuditHead};

/// The number of entries requested per page.
const PAGE: usize = 1000;

/// How long to wait for a node that lags behind one verified earlier, and how often to poll it.
const BEHIND_MAX: Duration = Duration::from_secs(5);
const LOOK_AGAIN: Duration = Duration::from_millis(200);

/// A log that passed verification.
#[derive(Debug, Serialize)]
struct VerifiedLog {
    node: String,
    entries: u64,
    head: String,
    #[serde(skip)]
    ends: AuditHead,
}

/// The verification results of all nodes.
#[derive(Debug, Default)]
struct NodeAudits {
    verified: Vec<VerifiedLog>,
    /// The nodes whose logs could not be verified, each with the reason.
    failed: Vec<(String, Failure)>,
}

impl VerifiedLog {
    fn new(log: &dyn Display, head: AuditHead) -> Self {
        Self {
            node: log.to_string(),
            entries: head.0,
            head: audit_file::anchor_of(head),
            ends: head,
        }
    }
}

/// Runs the command.
///
/// # Errors
/// Fails with the first invalid entry, or with the node that does not respond.
pub async fn run(format: OutputFormat, command: &Audit) -> Result<(), Failure> {
    match command {
        Audit::List { limit, admin } => {
            let client = AdminClient::from_args(admin).await?;
            list(format, &client, *limit).await
        }
        Audit::Export { file, admin } => {
            let client = AdminClient::from_args(admin).await?;
            export(format, &client, file).await
        }
        Audit::Checkpoint(admin) => checkpoint::sign(admin).await,
        Audit::PublicKey(admin) => checkpoint::public_key(format, admin).await,
        Audit::Access(args) => review::run(format, args).await,
        Audit::Verify {
            file: Some(file),
            anchor,
            checkpoints: Some(checkpoints),
            public_key: Some(key),
            ..
        } => checkpoint::verify(format, file, anchor.as_ref(), checkpoints, key),
        Audit::Verify {
            file: Some(file),
            anchor,
            ..
        } => {
            let head = audit_file::verify(file, anchor.as_ref())?;
            say_verified(format, &[VerifiedLog::new(&file.display(), head)], anchor)
        }
        Audit::Verify {
            file: None,
            anchor,
            admin,
            ..
        } => {
            let client = AdminClient::from_args(admin).await?;
            let found = verify_all(&client, &admin.or_dev().addr, anchor.as_ref()).await;
            if !found.verified.is_empty() {
                say_verified(format, &found.verified, anchor)?;
            }
            found.judged()
        }
    }
}

impl NodeAudits {
    /// Fails with one message for each log that was not verified. For the exit code, an invalid log
    /// takes precedence over an unavailable node.
    fn judged(self) -> Result<(), Failure> {
        let failures = || self.failed.iter().map(|(_, failure)| failure.exit);
        let Some(exit) = failures()
            .find(|exit| *exit != Exit::Unavailable)
            .or_else(|| failures().next())
        else {
            return Ok(());
        };
        let words: Vec<String> = self
            .failed
            .iter()
            .map(|(node, failure)| {
                format!(
                    "the log of {node} could not be verified: {}",
                    failure.message
                )
            })
            .collect();
        Err(Failure::new(exit, words.join("\n")))
    }
}

/// Shows the newest entries of a node's log.
async fn list(format: OutputFormat, client: &AdminClient, limit: u64) -> Result<(), Failure> {
    let node = client.first_that_answers().await?;
    let first: Value = node.get("/admin/v1/audit?limit=1").await?;
    let newest = first["newest"].as_u64().unwrap_or(0);
    let mut after = newest.saturating_sub(limit);
    let mut entries = Vec::new();
    while after < newest {
        let (more, ended) = page(&node, after).await?;
        after = more.last().map_or(newest, |entry| entry.seq);
        entries.extend(more.into_iter().filter(|entry| entry.seq <= newest));
        if ended {
            break;
        }
    }
    if entries.is_empty() {
        say(format, "the audit log is empty");
    }
    show(format, &entries, |entries| changes(entries))
}

fn changes(entries: &[AuditEntry]) -> String {
    if entries.is_empty() {
        return String::new();
    }
    let rows = entries.iter().map(|entry| {
        vec![
            number(entry.seq),
            // Whole seconds are enough to read.
            LedgerTime(entry.time.0 - entry.time.0 % 1000).to_string(),
            entry.principal.to_string(),
            format!("{} {}", entry.action.as_str(), entry.resource),
            entry.reason.to_string(),
        ]
    });
    table(&["entry", "time", "who", "what", "why"], rows)
}

fn say_verified(
    format: OutputFormat,
    verified: &[VerifiedLog],
    anchor: &Option<Anchor>,
) -> Result<(), Failure> {
    show(format, &verified, |verified| {
        let rows = verified
            .iter()
            .map(|v| vec![v.node.clone(), number(v.entries), v.head.clone()]);
        let mut text = table(&["log of", "entries", "head"], rows);
        text.push_str(
            "\n\nThe hash chain is intact: no entry was altered, reordered or removed from it.",
        );
        if anchor.is_none() {
            text.push_str(
                "\nSave the head outside the cluster. Pass it later as --anchor to verify that \
                 no entries were cut off the end.",
            );
        }
        text
    })
}

/// Exports a node's log to a file and verifies it while copying.
async fn export(format: OutputFormat, client: &AdminClient, path: &Path) -> Result<(), Failure> {
    let node = client.first_that_answers().await?;
    let mut file = AuditFile::create(path)?;
    loop {
        let (entries, ended) = page(&node, file.head().0).await?;
        file.add(&entries)?;
        if ended {
            break;
        }
    }
    let head = file.finish()?;
    let written = VerifiedLog::new(&path.display(), head);
    show(format, &written, |written| {
        format!(
            "Exported {} entries to {}. Save this anchor for `audit verify --anchor`:\n  {}",
            number(written.entries),
            written.node,
            written.head
        )
    })
}

/// Verifies the log of every node, and that the logs agree with each other.
async fn verify_all(
    client: &AdminClient,
    hosts: &[HostPort],
    anchor: Option<&Anchor>,
) -> NodeAudits {
    let mut found = NodeAudits::default();
    for host in hosts {
        match verify_at(client, host, anchor, &found.verified).await {
            Ok(verified) => found.verified.push(verified),
            Err(failure) => found.failed.push((host.to_string(), failure)),
        }
    }
    found
}

async fn verify_at(
    client: &AdminClient,
    host: &HostPort,
    anchor: Option<&Anchor>,
    others: &[VerifiedLog],
) -> Result<VerifiedLog, Failure> {
    let head = verify(&client.at_host(host).await?, anchor, others).await?;
    Ok(VerifiedLog::new(host, head))
}

/// Verifies a node's log from its first entry, compares it with the logs verified earlier, and
/// returns its head.
async fn verify(
    client: &AdminClient,
    anchor: Option<&Anchor>,
    others: &[VerifiedLog],
) -> Result<AuditHead, Failure> {
    // This node should have, or soon get, every entry that an earlier node had.
    let longest = others.iter().max_by_key(|other| other.entries);
    let until = Instant::now() + BEHIND_MAX;
    let mut head = FIRST;
    loop {
        let (entries, ended) = page(client, head.0).await?;
        head = follow(head, &entries, anchor).map_err(Failure::failed)?;
        let heads = others.iter().map(|other| (other.node.as_str(), other.ends));
        agree(&entries, heads).map_err(Failure::failed)?;
        match longest.filter(|longest| ended && longest.entries > head.0) {
            None if ended => return reaches(head, anchor).map_err(Failure::failed),
            None => {}
            Some(longest) if Instant::now() >= until => {
                return Err(Failure::failed(format!(
                    "it ends at entry {}, but the log of {} ends at entry {}. Either its end is \
                     missing or the node is far behind",
                    head.0, longest.node, longest.entries
                )));
            }
            Some(_) => tokio::time::sleep(LOOK_AGAIN).await,
        }
    }
}

/// Fetches the entries after number `after`, and returns whether they are the last ones.
async fn page(client: &AdminClient, after: u64) -> Result<(Vec<AuditEntry>, bool), Failure> {
    let path = format!("/admin/v1/audit?limit={PAGE}&after={after}");
    let mut page: Value = client.get(&path).await?;
    let entries: Vec<AuditEntry> = serde_json::from_value(page["entries"].take())
        .map_err(|e| Failure::failed(format!("the node sent an invalid audit entry: {e}")))?;
    let ended = entries.is_empty() || page["next"].is_null();
    Ok((entries, ended))
}
