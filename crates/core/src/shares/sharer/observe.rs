//! Measures the demand of the cells, and drops expired shares.
//!
//! A driver calls [`Sharer::observe`] about every 250 ms. If it knows which cells checks have used, it
//! may replace most of these calls with [`Sharer::observe_active`], or skip them. An expired share
//! admits nothing even before it is dropped, because its deadline is in the cell.

use super::{Sharer, SharerCell};
use crate::base::time::Mono;
use crate::model::account::AccountId;
use crate::model::share::BEAT_MS;
use std::collections::BTreeSet;

impl<C: SharerCell> Sharer<C> {
    /// Measures the demand of every cell and drops expired shares. It visits each open account once.
    pub fn observe(&mut self, now: Mono) {
        let is_tick = self.take_tick(now);
        (self.is_still, self.next_return) = (true, Mono(u64::MAX));
        for state in self.slots.values_mut() {
            for (account, row) in &mut state.rows {
                let overrun = row.end_if_over(now);
                self.counts.overrun = self.counts.overrun.saturating_add(overrun);
                if row.observe(now, is_tick) {
                    self.unsent.insert(account.clone());
                }
                self.is_still = self.is_still && row.is_still();
                self.next_return = row
                    .returns_at()
                    .into_iter()
                    .fold(self.next_return, Mono::min);
            }
        }
    }

    /// Works like [`Self::observe`] for the accounts in `active` only, and removes those from it that
    /// have nothing to measure any more. `active` must contain every account that was used after
    /// `since`, which is the time of the previous observation. `visit` is called with each of their cells.
    pub fn observe_active(
        &mut self,
        now: Mono,
        since: Mono,
        active: &mut BTreeSet<AccountId>,
        mut visit: impl FnMut(&AccountId, &C),
    ) {
        self.take_tick(since);
        let is_tick = self.take_tick(now);
        active.retain(|account| {
            let state = self.slots.get_mut(&account.slot());
            let Some(row) = state.and_then(|state| state.rows.get_mut(account)) else {
                return false;
            };
            row.skip_until(since);
            let overrun = row.end_if_over(now);
            self.counts.overrun = self.counts.overrun.saturating_add(overrun);
            if row.observe(now, is_tick) {
                self.unsent.insert(account.clone());
            }
            visit(account, &row.cell);
            !row.is_still()
        });
    }

    /// The accounts that must be observed even if no check uses them.
    pub fn active(&self) -> impl Iterator<Item = &AccountId> {
        let rows = self.slots.values().flat_map(|state| &state.rows);
        let rows = rows.filter(|(_, row)| !row.is_still());
        rows.map(|(account, _)| account)
    }

    /// True if the last call of [`Self::observe`] left no account [active](Self::active).
    #[must_use]
    pub fn is_still(&self) -> bool {
        self.is_still
    }

    /// When [`Self::observe`] next has an unused share to return.
    #[must_use]
    pub fn next_return(&self) -> Mono {
        self.next_return
    }

    /// Notes that no cell was used from its last observation until `at`, so that this time does not
    /// dilute the next measurement of demand. Call this before [`Self::observe`] if calls were left out.
    pub fn skip_until(&mut self, at: Mono) {
        self.take_tick(at);
        let rows = self.slots.values_mut().flat_map(|s| s.rows.values_mut());
        rows.for_each(|row| row.skip_until(at));
    }

    /// True once in each tick. Changes that are not urgent are reported only then.
    fn take_tick(&mut self, now: Mono) -> bool {
        let tick = now.0 / BEAT_MS;
        std::mem::replace(&mut self.tick, tick) != tick
    }
}
