//! `GET /audit`, which lists the audit log from the disk and, for the newest entries, from memory.

use super::AdminState;
use super::listings::page_limit;
use super::problem::{self, Problem};
use crate::machine::decode_audit;
use axum::Json;
use axum::extract::{Query, State};
use serde::Deserialize;
use std::sync::Arc;
use tollgate_api::common::NumberedPaging;
use tollgate_api::ledger::AuditPage;
use tollgate_api::stored::Show;
use tollgate_core::protocol::audit::AuditEntry;

/// An audit page ends with the entry that brings it to this size. A typical entry has a few hundred
/// bytes. One that changes a large plan holds the old and the new version, of 4 KiB each, and many
/// clients may be reading such pages at once.
const AUDIT_BYTES_MAX: usize = 256 * 1024;

/// What an entry takes, beside some numbers.
fn bytes_of(entry: &AuditEntry) -> usize {
    let value = |value: &Option<Arc<str>>| value.as_ref().map_or(0, |value| value.len());
    entry.resource.len() + entry.reason.len() + value(&entry.before) + value(&entry.after)
}

/// Query of [`audit`].
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct AuditQuery {
    after: u64,
    limit: Option<usize>,
}

/// List the audit log
///
/// Lists the entries after a number, without gaps. A page of large entries may be shorter than
/// requested.
#[utoipa::path(get, path = "/admin/v1/audit", tag = "audit",
    params(NumberedPaging),
    responses((status = 200, description = "One page.", body = AuditPage)))]
pub(super) async fn audit(
    State(state): State<Arc<AdminState>>,
    Query(query): Query<AuditQuery>,
) -> Result<Json<AuditPage>, Problem> {
    let limit = page_limit(query.limit)?;
    let (store, after) = (state.store.clone(), query.after);
    let read = move || store.audit_after(after, limit, AUDIT_BYTES_MAX);
    let stored = tokio::task::spawn_blocking(read).await;
    let stored = stored
        .map_err(|error| problem::internal(error.to_string()))?
        .map_err(|error| problem::internal(error.to_string()))?;
    let damaged = || problem::internal("an audit log record cannot be decoded: see the node's log");
    let mut entries = Vec::with_capacity(stored.len());
    for content in &stored {
        entries.push(decode_audit(content).ok_or_else(damaged)?);
    }
    let mut bytes: usize = stored.iter().map(Vec::len).sum();
    let newest = {
        let ledger = state.ledger.read();
        let last = entries.last().map_or(after, |entry| entry.seq);
        for entry in ledger.audit_after(last) {
            if entries.len() >= limit || bytes >= AUDIT_BYTES_MAX {
                break;
            }
            bytes += bytes_of(entry);
            entries.push(entry.clone());
        }
        ledger.audit_head()
    };
    let last = entries.last().map_or(after, |entry| entry.seq);
    let more = last < newest;
    if more && entries.is_empty() {
        // The entries moved to the disk after we read it. The client would take an empty page for
        // the end.
        return Err(problem::unavailable(
            "the next audit entries are still being written to disk: repeat the request",
        ));
    }
    Ok(Json(AuditPage {
        entries: entries.show(),
        next: more.then_some(last),
        newest,
    }))
}
