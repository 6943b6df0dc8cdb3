//! `GET /accounts`, which lists the ledger's accounts and how their usage divides.

use super::AdminState;
use super::listings::{Page, SLICE_ROWS, page};
use super::problem::{self, Problem};
use axum::Json;
use axum::extract::{Query, State};
use std::sync::Arc;
use tollgate_api::common::{ByCustomer, Paging};
use tollgate_api::ledger::{Account, AccountPage};
use tollgate_core::ledger::Ledger;
use tollgate_core::model::account::{AccountId, Environment};
use tollgate_core::model::catalog::Overage;
use tollgate_core::model::terms::UNCAPPED;

/// List quota accounts
#[utoipa::path(get, path = "/admin/v1/accounts", tag = "usage",
    params(Paging, ByCustomer),
    responses((status = 200, description = "One page.", body = AccountPage)))]
pub(super) async fn accounts(
    State(state): State<Arc<AdminState>>,
    Query(query): Query<Page>,
) -> Result<Json<AccountPage>, Problem> {
    let (limit, customer) = (query.limit()?, query.customer()?);
    let after = match query.after.as_deref() {
        None => None,
        Some(text) => Some(
            AccountId::parse(text)
                .map_err(|error| problem::malformed(format!("`after`: {error}")))?,
        ),
    };
    // A customer's accounts lie together, once in each environment.
    let prefixes: Vec<String> = match &customer {
        None => vec![String::new()],
        Some(customer) => [Environment::Live, Environment::Test]
            .map(|environment| format!("{environment}/{customer}/"))
            .into(),
    };
    let read = |ledger: &Ledger, after: Option<&AccountId>| {
        let after = after.map_or("", AccountId::as_str);
        let of_prefix = |prefix: &String| {
            let from = after.max(prefix.as_str());
            ledger
                .accounts_after(from)
                .take_while(|(account, _)| account.as_str().starts_with(prefix.as_str()))
                .take(SLICE_ROWS)
                .map(|(account, _)| {
                    let row = (!account.is_of_limiter()).then(|| account_row(ledger, account));
                    (account.clone(), row)
                })
                .collect::<Vec<_>>()
        };
        prefixes
            .iter()
            .flat_map(of_prefix)
            .take(SLICE_ROWS)
            .collect()
    };
    let (accounts, next) = page(&state, limit, after, read).await;
    let next = next.map(|id| id.to_string());
    Ok(Json(AccountPage { accounts, next }))
}

fn account_row(ledger: &Ledger, account: &AccountId) -> Account {
    let row = ledger.account(account).copied().unwrap_or_default();
    let tally = ledger.tally(account).cloned().unwrap_or_default();
    let terms = ledger.catalog().quota_terms(account);
    let of_kind = |kind| tally.overage.get(&kind).copied().unwrap_or(0);
    Account {
        account: account.to_string(),
        settled: row.settled,
        out: row.out,
        lost: ledger.lost(account),
        excess: row.excess,
        written_off: row.written_off,
        late: row.late,
        end_ms: (!account.is_endless()).then_some(row.ends_at.0),
        closed: row.closed,
        limit: ledger.catalog().limit(account),
        slot: account.slot().number(),
        epoch: row.epoch.0,
        remaining: ledger
            .supply(account)
            .map_or(0, |supply| supply.before_overage),
        overage_cap: terms.map(|terms| terms.cap).filter(|cap| *cap != UNCAPPED),
        included: tally.included(&row),
        credits: tally.credits,
        overage: tally.overage_total(),
        billable: of_kind(Overage::Bill),
        grace: of_kind(Overage::Grace),
        throttled: of_kind(Overage::Throttle),
        shadow: tally.shadow,
    }
}
