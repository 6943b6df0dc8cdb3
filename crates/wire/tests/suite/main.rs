//! The integration tests of the wire formats and the transport. They share one binary.

mod golden;
mod golden_access;
mod golden_billing;
mod golden_credentials;
mod golden_delivery;
mod golden_direct_reports;
mod golden_edge_usage;
mod golden_estimates;
mod golden_licensing;
mod golden_limiter;
mod golden_losses;
mod golden_records;
mod golden_recovery;
mod golden_relay;
mod golden_resources;
mod golden_schedules;
mod golden_seats;
mod golden_subjects;
mod golden_support;
mod loopback;
