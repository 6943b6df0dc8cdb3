//! Measures the cells, asks for units ahead of demand, and returns the units of idle cells.
//!
//! A driver calls [`Lessee::observe`] about every 250 ms. If it knows which cells checks have used,
//! it may replace most of these calls with [`Lessee::observe_active`], or skip them.

use super::{Lessee, LesseeCell};
use crate::base::time::Mono;
use crate::model::account::AccountId;
use std::collections::BTreeSet;

/// Units are requested ahead of demand this often, unless a cell runs short before. The requests of
/// all accounts then share a message.
const AHEAD_MS: u64 = 1000;

impl<C: LesseeCell> Lessee<C> {
    /// Measures the demand of every cell, asks ahead, and returns the units of idle cells. It visits
    /// each open account once.
    pub fn observe(&mut self, now: Mono) {
        let ahead = self.is_time_to_ask_ahead(now);
        self.observe_at = None;
        for (account, row) in self.rows.iter_mut() {
            let surrendered = row.observe(now, ahead);
            self.counts.surrendered = self.counts.surrendered.saturating_add(surrendered);
            if let Some(at) = row.due_at() {
                self.unsent.insert(account.clone(), at);
            }
            let next = [self.observe_at, row.observed_next(now)];
            self.observe_at = next.into_iter().flatten().min();
        }
    }

    /// Works like [`Self::observe`] for the accounts in `active` only, and removes those from it that
    /// have no demand any more. `active` must contain every account that was used after `since`, which
    /// is the time of the previous observation.
    pub fn observe_active(&mut self, now: Mono, since: Mono, active: &mut BTreeSet<AccountId>) {
        self.ahead_at = Some(since);
        let ahead = self.is_time_to_ask_ahead(now);
        active.retain(|account| {
            let Some(row) = self.rows.get_mut(account) else {
                return false;
            };
            row.skip_until(since);
            let surrendered = row.observe(now, ahead);
            self.counts.surrendered = self.counts.surrendered.saturating_add(surrendered);
            if let Some(at) = row.due_at() {
                self.unsent.insert(account.clone(), at);
            }
            row.has_demand()
        });
    }

    /// The accounts that have demand, and must be observed even if no check uses them.
    pub fn active(&self) -> impl Iterator<Item = &AccountId> {
        let rows = self.rows.iter().filter(|(_, row)| row.has_demand());
        rows.map(|(account, _)| account)
    }

    /// When [`Self::observe`] next has something to do, unless a check or a message comes first.
    #[must_use]
    pub fn next_observation(&self) -> Option<Mono> {
        self.observe_at
    }

    /// Notes that no cell was used from its last observation until `at`, so that this time does not
    /// dilute the next measurement of demand. Call this before [`Self::observe`] if calls were left out.
    pub fn skip_until(&mut self, at: Mono) {
        self.ahead_at = Some(at);
        self.rows.iter_mut().for_each(|(_, row)| row.skip_until(at));
    }

    fn is_time_to_ask_ahead(&mut self, now: Mono) -> bool {
        let is_due = self
            .ahead_at
            .is_none_or(|at| now >= at.next_multiple(AHEAD_MS));
        if is_due {
            self.ahead_at = Some(now);
        }
        is_due
    }
}
