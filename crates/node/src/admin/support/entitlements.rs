//! What a license or key has left. Quotas are read from the ledger, and an edge is asked about rates and permits.

use super::{ask_an_edge, license_of};
use crate::admin::AdminState;
use crate::admin::access::now;
use crate::admin::changes::external_id;
use crate::admin::keys::key_id;
use crate::admin::problem::Problem;
use axum::Json;
use axum::extract::{Path, State};
use std::sync::Arc;
use tollgate_api::stored::Show;
use tollgate_api::support::{EntitledLimit, EntitledSeats, Entitlements};
use tollgate_core::base::time::LedgerTime;
use tollgate_core::catalog::CallerRefusal;
use tollgate_core::ledger::Ledger;
use tollgate_core::model::account::Environment;
use tollgate_core::model::catalog::{Allowance, License, Overage};
use tollgate_core::model::principal::PrincipalLimit;
use tollgate_core::model::terms::{CallerTerms, UNCAPPED};
use tollgate_core::protocol::inquiry::{Finding, Inquiry, NamedCaller};

/// Show what a license has left
#[utoipa::path(get, path = "/admin/v1/licenses/{id}/entitlements", tag = "licenses",
    params(("id" = String, Path, description = "The license's id.")),
    responses((status = 200, description = "Its entitlements.", body = Entitlements)))]
pub(super) async fn of_license(
    State(state): State<Arc<AdminState>>,
    Path(id): Path<String>,
) -> Result<Json<Entitlements>, Problem> {
    of_caller(&state, NamedCaller::License(external_id("id", &id)?))
        .await
        .map(Json)
}

/// Show what a key has left
#[utoipa::path(get, path = "/admin/v1/keys/{id}/entitlements", tag = "keys",
    params(("id" = String, Path, description = "The key's public id.")),
    responses((status = 200, description = "Its entitlements.", body = Entitlements)))]
pub(super) async fn of_key(
    State(state): State<Arc<AdminState>>,
    Path(id): Path<String>,
) -> Result<Json<Entitlements>, Problem> {
    of_caller(&state, NamedCaller::Key(key_id(&id)?))
        .await
        .map(Json)
}

pub(in crate::admin) async fn of_caller(
    state: &AdminState,
    caller: NamedCaller,
) -> Result<Entitlements, Problem> {
    let license = license_of(state, &caller).await?;
    let mut answer = from_ledger(&state.ledger.read(), &license, &caller);
    if answer.limits.iter().any(|limit| limit.remaining.is_none())
        && let Some(Finding::Remaining(left)) =
            ask_an_edge(state, &Inquiry::Remaining(caller)).await
    {
        for limit in &mut answer.limits {
            let at_edge = left.iter().find(|(name, _)| name.as_str() == limit.name);
            limit.remaining = limit.remaining.or(at_edge.map(|(_, units)| *units));
        }
    }
    Ok(answer)
}

fn from_ledger(ledger: &Ledger, license: &License, caller: &NamedCaller) -> Entitlements {
    let (catalog, time) = (ledger.catalog(), now(ledger));
    let (key, found) = match caller {
        NamedCaller::License(id) => (None, catalog.caller_of_license(id, time)),
        NamedCaller::Key(id) => (
            catalog.key(id.as_str()),
            catalog.caller_of_key(id.as_str(), time),
        ),
    };
    let refused = found.as_ref().err().map(|refusal| match refusal {
        CallerRefusal::Invalid => "credential_invalid",
        CallerRefusal::Revoked => "credential_revoked",
        CallerRefusal::KeyExpired => "credential_expired",
        CallerRefusal::LicenseExpired => "license_expired",
        CallerRefusal::LicenseSuspended | CallerRefusal::LicenseCancelled => "license_suspended",
    });
    let (limits, expires, terms) = found
        .map(|(it, terms)| (it.limits, it.valid_until, terms))
        .unwrap_or_default();
    let environment = key.map_or(Environment::Live, |key| key.environment);
    Entitlements {
        customer: license.customer.show(),
        license: license.id.show(),
        plan: license.plan.show(),
        key: key.map(|key| key.id.show()),
        environment,
        status: license.status,
        refused: refused.map(str::to_owned),
        expires: expires.map(|time| time.to_string()),
        expiry_reason: expires.map(|_| terms.ending),
        scopes: terms.plan.scopes.show(),
        features: terms.plan.features.show(),
        seats: terms.plan.seats.map(|seats| EntitledSeats {
            limit: seats.count,
            in_use: ledger.seats_in_use(&license.id, environment),
            idle_ms: seats.idle_ms,
        }),
        limits: limits.iter().map(|it| limit(ledger, it, &terms)).collect(),
    }
}

/// A limit as far as the ledger knows it.
pub(super) fn limit(ledger: &Ledger, limit: &PrincipalLimit, terms: &CallerTerms) -> EntitledLimit {
    let (account, quota) = (&limit.account, limit.allowance.quota());
    let terms = terms.plan.limits.get(&limit.name);
    let (kind, size, rate_per_hour) = match limit.allowance {
        Allowance::Quota(quota) => ("quota", quota.units, None),
        Allowance::Rate(pace) => ("rate", pace.burst, Some(pace.rate.units_per_hour())),
        Allowance::Permits(permits) => ("permits", permits, None),
    };
    let end = Some(limit.ends_at()).filter(|end| *end != LedgerTime::NEVER);
    let used = ledger.account(account).map_or(0, |row| row.settled);
    // The ledger may not have opened a window that has only just begun.
    let remaining = || {
        ledger
            .supply(account)
            .map_or(size.saturating_sub(used), |it| {
                it.before_overage.min(it.remaining)
            })
    };
    EntitledLimit {
        name: limit.name.show(),
        kind: kind.to_owned(),
        meter: limit.meter.show(),
        per: account.parts().subject.per(),
        limit: size,
        rate_per_hour,
        used: quota.map(|_| used),
        remaining: quota.map(|_| remaining()),
        reset_ms: end.map(|end| end.since_ms(now(ledger))),
        routes: terms.map(|it| it.routes.show()).unwrap_or_default(),
        overage: quota.map_or(Overage::Reject, |quota| quota.overage),
        overage_cap: Some(terms.and_then(|it| it.overage_cap).unwrap_or(0))
            .filter(|cap| *cap != UNCAPPED),
        shadow: terms.is_some_and(|it| it.shadow),
    }
}
