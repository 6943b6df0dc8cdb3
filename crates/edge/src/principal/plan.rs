//! [`CompiledPlan`]: one version of a plan, stored once and shared by all callers that have it.
//!
//! Nodes send a complete copy of the plan with every caller. [`Plans`] extracts the part that is
//! the same for all of them. The rest stays in the [`Caller`].

use super::Caller;
use super::subject::SubjectKeys;
use crate::cells::quota::EdgeCell;
use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use tollgate_core::base::ids::{Revision, Units};
use tollgate_core::model::account::Name;
use tollgate_core::model::catalog::{Allowance, OnUnavailable};
use tollgate_core::model::principal::{Principal as PrincipalInfo, PrincipalLimit};
use tollgate_core::model::tariff::{LimitMask, Tariff};
use tollgate_core::model::terms::{CallerTerms, LimitTerms, PLAN_LIMITS_MAX, Seats};

/// The part of a limit that is the same for every caller.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct PlanLimit {
    pub(crate) name: Name,
    /// An index into [`Tariff::meters`].
    pub(crate) meter: usize,
    pub(crate) allowance: Allowance,
    pub(crate) on_unavailable: OnUnavailable,
    /// The units that a quota admits beyond what it includes.
    pub(crate) overage_cap: Units,
    /// True if prepaid credits extend this quota by an amount that only its issuer knows.
    pub(crate) is_credited: bool,
}

impl PlanLimit {
    /// The units that a quota includes, or 0 for another kind of limit.
    pub(crate) fn quota_units(&self) -> Units {
        self.allowance.quota().map_or(0, |quota| quota.units)
    }

    /// An upper bound of what one window of a quota can admit.
    pub(crate) fn ceiling(&self) -> Units {
        match self.is_credited {
            true => Units::MAX,
            false => self.quota_units().saturating_add(self.overage_cap),
        }
    }

    /// An estimate of what a quota still admits across all edges, with credits and overage.
    pub(crate) fn admissible(&self, cell: &EdgeCell) -> Units {
        cell.remaining(match cell.has_estimate() {
            true => self.ceiling(),
            false => self.quota_units().saturating_add(self.overage_cap),
        })
    }

    /// Like [`PlanLimit::admissible`], less what this edge's reservations hold.
    pub(crate) fn unreserved(&self, cell: &EdgeCell) -> Units {
        self.admissible(cell).saturating_sub(cell.reserved())
    }

    /// True if this is a rate whose burst is smaller than `cost`, so that waiting cannot help.
    pub(crate) fn exceeds_burst(&self, cost: Units) -> bool {
        matches!(self.allowance, Allowance::Rate(pace) if cost > pace.burst)
    }
}

/// The index of a meter, and the quotas that some of its units counted in.
pub(crate) type UsageKind = (usize, LimitMask);

/// One version of a plan, in the form that checks use. A license's overrides and a key's
/// restrictions make a separate copy.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct CompiledPlan {
    pub(crate) id: Name,
    pub(crate) version: u32,
    pub(crate) limits: Box<[PlanLimit]>,
    pub(crate) tariff: Tariff,
    pub(crate) quotas: LimitMask,
    pub(crate) rates: LimitMask,
    /// What each usage cell of a caller counts. The first ones are those of requests without a route, in
    /// the order of the meters. Further ones exist only if quotas name routes.
    pub(crate) usages: Box<[UsageKind]>,
    /// The concurrency limits.
    pub(crate) permits: LimitMask,
    /// The limits per user, address or attribute, and those of the plain rate limiter.
    pub(crate) per_subject: LimitMask,
    /// The limits that refuse nothing.
    pub(crate) shadow: LimitMask,
    /// The quotas that admit overage.
    pub(crate) overage: LimitMask,
    /// Each quota whose overage is throttled, with the rate that does it.
    pub(crate) throttles: Box<[(usize, usize)]>,
    /// The limits whose `on_unavailable` is not `deny`.
    pub(crate) fail_open: LimitMask,
    /// The limits that need no units during an outage.
    pub(crate) waived_offline: LimitMask,
    pub(crate) subject_keys: SubjectKeys,
    pub(crate) seats: Option<Seats>,
}

impl CompiledPlan {
    pub(crate) fn of(info: &PrincipalInfo, terms: &Arc<CallerTerms>) -> Self {
        let stated = &info.limits[..info.limits.len().min(PLAN_LIMITS_MAX)];
        let named = stated.iter().map(|limit| (&limit.name, &limit.meter));
        let tariff = Tariff::new(named, terms.clone());
        let none = LimitTerms::default();
        let terms_of = |name: &Name| terms.plan.limits.get(name).unwrap_or(&none);
        let compile = |limit: &PrincipalLimit| PlanLimit {
            name: limit.name.clone(),
            meter: tariff.meter(limit.meter.as_str()).unwrap_or_default(),
            allowance: limit.allowance,
            on_unavailable: limit.on_unavailable,
            overage_cap: terms_of(&limit.name).overage_cap.unwrap_or(0),
            is_credited: terms.credited.contains(&limit.name),
        };
        let limits: Box<[_]> = stated.iter().map(compile).collect();
        let mask = |is_in: &dyn Fn(&PlanLimit) -> bool| -> LimitMask {
            (0..limits.len()).filter(|at| is_in(&limits[*at])).collect()
        };
        let throttles = limits.iter().enumerate().filter_map(|(rate, limit)| {
            let name = terms_of(&limit.name).throttles.as_ref()?;
            Some((limits.iter().position(|quota| quota.name == *name)?, rate))
        });
        let throttles: Box<[_]> = throttles.collect();
        let mut shadow = mask(&|limit| terms_of(&limit.name).shadow);
        let mut waived = mask(&|limit| limit.on_unavailable == OnUnavailable::Allow);
        for &(quota, rate) in &throttles {
            for mask in [&mut shadow, &mut waived] {
                if mask.has(quota) {
                    mask.add(rate);
                }
            }
        }
        let quotas = mask(&|limit| matches!(limit.allowance, Allowance::Quota(_)));
        let (mut usages, mut routed) = (Vec::new(), BTreeSet::new());
        for meter in 0..tariff.meters().len() {
            let mut kinds = tariff
                .limit_sets(meter)
                .map(|it| (meter, it.intersection(quotas)));
            usages.extend(kinds.next());
            routed.extend(kinds.filter(|kind| usages.last() != Some(kind)));
        }
        Self {
            id: info.plan.0.clone(),
            version: info.plan.1,
            quotas,
            usages: usages.into_iter().chain(routed).collect(),
            rates: mask(&|limit| matches!(limit.allowance, Allowance::Rate(_))),
            permits: mask(&|limit| matches!(limit.allowance, Allowance::Permits(_))),
            per_subject: (0..stated.len())
                .filter(|at| {
                    stated[*at].account.unnamed().is_some() || stated[*at].account.is_of_limiter()
                })
                .collect(),
            overage: mask(&|limit| limit.overage_cap > 0).without(shadow),
            fail_open: mask(&|limit| limit.on_unavailable != OnUnavailable::Deny),
            waived_offline: waived.union(shadow),
            subject_keys: SubjectKeys::of(info, terms),
            seats: terms.plan.seats,
            shadow,
            throttles,
            tariff,
            limits,
        }
    }

    /// True if a subject has quotas or permits of its own. Their cells must outlive a check, so such a
    /// subject cannot be a [`Visitor`](super::subject::Visitor).
    pub(crate) fn has_subject_holdings(&self) -> bool {
        !self.per_subject.without(self.rates).is_empty()
    }

    /// The kind of the usage that a charge has on a meter.
    pub(crate) fn usage_kind(&self, meter: usize, charged: LimitMask) -> UsageKind {
        (
            meter,
            charged
                .intersection(self.quotas)
                .intersection(self.tariff.limits_on(meter)),
        )
    }

    /// The quotas for which units are fetched together with a new caller, before it is known what
    /// its request costs.
    pub(crate) fn prefetched(&self) -> LimitMask {
        let general = self.tariff.general_limits().intersection(self.quotas);
        general.without(self.shadow)
    }

    /// True if checks continue during an outage, which requires a quota or rate that fails open.
    /// Once the cache is stale, all quotas and rates must fail open. Concurrency limits are
    /// ignored, because no permit is taken during an outage. Shadow limits and the rates of
    /// throttled overage have no say either.
    pub(crate) fn continues_offline(&self, is_fresh: bool) -> bool {
        let throttles = self.throttles.iter().map(|(_, rate)| *rate).collect();
        let limits = self.quotas.union(self.rates);
        let limits = limits.without(self.shadow.union(throttles));
        let closed = limits.without(self.fail_open);
        closed != limits && (is_fresh || closed.is_empty())
    }
}

/// The compiled plans that are in use. They are compared by their whole content.
#[derive(Default)]
pub(crate) struct Plans(HashSet<Arc<CompiledPlan>>);

impl Plans {
    #[cfg(test)]
    pub(crate) fn caller(&mut self, info: &PrincipalInfo) -> Arc<Caller> {
        self.caller_with(info, &Arc::default(), Revision::default())
    }

    /// Converts a node's record into a caller that shares its plan with the other callers.
    pub(crate) fn caller_with(
        &mut self,
        info: &PrincipalInfo,
        terms: &Arc<CallerTerms>,
        revision: Revision,
    ) -> Arc<Caller> {
        let compiled = CompiledPlan::of(info, terms);
        let plan = self.0.get(&compiled).cloned().unwrap_or_else(|| {
            let plan = Arc::new(compiled);
            self.0.insert(plan.clone());
            plan
        });
        Caller::new(info, plan, revision)
    }

    /// Drops the plans that no caller has any more.
    pub(crate) fn sweep(&mut self) {
        self.0.retain(|plan| Arc::strong_count(plan) > 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::principal::testing::{OWN, info};

    #[test]
    fn callers_share_one_plan_for_each_version_until_the_last_is_gone() {
        let mut plans = Plans::default();
        let first = info("k1", &[(OWN, "requests")]);
        let mut second = info("k2", &[("live/bolt/-/key=k2/calls/open", "requests")]);
        second.customer = Name::new("bolt").unwrap();
        let callers = [&first, &second].map(|info| plans.caller(info));
        assert!(Arc::ptr_eq(&callers[0].plan, &callers[1].plan));
        assert_eq!(
            (callers[0].info(), callers[1].info()),
            (first, second.clone())
        );
        second.plan.1 += 1;
        let upgraded = plans.caller(&second);
        assert!(!Arc::ptr_eq(&upgraded.plan, &callers[0].plan));
        drop(callers);
        plans.sweep();
        assert_eq!(plans.0, HashSet::from([upgraded.plan.clone()]));
    }
}
