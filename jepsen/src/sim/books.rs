//! The observer's own books of credits, overage and events: a second implementation of the rules in
//! `docs/guides/overage.md`.
//!
//! [`super::naive`] tells it about every change of a row. After each log entry, its [`Balance`] must
//! equal the one that is read from the real ledger.

use super::calendar::Counter;
use super::naive::NaiveRow;
use super::scenario::Scenario;
use std::collections::{BTreeMap, BTreeSet};
use tollgate_core::ledger::Ledger;
use tollgate_core::ledger::tables::events::EventKind;
use tollgate_core::model::account::AccountId;
use tollgate_core::model::catalog::{Overage, QUOTA_MAX};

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

    fn free(&self, limit: (usize, usize), time: u64) -> u64 {
        let is_usable = self.limit == limit && time < self.expires;
        u64::from(is_usable) * (self.units - self.spent - self.held())
    }
}

/// How the usage of an account divides.
#[derive(Clone, Copy, Default)]
struct Split {
    included: u64,
    credits: u64,
    overage: u64,
    /// The quota that was last in force. Without overage, it is kept only once the account has used
    /// half of it or leased beyond it.
    quota: Option<u64>,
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
        let events = ledger.events_after(0).map(|(_, event)| match &event.kind {
            EventKind::QuotaThreshold {
                account, percent, ..
            } => (account.clone(), *percent),
            EventKind::OverageStarted { account, .. } => (account.clone(), OVERAGE),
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
    /// The overage and the cap of each quota. This is empty at cluster version 1.
    overage: BTreeMap<(usize, usize), (Overage, u64)>,
    /// The shadow limits, which have no events.
    pub(super) shadows: BTreeSet<(usize, usize)>,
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
            for (at, limit) in limits.iter().enumerate().filter(|_| scenario.version > 1) {
                (books.overage).insert((customer, at), (limit.overage, limit.cap));
                (books.shadows).extend(Some((customer, at)).filter(|it| scenario.is_shadow(*it)));
            }
        }
        books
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

    fn free(&self, limit: (usize, usize), time: u64) -> u64 {
        self.credits.iter().map(|c| c.free(limit, time)).sum()
    }

    /// What an account may have in all under a quota.
    pub(super) fn limit(
        &self,
        account: &AccountId,
        limit: (usize, usize),
        quota: u64,
        time: u64,
    ) -> u64 {
        let spent = self.splits.get(account).map_or(0, |split| split.credits);
        let credits = spent + self.held(account) + self.free(limit, time);
        (quota + credits + self.cap(limit)).min(QUOTA_MAX)
    }

    /// A row has changed, and this usage was added to it. `quota` is the one in force.
    pub(super) fn update(
        &mut self,
        (account, counter, row): (&AccountId, Counter, NaiveRow),
        (quota, is_over): (Option<u64>, bool),
        (leased, unleased): (u64, u64),
        time: u64,
    ) {
        let Some((kind, cap)) = self.overage.get(&counter.limit).copied() else {
            return;
        };
        let mut split = self.splits.get(account).copied().unwrap_or_default();
        let quota = match is_over {
            true => split.quota.or(quota),
            false => quota.or(split.quota),
        };
        let Some(quota) = quota else {
            self.splits.entry(account.clone()).or_default().included += leased + unleased;
            return;
        };
        // What a shadow limit lets through without a lease is no usage of its quota.
        let is_shadow = self.shadows.contains(&counter.limit);
        let units = leased + if is_shadow { 0 } else { unleased };
        let highest = self.highest.entry(counter).or_default();
        *highest = (quota + cap).max(*highest);
        let left = |s: &Split| quota.saturating_sub(s.included + s.overage.saturating_sub(cap));
        let included = units.min(left(&split));
        let beyond = units - included;
        self.hold(account, counter.limit, beyond.max(self.held(account)), time);
        let paid = self.spend(account, beyond);
        let starts_overage = kind != Overage::Reject && split.overage == 0 && paid < beyond;
        split.included += included;
        split.credits += paid;
        split.overage += beyond - paid;
        self.hold(
            account,
            counter.limit,
            row.out.saturating_sub(left(&split)),
            time,
        );
        if units > 0 && !row.closed && !is_shadow {
            let taken = u128::from(quota - left(&split));
            let is_reached =
                |p: &u8| quota > 0 && taken * 100 >= u128::from(*p) * u128::from(quota);
            let reached = [50, 80, 100].into_iter().filter(is_reached);
            for event in reached.chain(starts_overage.then_some(OVERAGE)) {
                let event = (account.clone(), event);
                if !self.events.contains(&event) {
                    self.events.push(event);
                }
            }
        }
        let is_kept = split.quota.is_some()
            || kind != Overage::Reject
            || beyond > 0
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
            let missing = wanted.saturating_sub(self.held(account));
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

    fn spend(&mut self, account: &AccountId, most: u64) -> u64 {
        let mut rest = most;
        for at in self.in_order() {
            let credit = &mut self.credits[at];
            let held = credit.held_by.entry(account.clone()).or_default();
            let units = rest.min(*held);
            *held -= units;
            credit.spent += units;
            rest -= units;
            self.spenders
                .extend((units > 0).then(|| (at, account.clone())));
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
