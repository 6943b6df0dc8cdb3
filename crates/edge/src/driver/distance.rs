//! [`Distance`]: tells checks how far away the cluster is, and warns if that is too far.

use crate::cache::PrincipalCache;
use std::sync::atomic::Ordering;
use tollgate_core::base::time::Mono;

/// How many round trips a check may need: one for its caller, one for units, and two if those are at
/// another edge.
const ROUND_TRIPS_OF_A_CHECK: u64 = 4;
/// For how long the round trip must be too long, because a single slow answer says nothing.
const TOO_FAR_MS: u64 = 5000;

pub(super) struct Distance {
    round_trip_ms_max: u64,
    too_far_since: Option<Mono>,
    has_warned: bool,
}

impl Distance {
    pub(super) fn new(cold_deadline_ms: u64) -> Self {
        Self {
            round_trip_ms_max: cold_deadline_ms / ROUND_TRIPS_OF_A_CHECK,
            too_far_since: None,
            has_warned: false,
        }
    }

    pub(super) fn note(&mut self, now: Mono, cache: &PrincipalCache, round_trip_ms: u64) {
        cache.round_trip_ms.store(round_trip_ms, Ordering::Relaxed);
        let is_too_far = round_trip_ms > self.round_trip_ms_max;
        self.too_far_since = is_too_far.then(|| self.too_far_since.unwrap_or(now));
        if round_trip_ms <= self.round_trip_ms_max / 2 {
            self.has_warned = false;
        } else if (self.too_far_since).is_some_and(|at| now.since_ms(at) >= TOO_FAR_MS)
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
