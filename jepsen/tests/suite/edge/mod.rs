//! Scripted tests of the real edge in virtual time.

mod acme;
mod any_edge;
mod changes;
mod direct_reports;
mod estimates;
mod guessing;
mod leases;
mod outages;
mod quiet;
mod rates;
mod real_usage;
mod reservations;
mod seats;
mod subjects;
mod windows;
