//! The integration tests of the adapters. They share one binary, so the crate is linked only once.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod adapters;
mod http_api;
mod streams;
