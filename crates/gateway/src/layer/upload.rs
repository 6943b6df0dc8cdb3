//! Counts the bytes of a request's body without changing its type.

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use std::any::Any;
use std::mem::take;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll, ready};

/// How much of a request's body the service has read.
#[derive(Default)]
pub(super) struct Uploaded {
    bytes: AtomicU64,
    is_broken: AtomicBool,
}

impl Uploaded {
    pub(super) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// True if the body ended in an error, such as a client that hung up.
    pub(super) fn is_broken(&self) -> bool {
        self.is_broken.load(Ordering::Relaxed)
    }
}

/// Starts to observe a body of axum or tonic. Other types cannot wrap a body, so they give `None`.
pub(super) fn observe(body: &mut dyn Any) -> Option<Arc<Uploaded>> {
    let shared = Arc::<Uploaded>::default();
    let uploaded = shared.clone();
    if let Some(body) = body.downcast_mut::<axum::body::Body>() {
        let body_before = take(body);
        *body = axum::body::Body::new(Observed {
            body: body_before,
            uploaded,
        });
        return Some(shared);
    }
    #[cfg(feature = "tonic")]
    if let Some(body) = body.downcast_mut::<tonic::body::Body>() {
        let body_before = take(body);
        *body = tonic::body::Body::new(Observed {
            body: body_before,
            uploaded,
        });
        return Some(shared);
    }
    None
}

struct Observed<B> {
    body: B,
    uploaded: Arc<Uploaded>,
}

impl<B: Body<Data = Bytes> + Unpin> Body for Observed<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        match &frame {
            Some(Ok(frame)) => {
                let bytes = frame.data_ref().map_or(0, Bytes::len);
                self.uploaded
                    .bytes
                    .fetch_add(bytes as u64, Ordering::Relaxed);
            }
            Some(Err(_)) => self.uploaded.is_broken.store(true, Ordering::Relaxed),
            None => {}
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
