//! The handlers that create one resource. Creating what exists is a 409.

use super::resource::Resource;
use super::write::{Created, Writer};
use crate::admin::changes::read;
use crate::admin::routes::Routes;
use axum::body::Body;
use tollgate_api::catalog::{
    Anonymous, Customer, IdentityProvider, License, Meter, NewAnonymous, NewCustomer,
    NewIdentityProvider, NewLicense, NewMeter, NewOauthClient, NewPlan, NewRoute, NewSigningKey,
    OauthClient, Plan, Route, SigningKey,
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
}

/// Create a customer
#[utoipa::path(post, path = "/admin/v1/customers", tag = "customers",
    request_body = NewCustomer,
    responses((status = 201, description = "The new customer.", body = Customer)))]
async fn customer(writer: Writer, body: Body) -> Created<Customer> {
    let request: NewCustomer = read(body).await?;
    writer
        .create(Resource::customer(&request.id)?, &request)
        .await
}

/// Create a license
#[utoipa::path(post, path = "/admin/v1/licenses", tag = "licenses",
    request_body = NewLicense,
    responses((status = 201, description = "The new license.", body = License)))]
async fn license(writer: Writer, body: Body) -> Created<License> {
    let request: NewLicense = read(body).await?;
    writer
        .create(Resource::license(&request.id)?, &request)
        .await
}

/// Create a plan
#[utoipa::path(post, path = "/admin/v1/plans", tag = "plans",
    request_body = NewPlan,
    responses((status = 201, description = "The new plan.", body = Plan)))]
async fn plan(writer: Writer, body: Body) -> Created<Plan> {
    let request: NewPlan = read(body).await?;
    writer.create(Resource::plan(&request.id)?, &request).await
}

/// Create a meter
#[utoipa::path(post, path = "/admin/v1/meters", tag = "meters",
    request_body = NewMeter,
    responses((status = 201, description = "The new meter.", body = Meter)))]
async fn meter(writer: Writer, body: Body) -> Created<Meter> {
    let request: NewMeter = read(body).await?;
    writer.create(Resource::meter(&request.id)?, &request).await
}

/// Create a route
#[utoipa::path(post, path = "/admin/v1/routes", tag = "routes",
    request_body = NewRoute,
    responses((status = 201, description = "The new route.", body = Route)))]
async fn route(writer: Writer, body: Body) -> Created<Route> {
    let request: NewRoute = read(body).await?;
    writer.create(Resource::route(&request.id)?, &request).await
}

/// Create an identity provider
#[utoipa::path(post, path = "/admin/v1/identity-providers", tag = "callers",
    request_body = NewIdentityProvider,
    responses((status = 201, description = "The new identity provider.", body = IdentityProvider)))]
async fn identity_provider(writer: Writer, body: Body) -> Created<IdentityProvider> {
    let request: NewIdentityProvider = read(body).await?;
    writer
        .create(Resource::identity_provider(&request.id)?, &request)
        .await
}

/// Create an OAuth client
#[utoipa::path(post, path = "/admin/v1/oauth-clients", tag = "callers",
    request_body = NewOauthClient,
    responses((status = 201, description = "The new OAuth client.", body = OauthClient)))]
async fn oauth_client(writer: Writer, body: Body) -> Created<OauthClient> {
    let request: NewOauthClient = read(body).await?;
    writer
        .create(
            Resource::oauth_client(&request.provider, &request.id)?,
            &request,
        )
        .await
}

/// Create a signing key
#[utoipa::path(post, path = "/admin/v1/signing-keys", tag = "callers",
    request_body = NewSigningKey,
    responses((status = 201, description = "The new signing key.", body = SigningKey)))]
async fn signing_key(writer: Writer, body: Body) -> Created<SigningKey> {
    let request: NewSigningKey = read(body).await?;
    writer
        .create(Resource::signing_key(&request.id)?, &request)
        .await
}

/// Create the anonymous caller
#[utoipa::path(post, path = "/admin/v1/anonymous", tag = "callers",
    request_body = NewAnonymous,
    responses((status = 201, description = "The new anonymous caller.", body = Anonymous)))]
async fn anonymous(writer: Writer, body: Body) -> Created<Anonymous> {
    let request: NewAnonymous = read(body).await?;
    writer.create(Resource::ANONYMOUS, &request).await
}
