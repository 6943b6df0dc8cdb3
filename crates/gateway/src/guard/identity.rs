//! The `X-Tollgate-*` request headers, which tell the upstream who is calling.

use http::{HeaderMap, HeaderName, HeaderValue};
use tollgate_core::model::account::Environment;
use tollgate_core::model::terms::Scope;
use tollgate_edge::Decision;

const CUSTOMER: HeaderName = HeaderName::from_static("x-tollgate-customer");
const LICENSE: HeaderName = HeaderName::from_static("x-tollgate-license");
const PLAN: HeaderName = HeaderName::from_static("x-tollgate-plan");
const KEY: HeaderName = HeaderName::from_static("x-tollgate-key");
const ENVIRONMENT: HeaderName = HeaderName::from_static("x-tollgate-environment");
const USER: HeaderName = HeaderName::from_static("x-tollgate-user");
const SCOPES: HeaderName = HeaderName::from_static("x-tollgate-scopes");
pub(super) const OVERAGE: HeaderName = HeaderName::from_static("x-tollgate-overage");

/// The headers that the nginx recipe of every release overwrites.
///
/// Do not add a name. An installed recipe that lacks it would pass the client's value to the API.
pub(crate) const REPLACED_BY_NGINX: [HeaderName; 7] =
    [CUSTOMER, LICENSE, PLAN, KEY, USER, SCOPES, OVERAGE];

/// True if a client must not be able to send this header to the upstream.
///
/// Underscores and dots count as hyphens, because CGI, WSGI or PHP give these spellings the same name.
pub(crate) fn is_reserved(name: &str) -> bool {
    let is_separator = |byte: &u8| matches!(byte, b'-' | b'_' | b'.');
    match name.as_bytes().first_chunk::<11>() {
        Some([b'x' | b'X', first, word @ .., second]) => {
            is_separator(first) && is_separator(second) && word.eq_ignore_ascii_case(b"tollgate")
        }
        _ => false,
    }
}

/// The identity headers of an allowed request. A request to a public route has none.
pub(super) fn headers(decision: &Decision, user: Option<&str>) -> HeaderMap {
    if decision.customer().is_none() {
        return HeaderMap::new();
    }
    let mut headers = HeaderMap::with_capacity(8);
    let scopes = decision.scopes().map(Scope::as_str);
    let scopes = scopes.collect::<Vec<_>>().join(" ");
    for (header, value) in [
        (CUSTOMER, decision.customer().map(|name| name.as_str())),
        (LICENSE, decision.license().map(|name| name.as_str())),
        (PLAN, decision.plan().map(|name| name.as_str())),
        (KEY, decision.key().map(|name| name.as_str())),
        (ENVIRONMENT, decision.environment().map(Environment::as_str)),
        (USER, user),
        (SCOPES, Some(&*scopes).filter(|scopes| !scopes.is_empty())),
        (OVERAGE, decision.overage().map(|name| name.as_str())),
    ] {
        // Only a user's name can contain control characters. Such a name is left out.
        if let Some(Ok(value)) = value.map(HeaderValue::from_str) {
            headers.insert(header, value);
        }
    }
    headers
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_of_the_prefix_is_reserved() {
        for name in [
            "x-tollgate-customer",
            "X_Tollgate_Plan",
            "x-tollgate_",
            "x_tollgate-new",
        ] {
            assert!(is_reserved(name), "{name}");
        }
        for name in ["", "x-tollgate", "x-tollgates-a", "tollgate-customer"] {
            assert!(!is_reserved(name), "{name}");
        }
    }
}
