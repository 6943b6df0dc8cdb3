//! The fields `url` and `headers` of a check, with which an application passes on its client's request.

use crate::auth::signature::RequestTransport;
use http::{HeaderMap, HeaderName, HeaderValue, Uri};
use serde::Deserialize;
use std::collections::BTreeMap;

/// The absolute URL that the client asked for.
#[derive(Deserialize)]
#[serde(try_from = "String")]
pub(super) struct ClientUrl(Uri);

impl ClientUrl {
    pub(super) fn path(&self) -> &str {
        self.0.path()
    }

    pub(super) fn path_and_query(&self) -> &str {
        self.0.path_and_query().map_or("", |both| both.as_str())
    }

    pub(super) fn transport(&self) -> RequestTransport<'_> {
        RequestTransport::Stated {
            scheme: self.0.scheme_str().unwrap_or_default(),
            authority: self.0.authority().map_or("", |found| found.as_str()),
        }
    }
}

// The errors below are never shown. `JsonBody::FIELDS` says what each field must be.
impl TryFrom<String> for ClientUrl {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let is_absolute = |uri: &Uri| matches!(uri.scheme_str(), Some("http" | "https"));
        let uri = text.parse().ok().filter(is_absolute);
        uri.map(Self).ok_or("not an http or https URL")
    }
}

/// The headers that the client sent.
#[derive(Deserialize)]
#[serde(try_from = "BTreeMap<String, String>")]
pub(super) struct ClientHeaders(pub(super) HeaderMap);

impl TryFrom<BTreeMap<String, String>> for ClientHeaders {
    type Error = http::Error;

    fn try_from(pairs: BTreeMap<String, String>) -> Result<Self, http::Error> {
        let mut headers = HeaderMap::new();
        // Node.js lists the pseudo-headers of HTTP/2 among the others.
        for (name, value) in pairs.into_iter().filter(|(name, _)| !name.starts_with(':')) {
            headers.try_append(HeaderName::try_from(name)?, HeaderValue::try_from(value)?)?;
        }
        Ok(Self(headers))
    }
}
