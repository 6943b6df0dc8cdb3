//! The client side of the admin API: sends requests, decodes responses and formats catalog diffs.

pub mod client;
pub mod diff;
mod identity;
pub mod responses;
