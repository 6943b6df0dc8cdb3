//! The response body of a guarded service.

use super::permit::{Half, Permit};
use axum::BoxError;
use bytes::Bytes;
use http::{HeaderValue, Response};
use http_body::{Body, Frame, SizeHint};
use std::any::Any;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tollgate_edge::Reason;
use tower::Service;

pin_project_lite::pin_project! {
    /// The inner service's response body, or the problem document of a refusal.
    ///
    /// It holds the request's [`Permit`] until the body ends, fails or is dropped. If the request must
    /// end before that, a gRPC call gets its status, and any other body of axum or tonic fails.
    pub struct GuardedBody<B> {
        #[pin]
        inner: Option<B>,
        permit: Option<Permit>,
        refusal: Option<Bytes>,
        ending: BodyEnding<B>,
    }
}

/// How a body tells the client that it was cut short.
pub(super) enum BodyEnding<B> {
    #[cfg(feature = "tonic")]
    GrpcStatus,
    Error(MakeFailing<B>),
}

/// Makes a response whose body fails, if `B` can do that.
type MakeFailing<B> = fn(Reason) -> Option<Response<B>>;

impl<B> BodyEnding<B> {
    /// `grpc_type` is the request's content type, if it is a gRPC call.
    pub(super) fn of(grpc_type: Option<&HeaderValue>, failing: MakeFailing<B>) -> Self {
        match grpc_type {
            // gRPC-Web has its trailers inside the body.
            #[cfg(feature = "tonic")]
            Some(it) if !it.as_bytes().starts_with(b"application/grpc-web") => Self::GrpcStatus,
            _ => Self::Error(failing),
        }
    }
}

impl<B> GuardedBody<B> {
    pub(super) fn allowed(inner: B, permit: Option<Permit>, ending: BodyEnding<B>) -> Self {
        Self {
            inner: Some(inner),
            permit,
            refusal: None,
            ending,
        }
    }

    pub(super) fn refused(document: String) -> Self {
        let refusal = (!document.is_empty()).then(|| document.into());
        Self {
            inner: None,
            permit: None,
            refusal,
            ending: BodyEnding::Error(|_| None),
        }
    }
}

impl<B> Default for GuardedBody<B> {
    /// An empty body.
    fn default() -> Self {
        Self::refused(String::new())
    }
}

impl<B: Body<Data = Bytes>> Body for GuardedBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let mut this = self.project();
        let permit = this.permit.as_ref();
        if let Some(reason) = permit.and_then(|it| it.poll_ended(Half::Response, context)) {
            // The inner body is dropped before the permit, because it may be read on for its usage.
            this.inner.set(None);
            *this.permit = None;
            match this.ending {
                #[cfg(feature = "tonic")]
                BodyEnding::GrpcStatus => return Poll::Ready(Some(Ok(grpc_trailers(reason)))),
                BodyEnding::Error(failing) => {
                    this.inner.set(failing(reason).map(Response::into_body));
                }
            }
        }
        if this.permit.as_ref().is_some_and(Permit::is_paused) {
            return Poll::Pending;
        }
        let Some(mut inner) = this.inner.as_pin_mut() else {
            return Poll::Ready(
                this.refusal
                    .take()
                    .map(|document| Ok(Frame::data(document))),
            );
        };
        let mut frame = ready!(inner.as_mut().poll_frame(context));
        let Some(permit) = this.permit else {
            return Poll::Ready(frame);
        };
        if let Some(frame) = &mut frame {
            permit.note_frame(frame);
        }
        // Settle before the last bytes are sent, so that the client's next request finds the permit and
        // the unused units.
        if !matches!(&frame, Some(Ok(frame)) if frame.is_data()) || inner.is_end_stream() {
            permit.note_end();
            *this.permit = None;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.inner
            .as_ref()
            .map_or(self.refusal.is_none(), Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        match &self.inner {
            Some(_) if self.permit.as_ref().is_some_and(Permit::shortens_body) => SizeHint::new(),
            Some(inner) => inner.size_hint(),
            None => SizeHint::with_exact(
                self.refusal
                    .as_ref()
                    .map_or(0, |document| document.len() as u64),
            ),
        }
    }
}

/// The error of a body whose request was ended.
pub(super) fn ended(reason: Reason) -> BoxError {
    format!("Tollgate ended the request, for the reason {reason}").into()
}

#[cfg(feature = "tonic")]
fn grpc_trailers(reason: Reason) -> Frame<Bytes> {
    let status = crate::guard::ended(reason).into_http().status();
    let status = tonic::Status::new(super::grpc_code(status), ended(reason).to_string());
    let mut trailers = http::HeaderMap::new();
    // This fails only for a message that is not valid in a header.
    let _ = status.add_header(&mut trailers);
    Frame::trailers(trailers)
}

/// A response whose body fails at once, if `S` has the body of axum or tonic. There is no way to make an
/// error of another type. The service is named because only that proves its response to be `'static`.
pub(super) fn failing<S: Service<R> + 'static, R: 'static>(reason: Reason) -> Option<S::Response> {
    let mut made: Option<S::Response> = None;
    let slot: &mut dyn Any = &mut made;
    if let Some(slot) = slot.downcast_mut() {
        *slot = Some(Response::new(axum::body::Body::new(Failing(reason))));
    }
    #[cfg(feature = "tonic")]
    if let Some(slot) = slot.downcast_mut() {
        *slot = Some(Response::new(tonic::body::Body::new(Failing(reason))));
    }
    made
}

struct Failing(Reason);

impl Body for Failing {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        Poll::Ready(Some(Err(ended(self.0))))
    }
}
