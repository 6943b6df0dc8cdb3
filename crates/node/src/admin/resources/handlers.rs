//! The handlers that create, read and update one resource. Creating what exists is a 409.

use super::resource::Resource;
use super::rows;
use super::write::{Created, Updated, Writer};
use crate::admin::changes::read;
use crate::admin::problem::Problem;
use crate::admin::routes::{Routes, only};
use crate::admin::{AdminState, roles};
use axum::Json;
use axum::body::Body;
use axum::extract::{Path, State};
use std::sync::Arc;
use tollgate_api::catalog as api;
use utoipa_axum::routes;

/// Defines `routes`, and a module with the three handlers of each resource. The module is named
/// after the constructor of its [`Resource`], whose arguments are the parameters of the path.
macro_rules! resources {
    ($(
        $kind:ident: $article:literal $noun:literal $(reading $part:literal)?,
        at $path:literal ($($name:literal $id:ident: $about:literal),*), tag $tag:literal,
        $new:ident, $patch:ident => $row:ident, by $roles:ident;
    )*) => {
        pub(super) fn routes() -> Routes {
            let reading = Routes::new().routes(routes!(get_key))$(.routes(routes!($kind::get)))*;
            only(roles::READING, reading)
                .merge(only(roles::KEYS, Routes::new().routes(routes!(update_key))))
                $(.merge(only(
                    roles::$roles,
                    Routes::new().routes(routes!($kind::create)).routes(routes!($kind::update)),
                )))*
        }

        $(mod $kind {
            use super::*;

            /// The parameters of the path.
            #[derive(serde::Deserialize)]
            pub(super) struct Id { $($id: String,)* }

            #[utoipa::path(post, path = concat!("/admin/v1", $path), tag = $tag,
                summary = concat!("Create ", $article, " ", $noun),
                request_body = api::$new,
                responses((status = 201, description = concat!("The new ", $noun, "."), body = api::$row)))]
            pub(super) async fn create(writer: Writer, body: Body) -> Created<api::$row> {
                let request: api::$new = read(body).await?;
                writer.create(Resource::$kind($(&request.$id),*)?, &request).await
            }

            #[utoipa::path(get, path = concat!("/admin/v1", $path $(, "/{", $name, "}")*), tag = $tag,
                summary = concat!("Get ", $($part, " ",)? $article, " ", $noun),
                params($(($name = String, Path, description = $about)),*),
                responses((status = 200, description = concat!("The ", $noun, "."), body = api::$row)))]
            pub(super) async fn get(
                State(state): State<Arc<AdminState>>,
                Path(Id { $($id),* }): Path<Id>,
            ) -> Result<Json<api::$row>, Problem> {
                rows::read(&state, &Resource::$kind($(&$id),*)?).await.map(Json)
            }

            #[utoipa::path(patch, path = concat!("/admin/v1", $path $(, "/{", $name, "}")*), tag = $tag,
                summary = concat!("Update ", $article, " ", $noun),
                params($(($name = String, Path, description = $about)),*),
                request_body = api::$patch,
                responses((status = 200, description = concat!("The ", $noun, " after the change."), body = api::$row)))]
            pub(super) async fn update(
                writer: Writer,
                Path(Id { $($id),* }): Path<Id>,
                body: Body,
            ) -> Updated<api::$row> {
                let request: api::$patch = read(body).await?;
                writer.update(Resource::$kind($(&$id),*)?, &request).await
            }
        })*
    };
}

resources! {
    customer: "a" "customer", at "/customers" ("id" id: "Its id."), tag "customers",
        NewCustomer, CustomerPatch => Customer, by CUSTOMERS;
    license: "a" "license", at "/licenses" ("id" id: "Its id."), tag "licenses",
        NewLicense, LicensePatch => License, by CUSTOMERS;
    plan: "a" "plan" reading "the newest version of", at "/plans" ("id" id: "Its id."), tag "plans",
        NewPlan, PlanPatch => Plan, by CATALOG;
    meter: "a" "meter", at "/meters" ("id" id: "Its id."), tag "meters",
        NewMeter, MeterPatch => Meter, by CATALOG;
    route: "a" "route", at "/routes" ("id" id: "Its id."), tag "routes",
        NewRoute, RoutePatch => Route, by CATALOG;
    identity_provider: "an" "identity provider",
        at "/identity-providers" ("id" id: "Its id."), tag "callers",
        NewIdentityProvider, IdentityProviderPatch => IdentityProvider, by CATALOG;
    oauth_client: "an" "OAuth client",
        at "/oauth-clients" (
            "provider" provider: "The id of its identity provider.",
            "id" id: "Its id at the provider."
        ), tag "callers",
        NewOauthClient, OauthClientPatch => OauthClient, by CATALOG;
    signing_key: "a" "signing key",
        at "/signing-keys" ("id" id: "The `keyid` of its signatures."), tag "callers",
        NewSigningKey, SigningKeyPatch => SigningKey, by CATALOG;
    anonymous: "the" "anonymous caller", at "/anonymous" (), tag "callers",
        NewAnonymous, AnonymousPatch => Anonymous, by CATALOG;
}

// A key is not in that table, because it is generated and more roles may update it.

/// Get a key
#[utoipa::path(get, path = "/admin/v1/keys/{id}", tag = "keys",
    params(("id" = String, Path, description = "Its public id.")),
    responses((status = 200, description = "The key.", body = api::Key)))]
async fn get_key(
    State(state): State<Arc<AdminState>>,
    Path(id): Path<String>,
) -> Result<Json<api::Key>, Problem> {
    rows::read(&state, &Resource::key(&id)?).await.map(Json)
}

/// Update a key
#[utoipa::path(patch, path = "/admin/v1/keys/{id}", tag = "keys",
    params(("id" = String, Path, description = "Its public id.")),
    request_body = api::KeyPatch,
    responses((status = 200, description = "The key after the change.", body = api::Key)))]
async fn update_key(writer: Writer, Path(id): Path<String>, body: Body) -> Updated<api::Key> {
    let request: api::KeyPatch = read(body).await?;
    writer.update(Resource::key(&id)?, &request).await
}
