//! A [`Tally`] counts how much of an account's usage was included, paid by credits and overage.
//!
//! Each unit is classified once, when it is settled: it is included while the quota lasts, then it
//! spends a credit, and otherwise it is overage. A later change of the plan or a later credit
//! therefore never changes what was billable. Outstanding units that the quota does not cover hold
//! [credits](super::credits) until they are settled or come back.
//!
//! The tally is updated after every change of an account's row, from cluster version 2 on. An account
//! has no record of it until it reaches half of its quota, leases beyond it or gets other terms.

use super::division::Beyond;
use super::inclusion::QuotaSizes;
use super::{AccountLayer, Row};
use crate::base::ids::Units;
use crate::base::tagged::{Tagged, is_default};
use crate::catalog::QuotaTerms;
use crate::ledger::tables::events::{EventKind, THRESHOLDS};
use crate::model::account::{AccountId, Per};
use crate::model::catalog::Overage;
use crate::planted::planted;
use crate::protocol::command::SpentLine;
use crate::protocol::rules::Rule;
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
    /// `reject` were used without a lease, were leased before the quota was lowered, or are displaced.
    #[serde(skip_serializing_if = "is_default")]
    pub overage: BTreeMap<Overage, Units>,
    /// The units that a shadow limit let through without a lease. They count as nothing else.
    #[serde(skip_serializing_if = "is_default")]
    pub shadow: Units,
    /// The highest threshold that has had its event, in percent.
    #[serde(skip_serializing_if = "is_default")]
    pub reached: u8,
    /// The changes of the quota within the window. This and the next two fields need cluster version 4.
    #[serde(skip_serializing_if = "is_default")]
    pub sizes: QuotaSizes,
    /// The overage above the cap that was leased against a credit which then did not pay, for example
    /// because it had expired. These units do not use up the account's next credit.
    #[serde(skip_serializing_if = "is_default")]
    pub forgiven: Units,
    /// The overage that was within the cap at its admission. It does not use up a later quota or credit,
    /// even if that comes with a lower cap.
    #[serde(skip_serializing_if = "is_default")]
    pub within_cap: Units,
    /// True if the account's count is final, and is kept for late reports. It needs cluster version 5.
    #[serde(skip_serializing_if = "is_default")]
    pub is_kept: bool,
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

    /// The overage that the account's limit has room for.
    pub(super) fn cap(&self, terms: QuotaTerms) -> Units {
        terms.cap.max(self.within_cap).saturating_add(self.forgiven)
    }

    /// Sets aside what a shadow limit let through, and returns the units that count in the quota.
    pub(super) fn count_shadow(&mut self, reported: Reported, terms: QuotaTerms) -> Units {
        if !terms.shadow {
            return reported.units();
        }
        self.shadow = self.shadow.saturating_add(reported.unleased);
        reported.leased
    }

    pub(super) fn add_beyond(&mut self, credits: Units, (kind, units): (Overage, Units)) {
        self.credits = self.credits.saturating_add(credits);
        if units > 0 {
            let overage = self.overage.entry(kind).or_default();
            *overage = overage.saturating_add(units);
        }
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

impl Reported {
    fn units(self) -> Units {
        self.leased.saturating_add(self.unleased)
    }
}

impl From<&SpentLine> for Reported {
    fn from(
        &SpentLine {
            leased, unleased, ..
        }: &SpentLine,
    ) -> Self {
        Self { leased, unleased }
    }
}

impl AccountLayer {
    /// The tally of an account. Without one, all of its usage was included.
    #[must_use]
    pub fn tally(&self, account: &AccountId) -> Option<&Tally> {
        self.tallies.get(account).map(|tally| &tally.0)
    }

    /// The part of an account's quota that is left after `used` units. Overage beyond the present cap counts
    /// against the quota. Otherwise a quota that is lowered and raised again would admit some units twice.
    pub(super) fn quota_left(&self, tally: &Tally, used: Units, terms: QuotaTerms) -> Units {
        let cap = tally.cap(terms);
        let mut overage = tally.overage_total().min(cap);
        if self.follows(Rule::UsableCredits) {
            // Each kind of overage has the whole cap.
            let kinds = tally
                .overage
                .iter()
                .filter(|(kind, _)| **kind != Overage::Reject);
            let within_caps = kinds.map(|(_, units)| cap.min(*units));
            overage = overage.max(within_caps.fold(0, Units::saturating_add));
        }
        let taken = used.saturating_sub(tally.credits).saturating_sub(overage);
        terms.included.saturating_sub(taken)
    }

    /// How much of the quota is taken after `used` units, in percent. It is `None` for a quota of 0.
    fn percent_taken(&self, tally: &Tally, used: Units, terms: QuotaTerms) -> Option<u128> {
        let taken = terms
            .included
            .saturating_sub(self.quota_left(tally, used, terms));
        u128::from(taken)
            .saturating_mul(100)
            .checked_div(terms.included.into())
    }

    /// The present terms of an account, or the last ones if it has none or its window is over.
    pub(super) fn latest_terms(
        &self,
        account: &AccountId,
        row: &Row,
        tally: &Tally,
    ) -> Option<QuotaTerms> {
        let kept = tally.terms.filter(|_| !row.takes_units(self.meta.time));
        let terms = || kept.or_else(|| self.terms_of(account)).or(tally.terms);
        self.follows(Rule::Tallies).then(terms)?
    }

    /// Adjusts the credits that an account holds, after its outstanding units have changed.
    pub(super) fn update_tally(&mut self, account: &AccountId) {
        let tally = self.tally(account).cloned().unwrap_or_default();
        self.store_tally(account, tally, Reported::default());
    }

    /// Stores a tally in which the `reported` usage has been classified. It also adjusts the credits
    /// that the account holds, and records the events that are due.
    pub(super) fn store_tally(
        &mut self,
        account: &AccountId,
        mut tally: Tally,
        reported: Reported,
    ) {
        let Some(row) = self.accounts.get(account).copied() else {
            return;
        };
        let Some(terms) = self.latest_terms(account, &row, &tally) else {
            return;
        };
        let stored = self.tally(account);
        let had_overage = stored.is_some_and(Tally::has_started_overage);
        tally.terms = stored.and_then(|it| it.terms);
        let mut is_raised = tally.terms.is_some_and(|it| it.included < terms.included);
        planted!(no_thresholds_after_a_raise, {
            is_raised = false;
        });
        if let Some(stored) = stored.filter(|_| is_raised && self.follows(Rule::LaterEvents)) {
            let taken = self.percent_taken(
                stored,
                stored.used(&row).saturating_sub(reported.units()),
                terms,
            );
            let is_kept = |it: &u8| *it <= stored.reached && taken >= Some((*it).into());
            tally.reached = THRESHOLDS.into_iter().rfind(is_kept).unwrap_or(0);
        }
        let quota_left = self.quota_left(&tally, tally.used(&row), terms);
        let uncovered = row.out.saturating_sub(quota_left);
        self.hold_credits(account, &mut tally, uncovered);
        // Anybody can open accounts per address or of the limiter, and their events would displace all others.
        let is_announced = || {
            !row.closed
                && !terms.shadow
                && account.parts().subject.per() != Per::Ip
                && !account.is_of_limiter()
        };
        if reported.units() > 0 && is_announced() {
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
    }

    /// Classifies reported usage below cluster version 4, where only held credits pay. Returns the
    /// units that were beyond the quota, unless the limit is a shadow limit.
    pub(super) fn classify(
        &mut self,
        account: &AccountId,
        row: &Row,
        reported: Reported,
    ) -> Option<Beyond> {
        let mut tally = self.tally(account).cloned().unwrap_or_default();
        let terms = self.latest_terms(account, row, &tally)?;
        let units = tally.count_shadow(reported, terms);
        let used_before = tally.used(row).saturating_sub(units);
        let beyond = units.saturating_sub(self.quota_left(&tally, used_before, terms));
        if beyond > 0 {
            let wanted = tally.held_total().max(beyond);
            self.hold_credits(account, &mut tally, wanted);
        }
        let credits = self.take_held(&mut tally, beyond, CreditFate::Spent);
        let uncovered = beyond.saturating_sub(credits);
        tally.add_beyond(credits, (terms.overage, uncovered));
        self.store_tally(account, tally, reported);
        let (overage, grace) = match terms.overage {
            Overage::Bill => (uncovered, 0),
            Overage::Reject | Overage::Grace | Overage::Throttle => (0, uncovered),
        };
        (beyond > 0 && !terms.shadow).then_some(Beyond {
            credits,
            overage,
            grace,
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
        let mut missing = wanted
            .saturating_sub(held)
            .min(self.unheld_credits(account));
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
    pub(super) fn take_held(&mut self, tally: &mut Tally, most: Units, how: CreditFate) -> Units {
        if most == 0 {
            return 0;
        }
        let mut order: Vec<u64> = tally.held.keys().copied().collect();
        order.sort_by_key(|id| (self.credit_expires_at(*id), *id));
        if how == CreditFate::Freed {
            order.reverse();
        }
        let mut rest = most;
        for id in order {
            rest = rest.saturating_sub(self.end_hold(tally, id, rest, how));
        }
        most.saturating_sub(rest)
    }

    /// Works like [`Self::take_held`] on one credit.
    pub(super) fn end_hold(
        &mut self,
        tally: &mut Tally,
        id: u64,
        most: Units,
        how: CreditFate,
    ) -> Units {
        let held = tally.held.remove(&id).unwrap_or(0);
        let units = held.min(most);
        if units < held {
            tally.held.insert(id, held.saturating_sub(units));
        }
        if units > 0 {
            self.update_credit(id, |credit| {
                credit.held = credit.held.saturating_sub(units);
                if how == CreditFate::Spent {
                    credit.spent = credit.spent.saturating_add(units);
                }
            });
        }
        units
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
        let percent_taken = self.percent_taken(tally, used, terms);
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
        let started = tally.overage.keys().find(|kind| **kind != Overage::Reject);
        if let Some(&overage) = started.filter(|_| !had_overage) {
            self.record_event(EventKind::OverageStarted {
                account: account.clone(),
                overage,
                quota,
                used,
            });
        }
    }
}

/// What becomes of credits that an account no longer holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CreditFate {
    Spent,
    /// Their units were used, and [`super::division`] has decided which credit pays.
    Used,
    Freed,
}
