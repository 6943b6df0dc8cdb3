//! [`NetworkWatch`]: counts the networks that each key is used from.
//!
//! It only says when a key has reached the threshold. The ledger knows whether that is usual for the
//! key, because it hears from all edges and survives their restarts.

use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};
use tollgate_core::base::recent::RecentMap;
use tollgate_core::model::account::{Name, network};

pub(crate) const THRESHOLD_DEFAULT: u32 = 20;
pub(super) const THRESHOLDS: RangeInclusive<u32> = 2..=1000;

/// A key's count starts again after this time.
const WINDOW: Duration = Duration::from_secs(3600);
/// A key is not counted for this time after it has reached the threshold.
const PAUSE: Duration = Duration::from_secs(600);
/// Keys are spread over this many locks, so that requests on different threads rarely meet.
const SHARDS: usize = 32;
/// About this many of the most recently used keys are watched, and at most twice as many.
const KEYS: usize = 65_536;

pub(super) struct NetworkWatch {
    threshold: u32,
    hasher: RandomState,
    /// The counts by the hash of the key's id.
    shards: [Mutex<RecentMap<u64, NetworkCount>>; SHARDS],
}

struct NetworkCount {
    /// When the count began, or when it will begin after a pause.
    since: Instant,
    /// There are always fewer than the threshold.
    networks: Vec<u64>,
}

impl NetworkCount {
    fn starting(since: Instant) -> Self {
        let networks = Vec::new();
        Self { since, networks }
    }
}

impl NetworkWatch {
    pub(super) fn new(threshold: u32) -> Self {
        Self {
            threshold,
            hasher: RandomState::new(),
            shards: std::array::from_fn(|_| Mutex::new(RecentMap::new(KEYS / SHARDS))),
        }
    }

    /// Counts a request. Returns the number of networks if the key reaches the threshold with it.
    pub(super) fn count(&self, now: Instant, key: &Name, source: IpAddr) -> Option<u32> {
        let (hash, network) = (self.hasher.hash_one(key), network_number(source));
        let shard = &self.shards[usize::from(hash.to_le_bytes()[0]) % SHARDS];
        let mut counts = shard.lock().unwrap_or_else(PoisonError::into_inner);
        let count = counts.get_or_insert_with(hash, || NetworkCount::starting(now));
        if now >= count.since + WINDOW {
            *count = NetworkCount::starting(now);
        }
        let is_paused = count.networks.is_empty() && now < count.since;
        if is_paused || count.networks.contains(&network) {
            return None;
        }
        count.networks.push(network);
        if count.networks.len() < self.threshold as usize {
            return None;
        }
        *count = NetworkCount::starting(now + PAUSE);
        Some(self.threshold)
    }
}

/// A number for the /24 of an IPv4 address, or the /48 of an IPv6 address.
fn network_number(address: IpAddr) -> u64 {
    match network(address) {
        IpAddr::V4(address) => u64::from(address.to_bits() >> 8),
        IpAddr::V6(address) => {
            let [a, b, c, d, e, f, ..] = address.octets();
            u64::from_be_bytes([1, 0, a, b, c, d, e, f])
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_different_networks_of_one_key_within_an_hour_reach_the_threshold() {
        let (watch, start) = (NetworkWatch::new(3), Instant::now());
        for (minute, key, address, expected) in [
            (0, "a", "10.0.1.1", None),
            (0, "a", "10.0.1.2", None),
            (0, "a", "::ffff:10.0.1.3", None),
            (0, "a", "2001:db8:1:1::1", None),
            (0, "a", "2001:db8:1:2::1", None),
            (0, "b", "10.0.2.1", None),
            (59, "a", "10.0.2.1", Some(3)),
            // The key is not counted for ten minutes, and is then reported again.
            (68, "a", "10.0.3.1", None),
            (69, "a", "10.0.4.1", None),
            (69, "a", "10.0.5.1", None),
            (69, "a", "10.0.6.1", Some(3)),
            // The first network of this key has expired.
            (69, "b", "10.0.3.1", None),
            (69, "b", "10.0.4.1", None),
        ] {
            let now = start + Duration::from_secs(60 * minute);
            let found = watch.count(now, &Name::new(key).unwrap(), address.parse().unwrap());
            assert_eq!(found, expected, "{key} from {address} in minute {minute}");
        }
    }
}
