//! Prepares backups of this node's replica, and serves them in pieces.
//!
//! A large backup takes longer than a request or a connection may last. The node therefore writes it
//! to its own disk in the background, and the client polls and then downloads it piece by piece. A
//! slow client costs the node only that disk space.

use super::AdminState;
use super::backup_audit;
use super::changes::{catch_up, name};
use super::problem::{self, Problem};
use super::roles::{self, Caller};
use super::routes::{Routes, only};
use axum::extract::{Path, Query, State};
use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use axum::{Extension, Json};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::time::Duration;
use tollgate_api::backup::PreparedBackup;
use utoipa::IntoParams;
use utoipa_axum::routes;

/// The most backups that one node holds at a time.
const BACKUPS_MAX: usize = 2;

/// The most bytes of a backup in one response.
const PIECE_BYTES: u64 = 1024 * 1024;

/// A finished backup is discarded after it has had no request for one to two of these periods.
const IDLE_PERIOD: Duration = Duration::from_secs(60);

/// The backups that this node holds, by id.
#[derive(Default)]
pub(crate) struct Backups(Mutex<BTreeMap<String, Arc<Backup>>>);

#[derive(Default)]
struct Backup {
    confirmed: bool,
    bytes: AtomicU64,
    requests: AtomicU64,
    result: OnceLock<Result<File, String>>,
}

impl Backups {
    fn all(&self) -> MutexGuard<'_, BTreeMap<String, Arc<Backup>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn find(&self, id: &str) -> Result<Arc<Backup>, Problem> {
        let found = self.all().get(id).cloned();
        let backup = found.ok_or_else(|| problem::not_found("such backup on this node"))?;
        backup.requests.fetch_add(1, Ordering::Relaxed);
        Ok(backup)
    }
}

impl Backup {
    fn describe(&self, id: String) -> PreparedBackup {
        // The result is read first, so that a backup that is ready has its full size.
        let result = self.result.get();
        PreparedBackup {
            id,
            ready: result.is_some_and(Result::is_ok),
            bytes: self.bytes.load(Ordering::Relaxed),
            confirmed: self.confirmed,
            error: result.and_then(|result| result.as_ref().err().cloned()),
        }
    }
}

pub(super) fn routes() -> Routes {
    let routes = Routes::new()
        .routes(routes!(begin))
        .routes(routes!(show, discard))
        .routes(routes!(content));
    only(roles::BACKUPS, routes)
}

fn busy(detail: impl Into<String>) -> Problem {
    let (kind, title) = ("/problems/backup-busy", "The node is busy with a backup");
    Problem::new(StatusCode::CONFLICT, kind, title, detail)
}

/// Begin a backup
///
/// The node copies its own replica, and does so even without a majority. Send all further requests
/// about the backup to the same node. It discards the backup after a minute or two without requests.
#[utoipa::path(post, path = "/admin/v1/backups", tag = "cluster",
    responses((status = 201, description = "The backup has begun.", body = PreparedBackup)))]
async fn begin(
    State(state): State<Arc<AdminState>>,
    Extension(caller): Extension<Caller>,
) -> Result<(StatusCode, Json<PreparedBackup>), Problem> {
    let confirmed = catch_up(&*state.consensus).await.is_ok();
    let random = getrandom::u64().map_err(|error| problem::internal(error.to_string()))?;
    let id = format!("{random:016x}");
    let entry = backup_audit::entry(&state, &caller, name("id", &id)?);
    let backup = Arc::new(Backup {
        confirmed,
        ..Backup::default()
    });
    {
        let mut all = state.backups.all();
        if all.len() >= BACKUPS_MAX {
            return Err(busy(format!(
                "this node already holds {BACKUPS_MAX} backups. Try again in two minutes, or use \
                 another node"
            )));
        }
        all.insert(id.clone(), backup.clone());
    }
    tracing::info!(caller = %caller.name(), id, confirmed, "writing a backup");
    let (store, written) = (state.store.clone(), backup.clone());
    let write = move || {
        let progress = |bytes| _ = written.bytes.fetch_add(bytes, Ordering::Relaxed);
        let result = store.write_backup(confirmed, &progress);
        let result = result.inspect_err(|error| tracing::error!(%error, "a backup failed"));
        drop(
            written
                .result
                .set(result.map_err(|error| error.to_string())),
        );
    };
    let (backups, key) = (Arc::downgrade(&state.backups), id.clone());
    tokio::spawn(async move {
        backup_audit::record(state, entry, confirmed).await;
        drop(tokio::task::spawn_blocking(write).await);
        discard_when_idle(&backups, &key).await;
    });
    Ok((StatusCode::CREATED, Json(backup.describe(id))))
}

async fn discard_when_idle(backups: &Weak<Backups>, id: &str) {
    loop {
        tokio::time::sleep(IDLE_PERIOD).await;
        let Some(backups) = backups.upgrade() else {
            return;
        };
        let mut all = backups.all();
        let was_used = |backup: &Arc<Backup>| backup.requests.swap(0, Ordering::Relaxed) > 0;
        if !all.get(id).is_some_and(was_used) {
            all.remove(id);
            return;
        }
    }
}

/// Show how far a backup has come
#[utoipa::path(get, path = "/admin/v1/backups/{id}", tag = "cluster",
    params(("id" = String, Path, description = "The backup's id.")),
    responses((status = 200, description = "The backup.", body = PreparedBackup)))]
async fn show(
    State(state): State<Arc<AdminState>>,
    Path(id): Path<String>,
) -> Result<Json<PreparedBackup>, Problem> {
    Ok(Json(state.backups.find(&id)?.describe(id)))
}

/// Discard a backup
///
/// This frees the node's disk space. The backup must be ready, or have failed.
#[utoipa::path(delete, path = "/admin/v1/backups/{id}", tag = "cluster",
    params(("id" = String, Path, description = "The backup's id.")),
    responses((status = 204, description = "The backup was discarded.")))]
async fn discard(
    State(state): State<Arc<AdminState>>,
    Path(id): Path<String>,
) -> Result<StatusCode, Problem> {
    if state.backups.find(&id)?.result.get().is_none() {
        return Err(busy("the backup is still being written"));
    }
    state.backups.all().remove(&id);
    Ok(StatusCode::NO_CONTENT)
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct ContentQuery {
    /// The position of the first byte. The default is 0.
    offset: Option<u64>,
}

/// Download a piece of a backup
///
/// Returns up to 1 MiB of the file, and nothing at its end. The backup must be ready.
#[utoipa::path(get, path = "/admin/v1/backups/{id}/content", tag = "cluster",
    params(("id" = String, Path, description = "The backup's id."), ContentQuery),
    responses(
        (status = 200, description = "The bytes.", content_type = "application/octet-stream"),
        (status = 409, description = "The backup is not ready.",
            body = tollgate_api::common::Problem, content_type = "application/problem+json")))]
async fn content(
    State(state): State<Arc<AdminState>>,
    Path(id): Path<String>,
    Query(query): Query<ContentQuery>,
) -> Result<impl IntoResponse, Problem> {
    let (backup, offset) = (state.backups.find(&id)?, query.offset.unwrap_or(0));
    let read = tokio::task::spawn_blocking(move || {
        let Some(Ok(file)) = backup.result.get() else {
            return Ok(None);
        };
        let left = backup.bytes.load(Ordering::Relaxed).saturating_sub(offset);
        let mut piece = vec![0; usize::try_from(left.min(PIECE_BYTES)).unwrap_or_default()];
        file.read_exact_at(&mut piece, offset).map(|()| Some(piece))
    });
    let piece = (read.await.map_err(std::io::Error::other))
        .and_then(|read| read)
        .map_err(|error| problem::internal(format!("cannot read the backup: {error}")))?
        .ok_or_else(|| busy("the backup is not ready"))?;
    Ok(([(header::CONTENT_TYPE, "application/octet-stream")], piece))
}
