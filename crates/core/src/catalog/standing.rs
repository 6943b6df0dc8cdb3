//! What a license grants at present, given its status, its expiry and its overrides.
//!
//! The ledger's limits must not depend on the time at which they are looked up, because issuers and
//! edges learn of new limits only when the catalog's revision moves. Each license therefore records
//! which of its ends have [taken effect](LicenseRecord::ended_through), and a `Tick` advances that.

use crate::base::tagged::is_default;
use crate::base::time::LedgerTime;
use crate::model::account::Name;
use crate::model::catalog::{Allowance, License, LicenseStatus, Limit, Quota};
use crate::model::schedule::Schedule;
use crate::model::terms::{Amount, Ending, LicenseTerms, Override, PAST_DUE_GRACE_MS};
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;
use std::collections::BTreeMap;

/// The stored terms of a license, with what the ledger adds to them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LicenseRecord {
    /// The terms as they were stated.
    #[serde(skip_serializing_if = "is_default")]
    pub terms: LicenseTerms,
    /// When the license became `past_due`. It is set exactly while the license has that status.
    #[serde(skip_serializing_if = "is_default")]
    pub past_due_since: Option<LedgerTime>,
    /// The latest end of the license or of an override that has taken effect.
    #[serde(skip_serializing_if = "is_default")]
    pub ended_through: Option<LedgerTime>,
    /// When the license was suspended or cancelled, while it has one of those statuses. It is recorded
    /// from cluster version 4 on.
    #[serde(skip_serializing_if = "is_default")]
    pub stopped_at: Option<LedgerTime>,
    /// The change that waits for its time. It is boxed because few licenses have one.
    #[serde(skip_serializing_if = "is_default")]
    pub scheduled: Option<Box<Schedule>>,
    /// The overrides that its last change of plan has ended, so that a file which still states them does
    /// not bring them back. It needs cluster version 5.
    #[serde(skip_serializing_if = "is_default")]
    pub outgrown: BTreeMap<Name, Override>,
}

/// True for a status that allows no use.
pub(crate) fn is_stopped(status: LicenseStatus) -> bool {
    match status {
        LicenseStatus::Active | LicenseStatus::Trialing | LicenseStatus::PastDue => false,
        LicenseStatus::Suspended | LicenseStatus::Cancelled => true,
    }
}

impl LicenseRecord {
    /// When the grace period of a `past_due` license ends.
    #[must_use]
    pub fn grace_ends(&self) -> Option<LedgerTime> {
        let grace_ms = self.terms.past_due_grace_ms.unwrap_or(PAST_DUE_GRACE_MS);
        self.past_due_since.map(|since| since.plus_ms(grace_ms))
    }

    /// When the license stops working, and why.
    pub(super) fn end(&self) -> Option<(LedgerTime, Ending)> {
        let expiry = self.terms.expires.map(|at| (at, Ending::LicenseExpired));
        let grace = self.grace_ends().map(|at| (at, Ending::PastDue));
        expiry.into_iter().chain(grace).min_by_key(|(at, _)| *at)
    }

    fn ends(&self) -> impl Iterator<Item = LedgerTime> {
        let of_overrides = self.terms.overrides.values().filter_map(|it| it.until);
        of_overrides.chain(self.end().map(|(at, _)| at))
    }

    fn has_ended(&self, end: Option<LedgerTime>) -> bool {
        end.is_some() && end <= self.ended_through
    }

    /// The earliest end that has not taken effect.
    pub(super) fn next_end(&self) -> Option<LedgerTime> {
        self.ends().filter(|at| !self.has_ended(Some(*at))).min()
    }

    /// The same record after every end up to `now` has taken effect.
    pub(crate) fn at(mut self, now: LedgerTime) -> Self {
        self.ended_through = self.ends().filter(|at| *at <= now).max();
        self
    }

    /// True if a license with this record allows use.
    pub(super) fn allows_use(&self, license: &License) -> bool {
        !is_stopped(license.status) && !self.has_ended(self.end().map(|(at, _)| at))
    }

    /// The amount that overrides a limit at present.
    fn amount(&self, limit: &Name) -> Option<Amount> {
        let found = self.terms.overrides.get(limit)?;
        (!self.has_ended(found.until)).then_some(found.amount)
    }

    /// The overrides that end if the license moves from a plan with the limits `old` to one with `new`.
    /// They gave more than the old plan, and give less than the new one.
    pub(crate) fn outgrown_by(&self, old: &[Limit], new: &[Limit]) -> BTreeMap<Name, Override> {
        let mut overrides = self.terms.overrides.clone();
        overrides.retain(|name, it| {
            let order = |limits: &[Limit]| {
                let limit = limits.iter().find(|limit| limit.name == *name)?;
                it.amount.compare(limit.allowance)
            };
            (order(old), order(new)) == (Some(Ordering::Greater), Some(Ordering::Less))
        });
        overrides
    }

    /// What a limit of the plan allows under this license.
    pub(super) fn allowance(&self, limit: &Limit) -> Allowance {
        overridden(limit.allowance, self.amount(&limit.name))
    }
}

/// A plan and the overrides in force. Licenses with the same standing grant the same limits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct EffectivePlan {
    pub(super) plan: Name,
    pub(super) version: Option<u32>,
    overrides: BTreeMap<Name, Amount>,
}

impl EffectivePlan {
    /// The standing of a license, or `None` if it does not allow use.
    pub(super) fn of(license: &License, record: &LicenseRecord) -> Option<Self> {
        let names = record.terms.overrides.keys();
        let overrides = names.filter_map(|name| Some((name.clone(), record.amount(name)?)));
        record.allows_use(license).then(|| Self {
            plan: license.plan.clone(),
            version: license.version,
            overrides: overrides.collect(),
        })
    }

    /// What a limit of the plan allows under this standing.
    pub(super) fn allowance(&self, limit: &Limit) -> Allowance {
        overridden(limit.allowance, self.overrides.get(&limit.name).copied())
    }
}

/// An override of another kind than the limit is ignored.
fn overridden(allowance: Allowance, amount: Option<Amount>) -> Allowance {
    match (allowance, amount) {
        (Allowance::Quota(quota), Some(Amount::Quota(units))) => {
            Allowance::Quota(Quota { units, ..quota })
        }
        (Allowance::Rate(_), Some(Amount::Rate(pace))) => Allowance::Rate(pace),
        (Allowance::Permits(_), Some(Amount::Permits(permits))) => Allowance::Permits(permits),
        _ => allowance,
    }
}
