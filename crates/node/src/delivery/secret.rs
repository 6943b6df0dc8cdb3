//! Encrypts and decrypts the secrets of sinks and webhooks.

use crate::base::pepper::Pepper;
use sha2::{Digest, Sha256};
use tollgate_core::model::account::Name;
use tollgate_core::model::key_details::SealedSecret;
use tollgate_core::protocol::delivery::DestinationId;

/// The associated data, which makes a ciphertext useless for any other destination.
fn owner(id: &DestinationId) -> Option<Name> {
    Name::new(&format!("{}:{}", id.kind, id.name)).ok()
}

/// Encrypts a secret. The nonce is an HMAC of the owner and the secret, so it differs for different
/// secrets, while a repeated request produces the same command.
pub(crate) fn seal(pepper: &Pepper, id: &DestinationId, secret: &str) -> Option<SealedSecret> {
    let owner = owner(id)?;
    let digest = Sha256::digest(format!("tollgate delivery nonce 1\0{owner}\0{secret}"));
    let nonce = *pepper.mac(&digest.into()).hmac.first_chunk()?;
    pepper.sealing_key().seal(&owner, secret.as_bytes(), nonce)
}

pub(super) fn open(
    pepper: &Pepper,
    id: &DestinationId,
    sealed: &SealedSecret,
) -> Result<String, String> {
    let bytes = owner(id).and_then(|owner| pepper.sealing_key().open(&owner, sealed));
    let secret = bytes.and_then(|bytes| String::from_utf8(bytes).ok());
    secret.ok_or_else(|| "the secret cannot be decrypted with this node's pepper".to_owned())
}
