//! The four signature algorithms (RFC 9421, section 3.3).

use super::SignatureRefusal;
use ring::hmac;
use ring::signature::{self, UnparsedPublicKey, VerificationAlgorithm};
use tollgate_core::model::identity::{SignatureAlgorithm, Verifier};

/// Refuses an `alg` parameter that is not the key's algorithm. The parameter never selects one.
pub(super) fn require_same(stated: Option<&str>, key: &Verifier) -> Result<(), SignatureRefusal> {
    let expected = key.algorithm.as_str();
    match stated {
        Some(stated) if stated != expected => Err(SignatureRefusal::invalid(format!(
            "The signature's `alg` must be `{expected}`, which is the algorithm of its key."
        ))),
        _ => Ok(()),
    }
}

/// True if `signature` was made over `base` with this key.
pub(super) fn verifies(key: &Verifier, base: &[u8], signature: &[u8]) -> bool {
    let algorithm: &dyn VerificationAlgorithm = match key.algorithm {
        SignatureAlgorithm::Ed25519 => &signature::ED25519,
        SignatureAlgorithm::EcdsaP256Sha256 => &signature::ECDSA_P256_SHA256_FIXED,
        // ring expects a salt as long as the hash, which is the 64 bytes that the RFC asks for.
        SignatureAlgorithm::RsaPssSha512 => &signature::RSA_PSS_2048_8192_SHA512,
        SignatureAlgorithm::HmacSha256 => {
            let secret = hmac::Key::new(hmac::HMAC_SHA256, &key.material);
            return hmac::verify(&secret, base, signature).is_ok();
        }
    };
    let public_key = UnparsedPublicKey::new(algorithm, &key.material);
    public_key.verify(base, signature).is_ok()
}
