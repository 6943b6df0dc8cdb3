//! `POST /apply`, which applies a catalog file or shows what it would change, and
//! `POST /apply/step`, which does the same for some records of a large file.
//!
//! A node keeps nothing between the steps of a file, so a client can continue at any other node.
//!
//! A file gives the SHA-256 of each key's secret, and this module computes the HMAC under the pepper
//! that is stored.

use super::changes::{About, Changed, catch_up, judged, parse, pepper, read, submit_guarded};
use super::problem::{self, Problem};
use super::roles::Caller;
use super::version;
use super::{AdminState, STEP_BYTES_MAX};
use axum::Json;
use axum::body::Body;
use axum::extract::{Extension, Query, State};
use axum::http::HeaderMap;
use serde_json::json;
use std::sync::Arc;
use tollgate_api::catalog::{
    Applied, ApplyRequest, CatalogRoom, Difference, StepApplied, StepQuery, StepRequest,
};
use tollgate_api::common::DryRun;
use tollgate_core::base::ids::Revision;
use tollgate_core::catalog::file::{CatalogFile, FileItems};
use tollgate_core::ledger::admin::Trial;
use tollgate_core::protocol::admin::{AdminCommand, AdminReply, Change, Item, items_hash, parts};
use tollgate_core::protocol::audit::AuditEntry;
use tollgate_core::protocol::item::ItemView;
use tollgate_core::protocol::resources::FileGuard;
use tollgate_core::protocol::rules::Rule;

/// Records looked up for a dry run while the replica's lock is held.
const COPIED_AT_ONCE: usize = 256;

/// Apply a catalog file
///
/// Creates or updates the records that the file names, either all of them or none.
#[utoipa::path(post, path = "/admin/v1/apply", tag = "catalog",
    params(DryRun),
    request_body = ApplyRequest,
    responses((status = 200, description = "What changed, or would change.", body = Applied)))]
pub(super) async fn apply(
    State(state): State<Arc<AdminState>>,
    Extension(caller): Extension<Caller>,
    Query(query): Query<DryRun>,
    headers: HeaderMap,
    body: Body,
) -> Result<Changed<Applied>, Problem> {
    let request: ApplyRequest = read(body).await?;
    // A dry run leaves no audit entry, so it needs no reason.
    let unneeded = query.dry_run.then(|| "a dry run".to_owned());
    let about = About::new(&caller, &headers, request.reason.or(unneeded))?;
    let items = items_of(&state, validate(&request.file)?).await?;
    let (revision, applied) = if query.dry_run {
        let (revision, step) = dry_run(&state, about, Vec::new(), items, false).await?;
        (revision, step.applied)
    } else {
        let guard = checked_guard(&state, request.guard).await?;
        submit_all(&state, commands(&about, items)?, guard).await?
    };
    Ok((Extension(revision), Json(applied)))
}

/// Apply one step of a large catalog file
///
/// Creates or updates the records of the step, either all of them or none. The body may have 32 MiB,
/// but leases wait while a step is written, so send a few hundred records at a time. Repeating a step
/// changes nothing, so it needs an idempotency key only together with `If-Match`.
#[utoipa::path(post, path = "/admin/v1/apply/step", tag = "catalog",
    params(StepQuery),
    request_body = StepRequest,
    responses((status = 200, description = "What changed, or would change.", body = StepApplied)))]
pub(super) async fn step(
    State(state): State<Arc<AdminState>>,
    Extension(caller): Extension<Caller>,
    Query(query): Query<StepQuery>,
    headers: HeaderMap,
    body: Body,
) -> Result<Changed<StepApplied>, Problem> {
    let bytes = axum::body::to_bytes(body, STEP_BYTES_MAX)
        .await
        .map_err(|_| problem::too_large(STEP_BYTES_MAX))?;
    let (earlier, checked, reason) = off_runtime(move || {
        let step: StepRequest = parse(&bytes)?;
        Ok::<_, Problem>((validate(&step.earlier)?, validate(&step.file)?, step.reason))
    })
    .await??;
    let unneeded = query.dry_run.then(|| "a dry run".to_owned());
    let about = About::new(&caller, &headers, reason.or(unneeded))?;
    let items = items_of(&state, checked).await?;
    if query.dry_run {
        let earlier = items_of(&state, earlier).await?;
        let (revision, mut step) = dry_run(&state, about, earlier, items, query.brief).await?;
        step.applied.guard = None;
        return Ok((Extension(revision), Json(step)));
    }
    let mut commands = commands(&about, items)?;
    // The ledger remembers only the last replies of each person. Thousands of steps with generated
    // keys would push out those that make this person's other retries safe. A step with a base
    // revision keeps its key, because its repeat would conflict with the step itself.
    if let [only] = commands.as_mut_slice()
        && only.base_revision.is_none()
        && !headers.contains_key("idempotency-key")
    {
        only.idempotency_key = None;
    }
    let (revision, applied) = submit_all(&state, commands, None).await?;
    let step = StepApplied {
        applied,
        ..StepApplied::default()
    };
    Ok((Extension(revision), Json(step)))
}

/// Runs long work on a thread of its own, so that it does not hold up the tasks that serve edges.
async fn off_runtime<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Problem> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|error| problem::internal(error.to_string()))
}

fn validate(file: &CatalogFile) -> Result<FileItems, Problem> {
    file.validate()
        .map_err(|problems| problem::invalid(&problems))
}

/// Completes a file's records with what only a node knows.
async fn items_of(state: &AdminState, checked: FileItems) -> Result<Vec<Item>, Problem> {
    let pepper = pepper(state)?;
    let mut items = checked.into_items(|sha256| pepper.mac(sha256));
    choose_zone_rules(state, &mut items).await?;
    // Check the whole file, so that a dry run fails too and no part of a rejected file is staged.
    let whole = Change::Apply {
        items: items.clone(),
    };
    version::require(state, &whole).await?;
    Ok(items)
}

/// Reads the guard of a request. No dry run gives one out below cluster version 4.
async fn checked_guard(
    state: &AdminState,
    text: Option<String>,
) -> Result<Option<FileGuard>, Problem> {
    let Some(text) = text else {
        return Ok(None);
    };
    let is_allowed = || state.ledger.read().follows(Rule::FileGuards);
    if !is_allowed() {
        catch_up(&*state.consensus).await?;
    }
    match FileGuard::parse(&text).filter(|_| is_allowed()) {
        None => Err(problem::malformed(
            "`guard` must be the value that a dry run of this file returned",
        )),
        guard => Ok(guard),
    }
}

/// Sends the result of [`commands`] to the ledger.
async fn submit_all(
    state: &AdminState,
    commands: Vec<AdminCommand>,
    guard: Option<FileGuard>,
) -> Result<(Revision, Applied), Problem> {
    let mut last = None;
    for command in commands {
        let staging = matches!(command.change, Change::Stage { .. });
        match submit_guarded(state, command, guard).await? {
            AdminReply::Staged { .. } if staging => {}
            reply => last = Some(judged(reply)?),
        }
    }
    let (revision, changed) =
        last.ok_or_else(|| problem::internal("the upload was not committed"))?;
    let applied = Applied {
        revision: revision.to_string(),
        changed,
        ..Applied::default()
    };
    Ok((revision, applied))
}

/// Chooses the rules of the items' time zones, which depend on the stored rules and on the cluster
/// version.
async fn choose_zone_rules(state: &AdminState, items: &mut [Item]) -> Result<(), Problem> {
    if items.iter().all(|item| item.time_zone().is_none()) {
        return Ok(());
    }
    // The version never falls, and from version 2 on the stored rules play no part.
    if !state.ledger.read().follows(Rule::ZoneHistory) {
        catch_up(&*state.consensus).await?;
    }
    for items in items.chunks_mut(COPIED_AT_ONCE) {
        state.ledger.read().choose_zone_rules(items);
        tokio::task::yield_now().await;
    }
    Ok(())
}

/// The commands that apply some records: one, or the parts and their commit.
fn commands(about: &About, items: Vec<Item>) -> Result<Vec<AdminCommand>, Problem> {
    let hash = items_hash(&items);
    let mut parts = parts(items);
    if parts.len() == 1 {
        let items = parts.pop().unwrap_or_default();
        return Ok(vec![about.command(Change::Apply { items })]);
    }
    let upload = about.idempotency_key.clone();
    let count = u32::try_from(parts.len()).map_err(|_| {
        problem::malformed(
            "the file needs more parts than one upload may have: split it into several files",
        )
    })?;
    let staged = parts
        .into_iter()
        .zip(0..)
        .map(|(items, part)| AdminCommand {
            // A part is not judged against the catalog; the commit is.
            base_revision: None,
            ..about.command(Change::Stage {
                upload: upload.clone(),
                part,
                items,
            })
        });
    let commit = Change::Commit {
        upload: upload.clone(),
        parts: count,
        hash,
    };
    Ok(staged.chain([about.command(commit)]).collect())
}

/// What some records would change after the `earlier` ones, tried beside the replica.
async fn dry_run(
    state: &AdminState,
    about: About,
    earlier: Vec<Item>,
    items: Vec<Item>,
    is_brief: bool,
) -> Result<(Revision, StepApplied), Problem> {
    let is_record = |item: &&Item| match item.view() {
        ItemView::NoRoutes
        | ItemView::Model(_, None)
        | ItemView::Namespace(_, None)
        | ItemView::Resource(_) => false,
        ItemView::Paths(rules) => !tollgate_core::base::tagged::is_default(&rules),
        ItemView::Credential(item) => !item.is_removal(),
        _ => true,
    };
    let (records, earlier_count) = (items.iter().filter(is_record).count(), earlier.len());
    let mut all = earlier;
    all.extend(items);
    // Otherwise this replica might not yet know the caller's revision or what the file refers to.
    catch_up(&*state.consensus).await?;
    let trial = gather(state, &all).await;
    let warnings = {
        let (ledger, (earlier, items)) = (state.ledger.read(), all.split_at(earlier_count));
        let catalog = ledger.catalog();
        [
            catalog.warnings(&all),
            catalog.switch_warnings(earlier, items, ledger.time()),
            catalog.reversal_warnings(items),
            catalog.calendar_warnings(&all, ledger.time()),
        ]
        .concat()
    };
    let policy = state.ledger.read().approval_policy();
    let has_protected_effects =
        !policy.is_empty() && !policy.is_disjoint(&state.ledger.read().effects_beyond_diff(&all));
    let sender = about.command(Change::Apply { items: Vec::new() });
    let judging = move || {
        let (revision, [customers, licenses, keys]) = (trial.revision(), trial.room());
        let (earlier, items) = all.split_at(earlier_count);
        let guard = trial.guard(items).map(|guard| guard.to_string());
        let (reply, audit) = trial.judge_after(
            earlier,
            sender.principal,
            sender.reason,
            sender.base_revision,
            items,
        );
        let (_, changed) = judged(reply)?;
        let written = audit.iter().filter(|entry| entry.after.is_some()).count();
        let is_protected =
            |entry: &AuditEntry| policy.iter().any(|kind| kind.covers(&entry.resource));
        let step = StepApplied {
            applied: Applied {
                revision: revision.to_string(),
                changed,
                dry_run: true,
                unchanged: Some(records.saturating_sub(written)),
                diff: Some(audit.iter().map(|it| difference(it, is_brief)).collect()),
                warnings,
                guard,
            },
            needs_approval: has_protected_effects || audit.iter().any(is_protected),
            room: Some(CatalogRoom {
                customers,
                licenses,
                keys,
            }),
        };
        Ok::<_, Problem>((revision, step))
    };
    off_runtime(judging).await?
}

/// Copies the catalog entries that the items refer to, a few at a time so that the replica is not
/// locked for long. If the catalog changes meanwhile, it copies all of them under one lock, because a
/// busy catalog would interrupt every further attempt too.
async fn gather(state: &AdminState, items: &[Item]) -> Trial {
    let mut trial = Trial::new(&state.ledger.read());
    for some in items.chunks(COPIED_AT_ONCE) {
        if !trial.copy_named(&state.ledger.read(), some) {
            let ledger = state.ledger.read();
            trial = Trial::new(&ledger);
            let is_copied = trial.copy_named(&ledger, items);
            debug_assert!(is_copied, "the catalog cannot change under the lock");
            break;
        }
        tokio::task::yield_now().await;
    }
    trial.with_whole_records()
}

fn difference(entry: &AuditEntry, is_brief: bool) -> Difference {
    let value = |text: &Option<Arc<str>>| {
        text.as_deref()
            .filter(|_| !is_brief)
            .map(|text| serde_json::from_str(text).unwrap_or_else(|_| json!(text)))
    };
    Difference {
        action: entry.action.as_str().to_owned(),
        resource: entry.resource.to_string(),
        before: value(&entry.before),
        after: value(&entry.after),
    }
}
