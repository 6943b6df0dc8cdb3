//! Admin endpoints for prepaid credits and events.

use super::AdminState;
use super::changes::{About, catch_up, judged, name, read, submit};
use super::listings::{SLICE_ROWS, page, page_limit};
use super::problem::{self, Problem};
use super::roles::Caller;
use crate::billing::views::event_row;
use axum::Json;
use axum::body::Body;
use axum::extract::{Extension, Path, Query, State};
use axum::http::{HeaderMap, StatusCode};
use serde::Deserialize;
use std::sync::Arc;
use tollgate_api::common::{ByCustomer, ByLicense, NumberedPaging};
use tollgate_api::ledger::{self as api, AddCredit, ByOrder, CreditAdded, CreditPage, EventPage};
use tollgate_core::base::ids::Revision;
use tollgate_core::base::time::LedgerTime;
use tollgate_core::ledger::Ledger;
use tollgate_core::ledger::accounts::credits::Credit;
use tollgate_core::ledger::tables::events::Event;
use tollgate_core::model::account::Name;
use tollgate_core::protocol::admin::{AdminReply, Change};
use tollgate_core::protocol::credit::{Expiry, NewCredit};

/// Give a license prepaid units
///
/// A request with an `order` that the license has had before adds nothing. It gets the credit of
/// that order, or a 409 if it asks for other units or another meter.
#[utoipa::path(post, path = "/admin/v1/credits", tag = "credits",
    request_body = AddCredit,
    responses(
        (status = 201, description = "The new credit.", body = CreditAdded),
        (status = 200, description = "The credit that the order already has.", body = CreditAdded),
    ))]
pub(super) async fn add_credit(
    State(state): State<Arc<AdminState>>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
    body: Body,
) -> Result<(StatusCode, Extension<Revision>, Json<CreditAdded>), Problem> {
    let request: AddCredit = read(body).await?;
    let about = About::new(&caller, &headers, request.reason)?;
    let expires = request.expires.as_deref().map(str::parse::<Expiry>);
    let new = NewCredit {
        license: super::changes::external_id("license", &request.license)?,
        meter: name("meter", &request.meter)?,
        units: request.units,
        expires: (expires.transpose())
            .map_err(|error| problem::malformed(format!("`expires`: {error}")))?,
        order: request.order.map(Arc::from),
    };
    let added = |revision: Revision, id, expires: Option<LedgerTime>, repeated| {
        let body = CreditAdded {
            revision: revision.to_string(),
            id,
            license: new.license.to_string(),
            meter: new.meter.to_string(),
            units: new.units,
            expires_at_ms: expires.map(|at| at.0),
            order: new.order.as_deref().map(str::to_owned),
            repeated,
        };
        let status = if repeated {
            StatusCode::OK
        } else {
            StatusCode::CREATED
        };
        Ok((status, Extension(revision), Json(body)))
    };
    let reply = submit(&state, about.command(new.clone().into())).await?;
    let known = match reply {
        AdminReply::Unchanged { .. } | AdminReply::Invalid(_) if new.order.is_some() => {
            catch_up(&*state.consensus).await?;
            state.ledger.read().credited_order(&new).cloned()
        }
        _ => None,
    };
    match (reply, known) {
        (
            AdminReply::CreditAdded {
                revision,
                credit,
                expires,
            },
            _,
        ) => added(revision, credit, expires, false),
        (AdminReply::Unchanged { revision }, Some(known)) => {
            added(revision, known.credit, known.expires, true)
        }
        (_, Some(known)) if !known.is_repeated_by(&new) => {
            Err(problem::order_mismatch(&new, &known))
        }
        (reply, _) => Err(judged(reply)
            .err()
            .unwrap_or_else(|| problem::internal("the ledger did not add the credit"))),
    }
}

/// Void a credit
///
/// Takes back the units that are not spent. Voiding a credit again changes nothing.
#[utoipa::path(post, path = "/admin/v1/credits/{id}/void", tag = "credits",
    params(("id" = u64, Path, description = "The credit's number.")),
    request_body = api::VoidCredit,
    responses((status = 200, description = "The credit.", body = api::Credit)))]
pub(super) async fn void_credit(
    State(state): State<Arc<AdminState>>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<api::Credit>, Problem> {
    let request: api::VoidCredit = read(body).await?;
    let about = About::new(&caller, &headers, request.reason)?;
    let credit = id
        .parse()
        .map_err(|_| problem::malformed("`id` must be the number of a credit"))?;
    judged(submit(&state, about.command(Change::VoidCredit { credit })).await?)?;
    catch_up(&*state.consensus).await?;
    let ledger = state.ledger.read();
    let row = ledger
        .credit(credit)
        .map(|it| Json(credit_row(&ledger, credit, it)));
    row.ok_or_else(|| problem::not_found(format!("credit {credit}")))
}

/// The query of [`credits`].
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct CreditQuery {
    after: u64,
    limit: Option<usize>,
    customer: Option<String>,
    license: Option<String>,
    order: Option<String>,
}

fn filter(field: &str, text: Option<&str>) -> Result<Option<Name>, Problem> {
    text.map(|text| super::changes::external_id(field, text))
        .transpose()
}

/// List credits in the order in which they were added
#[utoipa::path(get, path = "/admin/v1/credits", tag = "credits",
    params(NumberedPaging, ByCustomer, ByLicense, ByOrder),
    responses((status = 200, description = "One page.", body = CreditPage)))]
pub(super) async fn credits(
    State(state): State<Arc<AdminState>>,
    Query(query): Query<CreditQuery>,
) -> Result<Json<CreditPage>, Problem> {
    let customer = filter("customer", query.customer.as_deref())?;
    let license = filter("license", query.license.as_deref())?;
    let order = query.order.as_deref();
    if order.is_some() {
        // A refund must find its credit, even if another node added that a moment ago.
        catch_up(&*state.consensus).await?;
    }
    let read = |ledger: &Ledger, after: Option<&u64>| {
        let credits = ledger.credits_after(after.copied().unwrap_or(0));
        let row = |(id, credit): (u64, &Credit)| {
            let is_wanted = customer.as_ref().is_none_or(|c| credit.customer == *c)
                && license.as_ref().is_none_or(|l| credit.license == *l)
                && (order.is_none() || credit.order.as_deref() == order);
            (id, is_wanted.then(|| credit_row(ledger, id, credit)))
        };
        credits.take(SLICE_ROWS).map(row).collect()
    };
    let rows = page(&state, page_limit(query.limit)?, Some(query.after), read).await;
    let (credits, next) = rows;
    let next = next.map(|id| id.to_string());
    Ok(Json(CreditPage { credits, next }))
}

fn credit_row(ledger: &Ledger, id: u64, credit: &Credit) -> api::Credit {
    let (catalog, time) = (ledger.catalog(), ledger.time());
    let license = catalog.license(credit.license.as_str());
    let quota = license.and_then(|license| catalog.credited_quota(license, &credit.meter));
    api::Credit {
        id,
        customer: credit.customer.to_string(),
        license: credit.license.to_string(),
        meter: credit.meter.to_string(),
        order: credit.order.as_deref().map(str::to_owned),
        extends: quota.map(|limit| limit.name.to_string()),
        units: credit.units,
        spent: credit.spent,
        voided: credit.voided,
        held: credit.held.min(credit.unspent()),
        free: credit.free(time),
        added_at_ms: credit.added_at.0,
        expires_at_ms: credit.expires.map(|at| at.0),
        expired: credit.is_expired(time),
    }
}

/// The query of [`events`].
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct EventQuery {
    after: u64,
    limit: Option<usize>,
    customer: Option<String>,
}

/// List events
///
/// `oldest` tells a reader whether events were removed before it saw them.
#[utoipa::path(get, path = "/admin/v1/events", tag = "usage",
    params(NumberedPaging, ByCustomer),
    responses((status = 200, description = "One page.", body = EventPage)))]
pub(super) async fn events(
    State(state): State<Arc<AdminState>>,
    Query(query): Query<EventQuery>,
) -> Result<Json<EventPage>, Problem> {
    let customer = filter("customer", query.customer.as_deref())?;
    let read = |ledger: &Ledger, after: Option<&u64>| {
        let events = ledger.events_after(after.copied().unwrap_or(0));
        let row = |(number, event): (u64, &Event)| {
            let owner = event.kind.customer();
            let is_wanted = customer.as_ref().is_none_or(|c| owner == Some(c.as_str()));
            (number, is_wanted.then(|| event_row(number, event)))
        };
        events.take(SLICE_ROWS).map(row).collect()
    };
    let rows = page(&state, page_limit(query.limit)?, Some(query.after), read).await;
    let ((events, next), ledger) = (rows, state.ledger.read());
    Ok(Json(EventPage {
        events,
        next: next.map(|number| number.to_string()),
        oldest: ledger.events_after(0).next().map(|(number, _)| number),
        newest: ledger.newest_event(),
    }))
}
