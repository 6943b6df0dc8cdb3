//! What statements need to know from the catalog: the meter and license that a quota account
//! counts for.

use super::history::AsOf;
use super::{Catalog, limit_of};
use crate::base::time::LedgerTime;
use crate::model::account::{AccountId, Name, Per, Subject};
use crate::model::catalog::{Allowance, License, Limit, Overage, Plan};
use crate::model::window::Window;
use std::collections::BTreeSet;

impl Catalog {
    /// The limit that an account counts for, and the license that owns the account. An account of
    /// the whole customer has no license. Former plans count too, because reports can be late.
    pub(crate) fn limit_of_account(&self, account: &AccountId) -> Option<(&Limit, Option<&Name>)> {
        let parts = account.parts();
        let in_any_version = |plan: &Name| {
            let versions = self
                .plans
                .range((plan.clone(), 0)..=(plan.clone(), u32::MAX));
            versions.rev().find_map(|(_, plan)| limit_of(plan, &parts))
        };
        let license = match parts.subject {
            Subject::Customer => {
                let in_force = self
                    .index
                    .active_plans(parts.customer)
                    .find_map(|standing| {
                        limit_of(self.plan_of(&standing.plan, standing.version)?, &parts)
                    });
                let former = || self.index.plans_of(parts.customer).find_map(in_any_version);
                return Some((in_force.or_else(former)?, None));
            }
            Subject::Key(id) => self.key_owner(id)?.license,
            _ => self.license_of(&parts)?,
        };
        let plan = self.plan_of(&license.plan, license.version);
        let former = license.former_plans.iter().rev().map(|it| &it.plan.0);
        let mut plans = std::iter::once(&license.plan).chain(former);
        let limit = plan.and_then(|plan| limit_of(plan, &parts));
        let limit = limit.or_else(|| plans.find_map(in_any_version))?;
        Some((limit, Some(&license.id)))
    }

    /// True if a plan that the license has or had counts in this quota of the whole customer.
    pub(crate) fn shares_quota(&self, license: &License, limit: &Name, window: Window) -> bool {
        (self.index).license_had(license, (limit.as_str(), Per::Customer, window))
    }

    /// True if a meter is declared, or if a plan that the license has or had counts on it.
    pub(crate) fn bills_meter(&self, license: &Name, meter: &Name) -> bool {
        let license = self.license(license.as_str());
        self.has_meter(meter.as_str())
            || license.is_some_and(|license| self.index.license_counted(license, meter))
    }

    /// The versions of a plan that have a limit of this name.
    pub(crate) fn versions_with_limit(&self, plan: &Name, limit: &Name) -> BTreeSet<u32> {
        (self
            .plans
            .range((plan.clone(), 0)..=(plan.clone(), u32::MAX)))
        .filter(|(_, plan)| plan.limits.iter().any(|it| it.name == *limit))
        .map(|(_, plan)| plan.version)
        .collect()
    }

    /// True if the plan that a license had at `time` bills the units of a meter beyond a quota.
    #[must_use]
    pub fn bills_overage(&self, license: &Name, meter: &Name, time: LedgerTime) -> bool {
        let state = self.subscription(license, AsOf::time(time.max(self.created_at(license))));
        let plan = state.and_then(|it| self.plan(&it.plan, it.version));
        plan.is_some_and(|plan| self.meters_with_billed_overage(plan).any(|it| it == meter))
    }

    /// The meters on which a plan bills the units beyond a quota.
    pub fn meters_with_billed_overage<'a>(
        &'a self,
        plan: &'a Plan,
    ) -> impl Iterator<Item = &'a Name> {
        let terms = &self.plan_terms(plan).limits;
        let billing = plan.limits.iter().filter(move |limit| {
            matches!(limit.allowance, Allowance::Quota(it) if it.overage == Overage::Bill)
                && !terms.get(&limit.name).is_some_and(|it| it.shadow)
        });
        billing.map(|limit| &limit.meter)
    }

    /// The routes to which a limit of a plan is restricted, or `None` if it applies to all.
    pub(crate) fn routes_of_limit(&self, plan: &Name, limit: &Name) -> Option<&BTreeSet<Name>> {
        let (version, _) = self.last_with_limit(plan, limit)?;
        let terms = self.plan_terms(self.plan(plan, version)?);
        Some(&terms.limits.get(limit)?.routes).filter(|routes| !routes.is_empty())
    }
}
