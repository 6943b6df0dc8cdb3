//! Admin endpoints for sinks and webhooks, and what the two have in common.

mod common_routes;
mod metrics;
mod sinks;
mod webhooks;

pub(super) use metrics::add_metrics;

use super::changes::{About, catch_up, judged, name, pepper, read, submit};
use super::listings::page_limit;
use super::problem::{self, Problem};
use super::roles::Caller;
use super::routes::Routes;
use super::{AdminState, BODY_BYTES_MAX};
use crate::base::clock;
use crate::delivery::{ReceiverUrl, secret};
use axum::body::Body;
use axum::http::HeaderMap;
use axum::{Extension, Json};
use serde::Deserialize;
use std::collections::BTreeSet;
use tollgate_api::delivery::{
    DeleteDestination, DeliveryState, DeliveryStatus, DestinationChanged, RejectedDelivery,
    RejectedDeliveryList, SelectRejected,
};
use tollgate_core::base::ids::Revision;
use tollgate_core::ledger::Ledger;
use tollgate_core::ledger::tables::delivery::{Destination, Progress};
use tollgate_core::protocol::admin::{AdminCommand, AdminReply};
use tollgate_core::protocol::delivery::{
    DestinationAction, DestinationChange, DestinationId, DestinationKind, NewSecret,
};
use utoipa::IntoParams;

/// The longest id of a sink or webhook, in bytes.
const ID_BYTES_MAX: usize = 64;
/// The most numbers in one request to retry or discard.
const NUMBERS_MAX: usize = 1000;

pub(super) fn routes() -> Routes {
    sinks::routes().merge(webhooks::routes())
}

type Changed = (Extension<Revision>, Json<DestinationChanged>);

/// The query of a listing of sinks or webhooks.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct Page {
    /// The `next` of the previous page.
    after: Option<String>,
    /// The most entries to return.
    limit: Option<usize>,
}

/// The query of a listing of rejections.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct RejectedPage {
    /// The `next` of the previous page.
    after: Option<u64>,
    /// The most entries to return.
    limit: Option<usize>,
}

fn destination_id(kind: DestinationKind, id: &str) -> Result<DestinationId, Problem> {
    let name = name("id", id)?;
    if id.len() > ID_BYTES_MAX || !id.starts_with(|c: char| c.is_ascii_alphanumeric()) {
        let expected = format!("at most {ID_BYTES_MAX} characters, the first a letter or digit");
        return Err(problem::field("id", id, &expected));
    }
    Ok(DestinationId { kind, name })
}

fn checked_url(url: Option<String>) -> Result<Option<String>, Problem> {
    if let Some(url) = &url {
        ReceiverUrl::parse(url).map_err(|error| problem::malformed(format!("`url`: {error}")))?;
    }
    Ok(url)
}

fn seal(state: &AdminState, id: &DestinationId, secret: &str) -> Result<NewSecret, Problem> {
    let sealed = secret::seal(pepper(state)?, id, secret);
    Ok(NewSecret {
        sealed: sealed.ok_or_else(|| problem::internal("cannot encrypt the secret"))?,
        generated: false,
    })
}

/// Builds the API's view of a destination.
type Show<T> = fn(&Ledger, &DestinationId, &Destination, &Progress) -> T;

fn status(
    ledger: &Ledger,
    id: &DestinationId,
    destination: &Destination,
    progress: &Progress,
) -> DeliveryStatus {
    let state = match progress.failed_attempts {
        _ if destination.settings.is_paused() => DeliveryState::Paused,
        0 => DeliveryState::Active,
        _ => DeliveryState::Failing,
    };
    let (last_error_ms, last_error) = progress.last_error.clone().unzip();
    DeliveryStatus {
        state,
        cursor: progress.cursor,
        pending: ledger.newest_item(id.kind).saturating_sub(progress.cursor),
        lag_ms: (progress.behind_since).map_or(0, |since| clock::wall().since_ms(since)),
        delivered: progress.delivered,
        skipped: progress.skipped,
        rejected: progress.rejected,
        discarded: progress.discarded,
        lost: progress.lost,
        late: progress.late,
        recently_late: progress.recently_late.clone(),
        failed_attempts: progress.failed_attempts,
        last_delivery_ms: progress.last_delivery.map(|time| time.0),
        last_error,
        last_error_ms: last_error_ms.map(|time| time.0),
    }
}

/// One page of the destinations of a kind, and the cursor of the next.
fn list<T>(
    state: &AdminState,
    kind: DestinationKind,
    page: &Page,
    show: Show<T>,
) -> Result<(Vec<T>, Option<String>), Problem> {
    let (limit, after) = (page_limit(page.limit)?, page.after.as_deref());
    let ledger = state.ledger.read();
    let mut rest = ledger
        .destinations()
        .filter(|(id, ..)| id.kind == kind && Some(id.name.as_str()) > after);
    let found: Vec<_> = rest.by_ref().take(limit).collect();
    let next = rest.next().and(found.last());
    let rows = found.iter().map(|it| show(&ledger, it.0, it.1, it.2));
    Ok((rows.collect(), next.map(|(id, ..)| id.name.to_string())))
}

/// Shows one destination. If it is missing, it may have been created a moment ago, so the lookup is
/// repeated once the replica is current.
async fn find<T>(state: &AdminState, id: &DestinationId, show: Show<T>) -> Result<T, Problem> {
    if state.ledger.read().destination(id).is_none() {
        catch_up(&*state.consensus).await?;
    }
    let ledger = state.ledger.read();
    let (destination, progress) = ledger
        .destination(id)
        .ok_or_else(|| problem::not_found(id))?;
    Ok(show(&ledger, id, destination, progress))
}

async fn list_rejected(
    state: &AdminState,
    id: &DestinationId,
    page: &RejectedPage,
) -> Result<Json<RejectedDeliveryList>, Problem> {
    let limit = page_limit(page.limit)?;
    find(state, id, |_, _, _, _| ()).await?;
    let ledger = state.ledger.read();
    let mut rest = ledger.rejections_after(id, page.after.unwrap_or(0));
    let rows = rest.by_ref().take(limit);
    let rejected = Vec::from_iter(rows.map(|(number, rejection)| RejectedDelivery {
        number,
        id: rejection.item.id.clone(),
        summary: rejection.item.summary.clone(),
        error: rejection.item.error.clone(),
        time_ms: rejection.time.0,
        retrying: rejection.retry,
    }));
    let next = rest.next().and(rejected.last());
    let next = next.map(|last| last.number.to_string());
    Ok(Json(RejectedDeliveryList { rejected, next }))
}

async fn change(
    state: &AdminState,
    about: &About,
    id: &DestinationId,
    action: DestinationAction,
) -> Result<Changed, Problem> {
    changed(id, submit(state, command(about, id, action)).await?)
}

fn command(about: &About, id: &DestinationId, action: DestinationAction) -> AdminCommand {
    let id = id.clone();
    about.command(DestinationChange { id, action }.into())
}

fn changed(id: &DestinationId, reply: AdminReply) -> Result<Changed, Problem> {
    let (revision, changed) = judged(reply)?;
    let body = DestinationChanged {
        id: id.name.to_string(),
        revision: revision.to_string(),
        changed,
        secret: None,
        warnings: Vec::new(),
    };
    Ok((Extension(revision), Json(body)))
}

/// Deletes a destination. The body may be empty, because some clients send none with DELETE.
async fn delete(
    state: &AdminState,
    (caller, headers): (&Caller, &HeaderMap),
    id: &DestinationId,
    body: Body,
) -> Result<Changed, Problem> {
    let bytes = axum::body::to_bytes(body, BODY_BYTES_MAX)
        .await
        .map_err(|_| problem::too_large(BODY_BYTES_MAX))?;
    let request: DeleteDestination = if bytes.is_empty() {
        DeleteDestination::default()
    } else {
        read(Body::from(bytes)).await?
    };
    let about = About::new(caller, headers, request.reason)?;
    change(state, &about, id, DestinationAction::Delete).await
}

/// Retries or discards the rejections that a request selects.
async fn change_rejected(
    state: &AdminState,
    (caller, headers): (&Caller, &HeaderMap),
    id: &DestinationId,
    body: Body,
    action: fn(Option<BTreeSet<u64>>) -> DestinationAction,
) -> Result<Changed, Problem> {
    let request: SelectRejected = read(body).await?;
    let about = About::new(caller, headers, request.reason)?;
    let numbers = match (request.numbers, request.all == Some(true)) {
        (None, true) => None,
        (Some(numbers), false) if (1..=NUMBERS_MAX).contains(&numbers.len()) => {
            Some(numbers.into_iter().collect())
        }
        _ => {
            return Err(problem::malformed(format!(
                "give either 1 to {NUMBERS_MAX} `numbers`, or `all`"
            )));
        }
    };
    change(state, &about, id, action(numbers)).await
}
