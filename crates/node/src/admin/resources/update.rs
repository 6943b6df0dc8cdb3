//! The handlers that update one resource.

use super::resource::Resource;
use super::write::{Updated, Writer};
use crate::admin::changes::read;
use crate::admin::routes::Routes;
use axum::body::Body;
use axum::extract::Path;
use tollgate_api::catalog::{
    Anonymous, AnonymousPatch, Customer, CustomerPatch, IdentityProvider, IdentityProviderPatch,
    Key, KeyPatch, License, LicensePatch, Meter, MeterPatch, OauthClient, OauthClientPatch, Plan,
    PlanPatch, Route, RoutePatch, SigningKey, SigningKeyPatch,
};
use utoipa_axum::routes;

/// All routes but that of [`key`], which more roles may use.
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
}

/// Update a customer
#[utoipa::path(patch, path = "/admin/v1/customers/{id}", tag = "customers",
    params(("id" = String, Path, description = "Its id.")),
    request_body = CustomerPatch,
    responses((status = 200, description = "The customer after the change.", body = Customer)))]
async fn customer(writer: Writer, Path(id): Path<String>, body: Body) -> Updated<Customer> {
    let request: CustomerPatch = read(body).await?;
    writer.update(Resource::customer(&id)?, &request).await
}

/// Update a license
#[utoipa::path(patch, path = "/admin/v1/licenses/{id}", tag = "licenses",
    params(("id" = String, Path, description = "Its id.")),
    request_body = LicensePatch,
    responses((status = 200, description = "The license after the change.", body = License)))]
async fn license(writer: Writer, Path(id): Path<String>, body: Body) -> Updated<License> {
    let request: LicensePatch = read(body).await?;
    writer.update(Resource::license(&id)?, &request).await
}

/// Update a plan
#[utoipa::path(patch, path = "/admin/v1/plans/{id}", tag = "plans",
    params(("id" = String, Path, description = "Its id.")),
    request_body = PlanPatch,
    responses((status = 200, description = "The plan after the change.", body = Plan)))]
async fn plan(writer: Writer, Path(id): Path<String>, body: Body) -> Updated<Plan> {
    let request: PlanPatch = read(body).await?;
    writer.update(Resource::plan(&id)?, &request).await
}

/// Update a meter
#[utoipa::path(patch, path = "/admin/v1/meters/{id}", tag = "meters",
    params(("id" = String, Path, description = "Its id.")),
    request_body = MeterPatch,
    responses((status = 200, description = "The meter after the change.", body = Meter)))]
async fn meter(writer: Writer, Path(id): Path<String>, body: Body) -> Updated<Meter> {
    let request: MeterPatch = read(body).await?;
    writer.update(Resource::meter(&id)?, &request).await
}

/// Update a route
#[utoipa::path(patch, path = "/admin/v1/routes/{id}", tag = "routes",
    params(("id" = String, Path, description = "Its id.")),
    request_body = RoutePatch,
    responses((status = 200, description = "The route after the change.", body = Route)))]
async fn route(writer: Writer, Path(id): Path<String>, body: Body) -> Updated<Route> {
    let request: RoutePatch = read(body).await?;
    writer.update(Resource::route(&id)?, &request).await
}

/// Update an identity provider
#[utoipa::path(patch, path = "/admin/v1/identity-providers/{id}", tag = "callers",
    params(("id" = String, Path, description = "Its id.")),
    request_body = IdentityProviderPatch,
    responses((status = 200, description = "The identity provider after the change.", body = IdentityProvider)))]
async fn identity_provider(
    writer: Writer,
    Path(id): Path<String>,
    body: Body,
) -> Updated<IdentityProvider> {
    let request: IdentityProviderPatch = read(body).await?;
    writer
        .update(Resource::identity_provider(&id)?, &request)
        .await
}

/// Update an OAuth client
#[utoipa::path(patch, path = "/admin/v1/oauth-clients/{provider}/{id}", tag = "callers",
    params(
        ("provider" = String, Path, description = "The id of its identity provider."),
        ("id" = String, Path, description = "Its id at the provider."),
    ),
    request_body = OauthClientPatch,
    responses((status = 200, description = "The OAuth client after the change.", body = OauthClient)))]
async fn oauth_client(
    writer: Writer,
    Path((provider, id)): Path<(String, String)>,
    body: Body,
) -> Updated<OauthClient> {
    let request: OauthClientPatch = read(body).await?;
    writer
        .update(Resource::oauth_client(&provider, &id)?, &request)
        .await
}

/// Update a signing key
#[utoipa::path(patch, path = "/admin/v1/signing-keys/{id}", tag = "callers",
    params(("id" = String, Path, description = "The `keyid` of its signatures.")),
    request_body = SigningKeyPatch,
    responses((status = 200, description = "The signing key after the change.", body = SigningKey)))]
async fn signing_key(writer: Writer, Path(id): Path<String>, body: Body) -> Updated<SigningKey> {
    let request: SigningKeyPatch = read(body).await?;
    writer.update(Resource::signing_key(&id)?, &request).await
}

/// Update the anonymous caller
#[utoipa::path(patch, path = "/admin/v1/anonymous", tag = "callers",
    request_body = AnonymousPatch,
    responses((status = 200, description = "The anonymous caller after the change.", body = Anonymous)))]
async fn anonymous(writer: Writer, body: Body) -> Updated<Anonymous> {
    let request: AnonymousPatch = read(body).await?;
    writer.update(Resource::ANONYMOUS, &request).await
}

/// Update a key
#[utoipa::path(patch, path = "/admin/v1/keys/{id}", tag = "keys",
    params(("id" = String, Path, description = "Its public id.")),
    request_body = KeyPatch,
    responses((status = 200, description = "The key after the change.", body = Key)))]
pub(super) async fn key(writer: Writer, Path(id): Path<String>, body: Body) -> Updated<Key> {
    let request: KeyPatch = read(body).await?;
    writer.update(Resource::key(&id)?, &request).await
}
