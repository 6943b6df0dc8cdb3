//! [`UpstreamUrl`]: where the proxy sends requests.

use crate::guard::SettingError;
use crate::problem::Problem;
use http::Uri;
use http::uri::{Authority, Scheme};
use serde::Deserialize;
use std::fmt;
use std::str::FromStr;

/// The URL of the guarded API, such as `http://127.0.0.1:3000` or `https://api.internal/v2`.
///
/// A path in it is put in front of the path of every request.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct UpstreamUrl {
    scheme: Scheme,
    authority: Authority,
    /// Empty, or a path without a trailing slash.
    base_path: String,
}

impl UpstreamUrl {
    pub(super) fn is_https(&self) -> bool {
        self.scheme == Scheme::HTTPS
    }

    pub(super) fn host(&self) -> &str {
        self.authority.host()
    }

    /// The path under which clients reach `location`, if that is a URL of the upstream.
    ///
    /// The result has no scheme or host, so it is right whatever stands in front of the proxy. The URL's
    /// scheme is ignored, because a framework may have taken it from `X-Forwarded-Proto`.
    pub(super) fn public_location(&self, location: &str) -> Option<String> {
        let is_scheme = |text: &str| {
            ["", "http:", "https:"]
                .iter()
                .any(|it| it.eq_ignore_ascii_case(text))
        };
        let target = match location.split_once("//") {
            Some((scheme, rest)) if is_scheme(scheme) => {
                let (authority, target) =
                    rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
                self.is_named(authority).then_some(target)?
            }
            _ => location.starts_with('/').then_some(location)?,
        };
        // Clients cannot reach what lies outside the base path, but they must not learn the address either.
        let is_inside = |rest: &&str| rest.is_empty() || rest.starts_with(['/', '?', '#']);
        let target = target
            .strip_prefix(&self.base_path)
            .filter(is_inside)
            .unwrap_or(target);
        let prefix = match target.as_bytes() {
            // A browser would take what follows two slashes for a host.
            [b'/', b'/' | b'\\' | b'\t', ..] => "/.",
            [b'/', ..] => "",
            _ => "/",
        };
        Some(format!("{prefix}{target}"))
    }

    /// A `Link` header in which each URL of the upstream is replaced by its path.
    pub(super) fn public_links(&self, header: &str) -> String {
        let mut parts = header.split('<');
        let first = parts.next().unwrap_or_default().to_owned();
        parts.fold(first, |links, part| {
            let link = part
                .split_once('>')
                .and_then(|(url, rest)| Some((self.public_location(url)?, rest)));
            match link {
                Some((path, rest)) => format!("{links}<{path}>{rest}"),
                None => format!("{links}<{part}"),
            }
        })
    }

    fn is_named(&self, authority: &str) -> bool {
        let port = if self.is_https() { ":443" } else { ":80" };
        let [own, other] =
            [self.authority.as_str(), authority].map(|it| it.strip_suffix(port).unwrap_or(it));
        own.eq_ignore_ascii_case(other)
    }

    /// The upstream's URL for a client's request target.
    pub(super) fn join(&self, target: &Uri) -> Result<Uri, Problem> {
        let path = target.path();
        if !path.starts_with('/') {
            return Err(Problem::bad_request(
                "The request target must be a path that starts with a slash.",
            ));
        }
        if !self.base_path.is_empty() && climbs(path) {
            return Err(Problem::bad_request(
                "The path must not contain a `..` segment.",
            ));
        }
        let query = target
            .query()
            .map(|query| format!("?{query}"))
            .unwrap_or_default();
        Uri::builder()
            .scheme(self.scheme.clone())
            .authority(self.authority.clone())
            .path_and_query(format!("{}{path}{query}", self.base_path))
            .build()
            .map_err(|_| Problem::bad_request("The request target is too long."))
    }
}

/// True if some server would read a segment of this path as `..`, and so leave the base path.
fn climbs(path: &str) -> bool {
    let decoded = path
        .to_ascii_lowercase()
        .replace("%2e", ".")
        .replace("%2f", "/")
        .replace("%5c", "/");
    decoded
        .split(['/', '\\', ';'])
        .any(|segment| segment == "..")
}

impl FromStr for UpstreamUrl {
    type Err = SettingError;

    /// A URL without a scheme, such as `localhost:3000`, is taken as `http`.
    fn from_str(text: &str) -> Result<Self, SettingError> {
        // The errors do not quote the URL, which might contain a password.
        let wrong = |problem| SettingError::new("proxy.upstream", problem);
        let invalid = || wrong("must be an http or https URL, such as http://127.0.0.1:3000");
        let text = text.trim();
        let prefix = if text.contains("://") { "" } else { "http://" };
        let uri: Uri = format!("{prefix}{text}").parse().map_err(|_| invalid())?;
        let scheme = uri
            .scheme()
            .filter(|scheme| [Scheme::HTTP, Scheme::HTTPS].contains(scheme));
        let (Some(scheme), Some(authority)) = (scheme, uri.authority()) else {
            return Err(invalid());
        };
        if authority.as_str().contains('@') {
            return Err(wrong("must not contain a user name or password"));
        }
        let has_bad_port = authority.port_u16().is_none() && authority.as_str() != authority.host();
        if authority.host().is_empty() || has_bad_port {
            return Err(invalid());
        }
        if uri.query().is_some() {
            return Err(wrong("must not contain a query"));
        }
        Ok(Self {
            scheme: scheme.clone(),
            authority: authority.clone(),
            base_path: uri.path().trim_end_matches('/').to_owned(),
        })
    }
}

impl TryFrom<String> for UpstreamUrl {
    type Error = SettingError;

    fn try_from(text: String) -> Result<Self, SettingError> {
        text.parse()
    }
}

impl fmt::Display for UpstreamUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}{}", self.scheme, self.authority, self.base_path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_read_as_people_type_them() {
        for (typed, read) in [
            ("localhost:3000", "http://localhost:3000"),
            (" HTTPS://api.example/v2/ ", "https://api.example/v2"),
            ("http://[::1]:80/", "http://[::1]:80"),
        ] {
            assert_eq!(typed.parse::<UpstreamUrl>().unwrap().to_string(), read);
        }
        for wrong in [
            "",
            "ftp://a",
            "http://",
            ":3000",
            "a:99999",
            "http://a?b",
            "http://u:secret@a",
        ] {
            let error = wrong.parse::<UpstreamUrl>().expect_err(wrong).to_string();
            assert!(!error.contains("secret"), "{error}");
        }
    }

    #[test]
    fn only_a_location_at_the_upstream_is_rewritten() {
        let url: UpstreamUrl = "http://api:80/v2".parse().unwrap();
        for (location, expected) in [
            ("http://api/v2/a/?b=//c#d", Some("/a/?b=//c#d")),
            ("HTTPS://API/v2?a", Some("/?a")),
            ("//api:80/v2", Some("/")),
            ("/v2/a", Some("/a")),
            ("http://api/v2//other.example", Some("/.//other.example")),
            ("http://api/v22", Some("/v22")),
            ("http://api:81/v2/a", None),
            ("http://api.example/v2/a", None),
            ("v2/a", None),
        ] {
            assert_eq!(
                url.public_location(location).as_deref(),
                expected,
                "{location}"
            );
        }
    }

    #[test]
    fn a_request_cannot_leave_the_upstream_or_its_base_path() {
        let url: UpstreamUrl = "http://api/v2".parse().unwrap();
        let join = |target: &str| {
            url.join(&target.parse().unwrap())
                .ok()
                .map(|uri| uri.to_string())
        };
        assert_eq!(join("/a..b?c=/../").unwrap(), "http://api/v2/a..b?c=/../");
        assert_eq!(join("http://other.example/a").unwrap(), "http://api/v2/a");
        for target in [
            "*",
            "/../a",
            "/a/%2E%2e/",
            "/..%2fa",
            "/..;x/a",
            "other.example:443",
        ] {
            assert_eq!(join(target), None, "{target}");
        }
    }
}
