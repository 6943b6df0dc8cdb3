//! Error responses in the form of RFC 9457, `application/problem+json`.

use axum::response::{IntoResponse, Response};
use http::{HeaderMap, HeaderValue, StatusCode, header};
use serde::Serialize;
use serde_json::{Map, Value};

/// An error response. It is boxed so that a `Result` with it stays small.
///
/// A problem must never quote a credential.
#[derive(Debug)]
pub struct Problem(Box<ProblemBody>);

#[derive(Debug, Serialize)]
struct ProblemBody {
    #[serde(rename = "type")]
    kind: &'static str,
    title: &'static str,
    status: u16,
    detail: String,
    #[serde(flatten)]
    members: Map<String, Value>,
    #[serde(skip)]
    headers: HeaderMap,
}

impl Problem {
    /// Ends a request early with 202, because its work will be done later. This is no error, so the
    /// body is plain JSON with only the members that [`Self::with`] adds.
    #[must_use]
    pub fn accepted() -> Self {
        Self::new(StatusCode::ACCEPTED, "about:blank", "Accepted", "")
    }

    /// The value of a member that [`Self::with`] has added.
    #[must_use]
    pub fn member(&self, name: &str) -> Option<&Value> {
        self.0.members.get(name)
    }

    /// True if this was made by [`Self::accepted`].
    #[must_use]
    pub fn is_accepted(&self) -> bool {
        self.0.status == StatusCode::ACCEPTED.as_u16()
    }

    /// Creates a problem. `kind` becomes the `type` member, such as `/problems/not-found`. Programs
    /// match on it, so it must not change. `title` and `detail` are for people.
    pub fn new(
        status: StatusCode,
        kind: &'static str,
        title: &'static str,
        detail: impl Into<String>,
    ) -> Self {
        Self(Box::new(ProblemBody {
            kind,
            title,
            status: status.as_u16(),
            detail: detail.into(),
            members: Map::new(),
            headers: HeaderMap::new(),
        }))
    }

    /// Adds a member to the body.
    #[must_use]
    pub fn with(mut self, name: &str, value: impl Into<Value>) -> Self {
        self.0.members.insert(name.to_owned(), value.into());
        self
    }

    /// Adds a sentence to the detail.
    pub fn add_detail(&mut self, sentence: &str) {
        self.0.detail.extend([" ", sentence]);
    }

    /// The headers that are sent with the problem, such as `Retry-After`.
    pub fn headers_mut(&mut self) -> &mut HeaderMap {
        &mut self.0.headers
    }

    /// The HTTP status.
    #[must_use]
    pub fn status(&self) -> StatusCode {
        StatusCode::from_u16(self.0.status).unwrap_or(StatusCode::BAD_REQUEST)
    }

    /// The `type` member.
    #[must_use]
    pub fn kind(&self) -> &'static str {
        self.0.kind
    }

    /// The explanation for people.
    #[must_use]
    pub fn detail(&self) -> &str {
        &self.0.detail
    }

    /// The complete response, with the JSON document as its body.
    #[must_use]
    pub fn into_http(self) -> http::Response<String> {
        // The document holds only JSON values, so serializing it cannot fail.
        let (body, content_type) = if self.is_accepted() {
            (serde_json::to_string(&self.0.members), "application/json")
        } else {
            (serde_json::to_string(&self.0), "application/problem+json")
        };
        let mut response = http::Response::new(body.unwrap_or_default());
        *response.status_mut() = self.status();
        let headers = response.headers_mut();
        *headers = self.0.headers;
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
        response
    }

    /// A 400 for a request whose headers or target cannot be accepted.
    pub fn bad_request(detail: impl Into<String>) -> Self {
        let kind = "/problems/bad-request";
        Self::new(StatusCode::BAD_REQUEST, kind, "Bad request", detail)
    }

    /// A 400 for a body that cannot be parsed.
    pub fn malformed_body(detail: impl Into<String>) -> Self {
        let kind = "/problems/malformed-body";
        Self::new(StatusCode::BAD_REQUEST, kind, "Malformed body", detail)
    }

    /// A 400 for a body that ended early or has an invalid transfer encoding.
    #[must_use]
    pub fn body_broken() -> Self {
        Self::malformed_body("The request body could not be read to its end.")
    }

    /// A 408 for a body that did not arrive within so many seconds.
    #[must_use]
    pub fn body_too_slow(seconds: u64) -> Self {
        let detail = format!("The request body did not arrive within {seconds} s.");
        let kind = "/problems/body-too-slow";
        Self::new(StatusCode::REQUEST_TIMEOUT, kind, "Body too slow", detail)
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        self.into_http().map(Into::into)
    }
}
