//! CORS: lets web pages of other origins send a credential, and read refusals and Tollgate's headers.

use super::{HeaderRules, SettingError};
use http::{HeaderMap, HeaderName, HeaderValue, Uri, header};
use serde::Deserialize;

/// The headers of Tollgate that a page may read.
const EXPOSED: &str = "Retry-After, RateLimit, RateLimit-Policy, WWW-Authenticate, X-Should-Retry, X-Tollgate-Reason, \
    X-Tollgate-Overage, X-RateLimit-Limit, X-RateLimit-Remaining, X-RateLimit-Reset, Grpc-Status, Grpc-Message";
/// How long a browser may remember the answer to a preflight.
const PREFLIGHT_AGE_S: u32 = 600;

/// The `[http.cors]` section.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct CorsConfig {
    /// The origins of the pages that may call the API. See [`HeaderRules::cors_origins`].
    pub origins: Vec<String>,
}

impl HeaderRules {
    /// Lets pages of these origins call the API, such as `https://app.example.com`, or `*` for all.
    ///
    /// Their preflights are answered, and they can read refusals and Tollgate's headers. Only an origin
    /// that is listed by name may send cookies.
    ///
    /// # Errors
    /// Returns [`SettingError`] if an entry is not an origin.
    pub fn cors_origins(mut self, origins: &[impl AsRef<str>]) -> Result<Self, SettingError> {
        let origins = origins.iter().map(|text| {
            parse_origin(text.as_ref()).ok_or_else(|| {
                let problem = "must contain only origins without a path or a wildcard, such as \
                               https://app.example.com, or * for all";
                SettingError::new("http.cors.origins", problem)
            })
        });
        self.cors_origins = origins.collect::<Result<_, _>>()?;
        Ok(self)
    }

    /// The CORS headers for the response to a request with these headers.
    pub(crate) fn cors_headers(&self, request: &HeaderMap) -> HeaderMap {
        let mut headers = HeaderMap::new();
        if self.cors_origins.is_empty() {
            return headers;
        }
        let fixed = HeaderValue::from_static;
        headers.insert(header::VARY, fixed("Origin"));
        match request.get(header::ORIGIN) {
            Some(origin) if self.cors_origins.iter().any(|it| it == origin) => {
                headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin.clone());
                headers.insert(header::ACCESS_CONTROL_ALLOW_CREDENTIALS, fixed("true"));
            }
            Some(_) if self.cors_origins.iter().any(|it| it == "*") => {
                headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, fixed("*"));
            }
            _ => return headers,
        }
        headers.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, fixed(EXPOSED));
        headers
    }

    /// The headers of the answer, if this request is a preflight from an allowed origin.
    pub(crate) fn preflight(&self, method: &str, request: &HeaderMap) -> Option<HeaderMap> {
        if method != "OPTIONS" {
            return None;
        }
        let wanted = request.get(header::ACCESS_CONTROL_REQUEST_METHOD)?;
        let mut headers = self.cors_headers(request);
        headers.get(header::ACCESS_CONTROL_ALLOW_ORIGIN)?;
        headers.insert(header::ACCESS_CONTROL_ALLOW_METHODS, wanted.clone());
        if let Some(names) = request.get(header::ACCESS_CONTROL_REQUEST_HEADERS) {
            headers.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, names.clone());
        }
        headers.insert(header::ACCESS_CONTROL_MAX_AGE, PREFLIGHT_AGE_S.into());
        Some(headers)
    }
}

/// True if this CORS header is added to the API's own. Any other is set only if the API has not set it.
pub(crate) fn is_list(name: &HeaderName) -> bool {
    name == header::VARY || name == header::ACCESS_CONTROL_EXPOSE_HEADERS
}

/// Adds the result of [`HeaderRules::cors_headers`] to a response.
pub(crate) fn add(response: &mut HeaderMap, cors: &HeaderMap) {
    // An API that names the origin has also decided about cookies.
    let has_origin = response.contains_key(header::ACCESS_CONTROL_ALLOW_ORIGIN);
    for (name, value) in cors {
        let is_decided = has_origin && name == header::ACCESS_CONTROL_ALLOW_CREDENTIALS;
        if is_list(name) || !(is_decided || response.contains_key(name)) {
            response.append(name, value.clone());
        }
    }
}

/// An origin as browsers write it: in lower case, and without a default port or a slash.
fn parse_origin(text: &str) -> Option<String> {
    if text == "*" {
        return Some(text.to_owned());
    }
    let url: Uri = text.trim().to_ascii_lowercase().parse().ok()?;
    let (scheme, authority) = (url.scheme_str()?, url.authority()?.as_str());
    let default_port = if scheme == "https" { ":443" } else { ":80" };
    let authority = authority.strip_suffix(default_port).unwrap_or(authority);
    let is_origin = url.path() == "/" && !text.contains(['?', '#', '@', '*']);
    is_origin.then(|| format!("{scheme}://{authority}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_named_origin_may_send_cookies() {
        let rules = HeaderRules::default()
            .cors_origins(&["HTTPS://App.example:443/", "*"])
            .unwrap();
        for (origin, allowed) in [
            ("https://app.example", "https://app.example"),
            ("https://app.example.other.example", "*"),
            ("null", "*"),
        ] {
            let request = HeaderMap::from_iter([(header::ORIGIN, origin.parse().unwrap())]);
            let headers = rules.cors_headers(&request);
            assert_eq!(headers[header::ACCESS_CONTROL_ALLOW_ORIGIN], allowed);
            assert_eq!(
                headers.contains_key(header::ACCESS_CONTROL_ALLOW_CREDENTIALS),
                allowed != "*"
            );
        }
    }
}
