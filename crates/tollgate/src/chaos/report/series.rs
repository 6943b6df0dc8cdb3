//! Counts over time and latency histograms, whose size is bounded however long a run takes.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The most buckets that [`Traffic`] holds. In a longer run, the buckets become wider.
const BUCKETS_MAX: u64 = 4096;

/// The most steps that [`Units`] holds. In a longer run, the steps become wider.
const STEPS_MAX: u64 = 512;

/// The most distinct reasons that are counted by name. Further ones are counted as `other`.
const REASONS_MAX: usize = 32;

/// The longest reason that is counted by name, in bytes.
const REASON_BYTES_MAX: usize = 64;

/// What a client learned from one request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// The request was admitted.
    Admitted,
    /// The request was refused by a rule, such as a used-up quota or a revoked key.
    Refused,
    /// The edge answered that it could not decide.
    Unavailable,
    /// The request was sent and got no decision, so it may have been admitted.
    Unknown,
    /// The client could not connect, so the request was not sent.
    Unsent,
}

impl Outcome {
    /// Every outcome, in the order in which the report shows them.
    pub const ALL: [Self; 5] = [
        Self::Admitted,
        Self::Refused,
        Self::Unavailable,
        Self::Unknown,
        Self::Unsent,
    ];
}

/// A latency histogram with eight bins for each power of two, so it errs by at most 12.5%.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Histogram {
    /// The number of requests in each bin, by the bin's highest latency in microseconds.
    pub bins: BTreeMap<u64, u64>,
    /// The highest latency, in microseconds.
    pub max_us: u64,
}

impl Histogram {
    /// Records one latency.
    pub fn record(&mut self, latency_us: u64) {
        let dropped_bits = latency_us.max(1).ilog2().saturating_sub(3);
        let bin = latency_us | ((1 << dropped_bits) - 1);
        *self.bins.entry(bin).or_default() += 1;
        self.max_us = self.max_us.max(latency_us);
    }

    /// Adds the latencies of `other`.
    pub fn merge(&mut self, other: &Self) {
        for (bin, count) in &other.bins {
            *self.bins.entry(*bin).or_default() += count;
        }
        self.max_us = self.max_us.max(other.max_us);
    }

    /// The number of recorded latencies.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.bins.values().sum()
    }

    /// The latency that `per_mille` of 1,000 requests did not exceed, or `None` if it is empty.
    #[must_use]
    pub fn quantile_us(&self, per_mille: u64) -> Option<u64> {
        let rank = self.count().saturating_mul(per_mille).div_ceil(1000);
        let mut seen = 0;
        self.bins.iter().find_map(|(bin, count)| {
            seen += count;
            (seen >= rank).then_some(self.max_us.min(*bin))
        })
    }
}

/// The requests that were sent in one interval.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bucket {
    /// The number of requests with each outcome.
    pub counts: BTreeMap<Outcome, u64>,
    /// The latency of all requests that reached an edge.
    pub latency: Histogram,
}

impl Bucket {
    /// Adds the requests of `other`.
    pub fn merge(&mut self, other: &Self) {
        for (outcome, count) in &other.counts {
            *self.counts.entry(*outcome).or_default() += count;
        }
        self.latency.merge(&other.latency);
    }
}

/// All requests of a run, by time, by outcome and by reason.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Traffic {
    /// The width of a bucket. It starts at one second, and doubles as the run gets longer.
    pub bucket_ms: u64,
    /// The buckets, from the start of the run.
    pub buckets: Vec<Bucket>,
    /// The latency of each outcome over the whole run.
    pub latency: BTreeMap<Outcome, Histogram>,
    /// The number of refusals with each reason code.
    pub reasons: BTreeMap<String, u64>,
}

impl Default for Traffic {
    fn default() -> Self {
        Self {
            bucket_ms: 1000,
            buckets: Vec::new(),
            latency: BTreeMap::new(),
            reasons: BTreeMap::new(),
        }
    }
}

impl Traffic {
    /// Records a request that was sent at `at_ms`. Requests may be recorded in any order.
    pub fn record(&mut self, at_ms: u64, outcome: Outcome, latency_us: u64) {
        let (buckets, width) = (&mut self.buckets, &mut self.bucket_ms);
        let bucket = slot(buckets, width, BUCKETS_MAX, at_ms, Bucket::merge);
        *bucket.counts.entry(outcome).or_default() += 1;
        if outcome != Outcome::Unsent {
            bucket.latency.record(latency_us);
        }
        self.latency.entry(outcome).or_default().record(latency_us);
    }

    /// Records a refusal with its reason code. The reason `unavailable` is an outcome of its own.
    pub fn record_refusal(&mut self, at_ms: u64, reason: &str, latency_us: u64) {
        let outcome = match reason {
            "unavailable" => Outcome::Unavailable,
            _ => Outcome::Refused,
        };
        self.record(at_ms, outcome, latency_us);
        if let Some(count) = self.reasons.get_mut(reason) {
            *count += 1;
        } else {
            let fits = self.reasons.len() < REASONS_MAX && reason.len() <= REASON_BYTES_MAX;
            let name = if fits { reason } else { "other" };
            *self.reasons.entry(name.to_owned()).or_default() += 1;
        }
    }

    /// The number of requests with this outcome.
    #[must_use]
    pub fn count(&self, outcome: Outcome) -> u64 {
        self.latency.get(&outcome).map_or(0, Histogram::count)
    }

    /// The number of all requests.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.latency.values().map(Histogram::count).sum()
    }
}

/// Units over time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Units {
    /// The width of a step. It doubles as the run gets longer.
    pub step_ms: u64,
    /// The units in each step, from the start of the run.
    pub steps: Vec<u64>,
}

impl Default for Units {
    fn default() -> Self {
        Self {
            step_ms: 125,
            steps: Vec::new(),
        }
    }
}

impl Units {
    /// Adds `units` at the time `at_ms`. Times may come in any order.
    pub fn add(&mut self, at_ms: u64, units: u64) {
        let (steps, width) = (&mut self.steps, &mut self.step_ms);
        *slot(steps, width, STEPS_MAX, at_ms, |sum, more| *sum += more) += units;
    }

    /// The sum of all steps.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.steps.iter().sum()
    }
}

/// Returns the slot that covers `at_ms`. If it lies beyond `slots_max`, neighbouring slots are
/// merged and `width_ms` is doubled until it fits.
fn slot<'a, T: Default>(
    slots: &'a mut Vec<T>,
    width_ms: &mut u64,
    slots_max: u64,
    at_ms: u64,
    merge: impl Fn(&mut T, &T),
) -> &'a mut T {
    *width_ms = (*width_ms).max(1);
    while at_ms / *width_ms >= slots_max {
        let merged = slots.chunks(2).map(|pair| {
            let mut sum = T::default();
            pair.iter().for_each(|part| merge(&mut sum, part));
            sum
        });
        *slots = merged.collect();
        *width_ms *= 2;
    }
    let index = usize::try_from(at_ms / *width_ms).unwrap_or_default();
    if slots.len() <= index {
        slots.resize_with(index + 1, T::default);
    }
    &mut slots[index]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_day_of_requests_fits_the_bounds_and_loses_none() {
        let (mut traffic, mut units) = (Traffic::default(), Units::default());
        for second in 0..86_400 {
            traffic.record_refusal(second * 1000, &format!("reason {second}"), second);
            units.add(second * 1000, 3);
        }
        assert_eq!((traffic.bucket_ms, traffic.buckets.len()), (32_000, 2700));
        let counts = traffic.buckets.iter().flat_map(|b| b.counts.values());
        assert_eq!(counts.sum::<u64>(), 86_400);
        assert_eq!(traffic.reasons.len(), REASONS_MAX + 1);
        assert_eq!((units.steps.len(), units.total()), (338, 3 * 86_400));
    }

    #[test]
    fn quantiles_are_at_most_an_eighth_too_high() {
        let mut histogram = Histogram::default();
        assert_eq!(histogram.quantile_us(500), None);
        (0..=10_000).for_each(|latency| histogram.record(latency));
        assert_eq!(histogram.quantile_us(500), Some(5119));
        assert_eq!(histogram.quantile_us(1000), Some(10_000));
    }
}
