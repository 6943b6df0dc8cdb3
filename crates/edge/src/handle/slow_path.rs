//! Requests that wait. Each makes an attempt, asks the driver for what was missing, and tries
//! again until it has a decision or `cold_deadline` expires. If no node answers, the limits'
//! `on_unavailable` decides.

use super::miss::{Miss, throttled};
use super::next_step::{Lack, Step, Waited, next_step};
use super::remote_grants::{RemoteGrant, RemoteGrants};
use super::{Decision, Edge};
use crate::api::{Outcome, Reason, Request};
use crate::cache::{Acquired, Attempt, Operation};
use crate::cells::share::ShareCell;
use crate::driver::DriverReply;
use crate::principal::LimitMask;
use crate::principal::subject::Visitor;
use crate::shell::time::{self, Instant};
use futures_channel::oneshot;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tollgate_core::base::ids::Units;
use tollgate_core::model::catalog::Allowance;
use tollgate_core::model::share::{ASK_TTL_MS, DIVIDE_MS, patience_ms};
use tollgate_core::shares::sharer::Refused;

/// The pause between attempts while the edge is not ready.
const RETRY_PAUSE: Duration = Duration::from_millis(5);

/// How long one request waits in all for the units of shadow limits.
const SHADOW_WAIT: Duration = Duration::from_millis(100);

/// How often a request that has waited for [`Edge::full_wait`] looks whether the permits are all in use.
const FULL_POLL: Duration = Duration::from_millis(25);

/// What a request keeps from one round of waiting to the next.
struct Wait {
    attempt: Attempt<'static>,
    deadline: Instant,
    /// When the waits for shadow limits and for a permit end, once they have begun.
    shadow_deadline: Option<Instant>,
    full_deadline: Option<Instant>,
    /// The rates that have units for this request as far as the edge knows, but no answering issuer.
    unanswered: LimitMask,
    /// The principal of a quiet user or address, which is in no table.
    visitor: Option<Visitor>,
}

impl Wait {
    /// Lets the request continue without these shadow limits.
    fn waive(&mut self, shadow: LimitMask, would_refuse: bool) {
        let limit = shadow.indexes().next().filter(|_| would_refuse);
        self.attempt.shadowed =
            (self.attempt.shadowed).or(limit.and_then(|at| u8::try_from(at).ok()));
        self.attempt.waived = self.attempt.waived.union(shadow);
    }
}

impl Edge {
    /// Decides a request, and waits for the driver if something is missing.
    pub(super) async fn wait(
        &self,
        request: &Request<'_>,
        operation: Operation,
    ) -> (Decision, Acquired) {
        let (decision, miss, acquired) = self.attempt(request, Attempt::first(operation));
        // Most calls end here, before any deadline is computed.
        let Some(miss) = miss else {
            return (decision, acquired);
        };
        let mut grants = RemoteGrants::new(&self.driver);
        let (decision, acquired) = self
            .retry(request, operation, decision, miss, &mut grants)
            .await;
        if decision.is_allowed() {
            grants.use_up();
        }
        (decision, acquired)
    }

    pub(super) fn attempt(
        &self,
        request: &Request<'_>,
        attempt: Attempt<'_>,
    ) -> (Decision, Option<Miss>, Acquired) {
        let now = self.clock.of_checks();
        self.cache
            .decide(now, request, attempt, |answer, found, acquired| {
                let (outcome, miss) = self.classify(answer, found);
                (self.decision(now, outcome, found), miss, acquired)
            })
    }

    /// Continues [`Edge::wait`] after its first attempt ended in `miss`.
    async fn retry(
        &self,
        request: &Request<'_>,
        operation: Operation,
        mut decision: Decision,
        mut miss: Miss,
        grants: &mut RemoteGrants<'_>,
    ) -> (Decision, Acquired) {
        let (first, offline) = (Attempt::first(operation), Reason::Emergency);
        if (matches!(miss, Miss::NotReady) || self.issuer_unreachable(request, &decision.outcome))
            && let Some(decision) = self.load_and_decide_offline(request, first, offline).await
        {
            return (decision, Acquired::Nothing);
        }
        let mut wait = Wait {
            attempt: first,
            deadline: time::now() + self.cold_deadline,
            shadow_deadline: None,
            full_deadline: None,
            unanswered: LimitMask::NONE,
            visitor: None,
        };
        loop {
            let limit = miss.share().map(|(limit, _)| limit);
            let (step, outcome) = match miss {
                Miss::NotReady => (self.wait_until_ready(wait.deadline).await, decision.outcome),
                miss => {
                    self.wait_for_driver(request, &decision, miss, &mut wait, grants)
                        .await
                }
            };
            match step {
                Step::Retry | Step::RetryWith(_) => grants.collect_early(wait.deadline).await,
                Step::TryLast | Step::TryLastOrTooFast(_) => {}
                Step::Answer => break decision.outcome = outcome,
                Step::Throttle(retry_ms) => break decision.outcome = throttled(outcome, retry_ms),
                Step::Shed { as_unavailable } => {
                    if as_unavailable {
                        decision.outcome = self.outcome(Reason::Unavailable);
                    }
                    self.cache.count_check(request, decision.reason());
                    return (decision, Acquired::Nothing);
                }
            }
            if operation == Operation::Peek && step != Step::TryLast {
                self.refresh_estimates(request, wait.visitor.as_ref()).await;
            }
            let ttl_ms = patience_ms(ASK_TTL_MS, self.round_trip_ms());
            wait.attempt.granted_within_ms = u16::try_from(ttl_ms).unwrap_or(u16::MAX);
            wait.attempt.granted = grants.valid(self.clock.now(), wait.attempt.granted_within_ms);
            let attempt = wait.attempt.by(wait.visitor.as_ref());
            (decision, miss) = match self.attempt(request, attempt) {
                (decision, None, acquired) => return (decision, acquired),
                (decision, Some(miss), _) => (decision, miss),
            };
            if let (Step::TryLastOrTooFast(retry_ms), Some(limit)) = (step, limit) {
                break decision.outcome.refuse_as_too_fast(limit, retry_ms);
            }
            if matches!(miss, Miss::Share { limit, .. } if wait.unanswered.has(limit)) {
                decision.outcome = self.outcome(Reason::Unavailable);
            }
            if step == Step::TryLast {
                let waited = self
                    .cold_deadline
                    .saturating_sub(wait.deadline - time::now());
                break tracing::debug!(?waited, lacking = %miss, "a check was not served in time");
            }
            if self.issuer_unreachable(request, &decision.outcome)
                && let Some(decision) = self.decide_offline(request, attempt, offline)
            {
                return (decision, Acquired::Nothing);
            }
        }
        let attempt = wait.attempt.by(wait.visitor.as_ref());
        if decision.reason() == Reason::Unavailable
            && let Some(decision) = self
                .load_and_decide_offline(request, attempt, offline)
                .await
        {
            return (decision, Acquired::Nothing);
        }
        self.cache.count_check(request, decision.reason());
        (decision, Acquired::Nothing)
    }

    async fn wait_until_ready(&self, deadline: Instant) -> Step {
        // Pause first, because the published status may be older than the attempt.
        let left = || deadline - time::now();
        time::sleep(left().min(RETRY_PAUSE)).await;
        match self.ready(left()).await && !left().is_zero() {
            true => Step::Retry,
            false => Step::TryLast,
        }
    }

    /// Asks the driver for what is missing, and waits for its reply. Returns the next step, and the
    /// answer that the edge would give by itself.
    async fn wait_for_driver(
        &self,
        request: &Request<'_>,
        decision: &Decision,
        miss: Miss,
        wait: &mut Wait,
        grants: &mut RemoteGrants<'_>,
    ) -> (Step, Outcome) {
        let (shadow, slot) = (miss.shadow(), miss.visitor_slot());
        let share = match &miss {
            Miss::Share {
                limit,
                account,
                cell,
                cost,
                ..
            } => Some((*limit, account.clone(), cell.clone(), *cost)),
            _ => None,
        };
        let permits = share
            .as_ref()
            .and_then(|(limit, ..)| permits_of(decision, *limit));
        share
            .iter()
            .for_each(|(limit, ..)| wait.attempt.demanded.add(*limit));
        let until = match shadow.is_empty() {
            true => wait.deadline,
            false => *wait
                .shadow_deadline
                .get_or_insert_with(|| time::now() + SHADOW_WAIT),
        };
        let (outcome, asked_at, woken) =
            (self.ask_together(request, (wait.attempt.operation, decision), miss, grants)).await;
        let mut reply = match (&share, permits) {
            (Some((_, _, cell, _)), Some(permits)) if shadow.is_empty() => {
                let full = *wait
                    .full_deadline
                    .get_or_insert_with(|| time::now() + self.full_wait());
                self.wait_for_permit(woken, (cell, permits), (full, until))
                    .await
            }
            _ => time::timeout_at(until, woken).await.and_then(Result::ok),
        };
        wait.visitor = slot
            .and_then(|it| it.get().cloned())
            .or(wait.visitor.take());
        let has_news = matches!(reply, Some(DriverReply::Granted(_)))
            || (reply == Some(DriverReply::LookAgain) && time::now() < until);
        if !shadow.is_empty() && !has_news {
            let is_too_fast = matches!(reply, Some(DriverReply::TooFast(_)));
            wait.waive(
                shadow,
                permits.is_some() || outcome.refused_by.is_some() || is_too_fast,
            );
            reply = Some(DriverReply::LookAgain);
        }
        let mut waited = Waited {
            lack: Lack::Other,
            reply,
            reason: outcome.reason,
            is_within_rate: false,
        };
        let Some((limit, account, cell, cost)) = share else {
            return (next_step(waited), outcome);
        };
        let is_unanswered = matches!(reply, None | Some(DriverReply::Unanswered));
        if is_unanswered
            && outcome.reason == Reason::RateLimited
            && !wait.unanswered.has(limit)
            && cell.claim_rest(cost)
        {
            wait.unanswered.add(limit);
        }
        waited.lack = permits.map_or(Lack::Rate, |_| Lack::Permit);
        waited.is_within_rate = wait.unanswered.has(limit);
        let step = next_step(waited);
        if let Step::RetryWith(ask) = step {
            grants.add(RemoteGrant {
                limit,
                account,
                cell,
                cost,
                ask,
                asked_at,
            });
        }
        (step, outcome)
    }

    fn round_trip_ms(&self) -> u64 {
        self.cache.round_trip_ms.load(Ordering::Relaxed)
    }

    /// How long a request waits for a permit while all of them are in use. A running request may end
    /// meanwhile, and other edges report within this time that theirs have.
    fn full_wait(&self) -> Duration {
        // The question goes through the issuer to another edge and back, which doubles the way.
        Duration::from_millis(patience_ms(DIVIDE_MS, 2 * self.round_trip_ms()))
    }

    /// Waits for the driver's reply until `deadline`. From `full_deadline` on, it refuses the request
    /// as soon as all permits are in use, because only an unused one can come from another edge.
    async fn wait_for_permit(
        &self,
        mut woken: oneshot::Receiver<DriverReply>,
        (cell, permits): (&ShareCell, Units),
        (full_deadline, deadline): (Instant, Instant),
    ) -> Option<DriverReply> {
        let mut until = full_deadline;
        loop {
            if let Some(reply) = time::timeout_at(until.min(deadline), &mut woken).await {
                return reply.ok();
            }
            if cell.is_full(permits) {
                let soon = self.clock.now().plus_ms(DIVIDE_MS);
                cell.refuse(Refused {
                    cost: 0,
                    until: soon,
                    comes_at: soon,
                });
                return Some(DriverReply::LookAgain);
            }
            if until >= deadline {
                return None;
            }
            until = time::now() + FULL_POLL;
        }
    }

    /// True if the edge could not decide by itself and the credential's issuer is not answering.
    pub(super) fn issuer_unreachable(&self, request: &Request<'_>, outcome: &Outcome) -> bool {
        outcome.reason == Reason::Unavailable
            && self
                .cache
                .slot_of(request)
                .is_some_and(|slot| self.cache.is_silent(slot))
    }

    /// Decides a request without its issuer, if the operation and the plan permit that.
    pub(super) fn decide_offline(
        &self,
        request: &Request<'_>,
        attempt: Attempt<'_>,
        reason: Reason,
    ) -> Option<Decision> {
        let now = self.clock.of_checks();
        self.cache
            .decide_offline(now, request, attempt, reason, |reason, found| {
                let outcome = Outcome {
                    retry_after_ms: None,
                    ..self.outcome(reason)
                };
                self.decision(now, outcome, found)
            })
    }

    /// Works like [`Edge::decide_offline`], but waits for principals that the driver can add
    /// without a node.
    pub(super) async fn load_and_decide_offline(
        &self,
        request: &Request<'_>,
        attempt: Attempt<'_>,
        reason: Reason,
    ) -> Option<Decision> {
        let operation = attempt.operation;
        if matches!(operation, Operation::Reserve(_)) || request.counter.is_some() {
            return None;
        }
        let decide = || self.decide_offline(request, attempt, reason);
        let mut decision = decide();
        // One round reactivates the credential's caller, and one adds its user or address.
        for _ in 0..2 {
            let (wake, woken) = oneshot::channel();
            if decision.is_some() || !self.load_offline(request, operation, Some(wake)) {
                break;
            }
            // Try again even without a reply, because the principal may have been added anyway.
            time::timeout(self.cold_deadline, woken).await;
            decision = decide();
        }
        decision
    }
}

/// The number of permits of the limit at `index`, if it is a concurrency limit.
fn permits_of(decision: &Decision, index: usize) -> Option<Units> {
    match decision
        .principal
        .as_ref()?
        .caller
        .plan
        .limits
        .get(index)?
        .allowance
    {
        Allowance::Permits(permits) => Some(permits),
        _ => None,
    }
}
