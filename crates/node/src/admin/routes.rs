//! The table of the admin API's routes, from which its OpenAPI document is generated as well.

use super::{
    AdminState, accounts, apply, audit_log, billing, credentials, keys, lost, nodes, openapi,
    problem, recovery, resources, roles, seats, status, usage_totals, version, write_off,
};
use axum::middleware;
use std::sync::Arc;
use tollgate_core::protocol::access::AdminRole;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

/// Some routes, with their descriptions.
pub(super) type Routes = OpenApiRouter<Arc<AdminState>>;

/// Every route below `/admin/v1`.
pub(super) fn all() -> Routes {
    Routes::new()
        .merge(only(roles::READING, reading()))
        .merge(only(roles::KEYS, keys_and_seats()))
        .merge(only(roles::BALANCES, balances()))
        .merge(only(
            roles::CATALOG,
            Routes::new()
                .routes(routes!(apply::apply))
                .routes(routes!(apply::step)),
        ))
        .merge(only(roles::NODES, membership()))
        .merge(resources::routes())
        .merge(super::statements::routes())
        .merge(super::usage::routes())
        .merge(super::access::routes())
        .merge(super::delivery::routes())
        .merge(super::backups::routes())
        .merge(super::limiter::routes())
        .merge(only(roles::READING, super::support::routes()))
        .merge(only(roles::CUSTOMERS, super::portal::admin_routes()))
        .layer(middleware::map_response(problem::of_rejection))
}

/// Admits only these roles to some routes.
pub(super) fn only(roles: &'static [AdminRole], routes: Routes) -> Routes {
    routes.route_layer(middleware::from_fn_with_state(roles, roles::only))
}

fn reading() -> Routes {
    Routes::new()
        .routes(routes!(seats::list))
        .routes(routes!(usage_totals::usage))
        .routes(routes!(accounts::accounts))
        .routes(routes!(billing::credits))
        .routes(routes!(billing::events))
        .routes(routes!(audit_log::audit))
        .routes(routes!(status::status))
        .merge(openapi::routes())
        .merge(super::traffic::routes())
}

fn keys_and_seats() -> Routes {
    Routes::new()
        .routes(routes!(keys::create_key))
        .routes(routes!(keys::rotate_key))
        .routes(routes!(keys::revoke_key))
        .routes(routes!(credentials::suspend))
        .routes(routes!(credentials::resume))
        .routes(routes!(credentials::import))
        .routes(routes!(credentials::find_imported))
        .routes(routes!(seats::assign))
        .routes(routes!(seats::release))
}

fn balances() -> Routes {
    Routes::new()
        .routes(routes!(write_off::write_off))
        .routes(routes!(lost::write_off_lost))
        .routes(routes!(billing::add_credit))
        .routes(routes!(billing::void_credit))
        .routes(routes!(recovery::import_usage))
}

fn membership() -> Routes {
    Routes::new()
        .routes(routes!(version::upgrade))
        .routes(routes!(recovery::adopt_edges))
        .routes(routes!(nodes::add))
        .routes(routes!(nodes::drain))
        .routes(routes!(nodes::resume))
        .routes(routes!(nodes::remove))
}
