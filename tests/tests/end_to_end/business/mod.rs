//! End-to-end tests of billing, deliveries, access control and the rest of the admin API.

mod access;
mod chaos;
mod console;
mod delivery;
mod deploy;
mod edges;
mod monitoring;
mod large_catalog;
mod receiver;
mod resources;
mod statements;
mod story;
