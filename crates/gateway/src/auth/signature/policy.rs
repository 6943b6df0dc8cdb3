//! What Tollgate requires of a signature beyond being genuine: its age, its origin and what it covers.

use super::SignatureRefusal;
use super::fields::{Parameters, Signature};
use http::uri::Authority;
use std::time::Duration;
use tollgate_edge::Reason;

/// How far `created` may be ahead of the edge's clock, in seconds.
const FUTURE_S_MAX: i64 = 30;

/// The settings for signed requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SignaturePolicy {
    /// How long after `created` a signature is accepted.
    pub(crate) max_age: Duration,
    /// The origins that requests may be signed for. If this is empty, any is accepted.
    pub(crate) origins: Vec<UrlOrigin>,
}

impl Default for SignaturePolicy {
    fn default() -> Self {
        Self {
            max_age: Self::DEFAULT_MAX_AGE,
            origins: Vec::new(),
        }
    }
}

impl SignaturePolicy {
    pub(crate) const DEFAULT_MAX_AGE: Duration = Duration::from_secs(300);

    /// The last second in which a signature is accepted. Fails unless it is accepted at `now`.
    pub(super) fn valid_until(
        &self,
        signature: &Parameters<'_>,
        now: i64,
    ) -> Result<i64, SignatureRefusal> {
        let max_age = i64::try_from(self.max_age.as_secs()).unwrap_or(i64::MAX);
        let age = now.saturating_sub(signature.created);
        if age < -FUTURE_S_MAX {
            return Err(SignatureRefusal::invalid(format!(
                "The signature's `created` is {} s in the future. Check your clock, and that \
                 `created` is in seconds.",
                age.unsigned_abs()
            )));
        }
        let expired =
            |detail: String| Err(SignatureRefusal::new(Reason::CredentialExpired, detail));
        if age > max_age {
            return expired(format!(
                "The signature is {age} s old, and at most {max_age} s are allowed. Sign the \
                 request again, and check your clock."
            ));
        }
        let expires = signature.expires.unwrap_or(i64::MAX);
        if now > expires {
            return expired(format!(
                "The signature's `expires` passed {} s ago. Sign the request again, and check your \
                 clock.",
                now.saturating_sub(expires)
            ));
        }
        Ok(expires.min(signature.created.saturating_add(max_age)))
    }

    /// The scheme that the client used. Fails if the request is not for one of the configured origins.
    ///
    /// A configured origin overrides the scheme that was seen, which is `http` behind a load balancer
    /// that terminates TLS.
    pub(super) fn scheme_of(&self, seen: &UrlOrigin) -> Result<&'static str, SignatureRefusal> {
        if self.origins.is_empty() {
            return Ok(seen.scheme);
        }
        let matching = self.origins.iter().filter(|origin| {
            let normalize = |authority| UrlOrigin::normalize(origin.scheme, authority);
            normalize(&origin.authority) == normalize(&seen.authority)
        });
        let best = matching.min_by_key(|origin| origin.scheme != seen.scheme);
        best.map(|origin| origin.scheme).ok_or_else(|| {
            SignatureRefusal::invalid(format!(
                "This API does not accept signed requests for the host {}. Use its public URL.",
                seen.authority
            ))
        })
    }
}

/// Requires a signature to cover the method, the authority, the path and the query.
pub(super) fn require_target(signature: &Signature) -> Result<(), SignatureRefusal> {
    let alternatives: [&[&str]; 4] = [
        &["@method"],
        &["@authority", "@target-uri"],
        &["@path", "@target-uri", "@request-target"],
        &["@query", "@target-uri", "@request-target"],
    ];
    let is_missing = |names: &&[&str]| !names.iter().any(|name| signature.covers(name));
    match alternatives.into_iter().find(is_missing) {
        None => Ok(()),
        Some(names) => Err(SignatureRefusal::invalid(format!(
            "The signature does not cover `{}`. Cover `@method` and `@target-uri`, or `@method`, \
             `@authority`, `@path` and `@query`.",
            names[0]
        ))),
    }
}

/// The scheme and the authority of a URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct UrlOrigin {
    scheme: &'static str,
    authority: String,
}

impl UrlOrigin {
    /// The longest authority: a DNS name with a port.
    const AUTHORITY_BYTES_MAX: usize = 260;

    /// Reads an origin such as `https://api.example.com`.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (scheme, authority) = text.trim().split_once("://")?;
        Self::new(scheme, authority.strip_suffix('/').unwrap_or(authority))
    }

    pub(super) fn new(scheme: &str, authority: &str) -> Option<Self> {
        // Traefik reports the handshake of a WebSocket as `ws` or `wss`.
        let scheme = match &*scheme.to_ascii_lowercase() {
            "http" | "ws" => "http",
            "https" | "wss" => "https",
            _ => return None,
        };
        // A slash in the authority would let a part of the signed path move into it.
        let is_valid = authority.len() <= Self::AUTHORITY_BYTES_MAX
            && !authority.contains('@')
            && authority.parse::<Authority>().is_ok();
        is_valid.then(|| Self {
            scheme,
            authority: authority.to_owned(),
        })
    }

    /// Puts an authority in lower case, and removes the default port of `scheme`.
    pub(super) fn normalize(scheme: &str, authority: &str) -> String {
        let default_port = if scheme == "https" { ":443" } else { ":80" };
        let shortened = authority.strip_suffix(default_port);
        shortened.unwrap_or(authority).to_ascii_lowercase()
    }
}
