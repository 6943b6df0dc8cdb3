//! Encrypts shared signing secrets for the ledger.
//!
//! Edges need such a secret itself to verify a signature, so an HMAC of it will not do. A sealed
//! secret is a random nonce followed by the ChaCha20-Poly1305 ciphertext. The key's public id is the
//! associated data, so a ciphertext is useless under any other key.

use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use std::fmt;
use tollgate_core::model::account::Name;
use tollgate_core::model::key_details::SealedSecret;

/// The encryption key, which is derived from the pepper.
#[derive(Clone)]
pub struct SealingKey([u8; 32]);

impl fmt::Debug for SealingKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SealingKey")
    }
}

impl SealingKey {
    pub(super) fn new(key: [u8; 32]) -> Self {
        Self(key)
    }

    /// Encrypts the secret of a key. `nonce` must be fresh random bytes.
    pub(crate) fn seal(
        &self,
        key: &Name,
        secret: &[u8],
        nonce: [u8; NONCE_LEN],
    ) -> Option<SealedSecret> {
        let (mut bytes, unique) = (secret.to_vec(), Nonce::assume_unique_for_key(nonce));
        self.cipher()?
            .seal_in_place_append_tag(unique, Aad::from(key.as_str()), &mut bytes)
            .ok()?;
        Some(SealedSecret([&nonce[..], &bytes].concat()))
    }

    /// Decrypts the secret of a key. Returns `None` if it was sealed for another key or pepper.
    pub(crate) fn open(&self, key: &Name, sealed: &SealedSecret) -> Option<Vec<u8>> {
        let (nonce, bytes) = sealed.0.split_first_chunk()?;
        let (mut bytes, nonce) = (bytes.to_vec(), Nonce::assume_unique_for_key(*nonce));
        let secret = self
            .cipher()?
            .open_in_place(nonce, Aad::from(key.as_str()), &mut bytes);
        secret.ok().map(|secret| secret.to_vec())
    }

    fn cipher(&self) -> Option<LessSafeKey> {
        let key = UnboundKey::new(&CHACHA20_POLY1305, &self.0);
        key.ok().map(LessSafeKey::new)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_opens_only_under_its_own_key_and_pepper() {
        let [id, other_id] = ["one", "other"].map(|id| Name::new(id).unwrap());
        let sealing = SealingKey::new([1; 32]);
        let sealed = sealing.seal(&id, b"a secret", [2; NONCE_LEN]).unwrap();
        assert!(!sealed.0.windows(8).any(|bytes| bytes == b"a secret"));
        assert_eq!(sealing.open(&id, &sealed).unwrap(), b"a secret");
        assert_eq!(sealing.open(&other_id, &sealed), None);
        assert_eq!(SealingKey::new([3; 32]).open(&id, &sealed), None);
        assert_eq!(sealing.open(&id, &SealedSecret(vec![0; 3])), None);
    }
}
