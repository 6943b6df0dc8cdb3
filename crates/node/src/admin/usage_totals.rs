//! `GET /usage`, which sums the hourly usage that the ledger retains.

use super::AdminState;
use super::listings::{Page, SLICE_ROWS};
use super::problem::{self, Problem};
use axum::Json;
use axum::extract::{Query, State};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::sync::Arc;
use tollgate_api::common::{ByCustomer, ByLicense, Paging};
use tollgate_api::ledger::{UsagePeriod, UsageTotal, UsageTotalPage};
use tollgate_core::ledger::accounts::period::Period;
use tollgate_core::ledger::accounts::usage::UsageKey;
use tollgate_core::model::account::{Environment, Name};

/// Licenses whose usage is looked at for one page.
const LICENSES_LOOKED_AT_MAX: usize = 16 * 1024;

/// The fields by which a license's usage is grouped. `None` as the key stands for all keys beyond
/// the limit on distinct keys.
type Counted = (Environment, Name, Option<Name>);

/// The cursor of a usage page. It is `LICENSE/ENVIRONMENT/METER/KEY`, with `-` for no key, or just
/// `LICENSE` to start after all rows of that license.
struct UsageId(Name, Option<Counted>);

impl UsageId {
    fn parse(text: &str) -> Option<Self> {
        let mut parts = text.split('/');
        let license = Name::new(parts.next()?).ok()?;
        let Some(environment) = parts.next() else {
            return Some(Self(license, None));
        };
        let environment = match environment {
            "live" => Environment::Live,
            "test" => Environment::Test,
            _ => return None,
        };
        let meter = Name::new(parts.next()?).ok()?;
        let key = match parts.next()? {
            "-" => None,
            key => Some(Name::new(key).ok()?),
        };
        let ended = parts.next().is_none();
        ended.then_some(Self(license, Some((environment, meter, key))))
    }
}

impl std::fmt::Display for UsageId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self(license, counted) = self;
        match counted {
            None => license.fmt(f),
            Some((environment, meter, key)) => {
                let key = key.as_ref().map_or("-", Name::as_str);
                write!(f, "{license}/{environment}/{meter}/{key}")
            }
        }
    }
}

fn bad_period(error: impl std::fmt::Display) -> Problem {
    problem::malformed(error.to_string())
}

/// Query of [`usage`].
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct UsagePage {
    after: Option<String>,
    limit: Option<usize>,
    customer: Option<String>,
    license: Option<String>,
    from: Option<String>,
    to: Option<String>,
}

/// Sum usage over a period
///
/// Lists the usage in a period, or in all retained hours, for each license, environment, meter and
/// key.
#[utoipa::path(get, path = "/admin/v1/usage", tag = "usage",
    params(Paging, ByCustomer, ByLicense, UsagePeriod),
    responses((status = 200, description = "One page.", body = UsageTotalPage)))]
pub(super) async fn usage(
    State(state): State<Arc<AdminState>>,
    Query(query): Query<UsagePage>,
) -> Result<Json<UsageTotalPage>, Problem> {
    let period = Period::parse(query.from.as_deref(), query.to.as_deref()).map_err(bad_period)?;
    let query = Page {
        after: query.after,
        limit: query.limit,
        customer: query.customer,
        license: query.license,
    };
    let (limit, customer, wanted) = (query.limit()?, query.customer()?, query.license()?);
    let expected =
        "LICENSE/ENVIRONMENT/METER/KEY or LICENSE, as returned in `next` of the previous page";
    let mut last = match query.after.as_deref() {
        None => None,
        Some(text) => {
            Some(UsageId::parse(text).ok_or_else(|| problem::field("after", text, expected))?)
        }
    };
    state
        .ledger
        .read()
        .knows_use_of(&period)
        .map_err(bad_period)?;
    let mut items = Vec::new();
    let mut shown = None;
    for _ in 0..LICENSES_LOOKED_AT_MAX {
        let Some((license, owner)) = next_license(&state, wanted.as_ref(), last.as_ref()) else {
            return Ok(answer(items, None));
        };
        if customer.is_none() || customer == owner {
            let begun = last.take().filter(|UsageId(begun, _)| *begun == license);
            let after = begun.and_then(|UsageId(_, counted)| counted);
            let room = limit - items.len();
            let sums = sum_usage(&state, &license, &period, after, room).await?;
            let mut sums = sums.into_iter();
            for (counted, units) in sums.by_ref().take(room) {
                items.push(usage_row(&license, owner.as_ref(), &counted, units));
                shown = Some(UsageId(license.clone(), Some(counted)));
            }
            if sums.next().is_some() {
                return Ok(answer(items, shown));
            }
        }
        last = Some(UsageId(license, None));
        tokio::task::yield_now().await;
    }
    Ok(answer(items, last))
}

fn answer(usage: Vec<UsageTotal>, next: Option<UsageId>) -> Json<UsageTotalPage> {
    let next = next.map(|id| id.to_string());
    Json(UsageTotalPage { usage, next })
}

/// The license to sum next, and its customer.
fn next_license(
    state: &AdminState,
    wanted: Option<&Name>,
    last: Option<&UsageId>,
) -> Option<(Name, Option<Name>)> {
    let ledger = state.ledger.read();
    let license = match (wanted, last) {
        (Some(wanted), Some(UsageId(done, counted)))
            if done > wanted || (done == wanted && counted.is_none()) =>
        {
            return None;
        }
        (Some(wanted), _) => wanted,
        (None, Some(UsageId(begun, Some(_)))) => begun,
        (None, Some(UsageId(done, None))) => ledger.license_with_usage(Some(done))?,
        (None, None) => ledger.license_with_usage(None)?,
    };
    let known = ledger.catalog().license(license.as_str());
    Some((
        license.clone(),
        known.map(|license| license.customer.clone()),
    ))
}

fn usage_row(
    license: &Name,
    customer: Option<&Name>,
    (environment, meter, key): &Counted,
    units: u64,
) -> UsageTotal {
    UsageTotal {
        license: license.to_string(),
        customer: customer.map(Name::to_string),
        environment: *environment,
        meter: meter.to_string(),
        key: key.as_ref().map_or("other", Name::as_str).to_owned(),
        units,
    }
}

/// Sums a license's usage over the hours of a period. Returns the first `room` rows after `after`,
/// plus one more if there is one. The cutoff only moves toward `after`, so a row that was dropped
/// for lack of room never returns with a partial sum. The sum restarts if hours are folded into
/// days meanwhile. Folding runs once a second for some minutes after midnight, and a sum takes far
/// less than a second.
async fn sum_usage(
    state: &AdminState,
    license: &Name,
    period: &Period,
    after: Option<Counted>,
    room: usize,
) -> Result<BTreeMap<Counted, u64>, Problem> {
    let mut sums: BTreeMap<Counted, u64> = BTreeMap::new();
    let mut last: Option<UsageKey> = None;
    let mut folding = None;
    loop {
        let slice: Vec<(UsageKey, u64)> = {
            let ledger = state.ledger.read();
            let now = Some(ledger.usage_folding());
            if folding != now {
                ledger.knows_use_of(period).map_err(bad_period)?;
                (folding, last) = (now, None);
                sums.clear();
            }
            let records = ledger.usage_of(license, period.hours(), last.as_ref());
            let records = records.take(SLICE_ROWS);
            records.map(|(key, units)| (key.clone(), units)).collect()
        };
        let ended = slice.len() < SLICE_ROWS;
        last = slice.last().map(|(key, _)| key.clone()).or(last);
        for (key, units) in slice {
            let counted = (key.environment, key.meter, key.key);
            if after.as_ref().is_some_and(|after| counted <= *after) {
                continue;
            }
            let sum = sums.entry(counted).or_default();
            *sum = sum.saturating_add(units);
            if sums.len() > room + 1 {
                sums.pop_last();
            }
        }
        if ended {
            return Ok(sums);
        }
        tokio::task::yield_now().await;
    }
}
