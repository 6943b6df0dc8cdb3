//! Admin endpoints for usage records, for usage over time, and for the totals that
//! `tollgate usage reconcile` compares with the records.

use super::AdminState;
use super::changes::{About, external_id, find, name, read};
use super::listings::{SLICE_ROWS, page_limit};
use super::problem::{self, Problem};
use super::roles::{self, Caller};
use super::routes::Routes;
use super::statements::{change, require_billing};
use crate::billing::views::HOUR_MS;
use axum::body::Body;
use axum::extract::{Extension, Query, State};
use axum::http::HeaderMap;
use axum::{Json, middleware};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tollgate_api::usage::{
    LicenseTotals, LicenseTotalsPage, MeterSeries, MeterTotal, SealUsage, UsagePoint, UsageRecord,
    UsageRecordPage, UsageSealed, UsageSeries,
};
use tollgate_core::base::time::LedgerTime;
use tollgate_core::catalog::Catalog;
use tollgate_core::ledger::Ledger;
use tollgate_core::ledger::accounts::period::Period;
use tollgate_core::ledger::accounts::usage::{USAGE_HOURLY_HOURS, USAGE_RETENTION_HOURS};
use tollgate_core::model::account::{Environment, Name};
use tollgate_core::protocol::billing::BillingChange;
use utoipa::IntoParams;
use utoipa_axum::routes;

/// How long a request waits for the ticks that seal the rest of a large backlog.
const SEAL_WAIT: Duration = Duration::from_secs(5);
/// How often it looks whether they are done.
const SEAL_POLL: Duration = Duration::from_millis(50);
/// How many open periods are looked at while the ledger's lock is held.
const PERIODS_AT_ONCE: usize = 2048;
/// How often a license's past usage is summed bit by bit, before it is summed under one lock.
const PAST_SUM_ATTEMPTS: usize = 3;

/// The routes of this module.
pub(super) fn routes() -> Routes {
    let only = |roles| middleware::from_fn_with_state(roles, roles::only);
    let changes = Routes::new()
        .routes(routes!(seal_usage))
        .route_layer(only(roles::BALANCES));
    Routes::new()
        .routes(routes!(list_usage_records))
        .routes(routes!(get_usage_series))
        .routes(routes!(list_usage_totals))
        .route_layer(only(roles::READING))
        .merge(changes)
}

fn optional_id(field: &str, text: Option<&str>) -> Result<Option<Name>, Problem> {
    text.map(|text| external_id(field, text)).transpose()
}

/// The query of [`list_usage_records`].
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
struct RecordQuery {
    /// Lists the records after this number, such as the `next` of the previous page.
    after: Option<u64>,
    /// The most records on the page.
    #[param(minimum = 1, maximum = 1000)]
    limit: Option<usize>,
    /// Lists only the records of this customer.
    customer: Option<String>,
    /// Lists only the records of this license.
    license: Option<String>,
    /// Lists only the records that the statements of this period bill. A month such as `2027-01` also
    /// selects a shortened period that begins in it. The request fails with status 503 while the
    /// records of such a closed statement are still being sealed.
    statement: Option<String>,
    /// `live`, `test` or `all`. The default is `live`.
    environment: Option<String>,
    /// Lists only usage that happened from this date in UTC or this full hour on.
    from: Option<String>,
    /// Lists only usage that happened before this date in UTC or this full hour.
    to: Option<String>,
}

/// The part of the archive in which a listing of records searches.
struct Extent {
    first: u64,
    newest: u64,
    warnings: Vec<String>,
}

impl Extent {
    fn since(ledger: &Ledger, time: LedgerTime) -> Self {
        Self {
            first: ledger.archive_number_at(time),
            newest: ledger.archive_newest(),
            warnings: Vec::new(),
        }
    }
}

/// Finds the part of the archive that has the records of a period's statements. It waits until those
/// of the closed statements are all sealed, and fails if that takes too long.
async fn statement_extent(
    state: &AdminState,
    from: LedgerTime,
    period: &Name,
    [customer, license]: [&Option<Name>; 2],
) -> Result<Extent, Problem> {
    let is_wanted = |ledger: &Ledger, id: &Name, name: &Name| {
        let owner = || Some(&ledger.catalog().license(id.as_str())?.customer);
        name.as_str().starts_with(period.as_str())
            && license.as_ref().is_none_or(|it| it == id)
            && customer.as_ref().is_none_or(|it| owner() == Some(it))
    };
    // This is asked first, so a period that closes meanwhile gets the warning or the wait below.
    let is_open = has_open_period(state, is_wanted).await;
    let once_sealed = |ledger: &Ledger| {
        if ledger.is_sealing_statement(|id, name| is_wanted(ledger, id, name)) {
            return None;
        }
        let from = from.max(ledger.earliest_usage_of(period));
        let mut extent = Extent::since(ledger, from);
        if is_open {
            extent.warnings.push(format!(
                "a statement of {period} is still open, so its records are not complete yet"
            ));
        }
        let kept_from = ledger.archive_complete_from();
        if from < kept_from {
            extent.warnings.push(format!(
                "the records of {period} may be incomplete, because those from before {kept_from} \
                 are past the retention"
            ));
        }
        Some(extent)
    };
    let until = tokio::time::Instant::now() + SEAL_WAIT;
    loop {
        let extent = once_sealed(&state.ledger.read());
        if let Some(extent) = extent {
            return Ok(extent);
        }
        if tokio::time::Instant::now() >= until {
            return Err(problem::unavailable(format!(
                "the records of a closed statement of {period} are still being sealed: try again"
            )));
        }
        tokio::time::sleep(SEAL_POLL).await;
    }
}

/// True if `is_wanted` accepts the license and the name of any open period. Every license in use has
/// such a period, so they are read bit by bit.
async fn has_open_period(
    state: &AdminState,
    is_wanted: impl Fn(&Ledger, &Name, &Name) -> bool,
) -> bool {
    let mut after = None;
    loop {
        {
            let ledger = state.ledger.read();
            let mut last = None;
            for (key, period) in ledger.open_periods_after(after).take(PERIODS_AT_ONCE) {
                if is_wanted(&ledger, &key.0, &period.name) {
                    return true;
                }
                last = Some(key);
            }
            after = last.cloned();
        }
        if after.is_none() {
            return false;
        }
        tokio::task::yield_now().await;
    }
}

/// List usage records
///
/// Usage becomes a record shortly after the end of the hour in which the cluster received it.
#[utoipa::path(
    get, path = "/admin/v1/usage/records", tag = "billing", params(RecordQuery),
    responses((status = 200, description = "One page of records.", body = UsageRecordPage)),
)]
async fn list_usage_records(
    State(state): State<Arc<AdminState>>,
    Query(query): Query<RecordQuery>,
) -> Result<Json<UsageRecordPage>, Problem> {
    let limit = page_limit(query.limit)?;
    let customer = optional_id("customer", query.customer.as_deref())?;
    let license = optional_id("license", query.license.as_deref())?;
    let statement = query.statement.as_deref();
    let statement = statement.map(super::statements::period_name).transpose()?;
    let environment = query.environment.as_deref().unwrap_or("live");
    if !["live", "test", "all"].contains(&environment) {
        let expected = "live, test or all";
        return Err(problem::field("environment", environment, expected));
    }
    let hours = Period::parse(query.from.as_deref(), query.to.as_deref())
        .map_err(|error| problem::malformed(error.to_string()))?
        .hours();
    require_billing(&state).await?;
    // Usage is sealed after it happened, so earlier entries cannot have any from `from` on.
    let from = LedgerTime(hours.start.saturating_mul(HOUR_MS));
    let Extent {
        first,
        newest,
        warnings,
    } = match &statement {
        Some(period) => statement_extent(&state, from, period, [&customer, &license]).await?,
        None => Extent::since(&state.ledger.read(), from),
    };
    let is = |wanted: &Option<Name>, found: Option<&str>| {
        wanted.as_ref().is_none_or(|it| Some(it.as_str()) == found)
    };
    let is_wanted = |record: &UsageRecord| {
        is(&customer, Some(&record.customer))
            && is(&license, Some(&record.license))
            && statement.as_ref().is_none_or(|period| {
                (record.statement.as_ref()).is_some_and(|it| it.starts_with(period.as_str()))
            })
            && (environment == "all" || environment == record.environment)
            && hours.contains(&(record.time_ms / HOUR_MS))
    };
    let after = query.after.unwrap_or(0).max(first.saturating_sub(1));
    let (records, last) = state
        .archive()
        .matching_usage_after(after, limit, is_wanted)
        .await?;
    Ok(Json(UsageRecordPage {
        records: records.into_iter().map(|(_, record)| record).collect(),
        warnings,
        next: (last < newest).then(|| last.to_string()),
    }))
}

/// Seal usage now
///
/// Turns all usage that the cluster has received into records, without waiting for the hour to end.
#[utoipa::path(
    post, path = "/admin/v1/usage/seal", tag = "billing", request_body = SealUsage,
    responses((status = 200, description = "The state of the archive.", body = UsageSealed)),
)]
async fn seal_usage(
    State(state): State<Arc<AdminState>>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<UsageSealed>, Problem> {
    let request: SealUsage = read(body).await?;
    let about = About::new(&caller, &headers, request.reason)?;
    change(&state, &about, BillingChange::Seal).await?;
    let until = tokio::time::Instant::now() + SEAL_WAIT;
    loop {
        let sealed = {
            let ledger = state.ledger.read();
            UsageSealed {
                newest: ledger.archive_newest(),
                complete: !ledger.has_usage_to_seal(),
            }
        };
        if sealed.complete || tokio::time::Instant::now() >= until {
            return Ok(Json(sealed));
        }
        tokio::time::sleep(SEAL_POLL).await;
    }
}

/// The live usage of a license by meter and hour. The hours of old days are summed in the first.
type Hourly = BTreeMap<(Name, u64), u64>;

/// Sums a license's live usage from an hour on, holding the ledger's lock only briefly. It begins
/// again if a tick has merged hours into days meanwhile.
async fn hourly_usage(state: &AdminState, license: &Name, first: u64) -> Hourly {
    'anew: loop {
        let folding = state.ledger.read().usage_folding();
        let (mut sums, mut last) = (Hourly::new(), None);
        loop {
            {
                let ledger = state.ledger.read();
                if ledger.usage_folding() != folding {
                    continue 'anew;
                }
                let records = ledger.usage_of(license, first..u64::MAX, last.as_ref());
                let records: Vec<_> = records.take(SLICE_ROWS).collect();
                for (key, units) in &records {
                    if key.environment == Environment::Live {
                        add(&mut sums, (key.meter.clone(), key.hour), *units);
                    }
                }
                if records.len() < SLICE_ROWS {
                    return sums;
                }
                last = records.last().map(|(key, _)| (*key).clone());
            }
            tokio::task::yield_now().await;
        }
    }
}

fn add<K: Ord>(sums: &mut BTreeMap<K, u64>, key: K, units: u64) {
    let sum = sums.entry(key).or_default();
    *sum = sum.saturating_add(units);
}

/// The query of [`get_usage_series`].
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct SeriesQuery {
    /// The license's id.
    license: String,
    /// `day` for the last 35 days, or `hour` for the last two. The default is `day`.
    step: Option<String>,
}

/// Get usage over time
///
/// Returns the live usage of a license, including the usage that is in no record yet.
#[utoipa::path(
    get, path = "/admin/v1/usage/series", tag = "billing", params(SeriesQuery),
    responses((status = 200, description = "The usage of each meter.", body = UsageSeries)),
)]
async fn get_usage_series(
    State(state): State<Arc<AdminState>>,
    Query(query): Query<SeriesQuery>,
) -> Result<Json<UsageSeries>, Problem> {
    let license = external_id("license", &query.license)?;
    let step = query.step.unwrap_or_else(|| "day".to_owned());
    let (step_hours, kept_hours) = match step.as_str() {
        "day" => (24, USAGE_RETENTION_HOURS),
        "hour" => (1, USAGE_HOURLY_HOURS),
        other => return Err(problem::field("step", other, "day or hour")),
    };
    let exists = |catalog: &Catalog| catalog.license(license.as_str()).map(drop);
    let what = format!("license {license}");
    find(&state.ledger, &*state.consensus, what, exists).await?;
    let now = state.ledger.read().time();
    let step_of = |hour: u64| hour / step_hours * step_hours;
    let first = step_of(now.hour().saturating_sub(kept_hours));
    let mut meters: BTreeMap<Name, BTreeMap<u64, u64>> = BTreeMap::new();
    for ((meter, hour), units) in hourly_usage(&state, &license, first).await {
        let steps = meters.entry(meter).or_default();
        add(steps, step_of(hour) * HOUR_MS, units);
    }
    let series = |(meter, steps): (Name, BTreeMap<u64, u64>)| MeterSeries {
        meter: meter.to_string(),
        points: (steps.into_iter())
            .map(|(time_ms, units)| UsagePoint { time_ms, units })
            .collect(),
    };
    Ok(Json(UsageSeries {
        license: license.to_string(),
        step,
        from_ms: first * HOUR_MS,
        now_ms: now.0,
        meters: meters.into_iter().map(series).collect(),
    }))
}

/// The query of [`list_usage_totals`].
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
struct TotalsQuery {
    /// The `next` of the previous page.
    after: Option<String>,
    /// The most licenses on the page.
    #[param(minimum = 1, maximum = 1000)]
    limit: Option<usize>,
    /// Returns only the totals of this license.
    license: Option<String>,
}

/// List the ledger's totals
///
/// Returns what the ledger has counted for each license, together with the newest entry of the
/// archive at the same moment. The totals can therefore be compared with the usage records while
/// more usage arrives.
#[utoipa::path(
    get, path = "/admin/v1/usage/totals", tag = "billing", params(TotalsQuery),
    responses((status = 200, description = "One page of totals.", body = LicenseTotalsPage)),
)]
async fn list_usage_totals(
    State(state): State<Arc<AdminState>>,
    Query(query): Query<TotalsQuery>,
) -> Result<Json<LicenseTotalsPage>, Problem> {
    let limit = page_limit(query.limit)?;
    let after = query.after.as_deref().map(|text| name("after", text));
    let after = after.transpose()?;
    let only = optional_id("license", query.license.as_deref())?;
    require_billing(&state).await?;
    let mut licenses: Vec<Name> = {
        let ledger = state.ledger.read();
        match only {
            Some(id) if ledger.catalog().license(id.as_str()).is_some() => vec![id],
            Some(id) => return Err(problem::not_found(format!("license {id}"))),
            None => (ledger.catalog().licenses_after(after.as_ref()))
                .take(limit + 1)
                .map(|license| license.id.clone())
                .collect(),
        }
    };
    let next = (licenses.len() > limit).then(|| licenses[limit - 1].to_string());
    licenses.truncate(limit);
    let mut totals = Vec::new();
    for license in &licenses {
        totals.push(license_totals(&state, license).await);
        tokio::task::yield_now().await;
    }
    Ok(Json(LicenseTotalsPage {
        totals,
        records_from_ms: state.ledger.read().archive_complete_from().0,
        next,
    }))
}

/// Reads a license's sums, which must all belong to the same moment.
///
/// A license with many keys has some 100,000 usage records, which are too many to read under one
/// lock. Those of past hours rarely change, so they are summed beforehand, and that sum is used if
/// none has changed since.
async fn license_totals(state: &AdminState, license: &Name) -> LicenseTotals {
    for _ in 0..PAST_SUM_ATTEMPTS {
        let (index, first, recent) = {
            let ledger = state.ledger.read();
            let first = ledger.first_comparable_hour();
            (ledger.index(), first, ledger.first_recent_hour().max(first))
        };
        let mut past = hourly_usage(state, license, first).await;
        past.retain(|(_, hour), _| *hour < recent);
        let ledger = state.ledger.read();
        if ledger.past_usage_changed_at() <= index && ledger.first_comparable_hour() == first {
            return totals_of(&ledger, license, &past, recent);
        }
    }
    totals_of(&state.ledger.read(), license, &Hourly::new(), 0)
}

/// The sums of a license. `past` has its usage from before the hour `recent`.
fn totals_of(ledger: &Ledger, license: &Name, past: &Hourly, recent: u64) -> LicenseTotals {
    type Sums<'a> = BTreeMap<(Option<&'a Name>, &'a Name), u64>;
    let [mut counted, mut open, mut unsealed, mut unsealed_counted]: [Sums<'_>; 4] =
        Default::default();
    let first = ledger.first_comparable_hour();
    for ((meter, _), units) in past {
        add(&mut counted, (None, meter), *units);
    }
    for (key, units) in ledger.usage_of(license, first.max(recent)..u64::MAX, None) {
        if key.environment == Environment::Live {
            add(&mut counted, (None, &key.meter), units);
        }
    }
    for period in ledger.open_periods(license) {
        for (key, units) in ledger.period_totals(license, period) {
            add(&mut open, (Some(&period.name), &key.meter), units);
        }
    }
    for (key, units) in ledger.unsealed_usage(license) {
        if let Some((_, statement)) = &key.periods {
            add(&mut unsealed, (Some(statement), &key.meter), units);
            if key.time.hour() >= first {
                add(&mut unsealed_counted, (None, &key.meter), units);
            }
        }
    }
    let rows = |sums: Sums<'_>| {
        let rows = sums.into_iter();
        rows.map(|((statement, meter), units)| MeterTotal {
            statement: statement.map(Name::to_string),
            meter: meter.to_string(),
            units,
        })
        .collect()
    };
    LicenseTotals {
        license: license.to_string(),
        newest: ledger.archive_newest(),
        counted_from_ms: first.saturating_mul(HOUR_MS),
        counted: rows(counted),
        open: rows(open),
        unsealed: rows(unsealed),
        unsealed_counted: rows(unsealed_counted),
    }
}
