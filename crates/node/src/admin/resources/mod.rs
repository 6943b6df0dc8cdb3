//! The endpoints that create, read, list and update the resources of the catalog one at a time.
//!
//! A request is turned into a small catalog file, which is validated and applied like any other.
//! [`mod@write`] does that, and [`resource`] says how each kind of resource appears in such a file.

mod handlers;
mod list;
mod new_key;
mod resource;
pub(super) mod rows;
mod signup;
mod write;

pub(super) use new_key::create_labeled_key;

use super::roles;
use super::routes::{Routes, only};
use utoipa_axum::routes;

pub(super) fn routes() -> Routes {
    let sign_up = Routes::new().routes(routes!(signup::sign_up));
    handlers::routes()
        .merge(only(roles::READING, list::routes()))
        .merge(only(roles::CUSTOMERS, sign_up))
}
