//! Decides a [`LimitCall`] by checking its counter, and applies its rule to the result.

use super::LimitCall;
use crate::api::{Cost, LimitRequest, LimitResult, Reason, Request};
use crate::cache::limit_traffic::CountedCall;
use crate::cache::{Attempt, Operation, UNAVAILABLE_RETRY_MS};
use crate::handle::Decision;
use crate::principal::LimitCell;
use crate::shell::time;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tollgate_core::base::ids::Units;
use tollgate_core::base::time::LedgerTime;
use tollgate_core::model::catalog::Allowance;
use tollgate_core::model::limiter::{Counter, RateLimit};
use tollgate_core::model::rate::parts_of;

/// For how long after a check without hits the refused hits of its rule count.
const CHARGED_AFTERWARDS_MS: u64 = 3_600_000;

/// The result for a bucket that lacks so many parts of its counter's units.
pub(super) fn of_bucket(limit: RateLimit, reason: Reason, lacking: u64) -> LimitResult {
    let lacking_units = lacking.div_ceil(parts_of(limit.scale()));
    LimitResult {
        reason,
        limit: Some(limit),
        remaining: limit.burst().saturating_sub(lacking_units),
        retry_after_ms: Some(0),
        reset_ms: refill_ms(limit, lacking),
    }
}

/// The time in which a bucket gains so many parts.
fn refill_ms(limit: RateLimit, parts: u64) -> u64 {
    match limit.allowance() {
        Allowance::Rate(pace) => parts.div_ceil(pace.rate.units_per_hour().max(1)),
        Allowance::Quota(_) | Allowance::Permits(_) => 0,
    }
}

impl LimitCall<'_> {
    /// Decides the call, and counts it unless it is a peek.
    pub async fn decide(&self) -> LimitResult {
        let mut result = self.enforce().await;
        let is_beyond = matches!(result.reason, Reason::RateLimited | Reason::QuotaExceeded);
        if !result.is_allowed() {
            if self.rule().is_some_and(|it| it.shadow) {
                result.reason = if is_beyond {
                    Reason::Shadow
                } else {
                    Reason::Emergency
                };
            } else if !is_beyond && self.fails_open() {
                result.reason = Reason::Emergency;
            }
        }
        if result.is_allowed() {
            result.retry_after_ms = Some(0);
        }
        if !self.request.peek {
            self.count(result.reason, is_beyond);
        }
        result
    }

    /// Decides the hits of one of Envoy's descriptors, where a peek stands for 0 hits.
    ///
    /// A gateway that limits tokens checks with 0 hits, and sends the real number after the response. Those
    /// hits have happened, so they count even if they are refused. Other refused hits do not, because a
    /// flood would then keep its bucket empty for ever. A recent check with 0 hits tells the two apart.
    pub async fn decide_hits(&self) -> LimitResult {
        let now = self.edge.clock.of_checks();
        let marks = self.namespace.as_ref().map(|it| &it.charged_afterwards);
        let mark = marks.and_then(|it| self.rule.map_or(it.last(), |rule| it.get(rule)));
        let result = self.decide().await;
        let is_beyond = matches!(
            result.reason,
            Reason::RateLimited | Reason::QuotaExceeded | Reason::Shadow
        );
        match (mark, &self.counter) {
            (Some(mark), _) if self.request.peek => {
                mark.store(now.plus_ms(CHARGED_AFTERWARDS_MS).0, Ordering::Relaxed);
                self.count(result.reason, is_beyond);
            }
            (Some(mark), Some(counter)) if is_beyond && now.0 < mark.load(Ordering::Relaxed) => {
                self.record(counter).await;
            }
            _ => {}
        }
        result
    }

    /// Gives back the negative hits of one of Envoy's descriptors. That is never refused.
    pub async fn refund_hits(&self) -> LimitResult {
        let (Some(counter), Ok(())) = (&self.counter, self.refund().await) else {
            return self.undecided(Reason::Emergency);
        };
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
        let reason = if state.reason == Reason::Unavailable {
            Reason::Emergency
        } else {
            Reason::Ok
        };
        LimitResult {
            reason,
            retry_after_ms: Some(0),
            ..state
        }
    }

    /// Counts units that were refused. A bucket owes them, and a quota gives what it has left.
    async fn record(&self, counter: &Counter) {
        let mut cost = self.request.cost;
        if counter.limit().period().bucket_ms().is_none() {
            let request = LimitRequest {
                peek: true,
                ..self.request
            };
            cost = cost.min(self.check(counter, &request).await.remaining);
            if cost > 0 {
                self.check(
                    counter,
                    &LimitRequest {
                        cost,
                        ..self.request
                    },
                )
                .await;
            }
            return;
        }
        // A fixed window forgets at its end, so the bucket owes no more than one period's units.
        let cost = Cost::new(self.scaled(cost.min(counter.limit().burst()))).ok();
        self.edge
            .wait(
                &Request {
                    cost,
                    ..request_of(counter)
                },
                Operation::Record,
            )
            .await;
    }

    fn fails_open(&self) -> bool {
        self.namespace.as_ref().is_some_and(|it| it.fails_open)
    }

    pub(super) fn time(&self) -> LedgerTime {
        self.edge.cache.ledger_time(self.edge.clock.of_checks())
    }

    fn count(&self, reason: Reason, is_beyond: bool) {
        let refused = self.limit.filter(|_| is_beyond);
        self.edge.cache.limit_traffic.add(&CountedCall {
            namespace: self.request.namespace,
            is_in_catalog: self.namespace.is_some(),
            rule: self.label().unwrap_or_default(),
            stated: self.limit.filter(|_| self.is_stated()),
            reason,
            refused: refused.map(|limit| (self.request.identifier, limit, self.time())),
        });
    }

    pub(super) fn undecided(&self, reason: Reason) -> LimitResult {
        let retry_after_ms = (reason == Reason::Unavailable).then_some(UNAVAILABLE_RETRY_MS);
        LimitResult {
            reason,
            limit: self.limit.or(self.request.limit),
            remaining: 0,
            retry_after_ms,
            reset_ms: 0,
        }
    }

    /// Decides the call as if its namespace failed closed and had no shadow rules.
    pub(super) async fn enforce(&self) -> LimitResult {
        let (Some(counter), request) = (&self.counter, &self.request) else {
            return match self.limit {
                _ if self.is_unlimited() => LimitResult {
                    limit: None,
                    ..self.undecided(Reason::Ok)
                },
                Some(limit) => self.undecided(refusal_of(limit)),
                None => self.undecided(Reason::Unavailable),
            };
        };
        let (limit, cache) = (counter.limit(), &self.edge.cache);
        let is_outage = cache.is_silent(counter.account().slot())
            || !cache.is_ready(self.edge.clock.of_checks());
        let goes_on = self.fails_open() || self.rule().is_some_and(|it| it.shadow);
        if is_outage && (goes_on || request.peek) {
            // Waiting for the issuer would only delay an answer that is known.
            return self.undecided(Reason::Unavailable);
        }
        if request.cost > limit.burst() {
            let state = self
                .check(
                    counter,
                    &LimitRequest {
                        peek: true,
                        cost: 1,
                        ..*request
                    },
                )
                .await;
            return LimitResult {
                reason: refusal_of(limit),
                retry_after_ms: None,
                ..state
            };
        }
        // A rule in shadow mode must not delay anybody either.
        let waits = request.wait > Duration::ZERO
            && !request.peek
            && self.rule().is_none_or(|it| !it.shadow);
        match waits && limit.period().bucket_ms().is_some() {
            true => self.wait_for_turn(counter).await,
            false => self.check(counter, request).await,
        }
    }

    /// Checks a counter without waiting for a turn.
    pub(super) async fn check(&self, counter: &Counter, request: &LimitRequest<'_>) -> LimitResult {
        let (refunds, time) = (&self.edge.cache.quota_refunds, self.time());
        let (refunded, unspent) =
            refunds.take(counter, time, if request.peek { 0 } else { request.cost });
        let cost = Cost::new(self.scaled(request.cost - refunded)).ok();
        let check = Request {
            cost,
            ..request_of(counter)
        };
        let decision = match cost.filter(|_| !request.peek) {
            Some(_) => self.charge(counter, &check).await,
            None => Some(self.edge.on(&request_of(counter)).peek().await),
        };
        let result = decision.and_then(|it| self.result_of(counter.limit(), &it, request.peek));
        let Some(mut result) = result else {
            refunds.add(counter, time, refunded, Units::MAX);
            return self.undecided(Reason::Unavailable);
        };
        result.remaining = result
            .remaining
            .saturating_add(unspent)
            .min(counter.limit().burst());
        if request.peek || cost.is_none() {
            result.reason = if !request.peek || result.remaining >= request.cost {
                Reason::Ok
            } else {
                refusal_of(counter.limit())
            };
            result.retry_after_ms = Some(self.peeked_wait_ms(request.cost, &result));
        } else if !result.is_allowed() {
            refunds.add(counter, time, refunded, Units::MAX);
            result.remaining = result
                .remaining
                .saturating_add(refunded)
                .min(request.cost - 1);
        }
        result
    }

    /// Charges a counter. Returns `None` if that of a quota got no turn to ask the cluster in time.
    async fn charge(&self, counter: &Counter, check: &Request<'_>) -> Option<Decision> {
        let (edge, mut turn) = (self.edge, None);
        // Calls for a node that does not answer must not keep the turns from others.
        if counter.limit().period().bucket_ms().is_none()
            && !edge.cache.is_silent(counter.account().slot())
        {
            if let (decision, None, _) = edge.attempt(check, Attempt::first(Operation::Check)) {
                return Some(decision);
            }
            let deadline = time::now() + edge.cold_deadline;
            turn = Some(time::timeout_at(deadline, edge.cache.quota_turns.acquire()).await?);
        }
        let (decision, _) = edge.wait(check, Operation::Check).await;
        drop(turn);
        Some(decision)
    }

    /// After how long a limit in this state has so many units.
    fn peeked_wait_ms(&self, cost: Units, state: &LimitResult) -> u64 {
        let spare = state
            .limit
            .map(|it| refill_ms(it, parts_of(self.scaled(it.burst().saturating_sub(cost)))));
        state.reset_ms.saturating_sub(spare.unwrap_or(0)).max(1)
    }

    /// Reads the state of the counter that a check has charged. Returns `None` if the check was not decided.
    fn result_of(
        &self,
        limit: RateLimit,
        decision: &Decision,
        is_peek: bool,
    ) -> Option<LimitResult> {
        let reason = Some(decision.reason()).filter(|it| *it != Reason::Unavailable)?;
        let state = match decision.principal.as_ref()?.limits.cells().first()? {
            LimitCell::Share(cell) if is_peek && !cell.has_estimate() => return None,
            LimitCell::Share(cell) => of_bucket(
                limit,
                reason,
                cell.lacking_parts(self.scaled(limit.burst())),
            ),
            LimitCell::Quota(_) => {
                let state = decision.limits().next()?;
                let (remaining, reset_ms) = (state.remaining, state.reset_ms.unwrap_or(0));
                LimitResult {
                    remaining,
                    reset_ms,
                    ..self.undecided(reason)
                }
            }
        };
        Some(LimitResult {
            retry_after_ms: decision.outcome.retry_after_ms.map(|ms| ms.max(1)),
            ..state
        })
    }
}

fn request_of(counter: &Counter) -> Request<'_> {
    Request {
        counter: Some(counter),
        ..Request::new("")
    }
}

fn refusal_of(limit: RateLimit) -> Reason {
    match limit.period().bucket_ms() {
        Some(_) => Reason::RateLimited,
        None => Reason::QuotaExceeded,
    }
}
