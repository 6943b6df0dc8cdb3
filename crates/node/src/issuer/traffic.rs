//! Keeps the counts of checks that edges have sent in the last hour. They stay in this node's
//! memory, and are used only for monitoring.

use std::collections::BTreeMap;
use tollgate_api::traffic::{Traffic, TrafficStep};
use tollgate_core::base::time::LedgerTime;
use tollgate_core::protocol::traffic::{CheckTotals, REASONS_MAX, TRAFFIC_INTERVAL_MS};

/// The length of one step.
const STEP_MS: u64 = 10_000;
/// The number of steps that are kept, which is one hour.
const STEPS: u64 = 360;

// The checks of one message fall into at most two steps.
const _: () = assert!(TRAFFIC_INTERVAL_MS <= STEP_MS);

/// The checks of all edges, summed by step.
#[derive(Debug)]
pub(crate) struct TrafficHistory {
    since: LedgerTime,
    /// The steps that have checks, by their number since 1970.
    steps: BTreeMap<u64, TrafficStep>,
}

impl TrafficHistory {
    /// An empty history that begins now.
    pub(crate) fn new(now: LedgerTime) -> Self {
        Self {
            since: now,
            steps: BTreeMap::new(),
        }
    }

    /// Adds the checks that an edge has answered between two of its messages.
    ///
    /// They are spread over the interval that ends now. Otherwise a steady load would look uneven,
    /// because some steps get more messages than others.
    pub(super) fn add(&mut self, now: LedgerTime, before: &CheckTotals, totals: &CheckTotals) {
        let current = now.0 / STEP_MS;
        if !self.steps.contains_key(&current) {
            // This also drops steps in the future, after the clock was set back.
            self.steps
                .retain(|number, _| *number <= current && current - *number < STEPS);
        }
        let earlier_ms = TRAFFIC_INTERVAL_MS.saturating_sub(now.0 % STEP_MS);
        let split = |count: u64| {
            let earlier = count.saturating_mul(earlier_ms) / TRAFFIC_INTERVAL_MS;
            [
                (current.saturating_sub(1), earlier),
                (current, count - earlier),
            ]
        };
        for (number, count) in split(totals.allowed.saturating_sub(before.allowed)) {
            let step = self.steps.entry(number).or_default();
            step.allowed = step.allowed.saturating_add(count);
        }
        for (reason, total) in &totals.refused {
            let known = before.refused.get(reason).copied().unwrap_or(0);
            for (number, count) in split(total.saturating_sub(known)) {
                add_refused(
                    self.steps.entry(number).or_default(),
                    reason.as_str(),
                    count,
                );
            }
        }
    }

    /// The steps of the hour that ends now.
    pub(crate) fn last_hour(&self, now: LedgerTime) -> Traffic {
        let current = now.0 / STEP_MS;
        let step = |number| TrafficStep {
            time_ms: number * STEP_MS,
            ..self.steps.get(&number).cloned().unwrap_or_default()
        };
        Traffic {
            step_ms: STEP_MS,
            since_ms: self.since.0,
            steps: (current.saturating_sub(STEPS - 1)..=current)
                .map(step)
                .collect(),
        }
    }
}

/// A step names at most [`REASONS_MAX`] reasons, so that an edge cannot fill the memory with
/// invented ones. Further reasons count only in the total.
fn add_refused(step: &mut TrafficStep, reason: &str, count: u64) {
    step.refused = step.refused.saturating_add(count);
    let reasons = &mut step.refused_by_reason;
    if let Some(sum) = reasons.get_mut(reason) {
        *sum = sum.saturating_add(count);
    } else if count > 0 && reasons.len() < REASONS_MAX {
        reasons.insert(reason.to_owned(), count);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tollgate_core::model::account::Name;

    const NOON: u64 = 12 * 3_600_000;

    fn totals(allowed: u64, reason: &str, refused: u64) -> CheckTotals {
        let refused = [(Name::new(reason).unwrap(), refused)].into();
        CheckTotals { allowed, refused }
    }

    #[test]
    fn the_growth_of_an_edges_counts_is_spread_over_the_interval() {
        let mut history = TrafficHistory::new(LedgerTime(0));
        let (first, second) = (totals(7, "seat_limit", 1), totals(107, "seat_limit", 11));
        history.add(LedgerTime(NOON - 4000), &CheckTotals::default(), &first);
        history.add(LedgerTime(NOON + 1000), &first, &second);
        let steps = history.last_hour(LedgerTime(NOON + 2000)).steps;
        let shown = |step: &TrafficStep| (step.time_ms, step.allowed, step.refused);
        let newest: Vec<_> = steps[357..].iter().map(shown).collect();
        assert_eq!(
            newest,
            [(NOON - 20_000, 0, 0), (NOON - 10_000, 87, 9), (NOON, 20, 2)]
        );
        assert_eq!(steps[358].refused_by_reason["seat_limit"], 9);
    }

    #[test]
    fn neither_time_nor_invented_reasons_grow_the_history_without_bound() {
        let mut history = TrafficHistory::new(LedgerTime(0));
        let none = CheckTotals::default();
        for number in 0..1000 {
            let now = LedgerTime(NOON + number * STEP_MS);
            history.add(now, &none, &totals(u64::MAX, "seat_limit", u64::MAX));
        }
        assert_eq!(history.steps.len(), 360);
        let now = LedgerTime(NOON - 1);
        for number in 0..100 {
            history.add(now, &none, &totals(0, &format!("reason-{number}"), 1));
        }
        let step = history.last_hour(now).steps.pop().unwrap();
        assert_eq!(
            (step.refused, step.refused_by_reason.len()),
            (100, REASONS_MAX)
        );
    }
}
