//! Counts the bytes of a request's body, and ends it with its request, without changing its type.

use super::permit::{Half, Permit};
use axum::BoxError;
use bytes::Bytes;
use http::{HeaderMap, header};
use http_body::{Body, Frame, SizeHint};
use std::any::Any;
use std::mem::take;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tollgate_core::base::ids::Units;

/// A body that is known to be no longer than this is not a stream, so it is observed only to be measured.
const SHORT_BYTES_MAX: u64 = 64 * 1024;

/// Starts to observe a body of axum or tonic. Other types cannot wrap a body, so their `Content-Length`
/// counts.
pub(super) fn observe(body: &mut dyn Any, headers: &HeaderMap, permit: &Permit) {
    #[cfg(feature = "tonic")]
    if let Some(body) = body.downcast_mut::<tonic::body::Body>() {
        return ObservedUpload::wrap(body, permit, tonic::body::Body::new);
    }
    if let Some(body) = body.downcast_mut::<axum::body::Body>() {
        ObservedUpload::wrap(body, permit, axum::body::Body::new);
    } else {
        permit.assume_request_bytes(content_length(headers));
    }
}

fn content_length(headers: &HeaderMap) -> Option<Units> {
    let length = headers.get(header::CONTENT_LENGTH)?.to_str().ok()?;
    let is_chunked = headers.contains_key(header::TRANSFER_ENCODING);
    length.parse().ok().filter(|_| !is_chunked)
}

struct ObservedUpload<B> {
    body: B,
    /// It is held until the body ends, because an API may go on reading after it has answered.
    permit: Option<Permit>,
}

impl<B: Body + Default> ObservedUpload<B> {
    fn wrap(body: &mut B, permit: &Permit, erase: fn(Self) -> B) {
        let length = body.size_hint().upper();
        let is_short = length.is_some_and(|bytes| bytes <= SHORT_BYTES_MAX);
        if body.is_end_stream() || (is_short && !permit.is_settled_later()) {
            return;
        }
        permit.set_uploading(true);
        *body = erase(Self {
            body: take(body),
            permit: Some(permit.clone()),
        });
    }
}

impl<B> ObservedUpload<B> {
    fn finish(&mut self) {
        if let Some(permit) = self.permit.take() {
            permit.set_uploading(false);
        }
    }
}

impl<B> Drop for ObservedUpload<B> {
    fn drop(&mut self) {
        self.finish();
    }
}

impl<B: Body<Data = Bytes, Error: Into<BoxError>> + Default + Unpin> Body for ObservedUpload<B> {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let Self { body, permit } = &mut *self;
        let Some(permit) = permit else {
            return Pin::new(body).poll_frame(context).map_err(Into::into);
        };
        // The permit is kept, so that every further read fails too.
        if let Some(reason) = permit.poll_ended(Half::Upload, context) {
            return Poll::Ready(Some(Err(super::body::ended(reason))));
        }
        if permit.is_paused() {
            return Poll::Pending;
        }
        let frame = ready!(Pin::new(&mut *body).poll_frame(context));
        match &frame {
            Some(Ok(frame)) => permit.count_upload(frame.data_ref().map_or(0, Bytes::len)),
            Some(Err(_)) => permit.note_broken_off(),
            None => {}
        }
        if !matches!(&frame, Some(Ok(frame)) if frame.is_data()) || body.is_end_stream() {
            self.finish();
        }
        Poll::Ready(frame).map_err(Into::into)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
