//! The calls that go to the issuer of a bucket: waiting for a turn, resets and refunds.

use super::LimitCall;
use super::decide::of_bucket;
use crate::api::{LimitError, LimitRequest, LimitResult, Reason};
use crate::driver::{ClusterCall, DriverRequest};
use crate::handle::Edge;
use futures_channel::oneshot;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tollgate_core::model::limiter::Counter;
use tollgate_core::protocol::buckets::{BucketAction, BucketCall, BucketOutcome};

/// Withdraws a waiting call if it is dropped before its answer, so that its turn goes to the next one.
struct Waiting<'a>(&'a Edge, Option<BucketCall>);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        if let Some(call) = self.1.take() {
            let question = BucketCall {
                action: BucketAction::Leave,
                ..call
            };
            let (patience, (answer, _)) = (self.0.patience(), oneshot::channel());
            let call = ClusterCall {
                question,
                patience,
                answer,
            };
            let _ = self
                .0
                .driver
                .try_send(DriverRequest::Bucket(Box::new(call)));
        }
    }
}

impl LimitCall<'_> {
    fn bucket_call(&self, counter: &Counter, action: BucketAction) -> BucketCall {
        BucketCall {
            number: self.edge.cache.bucket_calls.fetch_add(1, Ordering::Relaxed),
            account: counter.account().clone(),
            action,
            waited_ms: 0,
        }
    }

    async fn ask_issuer(&self, call: BucketCall, wait: Duration) -> Option<BucketOutcome> {
        let patience = wait.saturating_add(self.edge.patience());
        self.edge
            .call_cluster(DriverRequest::Bucket, call, patience)
            .await
    }

    /// Waits in the issuer's line. The edge's own share is left alone, because using it would pass others by.
    pub(super) async fn wait_for_turn(&self, counter: &Counter) -> LimitResult {
        let (cost, wait) = (self.scaled(self.request.cost), self.request.wait);
        let within_ms = u64::try_from(wait.as_millis()).unwrap_or(u64::MAX);
        let call = self.bucket_call(counter, BucketAction::Wait { cost, within_ms });
        let mut waiting = Waiting(self.edge, Some(call.clone()));
        let outcome = self.ask_issuer(call, wait).await;
        waiting.1.take_if(|_| outcome.is_some());
        match outcome {
            Some(BucketOutcome::Passed { lacking }) => {
                of_bucket(counter.limit(), Reason::Ok, lacking)
            }
            Some(BucketOutcome::Refused { lacking, retry_ms }) => LimitResult {
                retry_after_ms: Some(retry_ms.max(1)),
                ..of_bucket(counter.limit(), Reason::RateLimited, lacking)
            },
            Some(BucketOutcome::Done | BucketOutcome::NoRoom) | None => {
                self.undecided(Reason::Unavailable)
            }
        }
    }

    /// Resets a bucket, or gives units back to it.
    pub(super) async fn refill(&self, action: BucketAction) -> Result<(), LimitError> {
        let Some(counter) = &self.counter else {
            let is_known = self.limit.is_some() || self.is_unlimited();
            return is_known.then_some(()).ok_or(LimitError::Unconfirmed);
        };
        counter
            .limit()
            .period()
            .bucket_ms()
            .ok_or(LimitError::NotABucket)?;
        match self
            .ask_issuer(self.bucket_call(counter, action), Duration::ZERO)
            .await
        {
            Some(BucketOutcome::Done) => Ok(()),
            _ => Err(LimitError::Unconfirmed),
        }
    }

    /// Gives the call's cost back.
    pub(super) async fn refund(&self) -> Result<(), LimitError> {
        let quota = self
            .counter
            .as_ref()
            .filter(|it| it.limit().period().bucket_ms().is_none());
        let Some(counter) = quota else {
            return self
                .refill(BucketAction::Refund(self.scaled(self.request.cost)))
                .await;
        };
        let (refunds, time) = (&self.edge.cache.quota_refunds, self.time());
        let state = self
            .check(
                counter,
                &LimitRequest {
                    peek: true,
                    cost: 1,
                    ..self.request
                },
            )
            .await;
        if state.reason == Reason::Unavailable {
            return Err(LimitError::Unconfirmed);
        }
        let (_, unspent) = refunds.take(counter, time, 0);
        let used = counter.limit().limit() - state.remaining + unspent;
        refunds.add(counter, time, self.request.cost, used);
        Ok(())
    }
}
