//! Lists licenses with their customers and their usage, in an order that the ledger has no index for.
//!
//! Each page scans all licenses and keeps only its own rows, so reports pay nothing for these orders.

use super::entitlements;
use super::scan::scan;
use crate::admin::AdminState;
use crate::admin::access::now;
use crate::admin::changes::name;
use crate::admin::listings::page_limit;
use crate::admin::problem::{self, Problem};
use crate::admin::resources::rows;
use axum::Json;
use axum::extract::{Query, State};
use serde::{Deserialize, Serialize};
use std::collections::BinaryHeap;
use std::ops::ControlFlow;
use std::sync::Arc;
use tollgate_api::support::{EntitledLimit, Summary, SummaryOrder, SummaryPage, SummaryQuery};
use tollgate_core::ledger::Ledger;
use tollgate_core::model::account::{Environment, Name, Per};
use tollgate_core::model::catalog::{Customer, License};
use tollgate_core::model::terms::REQUESTS;

/// The days whose usage is summed.
const DAYS: u64 = 30;

/// Where a row stands in the list. Its JSON is the cursor.
#[derive(PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct RowPosition {
    /// The complement of the figure that is sorted by, so that the largest comes first.
    rank: u64,
    name: String,
    customer: Name,
    license: Option<Name>,
}

/// List licenses with their customers and usage
///
/// Every page reads all licenses, so use the other listings to go through a large catalog.
#[utoipa::path(get, path = "/admin/v1/summaries", tag = "customers", params(SummaryQuery),
    responses((status = 200, description = "One page.", body = SummaryPage)))]
pub(super) async fn list(
    State(state): State<Arc<AdminState>>,
    Query(query): Query<SummaryQuery>,
) -> Result<Json<SummaryPage>, Problem> {
    let limit = page_limit(query.limit)?;
    let meter = name("meter", query.meter.as_deref().unwrap_or(REQUESTS))?;
    let plan = query
        .plan
        .as_deref()
        .map(|it| name("plan", it))
        .transpose()?;
    let after = query
        .after
        .as_deref()
        .map(serde_json::from_str::<RowPosition>)
        .transpose();
    let after =
        after.map_err(|_| problem::malformed("`after` must be the `next` of the previous page"))?;

    let (mut first, mut total) = (BinaryHeap::<RowPosition>::new(), 0);
    let mut offer = |ledger: &Ledger, customer: &Name, license: Option<&Name>| {
        total += 1;
        let place = position(
            ledger,
            (query.sort.unwrap_or_default(), &meter),
            customer,
            license,
        );
        if Some(&place) > after.as_ref() && (first.len() <= limit || Some(&place) < first.peek()) {
            first.push(place);
            if first.len() > limit + 1 {
                first.pop();
            }
        }
    };
    scan(&state, |ledger, it: &License| {
        if plan.as_ref().is_none_or(|plan| it.plan == *plan)
            && query.status.is_none_or(|status| it.status == status)
        {
            offer(ledger, &it.customer, Some(&it.id));
        }
        ControlFlow::Continue(())
    })
    .await;
    if plan.is_none() && query.status.is_none() {
        scan(&state, |ledger, it: &Customer| {
            if ledger.catalog().licenses_of(&it.id).next().is_none() {
                offer(ledger, &it.id, None);
            }
            ControlFlow::Continue(())
        })
        .await;
    }

    let places = first.into_sorted_vec();
    let next = (places.len() > limit).then(|| serde_json::json!(places[limit - 1]).to_string());
    let mut summaries = Vec::new();
    for place in places.iter().take(limit) {
        summaries.push(row(&state.ledger.read(), place, &meter));
        tokio::task::yield_now().await;
    }
    Ok(Json(SummaryPage {
        summaries,
        total,
        next,
    }))
}

fn position(
    ledger: &Ledger,
    (order, meter): (SummaryOrder, &Name),
    customer: &Name,
    license: Option<&Name>,
) -> RowPosition {
    let (figure, name) = match (order, license) {
        (SummaryOrder::Name, _) => {
            let name = ledger.catalog().customer_labels(customer).name.as_deref();
            (0, name.unwrap_or(customer.as_str()))
        }
        (SummaryOrder::Usage, Some(license)) => (units(ledger, license, meter), ""),
        (SummaryOrder::Quota, Some(license)) if has_accounts(ledger, customer) => (
            fullest_quota(ledger, license)
                .as_ref()
                .map_or(0, used_millionths),
            "",
        ),
        _ => (0, ""),
    };
    RowPosition {
        rank: !figure,
        name: name.to_lowercase(),
        customer: customer.clone(),
        license: license.cloned(),
    }
}

fn row(ledger: &Ledger, place: &RowPosition, meter: &Name) -> Summary {
    let catalog = ledger.catalog();
    let license = place
        .license
        .as_ref()
        .and_then(|id| catalog.license(id.as_str()));
    Summary {
        customer: place.customer.to_string(),
        name: catalog.customer_labels(&place.customer).name.clone(),
        license: license.map(|it| rows::license(catalog, it)),
        units: license.map_or(0, |it| units(ledger, &it.id, meter)),
        quota: license.and_then(|it| fullest_quota(ledger, &it.id)),
    }
}

fn units(ledger: &Ledger, license: &Name, meter: &Name) -> u64 {
    let first_day = (ledger.time().hour() / 24).saturating_sub(DAYS - 1);
    let records = ledger.usage_of(license, first_day * 24..u64::MAX, None);
    let counted =
        records.filter(|(it, _)| it.environment == Environment::Live && it.meter == *meter);
    counted.map(|(_, units)| units).fold(0, u64::saturating_add)
}

/// False for a customer that has used no quota, which is much cheaper to find out than its quotas.
fn has_accounts(ledger: &Ledger, customer: &Name) -> bool {
    let prefix = format!("live/{customer}/");
    let first = ledger.accounts_after(&prefix).next();
    first.is_some_and(|(account, _)| account.as_str().starts_with(&prefix))
}

fn fullest_quota(ledger: &Ledger, license: &Name) -> Option<EntitledLimit> {
    let (principal, terms) = ledger
        .catalog()
        .caller_of_license(license, now(ledger))
        .ok()?;
    let quotas = principal
        .limits
        .iter()
        .filter(|it| it.allowance.quota().is_some());
    let quotas = quotas.map(|it| entitlements::limit(ledger, it, &terms));
    // A plan that includes nothing and bills every unit cannot run out.
    let can_run_out = |it: &EntitledLimit| !it.shadow && (it.limit > 0 || it.overage_cap.is_some());
    let shared = quotas.filter(|it| matches!(it.per, Per::Customer | Per::License));
    shared.filter(can_run_out).max_by_key(used_millionths)
}

fn used_millionths(quota: &EntitledLimit) -> u64 {
    let [used, left] = [quota.used, quota.remaining].map(|it| u128::from(it.unwrap_or(0)));
    u64::try_from(used * 1_000_000 / (used + left).max(1)).unwrap_or(u64::MAX)
}
