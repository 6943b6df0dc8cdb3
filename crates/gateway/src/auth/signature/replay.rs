//! [`ReplayCache`]: remembers each accepted signature for as long as it is valid.
//!
//! A signature is known by its key and its nonce, or by its key and its base if it has no nonce. Its
//! bytes would not do, because anyone can turn an ECDSA signature into a second valid one.
//!
//! No entry is ever evicted early. When space runs short, new signatures are refused instead, first
//! those of the customer that holds the most: a customer may add an entry only while it holds fewer
//! than are still free. One customer alone can therefore fill at most half of the cache.

use super::{CatalogSigningKey, SignatureRefusal};
use ring::digest::{Context, SHA256};
use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher, RandomState};
use std::sync::{Mutex, MutexGuard, PoisonError};
use tollgate_edge::Reason;

/// The most signatures that an edge remembers. Each takes about 100 bytes.
const SIGNATURES_MAX: usize = 4_000_000;
/// The cache is split so that threads seldom wait for each other, or for a large table to grow.
const SHARDS: usize = 64;

type Fingerprint = [u8; 16];
/// A hash of a customer's id or of a gateway's request id.
type ShortHash = [u8; 8];
/// Stands for the id of a request whose gateway gives it none.
const NO_REQUEST_ID: ShortHash = [0; 8];

/// One use of a verified signature.
pub(super) struct Sighting {
    fingerprint: Fingerprint,
    customer: ShortHash,
    request_id: ShortHash,
    valid_until: i64,
}

impl Sighting {
    /// `unique` is the nonce or the signature base, and `valid_until` is the signature's last second.
    pub(super) fn new(
        key: &CatalogSigningKey,
        unique: &[u8],
        request_id: Option<&str>,
        valid_until: i64,
    ) -> Self {
        Self {
            // A `keyid` cannot contain a line feed, so the two parts cannot run into each other.
            fingerprint: hash(&[key.id.as_bytes(), b"\n", unique]),
            customer: hash(&[key.customer.as_bytes()]),
            request_id: request_id.map_or(NO_REQUEST_ID, |id| hash(&[id.as_bytes()])),
            valid_until,
        }
    }
}

/// The first `N` bytes of the SHA-256 of the joined parts.
fn hash<const N: usize>(parts: &[&[u8]]) -> [u8; N] {
    let mut context = Context::new(&SHA256);
    for part in parts {
        context.update(part);
    }
    let digest = context.finish();
    std::array::from_fn(|index| digest.as_ref()[index])
}

pub(super) struct ReplayCache {
    shards: Box<[Mutex<ReplayShard>]>,
    shard_capacity: usize,
    /// Chooses the shard, so that a client cannot aim its nonces at one.
    placement: RandomState,
}

#[derive(Default)]
struct ReplayShard {
    /// Each signature, with the id of the request that used it.
    seen: HashMap<Fingerprint, ShortHash>,
    /// The same signatures with their customers, by the last second in which they are valid.
    expiring: BTreeMap<i64, Vec<(Fingerprint, ShortHash)>>,
    /// How many of the signatures each customer has.
    held: HashMap<ShortHash, usize>,
    /// The last second of the newest signature that was forgotten. If the clock is set back, such a
    /// signature looks valid again, and only this tells that it may be a replay.
    forgotten_until: i64,
}

impl Default for ReplayCache {
    fn default() -> Self {
        Self::new(SHARDS, SIGNATURES_MAX / SHARDS)
    }
}

impl ReplayCache {
    fn new(shards: usize, shard_capacity: usize) -> Self {
        Self {
            shards: (0..shards).map(|_| Mutex::default()).collect(),
            shard_capacity,
            placement: RandomState::new(),
        }
    }

    /// Remembers a signature, or refuses it if it was used before or there is no room for it.
    pub(super) fn insert(&self, sighting: &Sighting, now: i64) -> Result<(), SignatureRefusal> {
        let mut shard = self.shard(sighting, now);
        if shard.is_new(sighting)? {
            shard.require_room(sighting, self.shard_capacity)?;
            shard.seen.insert(sighting.fingerprint, sighting.request_id);
            let expiring = shard.expiring.entry(sighting.valid_until).or_default();
            expiring.push((sighting.fingerprint, sighting.customer));
            *shard.held.entry(sighting.customer).or_default() += 1;
        }
        Ok(())
    }

    /// Refuses a signature that was used before, and remembers nothing.
    pub(super) fn peek(&self, sighting: &Sighting, now: i64) -> Result<(), SignatureRefusal> {
        self.shard(sighting, now).is_new(sighting).map(drop)
    }

    fn shard(&self, sighting: &Sighting, now: i64) -> MutexGuard<'_, ReplayShard> {
        let [place, ..] = self.placement.hash_one(sighting.fingerprint).to_le_bytes();
        let shard = &self.shards[usize::from(place) % self.shards.len()];
        let mut shard = shard.lock().unwrap_or_else(PoisonError::into_inner);
        shard.forget_expired(now);
        shard
    }
}

impl ReplayShard {
    /// Returns `false` if the gateway asks again about the same request, and fails for a replay.
    fn is_new(&self, sighting: &Sighting) -> Result<bool, SignatureRefusal> {
        match self.seen.get(&sighting.fingerprint) {
            None if sighting.valid_until > self.forgotten_until => Ok(true),
            None => Err(SignatureRefusal::new(
                Reason::CredentialExpired,
                "The signature has expired. Sign the request again.",
            )),
            Some(first) if *first != NO_REQUEST_ID && *first == sighting.request_id => Ok(false),
            Some(_) => Err(SignatureRefusal::invalid(
                "This signature or its nonce was used before. Sign every request and every retry \
                 again, with a new `nonce`.",
            )),
        }
    }

    fn require_room(&self, sighting: &Sighting, capacity: usize) -> Result<(), SignatureRefusal> {
        let held = self.held.get(&sighting.customer).copied().unwrap_or(0);
        if held < capacity.saturating_sub(self.seen.len()) {
            return Ok(());
        }
        Err(SignatureRefusal::new(
            Reason::RateLimited,
            "Too many of your signatures are still valid for this server to remember another. Slow \
             down, or set `expires` to a few seconds after `created`.",
        ))
    }

    fn forget_expired(&mut self, now: i64) {
        while let Some(oldest) = self.expiring.first_entry().filter(|at| *at.key() < now) {
            self.forgotten_until = *oldest.key();
            for (fingerprint, customer) in oldest.remove() {
                self.seen.remove(&fingerprint);
                if let Entry::Occupied(mut held) = self.held.entry(customer) {
                    *held.get_mut() -= 1;
                    if *held.get() == 0 {
                        held.remove();
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::signature::tests::seeded;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    fn sighting(customer: u8, number: u8, valid_until: i64) -> Sighting {
        Sighting {
            fingerprint: hash(&[&[customer, number]]),
            customer: [customer; 8],
            request_id: NO_REQUEST_ID,
            valid_until,
        }
    }

    #[test]
    fn a_customer_that_floods_the_cache_leaves_room_for_others() {
        let cache = ReplayCache::new(1, 100);
        let flood = |customer, now| {
            let insert = |number: &u8| cache.insert(&sighting(customer, *number, now + 10), now);
            (0..200).filter(|number| insert(number).is_ok()).count()
        };
        assert_eq!([flood(1, 1), flood(2, 1), flood(3, 1)], [50, 25, 13]);
        let refusal = |number| cache.insert(&sighting(1, number, 11), 11).unwrap_err();
        assert_eq!(refusal(0).reason, Reason::CredentialInvalid);
        assert_eq!(refusal(200).reason, Reason::RateLimited);
        assert_eq!(flood(1, 12), 50, "expired signatures make room");
    }

    proptest! {
        #![proptest_config(seeded(300))]

        #[test]
        fn no_signature_is_accepted_twice_even_if_the_clock_is_set_back(
            steps in prop::collection::vec((0..3_u8, 0..40_u8, -4..6_i64), 1..200),
        ) {
            let (cache, mut accepted, mut now) = (ReplayCache::new(2, 8), BTreeSet::new(), 1);
            for (customer, number, elapsed) in steps {
                now += elapsed;
                let valid_until = i64::from(number) * 3 + 1;
                let sighting = sighting(customer, number, valid_until);
                if now <= valid_until && cache.insert(&sighting, now).is_ok() {
                    prop_assert!(accepted.insert((customer, number)));
                }
                for shard in &cache.shards {
                    let shard = shard.lock().unwrap();
                    prop_assert!(shard.seen.len() <= 8);
                    prop_assert_eq!(shard.held.values().sum::<usize>(), shard.seen.len());
                }
            }
        }
    }
}
