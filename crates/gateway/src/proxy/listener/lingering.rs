//! Reads an upload on after an early answer, so that its client gets that answer and can use the connection again.

use super::{LINGER_MAX, LINGER_PAUSE_MAX};
use axum::body::Body;
use bytes::Bytes;
use http::{HeaderValue, Request, Response, Version, header};
use http_body::{Body as _, Frame, SizeHint};
use http_body_util::BodyExt;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use tokio::runtime::Handle;
use tokio::time::timeout;

/// A connection of HTTP/1.1 is closed after the refusal of an upload that may be larger than this.
const SMALL_BYTES_MAX: u64 = 1 << 20;

/// An upload whose rest is discarded when it is dropped. Otherwise its stream would be reset or its connection
/// closed, and some clients would show that in place of the response.
struct Lingering {
    body: Body,
    is_complete: Arc<AtomicBool>,
    /// True while the client waits for `100 Continue`, which reading would send.
    is_unasked: bool,
}

/// Tells whether an upload that is not worth waiting for has arrived.
pub(super) struct LargeUpload(Arc<AtomicBool>);

pub(super) fn prepare(request: Request<Body>) -> (Request<Body>, Option<LargeUpload>) {
    let (head, body) = request.into_parts();
    let is_http2 = head.version == Version::HTTP_2;
    if body.is_end_stream() || (is_http2 && crate::layer::grpc_type(&head).is_some()) {
        return (Request::from_parts(head, body), None);
    }
    let is_unasked = !is_http2 && head.headers.contains_key(header::EXPECT);
    let is_large = body
        .size_hint()
        .upper()
        .is_none_or(|it| it > SMALL_BYTES_MAX);
    let is_complete = Arc::<AtomicBool>::default();
    let large = (!is_http2 && (is_large || is_unasked)).then(|| LargeUpload(is_complete.clone()));
    let body = Body::new(Lingering {
        body,
        is_complete,
        is_unasked,
    });
    (Request::from_parts(head, body), large)
}

impl LargeUpload {
    /// Tells the client that the connection will close, if this response makes the rest of the upload useless.
    pub(super) fn announce_close(&self, response: &mut Response<Body>) {
        if response.status().as_u16() >= 300 && !self.0.load(Ordering::Relaxed) {
            response
                .headers_mut()
                .insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
    }
}

impl http_body::Body for Lingering {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        self.is_unasked = false;
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        if frame.is_none() || self.body.is_end_stream() {
            self.is_complete.store(true, Ordering::Relaxed);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for Lingering {
    fn drop(&mut self) {
        let has_rest = !self.is_unasked && !self.is_complete.load(Ordering::Relaxed);
        if let (true, Ok(runtime)) = (has_rest, Handle::try_current()) {
            let mut rest = std::mem::take(&mut self.body);
            runtime.spawn(timeout(LINGER_MAX, async move {
                while let Ok(Some(Ok(_))) = timeout(LINGER_PAUSE_MAX, rest.frame()).await {}
            }));
        }
    }
}
