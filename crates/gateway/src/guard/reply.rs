//! The one mapping from a decision to a status, headers and a body.

use super::{CredentialRemoval, DescribedRequest, HeaderRules, identity, rate_limit};
use crate::problem::Problem;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, Uri, header};
use tollgate_core::model::routes::explain_ambiguity;
use tollgate_core::model::tariff::Denied;
use tollgate_core::model::terms::Scope;
use tollgate_edge::{Decision, Reason};

/// Names the reason of a refusal.
const REASON: HeaderName = HeaderName::from_static("x-tollgate-reason");

/// Tells the SDKs of OpenAI and Anthropic not to repeat a request. Some would sleep for days.
pub(crate) const SHOULD_RETRY: HeaderName = HeaderName::from_static("x-should-retry");

/// The `Retry-After` of a limit that does not refill by itself. Its owner may raise it at any time.
const RETRY_WITHOUT_REFILL_S: u64 = 60;

/// The problem type that the IETF RateLimit draft defines for a 429.
const QUOTA_EXCEEDED: &str = "https://iana.org/assignments/http-problem-types#quota-exceeded";

/// What an adapter does with a request.
#[allow(
    clippy::large_enum_variant,
    reason = "the large variant is the usual one"
)]
pub(crate) enum AdapterReply {
    /// Pass the request on.
    Allow {
        /// Headers to set on the request.
        upstream: HeaderMap,
        /// Headers to set on the response.
        client: HeaderMap,
        /// How to take the credential out of the request.
        removal: CredentialRemoval,
        /// True if the response is to be kept out of shared caches.
        is_private: bool,
    },
    /// Answer the client with this problem.
    Refuse(Problem),
}

/// The answer to a request that was allowed, and was ended for `reason` before its response began.
pub(crate) fn ended(reason: Reason) -> Problem {
    let forbidden = (StatusCode::FORBIDDEN, "about:blank", "Forbidden");
    let (status, kind, title) = class(reason).unwrap_or(forbidden);
    let detail = format!("The request was ended during its upload, for the reason {reason}.");
    let mut problem = Problem::new(status, kind, title, detail).with("reason", reason.as_str());
    let headers = problem.headers_mut();
    headers.insert(REASON, HeaderValue::from_static(reason.as_str()));
    problem
}

/// Names the characters at fault, if a request was refused for the spelling of its path.
pub(crate) fn ambiguity(decision: &Decision, path: Option<&str>) -> Option<String> {
    path.filter(|_| decision.denied() == Some(&Denied::AmbiguousPath))
        .map(explain_ambiguity)
}

impl HeaderRules {
    /// Turns a decision into what the upstream and the client are told.
    pub(crate) fn reply(
        &self,
        decision: &Decision,
        request: &DescribedRequest<'_>,
    ) -> AdapterReply {
        let is_unrouted = decision.denied() == Some(&Denied::NoRoute);
        let detail = match request.target {
            Ok((_, path)) => ambiguity(decision, Some(path)),
            Err(why) => is_unrouted.then(|| why.to_owned()),
        };
        match self.refusal(decision, detail.as_deref()) {
            Some(problem) => AdapterReply::Refuse(problem),
            None => {
                let upstream = identity::headers(decision, request.user());
                let mut client = HeaderMap::new();
                rate_limit::add(&mut client, decision, None, self.legacy_headers);
                if let Some(limit) = upstream.get(identity::OVERAGE) {
                    client.insert(identity::OVERAGE, limit.clone());
                }
                let removal = request.removal(decision.route().is_some_and(|route| route.public));
                AdapterReply::Allow {
                    upstream,
                    client,
                    removal,
                    is_private: self.is_private(decision, &request.request()),
                }
            }
        }
    }

    /// The problem for a decision that refuses. `detail` replaces the usual explanation.
    pub(crate) fn refusal(&self, decision: &Decision, detail: Option<&str>) -> Option<Problem> {
        let reason = decision.reason();
        let (status, kind, title) = class(reason)?;
        let wait_s = wait_s(decision);
        let detail = detail.map_or_else(|| self.detail(decision), str::to_owned);
        let mut problem = Problem::new(status, kind, title, detail)
            .with("reason", reason.as_str())
            .with(
                "refused_by",
                decision.refused_by().map(|name| name.as_str()),
            );
        if let Some(limit) = decision.refused_by() {
            problem = problem.with("violated-policies", vec![limit.as_str()]);
        }
        let headers = problem.headers_mut();
        headers.insert(REASON, HeaderValue::from_static(reason.as_str()));
        if let Some(challenge) = challenge(
            decision,
            self.resource_metadata.as_ref(),
            self.accepts_basic() && status == StatusCode::UNAUTHORIZED,
        ) {
            headers.insert(header::WWW_AUTHENTICATE, challenge);
        }
        if status == StatusCode::TOO_MANY_REQUESTS {
            let seconds = wait_s.unwrap_or(RETRY_WITHOUT_REFILL_S);
            headers.insert(header::RETRY_AFTER, seconds.into());
            rate_limit::add(headers, decision, Some(seconds), self.legacy_headers);
        } else if status == StatusCode::SERVICE_UNAVAILABLE {
            headers.insert(header::RETRY_AFTER, wait_s.unwrap_or(1).into());
        }
        let may_pass_soon = match reason {
            Reason::Unavailable | Reason::ConcurrencyExceeded => true,
            _ if status != StatusCode::TOO_MANY_REQUESTS
                || decision.cost_above_burst().is_some() =>
            {
                false
            }
            _ => wait_s.is_some_and(|seconds| seconds < 60),
        };
        if !may_pass_soon {
            headers.insert(SHOULD_RETRY, HeaderValue::from_static("false"));
        }
        Some(problem)
    }

    /// Explains a refusal to the API's customer, who knows nothing of Tollgate.
    pub(crate) fn detail(&self, decision: &Decision) -> String {
        if let Some(denied) = decision.denied() {
            return denied.to_string();
        }
        if let Some(problem) = decision.identity_problem() {
            return problem.to_owned();
        }
        let advice = match wait_s(decision) {
            Some(seconds) => format!("Try again in {}.", rounded(seconds)),
            None => "Contact the API's provider to raise it.".to_owned(),
        };
        let fixed = match (decision.reason(), decision.refused_by()) {
            (Reason::CredentialMissing, _) => {
                return format!(
                    "This API needs a key. Send it as {}.",
                    self.credential_hint()
                );
            }
            (Reason::QuotaExceeded, Some(limit)) => {
                if let Some((meter, needed @ 2.., remaining)) = decision.quota_shortfall() {
                    // The edge may believe that more is left than was needed, and then knows no figure.
                    let left = match remaining + 1 < needed {
                        true => format!("about {remaining}"),
                        false => "less than that".to_owned(),
                    };
                    return format!(
                        "This request needs {needed} units of `{meter}`, but the quota `{limit}` has \
                         {left} left. {advice}"
                    );
                }
                return format!("The quota `{limit}` is used up. {advice}");
            }
            (Reason::RateLimited, Some(limit)) => {
                if let Some((cost, burst)) = decision.cost_above_burst() {
                    return format!(
                        "This request costs {cost}, but the limit `{limit}` allows a burst of only {burst}. \
                         Waiting does not help. Send a smaller request, or contact the API's provider."
                    );
                }
                return format!(
                    "Requests are arriving faster than the limit `{limit}` allows. {advice}"
                );
            }
            (Reason::ConcurrencyExceeded, Some(limit)) => {
                return format!(
                    "The limit `{limit}` allows no more concurrent requests. Wait until one has finished."
                );
            }
            (Reason::RateLimited, None) => {
                "Too many unknown keys came from this address. Check your key and try again."
            }
            (Reason::CredentialInvalid, _) => {
                "The key is not valid. Check that it was copied completely."
            }
            (Reason::CredentialExpired, _) => {
                "The key has expired. Ask the API's provider for a new one."
            }
            (Reason::CredentialRevoked, _) => "The key was revoked or replaced. Use a current key.",
            (Reason::LicenseSuspended, _) if decision.is_cancelled() => {
                "The subscription is cancelled. Subscribe again with the API's provider."
            }
            (Reason::LicenseSuspended, _) => {
                "The subscription is suspended. Contact the API's provider."
            }
            (Reason::LicenseExpired, _) => {
                "The subscription has expired. Renew it with the API's provider."
            }
            (Reason::InsufficientScope, _) => {
                "The key does not have the scope that this request needs."
            }
            _ if decision.lacks_token_costs() => {
                "This route is metered by tokens, so the API's provider must serve it through Tollgate's proxy."
            }
            (Reason::FeatureNotEntitled, _) => "Your plan does not include this feature.",
            (Reason::SeatLimit, _) => "All seats of the subscription are taken.",
            _ => {
                "The request cannot be checked at the moment, and was not counted. Try again shortly."
            }
        };
        fixed.to_owned()
    }
}

/// The status, problem type and title of a refusal, or `None` if the reason allows the request.
fn class(reason: Reason) -> Option<(StatusCode, &'static str, &'static str)> {
    use Reason::*;
    Some(match reason {
        Ok | Overage | Shadow | Emergency => return None,
        CredentialMissing | CredentialInvalid | CredentialExpired | CredentialRevoked => (
            StatusCode::UNAUTHORIZED,
            "/problems/invalid-credential",
            "Missing or invalid credential",
        ),
        LicenseSuspended | LicenseExpired => (
            StatusCode::PAYMENT_REQUIRED,
            "/problems/payment-required",
            "Subscription not active",
        ),
        InsufficientScope | FeatureNotEntitled | SeatLimit => (
            StatusCode::FORBIDDEN,
            "/problems/not-entitled",
            "Not entitled",
        ),
        QuotaExceeded | RateLimited | ConcurrencyExceeded => (
            StatusCode::TOO_MANY_REQUESTS,
            QUOTA_EXCEEDED,
            "Limit exceeded",
        ),
        Unavailable => (
            StatusCode::SERVICE_UNAVAILABLE,
            "/problems/unavailable",
            "Temporarily unavailable",
        ),
    })
}

fn wait_s(decision: &Decision) -> Option<u64> {
    let ms = decision.outcome.retry_after_ms;
    ms.map(|ms| ms.div_ceil(1000).max(1))
}

/// The `WWW-Authenticate` value of RFC 6750. A request without a credential gets no error code.
///
/// Some clients send `Basic` only when they are asked for it. It comes last, because MCP clients read only the
/// first challenge, and in the same header, because nginx passes on only one.
fn challenge(
    decision: &Decision,
    metadata: Option<&Uri>,
    offers_basic: bool,
) -> Option<HeaderValue> {
    let challenge = match decision.reason() {
        Reason::CredentialMissing => r#"Bearer realm="api""#,
        Reason::CredentialInvalid | Reason::CredentialExpired | Reason::CredentialRevoked => {
            r#"Bearer realm="api", error="invalid_token""#
        }
        Reason::InsufficientScope => r#"Bearer realm="api", error="insufficient_scope""#,
        _ => return None,
    };
    let mut parts = vec![challenge.to_owned()];
    if let (Some(Denied::Scope(_)), Some(route)) = (decision.denied(), decision.route()) {
        // `scope` lists all that the request needs. Scopes hold no quote or backslash.
        let scopes: Vec<_> = route.scopes.iter().map(Scope::as_str).collect();
        parts.push(format!(r#"scope="{}""#, scopes.join(" ")));
    }
    parts.extend(metadata.map(|url| format!(r#"resource_metadata="{url}""#)));
    parts.extend(offers_basic.then(|| r#"Basic realm="api""#.to_owned()));
    parts.join(", ").try_into().ok()
}

/// A wait in the largest unit that it has at least two of, rounded up.
pub(super) fn rounded(seconds: u64) -> String {
    let units = [
        (86_400, "days"),
        (3600, "hours"),
        (60, "minutes"),
        (1, "seconds"),
    ];
    match units.into_iter().find(|(length, _)| seconds >= 2 * length) {
        Some((length, unit)) => format!("{} {unit}", seconds.div_ceil(length)),
        None => "a second".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exactly_the_reasons_that_refuse_have_a_status() {
        for reason in Reason::ALL {
            assert_eq!(
                class(*reason).is_none(),
                reason.verdict().is_allowed(),
                "{reason}"
            );
        }
    }

    #[test]
    fn a_wait_is_never_understated() {
        let waits = [1, 119, 121, 7200, 400_000].map(rounded);
        assert_eq!(
            waits,
            ["a second", "119 seconds", "3 minutes", "2 hours", "5 days"]
        );
    }
}
