//! What the catalog says about usage beyond a quota: the overage that an account allows, and the
//! quota that a license's prepaid credits extend.

use super::{Catalog, limit_of};
use crate::base::ids::Units;
use crate::base::tagged::is_default;
use crate::base::time::LedgerTime;
use crate::model::account::{AccountId, AccountParts, Environment, Name, Per, Subject};
use crate::model::calendar::Calendar;
use crate::model::catalog::{Allowance, Key, License, LicenseStatus, Limit, Overage, Plan};
use crate::model::terms::AfterCrash;
use crate::model::window::Window;
use crate::planted::planted;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The moment at which the lengths of windows are compared: 2026-01-15. A fixed one keeps the
/// choice of a credited quota the same in every month.
const LENGTHS_COMPARED_AT: LedgerTime = LedgerTime(1_768_435_200_000);

/// The terms of one quota account. They are stored in the tagged encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuotaTerms {
    /// The units that the plan includes in this window.
    pub included: Units,
    /// What happens after those units and any credits.
    pub overage: Overage,
    /// How many units are admitted as overage. It is 0 for [`Overage::Reject`].
    #[serde(default, skip_serializing_if = "is_default")]
    pub cap: Units,
    /// True if the quota only counts what it would refuse.
    #[serde(default, skip_serializing_if = "is_default")]
    pub shadow: bool,
}

/// The number of credit records of each customer, by license and meter. The ledger keeps this in
/// step with its credits, so it is not stored.
#[derive(Clone, Debug, Default)]
pub(super) struct CreditedMeters(BTreeMap<Name, BTreeMap<(Name, Name), usize>>);

impl Catalog {
    /// The terms of a quota account. Returns `None` in the same cases as [`Self::limit`].
    ///
    /// If several licenses share the account, the overage is that of the largest quota.
    #[must_use]
    pub fn quota_terms(&self, account: &AccountId) -> Option<QuotaTerms> {
        let included = self.limit(account)?;
        let parts = account.parts();
        let in_plan = |plan: &Plan, allowance: &dyn Fn(&Limit) -> Allowance| {
            let limit = limit_of(plan, &parts)?;
            let quota = allowance(limit).quota()?;
            let terms = self.plan_terms(plan).limits.get(&limit.name);
            let is_enforced = !terms.is_some_and(|terms| terms.shadow);
            let cap = terms.and_then(|terms| terms.overage_cap).unwrap_or(0);
            Some((quota.units, is_enforced, cap, quota.overage))
        };
        let of_license = |id: &str| {
            let plan = self.plan_in_force(self.licenses.get(id)?)?;
            in_plan(plan, &|limit| limit.allowance)
        };
        let found = match parts.subject {
            _ if self.limiter_allowance(&parts).is_some() => {
                Some((included, true, 0, Overage::Reject))
            }
            Subject::Customer => {
                let standings = self.index.active_plans(parts.customer);
                let quotas = standings.filter_map(|standing| {
                    let plan = self.plan_of(&standing.plan, standing.version)?;
                    in_plan(plan, &|limit| standing.allowance(limit))
                });
                quotas.max()
            }
            Subject::Key(id) => of_license(self.key_owner(id)?.license.id.as_str()),
            _ => of_license(parts.license?),
        };
        let (_, is_enforced, mut cap, overage) = found?;
        planted!(overage_cap_ignored, {
            cap = cap.saturating_mul(2);
        });
        Some(QuotaTerms {
            included,
            overage,
            cap,
            shadow: !is_enforced,
        })
    }

    /// True if a license that can count in this account is `trialing`.
    pub(crate) fn is_in_trial(&self, account: &AccountId) -> bool {
        let parts = account.parts();
        let is_trial = |license: &License| {
            license.status == LicenseStatus::Trialing
                && (self.plan_in_force(license))
                    .is_some_and(|plan| limit_of(plan, &parts).is_some())
        };
        match parts.subject {
            Subject::Customer => (self.customers.get(parts.customer))
                .is_some_and(|customer| self.licenses_of(&customer.id).any(is_trial)),
            Subject::Key(id) => self.key_owner(id).is_some_and(|it| is_trial(it.license)),
            _ => self.license_of(&parts).is_some_and(is_trial),
        }
    }

    /// True if the limit of a quota or rate account says `after_crash = "refund"`. If several
    /// licenses share the account, all of their plans must say so.
    #[must_use]
    pub fn refunds(&self, account: &AccountId) -> bool {
        let parts = account.parts();
        let in_plan = |plan: &Plan| {
            let limit = limit_of(plan, &parts)?;
            let terms = self.plan_terms(plan).limits.get(&limit.name);
            Some(terms.is_some_and(|terms| terms.after_crash == AfterCrash::Refund))
        };
        let of_license = |id: &str| in_plan(self.plan_in_force(self.licenses.get(id)?)?);
        let refunds = match parts.subject {
            _ if self.limiter_allowance(&parts).is_some() => Some(true),
            Subject::Customer => {
                let standings = self.index.active_plans(parts.customer);
                let plans = standings.filter_map(|it| self.plan_of(&it.plan, it.version));
                plans.filter_map(in_plan).min()
            }
            Subject::Key(id) => {
                let owner = self.key_owner(id);
                owner.and_then(|owner| of_license(owner.license.id.as_str()))
            }
            _ => parts.license.and_then(of_license),
        };
        refunds == Some(true)
    }

    /// The quota of a license's plan that its credits on a meter extend.
    ///
    /// It counts per customer or per license, and is no shadow limit. Among several, one that names
    /// no routes comes first, then the one with the longest window, then the first in the plan.
    #[must_use]
    pub fn credited_quota(&self, license: &License, meter: &Name) -> Option<&Limit> {
        let plan = self.plan_of(&license.plan, license.version)?;
        let terms = |limit: &Limit| self.plan_terms(plan).limits.get(&limit.name);
        let candidates = plan.limits.iter().filter(|limit| {
            limit.meter == *meter
                && limit.allowance.quota().is_some()
                && matches!(limit.per, Per::Customer | Per::License)
                && !terms(limit).is_some_and(|terms| terms.shadow)
        });
        let rank = |limit: &Limit| {
            let is_general = terms(limit).is_none_or(|terms| terms.routes.is_empty());
            (is_general, length_ms(limit.allowance.window()))
        };
        candidates.reduce(|best, next| if rank(next) > rank(best) { next } else { best })
    }

    /// True if a license's credits on a meter extend this account of the same customer.
    pub(crate) fn is_extended_by(
        &self,
        account: &AccountParts<'_>,
        license: &Name,
        meter: &Name,
    ) -> bool {
        let is_own = account.license.is_none_or(|own| own == license.as_str());
        let quota = || self.credited_quota(self.licenses.get(license)?, meter);
        account.environment == Environment::Live
            && is_own
            && quota().is_some_and(|quota| counts_in(quota, account))
    }

    /// The names of the quotas that credits extend for a key. A quota per customer also
    /// counts the credits of the customer's other licenses.
    pub(super) fn credited_quotas(
        &self,
        key: &Key,
        license: &License,
        plan: &Plan,
    ) -> BTreeSet<Name> {
        let credits = self.credited.0.get(&license.customer);
        let credits = credits
            .filter(|_| key.environment == Environment::Live)
            .into_iter();
        let extended = credits
            .flat_map(BTreeMap::keys)
            .filter_map(|(owner, meter)| {
                let quota = self.credited_quota(self.licenses.get(owner)?, meter)?;
                let is_shared = *owner == license.id || quota.per == Per::Customer;
                let is_same = |limit: &&Limit| {
                    (&limit.name, limit.per) == (&quota.name, quota.per)
                        && limit.allowance.window() == quota.allowance.window()
                };
                plan.limits.iter().find(is_same).filter(|_| is_shared)
            });
        extended.map(|limit| limit.name.clone()).collect()
    }

    /// Notes a new credit record, for [`Self::credited_quotas`].
    pub(crate) fn note_credit(&mut self, customer: &Name, license: &Name, meter: &Name) {
        let meters = self.credited.0.entry(customer.clone()).or_default();
        let count = meters.entry((license.clone(), meter.clone())).or_default();
        *count = count.saturating_add(1);
    }

    /// Notes that a credit record was removed.
    pub(crate) fn forget_credit(&mut self, customer: &Name, license: &Name, meter: &Name) {
        let Some(meters) = self.credited.0.get_mut(customer) else {
            return;
        };
        if let Some(count) = meters.get_mut(&(license.clone(), meter.clone())) {
            *count = count.saturating_sub(1);
        }
        meters.retain(|_, count| *count > 0);
        if meters.is_empty() {
            self.credited.0.remove(customer);
        }
    }
}

/// True if an account has the name, the kind of subject and the kind of window of this limit.
fn counts_in(limit: &Limit, account: &AccountParts<'_>) -> bool {
    limit.name.as_str() == account.limit
        && limit.per == account.subject.per()
        && limit.allowance.window() == account.window.window()
}

fn length_ms(window: Window) -> u64 {
    let span = Calendar::default().span(window, LENGTHS_COMPARED_AT);
    span.map_or(0, |span| span.end.since_ms(span.start))
}
