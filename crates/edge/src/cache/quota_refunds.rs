//! [`QuotaRefunds`]: the units that callers have given back to quotas of the plain rate limiter.
//!
//! The ledger never takes back a unit that was used. A refund therefore stays at the edge that got it, and
//! the next calls of the same identifier there spend it first. It ends with its window.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use tollgate_core::base::ids::Units;
use tollgate_core::base::recent::RecentMap;
use tollgate_core::base::time::LedgerTime;
use tollgate_core::model::account::AccountId;
use tollgate_core::model::calendar::Calendar;
use tollgate_core::model::limiter::Counter;

/// The refunds of at least this many identifiers are kept.
const KEPT: usize = 100_000;

/// The refunded units of each counter, with the end of their window.
pub(crate) struct QuotaRefunds {
    units: Mutex<RecentMap<AccountId, (Units, LedgerTime)>>,
    /// Until this is set, calls take no lock.
    is_used: AtomicBool,
}

impl Default for QuotaRefunds {
    fn default() -> Self {
        Self {
            units: Mutex::new(RecentMap::new(KEPT)),
            is_used: AtomicBool::new(false),
        }
    }
}

impl QuotaRefunds {
    /// Adds units, but keeps no more than the identifier has `used` in the window.
    pub(crate) fn add(&self, counter: &Counter, time: LedgerTime, units: Units, used: Units) {
        let window = || Calendar::default().span(counter.limit().period().window(), time);
        let Some(window) = (units > 0).then(window).flatten() else {
            return;
        };
        self.is_used.store(true, Ordering::Relaxed);
        let mut all = self.units.lock().unwrap_or_else(PoisonError::into_inner);
        let kept = all.get_or_insert_with(counter.account().clone(), Default::default);
        let before = if time < kept.1 { kept.0 } else { 0 };
        *kept = (before.saturating_add(units).min(used), window.end);
    }

    /// Takes up to `most` units. Returns how many it took, and how many are left.
    pub(crate) fn take(&self, counter: &Counter, time: LedgerTime, most: Units) -> (Units, Units) {
        if !self.is_used.load(Ordering::Relaxed) {
            return (0, 0);
        }
        let mut all = self.units.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(&(units, end)) = all.get(counter.account()).filter(|(_, end)| time < *end) else {
            return (0, 0);
        };
        let left = units.saturating_sub(most);
        *all.get_or_insert_with(counter.account().clone(), Default::default) = (left, end);
        (units - left, left)
    }
}
