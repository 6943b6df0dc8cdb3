//! Keeps paid answers out of shared caches, which would give them to callers without a key.

use super::HeaderRules;
use super::header_names::entries;
use http::{HeaderMap, HeaderValue, header};
use serde::Deserialize;
use tollgate_edge::{Decision, Request};

/// Whether a CDN or another shared cache may keep the answer to a request with a credential.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum SharedCaches {
    /// The answer gets `Cache-Control: private`, unless the API's own header has `public`, `s-maxage` or
    /// `no-store`.
    #[default]
    Forbid,
    /// The API's own headers decide.
    Allow,
}

impl HeaderRules {
    /// Sets whether a shared cache may keep the answer to a request with a credential. By default it may not.
    #[must_use]
    pub fn shared_caches(mut self, shared_caches: SharedCaches) -> Self {
        self.shared_caches = shared_caches;
        self
    }

    pub(crate) fn is_private(&self, decision: &Decision, request: &Request<'_>) -> bool {
        self.shared_caches == SharedCaches::Forbid
            && !request.is_anonymous()
            && decision.is_allowed()
            && decision.customer().is_some()
    }
}

/// Adds `private` to a response, unless the API has said itself what shared caches may do.
pub(crate) fn make_private(response: &mut HeaderMap) {
    let own = || entries(response, header::CACHE_CONTROL).filter(|it| !it.is_empty());
    let decides = |directive: &[u8]| {
        let directive = directive.to_ascii_lowercase();
        matches!(&directive[..], b"private" | b"public" | b"no-store")
            || directive.starts_with(b"s-maxage=")
    };
    if own().any(decides) {
        return;
    }
    let all: Vec<&[u8]> = own().chain([&b"private"[..]]).collect();
    if let Ok(value) = HeaderValue::try_from(all.join(&b", "[..])) {
        response.insert(header::CACHE_CONTROL, value);
    }
}
