//! Sums up what the clients of a run were told. Its size does not grow with the number of checks,
//! unless [`Quota::admissions`] are asked for.

use super::catalog::{Customer, Key};
use super::report::{LimitUse, Outcome, Traffic};
use crate::harness::load::{Answer, LoadError};
use hdrhistogram::Histogram;
use std::time::{Duration, Instant};

/// Converts a duration to whole milliseconds.
pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// An admitted check. The edge admitted it at some time between `asked` and `answered`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Admission {
    pub(crate) asked: Instant,
    pub(crate) answered: Instant,
    pub(crate) cost: u64,
}

/// What clients know about one customer's quota.
#[derive(Default)]
pub(crate) struct Quota {
    pub(crate) usage: LimitUse,
    /// See [`Customer::windows`].
    pub(crate) windows: &'static [(&'static str, u64)],
    /// The total of `usage.admitted`.
    pub(crate) admitted: u64,
    /// When the admitted units first exceeded the limit.
    pub(super) exceeded_at_ms: Option<u64>,
    /// True once a check of a single unit was refused because the quota was used up.
    pub(super) is_used_up: bool,
    /// The checks that were refused because the quota was used up or no units arrived in time.
    pub(crate) refused_for_units: u64,
    /// Every admitted check, if this is set before the load starts. It is for judging a rate.
    pub(crate) admissions: Option<Vec<Admission>>,
}

impl Quota {
    /// The units that were admitted beyond the limit.
    pub(super) fn over_issued(&self) -> u64 {
        self.admitted.saturating_sub(self.usage.final_limit())
    }

    /// The admitted units that are missing from a count of the cluster.
    pub(super) fn missing_from(&self, counted: u64) -> u64 {
        self.admitted.saturating_sub(counted)
    }

    /// The units in a count of the cluster that nobody can have been admitted. A check without a
    /// response may have been, so it explains up to its cost.
    pub(super) fn surplus_in(&self, counted: u64) -> u64 {
        counted.saturating_sub(self.admitted + self.usage.unknown)
    }
}

/// A key that the run creates after a recovery, and revokes during the next fault.
pub(super) struct ExtraKey {
    pub(super) key: Key,
    /// When the cluster acknowledged its revocation.
    pub(super) revoked_at_ms: Option<u64>,
    /// When the last admitted check was sent, and to which edge.
    pub(super) last_admitted: Option<(u64, usize)>,
}

/// Selects one of the run's keys.
#[derive(Debug, Clone, Copy)]
pub(crate) enum KeyIndex {
    /// The key that this customer has for the whole run.
    Customer(usize),
    /// One of the [`ExtraKey`]s.
    Extra(usize),
}

/// One check that was sent.
pub(super) struct Sent {
    pub(super) edge: usize,
    pub(super) key: KeyIndex,
    pub(super) cost: u64,
    pub(super) at_ms: u64,
    pub(super) asked: Instant,
    pub(super) took: Duration,
}

/// Everything that clients saw.
#[derive(Default)]
pub(crate) struct Observed {
    pub(crate) traffic: Traffic,
    /// The latency of decisions in nanoseconds, if this is set before the load starts. It leaves out
    /// the customers whose admissions are kept, because their checks wait for a rate.
    pub(crate) latency: Option<Histogram<u64>>,
    /// The quotas, by the index of their customer.
    pub(crate) quotas: Vec<Quota>,
    pub(super) extra_keys: Vec<ExtraKey>,
}

impl Observed {
    pub(super) fn new(customers: &[Customer]) -> Self {
        let quota = |customer: &Customer| Quota {
            usage: LimitUse {
                name: customer.id.clone(),
                limit: customer.quota,
                ..LimitUse::default()
            },
            windows: customer.windows,
            ..Quota::default()
        };
        Self {
            quotas: customers.iter().map(quota).collect(),
            ..Self::default()
        }
    }

    /// Registers a key before it is created, so that the cleanup cannot miss it.
    pub(crate) fn add_key(&mut self, key: Key) -> usize {
        self.extra_keys.push(ExtraKey {
            key,
            revoked_at_ms: None,
            last_admitted: None,
        });
        self.extra_keys.len() - 1
    }

    pub(super) fn record(&mut self, sent: &Sent, result: &Result<Answer, LoadError>) {
        let latency_us = u64::try_from(sent.took.as_micros()).unwrap_or(u64::MAX);
        let quota = &mut self.quotas[match sent.key {
            KeyIndex::Customer(customer) => customer,
            KeyIndex::Extra(index) => self.extra_keys[index].key.customer,
        }];
        if let (Some(latency), Ok(_), None) = (&mut self.latency, result, &quota.admissions) {
            latency.saturating_record(u64::try_from(sent.took.as_nanos()).unwrap_or(u64::MAX));
        }
        let outcome = match result {
            Ok(answer) if answer.allowed => {
                let answered_ms = sent.at_ms + millis(sent.took);
                quota.usage.admitted.add(answered_ms, sent.cost);
                quota.admitted += sent.cost;
                if let Some(admissions) = &mut quota.admissions {
                    admissions.push(Admission {
                        asked: sent.asked,
                        answered: sent.asked + sent.took,
                        cost: sent.cost,
                    });
                }
                if quota.over_issued() > 0 {
                    quota.exceeded_at_ms.get_or_insert(answered_ms);
                }
                if let KeyIndex::Extra(index) = sent.key {
                    let last = &mut self.extra_keys[index].last_admitted;
                    *last = (*last).max(Some((sent.at_ms, sent.edge)));
                }
                Outcome::Admitted
            }
            Ok(Answer { reason, .. }) => {
                quota.is_used_up |= reason == "quota_exceeded" && sent.cost == 1;
                let lacks_units = ["quota_exceeded", "unavailable"].contains(&reason.as_str());
                quota.refused_for_units += u64::from(lacks_units);
                self.traffic.record_refusal(sent.at_ms, reason, latency_us);
                return;
            }
            Err(LoadError::Connect { .. }) => Outcome::Unsent,
            // An error status may come from a proxy that lost the edge's answer.
            Err(LoadError::Unknown { .. } | LoadError::Status { .. }) => {
                quota.usage.unknown += sent.cost;
                Outcome::Unknown
            }
        };
        self.traffic.record(sent.at_ms, outcome, latency_us);
    }
}
