//! [`Cache`]: remembers results by the hash of a token, in bounded memory.

use super::jwks::ProviderKey;
use std::collections::HashMap;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;
use tokio::time::Instant;
use tollgate_edge::Identity;

/// The number of independently locked parts of a cache.
const SHARDS: usize = 64;
/// Roughly what an entry takes in addition to the strings in it.
const ENTRY_BYTES: usize = 512;

/// The SHA-256 of a token. The token itself is never stored.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Digest([u8; 32]);

impl Digest {
    pub(super) fn of(token: &str) -> Self {
        let mut bytes = [0; 32];
        let digest = ring::digest::digest(&ring::digest::SHA256, token.as_bytes());
        bytes.copy_from_slice(digest.as_ref());
        Self(bytes)
    }
}

/// A token that has passed all checks.
pub(super) struct VerifiedToken {
    pub(super) identity: Identity,
    /// The [serial number](super::Provider::serial) of its provider.
    pub(super) provider: u64,
    /// When it expires, as the time since 1970. This includes the leeway.
    pub(super) valid_until: Duration,
    pub(super) proof: Proof,
}

/// What has shown a token to be genuine.
pub(super) enum Proof {
    Signature(Arc<ProviderKey>),
    Introspection { ask_again_at: Instant },
}

impl Proof {
    /// False if the token has to be verified again.
    pub(super) fn holds(&self) -> bool {
        match self {
            Self::Signature(key) => !key.is_withdrawn(),
            Self::Introspection { ask_again_at } => Instant::now() < *ask_again_at,
        }
    }
}

/// A map that forgets the entries that have not been used for the longest time.
///
/// Each shard has a young and an old generation. Entries go into the young one when they are added or
/// used. When it is full, it replaces the old one.
pub(super) struct Cache<V> {
    shards: Box<[RwLock<TokenShard<V>>]>,
    generation_bytes: usize,
}

struct TokenShard<V> {
    young: HashMap<Digest, (V, usize)>,
    young_bytes: usize,
    old: HashMap<Digest, (V, usize)>,
}

impl<V: Clone> Cache<V> {
    /// A cache that takes about `bytes_max` of memory when it is full.
    pub(super) fn new(bytes_max: usize) -> Self {
        let shard = |_| {
            RwLock::new(TokenShard {
                young: HashMap::new(),
                young_bytes: 0,
                old: HashMap::new(),
            })
        };
        Self {
            shards: (0..SHARDS).map(shard).collect(),
            generation_bytes: bytes_max / SHARDS / 2,
        }
    }

    pub(super) fn get(&self, digest: &Digest) -> Option<V> {
        let lock = self.shard(digest);
        {
            let shard = lock.read().unwrap_or_else(PoisonError::into_inner);
            if !shard.old.contains_key(digest) {
                return shard.young.get(digest).map(|(value, _)| value.clone());
            }
        }
        let mut shard = lock.write().unwrap_or_else(PoisonError::into_inner);
        let (value, bytes) = shard.remove(digest)?;
        shard.add(*digest, value.clone(), bytes, self.generation_bytes);
        Some(value)
    }

    /// Adds or replaces an entry. `bytes` is the memory that the strings in `value` take.
    pub(super) fn insert(&self, digest: Digest, value: V, bytes: usize) {
        let shard = self.shard(&digest).write();
        let mut shard = shard.unwrap_or_else(PoisonError::into_inner);
        shard.remove(&digest);
        shard.add(digest, value, ENTRY_BYTES + bytes, self.generation_bytes);
    }

    pub(super) fn remove(&self, digest: &Digest) {
        let shard = self.shard(digest).write();
        shard.unwrap_or_else(PoisonError::into_inner).remove(digest);
    }

    fn shard(&self, digest: &Digest) -> &RwLock<TokenShard<V>> {
        &self.shards[usize::from(digest.0[0]) % SHARDS]
    }
}

impl<V> TokenShard<V> {
    /// Adds an entry that is in neither generation.
    fn add(&mut self, digest: Digest, value: V, bytes: usize, generation_bytes: usize) {
        if self.young_bytes + bytes > generation_bytes {
            self.old = std::mem::take(&mut self.young);
            self.young_bytes = 0;
        }
        self.young_bytes += bytes;
        self.young.insert(digest, (value, bytes));
    }

    fn remove(&mut self, digest: &Digest) -> Option<(V, usize)> {
        let young = self.young.remove(digest);
        self.young_bytes -= young.as_ref().map_or(0, |(_, bytes)| *bytes);
        young.or_else(|| self.old.remove(digest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_cache_keeps_its_size_and_the_entries_in_use() {
        let capacity = SHARDS * 8;
        let cache = Cache::new(capacity * ENTRY_BYTES);
        let digest = |number: usize| Digest::of(&number.to_string());
        cache.insert(digest(0), 0, 0);
        for number in 1..20 * capacity {
            cache.insert(digest(number), number, 0);
            assert_eq!(cache.get(&digest(0)), Some(0));
        }
        let entries = cache.shards.iter().map(|shard| {
            let shard = shard.read().unwrap();
            shard.young.len() + shard.old.len()
        });
        assert!((capacity / 2..=capacity).contains(&entries.sum()));
        assert_eq!(cache.get(&digest(1)), None);

        cache.insert(digest(0), 7, 0);
        assert_eq!(cache.get(&digest(0)), Some(7));
        cache.remove(&digest(0));
        assert_eq!(cache.get(&digest(0)), None);
    }
}
