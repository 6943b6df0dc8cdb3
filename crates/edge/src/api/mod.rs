//! The plain data types of the public API: configuration, requests, outcomes and status.

pub(crate) mod config;
mod identity;
mod limit;
mod outcome;
mod request;
pub(crate) mod settings;
pub(crate) mod status;

pub use identity::Identity;
pub use limit::{LimitError, LimitRequest, LimitResult};
pub use outcome::{LimitDetails, LimitKind, LimitPolicy, LimitState, Outcome, Reason, Verdict};
pub use request::{CheckRequest, Cost, CostError, Request};
