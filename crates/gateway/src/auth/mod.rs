//! [`Authenticator`]: verifies the credentials that the edge cannot look up as they are.
//!
//! A key goes to the edge unchanged. An access token or a signature is verified here first, and the
//! edge gets the resulting [`Identity`]. A failure is an identity too, so that the edge decides and
//! counts every request in the same way, and a public route stays open.

#[cfg(feature = "oauth")]
pub(crate) mod oauth;
/// The types of the configuration exist with every set of features.
#[cfg(not(feature = "oauth"))]
pub(crate) mod oauth {
    mod config;
    pub(crate) use super::without_oauth::Tokens;
    pub use config::{IntrospectionClient, OAuthConfig};
}
pub(crate) mod signature;
#[cfg(any(test, not(feature = "oauth")))]
mod without_oauth;

use crate::guard::SettingError;
use std::net::IpAddr;
use tollgate_core::model::credential::has_own_prefix;
use tollgate_edge::{Edge, Identity};

/// The `detail` of a request that arrives before the edge knows which credentials the catalog has.
const NOT_READY: &str =
    "The request cannot be checked at the moment, and was not counted. Try again shortly.";

/// Verifies access tokens and signatures. All adapters of one edge share it, and so share its caches.
#[derive(Default)]
pub(crate) struct Authenticator {
    pub(crate) tokens: oauth::Tokens,
    pub(crate) signatures: signature::Signatures,
}

impl Authenticator {
    /// Checks the settings for access tokens, and reads the files that they name.
    pub(crate) fn new(config: &oauth::OAuthConfig) -> Result<Self, SettingError> {
        Ok(Self {
            tokens: oauth::Tokens::new(config)?,
            signatures: signature::Signatures::default(),
        })
    }

    /// Verifies `credential` if it is an access token. Returns `None` if the edge is to look it up as
    /// a key.
    pub(crate) async fn token(
        &self,
        edge: &Edge,
        credential: &str,
        source: Option<IpAddr>,
    ) -> Option<Identity> {
        if credential.is_empty() || has_own_prefix(credential) {
            return None;
        }
        self.tokens.verify(edge, credential, source).await
    }
}
