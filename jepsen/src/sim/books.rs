//! The observer's own books of credits, overage and events: a second implementation of the rules in
//! `docs/guides/overage.md`.
//!
//! [`super::naive`] tells it about every change of a row. After each log entry, its [`Balance`] must
//! equal the one that is read from the real ledger.

use super::calendar::Counter;
use super::former::Admission;
use super::naive::NaiveRow;
use super::scenario::Scenario;
use std::collections::{BTreeMap, BTreeSet};
use tollgate_core::ledger::Ledger;
use tollgate_core::ledger::tables::events::EventKind;
use tollgate_core::model::account::AccountId;
use tollgate_core::model::catalog::{Overage, QUOTA_MAX};
use tollgate_core::model::terms::UNCAPPED;
use tollgate_core::protocol::command::SpentLine;

/// Stands for the start of overage where an event has a percentage.
const OVERAGE: u8 = 0;

struct Credit {
    /// The customer and the quota that it extends.
    limit: (usize, usize),
    units: u64,
    expires: u64,
    spent: u64,
    held_by: BTreeMap<AccountId, u64>,
}

impl Credit {
    fn held(&self) -> u64 {
        self.held_by.values().sum()
    }

    /// Ends an account's hold on up to `most` units, and returns how many.
    fn release(&mut self, account: &AccountId, most: u64) -> u64 {
        let held = self.held_by.entry(account.clone()).or_default();
        let units = most.min(*held);
        *held -= units;
        units
    }

    fn free(&self, limit: (usize, usize), time: u64) -> u64 {
        let is_usable = self.limit == limit && time < self.expires;
        u64::from(is_usable) * (self.units - self.spent).saturating_sub(self.held())
    }
}

/// How the usage of an account divides.
#[derive(Clone, Default)]
struct Split {
    included: u64,
    credits: u64,
    overage: u64,
    /// The part of `overage` that was within its quota, but whose room later usage had taken.
    displaced: u64,
    /// The overage above the cap that was leased against a credit which did not pay.
    forgiven: u64,
    /// The quota and the included units since each change of the catalog.
    spans: BTreeMap<u64, (u64, u64)>,
    /// The thresholds that have had their event since the quota was last raised above them.
    announced: BTreeSet<u8>,
    /// The quota that was last in force. Without overage, it is kept only once the account has used
    /// half of it or leased beyond it.
    quota: Option<u64>,
}

impl Split {
    /// What is left of a quota. Overage beyond the cap counts against it.
    fn left(&self, quota: u64, cap: u64) -> u64 {
        quota.saturating_sub(self.included + self.overage.saturating_sub(cap + self.forgiven))
    }

    /// The room in a quota if usage under later, other quotas is left out.
    fn room(&self, since: u64, quota: u64) -> u64 {
        let later = self
            .spans
            .iter()
            .find(|(at, (size, _))| **at > since && *size != quota);
        let before = |(at, _): (&u64, _)| self.spans.range(..*at).map(|(_, it)| it.1).sum();
        quota.saturating_sub(later.map_or(self.included, before))
    }

    /// Adds units that were admitted under a quota, and returns how many more are now included.
    fn include(&mut self, since: u64, quota: u64, units: u64) -> u64 {
        self.spans.entry(since).or_insert((quota, 0));
        let mut sum = 0;
        for (at, (size, included)) in &mut self.spans {
            if *at == since {
                *included += units.min(quota.saturating_sub(sum + *included));
            } else if *at > since {
                *included = size.saturating_sub(sum).min(*included);
            }
            sum += *included;
        }
        // An older edge does not say which quota admitted its units, and they stay included.
        sum += self.include_latest(self.included.saturating_sub(sum));
        sum - self.included
    }

    /// Adds units of which nobody said when they were admitted. They count as the latest.
    fn include_latest(&mut self, units: u64) -> u64 {
        let since = self.spans.keys().next_back().copied().unwrap_or(0);
        self.spans.entry(since).or_default().1 += units;
        units
    }
}

/// What is compared after each entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Balance {
    /// The spent and the held units of each credit.
    credits: Vec<(u64, u64)>,
    /// The units of credits and of overage of each account that has any.
    beyond: BTreeMap<AccountId, (u64, u64)>,
    events: Vec<(AccountId, u8)>,
}

impl Balance {
    /// Reads the real ledger.
    pub(super) fn of(ledger: &Ledger) -> Self {
        let beyond = ledger.accounts().filter_map(|(account, _)| {
            let tally = ledger.tally(account)?;
            let units = (tally.credits, tally.overage_total());
            (units != (0, 0)).then(|| (account.clone(), units))
        });
        let events = ledger
            .events_after(0)
            .filter_map(|(_, event)| match &event.kind {
                EventKind::QuotaThreshold {
                    account, percent, ..
                } => Some((account.clone(), *percent)),
                EventKind::OverageStarted { account, .. } => Some((account.clone(), OVERAGE)),
                EventKind::CreditsLow { .. }
                | EventKind::CreditsExhausted { .. }
                | EventKind::PlanChanged { .. } => None,
                other => unreachable!("no run causes {other:?}"),
            });
        let credits = ledger.credits_after(0);
        Self {
            credits: credits.map(|(_, c)| (c.spent, c.held)).collect(),
            beyond: beyond.collect(),
            events: events.collect(),
        }
    }

    /// The check that the real ledger's balance fails, and why.
    pub(super) fn mistake(&self, expected: &Self) -> Option<(&'static str, String)> {
        let check = if self.events != expected.events {
            "I21 events come once"
        } else if self != expected {
            "I20 credits and overage"
        } else {
            return None;
        };
        Some((check, format!("found {self:?}, must be {expected:?}")))
    }
}

/// The credits, splits and events that the log must lead to.
#[derive(Default)]
pub(super) struct Books {
    /// The overage and the cap of each quota.
    overage: BTreeMap<(usize, usize), (Overage, u64)>,
    /// The shadow limits, which have no events.
    pub(super) shadows: BTreeSet<(usize, usize)>,
    /// True from cluster version 4 on. Runs at earlier versions have no credits.
    pub(super) has_items: bool,
    /// True from cluster version 5 on, which has the six rules of `docs/guides/billing.md`.
    pub(super) has_customer_rules: bool,
    /// False at cluster version 1, which divides no usage.
    has_splits: bool,
    credits: Vec<Credit>,
    splits: BTreeMap<AccountId, Split>,
    events: Vec<(AccountId, u8)>,
    /// The highest quota plus cap that each counter ever had.
    pub(super) highest: BTreeMap<Counter, u64>,
    /// The accounts that have spent each credit.
    spenders: BTreeSet<(usize, AccountId)>,
    /// True once held credits have become free again.
    pub(super) has_freed: bool,
}

impl Books {
    pub(super) fn new(scenario: &Scenario) -> Self {
        let mut books = Self::default();
        for (customer, limits) in scenario.customers.iter().enumerate() {
            for (at, limit) in limits.iter().enumerate() {
                (books.overage).insert((customer, at), (limit.overage, limit.cap));
                (books.shadows).extend(Some((customer, at)).filter(|it| scenario.is_shadow(*it)));
            }
        }
        books
    }

    pub(super) fn raise_version(&mut self, to: u32) {
        (self.has_splits, self.has_items) = (to >= 2, to >= 4);
        self.has_customer_rules = to >= 5;
    }

    pub(super) fn add_credit(&mut self, limit: (usize, usize), units: u64, expires: u64) {
        self.credits.push(Credit {
            limit,
            units,
            expires,
            spent: 0,
            held_by: BTreeMap::new(),
        });
    }

    pub(super) fn cap(&self, limit: (usize, usize)) -> u64 {
        self.overage.get(&limit).map_or(0, |(_, cap)| *cap)
    }

    /// All units of credits that a quota was ever given.
    pub(super) fn bought(&self, limit: (usize, usize)) -> u64 {
        let credits = self.credits.iter().filter(|credit| credit.limit == limit);
        credits.map(|credit| credit.units).sum()
    }

    fn held(&self, account: &AccountId) -> u64 {
        let held = self.credits.iter().filter_map(|c| c.held_by.get(account));
        held.sum()
    }

    /// The unspent credits of a quota, less what accounts other than `own` hold. Of an expired credit,
    /// only the held units count that were also spent.
    fn usable(&self, own: Option<&AccountId>, limit: (usize, usize), time: u64) -> u64 {
        let (mut unspent, mut held) = (0, 0);
        for credit in self.credits.iter().filter(|it| it.limit == limit) {
            let others = credit.held() - own.and_then(|it| credit.held_by.get(it)).unwrap_or(&0);
            if time < credit.expires {
                unspent += credit.units - credit.spent;
                held += others;
            } else {
                held += others.min((credit.spent + credit.held()).saturating_sub(credit.units));
            }
        }
        u64::saturating_sub(unspent, held)
    }

    /// What an account may have in all under a quota.
    pub(super) fn limit(
        &self,
        (account, row): (&AccountId, NaiveRow),
        limit: (usize, usize),
        quota: u64,
        time: u64,
    ) -> u64 {
        let spent = self
            .splits
            .get(account)
            .map_or(0, |split| split.credits + split.forgiven);
        let (usable, cap) = (self.usable(Some(account), limit, time), self.cap(limit));
        // What is left of the quota, the credits and the cap can be used, whatever was used before.
        let left = self
            .splits
            .get(account)
            .filter(|_| self.has_customer_rules)
            .map_or(0, |it| {
                let left = it.left(quota, cap) + cap.saturating_sub(it.overage - it.displaced);
                row.settled - row.excess + left + usable
            });
        (quota + spent + usable + cap).max(left).min(QUOTA_MAX)
    }

    /// True if a late report to this account could be billed.
    pub(super) fn bills(&self, account: &AccountId, limit: (usize, usize)) -> bool {
        let has_terms = self
            .splits
            .get(account)
            .is_some_and(|it| it.quota.is_some());
        has_terms && self.overage[&limit].0 == Overage::Bill
    }

    /// A row has changed, and this usage was added to it. `quota` is the one in force.
    pub(super) fn update(
        &mut self,
        (account, counter, row): (&AccountId, Counter, NaiveRow),
        (quota, is_over): (Option<u64>, bool),
        usage: Option<(&SpentLine, Admission)>,
        time: u64,
    ) {
        let (kind, cap) = self.overage[&counter.limit];
        let mut split = self.splits.get(account).cloned().unwrap_or_default();
        let (leased, unleased) = usage.map_or((0, 0), |(line, _)| (line.leased, line.unleased));
        let admission = usage.map(|it| it.1).filter(|_| self.has_items);
        let quota = match is_over {
            true => split.quota.or(admission.and_then(|it| it.quota)).or(quota),
            false => quota.or(split.quota),
        };
        let quota = quota.or(admission.and_then(|it| it.quota));
        let Some(quota) = quota.filter(|_| self.has_splits) else {
            split.included += split.include_latest(leased + unleased);
            self.splits.insert(account.clone(), split);
            return;
        };
        // What a shadow limit lets through without a lease is no usage of its quota.
        let is_shadow = self.shadows.contains(&counter.limit);
        let units = leased + if is_shadow { 0 } else { unleased };
        let highest = self.highest.entry(counter).or_default();
        *highest = (quota + cap).max(*highest);
        let left = |split: &Split| split.left(quota, cap);
        let has_reached = |split: &Split, percent: u8| {
            quota > 0
                && u128::from(quota - left(split)) * 100 >= u128::from(percent) * u128::from(quota)
        };
        if self.has_items && split.quota.is_some_and(|former| former < quota) {
            split.announced = split
                .announced
                .iter()
                .copied()
                .filter(|it| has_reached(&split, *it))
                .collect();
        }
        let mut within = 0;
        let included = match admission {
            Some(it) => {
                let since = if it.since > counter.span.0 {
                    it.since
                } else {
                    0
                };
                let quota = it.quota.unwrap_or(quota);
                within = u64::from(self.has_customer_rules) * split.room(since, quota).min(units);
                split.include(since, quota, units)
            }
            None => split.include_latest(units.min(left(&split))),
        };
        let displaced = within.saturating_sub(included);
        let beyond = units - included - displaced;
        let (held, unheld) = (
            self.held(account).min(beyond),
            self.usable(None, counter.limit, time),
        );
        let mut paid = self.spend(
            (account, counter.limit),
            beyond,
            admission.map_or(time, |it| if it.has_ended { u64::MAX } else { it.time }),
        );
        let taken = held + unheld - self.usable(None, counter.limit, time);
        if cap != UNCAPPED {
            paid = paid.min(taken);
        }
        let starts_overage =
            kind != Overage::Reject && split.overage == split.displaced && paid < beyond;
        split.included += included;
        split.credits += paid;
        split.overage += beyond - paid + displaced;
        split.displaced += displaced;
        split.forgiven += held
            .min(taken)
            .saturating_sub(paid)
            .min(split.overage.saturating_sub(cap + split.forgiven));
        self.hold(
            account,
            counter.limit,
            row.out.saturating_sub(left(&split)),
            time,
        );
        if units > 0 && !row.closed && !is_shadow {
            for percent in [50, 80, 100] {
                if has_reached(&split, percent) && split.announced.insert(percent) {
                    self.events.push((account.clone(), percent));
                }
            }
            self.events
                .extend(starts_overage.then(|| (account.clone(), OVERAGE)));
        }
        let is_kept = split.quota.is_some()
            || kind != Overage::Reject
            || beyond > 0
            || split.spans.keys().any(|since| *since > 0)
            || (is_shadow && unleased > 0)
            || row.out > left(&split)
            || self.events.iter().any(|(of, _)| of == account);
        split.quota = is_kept.then_some(quota);
        self.splits.insert(account.clone(), split);
    }

    /// The indexes of the credits, in the order of spending.
    fn in_order(&self) -> Vec<usize> {
        let mut order: Vec<usize> = (0..self.credits.len()).collect();
        order.sort_by_key(|at| self.credits[*at].expires);
        order
    }

    fn hold(&mut self, account: &AccountId, limit: (usize, usize), wanted: u64, time: u64) {
        if self.held(account) == wanted {
            return;
        }
        for at in self.in_order() {
            let missing = wanted
                .saturating_sub(self.held(account))
                .min(self.usable(None, limit, time));
            let credit = &mut self.credits[at];
            let units = missing.min(credit.free(limit, time));
            *credit.held_by.entry(account.clone()).or_default() += units;
        }
        for at in self.in_order().into_iter().rev() {
            let surplus = self.held(account).saturating_sub(wanted);
            let held = self.credits[at].held_by.entry(account.clone()).or_default();
            self.has_freed |= surplus > 0;
            *held -= surplus.min(*held);
        }
    }

    /// Pays for units that were admitted at `time`, and ends the account's hold for them, first on
    /// the credits that paid.
    fn spend(
        &mut self,
        (account, limit): (&AccountId, (usize, usize)),
        most: u64,
        time: u64,
    ) -> u64 {
        let (mut rest, mut to_release) = (most, most);
        for at in self.in_order() {
            let credit = &mut self.credits[at];
            let can_pay = credit.limit == limit && time < credit.expires;
            let units = u64::from(can_pay) * rest.min(credit.units - credit.spent);
            credit.spent += units;
            rest -= units;
            to_release -= credit.release(account, units);
            self.spenders
                .extend((units > 0).then(|| (at, account.clone())));
        }
        for at in self.in_order() {
            to_release -= self.credits[at].release(account, to_release);
        }
        most - rest
    }

    /// A row was removed.
    pub(super) fn forget(&mut self, account: &AccountId) {
        self.splits.remove(account);
    }

    pub(super) fn balance(&self) -> Balance {
        let beyond = self.splits.iter().filter_map(|(account, split)| {
            let units = (split.credits, split.overage);
            (units != (0, 0)).then(|| (account.clone(), units))
        });
        Balance {
            credits: self.credits.iter().map(|c| (c.spent, c.held())).collect(),
            beyond: beyond.collect(),
            events: self.events.clone(),
        }
    }

    /// True if two accounts have spent the same credit.
    pub(super) fn has_shared_a_credit(&self) -> bool {
        let credits: BTreeSet<usize> = self.spenders.iter().map(|(at, _)| *at).collect();
        credits.len() < self.spenders.len()
    }

    pub(super) fn has_started_overage(&self) -> bool {
        self.events.iter().any(|(_, event)| *event == OVERAGE)
    }
}
