//! The endpoints that create, read, list and update the resources of the catalog one at a time.
//!
//! A request is turned into a small catalog file, which is validated and applied like any other.
//! [`mod@write`] does that, and [`resource`] says how each kind of resource appears in such a file.

mod create;
mod get;
mod list;
mod new_key;
mod resource;
mod rows;
mod signup;
mod update;
mod write;

pub(super) use new_key::create_labeled_key;

use super::roles;
use super::routes::{Routes, only};
use utoipa_axum::routes;

pub(super) fn routes() -> Routes {
    let keys = Routes::new().routes(routes!(update::key));
    let catalog = create::routes()
        .merge(update::routes())
        .routes(routes!(signup::sign_up));
    only(roles::READING, list::routes().merge(get::routes()))
        .merge(only(roles::KEYS, keys))
        .merge(only(roles::CATALOG, catalog))
}
