//! `POST /v1/reserve`, `/v1/extend`, `/v1/settle` and `/v1/release`, for requests that run for a while
//! or whose cost is known only at the end.
//!
//! The edge stores the reservations, so a client must extend, settle or release a reservation at the
//! same edge that made it.

use super::AppState;
use super::answer::{CheckResponse, json};
use super::body::{self, Costs, JsonBody, OnlyNull};
use super::check::{OnExpiry, ReserveBody, TTL_MS, basic, timed};
use crate::auth::signature::Purpose;
use crate::problem::{self, Problem};
use axum::body::Body;
use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::Response;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tollgate_core::base::ids::Units;
use tollgate_core::model::account::{Environment, Name};
use tollgate_core::model::terms::REQUESTS;
use tollgate_edge::{
    Checks, RESERVATION_TTL, RESERVATION_TTL_MAX, Reason, ReservationError, ReservationId,
    ReserveOptions, SettleError,
};

/// Units by meter, in an answer.
type Amounts = BTreeMap<Name, Units>;

const RESERVATION: (&str, &str) = (
    "reservation",
    "the string of 32 hexadecimal digits that /v1/reserve returned",
);

#[derive(Serialize)]
struct ReservedBody<'a> {
    #[serde(flatten)]
    answer: CheckResponse<'a>,
    /// The units that are held. It is null if nothing is.
    reserved: Option<Amounts>,
    /// The id to pass to `/v1/settle` or `/v1/release`. It is null if the request was refused.
    reservation: Option<String>,
}

/// The body of `POST /v1/settle`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SettleBody<'a> {
    #[serde(borrow)]
    reservation: Cow<'a, str>,
    /// The real cost on `requests`. It must not be more than was reserved.
    cost: Option<u64>,
    /// The real costs, which may be more than was reserved. Other meters count as they were reserved.
    costs: Option<Costs>,
}

impl JsonBody for SettleBody<'_> {
    const FIELDS: &'static [(&'static str, &'static str)] = &[
        RESERVATION,
        ("cost", "a whole number from 0 to the reserved cost"),
        body::COSTS,
    ];
}

/// The body of `POST /v1/release`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ReleaseBody<'a> {
    #[serde(borrow)]
    reservation: Cow<'a, str>,
    #[serde(default, rename = "cost")]
    _cost: OnlyNull,
    #[serde(default, rename = "costs")]
    _costs: OnlyNull,
}

impl JsonBody for ReleaseBody<'_> {
    const FIELDS: &'static [(&'static str, &'static str)] = &[RESERVATION];
}

/// The body of `POST /v1/extend`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ExtendBody<'a> {
    #[serde(borrow)]
    reservation: Cow<'a, str>,
    /// The new lifetime, counted from now.
    ttl_ms: Option<u64>,
    /// The units to hold in addition.
    costs: Option<Costs>,
}

impl JsonBody for ExtendBody<'_> {
    const FIELDS: &'static [(&'static str, &'static str)] = &[RESERVATION, TTL_MS, body::COSTS];
}

#[derive(Serialize)]
struct Extended {
    allowed: bool,
    reason: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    refused_by: Option<Name>,
    /// The units that are held now. After a refusal they are the same as before.
    reserved: Amounts,
    environment: Environment,
}

#[derive(Serialize)]
struct SettledBody {
    /// The units that were charged on `requests`.
    settled: u64,
    /// The units that were charged on each meter. It is omitted if the edge does not tell them.
    #[serde(skip_serializing_if = "Option::is_none")]
    costs: Option<Amounts>,
    /// It is null if the edge does not tell it.
    environment: Option<Environment>,
}

pub(crate) async fn reserve<E: Checks>(
    State(state): State<Arc<AppState<E>>>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    let bytes = body::read(&state, &headers, body).await?;
    let body: ReserveBody<'_> = body::parse(&bytes)?;
    let asked = body.request(&state, &headers, Purpose::Admit).await?;
    let request = asked.routed(&state.edge)?;
    let mut options = ReserveOptions::default();
    options.ttl = ttl(body.ttl_ms)?.unwrap_or(RESERVATION_TTL);
    options.partial = body.partial == Some(true);
    options.refund_on_expiry = body.on_expiry == Some(OnExpiry::Refund);
    let edge = state.edge.edge();
    let (decision, id) = match edge {
        Some(edge) => {
            let screened = state.abuse.screen(edge, request);
            let request = screened.request();
            let (decision, id) = timed(&state, edge.on(&request).reserve(options)).await?;
            (screened.finish(decision), id)
        }
        None if options.partial || options.refund_on_expiry => {
            return Err(problem::unsupported("`partial` or `on_expiry`"));
        }
        None => timed(&state, state.edge.reserve(&basic(&request)?, options.ttl)).await?,
    };
    let reserved = edge.zip(id).and_then(|(edge, id)| edge.reserved(id));
    Ok(json(&ReservedBody {
        answer: CheckResponse::new(&decision, &state.rules, body.explain)?,
        reserved: reserved.map(Amounts::from_iter),
        reservation: id.map(|id| id.to_string()),
    }))
}

pub(crate) async fn extend<E: Checks>(
    State(state): State<Arc<AppState<E>>>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    let bytes = body::read(&state, &headers, body).await?;
    let body: ExtendBody<'_> = body::parse(&bytes)?;
    let (id, ttl) = (id(&body.reservation)?, ttl(body.ttl_ms)?);
    let more = body::costs::<ExtendBody<'_>>(None, body.costs.as_ref())?;
    if ttl.is_none() && more.is_empty() {
        return Err(Problem::malformed_body(
            "The body must have `ttl_ms` for more time, `costs` for more units, or both.",
        ));
    }
    let edge = state
        .edge
        .edge()
        .ok_or_else(|| problem::unsupported("/v1/extend"))?;
    let environment = edge.environment_of(id).ok_or_else(unknown)?;
    let (reason, refused_by, reserved) = match timed(&state, edge.extend(id, ttl, &more)).await? {
        Ok(reserved) => (Reason::Ok, None, Some(reserved)),
        Err(ReservationError::QuotaExceeded(limit)) => (Reason::QuotaExceeded, Some(limit), None),
        Err(ReservationError::Refused(reason)) => (reason, None, None),
        Err(ReservationError::Unavailable) => (Reason::Unavailable, None, None),
        Err(error) => return Err(reservation_problem(&error)),
    };
    let reserved = reserved.or_else(|| edge.reserved(id)).ok_or_else(unknown)?;
    Ok(json(&Extended {
        allowed: reason == Reason::Ok,
        reason: reason.as_str(),
        refused_by,
        reserved: Amounts::from_iter(reserved),
        environment,
    }))
}

pub(crate) async fn settle<E: Checks>(
    State(state): State<Arc<AppState<E>>>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    let bytes = body::read(&state, &headers, body).await?;
    let body: SettleBody<'_> = body::parse(&bytes)?;
    let id = id(&body.reservation)?;
    let mut costs = body::costs::<SettleBody<'_>>(body.cost, body.costs.as_ref())?;
    let edge = match state.edge.edge() {
        Some(edge) => edge,
        None if costs.is_empty() => return settle_basic(&state.edge, id, body.cost),
        None => return Err(problem::unsupported("`costs`")),
    };
    if let Some(found) = body.cost {
        let reserved = on_requests(&edge.reserved(id).ok_or_else(unknown)?);
        if found > reserved {
            return Err(settle_problem(SettleError::Above { found, reserved }));
        }
        costs.push((REQUESTS, found));
    }
    let environment = edge.environment_of(id);
    let charged = edge.settle_costs(id, &costs).await;
    let charged = charged.map_err(|error| reservation_problem(&error))?;
    Ok(json(&SettledBody {
        settled: on_requests(&charged),
        costs: Some(Amounts::from_iter(charged)),
        environment,
    }))
}

pub(crate) async fn release<E: Checks>(
    State(state): State<Arc<AppState<E>>>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    let bytes = body::read(&state, &headers, body).await?;
    let body: ReleaseBody<'_> = body::parse(&bytes)?;
    let id = id(&body.reservation)?;
    let Some(edge) = state.edge.edge() else {
        return settle_basic(&state.edge, id, Some(0));
    };
    let environment = edge.environment_of(id);
    edge.release(id).map_err(|_| unknown())?;
    Ok(json(&SettledBody {
        settled: 0,
        costs: None,
        environment,
    }))
}

/// Settles with a [`Checks`] that offers no [`Edge`](tollgate_edge::Edge).
fn settle_basic(
    checks: &impl Checks,
    id: ReservationId,
    cost: Option<Units>,
) -> Result<Response, Problem> {
    let settled = checks.settle(id, cost).map_err(settle_problem)?;
    Ok(json(&SettledBody {
        settled,
        costs: None,
        environment: None,
    }))
}

fn id(text: &str) -> Result<ReservationId, Problem> {
    text.parse().map_err(|_| SettleBody::invalid("reservation"))
}

fn ttl(ms: Option<u64>) -> Result<Option<Duration>, Problem> {
    match ms.map(Duration::from_millis) {
        Some(ttl) if ttl.is_zero() || ttl > RESERVATION_TTL_MAX => {
            Err(ReserveBody::invalid("ttl_ms"))
        }
        ttl => Ok(ttl),
    }
}

fn on_requests(amounts: &[(Name, Units)]) -> Units {
    let found = amounts.iter().find(|(meter, _)| meter.as_str() == REQUESTS);
    found.map_or(0, |(_, units)| *units)
}

fn unknown() -> Problem {
    settle_problem(SettleError::Unknown)
}

fn settle_problem(error: SettleError) -> Problem {
    match error {
        SettleError::Unknown => problem::no_reservation(error.to_string()),
        SettleError::Above { .. } => {
            let detail =
                format!("`cost` is {error}, or send `costs`, which may exceed the reservation");
            problem::invalid_field("cost", detail)
        }
    }
}

fn reservation_problem(error: &ReservationError) -> Problem {
    match error {
        ReservationError::Invalid(denied) => problem::invalid_costs(denied),
        // Only an extension can be refused for want of units, and it answers that by itself.
        _ => unknown(),
    }
}
