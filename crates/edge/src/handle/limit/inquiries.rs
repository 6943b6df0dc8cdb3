//! Answers the admin API's questions about the plain rate limiter.

use super::LimitCall;
use crate::api::{LimitRequest, Reason};
use crate::handle::Edge;
use serde::Serialize;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use tollgate_core::base::tagged::Tagged;
use tollgate_core::protocol::buckets::BucketAction;
use tollgate_core::protocol::inquiry::{
    IdentifierInquiry, IdentifierState, NamespaceTraffic, ReasonCounts,
};
use tollgate_core::protocol::relay::RELAYED_BYTES_MAX;

/// The first entries of a list that fit into so many bytes.
fn fitting<T: Serialize>(entries: impl IntoIterator<Item = T>, bytes: usize) -> Vec<T> {
    let mut room = Some(bytes);
    let fits = |entry: &T| {
        room = room.and_then(|room| room.checked_sub(Tagged(entry).size_bytes()));
        room.is_some()
    };
    entries.into_iter().take_while(fits).collect()
}

/// The entries with the most calls that fit into so many bytes.
fn busiest(mut entries: Vec<(String, ReasonCounts)>, bytes: usize) -> Vec<(String, ReasonCounts)> {
    entries.sort_by_key(|(_, counts)| Reverse(counts.values().sum::<u64>()));
    fitting(entries, bytes)
}

fn sum<'a>(counts: impl IntoIterator<Item = &'a BTreeMap<Reason, u64>>) -> ReasonCounts {
    let mut sums = ReasonCounts::new();
    for (reason, count) in counts.into_iter().flatten() {
        *sums.entry(reason.to_string()).or_default() += count;
    }
    sums
}

impl Edge {
    pub(in crate::handle) fn find_namespaces(&self) -> Vec<(String, ReasonCounts)> {
        let mut all = Vec::new();
        (self.cache.limit_traffic)
            .read_all(|name, traffic| all.push((name.to_owned(), sum(traffic.rules.values()))));
        busiest(all, RELAYED_BYTES_MAX * 7 / 8)
    }

    pub(in crate::handle) fn find_namespace(&self, namespace: &str) -> NamespaceTraffic {
        let traffic = self.cache.limit_traffic.read(namespace, |traffic| {
            let rules = traffic
                .rules
                .iter()
                .map(|(rule, counts)| (rule.clone(), sum([counts])));
            NamespaceTraffic {
                rules: busiest(rules.collect(), RELAYED_BYTES_MAX / 2),
                refused: fitting(traffic.refused.iter().cloned(), RELAYED_BYTES_MAX * 3 / 8),
                limits: traffic.limits.iter().copied().collect(),
            }
        });
        traffic.unwrap_or_default()
    }

    pub(in crate::handle) async fn find_identifier(
        &self,
        inquiry: &IdentifierInquiry,
    ) -> Option<Vec<IdentifierState>> {
        let namespace = self.namespace(&inquiry.namespace).await.ok()?;
        let peek = LimitRequest {
            peek: true,
            ..LimitRequest::new(&inquiry.namespace, &inquiry.identifier)
        };
        let mut states: Vec<IdentifierState> = Vec::new();
        // A limit that was stated may be that of a call, or an override of Envoy, which ignores the rules.
        for stated in std::iter::once(None).chain(inquiry.limits.iter().copied().map(Some)) {
            let request = LimitRequest {
                limit: stated,
                ..peek
            };
            let call = LimitCall::new(self, request, namespace.clone(), stated.is_none());
            let Some(limit) = call
                .limit
                .filter(|limit| states.iter().all(|it| it.limit != *limit))
            else {
                continue;
            };
            if inquiry.resets && limit.period().bucket_ms().is_some() {
                call.refill(BucketAction::Reset).await.ok()?;
            }
            let state = Some(call.enforce().await).filter(|it| it.reason != Reason::Unavailable)?;
            let rule = call.label().map(str::to_owned);
            states.push(IdentifierState {
                limit,
                rule,
                remaining: state.remaining,
                reset_ms: state.reset_ms,
            });
        }
        Some(states)
    }
}
