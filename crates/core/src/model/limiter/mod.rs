//! The plain rate limiter, which limits any string without a plan, a customer or a key.
//!
//! It is a layer on ordinary rates and quotas. A [`Counter`] is the account of one identifier. That
//! account belongs to a built-in customer, and its id spells its [`RateLimit`], so nothing has to be
//! stored before the first call. [`namespace`] has the rules with which a catalog overrides a call.

mod counter;
pub mod descriptor;
mod matcher;
pub mod namespace;
mod rate_limit;

pub(crate) use counter::allowance_of;
pub use counter::{Counter, LIMITER};
pub use matcher::{Matched, Matcher};
pub use rate_limit::{LIMIT_MAX, Period, PeriodError, RateLimit, RateLimitError};

/// The longest identifier of a call, in bytes.
pub const IDENTIFIER_BYTES_MAX: usize = 1024;
/// The longest name of a namespace, in bytes.
pub const NAMESPACE_BYTES_MAX: usize = 255;
/// The longest that a call may wait for its turn.
pub const WAIT_MS_MAX: u64 = 60_000;
