//! Publishes how full the budgets of memory for subjects are, and raises an alarm before they are full.

use crate::machine::AlarmCounts;
use std::sync::atomic::{AtomicU64, Ordering};
use tollgate_core::model::subject_memory::Fullness;

/// The alarm is raised when a budget is this full.
const ALARM_PERCENT: u64 = 80;
/// It is raised again only after the budget was less full than this.
const CALM_PERCENT: u64 = 70;

/// One budget, for metrics.
#[derive(Debug, Default)]
pub struct BudgetMetrics {
    /// The bytes that subjects take.
    pub bytes: AtomicU64,
    /// See [`Fullness::percent`].
    pub percent: AtomicU64,
    /// The subjects that were turned away.
    pub turned_away: AtomicU64,
}

/// Watches one budget.
pub(super) struct BudgetWatch {
    /// The key that sets it in the `[subjects]` section.
    key: &'static str,
    is_alarmed: bool,
}

impl BudgetWatch {
    pub(super) fn new(key: &'static str) -> Self {
        let is_alarmed = false;
        Self { key, is_alarmed }
    }

    pub(super) fn see(
        &mut self,
        fullness: &Fullness,
        metrics: &BudgetMetrics,
        alarms: &AlarmCounts,
    ) {
        metrics.bytes.store(fullness.bytes, Ordering::Relaxed);
        metrics.percent.store(fullness.percent, Ordering::Relaxed);
        self.is_alarmed &= fullness.percent >= CALM_PERCENT;
        if fullness.percent >= ALARM_PERCENT && !std::mem::replace(&mut self.is_alarmed, true) {
            alarms.note_subject_memory();
            tracing::warn!(
                percent = fullness.percent,
                largest_customer = fullness.largest.as_deref(),
                "the memory for users and addresses is nearly full. Once it is, checks of new ones \
                 are unavailable. Raise `{}` in the section [subjects], or look for a flood",
                self.key
            );
        }
    }
}
