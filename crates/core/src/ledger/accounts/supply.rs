//! [`Supply`]: how many units a quota account can have, counting its quota, credits and overage.

use super::tally::Tally;
use super::windows::WindowState;
use super::{AccountLayer, Row};
use crate::base::ids::Units;
use crate::catalog::QuotaTerms;
use crate::model::account::AccountId;
use crate::model::catalog::{Overage, QUOTA_MAX};
use crate::model::terms::UNCAPPED;
use crate::planted::planted;
use crate::protocol::rules::Rule;

/// What an account can have at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Supply {
    /// The hard bound: the quota, plus the credits that the account has taken or can take, plus the
    /// overage cap. It is higher by the usage that uses up none of these, such as that of a larger plan.
    pub limit: Units,
    /// The amount that pools, leases and recalls are sized by. Without overage this is the limit.
    /// With overage it is the quota and the credits, or what was used and leased if that is more,
    /// because a cap can be far larger than any real usage.
    pub scale: Units,
    /// The units of the quota and the credits that are not used yet.
    pub before_overage: Units,
    /// The estimate that edges are given. With a cap, it is above the cap exactly while
    /// `before_overage` is not zero, so an edge can tell when overage begins. Otherwise it leaves out
    /// the units that a crash has forfeited.
    pub remaining: Units,
    /// True if other accounts hold credits that this one could use if they come back.
    pub may_grow: bool,
}

impl AccountLayer {
    /// What an account can have now. Returns `None` in the same cases as [`Self::limit`].
    #[must_use]
    pub fn supply(&self, account: &AccountId) -> Option<Supply> {
        let is_open = self.window_state(account) == WindowState::Open;
        if !is_open || !self.has_room_for(account) {
            return None;
        }
        let row = self.accounts.get(account).copied().unwrap_or_default();
        Some(self.supply_under(account, &row, self.terms_of(account)?))
    }

    /// The catalog's terms for an account.
    pub(in crate::ledger) fn terms_of(&self, account: &AccountId) -> Option<QuotaTerms> {
        // An account in use has positions, which keep its memo current.
        let mut memo = self.accounts.memo(account).copied().unwrap_or_default();
        memo.terms(&self.catalog, account)
    }

    /// The credits that an account holds or can take, and whether other accounts hold further ones.
    fn credits_left(&self, account: &AccountId, tally: &Tally) -> (Units, bool) {
        let is_old = !self.follows(Rule::SharedCredits);
        let (mut left, mut elsewhere): (Units, Units) = (0, 0);
        for (id, credit) in self.credits_of(account) {
            let mut others = credit
                .held
                .saturating_sub(tally.held.get(&id).copied().unwrap_or(0));
            if credit.is_expired(self.meta.time) || credit.voided > 0 {
                // Held units that have paid for other usage are made up for by the other credits.
                others = others.min(
                    credit
                        .spent
                        .saturating_add(credit.held)
                        .saturating_sub(credit.units),
                );
            } else if is_old {
                left = left.saturating_add(credit.free(self.meta.time));
            } else {
                left = left.saturating_add(credit.unspent());
            }
            elsewhere = elsewhere.saturating_add(others);
        }
        match is_old {
            true => (left.saturating_add(tally.held_total()), elsewhere > 0),
            false => (left.saturating_sub(elsewhere), left.min(elsewhere) > 0),
        }
    }

    /// The credits of an account that no account holds. They can be fewer than the sum of what each
    /// credit has free, because a held credit that has paid for other usage is made up for by the others.
    pub(super) fn unheld_credits(&self, account: &AccountId) -> Units {
        self.credits_left(account, &Tally::default()).0
    }

    /// The part of an account's overage cap that is left. Only overage of the present kind uses it up. The
    /// free overage of a trial has the same cap, for as long as the trial lasts.
    fn cap_left(&self, account: &AccountId, tally: &Tally, terms: QuotaTerms) -> Units {
        let of_kind = |kind| tally.overage.get(&kind).copied().unwrap_or(0);
        let left = terms.cap.saturating_sub(of_kind(terms.overage));
        let grace = of_kind(Overage::Grace);
        planted!(grace_uses_up_the_cap, {
            return terms.cap.saturating_sub(tally.overage_total());
        });
        let may_be_used_up = terms.overage == Overage::Bill && terms.cap != UNCAPPED && grace > 0;
        match may_be_used_up && self.catalog.is_in_trial(account) {
            true => left.saturating_sub(grace),
            false => left,
        }
    }

    pub(super) fn supply_under(&self, account: &AccountId, row: &Row, terms: QuotaTerms) -> Supply {
        let none = Tally::default();
        let tally = self.tally(account).unwrap_or(&none);
        let (unspent, may_grow) = self.credits_left(account, tally);
        let add = |one: Units, other: Units| one.saturating_add(other).min(QUOTA_MAX);
        let quota_left = self.quota_left(tally, tally.used(row), terms);
        let mut paid = add(terms.included, add(tally.credits, unspent));
        let mut limit = add(paid, tally.cap(terms));
        if self.follows(Rule::UsableCredits) {
            // However the settled units were divided, what is left of each kind can still be used.
            let mut left = add(
                row.settled.saturating_sub(row.excess),
                add(quota_left, unspent),
            );
            planted!(earlier_usage_takes_credits, {
                left = left.saturating_sub(unspent);
            });
            paid = paid.max(left);
            limit = limit.max(add(left, self.cap_left(account, tally, terms)));
        }
        let unsettled = row.unsettled(limit);
        let before_overage = add(quota_left, unspent).min(unsettled);
        let forfeited = match self.lost(account) {
            lost if lost > 0 && !self.catalog.refunds(account) => lost,
            _ => 0,
        };
        let obtainable = unsettled.saturating_sub(forfeited);
        let remaining = match (terms.cap, before_overage) {
            (0, _) => obtainable,
            (cap, 0) => obtainable.min(cap),
            (cap, units) => add(cap, units),
        };
        Supply {
            limit,
            scale: paid.max(row.committed()).min(limit),
            before_overage,
            remaining,
            may_grow,
        }
    }

    /// The limit up to which units of an account can be leased now: its quota, its credits and its
    /// overage cap. Returns `None` if it has no quota, its window is not open, or its license has
    /// too many users ([`super::cardinality`]).
    #[must_use]
    pub fn limit(&self, account: &AccountId) -> Option<Units> {
        self.supply(account).map(|supply| supply.limit)
    }
}
