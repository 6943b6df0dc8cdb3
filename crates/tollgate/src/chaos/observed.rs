//! Sums up what the clients of a run were told. Its size does not grow with the number of checks.

use super::catalog::{Customer, TestKey};
use super::report::{LimitUse, Outcome, Traffic};
use crate::harness::load::{Answer, LoadError};
use std::time::Duration;

/// Converts a duration to whole milliseconds.
pub(super) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// What clients know about one customer's quota.
pub(super) struct Quota {
    pub(super) usage: LimitUse,
    /// The total of `usage.admitted`.
    pub(super) admitted: u64,
    /// When the admitted units first exceeded the limit.
    pub(super) exceeded_at_ms: Option<u64>,
    /// True once a check of a single unit was refused because the quota was used up.
    pub(super) is_used_up: bool,
}

/// A key that the run creates after a recovery, and revokes during the next fault.
pub(super) struct ExtraKey {
    pub(super) key: TestKey,
    /// When the cluster acknowledged its revocation.
    pub(super) revoked_at_ms: Option<u64>,
    /// When the last admitted check was sent, and to which edge.
    pub(super) last_admitted: Option<(u64, usize)>,
}

/// Selects one of the run's keys.
#[derive(Debug, Clone, Copy)]
pub(super) enum KeyIndex {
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
    pub(super) took: Duration,
}

/// Everything that clients saw.
#[derive(Default)]
pub(super) struct Observed {
    pub(super) traffic: Traffic,
    /// The quotas, by the index of their customer.
    pub(super) quotas: Vec<Quota>,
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
            admitted: 0,
            exceeded_at_ms: None,
            is_used_up: false,
        };
        Self {
            quotas: customers.iter().map(quota).collect(),
            ..Self::default()
        }
    }

    /// Registers a key before it is created, so that the cleanup cannot miss it.
    pub(super) fn add_key(&mut self, key: TestKey) -> usize {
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
        let outcome = match result {
            Ok(answer) if answer.allowed => {
                let answered_ms = sent.at_ms + millis(sent.took);
                quota.usage.admitted.add(answered_ms, sent.cost);
                quota.admitted += sent.cost;
                if quota.admitted > quota.usage.limit {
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
