//! The plain rate limiter. A call finds its rule, and is then an ordinary check of a [`Counter`].
//!
//! `decide.rs` makes that check, `bucket.rs` has the calls that go to the issuer of a bucket, and
//! `inquiries.rs` answers the admin API.

mod bucket;
mod decide;
mod inquiries;

use super::Edge;
use crate::api::{LimitError, LimitRequest, LimitResult, Reason};
use crate::cache::namespaces::Namespace;
use std::sync::Arc;
use std::time::Duration;
use tollgate_core::base::ids::Units;
use tollgate_core::model::limiter::namespace::NamespaceRule;
use tollgate_core::model::limiter::{Counter, RateLimit};
use tollgate_core::protocol::buckets::BucketAction;
use tollgate_core::protocol::rules::Rule;

/// A valid call whose rule is known. Nothing is counted until it is decided.
#[must_use]
pub struct LimitCall<'a> {
    edge: &'a Edge,
    request: LimitRequest<'a>,
    namespace: Option<Arc<Namespace>>,
    /// The index of its rule in the namespace.
    rule: Option<usize>,
    /// The limit that applies. It is `None` for an unlimited rule, and while the edge does not know the rules.
    limit: Option<RateLimit>,
    /// This is `None` if there is nothing to count.
    counter: Option<Counter>,
}

impl Edge {
    /// Limits any string, without a plan, a customer or a key. A busy identifier is answered from memory, and
    /// any other after one round trip to the cluster.
    ///
    /// It is safe to drop the future. A call that was waiting gives up its turn.
    ///
    /// ```
    /// # use tollgate_edge::{Edge, LimitRequest, types::RateLimit};
    /// # async fn log_in(edge: &Edge, email: &str) -> Result<(), Box<dyn std::error::Error>> {
    /// let attempt = LimitRequest::new("login", email).with_limit(RateLimit::new(5, "15m".parse()?)?);
    /// if edge.limit(&attempt).await?.is_allowed() {
    ///     // Check the password, and forget the failed attempts if it is right.
    ///     edge.reset_limit(&attempt).await?;
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// Returns a [`LimitError`], and counts nothing, if the call is invalid. A refusal is not an error.
    pub async fn limit(&self, request: &LimitRequest<'_>) -> Result<LimitResult, LimitError> {
        self.await_rules().await;
        Ok(self.prepare_limit(request)?.decide().await)
    }

    /// Fills the bucket of an identifier. The request must have the limit of the calls that are to be forgotten.
    ///
    /// # Errors
    /// Returns a [`LimitError`] if the call is invalid, the limit is a quota, or the cluster does not answer.
    pub async fn reset_limit(&self, request: &LimitRequest<'_>) -> Result<(), LimitError> {
        self.await_rules().await;
        self.prepare_limit(request)?
            .refill(BucketAction::Reset)
            .await
    }

    /// Gives the request's cost back to its identifier, which never gets more than its whole limit. A refund to
    /// a quota can be used only at this edge.
    ///
    /// # Errors
    /// Returns a [`LimitError`] if the call is invalid, or the cluster does not answer.
    pub async fn refund_limit(&self, request: &LimitRequest<'_>) -> Result<(), LimitError> {
        self.await_rules().await;
        self.prepare_limit(request)?.refund().await
    }

    /// Gives an edge that has just started the time to learn the catalog's namespaces.
    #[doc(hidden)]
    pub async fn await_rules(&self) {
        if !self.knows_rules() {
            self.ready(self.cold_deadline).await;
        }
    }

    fn knows_rules(&self) -> bool {
        self.cache.stale_ms(self.clock.of_checks()).is_some()
    }

    /// Validates a call and finds its rule, so that a batch counts nothing unless all of it is valid.
    ///
    /// # Errors
    /// Returns a [`LimitError`] if the call is invalid.
    #[doc(hidden)]
    pub fn prepare_limit<'a>(
        &'a self,
        request: &LimitRequest<'a>,
    ) -> Result<LimitCall<'a>, LimitError> {
        request.validate()?;
        if self.cache.lacks(Rule::Limiter) {
            return Err(LimitError::Unsupported);
        }
        let namespace = self.cache.namespaces.load().get(request.namespace).cloned();
        let call = LimitCall::new(self, *request, namespace, true);
        if call.limit.is_none() && !call.is_unlimited() && self.knows_rules() {
            return Err(LimitError::NoLimit);
        }
        // A rule that an operator has turned into a quota must not make the calls of an application invalid.
        let is_quota = |limit: RateLimit| limit.period().bucket_ms().is_none();
        match request.wait > Duration::ZERO && call.is_stated() && call.limit.is_some_and(is_quota)
        {
            true => Err(LimitError::NotABucket),
            false => Ok(call),
        }
    }

    /// The catalog's namespace with this id, if there is one.
    ///
    /// # Errors
    /// Fails if the edge has not learned the namespaces yet.
    #[doc(hidden)]
    pub async fn namespace(&self, id: &str) -> Result<Option<Arc<Namespace>>, LimitError> {
        self.await_rules().await;
        let namespace = || self.cache.namespaces.load().get(id).cloned();
        self.knows_rules()
            .then(namespace)
            .ok_or(LimitError::Unconfirmed)
    }

    /// Works like [`Edge::prepare_limit`] for one of Envoy's descriptors. Its identifier may have any length,
    /// and a limit in the request wins over the rules.
    #[doc(hidden)]
    pub fn prepare_descriptor<'a>(
        &'a self,
        namespace: &Arc<Namespace>,
        request: &LimitRequest<'a>,
    ) -> LimitCall<'a> {
        LimitCall::new(
            self,
            *request,
            Some(namespace.clone()),
            request.limit.is_none(),
        )
    }

    /// The calls of the plain rate limiter since the edge started, by namespace, rule and reason.
    #[doc(hidden)]
    #[must_use]
    pub fn limit_counts(&self) -> Vec<(String, String, Reason, u64)> {
        let mut counts = Vec::new();
        self.cache.limit_traffic.read_all(|namespace, traffic| {
            for (rule, reasons) in &traffic.rules {
                let series = |(reason, count): (&Reason, &u64)| {
                    (namespace.to_owned(), rule.clone(), *reason, *count)
                };
                counts.extend(reasons.iter().map(series));
            }
        });
        counts.sort();
        counts
    }
}

impl<'a> LimitCall<'a> {
    fn new(
        edge: &'a Edge,
        request: LimitRequest<'a>,
        namespace: Option<Arc<Namespace>>,
        uses_rules: bool,
    ) -> Self {
        let matcher = namespace
            .as_ref()
            .filter(|_| uses_rules)
            .map(|it| &it.matcher);
        let matched = matcher.and_then(|it| it.find(request.identifier));
        let rule = matched.as_ref().map(|it| it.rule);
        let mut call = Self {
            edge,
            request,
            namespace,
            rule,
            limit: None,
            counter: None,
        };
        if edge.knows_rules() && !call.is_unlimited() {
            call.limit = call.rule().and_then(|it| it.limit).or(request.limit);
        }
        let counted_as = matched
            .as_ref()
            .map_or(request.identifier, |it| &it.counted_as);
        let counted = call.limit.filter(|it| it.limit() > 0);
        call.counter = counted.map(|limit| Counter::new(request.namespace, counted_as, limit));
        call
    }

    /// The rule that matches the identifier.
    #[must_use]
    pub fn rule(&self) -> Option<&NamespaceRule> {
        self.namespace.as_ref()?.matcher.rules().get(self.rule?)
    }

    /// The limit that applies.
    #[must_use]
    pub fn limit(&self) -> Option<RateLimit> {
        self.limit
    }

    /// True if the rule allows everything.
    #[must_use]
    pub fn is_unlimited(&self) -> bool {
        self.rule().is_some_and(|it| it.unlimited)
    }

    /// True unless the limit is that of a rule.
    fn is_stated(&self) -> bool {
        self.rule().is_none_or(|it| it.limit.is_none())
    }

    /// The label of the rule in metrics.
    fn label(&self) -> Option<&str> {
        Some(self.namespace.as_ref()?.labels.get(self.rule?)?)
    }

    /// So many of the call's units, in those of its counter.
    fn scaled(&self, units: Units) -> Units {
        units.saturating_mul(self.limit.map_or(1, RateLimit::scale))
    }
}
