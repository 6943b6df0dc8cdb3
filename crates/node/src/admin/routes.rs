//! The table of the admin API's routes, from which its OpenAPI document is generated as well.

use super::{
    AdminState, billing, changes, credentials, listings, lost, nodes, roles, seats, status,
    version, write_off,
};
use super::{statements, usage};
use axum::middleware;
use axum::routing::{get, post};
use std::sync::Arc;
use utoipa_axum::router::OpenApiRouter;

/// Some routes, with their descriptions.
pub(super) type Routes = OpenApiRouter<Arc<AdminState>>;

/// Every route below `/admin/v1`.
pub(super) fn all() -> Routes {
    let only = |roles| middleware::from_fn_with_state(roles, roles::only);
    Routes::new()
        .route("/admin/v1/keys", get(listings::keys))
        .route("/admin/v1/seats", get(seats::list))
        .route("/admin/v1/customers", get(listings::customers))
        .route("/admin/v1/licenses", get(listings::licenses))
        .route("/admin/v1/plans", get(listings::plans))
        .route("/admin/v1/routes", get(listings::routes))
        .route("/admin/v1/meters", get(listings::meters))
        .route(
            "/admin/v1/identity-providers",
            get(listings::identity_providers),
        )
        .route("/admin/v1/usage", get(listings::usage))
        .route("/admin/v1/accounts", get(listings::accounts))
        .route("/admin/v1/credits", get(billing::credits))
        .route("/admin/v1/events", get(billing::events))
        .route("/admin/v1/audit", get(listings::audit))
        .route("/admin/v1/status", get(status::status))
        .merge(super::traffic::routes())
        .route_layer(only(roles::READING))
        .merge(super::access::routes())
        .merge(statements::routes())
        .merge(usage::routes())
        .merge(
            Routes::new()
                .route("/admin/v1/keys", post(changes::create_key))
                .route("/admin/v1/keys/{id}/rotate", post(changes::rotate_key))
                .route("/admin/v1/keys/{id}/revoke", post(changes::revoke_key))
                .route("/admin/v1/keys/{id}/suspend", post(credentials::suspend))
                .route("/admin/v1/keys/{id}/resume", post(credentials::resume))
                .route("/admin/v1/keys/import", post(credentials::import))
                .route("/admin/v1/keys/find", post(credentials::find_imported))
                .route("/admin/v1/seats/assign", post(seats::assign))
                .route("/admin/v1/seats/release", post(seats::release))
                .route_layer(only(roles::KEYS)),
        )
        .merge(
            Routes::new()
                .route("/admin/v1/write-offs", post(write_off::write_off))
                .route("/admin/v1/write-offs/lost", post(lost::write_off_lost))
                .route("/admin/v1/credits", post(billing::add_credit))
                .route_layer(only(roles::BALANCES)),
        )
        .merge(
            Routes::new()
                .route("/admin/v1/apply", post(changes::apply))
                .route_layer(only(roles::CATALOG)),
        )
        .merge(
            Routes::new()
                .route("/admin/v1/cluster/upgrade", post(version::upgrade))
                .route("/admin/v1/nodes", post(nodes::add))
                .route("/admin/v1/nodes/{id}/drain", post(nodes::drain))
                .route("/admin/v1/nodes/{id}/resume", post(nodes::resume))
                .route("/admin/v1/nodes/{id}/remove", post(nodes::remove))
                .route_layer(only(roles::NODES)),
        )
}
