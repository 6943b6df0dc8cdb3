//! Signed checkpoints of the audit log: `audit checkpoint`, `audit public-key`, and the part of
//! `audit verify` that checks them without a cluster.
//!
//! A file of checkpoints has one JSON object per line, so a scheduled job can append to it.

use super::time;
use crate::admin::client::AdminClient;
use crate::cli::args::ConnectionArgs;
use crate::cli::audit_file::{self, Anchor};
use crate::cli::output::{Failure, OutputFormat, number, show, verbatim};
use ring::signature::{ED25519, UnparsedPublicKey};
use serde::Serialize;
use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::path::Path;
use tollgate_api::access::{AuditCheckpoint, AuditPublicKey};
use tollgate_core::base::hex;
use tollgate_core::protocol::audit::AuditHead;

/// The largest file of checkpoints, in bytes. It holds more than 25 years of hourly ones.
const FILE_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// An exported log that matches its checkpoints.
#[derive(Debug, Serialize)]
struct VerifiedExport {
    node: String,
    entries: u64,
    head: String,
    checkpoints: usize,
    /// The cluster that signed the newest checkpoint.
    cluster: String,
    /// The newest entry that a checkpoint covers.
    signed_entries: u64,
    signed_ms: u64,
}

/// Prints one line of JSON in either output format, so that it can be appended to a file.
pub(in crate::commands) async fn sign(admin: &ConnectionArgs) -> Result<(), Failure> {
    let client = AdminClient::from_args(admin).await?;
    let checkpoint: AuditCheckpoint = client.get("/admin/v1/audit/checkpoints/current").await?;
    let line = serde_json::to_string(&checkpoint).map_err(Failure::failed)?;
    verbatim(&line);
    Ok(())
}

pub(in crate::commands) async fn public_key(
    format: OutputFormat,
    admin: &ConnectionArgs,
) -> Result<(), Failure> {
    let client = AdminClient::from_args(admin).await?;
    let key: AuditPublicKey = client.get("/admin/v1/audit/public-key").await?;
    show(format, &key, |key| key.public_key.clone())
}

/// Verifies the signatures of the checkpoints, and that the log contains the entry of each.
pub(in crate::commands) fn verify(
    format: OutputFormat,
    log: &Path,
    anchor: Option<&Anchor>,
    checkpoints: &Path,
    public_key: &str,
) -> Result<(), Failure> {
    let key = hex::decode32(public_key.trim()).ok_or_else(|| {
        Failure::usage(
            "--public-key must be the 64 hexadecimal digits that `tollgate audit public-key` prints",
        )
    })?;
    let signed = read(checkpoints, &key)?;
    let newest = signed.iter().map(|(it, _)| it);
    let newest = newest.max_by_key(|it| (it.entry, it.time_ms));
    let newest = newest
        .ok_or_else(|| Failure::failed(format!("{} has no checkpoints", checkpoints.display())))?;
    let heads: Vec<AuditHead> = signed.iter().map(|(_, head)| *head).collect();
    let head = audit_file::verify_signed(log, anchor, &heads)?;
    let verified = [VerifiedExport {
        node: log.display().to_string(),
        entries: head.0,
        head: audit_file::anchor_of(head),
        checkpoints: signed.len(),
        cluster: newest.cluster.clone(),
        signed_entries: newest.entry,
        signed_ms: newest.time_ms,
    }];
    show(format, &verified, |[it]| {
        format!(
            "The hash chain of {} is intact, and matches every checkpoint ({}).\nThe cluster {} \
             signed the first {} of its {} entries at {}.",
            it.node,
            it.checkpoints,
            it.cluster,
            number(it.signed_entries),
            number(it.entries),
            time(it.signed_ms)
        )
    })
}

/// Reads a file of checkpoints and verifies their signatures.
fn read(path: &Path, key: &[u8; 32]) -> Result<Vec<(AuditCheckpoint, AuditHead)>, Failure> {
    let name = path.display();
    let file = File::open(path).map_err(|error| Failure::usage(format!("{name}: {error}")))?;
    let mut lines = BufReader::new(file).take(FILE_BYTES_MAX + 1);
    let mut signed = Vec::new();
    for (line, number) in lines.by_ref().lines().zip(1_u64..) {
        let wrong = |why: String| Failure::failed(format!("{name}: line {number} {why}"));
        let line = line.map_err(|error| wrong(format!("cannot be read: {error}")))?;
        if line.trim().is_empty() {
            continue;
        }
        let checkpoint: AuditCheckpoint = serde_json::from_str(&line)
            .map_err(|error| wrong(format!("is not a checkpoint: {error}")))?;
        let head = signed_head(&checkpoint, key).ok_or_else(|| {
            let why = "has an invalid signature: it was altered, or the key is another cluster's";
            wrong(why.to_owned())
        })?;
        signed.push((checkpoint, head));
    }
    if lines.limit() == 0 {
        let why = format!("{name} has more than {FILE_BYTES_MAX} bytes: split it");
        return Err(Failure::usage(why));
    }
    Ok(signed)
}

/// The head that a checkpoint names, if its signature is valid.
fn signed_head(checkpoint: &AuditCheckpoint, key: &[u8; 32]) -> Option<AuditHead> {
    let (first, second) = checkpoint.signature.split_at_checked(64)?;
    let signature = [hex::decode32(first)?, hex::decode32(second)?].concat();
    let key = UnparsedPublicKey::new(&ED25519, key);
    (key.verify(checkpoint.message().as_bytes(), &signature)).ok()?;
    Some((checkpoint.entry, hex::decode32(&checkpoint.hash)?))
}
