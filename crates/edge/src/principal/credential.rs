//! Hashes presented credentials, and extracts the parts that may be sent to a node.
//!
//! Credentials are looked up by a keyed hash whose keys are generated at startup. The edge never
//! stores a credential or sends its secret. Nodes get only the public id and the secret's SHA-256.
//! [`tollgate_core::model::credential`] defines the format.

use crate::api::{Identity, Request};
use siphasher::sip128::{Hasher128, SipHasher13};
use std::hash::Hasher;
use tollgate_core::base::ids::Slot;
use tollgate_core::model::account::{Environment, Name};
use tollgate_core::model::credential::{self, CREDENTIAL_BYTES};
use tollgate_core::model::identity::{
    CredentialKinds, IMPORTED_KEY_BYTES_MAX, IdentityDigest, Lookup,
};
use tollgate_counters::FlatKey;

/// The 128-bit keyed hash by which a credential is looked up.
///
/// Keys made by Tollgate use NH (Black, Halevi, Krawczyk, Krovetz, Rogaway: "UMAC",
/// 1999), which costs a sixth of SipHash. Callers are protected by their 190 random bits, which are
/// multiplied with each other across all 128 bits, so no guess is better than another. NH itself
/// only promises that two strings collide with a probability of at most 2^-64 over the keys.
/// Strings that come near that bound differ in only a word or two, so an attacker who can write one
/// already knows the rest of the secret. A check reveals nothing about the keys except that a
/// string is known.
///
/// A part of this hash is weaker than the whole. A map into which an attacker can insert must hash
/// it again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Hash {
    /// The half that determines the position in the map.
    pub(crate) place: CachePlace,
    /// The other half.
    pub(crate) proof: u64,
}

/// A position in the map of principals. Only credentials that a node knows are stored there, and
/// their secrets are random, so positions are well distributed.
pub(crate) type CachePlace = u64;

/// A hasher that passes on its input, which is already a keyed hash.
#[derive(Default)]
pub(crate) struct TakeHash(u64);

impl Hasher for TakeHash {
    fn write(&mut self, bytes: &[u8]) {
        unreachable!("keys are a word, not {} bytes", bytes.len());
    }
    #[inline]
    fn write_u64(&mut self, place: u64) {
        self.0 = place;
    }
    #[inline]
    fn finish(&self) -> u64 {
        self.0
    }
}

impl Hash {
    /// The smallest hash.
    pub(crate) const LEAST: Self = Self { place: 0, proof: 0 };

    /// A number below `bound` that differs between credentials, for spreading out periodic work.
    pub(crate) fn spread(self, bound: u64) -> u64 {
        self.place.checked_rem(bound).unwrap_or(0)
    }

    /// The hash as the key of a map.
    #[inline]
    pub(crate) fn words(self) -> FlatKey {
        [self.place, self.proof]
    }

    /// All 128 bits.
    pub(crate) fn bits(self) -> u128 {
        u128::from(self.proof) << 64 | u128::from(self.place)
    }

    #[inline]
    #[allow(clippy::cast_possible_truncation, reason = "each half is wanted")]
    fn of(bits: u128) -> Self {
        let proof = (bits >> 64) as u64;
        // Either half alone changes little when strings differ in few places. XOR mixes them and
        // loses nothing.
        let place = bits as u64 ^ proof;
        Self { place, proof }
    }
}

/// The bytes that NH reads at a time.
const WORD: usize = size_of::<u64>();
const WORDS: usize = CREDENTIAL_BYTES.div_ceil(WORD);
const _: () = assert!(WORDS.is_multiple_of(2), "they are multiplied in pairs");

/// The keys of the hash, generated once per process.
#[derive(Clone, Copy)]
pub(crate) struct HashKeys {
    sip: (u64, u64),
    words: [u64; WORDS],
}

impl HashKeys {
    pub(crate) fn new(sip: (u64, u64)) -> Self {
        let word = |number: usize| {
            let mut hasher = SipHasher13::new_with_keys(sip.0, sip.1);
            hasher.write_usize(number);
            hasher.finish()
        };
        Self {
            sip,
            words: std::array::from_fn(word),
        }
    }

    /// The hash under which the caller of a request is cached.
    #[inline]
    pub(crate) fn hash_of_caller(&self, request: &Request<'_>) -> Hash {
        match as_own_key(request.credential) {
            Some(key) => Hash::of(self.nh(key)),
            None => self.hash_of_other(request),
        }
    }

    /// The hash of a key.
    pub(crate) fn hash(&self, credential: &str) -> Hash {
        self.hash_of_caller(&Request::new(credential))
    }

    /// Hashes an imported key, whose bits need not be random, or an identity.
    #[inline(never)]
    fn hash_of_other(&self, request: &Request<'_>) -> Hash {
        if let Some(counter) = request.counter {
            // The second hash keeps a credential that looks like the account from finding the counter.
            return self.hash_of([self.bits(counter.account().as_str().as_bytes()), 0, 0]);
        }
        let Some(identity) = request.identity() else {
            return Hash::of(self.bits(request.credential.as_bytes()));
        };
        let mut hasher = SipHasher13::new_with_keys(self.sip.0, self.sip.1);
        // No string contains this byte, so no credential can have the hash of an identity.
        hasher.write_u8(0xff);
        let (kind, name): (u8, &[u8]) = match identity.lookup() {
            Some(Lookup::Identity(digest)) => (1, &digest.0),
            Some(Lookup::Verifier(digest)) => (2, &digest.0),
            Some(Lookup::License(id)) => (3, id.as_str().as_bytes()),
            Some(Lookup::KeyId(id)) => (4, id.as_str().as_bytes()),
            // Nothing is ever cached under this hash.
            Some(Lookup::Key(..) | Lookup::Imported(_)) | None => (0, &[]),
        };
        hasher.write_u8(kind);
        hasher.write(name);
        Hash::of(hasher.finish128().as_u128())
    }

    /// SipHash-1-3 of 128 bits.
    pub(crate) fn bits(&self, bytes: &[u8]) -> u128 {
        let mut hasher = SipHasher13::new_with_keys(self.sip.0, self.sip.1);
        hasher.write(bytes);
        hasher.finish128().as_u128()
    }

    /// Hashes three numbers.
    pub(crate) fn hash_of(&self, parts: [u128; 3]) -> Hash {
        Hash::of(self.bits(parts.map(u128::to_le_bytes).as_flattened()))
    }

    /// NH, as described at [`struct@Hash`]. The last word overlaps the one before, so that it is
    /// complete.
    #[inline]
    fn nh(&self, text: &[u8; CREDENTIAL_BYTES]) -> u128 {
        let word = |number: usize| {
            let at = (number * WORD).min(CREDENTIAL_BYTES - WORD);
            let bytes = text[at..].first_chunk();
            let word = bytes.map_or(0, |bytes| u64::from_le_bytes(*bytes));
            u128::from(word.wrapping_add(self.words[number]))
        };
        let products = (0..WORDS / 2).map(|pair| word(2 * pair) * word(2 * pair + 1));
        products.fold(0, u128::wrapping_add)
    }
}

/// The bytes of a string that has the length and the beginning of a key made by Tollgate.
#[inline]
fn as_own_key(credential: &str) -> Option<&[u8; CREDENTIAL_BYTES]> {
    let bytes = <&[u8; CREDENTIAL_BYTES]>::try_from(credential.as_bytes()).ok()?;
    bytes.starts_with(b"tg_").then_some(bytes)
}

/// The parts of a presented credential that may be sent to a node. See [`Lookup::to_fields`].
#[derive(Clone)]
pub(crate) struct PresentedCredential {
    pub(crate) key: Name,
    /// The environment in the key's prefix, if it has one. The prefix can be forged, so the node's
    /// answer decides.
    pub(crate) environment: Option<Environment>,
    pub(crate) secret_sha256: [u8; 32],
    /// The slot of its customer. Only a key made by Tollgate shows it.
    pub(crate) slot: Option<Slot>,
}

impl PresentedCredential {
    /// True for the anonymous caller, a caller whose token or signature was verified, and a key that a
    /// node asks about. None of them is guessing, even if the catalog does not know it.
    pub(crate) fn is_authenticated(&self) -> bool {
        let lookup = Lookup::from_fields(&self.key, self.secret_sha256);
        matches!(lookup, Lookup::Identity(_) | Lookup::KeyId(_))
    }
}

/// True if a node may know the caller of this request. It does not allocate.
pub(crate) fn may_be_known(request: &Request<'_>, accepted: &CredentialKinds) -> bool {
    let text = request.credential;
    match request.identity() {
        Some(identity) => identity.rejection().is_none(),
        None if text.is_empty() => accepted.anonymous,
        None if credential::has_own_prefix(text) => credential::parse(text).is_ok(),
        None => accepted.imported_keys && text.len() <= IMPORTED_KEY_BYTES_MAX,
    }
}

/// The slot of the key's customer, or `None` if this is not a key made by Tollgate.
pub(crate) fn slot(presented: &str) -> Option<Slot> {
    Some(credential::parse(presented).ok()?.slot())
}

/// What to send to a node, or `None` if no node can know the caller of this request.
pub(crate) fn parse(
    request: &Request<'_>,
    accepted: &CredentialKinds,
) -> Option<PresentedCredential> {
    if let Ok(parts) = credential::parse(request.credential) {
        return Some(PresentedCredential {
            key: Name::new(parts.key).ok()?,
            environment: Some(parts.environment),
            secret_sha256: parts.secret_sha256(),
            slot: Some(parts.slot()),
        });
    }
    if !may_be_known(request, accepted) {
        return None;
    }
    let (key, secret_sha256) = match request.identity().and_then(Identity::lookup) {
        Some(lookup) => lookup.to_fields(),
        None if request.is_anonymous() => Lookup::Identity(IdentityDigest::anonymous()).to_fields(),
        None => Lookup::imported(request.credential).to_fields(),
    };
    Some(PresentedCredential {
        key,
        environment: None,
        secret_sha256,
        slot: None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One of `length` characters.
    fn text(length: usize) -> String {
        "tg_live_7k3Jx0aZ91Qp"
            .repeat(9)
            .split_at(length)
            .0
            .to_owned()
    }

    #[test]
    fn each_character_moves_the_place_and_the_whole() {
        for length in [
            1,
            CREDENTIAL_BYTES - 1,
            CREDENTIAL_BYTES,
            CREDENTIAL_BYTES + 1,
        ] {
            let (keys, text) = (HashKeys::new((3, 4)), text(length));
            let hash = keys.hash(&text);
            assert_eq!(keys.hash(&text), hash);
            assert_ne!(HashKeys::new((3, 5)).hash(&text), hash, "the keys count");
            for at in 0..length {
                let mut changed = text.clone();
                changed.replace_range(at..=at, "-");
                let changed = keys.hash(&changed);
                assert_ne!(changed.place, hash.place, "character {at} of {length}");
            }
        }
    }

    /// A bucket is found by the lowest bits.
    #[test]
    fn drawn_credentials_are_spread_over_the_buckets() {
        let keys = HashKeys::new((1, 2));
        let mut random = 1_u64;
        let mut character = || {
            random = random
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1);
            char::from(b"0123456789ABCDEFGHIJKLMNOPQRSTUV"[(random >> 59) as usize])
        };
        let drawn = (0..4096).map(|_| {
            let drawn: String = (8..CREDENTIAL_BYTES).map(|_| character()).collect();
            keys.hash(&format!("tg_live_{drawn}")).place % 4096
        });
        let buckets: std::collections::BTreeSet<_> = drawn.collect();
        // 4096 numbers drawn at random meet 2589 of 4096, give or take 20.
        assert!(buckets.len() > 2489, "{}", buckets.len());
    }
}
