//! Explains a failed charge: which limit refuses and for how long, or which issuer to ask.

use super::{Attempt, AttemptResult, MissKind, Operation, PrincipalCache, UNAVAILABLE_RETRY_MS};
use crate::api::Reason;
use crate::base::clock;
use crate::cells::quota::{EdgeCell, QuotaRefusal};
use crate::cells::share::ShareCell;
use crate::principal::{CachedPrincipal, Charge, LimitCell, PERMITS, PlanLimit, Shortfall};
use tollgate_core::base::ids::Units;
use tollgate_core::base::time::{LedgerTime, Mono};

impl PrincipalCache {
    /// Turns a shortfall into a refusal, or into a miss if the limit's issuer may have more.
    #[cold]
    pub(super) fn explain(
        &self,
        now: Mono,
        stale_ms: Option<u64>,
        principal: &CachedPrincipal,
        charge: &Charge,
        attempt: Attempt<'_>,
        shortfall: Shortfall,
    ) -> AttemptResult {
        let answer = match shortfall {
            Shortfall::Quota(index) => {
                self.explain_quota_refusal(now, stale_ms, principal, charge, attempt, index)
            }
            Shortfall::Share(index, wait_ms) => {
                self.explain_rate_refusal(stale_ms, principal, charge, attempt, index, wait_ms)
            }
        };
        // A partial reservation tries again with a smaller cost, which its rates may admit.
        let may_shrink =
            matches!(attempt.operation, Operation::Reserve(options) if options.partial);
        match (shortfall, may_shrink) {
            (Shortfall::Quota(_), true) => answer,
            _ => with_longest_wait(answer, principal, charge),
        }
    }

    /// Explains why the cell of the quota at `index` had too little.
    fn explain_quota_refusal(
        &self,
        now: Mono,
        stale_ms: Option<u64>,
        principal: &CachedPrincipal,
        charge: &Charge,
        attempt: Attempt<'_>,
        index: usize,
    ) -> AttemptResult {
        // A peek trusts an estimate that says the quota is spent, unless the limit fails open now.
        let caller = &principal.caller;
        let fails_open = || caller.plan.fail_open.has(index) && self.fails_open_now(caller);
        let trusts_estimate = attempt.operation == Operation::Peek && !fails_open();
        let times = (now, self.ledger_time(now));
        match quota_refusal(times, principal, charge, index, trusts_estimate) {
            Some((index, retry)) => self
                .final_answer(stale_ms, Reason::QuotaExceeded, retry)
                .by(index),
            None => self.miss(stale_ms, MissKind::Quota),
        }
    }

    /// Explains why the share of the rate or concurrency limit at `index` had too little.
    fn explain_rate_refusal(
        &self,
        stale_ms: Option<u64>,
        principal: &CachedPrincipal,
        charge: &Charge,
        attempt: Attempt<'_>,
        index: usize,
        wait_ms: Option<u64>,
    ) -> AttemptResult {
        let LimitCell::Share(cell) = &principal.limits.cells()[index] else {
            return self.miss(stale_ms, MissKind::NotReady);
        };
        let limit = &principal.limits.plan().limits[index];
        let (reason, cost) = match cell.is_of_permits() {
            true => (Reason::ConcurrencyExceeded, PERMITS),
            false => (Reason::RateLimited, charge.cost(limit.meter)),
        };
        let refused = |retry| self.final_answer(stale_ms, reason, retry).by(index);
        if limit.exceeds_burst(cost) {
            return refused(None);
        }
        // A request counts as demand once, on the limit that refuses it or whose issuer it asks.
        let is_peek = attempt.operation == Operation::Peek;
        let note_demand = |(index, cell, cost): Lack<'_>| {
            if !is_peek && !attempt.demanded.has(index) {
                cell.note_lack(cost);
            }
        };
        let (now, mut first) = (clock::now(), (index, cell, cost));
        if let Some(retry) = cell.refused_for_ms(now, cost) {
            note_demand(first);
            return refused(Some(sooner(retry, wait_ms)));
        }
        if let Some(slowest @ (index, rate, cost)) = slowest_rate(principal, now, charge) {
            if let Some(retry) = rate.refused_for_ms(now, cost) {
                note_demand(slowest);
                let retry = Some(sooner(retry, rate.comes_in_ms(cost)));
                return self
                    .final_answer(stale_ms, Reason::RateLimited, retry)
                    .by(index);
            }
            if !cell.is_of_permits() {
                first = slowest;
            }
        }
        note_demand(first);
        let answer = match wait_ms {
            Some(_) => refused(wait_ms),
            None => self.miss(stale_ms, MissKind::Share(index)),
        };
        let miss = (!is_peek).then_some(MissKind::Share(first.0));
        AttemptResult { miss, ..answer }
    }
}

/// A share that has too little: the index of its limit, its cell, and the cost.
type Lack<'a> = (usize, &'a ShareCell, Units);

/// If an issuer has refused the quota at `index` or another one that has too little, returns the quota
/// that stays exhausted the longest and when to retry. Returns `None` if the issuers should be asked.
fn quota_refusal(
    (now, time): (Mono, LedgerTime),
    principal: &CachedPrincipal,
    charge: &Charge,
    index: usize,
    trusts_estimate: bool,
) -> Option<(usize, Option<u64>)> {
    let plan = principal.limits.plan();
    let (mut is_refused, mut longest) = (false, None);
    for (at, cell, cost) in principal.limits.charged_quotas(charge) {
        let limit = &plan.limits[at];
        // A request that is refused anyway need not ask the issuers of its other quotas.
        let may_estimate = match at == index {
            true => trusts_estimate,
            false => !plan.shadow.has(index) && !plan.shadow.has(at),
        };
        let estimated = || {
            let is_spent = may_estimate && is_spent(limit, cell, cost);
            is_spent.then_some(QuotaRefusal::Now {
                retry_after_ms: UNAVAILABLE_RETRY_MS,
            })
        };
        let by_issuer = cell.refused(now, cost);
        let Some(refused) = by_issuer.or_else(estimated) else {
            continue;
        };
        let retry = match (refused, cell.ends_at()) {
            // No window is large enough.
            _ if cost > limit.ceiling() => None,
            // Reservations and other edges may return units, and other accounts may return credits.
            (QuotaRefusal::Now { retry_after_ms }, _)
                if limit.is_credited || !is_spent(limit, cell, cost) =>
            {
                Some(retry_after_ms)
            }
            (_, LedgerTime::NEVER) => None,
            // The next window brings new units.
            (_, ends_at) => Some(ends_at.since_ms(time)),
        };
        // The driver does not let a request wait for one quota while the issuer of another refuses it.
        let is_lacking =
            cell.quota().free() < cost && (!plan.shadow.has(at) || plan.shadow.has(index));
        is_refused |= at == index || (by_issuer.is_some() && is_lacking);
        // On a tie, the quota that refused the charge wins, and otherwise the first in the plan.
        let rank = (retry.unwrap_or(u64::MAX), at == index);
        if longest.is_none_or(|(best, _)| rank > best) {
            longest = Some((rank, (at, retry)));
        }
    }
    longest.filter(|_| is_refused).map(|(_, refusal)| refusal)
}

/// True if the usage so far leaves less than `cost` of a quota, whatever is returned to it.
fn is_spent(limit: &PlanLimit, cell: &EdgeCell, cost: Units) -> bool {
    cell.quota().free() < cost && limit.admissible(cell) < cost
}

/// Names another rate in a refusal if that one would refuse the request for longer. Quotas are
/// charged before rates, so no quota refuses a request that got as far as a rate.
fn with_longest_wait(
    mut answer: AttemptResult,
    principal: &CachedPrincipal,
    charge: &Charge,
) -> AttemptResult {
    let (limits, plan) = (&principal.limits, principal.limits.plan());
    let refused_by = answer.outcome.refused_by.map(usize::from);
    let Some(first) = refused_by.filter(|at| !plan.shadow.has(*at)) else {
        return answer;
    };
    let others = limits.rates_among(charge.limits.without(plan.shadow));
    for (at, pace, cell) in others.filter(|(at, ..)| *at != first) {
        let cost = limits.cost_on(at, charge);
        let retry = match cost > pace.burst {
            true => None,
            false => Some(rate_wait_ms(cell, cost).unwrap_or(0)),
        };
        if retry.unwrap_or(u64::MAX) > answer.outcome.retry_after_ms.unwrap_or(u64::MAX) {
            (answer.outcome.reason, answer.outcome.retry_after_ms) = (Reason::RateLimited, retry);
            answer = answer.by(at);
        }
    }
    answer
}

/// The ms until a rate admits `cost`, by its issuer's refusal or else by the estimate. Returns
/// `None` if it probably does so now.
fn rate_wait_ms(cell: &ShareCell, cost: Units) -> Option<u64> {
    if cell.level() >= cost {
        return None;
    }
    match cell.refused_for_ms(clock::now(), cost) {
        Some(retry) => Some(sooner(retry, cell.comes_in_ms(cost))),
        None => cell.expected_wait_ms(cost),
    }
}

/// The ms until there is enough for a request, from the issuer or from the local share.
fn sooner(issuer_ms: u64, share_ms: Option<u64>) -> u64 {
    share_ms.map_or(issuer_ms, |share_ms| share_ms.min(issuer_ms))
}

/// The charged rate that stays empty the longest, by its issuer's last answer or by the estimate.
///
/// Its issuer is asked first, because units granted by another rate would expire in the meantime.
fn slowest_rate<'a>(
    principal: &'a CachedPrincipal,
    now: Mono,
    charge: &Charge,
) -> Option<Lack<'a>> {
    let rates = principal.limits.rates_among(charge.limits);
    let short = rates.filter_map(|(index, _, cell)| {
        let cost = principal.limits.cost_on(index, charge);
        if cell.level() >= cost {
            return None;
        }
        let is_refused = cell.refused_for_ms(now, cost).is_some();
        let expected = now.plus_ms(cell.expected_wait_ms(cost).unwrap_or(0));
        let comes_at = cell.issuer_has_at(cost).max(expected);
        (is_refused || comes_at > now).then_some(((is_refused, comes_at), (index, cell, cost)))
    });
    short.max_by_key(|(rank, _)| *rank).map(|(_, lack)| lack)
}
