//! End-to-end tests of billing, deliveries, access control and the rest of the admin API.

mod access;
mod console;
mod deploy;
mod edges;
mod resources;
mod statements;
