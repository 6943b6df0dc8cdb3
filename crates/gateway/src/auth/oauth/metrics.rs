//! [`OAuthMetrics`]: counts tokens and the requests made to identity providers.

use super::TokenRefusal;
use tollgate_edge::{Identity, Reason};
use tollgate_http::metrics::{Counter, MetricsPage};

/// The counters behind `tollgate_oauth_tokens_total` and `tollgate_oauth_fetches_total`.
#[derive(Default)]
pub(super) struct OAuthMetrics {
    cached: Counter,
    verified: Counter,
    expired: Counter,
    invalid: Counter,
    throttled: Counter,
    unavailable: Counter,
    pub(super) jwks: Fetches,
    pub(super) introspections: Fetches,
}

/// How the requests of one kind to providers ended.
#[derive(Default)]
pub(super) struct Fetches {
    ok: Counter,
    failed: Counter,
}

impl Fetches {
    pub(super) fn count(&self, is_ok: bool) {
        if is_ok { &self.ok } else { &self.failed }.inc();
    }
}

impl OAuthMetrics {
    /// Counts a token that was accepted from the cache, and passes its identity on.
    pub(super) fn count_cached(&self, identity: Identity) -> Identity {
        self.cached.inc();
        identity
    }

    /// Counts any other token, and returns the identity to give to the edge.
    pub(super) fn count(&self, verified: Result<Identity, TokenRefusal>) -> Identity {
        let counter = match verified.as_ref().map_err(TokenRefusal::reason) {
            Ok(_) => &self.verified,
            Err(Reason::CredentialExpired) => &self.expired,
            Err(Reason::RateLimited) => &self.throttled,
            Err(Reason::Unavailable) => &self.unavailable,
            Err(_) => &self.invalid,
        };
        counter.inc();
        verified.unwrap_or_else(|refusal| Identity::rejected(refusal.reason(), refusal.to_string()))
    }

    pub(super) fn write(&self, page: &mut MetricsPage) {
        let tokens = [
            ("cached", &self.cached),
            ("verified", &self.verified),
            ("expired", &self.expired),
            ("invalid", &self.invalid),
            ("throttled", &self.throttled),
            ("unavailable", &self.unavailable),
        ];
        page.counters(
            "tollgate_oauth_tokens_total",
            "Access tokens presented, by the result of their verification.",
            tokens.map(|(result, count)| (vec![("result", result.to_owned())], count.get())),
        );
        let fetches = [
            ("jwks", "ok", &self.jwks.ok),
            ("jwks", "failed", &self.jwks.failed),
            ("introspection", "ok", &self.introspections.ok),
            ("introspection", "failed", &self.introspections.failed),
        ];
        page.counters(
            "tollgate_oauth_fetches_total",
            "Fetches of signing keys and introspections at identity providers, by kind and result.",
            fetches.map(|(kind, result, count)| {
                let labels = vec![("kind", kind.to_owned()), ("result", result.to_owned())];
                (labels, count.get())
            }),
        );
    }
}
