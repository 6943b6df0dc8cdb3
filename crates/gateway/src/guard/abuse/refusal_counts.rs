//! Counts the requests that each limit of each plan has refused, for `tollgate_refusals_total`.

use std::collections::BTreeMap;
use std::sync::{PoisonError, RwLock};
use tollgate_core::model::account::Name;
use tollgate_http::metrics::{Counter, MetricLabels};

/// The most pairs of a plan and a limit that get a series of their own. A catalog may have a plan
/// for each customer, which would otherwise flood Prometheus.
const PAIRS_MAX: usize = 1000;

/// The value of both labels in the series that counts all further pairs. It is not a valid name.
const OTHER: &str = "(other)";

/// The refusals since the process started. A pair is added at its first refusal.
#[derive(Default)]
pub(crate) struct RefusalCounts {
    pairs: RwLock<BTreeMap<(Name, Name), Counter>>,
    other: Counter,
}

impl RefusalCounts {
    /// Counts one refusal.
    pub(super) fn count(&self, plan: &Name, limit: &Name) {
        let pair = (plan.clone(), limit.clone());
        let pairs = self.pairs.read().unwrap_or_else(PoisonError::into_inner);
        let is_full = pairs.len() >= PAIRS_MAX;
        if let Some(counter) = pairs.get(&pair).or(is_full.then_some(&self.other)) {
            counter.inc();
            return;
        }
        drop(pairs);
        let mut pairs = self.pairs.write().unwrap_or_else(PoisonError::into_inner);
        // Other threads may have added pairs between the two locks.
        if pairs.len() < PAIRS_MAX || pairs.contains_key(&pair) {
            pairs.entry(pair).or_default().inc();
        } else {
            self.other.inc();
        }
    }

    /// The labels and the count of each series.
    pub(crate) fn series(&self) -> Vec<(MetricLabels, u64)> {
        let labels =
            |plan: &str, limit: &str| vec![("plan", plan.to_owned()), ("limit", limit.to_owned())];
        let pairs = self.pairs.read().unwrap_or_else(PoisonError::into_inner);
        let named = pairs
            .iter()
            .map(|((plan, limit), count)| (labels(plan.as_str(), limit.as_str()), count.get()));
        let other = Some(self.other.get()).filter(|count| *count > 0);
        named
            .chain(other.map(|count| (labels(OTHER, OTHER), count)))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pairs_beyond_the_bound_share_one_series_and_no_refusal_is_lost() {
        let counts = RefusalCounts::default();
        let limit = Name::new("calls").unwrap();
        for _ in 0..2 {
            for plan in 0..PAIRS_MAX + 5 {
                counts.count(&Name::new(&format!("plan-{plan}")).unwrap(), &limit);
            }
        }
        let mut series = counts.series();
        let (labels, count) = series.pop().unwrap();
        assert_eq!((labels[0].1.as_str(), count), (OTHER, 10));
        assert_eq!(series.len(), PAIRS_MAX);
        assert!(series.iter().all(|(_, count)| *count == 2));
        assert!(Name::new(OTHER).is_err());
    }
}
