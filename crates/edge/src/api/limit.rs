//! The input and the result of a call to the plain rate limiter.

use super::Reason;
use std::time::Duration;
use tollgate_core::base::ids::Units;
use tollgate_core::model::limiter::{
    IDENTIFIER_BYTES_MAX, LIMIT_MAX, NAMESPACE_BYTES_MAX, RateLimit, WAIT_MS_MAX,
};

/// A call to [`Edge::limit`](crate::Edge::limit). Create it with [`LimitRequest::new`], and then set its fields.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct LimitRequest<'a> {
    /// Keeps identifiers of different purposes apart. It need not be in the catalog.
    pub namespace: &'a str,
    /// What is limited. Any string of up to 1,024 bytes is accepted.
    pub identifier: &'a str,
    /// The limit. A matching rule of the namespace wins over it.
    pub limit: Option<RateLimit>,
    /// The units that the call takes.
    pub cost: Units,
    /// If this is true, the call gets its answer but counts nothing.
    pub peek: bool,
    /// How long the call may wait for its turn, up to a minute. Only a bucket can be waited for.
    pub wait: Duration,
}

impl<'a> LimitRequest<'a> {
    /// Creates a call that costs one unit, and takes its limit from the namespace's rules.
    #[must_use]
    pub fn new(namespace: &'a str, identifier: &'a str) -> Self {
        Self {
            namespace,
            identifier,
            limit: None,
            cost: 1,
            peek: false,
            wait: Duration::ZERO,
        }
    }

    /// Sets the limit.
    #[must_use]
    pub fn with_limit(self, limit: RateLimit) -> Self {
        Self {
            limit: Some(limit),
            ..self
        }
    }

    /// Lets the call wait for its turn.
    #[must_use]
    pub fn waiting(self, wait: Duration) -> Self {
        Self { wait, ..self }
    }

    pub(crate) fn validate(&self) -> Result<(), LimitError> {
        if !(1..=NAMESPACE_BYTES_MAX).contains(&self.namespace.len())
            || self.namespace.contains(char::is_control)
        {
            return Err(LimitError::Namespace);
        }
        if self.identifier.len() > IDENTIFIER_BYTES_MAX {
            return Err(LimitError::Identifier);
        }
        if !(1..=LIMIT_MAX).contains(&self.cost) {
            return Err(LimitError::Cost);
        }
        if self.wait > Duration::from_millis(WAIT_MS_MAX) {
            return Err(LimitError::Wait);
        }
        Ok(())
    }
}

/// The answer to a [`LimitRequest`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LimitResult {
    /// `ok`, `shadow` or `emergency` if the call is allowed. Otherwise `rate_limited`, `quota_exceeded` or
    /// `unavailable`.
    pub reason: Reason,
    /// The limit that was applied, or `None` if the identifier's rule is unlimited.
    pub limit: Option<RateLimit>,
    /// The units that are left at all edges together. It can miss what other edges did in the last seconds
    /// with a busy identifier. It is 0 without a limit, and if the call could not be decided.
    pub remaining: Units,
    /// The ms after which the same call may be allowed. It is 0 for an allowed call, and `None` if the cost is
    /// more than the limit ever has.
    pub retry_after_ms: Option<u64>,
    /// The ms until the whole limit is available again.
    pub reset_ms: u64,
}

impl LimitResult {
    /// True if the caller may go on.
    #[must_use]
    pub fn is_allowed(&self) -> bool {
        self.reason.verdict().is_allowed()
    }
}

/// Why a call to the plain rate limiter has no result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LimitError {
    /// The namespace is empty, is too long or has a control character.
    #[error("a namespace must have 1 to {NAMESPACE_BYTES_MAX} bytes, and no control characters")]
    Namespace,
    /// The identifier is too long.
    #[error("an identifier may have at most {IDENTIFIER_BYTES_MAX} bytes")]
    Identifier,
    /// The cost is out of range.
    #[error("a cost must be from 1 to {LIMIT_MAX}, and a peek counts nothing")]
    Cost,
    /// The wait is too long.
    #[error("a call may wait for at most {WAIT_MS_MAX} ms")]
    Wait,
    /// Neither the call nor a rule has a limit.
    #[error(
        "no rule of the namespace has a limit for this identifier, so the call needs a limit and a period"
    )]
    NoLimit,
    /// A quota was to be reset or waited for.
    #[error("only a period of up to an hour can be reset or waited for")]
    NotABucket,
    /// The cluster's version is too old.
    #[error("the rate limiter needs cluster version 5: run `tollgate cluster upgrade`")]
    Unsupported,
    /// The cluster has not confirmed a reset or a refund in time. It may still take effect.
    #[error("the cluster did not answer in time, so the call may or may not have taken effect")]
    Unconfirmed,
}
