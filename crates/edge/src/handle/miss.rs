//! [`Miss`]: what a request did not find in the cache, and how the driver is asked for it.
//!
//! Nothing here waits. If the driver's queue is full, the request to it is dropped.

use super::{Decision, Edge};
use crate::api::{Cost, Outcome, Reason, Request};
use crate::cache::source_limiter::{Obstacle, Source};
use crate::cache::{Attempt, AttemptResult, Found, MissKind, Operation, UNAVAILABLE_RETRY_MS};
use crate::cells::share::ShareCell;
use crate::driver::{ANSWERS_MS, Asker, DriverReply, DriverRequest, Wake};
use crate::principal::credential::{self, Hash};
use crate::principal::subject::VisitorSlot;
use crate::principal::{Caller, LimitCell, LimitMask, Wants};
use std::fmt;
use std::sync::Arc;
use tollgate_core::base::ids::Units;
use tollgate_core::model::account::AccountId;
use tollgate_core::model::subject::Named;
use tollgate_core::protocol::seats::SeatIntent;

/// A [`MissKind`] with the details that the driver needs.
pub(super) enum Miss {
    NotReady,
    Unknown(Hash),
    WindowEnded(Hash),
    /// The driver may leave a visitor in the slot, instead of adding the subject to the cache.
    Subject(Hash, VisitorSlot),
    Seat(Arc<Caller>, SeatIntent),
    Share {
        limit: usize,
        account: AccountId,
        cell: ShareCell,
        cost: Units,
        is_shadow: bool,
    },
    Quota {
        /// The accounts that have too few units.
        wants: Wants,
        /// Their limits, if all of them are shadow limits.
        shadow: LimitMask,
    },
}

impl Miss {
    #[cold]
    fn of(kind: MissKind, found: &Found<'_>) -> Self {
        let principal = match (kind, found.principal) {
            (MissKind::Unknown(hash), _) => return Self::Unknown(hash),
            (MissKind::WindowEnded(hash), _) => return Self::WindowEnded(hash),
            (MissKind::Subject(hash), _) => return Self::Subject(hash, VisitorSlot::default()),
            (MissKind::NotReady, _) | (_, None) => return Self::NotReady,
            (MissKind::Seat(intent), Some(principal)) => {
                return Self::Seat(principal.caller.clone(), intent);
            }
            (_, Some(principal)) => principal,
        };
        let (limits, plan) = (&principal.limits, principal.limits.plan());
        let account = |index: usize| principal.caller.accounts[index].id.clone();
        if let MissKind::Share(limit) = kind {
            let LimitCell::Share(cell) = &limits.cells()[limit] else {
                return Self::NotReady;
            };
            return Self::Share {
                limit,
                account: account(limit),
                cell: cell.clone(),
                cost: found.charge.cost(plan.limits[limit].meter),
                is_shadow: plan.shadow.has(limit),
            };
        }
        let quotas = limits.charged_quotas(&found.charge);
        let short = quotas.filter(|(_, cell, cost)| cell.quota().free() < *cost);
        let short: LimitMask = short.map(|(index, ..)| index).collect();
        // A request waits for its real limits first, so that a shadow limit cannot hold it up.
        let (wanted, shadow) = match short.without(plan.shadow) {
            LimitMask::NONE => (short, short),
            enforced => (enforced, LimitMask::NONE),
        };
        let want = |index: usize| (account(index), found.charge.cost(plan.limits[index].meter));
        let wants = wanted.indexes().map(want).collect();
        Self::Quota { wants, shadow }
    }

    /// The limits that the request is waiting for, if it may continue without them.
    pub(super) fn shadow(&self) -> LimitMask {
        match self {
            Self::Share {
                limit,
                is_shadow: true,
                ..
            } => LimitMask::from_iter([*limit]),
            Self::Quota { shadow, .. } => *shadow,
            _ => LimitMask::NONE,
        }
    }

    /// Where the driver may leave a visitor for the request.
    pub(super) fn visitor_slot(&self) -> Option<VisitorSlot> {
        match self {
            Self::Subject(_, slot) => Some(slot.clone()),
            _ => None,
        }
    }

    /// The index and the account of the limit whose share had too little.
    pub(super) fn share(&self) -> Option<(usize, AccountId)> {
        match self {
            Self::Share { limit, account, .. } => Some((*limit, account.clone())),
            _ => None,
        }
    }
}

impl fmt::Display for Miss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotReady => f.write_str("the edge is not ready"),
            Self::Unknown(_) => f.write_str("the credential is not resolved"),
            Self::WindowEnded(_) => f.write_str("the next window is not open"),
            Self::Subject(..) => f.write_str("the user or address has no accounts yet"),
            Self::Seat(..) => f.write_str("the user's seat is not known"),
            Self::Share { account, .. } => write!(f, "no share of {account}"),
            Self::Quota { wants, .. } => write!(f, "no units of {wants:?}"),
        }
    }
}

impl Edge {
    /// Splits an answer into its outcome and what the driver should be asked for.
    #[inline]
    pub(super) fn classify(
        &self,
        answer: AttemptResult,
        found: &Found<'_>,
    ) -> (Outcome, Option<Miss>) {
        let mut outcome = answer.outcome;
        let miss = match answer.miss {
            Some(kind) if !self.is_complete => Some(Miss::of(kind, found)),
            Some(MissKind::Unknown(_)) => {
                (outcome.reason, outcome.retry_after_ms) = (Reason::CredentialInvalid, None);
                None
            }
            _ => None,
        };
        (outcome, miss)
    }

    /// Asks the driver on behalf of a check that does not wait, and counts that check. Returns a
    /// decision if the check could be decided without what it lacks, and otherwise its refusal.
    #[cold]
    pub(super) fn ask_without_waiting(
        &self,
        request: &Request<'_>,
        mut miss: Miss,
        mut outcome: Outcome,
    ) -> Result<Decision, Outcome> {
        let mut attempt = Attempt::first(Operation::Check);
        while !miss.shadow().is_empty() {
            attempt.waived = attempt.waived.union(miss.shadow());
            attempt.shadowed = attempt.shadowed.or(outcome.refused_by);
            self.ask(request, miss, outcome, None);
            (outcome, miss) = match self.attempt(request, attempt) {
                (decision, None, _) => return Ok(decision),
                (decision, Some(miss), _) => (decision.outcome, miss),
            };
        }
        let is_ready = !matches!(miss, Miss::NotReady);
        let outcome = self.ask(request, miss, outcome, None);
        if (!is_ready || self.issuer_unreachable(request, &outcome))
            && let Some(decision) =
                self.decide_offline(request, Attempt::first(Operation::Check), Reason::Emergency)
        {
            return Ok(decision);
        }
        if !is_ready {
            self.load_offline(request, Operation::Check, None);
        }
        self.cache.count(outcome.reason);
        Err(outcome)
    }

    /// Asks the driver for what is missing. Returns `outcome`, or a refusal if the credential may
    /// not be sent to a node. `wake` receives the driver's reply.
    #[cold]
    pub(super) fn ask(
        &self,
        request: &Request<'_>,
        miss: Miss,
        outcome: Outcome,
        wake: Option<Wake>,
    ) -> Outcome {
        // Until the caller is known, this is the best guess at what its quotas will be charged.
        let cost = request.cost.map_or(1, Cost::units);
        let ask = match miss {
            Miss::NotReady => return self.outcome(Reason::Unavailable),
            Miss::Share {
                account,
                cell,
                cost,
                ..
            } => {
                if wake.is_none() && !cell.is_lack_news(self.clock.now(), cost) {
                    return outcome;
                }
                DriverRequest::Share {
                    account,
                    cost,
                    wake,
                }
            }
            Miss::WindowEnded(hash) => DriverRequest::Window { hash, wake },
            Miss::Subject(hash, slot) => match (wake, request.counter.cloned()) {
                (Some(wake), Some(counter)) => DriverRequest::VisitCounter {
                    hash,
                    counter,
                    slot,
                    wake,
                },
                (Some(wake), None) => DriverRequest::Visit {
                    hash,
                    within: self.within(request),
                    slot,
                    wake,
                },
                // No units are leased for a user who may yet be refused a seat.
                (None, _) if self.cache.has_seats(request) => {
                    self.subject_request(request, hash, 0, None)
                }
                (None, _) => self.subject_request(request, hash, cost, None),
            },
            Miss::Seat(caller, intent) => self.seat_request(request, &caller, intent, wake),
            Miss::Quota { wants, .. } => DriverRequest::Want { wants, wake },
            Miss::Unknown(hash) => {
                let Some(presented) = credential::parse(request, &self.cache.accepted.load())
                else {
                    return self.outcome(Reason::CredentialInvalid);
                };
                let (sources, source) = (&self.cache.sources, Source::of(request.source));
                let suspicion = self.cache.suspicion(hash, &presented);
                let ask = DriverRequest::Resolve(Asker {
                    hash,
                    presented,
                    cost,
                    wake,
                    source,
                });
                if let Some(Obstacle::Throttled(retry_ms)) =
                    suspicion.and_then(|it| sources.obstacle(self.clock.now(), source, it))
                {
                    // Only the driver knows the idle callers, and guesses from the same address must
                    // not lock them out.
                    if !self.send_if_quiet(ask) {
                        sources.count_throttled();
                    }
                    return throttled(outcome, retry_ms);
                }
                ask
            }
        };
        if let Err(ask) = self.driver.try_send(ask) {
            let wake = ask.into_wake();
            // While the cluster answers, a full queue is overload and must not count as an outage.
            let is_answered = outcome.stale_ms.is_some_and(|ms| ms < ANSWERS_MS);
            if let Some(wake) = wake.filter(|_| is_answered) {
                let _ = wake.send(DriverReply::Busy);
            }
        }
        outcome
    }

    /// Asks the driver to add the request's principal without a node: an idle caller, or a user or
    /// address of a known one. Returns `false` if nothing was asked.
    pub(super) fn load_offline(
        &self,
        request: &Request<'_>,
        operation: Operation,
        wake: Option<Wake>,
    ) -> bool {
        let hash = self.cache.hash_of_caller(request);
        if !self.cache.has(hash) {
            let presented = credential::parse(request, &self.cache.accepted.load());
            return presented.is_some_and(|presented| {
                self.send_if_quiet(DriverRequest::Reactivate {
                    hash,
                    presented,
                    wake,
                })
            });
        }
        // The cost is 0 because no issuer could supply units.
        let subject = (self.cache).missing_subject(self.clock.of_checks(), request, operation);
        let ask = subject.map(|hash| self.subject_request(request, hash, 0, wake));
        ask.is_some_and(|ask| self.driver.try_send(ask).is_ok())
    }

    /// Sends a request that a guessed credential can cause, unless the driver's queue is half full.
    /// Guessing therefore cannot keep other requests out.
    fn send_if_quiet(&self, ask: DriverRequest) -> bool {
        self.driver.is_quiet() && self.driver.try_send(ask).is_ok()
    }

    fn subject_request(
        &self,
        request: &Request<'_>,
        hash: Hash,
        cost: Units,
        wake: Option<Wake>,
    ) -> DriverRequest {
        DriverRequest::Subject {
            hash,
            within: self.within(request),
            cost,
            wake,
        }
    }

    /// The hash of a request's credential, and the subject within it.
    fn within(&self, request: &Request<'_>) -> (Hash, Named) {
        let cache = &self.cache;
        (cache.hash_of_caller(request), cache.subject_of(request))
    }

    pub(super) fn outcome(&self, reason: Reason) -> Outcome {
        Outcome {
            reason,
            retry_after_ms: Some(UNAVAILABLE_RETRY_MS),
            revision: self.cache.revision(),
            stale_ms: self.cache.stale_ms(self.clock.now()),
            refused_by: None,
            is_cancelled: false,
        }
    }
}

/// Turns an outcome into the refusal of a source that has presented too many wrong credentials.
pub(super) fn throttled(outcome: Outcome, retry_ms: u64) -> Outcome {
    Outcome {
        reason: Reason::RateLimited,
        retry_after_ms: Some(retry_ms),
        ..outcome
    }
}
