//! [`Identity`]: a caller that was authenticated before the edge is asked.

use super::Reason;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tollgate_core::model::account::Name;
use tollgate_core::model::identity::{IdentityDigest, Lookup};

/// The result of authenticating a request by something other than a key, such as an access token or a
/// signature. Attach it with [`Request::authenticated`](super::Request::authenticated).
///
/// The edge trusts an identity completely, so create one only after you have verified the caller.
/// Clones are cheap.
#[derive(Clone, Debug)]
pub struct Identity(Arc<IdentityParts>);

#[derive(Clone, Debug)]
struct IdentityParts {
    lookup: Result<Lookup, Rejection>,
    user: Option<Box<str>>,
    scopes: Option<BTreeSet<Box<str>>>,
    /// When the credential expires, as the time since 1970.
    expiry: Option<Duration>,
}

#[derive(Clone, Debug)]
struct Rejection {
    reason: Reason,
    detail: Box<str>,
}

impl Identity {
    /// The catalog's `[[oauth_client]]` with this provider and id.
    #[must_use]
    pub fn oauth_client(provider: &str, client: &str) -> Self {
        let digest = IdentityDigest::oauth_client(provider, client);
        Self::of(Ok(Lookup::Identity(digest)))
    }

    /// The catalog's signing key with this id.
    #[must_use]
    pub fn signing_key(id: &str) -> Self {
        Self::of(Ok(Lookup::Identity(IdentityDigest::signing_key(id))))
    }

    /// Someone who uses the license with this id.
    #[must_use]
    pub fn license(id: &str) -> Self {
        match Name::new(id) {
            Ok(id) => Self::of(Ok(Lookup::License(id))),
            Err(_) => Self::rejected(Reason::CredentialInvalid, UNKNOWN_LICENSE),
        }
    }

    /// A caller whose authentication failed. Its requests are refused for `reason`, unless their route
    /// is public. `detail` tells the API's customer what to do, and must not quote the credential.
    ///
    /// A `reason` that would allow the request is replaced by `credential_invalid`.
    #[must_use]
    pub fn rejected(reason: Reason, detail: impl Into<Box<str>>) -> Self {
        let reason = match reason.verdict().is_allowed() {
            true => Reason::CredentialInvalid,
            false => reason,
        };
        let detail = detail.into();
        Self::of(Err(Rejection { reason, detail }))
    }

    /// Sets the end user, which replaces the one in the request.
    #[must_use]
    pub fn with_user(mut self, user: &str) -> Self {
        Arc::make_mut(&mut self.0).user = Some(user.into());
        self
    }

    /// Restricts the caller to those of its plan's scopes that are listed here.
    #[must_use]
    pub fn with_scopes<'s>(mut self, scopes: impl IntoIterator<Item = &'s str>) -> Self {
        Arc::make_mut(&mut self.0).scopes = Some(scopes.into_iter().map(Box::from).collect());
        self
    }

    /// Sets when the credential expires, as the time since 1970. The edge only passes this on.
    #[doc(hidden)]
    #[must_use]
    pub fn with_expiry(mut self, expiry: Duration) -> Self {
        Arc::make_mut(&mut self.0).expiry = Some(expiry);
        self
    }

    pub(crate) fn expiry(&self) -> Option<Duration> {
        self.0.expiry
    }

    /// The end user, if the credential named one.
    #[must_use]
    pub fn user(&self) -> Option<&str> {
        self.0.user.as_deref()
    }

    /// The reason why authentication failed, or `None` if it succeeded.
    #[must_use]
    pub fn rejection(&self) -> Option<Reason> {
        Some(self.0.lookup.as_ref().err()?.reason)
    }

    pub(crate) fn key_id(id: Name) -> Self {
        Self::of(Ok(Lookup::KeyId(id)))
    }

    pub(crate) fn verifier_of(id: &str) -> Self {
        Self::of(Ok(Lookup::Verifier(IdentityDigest::signing_key(id))))
    }

    pub(crate) fn lookup(&self) -> Option<&Lookup> {
        self.0.lookup.as_ref().ok()
    }

    /// True unless the credential itself lacks this scope. The plan may still lack it.
    pub(crate) fn allows_scope(&self, scope: &str) -> bool {
        let scopes = self.0.scopes.as_ref();
        scopes.is_none_or(|scopes| scopes.contains(scope))
    }

    /// Explains a refusal for `reason`, if the usual words about keys would be wrong.
    pub(crate) fn detail(&self, reason: Reason) -> Option<&str> {
        match (&self.0.lookup, reason) {
            (Err(rejection), _) if rejection.reason == reason => Some(&rejection.detail),
            (Ok(Lookup::License(_)), Reason::CredentialInvalid) => Some(UNKNOWN_LICENSE),
            (Ok(_), Reason::CredentialInvalid) => Some(
                "The credential is genuine, but its client has no subscription to this API. \
                 Contact the API's provider.",
            ),
            _ => None,
        }
    }

    fn of(lookup: Result<Lookup, Rejection>) -> Self {
        Self(Arc::new(IdentityParts {
            lookup,
            user: None,
            scopes: None,
            expiry: None,
        }))
    }
}

const UNKNOWN_LICENSE: &str = "There is no license with this id.";
