//! [`Call`]: one [`Request`] at one edge, and the ways to decide it.

use super::{Decision, Edge};
use crate::api::{Outcome, Reason, Request};
use crate::cache::reservations::{ReservationId, ReserveOptions};
use crate::cache::{Acquired, Attempt, Found, Operation};
use crate::principal::CachedPrincipal;
use tollgate_core::base::ids::Units;
use tollgate_core::base::time::Mono;

/// How often a partial reservation is tried again when other requests take the last units first.
const PARTIAL_TRIES_MAX: usize = 3;

/// A request that is about to be decided. [`Edge::on`] creates it.
///
/// Its methods work like those of [`Edge`] with the same names, but the request can have a route,
/// costs on several meters, attributes and further scopes.
#[derive(Clone, Copy)]
#[must_use = "nothing is decided until one of its methods is called"]
pub struct Call<'a> {
    pub(super) edge: &'a Edge,
    pub(super) request: &'a Request<'a>,
}

impl Edge {
    /// Prepares to decide a request.
    ///
    /// ```
    /// # use tollgate_edge::{Edge, Request};
    /// # async fn handle(edge: &Edge, key: &str) {
    /// let mut request = Request::new(key).to("POST", "/v1/chat");
    /// request.costs = &[("tokens", 900)];
    /// let decision = edge.on(&request).check_or_wait().await;
    /// if let Some(denied) = decision.denied() {
    ///     println!("{denied}");
    /// }
    /// # }
    /// ```
    #[inline]
    pub fn on<'a>(&'a self, request: &'a Request<'a>) -> Call<'a> {
        Call {
            edge: self,
            request,
        }
    }

    #[inline(always)]
    pub(super) fn decision(&self, now: Mono, outcome: Outcome, found: &Found<'_>) -> Decision {
        Decision {
            outcome,
            identity: found.identity.cloned(),
            principal: found.principal.cloned(),
            route: found.route.cloned(),
            charge: found.charge,
            denied: found.denied.clone(),
            seat: found.seat,
            offline_reservation: found.offline_reservation,
            time: self.cache.ledger_time(now),
        }
    }
}

impl Call<'_> {
    /// Decides from memory without waiting. See [`Edge::check`]. What the route reserves is
    /// charged in full.
    #[must_use]
    pub fn check(self) -> Decision {
        let now = self.edge.clock.of_checks();
        let with = |outcome, found: &Found<'_>| self.edge.decision(now, outcome, found);
        self.check_now(now, with, |decision| decision)
    }

    /// Works like [`Call::check`], but returns only the [`Outcome`]. See [`Edge::admit`].
    #[must_use]
    pub fn admit(self) -> Outcome {
        let now = self.edge.clock.of_checks();
        self.check_now(now, |outcome, _| outcome, |decision| decision.outcome)
    }

    /// Makes one attempt. After a miss it asks the driver, but does not wait for the answer. The
    /// result goes through `with`, or through `otherwise` if it was decided despite the miss.
    #[inline]
    fn check_now<R>(
        self,
        now: Mono,
        with: impl FnOnce(Outcome, &Found<'_>) -> R,
        otherwise: impl FnOnce(Decision) -> R,
    ) -> R {
        let (Self { edge, request }, attempt) = (self, Attempt::first(Operation::Check));
        edge.cache
            .decide(now, request, attempt, |answer, found, _| {
                let outcome = match edge.classify(answer, found) {
                    (outcome, None) => outcome,
                    (outcome, Some(miss)) => match edge.ask_without_waiting(request, miss, outcome)
                    {
                        Ok(decision) => {
                            self.concluded(&decision);
                            return otherwise(decision);
                        }
                        Err(outcome) => outcome,
                    },
                };
                if !outcome.is_allowed() {
                    self.refused_at_once(outcome, found);
                }
                with(outcome, found)
            })
    }

    /// Decides, and waits for a caller or units that the edge does not have yet. See
    /// [`Edge::check_or_wait`].
    pub async fn check_or_wait(self) -> Decision {
        let (decision, _) = self.edge.wait(self.request, Operation::Check).await;
        self.concluded(&decision);
        decision
    }

    /// Estimates what [`Call::check_or_wait`] would answer, without charging anything.
    pub async fn peek(self) -> Decision {
        self.edge.refresh_estimates(self.request, None).await;
        self.edge.wait(self.request, Operation::Peek).await.0
    }

    /// Finds the caller, so that the decision shows its terms and limits. Routes are ignored, and
    /// nothing is charged.
    pub async fn entitlements(self) -> Decision {
        let (mut decision, _) = self.edge.wait(self.request, Operation::Identify).await;
        if let Some(principal) = &decision.principal
            && !decision.is_refused_test_key()
        {
            self.edge.refresh_estimates_of(principal).await;
            self.edge.fetch_estimates(principal).await;
            decision.seat = self.edge.fetch_seat(self.request, &principal.caller).await;
        }
        decision
    }

    /// Counts usage that has happened already. See [`Edge::record`].
    ///
    /// If the request names any cost, only the named costs count. Scopes and features are not
    /// checked, and no route is required.
    pub async fn record(self) -> Decision {
        let Self { edge, request } = self;
        let (decision, _) = edge.wait(request, Operation::Record).await;
        if decision.reason() != Reason::QuotaExceeded {
            return decision;
        }
        if let Some(principal) = &decision.principal {
            edge.lease_remainder(principal, &decision.charge).await;
        }
        let (attempt, reason) = (Attempt::first(Operation::Record), Reason::Overage);
        (edge.load_and_decide_offline(request, attempt, reason).await).unwrap_or(decision)
    }

    /// Holds units for a request whose cost is known only when it ends. See [`Edge::reserve`].
    ///
    /// The id is `None` if the request is refused or its route is public.
    pub async fn reserve(self, options: ReserveOptions) -> (Decision, Option<ReservationId>) {
        let Self { edge, request } = self;
        let operation = Operation::Reserve(options);
        let (mut decision, mut acquired) = edge.wait(request, operation).await;
        for _ in 0..if options.partial {
            PARTIAL_TRIES_MAX
        } else {
            0
        } {
            let (Some(principal), Reason::QuotaExceeded) =
                (decision.principal.clone(), decision.reason())
            else {
                break;
            };
            edge.lease_remainder(&principal, &decision.charge).await;
            let Some(costs) = what_fits(&principal, &decision) else {
                break;
            };
            let mut smaller = *request;
            (smaller.cost, smaller.costs) = (None, &costs);
            (decision, acquired) = edge.wait(&smaller, operation).await;
        }
        self.concluded(&decision);
        match acquired {
            Acquired::Reservation(id) => (decision, Some(id)),
            _ => (decision, None),
        }
    }
}

/// The costs of a refused reservation, lowered to what its quotas hold at this edge. Returns `None`
/// if one of them has nothing left.
pub(super) fn what_fits<'p>(
    principal: &'p CachedPrincipal,
    refused: &Decision,
) -> Option<Vec<(&'p str, Units)>> {
    let (plan, wanted) = (principal.limits.plan(), &refused.charge);
    let enforced = wanted.without(plan.shadow);
    let has_other_costs = wanted.costs().any(|(meter, cost)| meter != 0 && cost > 0);
    let fitting = wanted.costs().map(|(meter, cost)| {
        let quotas = principal.limits.charged_quotas(&enforced);
        let free = quotas.filter(|(at, ..)| plan.limits[*at].meter == meter);
        let fits = free.fold(cost, |fits, (_, cell, _)| fits.min(cell.quota().free()));
        let may_shrink = fits > 0 && (meter != 0 || !has_other_costs);
        (fits == cost || may_shrink).then(|| (plan.tariff.meters()[meter].as_str(), fits))
    });
    fitting.collect()
}
