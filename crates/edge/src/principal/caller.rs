//! [`Caller`]: who presents a credential, and which account each limit of its plan counts in.

use super::plan::{CompiledPlan, PlanLimit};
use std::sync::Arc;
use tollgate_core::base::ids::{Slot, Units};
use tollgate_core::base::time::LedgerTime;
use tollgate_core::model::account::{AccountId, Environment, Name};
use tollgate_core::model::calendar::Calendar;
use tollgate_core::model::principal::{Principal as PrincipalInfo, PrincipalLimit};
use tollgate_core::model::subject::Named;

/// Accounts, each with the units that a check needs from it.
pub(crate) type Wants = Vec<(AccountId, Units)>;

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
    pub(super) fn new(info: &PrincipalInfo, plan: Arc<CompiledPlan>) -> Arc<Self> {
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
        Self::new(&self.info().at(time), self.plan.clone())
    }

    /// The same caller with the accounts of one user or address.
    pub(crate) fn for_subject(&self, named: &Named) -> Arc<Self> {
        Self::new(&self.info().naming(named), self.plan.clone())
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

    pub(crate) fn slot(&self) -> Slot {
        Slot::of(self.customer.as_str())
    }
}
