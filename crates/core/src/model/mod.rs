//! The data model: accounts, plans, keys, calendars and rates, as plain values with their checks.

pub mod account;
pub mod calendar;
pub mod catalog;
pub mod credential;
mod external_id;
pub mod identity;
pub mod key_details;
pub mod labels;
pub mod limiter;
pub mod llm;
pub mod principal;
pub mod problem;
pub mod public_key;
pub mod rate;
mod rate_text;
pub mod routes;
pub mod schedule;
pub mod share;
pub mod subject;
pub mod subject_memory;
pub mod tariff;
pub mod terms;
pub mod timeline;
pub mod window;
pub mod zone;
