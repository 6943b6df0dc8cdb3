//! Divides the usage of a quota account into included units, credits and overage.
//!
//! Each unit is classified once, when it is settled: it is included while the quota lasts, then it
//! spends a credit, and otherwise it is overage. A later change of the plan or a later credit
//! therefore never changes what was billable. Outstanding units that the quota does not cover hold
//! [credits](super::credits) until they are settled or come back.
//!
//! [`AccountLayer::update_tally`] runs after every change of an account's row, from cluster version 2 on.
//! An account has no [`Tally`] record until it reaches half of its quota or leases beyond it.

use super::{AccountLayer, Row};
use crate::base::ids::Units;
use crate::base::tagged::{Tagged, is_default};
use crate::base::time::LedgerTime;
use crate::catalog::QuotaTerms;
use crate::ledger::tables::events::{EventKind, THRESHOLDS};
use crate::model::account::{AccountId, Per};
use crate::model::catalog::Overage;
use crate::planted::planted;
use crate::protocol::version::CLUSTER_VERSION_2;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The part of an account's usage that its quota did not include, and the events that it has had. It
/// is stored in the tagged encoding, and removed together with the account's row.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Tally {
    /// The terms that were last in force. They classify reports that arrive after the license was
    /// suspended, the key was revoked or the window ended.
    #[serde(skip_serializing_if = "is_default")]
    pub terms: Option<QuotaTerms>,
    /// The units that credits paid for.
    #[serde(skip_serializing_if = "is_default")]
    pub credits: Units,
    /// The credits that are held for outstanding units, by the number of the credit.
    #[serde(skip_serializing_if = "is_default")]
    pub held: BTreeMap<u64, Units>,
    /// The units beyond the quota and the credits, by the overage that was in force. Those under
    /// `reject` were used without a lease, or were leased before the quota was lowered.
    #[serde(skip_serializing_if = "is_default")]
    pub overage: BTreeMap<Overage, Units>,
    /// The units that a shadow limit let through without a lease. They count as nothing else.
    #[serde(skip_serializing_if = "is_default")]
    pub shadow: Units,
    /// The highest threshold that has had its event, in percent.
    #[serde(skip_serializing_if = "is_default")]
    pub reached: u8,
}

impl Tally {
    /// The units of every kind of overage.
    #[must_use]
    pub fn overage_total(&self) -> Units {
        sum(self.overage.values())
    }

    /// The units of a row that its quota included.
    #[must_use]
    pub fn included(&self, row: &Row) -> Units {
        let beyond = self.credits.saturating_add(self.overage_total());
        self.used(row).saturating_sub(beyond)
    }

    /// The credits that are held for outstanding units.
    pub(super) fn held_total(&self) -> Units {
        sum(self.held.values())
    }

    /// The usage that counts as included, credits or overage.
    pub(super) fn used(&self, row: &Row) -> Units {
        let reported = row.settled.saturating_add(row.late);
        reported.saturating_sub(self.shadow)
    }

    /// The part of the quota that is left after `used` units. Overage beyond the present cap counts
    /// against the quota, as it does in the account's limit. Otherwise an account whose quota was
    /// raised could lease against credits without holding them.
    pub(super) fn quota_left(&self, used: Units, terms: QuotaTerms) -> Units {
        let overage = self.overage_total().min(terms.cap);
        let taken = used.saturating_sub(self.credits).saturating_sub(overage);
        terms.included.saturating_sub(taken)
    }

    fn has_started_overage(&self) -> bool {
        self.overage.keys().any(|kind| *kind != Overage::Reject)
    }
}

fn sum<'a>(units: impl Iterator<Item = &'a Units>) -> Units {
    units.copied().fold(0, Units::saturating_add)
}

/// Usage that was just added to a row.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::ledger) struct Reported {
    pub(super) leased: Units,
    pub(super) unleased: Units,
}

/// The units of a report's line that the account's quota did not include. Billing puts them on a
/// statement.
#[derive(Clone, Copy, Debug)]
pub(in crate::ledger) struct BeyondQuota {
    /// The units that credits paid for.
    pub(in crate::ledger) credits: Units,
    /// The units that neither the quota nor a credit covered.
    pub(in crate::ledger) uncovered: Units,
    /// How the limit treats uncovered units.
    pub(in crate::ledger) overage: Overage,
    /// When the account's window ends.
    pub(in crate::ledger) window_end: LedgerTime,
}

impl AccountLayer {
    /// The tally of an account. Without one, all of its usage was included.
    #[must_use]
    pub fn tally(&self, account: &AccountId) -> Option<&Tally> {
        self.tallies.get(account).map(|tally| &tally.0)
    }

    /// Classifies newly reported usage, adjusts the credits that the account holds, and records the
    /// events that are due. The account's row has been changed already.
    ///
    /// Returns the reported units that were beyond the quota, unless the limit is a shadow limit.
    pub(super) fn update_tally(
        &mut self,
        account: &AccountId,
        reported: Reported,
    ) -> Option<BeyondQuota> {
        if self.meta.cluster_version < CLUSTER_VERSION_2 {
            return None;
        }
        let row = self.accounts.get(account).copied()?;
        let mut tally = self.tally(account).cloned().unwrap_or_default();
        let is_over = !row.takes_units(self.meta.time);
        let kept = tally.terms.filter(|_| is_over);
        let terms = kept.or_else(|| self.terms_of(account)).or(tally.terms)?;
        let had_overage = tally.has_started_overage();
        let beyond = self.classify(account, (&row, terms), &mut tally, reported);
        let quota_left = tally.quota_left(tally.used(&row), terms);
        let uncovered = row.out.saturating_sub(quota_left);
        self.hold_credits(account, &mut tally, uncovered);
        // Anybody can open accounts per address, and their events would displace all others.
        let is_announced =
            || !row.closed && !terms.shadow && account.parts().subject.per() != Per::Ip;
        let has_usage = reported.leased > 0 || reported.unleased > 0;
        if has_usage && is_announced() {
            self.announce(account, (&row, terms), &mut tally, had_overage);
        }
        // Overage must still be billed if the license is suspended before the usage is reported.
        let admits_overage = terms.overage != Overage::Reject;
        if admits_overage || uncovered > 0 || tally != Tally::default() {
            tally.terms = Some(terms);
            if self.tally(account) != Some(&tally) {
                self.tallies.put(account.clone(), Tagged(tally));
            }
        }
        beyond
    }

    fn classify(
        &mut self,
        account: &AccountId,
        (row, terms): (&Row, QuotaTerms),
        tally: &mut Tally,
        Reported { leased, unleased }: Reported,
    ) -> Option<BeyondQuota> {
        let mut units = leased;
        if terms.shadow {
            tally.shadow = tally.shadow.saturating_add(unleased);
        } else {
            units = units.saturating_add(unleased);
        }
        let used_before = tally.used(row).saturating_sub(units);
        let beyond = units.saturating_sub(tally.quota_left(used_before, terms));
        if beyond == 0 {
            return None;
        }
        let wanted = tally.held_total().max(beyond);
        self.hold_credits(account, tally, wanted);
        let paid = self.take_held(tally, beyond, CreditFate::Spent);
        tally.credits = tally.credits.saturating_add(paid);
        let uncovered = beyond.saturating_sub(paid);
        if uncovered > 0 {
            let overage = tally.overage.entry(terms.overage).or_default();
            *overage = overage.saturating_add(uncovered);
        }
        (!terms.shadow).then_some(BeyondQuota {
            credits: paid,
            uncovered,
            overage: terms.overage,
            window_end: row.ends_at,
        })
    }

    /// Frees or takes credits until the account holds `wanted` units, or as many as there are.
    fn hold_credits(&mut self, account: &AccountId, tally: &mut Tally, mut wanted: Units) {
        let held = tally.held_total();
        planted!(credit_not_held_for_leased_units, {
            let out = self.accounts.get(account).map_or(0, |row| row.out);
            if wanted <= out {
                wanted = 0;
            }
        });
        if wanted <= held {
            self.take_held(tally, held.saturating_sub(wanted), CreditFate::Freed);
            return;
        }
        let mut missing = wanted.saturating_sub(held);
        let mut taken = Vec::new();
        for (id, credit) in self.credits_of(account) {
            let units = credit.free(self.meta.time).min(missing);
            missing = missing.saturating_sub(units);
            taken.extend((units > 0).then_some((id, units)));
            if missing == 0 {
                break;
            }
        }
        for (id, units) in taken {
            self.update_credit(id, |credit| credit.held = credit.held.saturating_add(units));
            let held = tally.held.entry(id).or_default();
            *held = held.saturating_add(units);
        }
    }

    /// Spends or frees up to `most` of the credits that an account holds, and returns how many.
    /// Those that expire first are spent first and freed last.
    fn take_held(&mut self, tally: &mut Tally, most: Units, how: CreditFate) -> Units {
        if most == 0 {
            return 0;
        }
        let mut order: Vec<(u64, Units)> = std::mem::take(&mut tally.held).into_iter().collect();
        order.sort_by_key(|(id, _)| (self.credit_expires_at(*id), *id));
        if how == CreditFate::Freed {
            order.reverse();
        }
        let mut rest = most;
        for (id, held) in order {
            let units = held.min(rest);
            rest = rest.saturating_sub(units);
            if units < held {
                tally.held.insert(id, held.saturating_sub(units));
            }
            if units > 0 {
                self.update_credit(id, |credit| {
                    credit.held = credit.held.saturating_sub(units);
                    planted!(spent_credit_freed, {
                        return;
                    });
                    if how == CreditFate::Spent {
                        credit.spent = credit.spent.saturating_add(units);
                    }
                });
            }
        }
        most.saturating_sub(rest)
    }

    /// Records the events that an account's usage calls for and that it has not had yet.
    fn announce(
        &mut self,
        account: &AccountId,
        (row, terms): (&Row, QuotaTerms),
        tally: &mut Tally,
        had_overage: bool,
    ) {
        let (quota, used) = (terms.included, tally.used(row));
        let taken = quota.saturating_sub(tally.quota_left(used, terms));
        // A quota of 0 has no thresholds.
        let percent_taken = u128::from(taken)
            .saturating_mul(100)
            .checked_div(quota.into());
        planted!(threshold_announced_again_after_a_raise, {
            if percent_taken < Some(tally.reached.into()) {
                tally.reached = 0;
            }
        });
        for percent in THRESHOLDS {
            if tally.reached < percent && percent_taken >= Some(percent.into()) {
                tally.reached = percent;
                self.record_event(EventKind::QuotaThreshold {
                    account: account.clone(),
                    percent,
                    quota,
                    used,
                });
            }
        }
        if !had_overage && tally.has_started_overage() {
            self.record_event(EventKind::OverageStarted {
                account: account.clone(),
                overage: terms.overage,
                quota,
                used,
            });
        }
    }
}

/// What becomes of credits that an account no longer holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CreditFate {
    Spent,
    Freed,
}
