//! Admin endpoints that list, assign and release seats.

use super::AdminState;
use super::changes::{About, external_id, judged, read, submit};
use super::listings::{Page, SLICE_ROWS, page};
use super::problem::{self, Problem};
use super::roles::Caller;
use axum::Json;
use axum::body::Body;
use axum::extract::{Extension, Query, State};
use axum::http::HeaderMap;
use std::sync::Arc;
use tollgate_api::common::{ByCustomer, ByLicense, Paging};
use tollgate_api::ledger::{self as api, SeatChange, SeatChanged, SeatPage};
use tollgate_core::base::ids::Revision;
use tollgate_core::base::tagged::Tagged;
use tollgate_core::ledger::Ledger;
use tollgate_core::ledger::tables::seats::Seat;
use tollgate_core::model::account::{Environment, Name};
use tollgate_core::model::subject;
use tollgate_core::protocol::admin::Change;
use tollgate_core::protocol::seats::SeatId;

/// List the seats that are taken
#[utoipa::path(get, path = "/admin/v1/seats", tag = "seats",
    params(Paging, ByCustomer, ByLicense),
    responses((status = 200, description = "One page.", body = SeatPage)))]
pub(super) async fn list(
    State(state): State<Arc<AdminState>>,
    Query(query): Query<Page>,
) -> Result<Json<SeatPage>, Problem> {
    let (customer, license, limit) = (query.customer()?, query.license()?, query.limit()?);
    let expected = "LICENSE/ENVIRONMENT/USER, as returned in `next` of the previous page";
    let cursor = |text| parse_id(text).ok_or_else(|| problem::field("after", text, expected));
    let after = query.after.as_deref().map(cursor).transpose()?;
    let read = |ledger: &Ledger, after: Option<&SeatId>| {
        let seats = ledger.seats(license.as_ref(), after).take(SLICE_ROWS);
        seats
            .map(|(id, seat)| (id.clone(), row(ledger, id, seat, customer.as_ref())))
            .collect()
    };
    let (seats, next) = page(&state, limit, after, read).await;
    let next = next.map(|id| id.to_string());
    Ok(Json(SeatPage { seats, next }))
}

fn parse_id(text: &str) -> Option<SeatId> {
    let (license, rest) = text.split_once('/')?;
    let (environment, user) = rest.split_once('/')?;
    let mut known = [Environment::Live, Environment::Test].into_iter();
    Some(SeatId {
        license: Name::new(license).ok()?,
        environment: known.find(|known| known.as_str() == environment)?,
        user: Name::new(user).ok()?,
    })
}

/// A seat as it is listed, or `None` if it belongs to another customer than the `wanted` one.
fn row(ledger: &Ledger, id: &SeatId, seat: Seat, wanted: Option<&Name>) -> Option<api::Seat> {
    let catalog = ledger.catalog();
    let customer = &catalog.license(id.license.as_str())?.customer;
    wanted
        .is_none_or(|wanted| wanted == customer)
        .then(|| api::Seat {
            customer: customer.to_string(),
            license: id.license.to_string(),
            environment: id.environment,
            user: id.user.to_string(),
            assigned: seat.assigned,
            since_ms: seat.since.0,
            expires_ms: seat.expires.map(|at| at.0),
            in_use: ledger.seats_in_use(&id.license, id.environment).into(),
            limit: catalog
                .seats_of(id.license.as_str())
                .map(|seats| seats.count),
        })
}

type Changed = Result<(Extension<Revision>, Json<SeatChanged>), Problem>;

/// Give a user a seat until it is released
#[utoipa::path(post, path = "/admin/v1/seats/assign", tag = "seats",
    request_body = SeatChange,
    responses((status = 200, description = "The result.", body = SeatChanged)))]
pub(super) async fn assign(
    State(state): State<Arc<AdminState>>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
    body: Body,
) -> Changed {
    change_seat(&state, &caller, &headers, body, Change::AssignSeat).await
}

/// Free a user's seat
#[utoipa::path(post, path = "/admin/v1/seats/release", tag = "seats",
    request_body = SeatChange,
    responses((status = 200, description = "The result.", body = SeatChanged)))]
pub(super) async fn release(
    State(state): State<Arc<AdminState>>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
    body: Body,
) -> Changed {
    change_seat(&state, &caller, &headers, body, Change::ReleaseSeat).await
}

async fn change_seat(
    state: &AdminState,
    caller: &Caller,
    headers: &HeaderMap,
    body: Body,
    change: fn(Tagged<SeatId>) -> Change,
) -> Changed {
    let request: SeatChange = read(body).await?;
    let about = About::new(caller, headers, request.reason)?;
    let user = subject::listed_user(&request.user).ok_or_else(|| {
        problem::malformed("`user` is empty: give the user as your application names it in checks")
    })?;
    let id = SeatId {
        license: external_id("license", &request.license)?,
        environment: request.environment.unwrap_or(Environment::Live),
        user,
    };
    let command = about.command(change(Tagged(id.clone())));
    let (revision, changed) = judged(submit(state, command).await?)?;
    let body = SeatChanged {
        revision: revision.to_string(),
        changed,
        license: id.license.to_string(),
        environment: id.environment,
        user: id.user.to_string(),
    };
    Ok((Extension(revision), Json(body)))
}
