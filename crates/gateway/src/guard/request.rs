//! [`DescribedRequest`]: what an adapter knows about a request of the guarded API.

use super::header_names::hyphenated;
use super::{CredentialRemoval, HeaderRules};
use crate::auth::Authenticator;
use crate::auth::signature::{ContentDigest, Purpose, ReceivedRequest, RequestTransport};
use crate::problem::Problem;
use http::{HeaderMap, HeaderName};
use std::borrow::Cow;
use std::net::IpAddr;
use tollgate_core::model::credential::has_own_prefix;
use tollgate_edge::{Edge, Identity, Request};

/// A method and path that no route covers, not even the catch-all.
///
/// The edge refuses such a request if the catalog has routes, and ignores the path otherwise. Leaving
/// that to the edge means that a change of the catalog cannot come between two looks at it.
const UNROUTABLE: (&str, &str) = ("GET", "*");

/// The headers with which some frameworks let a client replace the method.
const METHOD_OVERRIDES: [&str; 3] = [
    "x-http-method-override",
    "x-http-method",
    "x-method-override",
];

/// A request of the guarded API, as its headers describe it.
pub(crate) struct DescribedRequest<'h> {
    headers: &'h HeaderMap,
    rules: &'h HeaderRules,
    credential: Cow<'h, str>,
    /// The path and the query, or an empty string if they are not known.
    path_and_query: &'h str,
    /// The caller, if [`DescribedRequest::authenticate`] has verified a token or a signature.
    identity: Option<Identity>,
    /// The method and the raw path, or a sentence that says why no route can be chosen.
    pub(super) target: Result<(&'h str, &'h str), &'static str>,
    source: Option<IpAddr>,
    pub(crate) user: Option<&'h str>,
    pub(crate) attributes: Vec<(&'h str, &'h str)>,
}

impl HeaderRules {
    /// Reads a request. `target` is its method and its path as the client sent them, if they are known.
    /// `routes` is the edge that knows whether that route is public.
    pub(crate) fn describe<'h>(
        &'h self,
        routes: Option<&Edge>,
        headers: &'h HeaderMap,
        target: Option<(&'h str, &'h str)>,
        source: Option<IpAddr>,
    ) -> Result<DescribedRequest<'h>, Problem> {
        self.check_connection(headers)?;
        let path_and_query = target.map_or("", |(_, path)| path);
        let target = match target {
            None => Err("The gateway did not pass on the method and path of this request."),
            Some((method, _)) if overrides_method(headers, method) => Err(
                "This API does not accept a header that overrides the method. Send the request \
                 with the method that it needs.",
            ),
            Some(target) => Ok(target),
        };
        let mut attributes = Vec::new();
        for (attribute, name) in &self.attribute_headers {
            attributes.extend(text(headers, name)?.map(|value| (attribute.as_str(), value)));
        }
        let user = self.user_header.as_ref().map(|name| text(headers, name));
        let is_public = || {
            let route = routes.zip(target.ok());
            let route = route.and_then(|(edge, (method, path))| edge.route(method, path));
            route.is_some_and(|route| route.public)
        };
        let lacks = |name: &&HeaderName| headers.get(*name).is_none_or(|it| it.is_empty());
        if let Some(name) = self.required_headers.iter().find(lacks)
            && routes.is_some()
            && !is_public()
        {
            return Err(Problem::bad_request(format!(
                "The header {name} is missing."
            )));
        }
        let credential = match self.credential(headers, path_and_query) {
            Ok(found) if found.is_empty() || has_own_prefix(&found) => found,
            // These are the API's own secrets, which must not be shown to an identity provider.
            _ if is_public() => Cow::default(),
            found => found?,
        };
        Ok(DescribedRequest {
            headers,
            rules: self,
            credential,
            path_and_query,
            identity: None,
            target,
            source,
            user: user.transpose()?.flatten(),
            attributes,
        })
    }
}

impl DescribedRequest<'_> {
    /// Verifies the request's access token, or its signature if it has no key or token. Returns the
    /// digest that the adapter must check the body against.
    pub(crate) async fn authenticate(
        &mut self,
        authenticator: &Authenticator,
        edge: &Edge,
        transport: RequestTransport<'_>,
    ) -> Option<ContentDigest> {
        if !self.credential.is_empty() {
            self.identity = authenticator
                .token(edge, &self.credential, self.source)
                .await;
            return None;
        }
        let received = ReceivedRequest {
            headers: self.headers,
            target: self.target,
            transport,
            source: self.source,
            purpose: Purpose::Admit,
        };
        let signatures = &authenticator.signatures;
        let verdict = signatures
            .verify(edge, &self.rules.signatures, received)
            .await?;
        self.identity = Some(verdict.identity);
        verdict.digest
    }

    /// The end user. The one in an access token replaces any other.
    pub(super) fn user(&self) -> Option<&str> {
        self.identity
            .as_ref()
            .and_then(Identity::user)
            .or(self.user)
    }

    /// What to change so that the API does not get the credential.
    pub(super) fn removal(&self, is_public: bool) -> CredentialRemoval {
        self.rules
            .removal(self.headers, self.path_and_query, is_public)
    }

    /// The request to ask the edge about.
    pub(crate) fn request(&self) -> Request<'_> {
        let (method, mut path) = self.target.unwrap_or(UNROUTABLE);
        if self.rules.reads_query() {
            path = path.split('?').next().unwrap_or_default();
        }
        let mut request = Request::new(&self.credential).to(method, path);
        request.source = self.source;
        request.user = self.user;
        request.attributes = &self.attributes;
        request.refuses_test_keys = self.rules.refuses_test_keys();
        match &self.identity {
            Some(identity) => request.authenticated(identity),
            None => request,
        }
    }
}

/// A request target as text, with percent-encoding for the bytes that are not UTF-8.
pub(crate) fn encode_invalid_utf8(target: &[u8]) -> Cow<'_, str> {
    if let Ok(text) = str::from_utf8(target) {
        return text.into();
    }
    let parts = target.utf8_chunks().flat_map(|chunk| {
        let encoded = percent_encoding::percent_encode(chunk.invalid(), percent_encoding::CONTROLS);
        [chunk.valid()].into_iter().chain(encoded)
    });
    parts.collect()
}

/// True if a backend might serve the request as another method than `method`.
fn overrides_method(headers: &HeaderMap, method: &str) -> bool {
    headers.iter().any(|(name, value)| {
        let is_named = |known: &&str| hyphenated(name).eq(known.bytes());
        METHOD_OVERRIDES.iter().any(is_named)
            && !value.is_empty()
            && !value.as_bytes().eq_ignore_ascii_case(method.as_bytes())
    })
}

/// The value of a header that selects a counter. Two values are an error, because the upstream might
/// read the other one.
fn text<'h>(headers: &'h HeaderMap, name: &HeaderName) -> Result<Option<&'h str>, Problem> {
    let mut values = headers.get_all(name).iter();
    let problem = match (values.next(), values.next()) {
        (None, _) => return Ok(None),
        (Some(value), None) => match str::from_utf8(value.as_bytes()) {
            Ok(text) => return Ok(Some(text).filter(|text| !text.is_empty())),
            Err(_) => "must be UTF-8",
        },
        (Some(_), Some(_)) => "appears more than once",
    };
    Err(Problem::bad_request(format!(
        "The header {name} {problem}."
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_header_that_names_another_method_is_an_override() {
        for (name, value, expected) in [
            ("x-http-method-override", "DELETE", true),
            ("x_http_method_override", "DELETE", true),
            ("x-http-method", "POST, DELETE", true),
            ("x-method-override", "put", true),
            ("x-http-method-override", "post", false),
            ("x-http-method-override", "", false),
            ("x-http-methods", "DELETE", false),
        ] {
            let pair = (HeaderName::from_static(name), value.parse().unwrap());
            let found = overrides_method(&HeaderMap::from_iter([pair]), "POST");
            assert_eq!(found, expected, "{name}: {value}");
        }
    }
}
