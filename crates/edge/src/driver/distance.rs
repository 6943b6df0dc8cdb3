//! [`Distance`]: tells checks how far away the cluster is, and warns if that is too far.

use crate::cache::PrincipalCache;
use std::sync::atomic::Ordering;

/// How many round trips a check may need: one for its caller, one for units, and two if those are at
/// another edge.
const ROUND_TRIPS_OF_A_CHECK: u64 = 4;

pub(super) struct Distance {
    round_trip_ms_max: u64,
    has_warned: bool,
}

impl Distance {
    pub(super) fn new(cold_deadline_ms: u64) -> Self {
        Self {
            round_trip_ms_max: cold_deadline_ms / ROUND_TRIPS_OF_A_CHECK,
            has_warned: false,
        }
    }

    pub(super) fn note(&mut self, cache: &PrincipalCache, round_trip_ms: u64) {
        cache.round_trip_ms.store(round_trip_ms, Ordering::Relaxed);
        if round_trip_ms <= self.round_trip_ms_max / 2 {
            self.has_warned = false;
        } else if round_trip_ms > self.round_trip_ms_max
            && !std::mem::replace(&mut self.has_warned, true)
        {
            tracing::warn!(
                round_trip_ms,
                "a node is so far away that checks within their limits may be unavailable: raise \
                 `edge.cold_deadline` to {} ms or more, or move this edge nearer",
                round_trip_ms.saturating_mul(ROUND_TRIPS_OF_A_CHECK + 1)
            );
        }
    }
}
