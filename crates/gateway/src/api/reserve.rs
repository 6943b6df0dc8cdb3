//! `POST /v1/reserve`, `/v1/extend`, `/v1/settle` and `/v1/release`, for requests that run for a while
//! or whose cost is known only at the end.
//!
//! The edge that made a reservation stores it. Any other edge passes calls about it on to that one.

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
use tollgate_core::base::digest::hash64;
use tollgate_core::base::ids::Units;
use tollgate_core::model::account::{Environment, Name};
use tollgate_core::model::routes::ChargeOn;
use tollgate_core::model::terms::REQUESTS;
use tollgate_core::protocol::relay::{RelayAnswer, ReservationAction};
use tollgate_edge::{
    Checks, RESERVATION_TTL, RESERVATION_TTL_MAX, Reason, ReservationId, ReserveOptions,
    SettleError,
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
    /// This is `success` if the route is charged only then, so that a failed request is to be released.
    #[serde(skip_serializing_if = "Option::is_none")]
    charge_on: Option<ChargeOn>,
    /// True if the response is to be kept out of shared caches.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    private: bool,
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
    reason: String,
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
    let reserving = state.settlements.begin_reserving();
    let _reserving = reserving.ok_or_else(problem::shutting_down)?;
    let asked = body.request(&state, &headers, Purpose::Admit).await?;
    let request = asked.routed(&state.edge)?;
    let mut options = ReserveOptions::default();
    options.ttl = ttl(body.ttl_ms)?.unwrap_or(RESERVATION_TTL);
    options.partial = body.partial == Some(true);
    options.refund_on_expiry = body.on_expiry == Some(OnExpiry::Refund);
    let edge = state.edge.edge();
    let (decision, id) = match edge {
        Some(edge) => {
            let screened = state.abuse.screen(edge, request, asked.traced);
            let request = screened.request();
            let (decision, id) = timed(&state, edge.on(&request).reserve(options)).await?;
            (screened.finish(decision, id), id)
        }
        None if options.partial || options.refund_on_expiry => {
            return Err(problem::unsupported("`partial` or `on_expiry`"));
        }
        None => timed(&state, state.edge.reserve(&basic(&request)?, options.ttl)).await?,
    };
    let reserved = edge.zip(id).and_then(|(edge, id)| edge.reserved(id));
    Ok(json(&ReservedBody {
        answer: CheckResponse::new(&decision, &state.rules, request.path, body.explain)?,
        reserved: reserved.map(Amounts::from_iter),
        reservation: id.map(|id| id.to_string()),
        charge_on: decision
            .route()
            .map(|it| it.charge_on)
            .filter(|it| *it == ChargeOn::Success),
        private: state.rules.is_private(&decision, &request),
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
    let costs = owned(body::costs::<ExtendBody<'_>>(None, body.costs.as_ref())?);
    if ttl.is_none() && costs.is_empty() {
        return Err(Problem::malformed_body(
            "The body must have `ttl_ms` for more time, `costs` for more units, or both.",
        ));
    }
    let edge = state
        .edge
        .edge()
        .ok_or_else(|| problem::unsupported("/v1/extend"))?;
    let ttl_ms = body.ttl_ms;
    let key = body::idempotency_key(&headers)?.map(|key| hash64(&(key, ttl_ms, &costs)));
    let action = ReservationAction::Extend { ttl_ms, costs, key };
    let answer = timed(&state, edge.act_on_reservation(id, action)).await?;
    let (allowed, reason, refused_by, (environment, costs)) = match answer {
        Some(RelayAnswer::NotExtended {
            environment,
            costs,
            reason,
            refused_by,
        }) => (false, reason, refused_by, (environment, costs)),
        answer => (true, Reason::Ok.to_string(), None, done(answer)?),
    };
    Ok(json(&Extended {
        allowed,
        reason,
        refused_by,
        reserved: Amounts::from_iter(costs),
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
    let (id, cost) = (id(&body.reservation)?, body.cost);
    let costs = owned(body::costs::<SettleBody<'_>>(cost, body.costs.as_ref())?);
    let edge = match state.edge.edge() {
        Some(edge) => edge,
        None if costs.is_empty() => return settle_basic(&state.edge, id, cost),
        None => return Err(problem::unsupported("`costs`")),
    };
    let action = ReservationAction::Settle { cost, costs };
    let (environment, charged) = done(edge.act_on_reservation(id, action).await)?;
    Ok(json(&SettledBody {
        settled: on_requests(&charged),
        costs: Some(Amounts::from_iter(charged)),
        environment: Some(environment),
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
    let answer = edge.act_on_reservation(id, ReservationAction::Release);
    let (environment, _) = done(answer.await)?;
    Ok(json(&SettledBody {
        settled: 0,
        costs: None,
        environment: Some(environment),
    }))
}

fn owned(costs: Vec<(&str, Units)>) -> Vec<(String, Units)> {
    let costs = costs.into_iter();
    costs.map(|(meter, units)| (meter.into(), units)).collect()
}

/// The environment and the costs of a call that was carried out, or the problem with it.
fn done(answer: Option<RelayAnswer>) -> Result<(Environment, Vec<(Name, Units)>), Problem> {
    Err(match answer {
        Some(RelayAnswer::Done { environment, costs }) => return Ok((environment, costs)),
        Some(RelayAnswer::Above { found, reserved }) => {
            settle_problem(SettleError::Above { found, reserved })
        }
        Some(RelayAnswer::InvalidCosts(why)) => problem::costs_refused(&why),
        Some(RelayAnswer::Unknown | RelayAnswer::NotExtended { .. } | RelayAnswer::Delivered) => {
            problem::no_reservation()
        }
        None => problem::reservation_unreachable(),
    })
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

fn settle_problem(error: SettleError) -> Problem {
    match error {
        SettleError::Unknown => problem::no_reservation(),
        SettleError::Above { .. } => {
            let detail =
                format!("`cost` is {error}, or send `costs`, which may exceed the reservation");
            problem::invalid_field("cost", detail)
        }
    }
}
