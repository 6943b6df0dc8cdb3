//! The handlers that list the resources of the catalog. See [`crate::admin::listings`] for paging.

use super::rows;
use crate::admin::AdminState;
use crate::admin::changes::{external_id, name};
use crate::admin::listings::{Page, SLICE_ROWS, few_licenses_of, page, rows_and_cursor};
use crate::admin::problem::{self, Problem};
use crate::admin::routes::Routes;
use axum::Json;
use axum::extract::{Query, State};
use serde::Deserialize;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use tollgate_api::catalog::{
    CustomerPage, CustomerSearch, IdentityProviderPage, KeyPage, LicensePage, MeterPage, ModelList,
    OauthClientPage, PlanPage, RoutePage, SigningKeyPage,
};
use tollgate_api::common::{ByCustomer, ByLicense, Paging};
use tollgate_api::stored::Show;
use tollgate_core::catalog::Catalog;
use tollgate_core::catalog::file::ModelEntry;
use tollgate_core::ledger::Ledger;
use tollgate_core::model::account::Name;
use tollgate_core::model::catalog::Key;
use utoipa_axum::routes;

pub(super) fn routes() -> Routes {
    Routes::new()
        .routes(routes!(customers))
        .routes(routes!(licenses))
        .routes(routes!(plans))
        .routes(routes!(meters))
        .routes(routes!(models))
        .routes(routes!(api_routes))
        .routes(routes!(identity_providers))
        .routes(routes!(keys))
        .routes(routes!(oauth_clients))
        .routes(routes!(signing_keys))
}

/// The query of [`customers`].
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct CustomerQuery {
    after: Option<String>,
    limit: Option<usize>,
    q: Option<String>,
    ids: Option<String>,
    // Every listing of the catalog accepts these two, and this one ignores them.
    customer: Option<String>,
    license: Option<String>,
}

/// List or search customers
#[utoipa::path(get, path = "/admin/v1/customers", tag = "customers",
    params(Paging, CustomerSearch),
    responses((status = 200, description = "One page.", body = CustomerPage)))]
async fn customers(
    State(state): State<Arc<AdminState>>,
    Query(query): Query<CustomerQuery>,
) -> Result<Json<CustomerPage>, Problem> {
    let CustomerQuery {
        after,
        limit,
        q,
        ids,
        customer,
        license,
    } = query;
    let query = Page {
        after,
        limit,
        customer,
        license,
    };
    let ids = ids.map(|ids| ids.split(',').map(|id| external_id("ids", id)).collect());
    let ids: Option<BTreeSet<Name>> = ids.transpose()?;
    let sought = q.unwrap_or_default().trim().to_lowercase();
    // An id from an identity provider is stored with escapes.
    let escaped = Name::of_external_id(&sought)
        .map(|id| id.as_str().to_lowercase())
        .ok();
    let is_wanted = |catalog: &Catalog, id: &Name| {
        let (name, id) = (
            catalog.customer_labels(id).name.as_ref(),
            id.as_str().to_lowercase(),
        );
        id.contains(&sought)
            || escaped.as_ref().is_some_and(|escaped| id.contains(escaped))
            || name.is_some_and(|name| name.to_lowercase().contains(&sought))
    };
    let read = |ledger: &Ledger, after: Option<&Name>| {
        let catalog = ledger.catalog();
        let some: Vec<_> = match &ids {
            Some(ids) => ids
                .iter()
                .filter(|id| Some(*id) > after)
                .filter_map(|id| catalog.customer(id.as_str()))
                .take(SLICE_ROWS)
                .collect(),
            None => catalog.customers_after(after).take(SLICE_ROWS).collect(),
        };
        some.into_iter()
            .map(|it| {
                (
                    it.id.clone(),
                    is_wanted(catalog, &it.id).then(|| rows::customer(catalog, it)),
                )
            })
            .collect()
    };
    let (rows, next) = rows_and_cursor(page(&state, query.limit()?, query.after()?, read).await);
    Ok(Json(CustomerPage {
        customers: rows,
        next,
    }))
}

/// List licenses
#[utoipa::path(get, path = "/admin/v1/licenses", tag = "licenses",
    params(Paging, ByCustomer),
    responses((status = 200, description = "One page.", body = LicensePage)))]
async fn licenses(
    State(state): State<Arc<AdminState>>,
    Query(query): Query<Page>,
) -> Result<Json<LicensePage>, Problem> {
    let customer = query.customer()?;
    let read = |ledger: &Ledger, after: Option<&Name>| {
        let catalog = ledger.catalog();
        let some: Vec<_> = match few_licenses_of(catalog, customer.as_ref()) {
            Some(few) => few.into_iter().filter(|it| Some(&it.id) > after).collect(),
            None => catalog.licenses_after(after).take(SLICE_ROWS).collect(),
        };
        some.into_iter()
            .map(|it| {
                let is_wanted = customer.as_ref().is_none_or(|id| it.customer == *id);
                (it.id.clone(), is_wanted.then(|| rows::license(catalog, it)))
            })
            .collect()
    };
    let (rows, next) = rows_and_cursor(page(&state, query.limit()?, query.after()?, read).await);
    Ok(Json(LicensePage {
        licenses: rows,
        next,
    }))
}

/// The cursor of [`plans`]: `ID@VERSION`.
struct PlanVersion(Name, u32);

impl PlanVersion {
    fn parse(text: &str) -> Option<Self> {
        let (id, version) = text.rsplit_once('@')?;
        Some(Self(name("after", id).ok()?, version.parse().ok()?))
    }
}

impl fmt::Display for PlanVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.0, self.1)
    }
}

/// List every version of every plan
#[utoipa::path(get, path = "/admin/v1/plans", tag = "plans",
    params(Paging),
    responses((status = 200, description = "One page.", body = PlanPage)))]
async fn plans(
    State(state): State<Arc<AdminState>>,
    Query(query): Query<Page>,
) -> Result<Json<PlanPage>, Problem> {
    let limit = query.limit()?;
    let expected = "ID@VERSION, as returned in `next` of the previous page";
    let cursor =
        |text| PlanVersion::parse(text).ok_or_else(|| problem::field("after", text, expected));
    let after = query.after.as_deref().map(cursor).transpose()?;
    let read = |ledger: &Ledger, after: Option<&PlanVersion>| {
        let (catalog, after) = (ledger.catalog(), after.map(|it| (it.0.clone(), it.1)));
        let some = catalog.plans_after(after.as_ref()).take(SLICE_ROWS);
        some.map(|it| {
            (
                PlanVersion(it.id.clone(), it.version),
                Some(rows::plan(catalog, it)),
            )
        })
        .collect()
    };
    let (rows, next) = rows_and_cursor(page(&state, limit, after, read).await);
    Ok(Json(PlanPage { plans: rows, next }))
}

/// List the models
#[utoipa::path(get, path = "/admin/v1/models", tag = "routes",
    responses((status = 200, description = "All models.", body = ModelList)))]
async fn models(State(state): State<Arc<AdminState>>) -> Json<ModelList> {
    let stored: Vec<_> = state.ledger.read().catalog().models().cloned().collect();
    Json(ModelList {
        models: stored.iter().map(|it| ModelEntry::of(it)).collect(),
    })
}

/// List the declared meters
#[utoipa::path(get, path = "/admin/v1/meters", tag = "meters",
    params(Paging),
    responses((status = 200, description = "One page.", body = MeterPage)))]
async fn meters(
    State(state): State<Arc<AdminState>>,
    Query(query): Query<Page>,
) -> Result<Json<MeterPage>, Problem> {
    let read = |ledger: &Ledger, after: Option<&Name>| {
        let some = ledger.catalog().meters().filter(|it| Some(&it.id) > after);
        some.map(|it| (it.id.clone(), Some(it.show()))).collect()
    };
    let (rows, next) = rows_and_cursor(page(&state, query.limit()?, query.after()?, read).await);
    Ok(Json(MeterPage { meters: rows, next }))
}

/// List routes
#[utoipa::path(get, path = "/admin/v1/routes", tag = "routes",
    params(Paging),
    responses((status = 200, description = "One page.", body = RoutePage)))]
async fn api_routes(
    State(state): State<Arc<AdminState>>,
    Query(query): Query<Page>,
) -> Result<Json<RoutePage>, Problem> {
    let read = |ledger: &Ledger, after: Option<&Name>| {
        let some = ledger.catalog().routes_after(after).take(SLICE_ROWS);
        some.map(|it| (it.id.clone(), Some(rows::route(ledger.catalog(), it))))
            .collect()
    };
    let (rows, next) = rows_and_cursor(page(&state, query.limit()?, query.after()?, read).await);
    let paths = state.ledger.read().catalog().path_rules();
    Ok(Json(RoutePage {
        routes: rows,
        next,
        paths,
    }))
}

/// List identity providers
#[utoipa::path(get, path = "/admin/v1/identity-providers", tag = "callers",
    params(Paging),
    responses((status = 200, description = "One page.", body = IdentityProviderPage)))]
async fn identity_providers(
    State(state): State<Arc<AdminState>>,
    Query(query): Query<Page>,
) -> Result<Json<IdentityProviderPage>, Problem> {
    let read = |ledger: &Ledger, after: Option<&Name>| {
        let some = ledger
            .catalog()
            .identity_providers()
            .filter(|it| Some(&it.id) > after);
        some.map(|it| (it.id.clone(), Some(it.show()))).collect()
    };
    let (rows, next) = rows_and_cursor(page(&state, query.limit()?, query.after()?, read).await);
    Ok(Json(IdentityProviderPage {
        identity_providers: rows,
        next,
    }))
}

/// List keys
#[utoipa::path(get, path = "/admin/v1/keys", tag = "keys",
    params(Paging, ByCustomer, ByLicense),
    responses((status = 200, description = "One page.", body = KeyPage)))]
async fn keys(
    State(state): State<Arc<AdminState>>,
    Query(query): Query<Page>,
) -> Result<Json<KeyPage>, Problem> {
    let (rows, next) = of_keys(&state, &query, |ledger, key| Some(rows::key(ledger, key))).await?;
    Ok(Json(KeyPage { keys: rows, next }))
}

/// List OAuth clients
#[utoipa::path(get, path = "/admin/v1/oauth-clients", tag = "callers",
    params(Paging, ByCustomer, ByLicense),
    responses((status = 200, description = "One page.", body = OauthClientPage)))]
async fn oauth_clients(
    State(state): State<Arc<AdminState>>,
    Query(query): Query<Page>,
) -> Result<Json<OauthClientPage>, Problem> {
    let (rows, next) = of_keys(&state, &query, rows::caller).await?;
    Ok(Json(OauthClientPage {
        oauth_clients: rows,
        next,
    }))
}

/// List signing keys
#[utoipa::path(get, path = "/admin/v1/signing-keys", tag = "callers",
    params(Paging, ByCustomer, ByLicense),
    responses((status = 200, description = "One page.", body = SigningKeyPage)))]
async fn signing_keys(
    State(state): State<Arc<AdminState>>,
    Query(query): Query<Page>,
) -> Result<Json<SigningKeyPage>, Problem> {
    let (rows, next) = of_keys(&state, &query, rows::caller).await?;
    Ok(Json(SigningKeyPage {
        signing_keys: rows,
        next,
    }))
}

/// A page with the `row` of each key that has one and passes the query's filters.
async fn of_keys<T>(
    state: &AdminState,
    query: &Page,
    row: impl Fn(&Ledger, &Key) -> Option<T>,
) -> Result<(Vec<T>, Option<String>), Problem> {
    let (customer, license) = (query.customer()?, query.license()?);
    let is_wanted = |catalog: &Catalog, key: &Key| {
        let owner = || Some(&catalog.license(key.license.as_str())?.customer);
        license.as_ref().is_none_or(|id| key.license == *id)
            && customer.as_ref().is_none_or(|id| owner() == Some(id))
    };
    let read = |ledger: &Ledger, after: Option<&Name>| {
        let catalog = ledger.catalog();
        let keys_of = |license| catalog.keys_of(license, after).take(SLICE_ROWS);
        let mut some: Vec<_> = match (&license, few_licenses_of(catalog, customer.as_ref())) {
            (Some(license), _) => keys_of(license).collect(),
            (None, Some(few)) => few.into_iter().flat_map(|it| keys_of(&it.id)).collect(),
            (None, None) => catalog.keys_after(after).take(SLICE_ROWS).collect(),
        };
        some.sort_by_key(|key| &key.id);
        some.into_iter()
            .take(SLICE_ROWS)
            .map(|key| {
                (
                    key.id.clone(),
                    is_wanted(catalog, key).then(|| row(ledger, key)).flatten(),
                )
            })
            .collect()
    };
    Ok(rows_and_cursor(
        page(state, query.limit()?, query.after()?, read).await,
    ))
}
