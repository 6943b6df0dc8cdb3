//! What a customer reads in the portal. The seller's metadata, shadow limits and staff stay out of it.

use super::visitor::Visitor;
use crate::admin::listings::PAGE_MAX;
use crate::admin::problem::Problem;
use crate::admin::{statements, support};
use axum::Json;
use axum::extract::{Path, Query};
use serde_json::{Value, json};
use tollgate_api::common::Paging;
use tollgate_api::statements::StatementPage;
use tollgate_api::support::Entitlements;
use tollgate_core::protocol::inquiry::NamedCaller;
use tollgate_core::protocol::portal::PortalArea;

pub(super) async fn me(Visitor { state, grant, .. }: Visitor) -> Json<Value> {
    let ledger = state.ledger.read();
    let catalog = ledger.catalog();
    let licenses = catalog.licenses_of(&grant.customer).take(PAGE_MAX).map(|it| {
        let expires = catalog.license_terms(it.id.as_str()).expires;
        json!({ "id": it.id, "plan": it.plan, "status": it.status, "terms": { "expires": expires } })
    });
    Json(json!({
        "customer": grant.customer,
        "name": catalog.customer_labels(&grant.customer).name,
        "allow": grant.allow,
        "return_url": grant.return_url,
        "max_keys": grant.max_keys,
        "makes_secrets": ledger.portal_makes_secrets(),
        "licenses": Vec::from_iter(licenses),
    }))
}

pub(super) async fn of_license(
    visitor: Visitor,
    Path(id): Path<String>,
) -> Result<Json<Entitlements>, Problem> {
    entitlements(
        &visitor,
        NamedCaller::License(visitor.own_license(PortalArea::Usage, &id)?),
    )
    .await
}

pub(super) async fn of_key(
    visitor: Visitor,
    Path(id): Path<String>,
) -> Result<Json<Entitlements>, Problem> {
    entitlements(
        &visitor,
        NamedCaller::Key(visitor.own_key(PortalArea::Usage, &id)?),
    )
    .await
}

async fn entitlements(
    visitor: &Visitor,
    caller: NamedCaller,
) -> Result<Json<Entitlements>, Problem> {
    let mut answer = support::entitlements::of_caller(&visitor.state, caller).await?;
    answer.limits.retain(|limit| !limit.shadow);
    Ok(Json(answer))
}

pub(super) async fn refusals(
    visitor: Visitor,
    Path(id): Path<String>,
) -> Result<Json<Value>, Problem> {
    let license = visitor.own_license(PortalArea::Usage, &id)?;
    let gathered = support::refusals::gather(&visitor.state, license).await?;
    Ok(Json(json!({ "refusals": gathered.refusals })))
}

pub(super) async fn statements(
    visitor: Visitor,
    Path(id): Path<String>,
    Query(paging): Query<Paging>,
) -> Result<Json<StatementPage>, Problem> {
    let license = visitor.own_license(PortalArea::Statements, &id)?;
    let mut page = statements::of_license(visitor.state, &license, paging).await?;
    for statement in &mut page.statements {
        statement.closed = None;
        for adjustment in &mut statement.adjustments {
            adjustment.by = None;
            adjustment.reason.clear();
        }
    }
    Ok(Json(page))
}
