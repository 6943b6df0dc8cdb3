//! Checks the body of a signed request against its `Content-Digest` while the service reads it.
//!
//! The newest chunk is held back until the next one arrives or the digest is found to match. A wrong
//! body therefore ends in an error before the service has all of it, and only one chunk is in memory.

use crate::auth::signature::{BodyAccess, ContentDigest, MISMATCH};
use crate::problem::Problem;
use axum::BoxError;
use bytes::Bytes;
use http::request::Parts;
use http::{HeaderMap, StatusCode, Version, header};
use http_body::{Body, Frame, SizeHint};
use std::any::Any;
use std::mem::take;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

/// Finds out whether a request has a body, and whether [`verify`] can wrap it.
pub(super) fn access(head: &Parts, body: &dyn Any) -> BodyAccess {
    fn is_empty(body: &impl Body) -> bool {
        body.is_end_stream() || body.size_hint().exact() == Some(0)
    }
    #[cfg(feature = "tonic")]
    if let Some(body) = body.downcast_ref::<tonic::body::Body>() {
        return if is_empty(body) {
            BodyAccess::Empty
        } else {
            BodyAccess::Verifiable
        };
    }
    let (is_empty, otherwise) = if let Some(body) = body.downcast_ref::<axum::body::Body>() {
        (is_empty(body), BodyAccess::Verifiable)
    } else if let Some(body) = body.downcast_ref::<hyper::body::Incoming>() {
        (is_empty(body), BodyAccess::Opaque)
    } else {
        (announces_no_body(head), BodyAccess::Opaque)
    };
    if is_empty {
        BodyAccess::Empty
    } else {
        otherwise
    }
}

/// Only HTTP/1 has to announce a body in the headers.
fn announces_no_body(head: &Parts) -> bool {
    let mut lengths = head.headers.get_all(header::CONTENT_LENGTH).iter();
    head.version <= Version::HTTP_11
        && !head.headers.contains_key(header::TRANSFER_ENCODING)
        && lengths.all(|length| length == "0")
}

/// Tells whether a body has turned out to be wrong.
#[derive(Clone, Default)]
pub(super) struct Mismatch(Arc<AtomicBool>);

impl Mismatch {
    /// The answer for the client, if the body was read to its end and is wrong.
    pub(super) fn problem(&self) -> Option<Problem> {
        let (kind, title) = ("/problems/content-digest", "Wrong content digest");
        let problem = || Problem::new(StatusCode::BAD_REQUEST, kind, title, MISMATCH);
        self.0.load(Ordering::Acquire).then(problem)
    }
}

/// Wraps a body that [`access`] found to be verifiable.
pub(super) fn verify(body: &mut dyn Any, digest: ContentDigest) -> Mismatch {
    let mismatch = Mismatch::default();
    #[cfg(feature = "tonic")]
    if let Some(body) = body.downcast_mut::<tonic::body::Body>() {
        *body = tonic::body::Body::new(VerifiedBody::new(take(body), digest, mismatch.clone()));
        return mismatch;
    }
    if let Some(body) = body.downcast_mut::<axum::body::Body>() {
        *body = axum::body::Body::new(VerifiedBody::new(take(body), digest, mismatch.clone()));
    } else {
        unreachable!("a digest is returned only for a body that can be wrapped");
    }
    mismatch
}

struct VerifiedBody<B> {
    body: B,
    digest: ContentDigest,
    mismatch: Mismatch,
    held: Option<Bytes>,
    trailers: Option<HeaderMap>,
    /// Whether the digest matched. It is `None` until the body has ended.
    has_matched: Option<bool>,
}

impl<B> VerifiedBody<B> {
    fn new(body: B, digest: ContentDigest, mismatch: Mismatch) -> Self {
        Self {
            body,
            digest,
            mismatch,
            held: None,
            trailers: None,
            has_matched: None,
        }
    }

    fn finish(&mut self, trailers: Option<HeaderMap>) {
        let has_matched = self.digest.matches();
        self.mismatch.0.store(!has_matched, Ordering::Release);
        (self.has_matched, self.trailers) = (Some(has_matched), trailers);
    }
}

impl<B: Body<Data = Bytes, Error: Into<BoxError>> + Unpin> Body for VerifiedBody<B> {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        while self.has_matched.is_none() {
            let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
            match frame.transpose().map_err(Into::into)?.map(Frame::into_data) {
                // An empty chunk must not release the one before it, which may be the last.
                Some(Ok(data)) if data.is_empty() => {}
                Some(Ok(data)) => {
                    self.digest.update(&data);
                    if let Some(earlier) = self.held.replace(data) {
                        return Poll::Ready(Some(Ok(Frame::data(earlier))));
                    }
                }
                Some(Err(frame)) => self.finish(frame.into_trailers().ok()),
                None => self.finish(None),
            }
        }
        if self.has_matched == Some(false) {
            return Poll::Ready(Some(Err(MISMATCH.into())));
        }
        let last = self.held.take().map(Frame::data);
        let frame = last.or_else(|| self.trailers.take().map(Frame::trailers));
        Poll::Ready(frame.map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        self.has_matched == Some(true) && self.held.is_none() && self.trailers.is_none()
    }

    fn size_hint(&self) -> SizeHint {
        let held = self.held.as_ref().map_or(0, Bytes::len) as u64;
        let (unread, mut hint) = (self.body.size_hint(), SizeHint::new());
        hint.set_lower(unread.lower().saturating_add(held));
        if let Some(upper) = unread.upper() {
            hint.set_upper(upper.saturating_add(held));
        }
        hint
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::{HeaderName, Request};
    use http_body_util::BodyExt;
    use std::collections::VecDeque;
    use std::convert::Infallible;

    /// The digest of `{"hello": "world"}`, from RFC 9530.
    const HELLO: &str = "sha-256=:X48E9qOokqqrvdts8nOJRJN3OWDUoyWxBf7kbu9DBPE=:";

    struct Frames(VecDeque<Frame<Bytes>>);

    impl Body for Frames {
        type Data = Bytes;
        type Error = Infallible;

        fn poll_frame(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
            Poll::Ready(self.0.pop_front().map(Ok))
        }
    }

    /// Reads these chunks and a trailer through a gRPC body. Returns what the service sees.
    async fn read(chunks: &[&'static str]) -> String {
        let data = chunks.iter().map(|chunk| Frame::data(Bytes::from(*chunk)));
        let frames = data.chain([Frame::trailers(HeaderMap::new())]);
        let mut body = tonic::body::Body::new(Frames(frames.collect()));
        let name = HeaderName::from_static("content-digest");
        let headers = HeaderMap::from_iter([(name, HELLO.parse().unwrap())]);
        let mismatch = verify(&mut body, ContentDigest::parse(&headers).unwrap());
        let mut seen = String::new();
        while let Some(frame) = body.frame().await {
            let Ok(frame) = frame else {
                assert!(mismatch.problem().is_some());
                assert!(!body.is_end_stream());
                return seen + "<error>";
            };
            let data = frame.data_ref().map(|data| str::from_utf8(data).unwrap());
            seen += data.unwrap_or("<trailers>");
        }
        assert!(mismatch.problem().is_none());
        seen
    }

    #[tokio::test]
    async fn the_end_of_a_body_is_withheld_unless_its_digest_matches() {
        let hello = r#"{"hello": "#;
        assert_eq!(
            read(&[hello, "", r#""world"}"#]).await,
            r#"{"hello": "world"}<trailers>"#
        );
        assert_eq!(
            read(&[hello, r#""moon"}"#, ""]).await,
            r#"{"hello": <error>"#
        );
        assert_eq!(read(&[hello]).await, "<error>");
        assert_eq!(read(&[]).await, "<error>");
    }

    #[test]
    fn a_body_of_an_unknown_type_is_opaque_unless_the_headers_rule_it_out() {
        for (version, (name, value), expected) in [
            (Version::HTTP_11, ("accept", "*/*"), BodyAccess::Empty),
            (Version::HTTP_11, ("content-length", "0"), BodyAccess::Empty),
            (
                Version::HTTP_11,
                ("content-length", "1"),
                BodyAccess::Opaque,
            ),
            (
                Version::HTTP_11,
                ("transfer-encoding", "chunked"),
                BodyAccess::Opaque,
            ),
            (Version::HTTP_2, ("accept", "*/*"), BodyAccess::Opaque),
        ] {
            let request = Request::builder().version(version).header(name, value);
            let (head, body) = request.body(String::new()).unwrap().into_parts();
            assert_eq!(access(&head, &body), expected, "{version:?} {name}");
        }
    }
}
