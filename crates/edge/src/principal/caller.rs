//! [`Caller`]: who presents a credential, and which account each limit of its plan counts in.

use super::plan::{CompiledPlan, PlanLimit, UsageKind};
use std::collections::BTreeMap;
use std::sync::Arc;
use tollgate_core::base::ids::{Revision, Slot, Units};
use tollgate_core::base::time::LedgerTime;
use tollgate_core::model::account::{AccountId, Environment, Name};
use tollgate_core::model::calendar::Calendar;
use tollgate_core::model::principal::{Principal as PrincipalInfo, PrincipalLimit};
use tollgate_core::model::subject::Named;
use tollgate_core::protocol::command::{SpentLine, UsageLine};
use tollgate_core::protocol::inquiry::CallerIds;
use tollgate_core::protocol::report_date::UsageItem;

/// Accounts, each with the units that a check needs from it.
pub(crate) type Wants = Vec<(AccountId, Units)>;

/// Some units of one caller on one meter.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Usage {
    pub(crate) kind: UsageKind,
    pub(crate) units: Units,
    /// The units that no lease covered, by the index of the quota.
    pub(crate) unleased: BTreeMap<usize, Units>,
}

/// A node's record of a caller, with the plan replaced by a reference to the shared copy.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Caller {
    pub(crate) environment: Environment,
    pub(crate) customer: Name,
    pub(crate) license: Name,
    pub(crate) key: Name,
    /// When the presented secret expires.
    pub(crate) valid_until: Option<LedgerTime>,
    pub(crate) plan: Arc<CompiledPlan>,
    /// A revision of the catalog that has these terms. Its usage is billed by that revision.
    pub(crate) revision: Revision,
    /// One for each limit, in the order of the plan.
    pub(crate) accounts: Box<[LimitAccount]>,
}

/// The account that one limit counts in during the current window.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct LimitAccount {
    pub(crate) id: AccountId,
    /// When the window ends.
    pub(crate) ends_at: LedgerTime,
    calendar: Option<Calendar>,
}

impl Caller {
    pub(crate) fn ids(&self) -> CallerIds {
        CallerIds {
            customer: self.customer.clone(),
            license: self.license.clone(),
            key: self.key.clone(),
            environment: self.environment,
        }
    }

    pub(super) fn new(
        info: &PrincipalInfo,
        plan: Arc<CompiledPlan>,
        revision: Revision,
    ) -> Arc<Self> {
        let account = |limit: &PrincipalLimit| LimitAccount {
            id: limit.account.clone(),
            ends_at: limit.ends_at(),
            calendar: limit.calendar.clone(),
        };
        Arc::new(Self {
            environment: info.environment,
            customer: info.customer.clone(),
            license: info.license.clone(),
            key: info.key.clone(),
            valid_until: info.valid_until,
            plan,
            revision,
            accounts: info.limits.iter().map(account).collect(),
        })
    }

    /// Rebuilds the node's record, on which the core defines the rules for windows and subjects.
    pub(crate) fn info(&self) -> PrincipalInfo {
        let limits = self.limits().map(|(limit, account)| PrincipalLimit {
            name: limit.name.clone(),
            meter: self.plan.tariff.meters()[limit.meter].clone(),
            account: account.id.clone(),
            allowance: limit.allowance,
            on_unavailable: limit.on_unavailable,
            calendar: account.calendar.clone(),
        });
        PrincipalInfo {
            environment: self.environment,
            customer: self.customer.clone(),
            license: self.license.clone(),
            key: self.key.clone(),
            plan: (self.plan.id.clone(), self.plan.version),
            limits: limits.collect(),
            valid_until: self.valid_until,
        }
    }

    /// The same caller with the accounts of the windows that contain `time`.
    pub(crate) fn at(&self, time: LedgerTime) -> Arc<Self> {
        Self::new(&self.info().at(time), self.plan.clone(), self.revision)
    }

    /// The same caller with the accounts of one user or address.
    pub(crate) fn for_subject(&self, named: &Named) -> Arc<Self> {
        Self::new(&self.info().naming(named), self.plan.clone(), self.revision)
    }

    /// When the earliest window ends or the secret expires.
    pub(crate) fn ends_at(&self) -> LedgerTime {
        let ends = self.accounts.iter().map(|account| account.ends_at);
        ends.chain(self.valid_until)
            .min()
            .unwrap_or(LedgerTime::NEVER)
    }

    pub(crate) fn limits(&self) -> impl Iterator<Item = (&PlanLimit, &LimitAccount)> {
        self.plan.limits.iter().zip(&self.accounts)
    }

    /// The accounts of [`CompiledPlan::prefetched`], each with this cost.
    pub(crate) fn prefetched(&self, cost: Units) -> Wants {
        let limits = self.plan.prefetched().indexes();
        limits
            .map(|at| (self.accounts[at].id.clone(), cost))
            .collect()
    }

    /// The usage of this caller as it is reported. `time` is an estimate of when it was admitted, and
    /// is moved into the caller's windows.
    pub(crate) fn item(&self, usage: &Usage, time: LedgerTime) -> UsageItem {
        let ((meter, quotas), units) = (usage.kind, usage.units);
        let spent = quotas.indexes().map(|at| {
            let unleased = usage.unleased.get(&at).copied().unwrap_or(0);
            let (account, leased) = (self.accounts[at].id.clone(), units.saturating_sub(unleased));
            SpentLine {
                account,
                leased,
                unleased,
            }
        });
        let starts = self
            .plan
            .quotas
            .indexes()
            .map(|at| self.accounts[at].id.parts().window.start());
        let last = LedgerTime(self.ends_at().0.saturating_sub(1));
        UsageItem {
            usage: UsageLine {
                environment: self.environment,
                license: self.license.clone(),
                key: self.key.clone(),
                meter: self.plan.tariff.meters()[meter].clone(),
                units,
            },
            spent: spent.collect(),
            admitted: starts.fold(time.min(last), LedgerTime::max),
            revision: self.revision,
        }
    }

    pub(crate) fn slot(&self) -> Slot {
        Slot::of(self.customer.as_str())
    }
}
