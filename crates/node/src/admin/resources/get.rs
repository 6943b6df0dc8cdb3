//! The handlers that read one resource.

use super::resource::Resource;
use super::rows;
use crate::admin::AdminState;
use crate::admin::problem::Problem;
use crate::admin::routes::Routes;
use axum::Json;
use axum::extract::{Path, State};
use std::sync::Arc;
use tollgate_api::catalog::{
    Anonymous, Customer, IdentityProvider, Key, License, Meter, OauthClient, Plan, Route,
    SigningKey,
};
use utoipa_axum::routes;

pub(super) fn routes() -> Routes {
    Routes::new()
        .routes(routes!(customer))
        .routes(routes!(license))
        .routes(routes!(plan))
        .routes(routes!(meter))
        .routes(routes!(route))
        .routes(routes!(identity_provider))
        .routes(routes!(oauth_client))
        .routes(routes!(signing_key))
        .routes(routes!(anonymous))
        .routes(routes!(key))
}

/// Get a customer
#[utoipa::path(get, path = "/admin/v1/customers/{id}", tag = "customers",
    params(("id" = String, Path, description = "Its id.")),
    responses((status = 200, description = "The customer.", body = Customer)))]
async fn customer(
    State(state): State<Arc<AdminState>>,
    Path(id): Path<String>,
) -> Result<Json<Customer>, Problem> {
    rows::read(&state, &Resource::customer(&id)?)
        .await
        .map(Json)
}

/// Get a license
#[utoipa::path(get, path = "/admin/v1/licenses/{id}", tag = "licenses",
    params(("id" = String, Path, description = "Its id.")),
    responses((status = 200, description = "The license.", body = License)))]
async fn license(
    State(state): State<Arc<AdminState>>,
    Path(id): Path<String>,
) -> Result<Json<License>, Problem> {
    rows::read(&state, &Resource::license(&id)?).await.map(Json)
}

/// Get the newest version of a plan
#[utoipa::path(get, path = "/admin/v1/plans/{id}", tag = "plans",
    params(("id" = String, Path, description = "Its id.")),
    responses((status = 200, description = "The plan.", body = Plan)))]
async fn plan(
    State(state): State<Arc<AdminState>>,
    Path(id): Path<String>,
) -> Result<Json<Plan>, Problem> {
    rows::read(&state, &Resource::plan(&id)?).await.map(Json)
}

/// Get a meter
#[utoipa::path(get, path = "/admin/v1/meters/{id}", tag = "meters",
    params(("id" = String, Path, description = "Its id.")),
    responses((status = 200, description = "The meter.", body = Meter)))]
async fn meter(
    State(state): State<Arc<AdminState>>,
    Path(id): Path<String>,
) -> Result<Json<Meter>, Problem> {
    rows::read(&state, &Resource::meter(&id)?).await.map(Json)
}

/// Get a route
#[utoipa::path(get, path = "/admin/v1/routes/{id}", tag = "routes",
    params(("id" = String, Path, description = "Its id.")),
    responses((status = 200, description = "The route.", body = Route)))]
async fn route(
    State(state): State<Arc<AdminState>>,
    Path(id): Path<String>,
) -> Result<Json<Route>, Problem> {
    rows::read(&state, &Resource::route(&id)?).await.map(Json)
}

/// Get an identity provider
#[utoipa::path(get, path = "/admin/v1/identity-providers/{id}", tag = "callers",
    params(("id" = String, Path, description = "Its id.")),
    responses((status = 200, description = "The identity provider.", body = IdentityProvider)))]
async fn identity_provider(
    State(state): State<Arc<AdminState>>,
    Path(id): Path<String>,
) -> Result<Json<IdentityProvider>, Problem> {
    rows::read(&state, &Resource::identity_provider(&id)?)
        .await
        .map(Json)
}

/// Get an OAuth client
#[utoipa::path(get, path = "/admin/v1/oauth-clients/{provider}/{id}", tag = "callers",
    params(
        ("provider" = String, Path, description = "The id of its identity provider."),
        ("id" = String, Path, description = "Its id at the provider."),
    ),
    responses((status = 200, description = "The OAuth client.", body = OauthClient)))]
async fn oauth_client(
    State(state): State<Arc<AdminState>>,
    Path((provider, id)): Path<(String, String)>,
) -> Result<Json<OauthClient>, Problem> {
    rows::read(&state, &Resource::oauth_client(&provider, &id)?)
        .await
        .map(Json)
}

/// Get a signing key
#[utoipa::path(get, path = "/admin/v1/signing-keys/{id}", tag = "callers",
    params(("id" = String, Path, description = "The `keyid` of its signatures.")),
    responses((status = 200, description = "The signing key.", body = SigningKey)))]
async fn signing_key(
    State(state): State<Arc<AdminState>>,
    Path(id): Path<String>,
) -> Result<Json<SigningKey>, Problem> {
    rows::read(&state, &Resource::signing_key(&id)?)
        .await
        .map(Json)
}

/// Get the anonymous caller
#[utoipa::path(get, path = "/admin/v1/anonymous", tag = "callers",
    responses((status = 200, description = "The anonymous caller.", body = Anonymous)))]
async fn anonymous(State(state): State<Arc<AdminState>>) -> Result<Json<Anonymous>, Problem> {
    rows::read(&state, &Resource::ANONYMOUS).await.map(Json)
}

/// Get a key
#[utoipa::path(get, path = "/admin/v1/keys/{id}", tag = "keys",
    params(("id" = String, Path, description = "Its public id.")),
    responses((status = 200, description = "The key.", body = Key)))]
async fn key(
    State(state): State<Arc<AdminState>>,
    Path(id): Path<String>,
) -> Result<Json<Key>, Problem> {
    rows::read(&state, &Resource::key(&id)?).await.map(Json)
}
