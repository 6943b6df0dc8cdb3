//! End-to-end tests of billing, deliveries, access control and the rest of the admin API.

mod access;
mod backup;
mod bills;
mod chaos;
mod company;
mod console;
mod delivery;
mod deploy;
mod dev;
mod edges;
mod finance;
mod invoices;
mod large_catalog;
mod lifecycle;
mod monitoring;
mod orders;
mod receiver;
mod resources;
mod standalone;
mod statements;
mod story;
mod stripe;
mod stripe_setup;
mod support;
