//! Callers that present something other than a key made by Tollgate.
//!
//! Every such caller has a key record in the catalog, so it ends in the same principal, limits and
//! usage records as any key. A [`Lookup`] says how a node finds that record, and
//! [`CredentialKinds`] tells edges which kinds of credential are worth looking up.

mod records;

pub use records::{CredentialKinds, ProviderRecord};

use crate::base::ids::Revision;
use crate::base::tagged::is_default;
use crate::model::account::Name;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::fmt;

/// The longest key that can be imported, in bytes.
pub const IMPORTED_KEY_BYTES_MAX: usize = 4096;

/// What a `Resolve` asks a node for.
///
/// That message has room for a key's id and a hash. The other lookups use ids that no key can have,
/// so a node of an older release answers that they are invalid.
#[derive(Clone, PartialEq, Eq)]
pub enum Lookup {
    /// A key made by Tollgate: its public id, and the SHA-256 of its secret.
    Key(Name, [u8; 32]),
    /// An imported key, by the SHA-256 of the whole key.
    Imported([u8; 32]),
    /// A caller that the edge has authenticated, by its [`IdentityDigest`].
    Identity(IdentityDigest),
    /// The [`Verifier`] of a signing key, by the key's [`IdentityDigest`]. The answer is a principal
    /// without limits, and does not depend on the state of the key or its license. Someone who cannot
    /// sign therefore learns nothing about them.
    Verifier(IdentityDigest),
    /// A license whose caller the application has authenticated.
    License(Name),
    /// A key that an administrator asks about, by its public id. Nothing is charged to such a caller.
    KeyId(Name),
}

const IMPORTED: &str = "imported";
const IDENTITY: &str = "identity";
const VERIFIER: &str = "verifier";
/// Stands in place of the hash in the lookup of a license. Nobody knows a secret with this hash.
const NO_SECRET: [u8; 32] = [0; 32];
/// The same for the lookup of a key by its id.
const ANY_SECRET: [u8; 32] = [0xff; 32];

impl Lookup {
    /// The lookup of an imported key as a client presents it.
    #[must_use]
    pub fn imported(key: &str) -> Self {
        Self::Imported(Sha256::digest(key.as_bytes()).into())
    }

    /// The fields `key` and `secret_sha256` of a `Resolve`.
    #[must_use]
    pub fn to_fields(&self) -> (Name, [u8; 32]) {
        let name = |word| match Name::new(word) {
            Ok(name) => name,
            Err(error) => unreachable!("a lowercase word is a name: {error}"),
        };
        match self {
            Self::Key(id, hash) => (id.clone(), *hash),
            Self::Imported(hash) => (name(IMPORTED), *hash),
            Self::Identity(digest) => (name(IDENTITY), digest.0),
            Self::Verifier(digest) => (name(VERIFIER), digest.0),
            Self::License(id) => (id.clone(), NO_SECRET),
            Self::KeyId(id) => (id.clone(), ANY_SECRET),
        }
    }

    /// The inverse of [`Lookup::to_fields`].
    #[must_use]
    pub fn from_fields(key: &Name, hash: [u8; 32]) -> Self {
        match key.as_str() {
            _ if hash == NO_SECRET => Self::License(key.clone()),
            _ if hash == ANY_SECRET => Self::KeyId(key.clone()),
            IMPORTED => Self::Imported(hash),
            IDENTITY => Self::Identity(IdentityDigest(hash)),
            VERIFIER => Self::Verifier(IdentityDigest(hash)),
            _ => Self::Key(key.clone(), hash),
        }
    }
}

impl fmt::Debug for Lookup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The hash of a short imported key is as secret as the key.
        write!(f, "Lookup({})", self.to_fields().0)
    }
}

/// Names an OAuth client, a signing key or the anonymous caller in a fixed size. It is not a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct IdentityDigest(#[serde(with = "crate::base::hex")] pub [u8; 32]);

impl IdentityDigest {
    /// The client with this id at an identity provider.
    #[must_use]
    pub fn oauth_client(provider: &str, client: &str) -> Self {
        Self::of(&["oauth_client", provider, client])
    }

    /// The signing key with this `keyid`.
    #[must_use]
    pub fn signing_key(id: &str) -> Self {
        Self::of(&["signing_key", id])
    }

    /// The caller of requests without a credential.
    #[must_use]
    pub fn anonymous() -> Self {
        Self::of(&["anonymous"])
    }

    pub(super) fn of(parts: &[&str]) -> Self {
        let mut hasher = Sha256::new();
        for part in parts {
            hasher.update((part.len() as u64).to_le_bytes());
            hasher.update(part);
        }
        Self(hasher.finalize().into())
    }
}

/// An OAuth authorization server whose access tokens the edges accept.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct IdentityProvider {
    /// Its id in the catalog.
    pub id: Name,
    /// The `iss` claim of its tokens, compared exactly.
    pub issuer: String,
    /// A token must name one of these in `aud`. If the list is empty, the audience is not checked.
    #[serde(default, skip_serializing_if = "is_default")]
    pub audience: Vec<String>,
    /// Where its signing keys are. If this is not set, they are found by discovery.
    #[serde(default, skip_serializing_if = "is_default")]
    pub jwks_url: Option<String>,
    /// The claim that holds the client's id, unless it is `client_id`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub client_claim: Option<String>,
    /// Where opaque tokens are introspected.
    #[serde(default, skip_serializing_if = "is_default")]
    pub introspection_url: Option<String>,
    /// The allowed values of a JWT's `alg`. An empty list allows all of [`JWT_ALGORITHMS`].
    #[serde(default, skip_serializing_if = "is_default")]
    pub algorithms: Vec<String>,
}

/// The algorithms that a JWT may be signed with. All of them use public keys.
pub const JWT_ALGORITHMS: [&str; 9] = [
    "RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "EdDSA",
];

/// The kinds of credential that the catalog has, apart from keys made by Tollgate.
///
/// The edge refuses other kinds without asking a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AcceptedCredentials {
    /// The catalog revision that this was read at.
    pub revision: Revision,
    /// The identity providers.
    #[serde(skip_serializing_if = "is_default")]
    pub providers: Vec<IdentityProvider>,
    /// True if any key was imported.
    #[serde(skip_serializing_if = "is_default")]
    pub imported_keys: bool,
    /// True if there is any signing key.
    #[serde(skip_serializing_if = "is_default")]
    pub signing_keys: bool,
    /// True if requests without a credential have a license.
    #[serde(skip_serializing_if = "is_default")]
    pub anonymous: bool,
}

/// An algorithm of HTTP message signatures (RFC 9421).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SignatureAlgorithm {
    /// `ed25519`.
    Ed25519,
    /// `ecdsa-p256-sha256`.
    EcdsaP256Sha256,
    /// `rsa-pss-sha512`.
    RsaPssSha512,
    /// `hmac-sha256`.
    HmacSha256,
}

impl SignatureAlgorithm {
    /// Every algorithm.
    pub const ALL: [Self; 4] = [
        Self::Ed25519,
        Self::EcdsaP256Sha256,
        Self::RsaPssSha512,
        Self::HmacSha256,
    ];

    /// Its name in RFC 9421 and in the catalog.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Ed25519 => "ed25519",
            Self::EcdsaP256Sha256 => "ecdsa-p256-sha256",
            Self::RsaPssSha512 => "rsa-pss-sha512",
            Self::HmacSha256 => "hmac-sha256",
        }
    }
}

/// What an edge needs to verify the signatures of one signing key.
#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Verifier {
    /// The only algorithm that the key may be used with.
    pub algorithm: SignatureAlgorithm,
    /// The shared secret, or the public key without its `SubjectPublicKeyInfo` wrapper: 32 bytes for
    /// Ed25519, an uncompressed point for ECDSA, and a DER `RSAPublicKey` for RSA.
    pub material: Vec<u8>,
}

impl fmt::Debug for Verifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Verifier({})", self.algorithm.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_lookup_survives_the_fields_of_a_resolve() {
        let name = |text| Name::new(text).unwrap();
        for lookup in [
            Lookup::Key(name("7k3Jx0aZ91Qp"), [7; 32]),
            Lookup::imported("sk_live_123"),
            Lookup::Identity(IdentityDigest::anonymous()),
            Lookup::Verifier(IdentityDigest::signing_key("acme")),
            Lookup::License(name("acme-pro")),
            Lookup::License(name("imported")),
            Lookup::KeyId(name("7k3Jx0aZ91Qp")),
        ] {
            let (key, hash) = lookup.to_fields();
            assert_eq!(Lookup::from_fields(&key, hash), lookup);
        }
    }

    #[test]
    fn the_parts_of_an_identity_cannot_run_into_each_other() {
        assert_ne!(
            IdentityDigest::oauth_client("ab", "c"),
            IdentityDigest::oauth_client("a", "bc")
        );
    }
}
