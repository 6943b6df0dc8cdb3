//! The typed admin API: single resources, sign-ups and the OpenAPI document.

mod conflicts;
mod contract;
mod requests;
mod signups;
mod subscriptions;

use super::dev::{Api, Dev};
