//! Admin endpoints for statements, their adjustments, and the settings of billing.
//!
//! Reads wait until the replica is current, because an invoice must not be made from old figures.

use super::changes::{About, catch_up, external_id, judged, name, read, submit};
use super::listings::{few_licenses_of, page_limit};
use super::problem::{self, Problem};
use super::roles::{self, Caller};
use super::routes::Routes;
use super::{AdminState, version};
use crate::billing::{ArchiveError, views};
use axum::body::Body;
use axum::extract::{Extension, Path, Query, State};
use axum::http::{HeaderMap, StatusCode};
use axum::{Json, middleware};
use serde::Deserialize;
use std::sync::Arc;
use tollgate_api::common::Paging;
use tollgate_api::statements::{
    BillingSettings, CloseStatement, NewAdjustment, Statement, StatementPage, StatementStatus,
    UpdateBillingSettings, UsagePart,
};
use tollgate_core::ledger::Ledger;
use tollgate_core::ledger::billing::periods::{BillingPeriod, earliest_start};
use tollgate_core::model::account::Name;
use tollgate_core::model::labels::{METADATA_ENTRIES_MAX, METADATA_KEY_BYTES_MAX};
use tollgate_core::protocol::billing::{BillingChange, Part};
use tollgate_core::protocol::rules::Rule;
use utoipa::IntoParams;
use utoipa_axum::routes;

/// The name that stands for the period in which the present moment lies.
const CURRENT: &str = "current";
/// How many licenses and statements are looked at for one page. A page ends only between licenses
/// for this reason.
const LOOKED_AT_MAX: usize = 4096;

/// The routes of this module.
pub(super) fn routes() -> Routes {
    let only = |roles| middleware::from_fn_with_state(roles, roles::only);
    let changes = Routes::new()
        .routes(routes!(close_statement))
        .routes(routes!(adjust_statement))
        .route_layer(only(roles::BALANCES));
    // The retention decides what is deleted, so the role that does the billing cannot lower it.
    let settings = Routes::new()
        .routes(routes!(update_billing_settings))
        .route_layer(only(roles::CATALOG));
    Routes::new()
        .routes(routes!(list_statements))
        .routes(routes!(get_statement))
        .routes(routes!(get_billing_settings))
        .route_layer(only(roles::READING))
        .merge(changes)
        .merge(settings)
}

impl From<ArchiveError> for Problem {
    fn from(error: ArchiveError) -> Self {
        match error {
            ArchiveError::Missing(_) => problem::unavailable(error.to_string()),
            _ => problem::internal(error.to_string()),
        }
    }
}

/// Waits until the replica is current. Fails if the cluster's version has no billing, so that its
/// missing statements are not taken for a lack of usage.
pub(super) async fn require_billing(state: &AdminState) -> Result<(), Problem> {
    catch_up(&*state.consensus).await?;
    version::require(state, &BillingChange::Seal.into()).await
}

/// Makes a change, and waits until this node's replica has it.
pub(super) async fn change(
    state: &AdminState,
    about: &About,
    change: BillingChange,
) -> Result<(), Problem> {
    judged(submit(state, about.command(change.into())).await?)?;
    catch_up(&*state.consensus).await
}

fn draft(ledger: &Ledger, license: &Name, period: &BillingPeriod) -> Option<Statement> {
    let grace_ms = ledger.billing_settings().grace_ms;
    Some(views::draft(&ledger.draft(license, period)?, grace_ms))
}

/// Adds the customer's present name, and the entries of its metadata that have these keys.
fn with_labels(state: &AdminState, mut statement: Statement, keys: &[&str]) -> Statement {
    let Ok(customer) = Name::new(&statement.customer) else {
        return statement;
    };
    let ledger = state.ledger.read();
    let labels = ledger.catalog().customer_labels(&customer);
    statement.customer_name.clone_from(&labels.name);
    let entry = |&key: &&str| (key.to_owned(), labels.metadata.get(key).cloned());
    statement.metadata = keys.iter().map(entry).collect();
    statement
}

/// The statements of one license as of one moment, from the newest period to the oldest.
struct History {
    /// The drafts that are still to come, oldest first, and a statement that was read ahead.
    drafts: Vec<Statement>,
    /// The number of the next closed statement.
    closed: u64,
    /// Whether closed statements come with the JSON that was hashed.
    with_json: bool,
    /// Statements without usage, oldest first. Each is used unless its period has a stored one.
    empty: Vec<Statement>,
}

impl History {
    fn of(ledger: &Ledger, license: &Name, with_json: bool) -> Self {
        let open = ledger.open_periods(license);
        Self {
            drafts: open.filter_map(|it| draft(ledger, license, it)).collect(),
            closed: ledger.newest_statement(license),
            with_json,
            empty: Vec::new(),
        }
    }

    /// Adds the periods of a month in which the license could be used.
    fn with_empty(mut self, ledger: &Ledger, license: &Name, month: Option<&Name>) -> Self {
        for period in month
            .iter()
            .flat_map(|it| ledger.periods_in_use(license, it))
        {
            self.empty
                .extend(match ledger.unclosed_period(license, &period.name) {
                    Some(_) => draft(ledger, license, &period),
                    None => (ledger.draft(license, &period))
                        .map(|it| views::contents(&it, StatementStatus::Closed)),
                });
        }
        self
    }

    async fn next(&mut self, state: &AdminState) -> Result<Option<Statement>, Problem> {
        let Some(stored) = self.next_stored(state).await? else {
            return Ok(self.empty.pop());
        };
        self.empty
            .retain(|it| it.end_ms <= stored.start_ms || stored.end_ms <= it.start_ms);
        let Some(newer) = self.empty.pop_if(|it| it.start_ms > stored.start_ms) else {
            return Ok(Some(stored));
        };
        self.drafts.push(stored);
        Ok(Some(newer))
    }

    async fn next_stored(&mut self, state: &AdminState) -> Result<Option<Statement>, Problem> {
        if self.closed == 0 || !self.drafts.is_empty() {
            return Ok(self.drafts.pop());
        }
        let number = self.closed;
        let statement = state.archive().statement(number).await?;
        self.closed = statement.as_ref().map_or(0, |statement| statement.previous);
        Ok(statement.map(|statement| views::closed(number, &statement, self.with_json)))
    }
}

/// Checks the name of a period, such as `2027-01` or `2027-02-01`.
pub(super) fn period_name(text: &str) -> Result<Name, Problem> {
    let fits = |(byte, at): (u8, usize)| match at {
        4 | 7 => byte == b'-',
        _ => byte.is_ascii_digit(),
    };
    if !matches!(text.len(), 7 | 10) || !text.bytes().zip(0..).all(fits) {
        let found: String = text.chars().take(40).collect();
        return Err(problem::field("period", &found, "a month such as 2027-01"));
    }
    name("period", text)
}

/// Resolves the license and the period of a path.
async fn resolve(
    state: &AdminState,
    (license, period): &(String, String),
) -> Result<(Name, Name), Problem> {
    let license = external_id("license", license)?;
    let named = (period != CURRENT).then(|| period_name(period));
    let named = named.transpose()?;
    require_billing(state).await?;
    let ledger = state.ledger.read();
    let current = ledger.period_at(&license, ledger.time());
    let current = current.ok_or_else(|| problem::not_found(format!("license {license}")))?;
    Ok((license, named.unwrap_or(current.name)))
}

async fn find(state: &AdminState, license: &Name, period: &Name) -> Result<Statement, Problem> {
    let found = look_up(state, license, period).await?;
    let statement = found.ok_or_else(|| no_statement(license, period))?;
    Ok(with_labels(state, statement, &[]))
}

fn no_statement(license: &Name, period: &Name) -> Problem {
    problem::not_found(format!(
        "statement of license {license} for period {period}. A period has none if it has not \
         begun, had no usage before its grace time was over, or is past the retention"
    ))
}

async fn look_up(
    state: &AdminState,
    license: &Name,
    period: &Name,
) -> Result<Option<Statement>, Problem> {
    let mut history = {
        let ledger = state.ledger.read();
        let unclosed = ledger.unclosed_period(license, period);
        if let Some(draft) = unclosed.and_then(|period| draft(&ledger, license, &period)) {
            return Ok(Some(draft));
        }
        History::of(&ledger, license, true)
    };
    let mut later = Vec::new();
    while let Some(mut statement) = history.next(state).await? {
        if statement.period == period.as_str() {
            statement.later_adjustments = later;
            return Ok(Some(statement));
        }
        (statement.adjustments).retain(|adjustment| adjustment.period == period.as_str());
        later.splice(0..0, statement.adjustments);
    }
    Ok(None)
}

/// The query of [`list_statements`].
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
struct StatementQuery {
    /// The `next` of the previous page.
    after: Option<String>,
    /// The most statements on the page.
    #[param(minimum = 1, maximum = 1000)]
    limit: Option<usize>,
    /// Lists only the statements of this customer.
    customer: Option<String>,
    /// Lists only the statements of this license.
    license: Option<String>,
    /// Lists only the statements of this period. A month such as `2027-01` also selects a shortened
    /// period that begins in it, such as `2027-01-15`.
    period: Option<String>,
    /// Adds the JSON that was hashed to each closed statement.
    hashed_json: bool,
    /// Also lists the licenses that could be used in `period` and had no usage.
    include_empty: bool,
    /// Adds these entries of each customer's metadata. Separate their keys with commas.
    metadata: Option<String>,
}

/// Parses a list of metadata keys.
fn metadata_keys(list: Option<&str>) -> Result<Vec<&str>, Problem> {
    let keys: Vec<&str> = list.iter().flat_map(|it| it.split(',')).collect();
    let fits = |key: &&str| (1..=METADATA_KEY_BYTES_MAX).contains(&key.len());
    if keys.len() > METADATA_ENTRIES_MAX || !keys.iter().all(fits) {
        return Err(problem::malformed(format!(
            "`metadata` must be up to {METADATA_ENTRIES_MAX} keys of 1 to {METADATA_KEY_BYTES_MAX} \
             bytes with commas between them, such as stripe_customer,email"
        )));
    }
    Ok(keys)
}

/// Parses `LICENSE/START`: the listing goes on with that license's periods that begin earlier.
fn cursor(text: &str) -> Result<(Name, u64), Problem> {
    let parts = text.split_once('/');
    let parsed = parts.and_then(|(id, start)| Name::new(id).ok().zip(start.parse().ok()));
    parsed.ok_or_else(|| problem::malformed("`after` must be the `next` of the previous page"))
}

/// Fails unless the ledger knows which licenses were in use in a period.
fn require_history(ledger: &Ledger, period: Option<&Name>) -> Result<(), Problem> {
    let known_from = ledger.empty_periods_known_from();
    let needed = if !ledger.follows(Rule::CatalogHistory) {
        "cluster version 4: upgrade every node, then run `tollgate cluster upgrade`".to_owned()
    } else if period.is_none_or(|it| earliest_start(it.as_str()) < known_from) {
        format!("a `period` in a month that begins after {known_from}")
    } else {
        return Ok(());
    };
    Err(problem::malformed(format!(
        "`include_empty` needs {needed}"
    )))
}

/// List statements
///
/// Lists the drafts and the closed statements of all periods that have had usage or adjustments.
#[utoipa::path(
    get, path = "/admin/v1/statements", tag = "billing", params(StatementQuery),
    responses((status = 200, description = "One page of statements.", body = StatementPage)),
)]
async fn list_statements(
    State(state): State<Arc<AdminState>>,
    Query(query): Query<StatementQuery>,
) -> Result<Json<StatementPage>, Problem> {
    let limit = page_limit(query.limit)?;
    let id = |field, text: &Option<String>| text.as_ref().map(|it| external_id(field, it));
    let customer = id("customer", &query.customer).transpose()?;
    let only = id("license", &query.license).transpose()?;
    let period = query.period.as_deref().map(period_name).transpose()?;
    let earliest = (period.as_ref()).map_or(0, |it| earliest_start(it.as_str()).0);
    let after = query.after.as_deref().map(cursor).transpose()?;
    let keys = metadata_keys(query.metadata.as_deref())?;
    require_billing(&state).await?;
    if query.include_empty {
        require_history(&state.ledger.read(), period.as_ref())?;
    }
    let empty_in = period.as_ref().filter(|_| query.include_empty);

    let license_after = |last: Option<&Name>| match &only {
        Some(only) => last.is_none_or(|last| last < only).then(|| only.clone()),
        None => {
            let ledger = state.ledger.read();
            let next = match few_licenses_of(ledger.catalog(), customer.as_ref()) {
                Some(few) => few.into_iter().find(|it| Some(&it.id) > last),
                None => ledger.catalog().licenses_after(last).next(),
            };
            next.map(|license| license.id.clone())
        }
    };
    let history_of = |id: &Name| {
        let ledger = state.ledger.read();
        let owner = &ledger.catalog().license(id.as_str())?.customer;
        let is_wanted = only.as_ref().is_none_or(|only| only == id)
            && customer.as_ref().is_none_or(|customer| customer == owner);
        is_wanted
            .then(|| History::of(&ledger, id, query.hashed_json).with_empty(&ledger, id, empty_in))
    };
    let page = |statements, next| Ok(Json(StatementPage { statements, next }));
    let mut place = after.or_else(|| license_after(None).map(|first| (first, u64::MAX)));
    let (mut statements, mut looked_at) = (Vec::new(), 0);
    while let Some((license, mut before)) = place {
        if looked_at >= LOOKED_AT_MAX {
            return page(statements, Some(format!("{license}/{before}")));
        }
        looked_at += 1;
        tokio::task::coop::consume_budget().await;
        let mut history = history_of(&license);
        while let Some(history) = &mut history
            && let Some(statement) = history.next(&state).await?
        {
            looked_at += 1;
            if statement.start_ms < earliest {
                break;
            }
            let is_wanted =
                (period.as_ref()).is_none_or(|it| statement.period.starts_with(it.as_str()));
            if is_wanted && statement.start_ms < before {
                if statements.len() == limit {
                    return page(statements, Some(format!("{license}/{before}")));
                }
                before = statement.start_ms;
                statements.push(with_labels(&state, statement, &keys));
            }
        }
        place = license_after(Some(&license)).map(|next| (next, u64::MAX));
    }
    page(statements, None)
}

/// A page of the statements of one license.
pub(super) async fn of_license(
    state: Arc<AdminState>,
    license: &Name,
    Paging { after, limit }: Paging,
) -> Result<StatementPage, Problem> {
    let query = StatementQuery {
        after,
        limit,
        license: Some(license.to_string()),
        ..StatementQuery::default()
    };
    Ok(list_statements(State(state), Query(query)).await?.0)
}

/// Get a statement
///
/// Returns the closed statement of a period, or a draft if the period is still open.
#[utoipa::path(
    get, path = "/admin/v1/licenses/{id}/statements/{period}", tag = "billing",
    params(
        ("id" = String, Path, description = "The license's id."),
        ("period" = String, Path, description = "A period such as `2027-01`, or `current`."),
    ),
    responses((status = 200, description = "The statement.", body = Statement)),
)]
async fn get_statement(
    State(state): State<Arc<AdminState>>,
    Path(path): Path<(String, String)>,
) -> Result<Json<Statement>, Problem> {
    let (license, period) = resolve(&state, &path).await?;
    find(&state, &license, &period).await.map(Json)
}

/// Close a period early
///
/// Makes the statement final now. Usage of the period that is reported afterwards becomes an
/// adjustment on the next statement. Closing a period that is closed already changes nothing.
#[utoipa::path(
    post, path = "/admin/v1/licenses/{id}/statements/{period}/close", tag = "billing",
    params(
        ("id" = String, Path, description = "The license's id."),
        ("period" = String, Path, description = "A period such as `2027-01`, or `current`."),
    ),
    request_body = CloseStatement,
    responses((status = 200, description = "The closed statement.", body = Statement)),
)]
async fn close_statement(
    State(state): State<Arc<AdminState>>,
    Extension(caller): Extension<Caller>,
    Path(path): Path<(String, String)>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<Statement>, Problem> {
    let request: CloseStatement = read(body).await?;
    let about = About::new(&caller, &headers, request.reason)?;
    let (license, period) = resolve(&state, &path).await?;
    let close = BillingChange::Close {
        license: license.clone(),
        period: period.clone(),
    };
    change(&state, &about, close).await?;
    find(&state, &license, &period).await.map(Json)
}

/// Correct a period
///
/// Adds an adjustment. If the period is closed, its statement stays as it is, and the next open
/// statement bills the adjustment. It also does so for a period that had no usage before its grace
/// time was over. Such a period has no statement, so the one that bills the adjustment is returned.
#[utoipa::path(
    post, path = "/admin/v1/licenses/{id}/statements/{period}/adjustments", tag = "billing",
    params(
        ("id" = String, Path, description = "The license's id."),
        ("period" = String, Path, description = "A period such as `2027-01`, or `current`."),
    ),
    request_body = NewAdjustment,
    responses((status = 201, description = "The statement of the period.", body = Statement)),
)]
async fn adjust_statement(
    State(state): State<Arc<AdminState>>,
    Extension(caller): Extension<Caller>,
    Path(path): Path<(String, String)>,
    headers: HeaderMap,
    body: Body,
) -> Result<(StatusCode, Json<Statement>), Problem> {
    let request: NewAdjustment = read(body).await?;
    let about = About::new(&caller, &headers, request.reason)?;
    let meter = name("meter", &request.meter)?;
    let (license, period) = resolve(&state, &path).await?;
    // The ledger cannot read the archive, so it relies on this for a period that it has forgotten.
    let is_known = state
        .ledger
        .read()
        .period_named(&license, &period)
        .is_some();
    if !is_known {
        find(&state, &license, &period).await?;
    }
    let correct = BillingChange::Correct {
        license: license.clone(),
        period: period.clone(),
        meter,
        part: match request.part {
            UsagePart::Included => Part::Included,
            UsagePart::Credits => Part::Credits,
            UsagePart::Grace => Part::Grace,
            UsagePart::Overage => Part::Overage,
        },
        units: request.units,
    };
    change(&state, &about, correct).await?;
    let statement = look_up(&state, &license, &period).await?.or_else(|| {
        let ledger = state.ledger.read();
        draft(&ledger, &license, &ledger.period_of_adjustments(&license)?)
    });
    let statement = statement.ok_or_else(|| no_statement(&license, &period))?;
    let statement = with_labels(&state, statement, &[]);
    Ok((StatusCode::CREATED, Json(statement)))
}

fn settings(state: &AdminState) -> Json<BillingSettings> {
    let settings = state.ledger.read().billing_settings();
    Json(BillingSettings {
        grace_ms: settings.grace_ms,
        retention_days: settings.retention_days,
    })
}

/// Get the settings of billing
#[utoipa::path(
    get, path = "/admin/v1/billing/settings", tag = "billing",
    responses((status = 200, description = "The settings.", body = BillingSettings)),
)]
async fn get_billing_settings(
    State(state): State<Arc<AdminState>>,
) -> Result<Json<BillingSettings>, Problem> {
    require_billing(&state).await?;
    Ok(settings(&state))
}

/// Change the settings of billing
///
/// A shorter retention permanently deletes the statements and usage records that are older.
#[utoipa::path(
    put, path = "/admin/v1/billing/settings", tag = "billing",
    request_body = UpdateBillingSettings,
    responses((status = 200, description = "The new settings.", body = BillingSettings)),
)]
async fn update_billing_settings(
    State(state): State<Arc<AdminState>>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<BillingSettings>, Problem> {
    let request: UpdateBillingSettings = read(body).await?;
    let about = About::new(&caller, &headers, request.reason)?;
    let update = BillingChange::Settings {
        grace_ms: request.grace_ms,
        retention_days: request.retention_days,
    };
    change(&state, &about, update).await?;
    Ok(settings(&state))
}
